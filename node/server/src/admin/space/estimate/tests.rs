//! Tests the measurement of a range against a model of the store, which compresses rows and keeps deleted ones.

use super::*;
use crate::admin::space::report::Space;
use std::cell::Cell;
use std::ops::Bound;

/// The size of the rows in one sample.
const SAMPLE_BYTES: u64 = 4096;
/// The factor by which the model compresses all rows.
const COMPRESSION: u64 = 4;
/// A budget that pays for eight stops.
const BUDGET: usize = 4 << 20;

#[derive(Default)]
struct Model {
    /// The rows, each with `true` unless it is deleted.
    rows: BTreeMap<Vec<u8>, (KeySize, bool)>,
    /// The number of rows that scans have passed.
    passed: Cell<usize>,
}

impl Model {
    fn fill(&mut self, count: u32, row_bytes: u64, key: impl Fn(u32) -> Vec<u8>) {
        let facts = KeySize {
            kind: "string",
            row_bytes,
            member_bytes: 0,
            elements: None,
        };
        self.rows
            .extend((0..count).map(|number| (key(number), (facts, true))));
    }

    fn numbered(&mut self, prefix: &str, count: u32, row_bytes: u64) {
        self.fill(count, row_bytes, |number| {
            format!("{prefix}{number:06}").into_bytes()
        });
    }

    fn within(&self, span: Span<'_>) -> impl Iterator<Item = (&Vec<u8>, &(KeySize, bool))> {
        let start = Bound::Included(span.start.to_vec());
        let end = span
            .end
            .map_or(Bound::Unbounded, |end| Bound::Excluded(end.to_vec()));
        self.rows.range((start, end))
    }

    fn measured(&self, within: &[u8], budget: usize) -> Space {
        let end = prefix_end(within);
        let scope = Span {
            start: within,
            end: end.as_deref(),
        };
        let mut sums = Sums::new(within);
        measure(self, Span::ALL, scope, budget, &mut sums).unwrap();
        sums.finish()
    }
}

impl RangeRows for Model {
    fn totals(&self) -> Result<Option<Size>, Aborted> {
        let mut totals = Size::default();
        let live = self.rows.values().filter(|(_, is_live)| *is_live);
        live.for_each(|(facts, _)| totals += facts.size());
        Ok(Some(totals))
    }

    fn scan(
        &self,
        span: Span<'_>,
        mut bytes_max: usize,
        visit: &mut dyn FnMut(&[u8], KeySize),
    ) -> Result<Option<Vec<u8>>, Aborted> {
        for (key, (facts, is_live)) in self.within(span) {
            if bytes_max == 0 {
                return Ok(Some(key.clone()));
            }
            // Like the store, the model reads only the start of a long value.
            bytes_max = bytes_max.saturating_sub(facts.row_bytes.min(4096) as usize);
            self.passed.set(self.passed.get() + 1);
            if *is_live {
                visit(key, *facts);
            }
        }
        Ok(None)
    }

    fn stored(&self, span: Span<'_>) -> Result<Stored, Aborted> {
        let mut stored = Stored::default();
        for (_, (facts, _)) in self.within(span) {
            stored.rows.keys += 1;
            stored.rows.bytes += facts.row_bytes / COMPRESSION;
            stored.member_bytes += facts.member_bytes / COMPRESSION;
        }
        Ok(stored)
    }

    fn samples(&self, span: Span<'_>) -> Result<Vec<Sample>, Aborted> {
        let mut samples = Vec::new();
        let mut unsampled = 0;
        for (key, (facts, _)) in self.within(span) {
            let sample = |bytes| Sample {
                key: key.clone(),
                bytes,
            };
            unsampled += facts.row_bytes / COMPRESSION;
            if unsampled >= SAMPLE_BYTES {
                samples.push(sample(std::mem::take(&mut unsampled)));
            }
            if facts.member_bytes > 0 {
                samples.push(sample(facts.member_bytes / COMPRESSION));
            }
        }
        Ok(samples)
    }
}

fn size_of_prefix(space: &Space, prefix: &[u8]) -> Size {
    let found = space.prefixes.iter().find(|(known, _)| known == prefix);
    found.map(|(_, size)| *size).unwrap_or_default()
}

/// Asserts that `size` is within `percent` of `keys` rows of `row_bytes` each.
#[track_caller]
fn assert_near(size: Size, keys: u64, row_bytes: u64, percent: u64) {
    let is_near = |estimate: u64, truth: u64| estimate.abs_diff(truth) * 100 <= truth * percent;
    assert!(
        is_near(size.keys, keys) && is_near(size.bytes, keys * row_bytes),
        "{size:?}"
    );
}

