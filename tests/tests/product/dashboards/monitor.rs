//! Runs the real Prometheus and Alertmanager with the shipped files. Only addresses and times are changed, so
//! that minutes become seconds.

use super::{items, path, read, text};
use flotilla_tests::cluster::{WAIT_TIMEOUT, free_ports};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The window of all rates in panels and rules.
pub(super) const WINDOW: Duration = Duration::from_secs(4);

/// One series of an answer.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) labels: Value,
    pub(super) value: f64,
}

/// The Prometheus and Alertmanager processes, which are stopped when this is dropped.
pub(super) struct Monitor {
    children: Vec<Child>,
    prometheus: u16,
    alertmanager: u16,
    dir: tempfile::TempDir,
}

impl Drop for Monitor {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

pub(super) fn now() -> f64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("after 1970").as_secs_f64()
}

fn replaced(text: &str, old: &str, new: &str) -> String {
    assert!(text.contains(old), "the shipped file has no {old} any more");
    text.replace(old, new)
}

fn scaled_rules() -> String {
    let scaled = |line: &str| match line.split_once(" for: ") {
        Some((indent, _)) if indent.trim().is_empty() => format!("{indent} for: 1s\n"),
        _ => format!("{line}\n"),
    };
    let rules: String = read("dashboards/prometheus/alerts.yml")
        .lines()
        .map(scaled)
        .collect();
    let window = format!("[{WINDOW:?}]");
    ["[1m]", "[2m]", "[5m]"]
        .iter()
        .fold(rules, |rules, old| replaced(&rules, old, &window))
}

fn config(alertmanager: u16) -> String {
    let config = replaced(&read("dashboards/prometheus/prometheus.yml"), ": 5s", ": 1s");
    let config = replaced(&config, "127.0.0.1:9093", &format!("127.0.0.1:{alertmanager}"));
    let (head, _) = config.rsplit_once("static_configs:").expect("the nodes");
    format!("{head}file_sd_configs: [{{files: [targets.json], refresh_interval: 1s}}]\n")
}

impl Monitor {
    pub(super) fn start(http_ports: &[u16]) -> Monitor {
        let [prometheus, alertmanager, _] = free_ports(1)[0];
        let mut monitor = Monitor {
            children: Vec::new(),
            prometheus,
            alertmanager,
            dir: tempfile::tempdir().expect("a directory"),
        };
        monitor.write("prometheus.yml", &config(alertmanager));
        monitor.write("alerts.yml", &scaled_rules());
        monitor.scrape(http_ports);
        let routes = path("dashboards/alertmanager/alertmanager.yml");
        let routes = format!("--config.file={}", routes.display());
        let flags = [
            routes.as_str(),
            "--storage.path=silences",
            "--cluster.listen-address=",
        ];
        monitor.spawn("prometheus-alertmanager", alertmanager, &flags);
        let flags = [
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=series",
            "--rules.alert.resend-delay=1s",
        ];
        monitor.spawn("prometheus", prometheus, &flags);
        monitor
    }

    fn spawn(&mut self, program: &str, port: u16, flags: &[&str]) {
        let child = Command::new(program)
            .args(flags)
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .arg("--log.level=error")
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .spawn();
        let child = child.unwrap_or_else(|error| panic!("Debian's package {program}: {error}"));
        self.children.push(child);
    }

    fn write(&self, name: &str, content: &str) {
        let new = self.dir.path().join("new");
        std::fs::write(&new, content).expect("written");
        std::fs::rename(new, self.dir.path().join(name)).expect("renamed");
    }

    /// Sets the scrape targets. The change takes effect within a few seconds.
    pub(super) fn scrape(&self, http_ports: &[u16]) {
        let targets: Vec<String> = http_ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        self.write("targets.json", &json!([{ "targets": targets }]).to_string());
    }

    /// Calls the Prometheus API, and returns the `data` of the response.
    pub(super) fn api(&self, page: &str) -> Result<Value, String> {
        let mut answer = get(self.prometheus, &format!("/api/v1/{page}"))?;
        match text(&answer, "status") {
            "success" => Ok(answer["data"].take()),
            _ => Err(answer.to_string()),
        }
    }

    pub(super) fn ask(&self, query: &str, at: f64) -> Result<Vec<Sample>, String> {
        let data = self.api(&format!("query?time={at:.3}&query={}", encoded(query)))?;
        let sample = |series: &Value| Sample {
            labels: series["metric"].clone(),
            value: number(&series["value"]),
        };
        Ok(items(&data, "result").iter().map(sample).collect())
    }

    /// Returns the values of all series of `query`, for each second since `start`.
    pub(super) fn ask_since(&self, query: &str, start: f64) -> Result<Vec<f64>, String> {
        let end = now();
        let query = encoded(query);
        let data = self.api(&format!(
            "query_range?start={start:.0}&end={end:.0}&step=1&query={query}"
        ))?;
        let points = items(&data, "result")
            .iter()
            .flat_map(|series| items(series, "values"));
        Ok(points.map(number).collect())
    }

    /// Returns the alerts that are firing.
    pub(super) fn firing(&self) -> Result<Vec<Value>, String> {
        let data = self.api("alerts")?;
        let firing = items(&data, "alerts")
            .iter()
            .filter(|alert| alert["state"] == "firing");
        Ok(firing.cloned().collect())
    }

    /// Returns the alerts that Alertmanager does not inhibit.
    pub(super) fn uninhibited_alerts(&self) -> Result<Vec<Value>, String> {
        let alerts = get(self.alertmanager, "/api/v2/alerts?inhibited=false")?;
        alerts.as_array().cloned().ok_or(alerts.to_string())
    }
}

fn number(point: &Value) -> f64 {
    let number = point[1].as_str().and_then(|number| number.parse().ok());
    number.expect("a time and a number")
}

/// Fetches a JSON page. Uses HTTP/1.0, so that the response is not chunked.
fn get(port: u16, page: &str) -> Result<Value, String> {
    let mut answer = String::new();
    let mut exchange = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
        stream.write_all(format!("GET {page} HTTP/1.0\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut answer)
    };
    exchange().map_err(|error| error.to_string())?;
    let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    serde_json::from_str(body).map_err(|_| answer.clone())
}

fn encoded(text: &str) -> String {
    let byte = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' => (byte as char).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(byte).collect()
}
