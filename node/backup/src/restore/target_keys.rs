//! Looks for keys in the target of a restore, and splits a target that has none.

use crate::cut::{Cluster, Scope, wrong_response};
use crate::merge::Section;
use crate::pieces;
use crate::target::Limits;
use bytes::Bytes;
use flotilla_client::internal::protocol::SplitOrder;
use flotilla_client::internal::protocol::spans::{KeySpan, SpanRequest, SpanResponse, stored_key};
use flotilla_client::{Client, SpanError};
use flotilla_kv::Span;
use flotilla_kv::database::{self, HIDDEN, TenantId};
use flotilla_kv::spans::protocol::{Body, Read, Reply};
use futures_util::{StreamExt, TryStreamExt, future, stream};
use std::collections::BTreeSet;

/// The number of databases that are scanned at once.
const DATABASES_AT_ONCE: usize = 16;
/// The number of borders in one request to split, which must complete within the timeout of a request.
const BORDERS_AT_ONCE: usize = 32;

/// Returns the first stored key of `target`, or `None` if none is visible to clients.
///
/// This allows a refusal before any write, with an example. The fence repeats the check atomically.
pub(super) async fn first(
    cluster: &Cluster,
    target: &Scope,
    limits: Limits,
) -> Result<Option<Bytes>, SpanError> {
    for span in target.spans() {
        let (start, end) = database::tenants();
        if !matches!(target, Scope::All)
            && let Some(of_tenants) = span.overlap(&KeySpan {
                start,
                end: Some(end),
            })
            && let Some(key) = first_stored(cluster, of_tenants).await?
        {
            return Ok(Some(key));
        }
    }
    let (databases, prefix) = match target {
        Scope::Tenants(tenants) if !tenants.contains(&TenantId::DEFAULT) => return Ok(None),
        Scope::Prefix { database: HIDDEN, .. } => return Ok(None),
        Scope::Prefix { database, prefix } => (*database..=*database, &prefix[..]),
        Scope::All | Scope::BackedUp(_) | Scope::Tenants(_) => (0..=u16::MAX, &[][..]),
    };
    let is_possible =
        |database: &u16| u64::from(*database) < limits.databases && prefix.len() as u64 <= limits.key_bytes;
    let scans = stream::iter(databases.take_while(is_possible)).map(async |database| {
        let key = cluster.retry(None, |client| {
            first_with_prefix(client.with_database(database), prefix)
        });
        Ok(key.await?.map(|key| stored_key(database, &key)))
    });
    let mut found = scans.buffered(DATABASES_AT_ONCE).try_filter_map(future::ok);
    found.try_next().await
}

/// Returns the first key of `span`, which may have expired. A scan would see only the client's own tenant.
async fn first_stored(cluster: &Cluster, span: KeySpan) -> Result<Option<Bytes>, SpanError> {
    let mut rest = Some(span);
    while let Some(span) = rest {
        let wanted = Span {
            start: &span.start,
            end: span.end.as_deref(),
        };
        let request = SpanRequest::ReadRows(Read::Keys(wanted.into()).encode());
        let SpanResponse::Rows(reply) = cluster.call(None, &request).await? else {
            return Err(wrong_response());
        };
        let Some(Reply {
            end,
            body: Body::Keys(keys),
        }) = Reply::decode(&reply)
        else {
            return Err(wrong_response());
        };
        if let Some((key, _)) = keys.first() {
            // Another share of the same restore may have raised the fence and loaded the key meanwhile.
            let is_fenced = !cluster
                .fences(&pieces::span_of(&reply.slice_ref(key.0), key.0))
                .await?
                .is_empty();
            return Ok((!is_fenced).then(|| reply.slice_ref(key.0)));
        }
        rest = span.after(end.map(|end| Bytes::copy_from_slice(end.0)));
    }
    Ok(None)
}

async fn first_with_prefix(client: Client, prefix: &[u8]) -> Result<Option<Bytes>, SpanError> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff);
    let end = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat());
    let mut next = Some(Bytes::copy_from_slice(prefix));
    while let Some(start) = next {
        let page = match client.scan(&start, end.as_deref(), 1, false).await {
            // Another share of the same restore has raised the fence meanwhile.
            Err(error) if error.is_loading() => return Ok(None),
            page => page?,
        };
        if let Some((key, _)) = page.rows.into_iter().next() {
            return Ok(Some(key));
        }
        next = page.next;
    }
    Ok(None)
}

/// Splits the ranges between parts of the backup if its keys would exceed `split_bytes`, so that automatic splits do not
/// interrupt the load. A failure is ignored, because it only makes the load slower.
pub(super) async fn split(cluster: &Cluster, sections: &[Section], split_bytes: u64) {
    let sections = sections.iter().filter(|section| !section.parts.is_empty());
    let bytes_of = |section: &Section| {
        section
            .parts
            .iter()
            .map(|part| part.counts.bytes)
            .fold(0, u64::saturating_add)
    };
    let sizes: Vec<_> = sections
        .map(|section| (&section.span.start[..], bytes_of(section)))
        .collect();
    for keys in borders(&sizes, split_bytes).chunks(BORDERS_AT_ONCE) {
        let order = SplitOrder {
            keys: keys.to_vec(),
            ..SplitOrder::default()
        };
        if let Err(error) = cluster.client().split(&order).await {
            tracing::debug!(%error, "cannot split the target of a restore");
            return;
        }
    }
}

/// Returns the borders that leave each range at least half of `split_bytes`, as an automatic split does. `sections`
/// has the start and the size of each section, in key order.
fn borders(sections: &[(&[u8], u64)], split_bytes: u64) -> Vec<Vec<u8>> {
    let mut borders = BTreeSet::new();
    let mut before = 0u64;
    let mut after = sections
        .iter()
        .map(|(_, bytes)| *bytes)
        .fold(0, u64::saturating_add);
    for (start, bytes) in sections {
        if split_bytes > 0 && before.min(after) >= split_bytes / 2 {
            borders.insert(border(start).to_vec());
            before = 0;
        }
        before = before.saturating_add(*bytes);
        after = after.saturating_sub(*bytes);
    }
    borders.into_iter().collect()
}

/// Returns the last stored key up to `stored` at which a range may start. Keys with the same `{tag}` must stay in one
/// range, so that is the tag if the key has one.
fn border(stored: &[u8]) -> &[u8] {
    let (_, key) = database::split(stored);
    match key.iter().position(|byte| *byte == b'}') {
        Some(close @ 2..) if key[0] == b'{' => &stored[..=stored.len() - key.len() + close],
        _ => stored,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_client::internal::protocol::spans::stored_key;

    #[test]
    fn only_a_backup_that_exceeds_one_range_gets_borders() {
        let sections = [b"a", b"b", b"c", b"d", b"e"].map(|start| (&start[..], 10));
        assert_eq!(borders(&sections, 20), [b"b", b"c", b"d", b"e"]);
        assert_eq!(borders(&sections, 40), [b"c"]);
        assert!(borders(&sections, 51).is_empty() && borders(&sections, 0).is_empty());
    }

    #[test]
    fn a_border_never_divides_a_tag() {
        // The number 125 is the code of a closing brace.
        for database in [0, 125] {
            for (key, expected) in [
                ("{t}a", "{t}"),
                ("{}a", "{}a"),
                ("a{t}b", "a{t}b"),
                ("{t", "{t"),
                ("", ""),
            ] {
                let stored = |key: &str| stored_key(database, key.as_bytes());
                assert_eq!(border(&stored(key)), stored(expected));
            }
        }
    }
}
