//! Formats the results of the benchmark as text or JSON.

use crate::layout::Part::{Each, Line, Table};
use crate::layout::{Column, Layout, left, right};
use crate::output::Format;
use flotilla_bench::operation::Operation;
use flotilla_bench::report::{Latencies, LoadReport, Report, Second};
use serde_json::{Value, json};

const LOAD: Layout = &[Line(
    "loaded {keys:count key} ({dataBytes:size}) in {seconds:fixed 2} s: {keysPerSecond:fixed} keys/s, \
     {bytesPerSecond:size}/s; retried writes {retries}",
)];

const RESULT: Layout = &[
    Each("load", LOAD),
    Line(
        "[workload {workload} ({mix}, {distribution})|{distribution=uniform?}{mix}|{mix} ({distribution})] over {api}, \
         {clients:count client} on {connections:count connection}, [open loop at {rate}/s|closed loop], \
         {keys:count key}, values of {valueBytes:count byte}",
    ),
    Line(
        "{workload?}data: {dataBytes:size} under the prefix \"{prefix}\", including {insertedKeys} inserted keys",
    ),
    Line("{operations} operations in {seconds:fixed 2} s: {operationsPerSecond:fixed} ops/s"),
    Table("latencyMicros.*", LATENCIES),
    Line("scans read {scannedKeys} records, {keysPerScan:fixed 1} per scan"),
    Line(
        "errors: refused {errors.refused}, unknown {errors.unknown}, timed out {errors.timedOut}, failed {errors.failed}; \
         [{workload?}missing records|gets of absent keys] {misses}; due but unsent {unsent}",
    ),
    Line("first error: {firstError}"),
    Line("cpu of this process: {cpuSeconds:fixed 2} s, {cpuMicrosPerOperation:fixed 2} us per operation"),
];

const LATENCIES: &[Column] = &[
    left("us", "{operation}"),
    right("count", "{count}"),
    right("p50", "{p50}"),
    right("p90", "{p90}"),
    right("p99", "{p99}"),
    right("p99.9", "{p999}"),
    right("max", "{max}"),
];

pub(super) fn load(load: &LoadReport, format: Format) -> String {
    format.render("BenchLoadList", [load_json(load)], LOAD)
}

fn load_json(load: &LoadReport) -> Value {
    let second =
        |second: &Second| json!({ "keys": second.keys, "slowestMicros": second.slowest.as_micros() as u64 });
    json!({
        "keys": load.keys,
        "dataBytes": load.bytes,
        "seconds": rounded(load.seconds()),
        "keysPerSecond": rounded(load.per_second()),
        "bytesPerSecond": (load.bytes as f64 / load.seconds()) as u64,
        "retries": load.retries,
        "latencyMicros": latencies_json("put", &load.timeline.latencies),
        "eachSecond": load.timeline.seconds.iter().map(second).collect::<Vec<_>>(),
    })
}

pub(super) fn report(report: &Report, format: Format) -> String {
    let plan = &report.plan;
    let recorder = &report.recorder;
    let latency = |(name, latencies): (&str, &Latencies)| (name.to_string(), latencies_json(name, latencies));
    let scans = recorder.latencies.get(&Operation::Scan);
    let item = json!({
        "api": format!("{:?}", plan.api).to_lowercase(),
        "workload": plan.workload.map(|workload| workload.name()),
        "mix": plan.mix.to_string(),
        "distribution": plan.distribution.name(),
        "prefix": plan.prefix,
        "clients": plan.clients,
        "connections": report.connections,
        "rate": plan.rate,
        "keys": plan.keys,
        "valueBytes": plan.value_size,
        "dataBytes": report.data_bytes(),
        "insertedKeys": report.inserted,
        "scannedKeys": recorder.scanned,
        "keysPerScan": scans.map(|scans| rounded(recorder.scanned as f64 / scans.0.len() as f64)),
        "load": report.load.as_ref().map(load_json),
        "seconds": rounded(report.measured.as_secs_f64()),
        "operations": report.answered(),
        "operationsPerSecond": rounded(report.per_second()),
        "latencyMicros": report.rows().map(latency).collect::<serde_json::Map<_, _>>(),
        "errors": {
            "refused": recorder.refused,
            "unknown": recorder.unknown,
            "timedOut": recorder.timed_out,
            "failed": recorder.failed,
        },
        "firstError": report.first_error,
        "misses": recorder.misses,
        "unsent": report.unsent,
        "cpuSeconds": rounded(report.cpu.as_secs_f64()),
        "cpuMicrosPerOperation": rounded(report.cpu_micros_per_operation()),
    });
    format.render("BenchResultList", [item], RESULT)
}

fn latencies_json(operation: &str, latencies: &Latencies) -> Value {
    let [p50, p90, p99, p999, max] = latencies.quantiles();
    let count = latencies.0.len();
    let mean = rounded(latencies.0.mean());
    json!({ "operation": operation, "count": count, "mean": mean, "p50": p50, "p90": p90, "p99": p99, "p999": p999, "max": max })
}

/// Rounds `number` to three decimal places, because further digits are noise.
fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::golden;
    use flotilla_bench::plan::samples::{plan, workload};
    use flotilla_bench::report::{Recorder, Timeline};
    use flotilla_bench::target::RequestError;
    use flotilla_bench::workload::Workload;
    use std::time::Duration;

    #[test]
    fn reports_match_the_golden_file() {
        let plan = plan("put=9,get=1");
        let mut recorder = Recorder::new(&plan);
        for i in 1..=1000 {
            recorder.record(Operation::Put, Duration::from_micros(i), Ok(1));
        }
        recorder.record(Operation::Get, Duration::from_micros(90), Ok(0));
        recorder.record(Operation::Put, Duration::ZERO, Err(RequestError::Unknown));
        recorder.record(
            Operation::Put,
            Duration::ZERO,
            Err(RequestError::Refused("refused: why".to_string())),
        );
        let mut report = recorder.into_report(&plan, 3);
        report.measured = Duration::from_millis(500);
        report.cpu = Duration::from_micros(2002);
        golden(
            "bench.txt",
            &[Format::Table, Format::Json]
                .map(|format| super::report(&report, format))
                .join("\n\n"),
        );
    }

    #[test]
    fn a_workload_reports_its_data_and_counts_no_miss_as_a_success() {
        let plan = workload(Workload::E);
        let mut recorder = Recorder::new(&plan);
        for records in 0..=100 {
            recorder.record(Operation::Scan, Duration::from_micros(10 * records), Ok(records));
        }
        recorder.record(Operation::Insert, Duration::from_micros(900), Ok(1));
        let mut timeline = Timeline::default();
        for (completed_ms, micros) in [(100, 900), (200, 300), (2100, 500)] {
            timeline.record(Duration::from_millis(completed_ms), Duration::from_micros(micros));
        }
        let load = LoadReport {
            keys: plan.keys,
            bytes: plan.data_bytes(plan.keys),
            elapsed: Duration::from_millis(250),
            retries: 2,
            timeline,
        };
        let load_alone = super::load(&load, Format::Json);
        let mut report = recorder.into_report(&plan, 3);
        report.measured = Duration::from_millis(500);
        report.inserted = 1;
        report.load = Some(load);
        assert_eq!((report.answered(), report.missing_records()), (101, 1));
        let texts = [
            super::report(&report, Format::Table),
            super::report(&report, Format::Json),
            load_alone,
        ];
        golden("bench-workload.txt", &texts.join("\n\n"));
    }
}