#[test]
fn a_small_range_is_counted_exactly() {
    let mut model = Model::default();
    model.numbered("cart:", 3, 100);
    model.numbered("files/", 1, 5000);
    model.numbered("plain", 2, 10);
    model.fill(4, 50, |number| {
        database::key(7, format!("cart:{number}").as_bytes()).into_owned()
    });
    let space = model.measured(b"", BUDGET);
    let size = |keys, bytes| Size { keys, bytes };
    assert!(!space.is_estimate);
    assert_eq!(
        space.databases,
        BTreeMap::from([(0.into(), size(6, 5320)), (7.into(), size(4, 200))])
    );
    let expected = [
        (b"files/".to_vec(), size(1, 5000)),
        (b"cart:".to_vec(), size(3, 300)),
        (database::key(7, b"cart:").into_owned(), size(4, 200)),
    ];
    assert_eq!(space.prefixes, expected);
    assert_eq!(space.unlisted(), size(2, 20));
    assert_eq!(space.largest[0].key, "files/000000");

    let twice = Space::sum([&space, &space], usize::MAX);
    assert_eq!(twice.total(), size(20, 11_040));
    assert_eq!(size_of_prefix(&twice, b"cart:"), size(6, 600));
    let hidden = serde_json::to_value(twice.without_keys()).unwrap();
    assert!(hidden["prefixes"] == serde_json::json!([]) && hidden["largest"] == serde_json::json!([]));
}

#[test]
fn a_large_range_is_estimated_from_a_part_of_its_keys() {
    let mut model = Model::default();
    model.numbered("event:", 60_000, 200);
    model.numbered("flag:", 5, 40);
    model.numbered("user:", 30_000, 1000);
    model.fill(7, 40, |number| {
        database::key(3, &number.to_be_bytes()).into_owned()
    });
    let leaders = KeySize {
        kind: "zset",
        row_bytes: 100,
        member_bytes: 50 << 20,
        elements: Some(900_000),
    };
    model.rows.insert(b"user:0177777".to_vec(), (leaders, true));
    let space = model.measured(b"", BUDGET);
    assert!(
        space.is_estimate && model.passed.get() < 25_000,
        "{:?}",
        model.passed
    );
    assert_near(size_of_prefix(&space, b"event:"), 60_000, 200, 1);
    assert_near(size_of_prefix(&space, b"flag:"), 5, 40, 0);
    assert_near(
        size_of_prefix(&space, b"user:").without(leaders.size()),
        30_000,
        1000,
        1,
    );
    assert_near(space.databases[&3.into()], 7, 40, 0);
    let largest = &space.largest[0];
    assert_eq!(
        (&largest.key[..], largest.elements),
        ("user:0177777", Some(900_000))
    );
}

#[test]
fn large_strings_are_found_and_do_not_distort_the_prefixes() {
    let mut model = Model::default();
    model.numbered("event:", 60_000, 200);
    model.numbered("user:", 30_000, 200);
    // The first one is on the first page, near its end.
    for prefix in ["event:010000", "event:030000", "event:047777"] {
        model.numbered(prefix, 1, 6 << 20);
    }
    let space = model.measured(b"", BUDGET);
    let large = space.largest.iter().filter(|key| key.bytes == 6 << 20);
    assert_eq!(large.count(), 3, "{:?}", space.largest);
    assert_near(size_of_prefix(&space, b"user:"), 30_000, 200, 1);
}

#[test]
fn a_large_prefix_is_found_behind_keys_that_each_have_their_own() {
    let mut model = Model::default();
    model.fill(40_000, 100, |number| format!("{number:08x}:name").into_bytes());
    model.numbered("video:", 40_000, 1000);
    let space = model.measured(b"", BUDGET);
    assert_eq!(space.prefixes[0].0, b"video:");
    assert_near(space.prefixes[0].1, 40_000, 1000, 15);
    assert!(space.total().keys.abs_diff(80_000) < 20, "{:?}", space.total());
}

#[test]
fn a_prefix_that_a_page_has_found_is_estimated_after_the_spare_pages_are_used_up() {
    let mut model = Model::default();
    for tenant in 0..40 {
        model.numbered(&format!("tenant{tenant:02}:"), 3000, 100);
    }
    model.fill(8000, 100, |number| {
        database::key(2, format!("limit:{number:06}").as_bytes()).into_owned()
    });
    let space = model.measured(b"", BUDGET);
    let prefix = database::key(2, b"limit:").into_owned();
    assert_near(size_of_prefix(&space, &prefix), 8000, 100, 1);
}

#[test]
fn a_deleted_prefix_disappears_before_the_store_has_merged_it_away() {
    let mut model = Model::default();
    model.numbered("cache:", 50_000, 400);
    model.rows.values_mut().for_each(|(_, is_live)| *is_live = false);
    model.numbered("user:", 30_000, 200);
    let space = model.measured(b"", BUDGET);
    assert_eq!(space.prefixes.len(), 1, "{:?}", space.prefixes);
    assert_near(size_of_prefix(&space, b"user:"), 30_000, 200, 1);
}

#[test]
fn a_prefix_is_divided_at_the_next_separator() {
    let mut model = Model::default();
    model.numbered("other:", 1000, 100);
    model.numbered("shop:cart:", 40_000, 100);
    model.numbered("shop:order:", 20_000, 300);
    let space = model.measured(b"shop:", BUDGET);
    assert_near(size_of_prefix(&space, b"shop:cart:"), 40_000, 100, 1);
    assert_near(size_of_prefix(&space, b"shop:order:"), 20_000, 300, 1);
    assert_eq!(space.prefixes.len(), 2);
}
