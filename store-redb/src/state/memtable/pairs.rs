//! Holds the writes to one slot of a memtable, as a stack of layers.
//!
//! A slot usually has one layer. A fork (`forks.rs`) needs more, because neither its start nor its end may copy many
//! rows. Its start *seals* the top layer, which both sides then share, and its end pushes its writes as a new layer.

use super::layer::{Layer, Write};
use bytes::Bytes;
use smallvec::SmallVec;
use std::sync::Arc;

/// The number of rows up to which a layer is merged into the one below it, which takes a few milliseconds. The number
/// of larger layers is limited by the size of the memtable.
const MERGED_ROWS_MAX: usize = 16 << 10;

/// An ordered map from the keys of one slot to their values. A value of `None` is a tombstone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pairs {
    /// The layer that receives the writes.
    top: Layer,
    /// The older layers, oldest first.
    sealed: Vec<Arc<Layer>>,
}

impl Pairs {
    /// Returns the newest write to `key`, if there is one.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.top.get(key).or_else(|| self.get_sealed(key))
    }

    /// Returns the newest write to `key` below the top layer, if there is one.
    pub(super) fn get_sealed(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.sealed.iter().rev().find_map(|layer| layer.get(key))
    }

    /// Records a write to `key`, and returns the write that it replaces in the top layer.
    pub(crate) fn insert(&mut self, key: &[u8], value: Option<Bytes>) -> Option<Option<Bytes>> {
        self.top.insert(key, value)
    }

    /// Returns the layer that receives the writes.
    pub(super) fn top_mut(&mut self) -> &mut Layer {
        &mut self.top
    }

    /// Returns the layers, newest first.
    pub(crate) fn layers(&self) -> impl DoubleEndedIterator<Item = &Layer> {
        std::iter::once(&self.top).chain(self.sealed.iter().rev().map(Arc::as_ref))
    }

    /// Returns the newest write to each key in `[start, end)`, in key order. `end` must not be below `start`, and
    /// `None` is unbounded.
    pub(crate) fn range<'a>(&'a self, start: &[u8], end: Option<&[u8]>) -> impl Iterator<Item = Write<'a>> {
        let layers = self.layers().map(move |layer| layer.range(start, end).peekable());
        let mut layers: SmallVec<_, 1> = layers.collect();
        std::iter::from_fn(move || {
            if let [only] = &mut layers[..] {
                return only.next();
            }
            // Among equal keys, `min_by_key` returns the first, which is the newest write.
            let heads = layers.iter_mut().filter_map(|layer| layer.peek().copied());
            let newest = heads.min_by_key(|(key, _)| *key)?;
            for layer in &mut layers {
                layer.next_if(|(key, _)| *key == newest.0);
            }
            Some(newest)
        })
    }

    /// Returns the newest write to each key, in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Write<'_>> {
        self.range(&[], None)
    }

    /// Discards the writes in `[start, end)`. An affected layer is copied first if a fork shares it.
    pub(crate) fn discard(&mut self, start: &[u8], end: Option<&[u8]>) {
        self.top.discard(start, end);
        for layer in &mut self.sealed {
            if layer.range(start, end).next().is_some() {
                Arc::make_mut(layer).discard(start, end);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.layers().all(Layer::is_empty)
    }

    /// Returns a map with the same contents, which shares all rows with this one. Its top layer is empty.
    pub(crate) fn fork(&mut self) -> Pairs {
        self.seal();
        self.clone()
    }

    /// Returns the top layer, which holds all writes to a fork.
    pub(crate) fn into_top(self) -> Layer {
        self.top
    }

    /// Adds the writes of `layer`, which take precedence over all others.
    pub(crate) fn push(&mut self, layer: Layer) {
        self.seal();
        self.top = layer;
        self.collapse();
    }

    fn seal(&mut self) {
        self.collapse();
        // A layer without writes may still have many unused rows, which a fork would copy.
        let top = std::mem::take(&mut self.top);
        if !top.is_empty() {
            self.sealed.push(Arc::new(top));
        }
    }

    /// Merges a small top layer into the layers below it, unless a fork shares them.
    fn collapse(&mut self) {
        while self.top.len() <= MERGED_ROWS_MAX
            && let Some(below) = self.sealed.pop_if(|below| Arc::get_mut(below).is_some())
        {
            let newer = std::mem::replace(&mut self.top, Arc::unwrap_or_clone(below));
            for (key, value) in newer.range(&[], None) {
                self.top.insert(key, value.clone());
            }
        }
    }
}
