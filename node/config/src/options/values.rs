//! Parses option values: sizes, durations, addresses, member lists and key lists.
//!
//! An error from this module describes only the problem. The `options` module adds the option's key and the
//! source of the value.

mod quantities;

pub use quantities::{duration, rate, size};

use bytes::Bytes;
use flotilla_meta::limits::{LABELS_MAX, WORD_BYTES_MAX};
use multiraft::NodeId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Parses a whole number in the range `least..=most`.
pub fn count(text: &str, least: u64, most: u64) -> Result<u64, String> {
    let number: u64 = text
        .trim()
        .parse()
        .map_err(|_| format!("`{text}` is not a whole number"))?;
    if (least..=most).contains(&number) {
        Ok(number)
    } else {
        Err(format!("{number} is out of range: use {least} to {most}"))
    }
}

/// Parses a whole number that must be at least 1.
pub fn positive<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    match count(text, 0, u64::MAX)? {
        0 => Err("use 1 or more".to_owned()),
        number => T::try_from(number).map_err(|_| format!("{number} is too large")),
    }
}

/// Parses a duration that must be greater than zero.
pub fn some_time(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err(format!(
            "`{text}` is zero: use a duration such as 250ms, 10s or 5m"
        )),
        some => Ok(some),
    }
}

/// Parses `true` or `false`, ignoring case. Also accepts `on`/`off`, `yes`/`no` and `1`/`0`.
pub fn switch(text: &str) -> Result<bool, String> {
    match &*text.trim().to_ascii_lowercase() {
        "true" | "on" | "1" | "yes" => Ok(true),
        "false" | "off" | "0" | "no" => Ok(false),
        _ => Err(format!("`{text}` is neither true nor false")),
    }
}

/// Parses a log filter of global or per-module levels, such as `info` or `warn,transport_quic=debug`. A bare
/// word must be a level, because `tracing` would read a mistyped level as a module name and disable all other
/// logging.
pub fn log_filter(text: &str) -> Result<String, String> {
    const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
    let is_level = |word: &str| LEVELS.iter().any(|level| level.eq_ignore_ascii_case(word));
    let parts: Vec<&str> = text.split(',').map(str::trim).collect();
    match parts
        .iter()
        .find(|part| !is_level(part.rsplit('=').next().unwrap_or(part)))
    {
        None => Ok(parts.join(",")), // `tracing` would treat spaces as part of a module name
        Some(bad) => Err(format!(
            "`{bad}` is not a level: use error, warn, info, debug, trace or off, or module=level"
        )),
    }
}

/// Parses a socket address to listen on, such as `127.0.0.1:7400` or `[::1]:7400`.
pub fn address(text: &str) -> Result<SocketAddr, String> {
    text.trim()
        .parse()
        .map_err(|_| format!("`{text}` is not an address to listen on: write it like 127.0.0.1:7400"))
}

/// Parses an address to listen on, or `none` for a port that stays closed.
pub fn address_or_none(text: &str) -> Result<Option<SocketAddr>, String> {
    if text.trim().eq_ignore_ascii_case("none") {
        Ok(None)
    } else {
        address(text).map(Some)
    }
}

/// Parses the `host:port` at which other nodes reach a node. The host may be a name.
pub fn host_port(text: &str) -> Result<String, String> {
    let text = text.trim();
    let sound = text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty()
            && port.parse::<u16>().is_ok_and(|port| port > 0)
            && !text.contains(char::is_whitespace)
    });
    if sound {
        Ok(text.to_string())
    } else {
        Err(format!("`{text}` is not host:port"))
    }
}

/// Parses `1=host:port,2=host:port,...` and returns the members sorted by node ID.
pub fn members(text: &str) -> Result<Vec<(NodeId, String)>, String> {
    let mut members = BTreeMap::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (node, at) = part
            .split_once('=')
            .ok_or_else(|| format!("`{part}` is not a member: write it like 1=host:port"))?;
        let node = NodeId(count(node.trim(), 1, u64::MAX)?);
        let at = host_port(at.trim())?;
        if let Some((NodeId(other), _)) = members
            .iter()
            .find(|(other, known)| **other != node && **known == at)
        {
            return Err(format!(
                "nodes {other} and {} have the same address, {at}",
                node.0
            ));
        }
        if members.insert(node, at).is_some() {
            return Err(format!("node {} is listed twice", node.0));
        }
    }
    Ok(members.into_iter().collect())
}

/// Parses the letters that select keyspace notifications.
pub fn event_classes(text: &str) -> Result<String, String> {
    const LETTERS: &str = "KEAg$lshzxetdan";
    match text.chars().find(|letter| !LETTERS.contains(*letter)) {
        Some(other) => Err(format!(
            "`{other}` is not a class of events: use some of `{LETTERS}`"
        )),
        None => Ok(text.to_owned()),
    }
}

