//! Runs Redis's usual exporter for Prometheus against a node.

use crate::migration::server::{ask, connect};
use flotilla_tests::cluster::{Cluster, free_ports, get, wait_until};
use std::process::{Child, Command, Stdio};

/// The process of the exporter, which ends when this is dropped.
struct Exporter(Child);

impl Drop for Exporter {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_exporter_reports_calls_errors_and_latencies_and_causes_no_error() {
    let cluster = Cluster::start(1, 1, &[]);
    let link = &mut connect(cluster.nodes[0].resp_port);
    ask::<()>(link, "CONFIG RESETSTAT", b"");
    ask::<()>(link, "SET a b", b"");
    assert!(redis::cmd("LLEN").arg("a").exec(link).is_err());
    assert!(redis::cmd("LLEN").exec(link).is_err());

    let port = free_ports(1)[0][0];
    let exporter = Command::new("prometheus-redis-exporter")
        .arg(format!(
            "--redis.addr=redis://127.0.0.1:{}",
            cluster.nodes[0].resp_port
        ))
        .arg(format!("--web.listen-address=127.0.0.1:{port}"))
        .stdin(Stdio::null())
        .spawn();
    let _exporter = Exporter(exporter.expect("tests/run installs the exporter"));
    wait_until("the exporter listens", || get(port, "/metrics").is_ok());
    // This second scrape would show the errors of the first.
    let (_, metrics) = get(port, "/metrics").unwrap();
    for series in [
        "redis_up 1\n",
        "redis_commands_total{cmd=\"set\"} 1\n",
        "redis_commands_failed_calls_total{cmd=\"llen\"} 1\n",
        "redis_commands_rejected_calls_total{cmd=\"llen\"} 1\n",
        "redis_errors_total{err=\"WRONGTYPE\"} 1\n",
        "redis_errors_total{err=\"ERR\"} 1\n",
        "redis_total_error_replies 2\n",
        "redis_latency_percentiles_usec{cmd=\"set\",quantile=\"99\"} ",
        "redis_db_keys{db=\"db0\"} 1\n",
    ] {
        assert!(metrics.contains(series), "{series} is not in {metrics}");
    }
}
