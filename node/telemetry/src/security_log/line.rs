//! Formats the lines of the security log. Programs read them, so a field must never change or disappear.

use super::queue::Entry;
use crate::metrics::security::kind_name;
use chrono::{DateTime, SecondsFormat};
use flotilla_access::Port;
use multiraft::NodeId;
use serde::Serialize;
use std::net::SocketAddr;

#[derive(Default, Serialize)]
struct Line<'a> {
    time: String,
    node: u64,
    kind: &'a str,
    port: Option<&'a str>,
    user: Option<&'a str>,
    address: Option<SocketAddr>,
    action: &'a str,
    result: &'a str,
    count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    fingerprint: Option<String>,
}

impl Line<'_> {
    /// Returns the JSON text with a line break. JSON escapes control characters, so a client cannot forge a line.
    fn text(&self) -> String {
        serde_json::to_string(self).expect("plain data always has a JSON form") + "\n"
    }
}

/// Returns the line of `entry`.
pub(super) fn of_entry(node: NodeId, entry: &Entry) -> String {
    let event = &entry.event;
    let actor = &entry.event.actor;
    let line = Line {
        time: rfc3339(entry.time),
        node: node.0,
        kind: kind_name(event.kind),
        port: Some(match actor.port {
            Port::Redis => "redis",
            Port::Native => "native",
            Port::Http => "http",
        }),
        user: Some(&actor.user[..]).filter(|user| !user.is_empty()),
        address: Some(SocketAddr::new(
            actor.address.ip().to_canonical(),
            actor.address.port(),
        )),
        action: &event.action,
        result: &event.result,
        count: entry.count,
        fingerprint: actor.certificate.as_ref().map(|it| it.fingerprint.to_string()),
    };
    line.text()
}

/// Returns the line that reports `count` missing lines.
pub(super) fn of_loss(node: NodeId, time: u64, count: u64) -> String {
    let line = Line {
        time: rfc3339(time),
        node: node.0,
        kind: "lines_lost",
        action: "write the security log",
        result: "the file was too slow, or could not be written",
        count,
        ..Line::default()
    };
    line.text()
}

fn rfc3339(milliseconds: u64) -> String {
    let time = i64::try_from(milliseconds)
        .ok()
        .and_then(DateTime::from_timestamp_millis);
    time.unwrap_or_default()
        .to_rfc3339_opts(SecondsFormat::Millis, true)
}
