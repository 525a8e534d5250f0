//! Generates docs/reference/metrics.md from the metrics that a node exports.

use super::tenants::TenantSample;
use super::{Identity, Metrics};
use flotilla_meta::{BackupState, LastBackup};
use std::collections::BTreeSet;
use std::fmt::Write as _;

const HEAD: &str = "\
# Metrics

<!-- Generated from node/telemetry/src/metrics.rs by `UPDATE_GOLDENFILES=1 tests/run --quick`. -->

Every node exports these metrics at `http://NODE:PORT/metrics` (option `listen.http`), in addition to the
standard `process_*` metrics of Prometheus. No metric has a label per range, so a node with 10,000 ranges
exports as many series as a node with ten. The 1,000 oldest tenants have a label each, and the others share
the label `(other)`. Counters start at 0 when the process starts. Histograms have the
usual `_bucket`, `_sum` and `_count` series.

[Monitoring](../operating/monitoring.md) explains which metrics to watch, and the
[runbooks](../operating/runbooks.md) say how to respond to alerts. The repository also includes
[dashboards and alert rules](../../dashboards/README.md).

| metric | type | labels | meaning |
|---|---|---|---|
";

/// Returns the label names of a series, without the bucket label `le`.
fn labels(series: &str) -> BTreeSet<&str> {
    let inside = series.split_once('{').and_then(|(_, rest)| rest.rsplit_once('}'));
    let pairs = inside.map_or("", |(pairs, _)| pairs).split("\",");
    let names = pairs.filter_map(|pair| pair.split_once('=').map(|(name, _)| name));
    names.filter(|name| *name != "le").collect()
}

fn markdown() -> String {
    let metrics = Metrics::new(&Identity {
        cluster: "c".into(),
        node: 1,
    });
    metrics.peer(2);
    metrics.backups.export(&[BackupState {
        last: LastBackup {
            repository: "r".to_owned(),
            time_ms: 1,
            expect_every_ms: Some(1),
        },
        faults: [].into(),
        verified_ms: None,
    }]);
    let tenant = TenantSample {
        name: "t".to_owned(),
        limit: Some((1, "store")),
        ..TenantSample::default()
    };
    metrics.tenants.export(|| vec![tenant]);
    metrics.own.option("workers", "2");
    metrics.raft.workers.export(0, 1, 1);
    metrics.health("live", "workers", true);
    let text = String::from_utf8(metrics.render()).expect("metrics are text");
    let mut page = HEAD.to_owned();
    for family in text
        .split("# HELP ")
        .filter(|family| family.starts_with("flotilla_"))
    {
        let mut lines = family.lines();
        let (name, meaning) = lines
            .next()
            .and_then(|line| line.split_once(' '))
            .expect("a name and its help");
        let kind = lines
            .next()
            .and_then(|line| line.rsplit(' ').next())
            .expect("a type");
        let labels: Vec<&str> = lines
            .flat_map(labels)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect();
        writeln!(page, "| `{name}` | {kind} | {} | {meaning} |", labels.join(", ")).expect("memory");
    }
    page
}

#[test]
fn the_page_names_every_metric() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(path, markdown()).expect("docs can be written");
    }
    let stored = std::fs::read_to_string(path).expect("docs/reference/metrics.md exists");
    assert_eq!(
        stored,
        markdown(),
        "run with UPDATE_GOLDENFILES=1 and commit docs/reference/metrics.md"
    );
}
