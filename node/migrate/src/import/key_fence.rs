//! Imports a collection of several pieces behind a fence around its key, where `large.rs` cannot stage it.
//!
//! Between two pieces, the key has its full length but only some of its members. The fence keeps clients and
//! backups from that state. It outlasts a killed import, so `flotilla status` reports the key until an import
//! clears it (`fence.rs`).

use flotilla_backup::cut::Cluster;
use flotilla_backup::format::Purpose;
use flotilla_backup::{Result, pieces};
use flotilla_client::internal::protocol::collections::PieceTotals;
use flotilla_client::internal::protocol::spans::{KeySpan, Record, SpanRefusal, SpanRequest, SpanResponse};
use flotilla_client::{Client, SpanError};
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

/// The start of the name of a fence around one key. It is parsed only if the fence has no purpose.
const KEY_NAME_START: &str = "import of key ";
/// The number of characters of a key that a name shows. It keeps the name within the limit of 256 bytes.
const KEY_CHARS_MAX: usize = 160;
/// The time for which an import raises one fence after the other, and its pause afterwards. A cut fails if a
/// fence changes meanwhile, and a backup retries it for 30 seconds, so one of those attempts falls into a
/// pause.
const FENCING_TIME: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_secs(3);

/// The state that the fences of one import share. The import raises one at a time.
pub(super) struct Fencing {
    /// The random number in the name of the current fence.
    run: Cell<u32>,
    /// The end of the last pause.
    resumed: Cell<Instant>,
    /// The time at which the last fence was removed.
    unfenced: Cell<Instant>,
}

impl Fencing {
    pub(super) fn new(now: Instant) -> Fencing {
        Fencing {
            run: Cell::new(0),
            resumed: Cell::new(now),
            unfenced: Cell::new(now),
        }
    }

    /// Returns the time to wait from `now` before the next fence. The time since the last fence counts as
    /// waited.
    fn next_pause(&self, now: Instant) -> Duration {
        let rest = PAUSE.saturating_sub(now - self.unfenced.get());
        if !rest.is_zero() && now - self.resumed.get() < FENCING_TIME {
            return Duration::ZERO;
        }
        self.resumed.set(now + rest);
        rest
    }
}

/// Returns the name of the fence for a stored key. With the random number `run`, no import uses the fence of another.
fn name(stored: &[u8], run: u32) -> String {
    let (database, key) = flotilla_kv::database::split(stored);
    let shown: String = key.escape_ascii().take(KEY_CHARS_MAX).map(char::from).collect();
    format!("{KEY_NAME_START}\"{shown}\" of database {database}, run {run:08x}")
}

/// Makes one attempt to fence the only key of `span`, and returns the random number in the name of the fence.
/// Replaces the fence of an earlier attempt, whose name is among `sent_names`.
///
/// No name is sent twice, not even in a retry. Another import may be clearing the earlier fence, and its
/// `Unfence` would otherwise remove the new one between two pieces.
async fn raise<F: Future<Output = Result<SpanResponse, SpanError>>>(
    send: &impl Fn(SpanRequest) -> F,
    span: &KeySpan,
    sent_names: &RefCell<Vec<String>>,
) -> Result<u32, SpanError> {
    loop {
        let run = rand::random();
        let name = name(&span.start, run);
        sent_names.borrow_mut().push(name.clone());
        let fence = SpanRequest::FenceFor {
            span: span.clone(),
            name,
            version_min: 0,
            may_have_keys: true,
            purpose: Purpose::KeyImport.encode(),
        };
        let earlier = match send(fence).await {
            Err(SpanError::Refused(SpanRefusal::Fenced(earlier)))
                if sent_names.borrow().contains(&earlier) =>
            {
                earlier
            }
            outcome => return outcome.map(|_| run),
        };
        send(SpanRequest::Unfence(span.clone(), earlier)).await?;
    }
}

