//! Presents the rows of a range in the store as the keys that `estimate.rs` measures.

use super::estimate::{RangeRows, Sample, Stored};
use super::report::{KeySize, Size};
use flotilla_kv::Span;
use flotilla_kv::head::{Kind, Summary};
use flotilla_kv::members::{self, member_rows};
use flotilla_kv::record::Record;
use flotilla_kv::split::rows_of;
use flotilla_kv::state::{COUNTERS, Counters, user_key};
use store_redb::internal::{Aborted, Head, Probe};

/// Describes the key whose row has the key `row` and starts with `head`.
fn size_of_key(row: &[u8], head: &Head) -> KeySize {
    let summary = Record::decode(head.bytes.clone()).and_then(|record| Summary::of(&record));
    KeySize {
        kind: summary.map_or("string", |summary| summary.kind.name()),
        row_bytes: (row.len() + head.length) as u64,
        member_bytes: summary.map_or(0, |summary| summary.member_bytes),
        elements: summary
            .filter(|summary| summary.kind != Kind::String)
            .map(|summary| summary.length),
    }
}

impl RangeRows for Probe {
    fn totals(&self) -> Result<Option<Size>, Aborted> {
        let after = [COUNTERS, &[0]].concat();
        let mut totals = None;
        self.scan_heads((COUNTERS, Some(&after[..])), 1, &mut |_, head| {
            // The row is too long for a head only if it holds the key at which a recount continues.
            if head.bytes.len() == head.length {
                totals = Counters::totals_in(&head.bytes);
            }
        })?;
        Ok(totals.map(|(keys, bytes)| Size { keys, bytes }))
    }

    fn scan(
        &self,
        span: Span<'_>,
        bytes_max: usize,
        visit: &mut dyn FnMut(&[u8], KeySize),
    ) -> Result<Option<Vec<u8>>, Aborted> {
        let [(start, end), _] = rows_of(span);
        let next = self.scan_heads((&start[..], Some(&end[..])), bytes_max, &mut |row, head| {
            if let Some(key) = user_key(row) {
                visit(key, size_of_key(row, head));
            }
        })?;
        Ok(next.as_deref().and_then(user_key).map(<[u8]>::to_vec))
    }

    fn stored(&self, span: Span<'_>) -> Result<Stored, Aborted> {
        let [(start, end), _] = rows_of(span);
        let own = self.estimate((&start[..], Some(&end[..])))?;
        let (start, end) = member_rows(span);
        Ok(Stored {
            rows: Size {
                keys: own.rows,
                bytes: own.bytes,
            },
            member_bytes: self.estimate((&start[..], Some(&end[..])))?.bytes,
        })
    }

    fn samples(&self, span: Span<'_>) -> Result<Vec<Sample>, Aborted> {
        let [own, _] = rows_of(span);
        let mut samples = Vec::new();
        for (start, end) in [own, member_rows(span)] {
            for sample in self.size_samples((&start[..], Some(&end[..])))? {
                let own_key = user_key(&sample.start).map(<[u8]>::to_vec);
                let key = own_key.or_else(|| members::split(&sample.start).map(|(key, ..)| key));
                samples.extend(key.map(|key| Sample {
                    key,
                    bytes: sample.bytes,
                }));
            }
        }
        Ok(samples)
    }
}
