//! Gives the keys of a backup's tenants the IDs that those tenants have in the target.

use crate::cut::{Scope, key_spans};
use crate::format::BackupTenant;
use bytes::Bytes;
use flotilla_client::internal::protocol::spans::KeySpan;
use flotilla_kv::database::{self, HIDDEN, TenantId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The tenants to take from a backup, by their IDs there. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantMap(Arc<BTreeMap<TenantId, Destination>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Destination {
    /// The tenant's ID in the target.
    id: TenantId,
    /// Whether the keys are taken, and not only the functions.
    has_keys: bool,
}

/// Returns the only span of a tenant other than the default one.
fn span_of(tenant: TenantId) -> KeySpan {
    key_spans(tenant.spans()).remove(0)
}

impl TenantMap {
    /// Creates the map that gives each tenant of a backup the ID beside it. No two may get the same ID.
    ///
    /// # Panics
    ///
    /// Panics if the default tenant would get another ID, or another tenant its ID. Its keys have another order.
    pub fn new<'t>(tenants: impl IntoIterator<Item = (&'t BackupTenant, TenantId)>) -> TenantMap {
        let entries = tenants.into_iter().map(|(tenant, id)| {
            assert_eq!(
                tenant.id.is_default(),
                id.is_default(),
                "the default tenant must stay the default"
            );
            let has_keys = tenant.has_keys();
            (tenant.id, Destination { id, has_keys })
        });
        TenantMap(Arc::new(entries.collect()))
    }

    /// Returns the keys that the map covers in the backup.
    pub(super) fn source(&self) -> Scope {
        Scope::Tenants(self.0.keys().copied().collect())
    }

    /// Returns the keys that the map covers in the target.
    pub(super) fn target(&self) -> Scope {
        Scope::Tenants(self.0.values().map(|destination| destination.id).collect())
    }

    pub(super) fn has_several(&self) -> bool {
        self.0.len() > 1
    }

    /// Returns the key in the target for the `stored` key of the backup, or `None` if that is not selected.
    pub(super) fn apply(&self, stored: Bytes) -> Option<Bytes> {
        let (id, key) = database::split(&stored);
        let destination = self.0.get(&id.tenant())?;
        if !destination.has_keys && id.number() != HIDDEN {
            return None;
        }
        if destination.id == id.tenant() {
            return Some(stored);
        }
        let renamed = database::key(destination.id.database(id.number()), key);
        Some(renamed.into_owned().into())
    }

    /// Divides the target into spans within which the keys have the order of their records.
    ///
    /// Neighbours in the target share a span if they have the same order in the backup. Otherwise a part that holds
    /// many small tenants would be read once for each.
    pub(super) fn ordered_spans(&self) -> Vec<KeySpan> {
        let others = self.0.range(TenantId(1)..);
        let mut pairs: Vec<_> = others
            .map(|(source, destination)| (destination.id, *source))
            .collect();
        pairs.sort_unstable();
        let runs = pairs.chunk_by(|(target, source), (next_target, next_source)| {
            target.0 + 1 == next_target.0 && source < next_source
        });
        let mut spans = self.default_spans();
        spans.extend(runs.map(|run| KeySpan {
            start: span_of(run[0].0).start,
            end: span_of(run[run.len() - 1].0).end,
        }));
        spans
    }

    /// Returns spans of the target that begin where the selected keys of the backup's `extent` do, one for each tenant.
    pub(super) fn spans_of(&self, extent: &KeySpan) -> Vec<KeySpan> {
        let default = self.default_spans();
        let mut spans: Vec<KeySpan> = default.iter().filter_map(|span| span.overlap(extent)).collect();
        let first = TenantId::of(&extent.start).max(TenantId(1));
        for (source, destination) in self.0.range(first..) {
            let own = span_of(*source);
            let Some(part) = own.overlap(extent) else { break };
            let target = span_of(destination.id);
            spans.push(KeySpan {
                start: [&target.start[..], &part.start[own.start.len()..]]
                    .concat()
                    .into(),
                end: target.end,
            });
        }
        spans
    }

    fn default_spans(&self) -> Vec<KeySpan> {
        if self.0.contains_key(&TenantId::DEFAULT) {
            Scope::of_tenant(TenantId::DEFAULT).spans()
        } else {
            Vec::new()
        }
    }
}

#[test]
fn tenants_get_their_new_ids_and_caches_keep_only_their_functions() {
    let tenants = [(1, false), (2, true), (5, false)].map(|(id, is_cache)| BackupTenant {
        id: TenantId(id),
        is_cache,
        ..BackupTenant::default()
    });
    let map = TenantMap::new(tenants.iter().zip([8, 9, 7].map(TenantId)));
    let key = |id, number| Bytes::from(database::key(TenantId(id).database(number), b"k").into_owned());
    assert_eq!(map.apply(key(1, 3)), Some(key(8, 3)));
    assert_eq!(map.apply(key(2, HIDDEN)), Some(key(9, HIDDEN)));
    assert_eq!(
        [key(0, 0), key(2, 0), key(3, 0)].map(|key| map.apply(key)),
        [None, None, None]
    );

    let starts = |spans: Vec<KeySpan>| Vec::from_iter(spans.into_iter().map(|span| span.start));
    let start = |id| span_of(TenantId(id)).start;
    assert_eq!(starts(map.ordered_spans()), [start(7), start(8)]);
    let extent = KeySpan {
        start: key(1, 3),
        end: Some(key(5, 0)),
    };
    assert_eq!(starts(map.spans_of(&extent)), [key(8, 3), start(9), start(7)]);
}