/// Writes one of several pieces. Raises the fence before the first piece, and removes it after the last one.
pub(super) async fn write_piece(
    cluster: &Cluster,
    leader: Option<u64>,
    record: &Record,
    earlier: PieceTotals,
    fencing: &Fencing,
) -> Result<()> {
    let span = pieces::span_of(&record.key, &record.key);
    if !record.is_continuation() {
        // pace: a backup needs a moment in which no fence changes.
        tokio::time::sleep(fencing.next_pause(Instant::now())).await;
        let sent_names = &RefCell::new(Vec::new());
        let span = &span;
        let attempt = |client: Client| async move {
            let send = |request| client.span_call(request);
            raise(&send, span, sent_names).await
        };
        fencing.run.set(cluster.retry(leader, attempt).await?);
    }
    let name = name(&record.key, fencing.run.get());
    let load = |span| pieces::request(span, Some(&name), std::slice::from_ref(record), earlier);
    cluster.write_span(leader, span.clone(), load).await?;
    if record
        .collection
        .as_ref()
        .is_some_and(|piece| piece.next.is_none())
    {
        cluster
            .write_span(leader, span, |span| SpanRequest::Unfence(span, name.clone()))
            .await?;
        fencing.unfenced.set(Instant::now());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_backup::format::legacy;
    use flotilla_client::internal::protocol::spans::stored_key;

    /// The fence of one key, in a range that loses its first response.
    #[derive(Default)]
    struct LossyRange {
        fence: Option<String>,
        requests: usize,
    }

    impl LossyRange {
        fn respond(&mut self, request: SpanRequest) -> Result<SpanResponse, SpanError> {
            self.requests += 1;
            match request {
                SpanRequest::FenceFor { name, purpose, .. } => {
                    assert_eq!(Purpose::decode(&purpose), Some(Purpose::KeyImport));
                    let current = self.fence.get_or_insert_with(|| name.clone());
                    if *current != name {
                        return Err(SpanRefusal::Fenced(current.clone()).into());
                    }
                }
                SpanRequest::Unfence(_, name) => assert_eq!(self.fence.take(), Some(name)),
                other => panic!("{other:?}"),
            }
            if self.requests == 1 {
                return Err(flotilla_client::Error::Unknown.into());
            }
            Ok(SpanResponse::Done { end: None })
        }
    }

    #[tokio::test]
    async fn a_retry_replaces_its_own_fence_but_not_that_of_another_import() {
        let span = pieces::span_of(&"jobs".into(), b"jobs");
        let range = RefCell::new(LossyRange::default());
        let send = |request| std::future::ready(range.borrow_mut().respond(request));
        let sent_names = RefCell::new(Vec::new());
        let lost = raise(&send, &span, &sent_names).await;
        assert!(lost.unwrap_err().is_transient());
        let first = range.borrow().fence.clone().unwrap();

        let run = raise(&send, &span, &sent_names).await.unwrap();
        let second = name(&span.start, run);
        assert_ne!(first, second);

        let other = raise(&send, &span, &RefCell::new(Vec::new())).await;
        assert_eq!(other, Err(SpanError::Refused(SpanRefusal::Fenced(second))));
    }

    #[test]
    fn an_import_pauses_only_after_a_long_series_of_fences() {
        let start = Instant::now();
        let fencing = Fencing::new(start);
        let at = |seconds| start + Duration::from_secs(seconds);
        for (unfenced, now, pause) in [
            (19, 19, 0),
            (20, 21, 2),
            (42, 42, 0),
            (43, 43, 3),
            (50, 90, 0),
            (91, 91, 0),
        ] {
            fencing.unfenced.set(at(unfenced));
            assert_eq!(fencing.next_pause(at(now)), Duration::from_secs(pause), "{now}");
        }
    }

    #[test]
    fn the_name_shows_the_key_and_fits_the_protocol() {
        assert_eq!(
            name(&stored_key(3, b"a\n"), 10),
            r#"import of key "a\n" of database 3, run 0000000a"#
        );
        let longest = name(&stored_key(u16::MAX, &[0xff; 5000]), u32::MAX);
        assert!(longest.len() <= 256);
        assert_eq!(legacy::purpose_in_name(&longest), Purpose::KeyImport);
    }
}