/// Parses a comma-separated list of service names.
pub fn services(text: &str) -> Result<Vec<String>, String> {
    let check = |name: &str| {
        if (1..=128).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic()) {
            Ok(name.to_owned())
        } else {
            Err(format!(
                "`{name}` is not a service name: use 1 to 128 ASCII characters without spaces"
            ))
        }
    };
    text.split(',').map(str::trim).map(check).collect()
}

/// Parses a list of the form `host:port,host:port,...`.
pub fn endpoints(text: &str) -> Result<Vec<String>, String> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts.map(host_port).collect()
}

/// Parses a comma-separated list of `name=value` labels.
pub fn labels(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut labels = BTreeMap::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let pair = part
            .split_once('=')
            .map(|(name, value)| (name.trim(), value.trim()));
        let (name, value) = pair
            .filter(|(name, value)| !name.is_empty() && !value.is_empty())
            .ok_or_else(|| format!("`{part}` is not a label: write it like zone=a"))?;
        if name.len().max(value.len()) > WORD_BYTES_MAX {
            return Err(format!(
                "`{part}` is too long: the limit for a name or value is {WORD_BYTES_MAX} bytes"
            ));
        }
        if labels.insert(name.to_owned(), value.to_owned()).is_some() {
            return Err(format!("label {name} is given twice"));
        }
    }
    if labels.len() > LABELS_MAX {
        return Err(format!(
            "too many labels: {}, but the limit is {LABELS_MAX}",
            labels.len()
        ));
    }
    Ok(labels)
}

/// Parses a comma-separated list of keys, each as in [`key`].
pub fn keys(text: &str) -> Result<Vec<Bytes>, String> {
    text.split(',').filter(|part| !part.is_empty()).map(key).collect()
}

/// Parses one key, which is either UTF-8 text or arbitrary bytes in the form `hex:00ff`.
pub fn key(text: &str) -> Result<Bytes, String> {
    match text.strip_prefix("hex:") {
        Some(digits) => hex::decode(digits)
            .map(Bytes::from)
            .map_err(|_| format!("`{text}` is not pairs of hexadecimal digits")),
        None => Ok(Bytes::copy_from_slice(text.as_bytes())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_accept_the_usual_spellings_of_booleans() {
        for (text, on) in [
            ("True", true),
            ("FALSE", false),
            (" yes\r", true),
            ("Off", false),
            ("1", true),
        ] {
            assert_eq!(switch(text), Ok(on), "{text}");
        }
        assert!(switch("maybe").is_err() && switch("").is_err());
    }

    #[test]
    fn a_log_filter_is_made_of_levels() {
        for (good, filter) in [
            ("info", "info"),
            ("WARN\r", "WARN"),
            ("info,transport_quic=debug", "info,transport_quic=debug"),
            (" off, flotilla::start=trace", "off,flotilla::start=trace"),
        ] {
            assert_eq!(log_filter(good).as_deref(), Ok(filter));
            assert!(tracing_subscriber::EnvFilter::try_new(filter).is_ok());
        }
        for bad in ["", "loud", "info,", "transport_quic", "info,transport_quic=loud"] {
            assert!(log_filter(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn labels_have_names_and_values() {
        let expected = BTreeMap::from([("rack".into(), "7".into()), ("zone".into(), "a".into())]);
        assert_eq!(labels("zone=a, rack=7"), Ok(expected));
        let many: Vec<String> = (0..=LABELS_MAX).map(|at| format!("{at}=x")).collect();
        for bad in [
            "zone",
            "=a",
            "zone=",
            "a=1,a=2",
            &many.join(","),
            &"a=b".repeat(99),
        ] {
            assert!(labels(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn members_are_ordered_and_unique() {
        let expected = vec![(NodeId(1), "a:1".to_string()), (NodeId(2), "[::1]:2".to_string())];
        assert_eq!(members("2=[::1]:2, 1=a:1"), Ok(expected));
        for bad in [
            "1",
            "1=a",
            "1=a:0",
            "1=:5",
            "0=a:1",
            "x=a:1",
            "1=a:1,1=b:2",
            "1=a:1,2=a:1",
            "1=a b:3",
        ] {
            assert!(members(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn keys_may_be_hexadecimal() {
        assert_eq!(
            keys("a,hex:00ff"),
            Ok(vec![Bytes::from("a"), Bytes::from(&[0, 255][..])])
        );
        assert!(keys("hex:0").is_err());
        assert!(keys("hex:zz").is_err());
    }
}
