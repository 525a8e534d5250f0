//! Captures the log output of all transports in the test process.
//!
//! All tests share one collector, so a test should search for an address or a name that only it uses.

use crate::parts::DEADLINE;
use std::io;
use std::sync::{Mutex, Once};
use std::time::{Duration, Instant};

static LINES: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Collector;

impl io::Write for Collector {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LINES.lock().unwrap().extend_from_slice(bytes);
        eprint!("{}", String::from_utf8_lossy(bytes)); // The report of a failed test includes this output.
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Installs the log collector, unless it is already installed.
pub(crate) fn start() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let lines = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(|| Collector);
        lines.with_max_level(tracing::Level::INFO).init();
    });
}

/// Returns the first log line that contains all of `parts`.
pub(crate) fn find(parts: &[&str]) -> Option<String> {
    let has_all = |line: &&str| parts.iter().all(|part| line.contains(part));
    let text = String::from_utf8_lossy(&LINES.lock().unwrap()).into_owned();
    text.lines().find(has_all).map(str::to_owned)
}

/// Waits for a log line that contains all of `parts`.
pub(crate) async fn expect(parts: &[&str]) {
    let begun = Instant::now();
    while find(parts).is_none() {
        assert!(begun.elapsed() < DEADLINE, "no line with {parts:?}");
        tokio::time::sleep(Duration::from_millis(5)).await; // pace: poll the log until the deadline.
    }
}
