//! Explains keys that hold collections, which `flotilla kv` cannot read.

use crate::output::KeyFormat;
use bytes::Bytes;
use flotilla_client::internal::protocol::WRONG_TYPE;
use flotilla_client::{Client, Page, Value};
use flotilla_config::exit::{Code, Failure};
use flotilla_placement::words::counted;

/// The maximum number of omitted collections that a scan names.
const NAMED_MAX: usize = 5;

/// Returns the type of the collection at `key`. Returns `None` if the key no longer holds one, or if the command TYPE
/// fails, as it does for a user without that right.
pub(super) async fn type_of(client: &Client, key: &[u8]) -> Option<String> {
    match client.command(&[b"TYPE", key]).await {
        Ok(Value::Status(name)) if name != "string" && name != "none" => Some(name),
        _ => None,
    }
}

/// Returns the failure of `kv get` for a key that holds a collection of the type `kind`, with the Redis command that
/// reads it.
pub(super) fn unreadable(kind: Option<&str>, key: &[u8], database: u16) -> Failure {
    let detail = kind.map(|kind| format!(" of the type {kind}"));
    let message = format!(
        "{WRONG_TYPE}{}, which `kv get` cannot show; nothing was changed",
        detail.unwrap_or_default()
    );
    let key = as_shell_word(key);
    let (purpose, command) = match kind {
        Some("hash") => ("read it", format!("HGETALL {key}")),
        Some("set") => ("read it", format!("SMEMBERS {key}")),
        Some("list") => ("read it", format!("LRANGE {key} 0 -1")),
        Some("zset") => ("read it", format!("ZRANGE {key} 0 -1 WITHSCORES")),
        Some("stream") => ("read it", format!("XRANGE {key} - +")),
        Some("array") => ("read it", format!("ARGREP {key} - + GLOB \\* WITHVALUES")),
        _ => ("find its type", format!("TYPE {key}")),
    };
    let select = match database {
        0 => String::new(),
        number => format!("-n {number} "),
    };
    Failure::new(Code::Failed, message).hint(format!(
        "{purpose} on the Redis port: `redis-cli -p PORT {select}{command}`"
    ))
}

/// Returns `key` if it can be pasted into a shell without quotes, and a placeholder otherwise.
fn as_shell_word(key: &[u8]) -> &str {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b":_-./@".contains(byte);
    match std::str::from_utf8(key) {
        Ok(text) if !key.is_empty() && key.iter().all(is_plain) => text,
        _ => "KEY",
    }
}

/// The collections that a scan with values has omitted.
#[derive(Default)]
pub(super) struct Omitted {
    count: usize,
    /// The keys of the first collections, each with its type if the node names it.
    named: Vec<(Bytes, Option<String>)>,
}

/// The part of a page that a scan has listed.
pub(super) struct ListedPage<'a> {
    pub(super) page: &'a Page,
    pub(super) start: &'a [u8],
    /// The key before which the listed part ends.
    pub(super) end: Option<&'a [u8]>,
    /// Whether `--limit` has excluded the rest of the page.
    pub(super) is_cut: bool,
    /// The number of collections that the node has omitted from the whole page.
    pub(super) collections: usize,
}

impl Omitted {
    /// Adds the collections of one page. A page only counts them, so their keys come from a scan without values.
    pub(super) async fn add(&mut self, client: &Client, listed: &ListedPage<'_>) {
        let needs_keys = listed.is_cut || self.named.len() < NAMED_MAX;
        if listed.collections == 0 || !needs_keys {
            self.count += listed.collections;
            return;
        }
        let strings = &listed.page.rows;
        let limit = (strings.len() + listed.collections) as u32;
        let Ok(all) = client.scan(listed.start, listed.end, limit, false).await else {
            // The names only add to the warning, so the list continues without them.
            self.count += listed.collections;
            return;
        };
        let mut keys: Vec<Bytes> = all.rows.into_iter().map(|(key, _)| key).collect();
        keys.retain(|key| strings.binary_search_by(|(other, _)| other.cmp(key)).is_err());
        self.count += if listed.is_cut {
            keys.len()
        } else {
            listed.collections
        };
        for key in keys.into_iter().take(NAMED_MAX - self.named.len()) {
            // The key may also be a string that was created between the two scans.
            if let Err(error) = client.get(&key).await
                && error.is_wrong_type()
            {
                let kind = type_of(client, &key).await;
                self.named.push((key, kind));
            }
        }
    }

    /// Returns the message about the omitted collections, or `None` if there are none.
    pub(super) fn failure(&self, key_format: KeyFormat) -> Option<Failure> {
        if self.count == 0 {
            return None;
        }
        let mut message = format!(
            "the list lacks {}, which `kv scan` cannot show",
            counted(self.count, "collection")
        );
        for (at, (key, kind)) in self.named.iter().enumerate() {
            message += if at == 0 { ": " } else { ", " };
            message += &key_format.show(key);
            if let Some(kind) = kind {
                message += &format!(" ({kind})");
            }
        }
        if !self.named.is_empty() && self.count > self.named.len() {
            message += &format!(" and {} more", self.count - self.named.len());
        }
        let hint = "use `flotilla export` to get all data types, or --keys-only to list all keys";
        Some(Failure::new(Code::Failed, message).hint(hint))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_type_leads_to_the_command_type() {
        let failure = unreadable(None, b"a b", 3);
        assert_eq!(
            failure.to_string().lines().collect::<Vec<_>>(),
            [
                "the key holds a collection, which `kv get` cannot show; nothing was changed",
                "  hint: find its type on the Redis port: `redis-cli -p PORT -n 3 TYPE KEY`"
            ]
        );
    }
}
