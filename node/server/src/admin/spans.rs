//! Serves the native protocol's requests for spans of keys: feeds, fences and cuts.
//!
//! Most of them are one read or one log entry of a range (`node/kv/src/spans.rs`), and
//! `node/gateway/src/native/spans.rs` translates those. Waiting for a change and reading a pinned cut need
//! one particular node, which `peers.rs` calls.

mod hidden;
pub(crate) mod peers;
pub(crate) mod tenant_cuts;

use super::Overview;
use crate::requests::{ask_until, empty_batch};
use bytes::Bytes;
use flotilla_access::KeyNames;
use flotilla_client::internal::limits::RESPONSE_BYTES_MAX;
use flotilla_client::internal::protocol::spans::{
    Cut, CutId, CutRange, KeySpan, Segment, SpanRefusal, SpanRequest, SpanResponse,
};
use flotilla_client::internal::protocol::{DENIED, Reason, Rejection, Response, VERSION};
use flotilla_gateway::native::spans as convert;
use flotilla_kv::database::TenantId;
use flotilla_kv::spans::protocol::{Body, Reply};
use flotilla_router::service::{Kind, Target};
use flotilla_telemetry::metrics::Api;
use futures_util::future::join_all;
use multiraft::NodeId;
use peers::PeerCall;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The longest time for which a request waits for a change. It also bounds the delay of a change whose reader
/// waits at a leader that was deposed and does not know it.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The longest time for which a pinned cut waits for the checkpoints that precede it.
const CHECKPOINT_WAIT_MAX: Duration = Duration::from_secs(1);
/// The number of ranges that are asked for their segments concurrently.
const RANGES_AT_ONCE: usize = 64;

impl Overview {
    /// Serves a request that the gateway has checked, and returns the encoded response. It has only the keys and
    /// borders that `names` shows. The client is a user of `tenant`.
    pub(super) async fn serve_span(
        self: &Arc<Self>,
        request: SpanRequest,
        names: &KeyNames,
        tenant: TenantId,
        timeout: Duration,
    ) -> Bytes {
        let deadline = Instant::now() + timeout;

        if let Err(response) = self.check_for_tenant(tenant, &request, timeout).await {
            return response;
        }

        let served = match request {
            SpanRequest::Cut { span, pin } => return self.cut(&span, Vec::new(), pin, tenant).await,
            SpanRequest::CutAround { span, pin, fences } => {
                return self.cut(&span, fences, pin, tenant).await;
            }
            SpanRequest::KeepCut(cut) => {
                self.requests.keep_cut(cut);
                let described = self
                    .ask_for_cut(cut.node, &PeerCall::Describe(cut), timeout)
                    .await;
                described.map(|response| match SpanResponse::read(&response) {
                    Some(SpanResponse::Cut(mut cut)) if !tenant.is_default() => {
                        confine(&mut cut, tenant);
                        SpanResponse::Cut(cut).encode()
                    }
                    _ => response,
                })
            }
            SpanRequest::ReadCut {
                cut,
                node,
                span,
                from,
            } => {
                let call = match &from {
                    Some(from) if !from.is_empty() => {
                        PeerCall::Continue(cut, convert::owned(&span), from.to_vec())
                    }
                    _ => PeerCall::Read(cut, convert::owned(&span)),
                };
                let page = self.ask_for_cut(node, &call, timeout).await;
                if from.is_some() {
                    page
                } else {
                    page.and_then(without_collections)
                }
            }
            SpanRequest::ReleaseCut(cut) => Ok(self.release_cut(cut)),
            request @ (SpanRequest::Changes { .. } | SpanRequest::ChangesUntilFlush(_)) => self
                .changes(request, deadline)
                .await
                .map(|response| self.encode(&response)),
            request if !names.shows_all() => self
                .ask_range_hiding(request, names, deadline)
                .await
                .map(|response| self.encode(&response)),
            request => self
                .ask_range(&request, deadline)
                .await
                .map(|response| self.encode(&response)),
        };
        served.unwrap_or_else(|rejection| Response::Rejected(rejection).encode())
    }

    /// Returns the segments of all ranges that respond within `timeout`.
    pub(super) async fn segments(&self, timeout: Duration) -> Vec<Segment> {
        let deadline = Instant::now() + timeout;
        let mut all = Vec::new();
        for ranges in self.known_ranges().chunks(RANGES_AT_ONCE) {
            let spans = ranges.iter().map(|range| KeySpan {
                start: range.start.clone(),
                end: range.end.clone(),
            });
            let requests = Vec::from_iter(spans.map(SpanRequest::Describe));
            for response in join_all(requests.iter().map(|request| self.ask_range(request, deadline))).await {
                if let Ok(SpanResponse::Segments { segments, .. }) = response {
                    all.extend(segments);
                }
            }
        }
        all
    }

    /// Encodes a response. If it has a position, the report of starts follows it. The report is taken after the read,
    /// so that it covers the state that the response shows.
    fn encode(&self, response: &SpanResponse) -> Bytes {
        match response {
            SpanResponse::Changes(_) | SpanResponse::Listing(_) | SpanResponse::Cut(_) => {
                let record = self.store.upgrade().map_or(0, |store| store.last_record());
                response.encode_with_starts(&self.cluster_file.start_report(record))
            }
            _ => response.encode(),
        }
    }

    /// Sends a request to the range of its first key. If the range must first rebuild the index of its history, this
    /// proposes the upkeep entries, so that the reader need not wait for the periodic task.
    async fn ask_range(&self, request: &SpanRequest, deadline: Instant) -> Result<SpanResponse, Rejection> {
        let (key, kind, payload) = convert::request(request).ok_or_else(convert::malformed)?;
        let service = self.requests.service(Api::Native);
        let submit = |kind, payload| ask_until(&service, Target::Key(key.clone()), kind, payload, deadline);
        loop {
            let answer = submit(kind, payload.clone()).await?;
            match Reply::decode(&answer) {
                Some(Reply {
                    body: Body::Indexing, ..
                }) => {}
                Some(reply) => return convert::response(reply).ok_or(Rejection::Unknown),
                None => return Err(convert::rejection(answer)),
            }
            if Instant::now() >= deadline || submit(Kind::Write, empty_batch()).await.is_err() {
                return Err(Rejection::Refused(Reason::TimedOut));
            }
        }
    }

    /// Reads changes. If there are none, waits at the range's leader and then reads once more.
    async fn changes(
        self: &Arc<Self>,
        request: SpanRequest,
        deadline: Instant,
    ) -> Result<SpanResponse, Rejection> {
        let first = self.ask_range(&request, deadline).await?;
        let SpanRequest::Changes { mut after, wait_ms } = request else {
            return Ok(first);
        };
        let SpanResponse::Changes(changes) = &first else {
            return Ok(first);
        };
        let covers_all = after.last().is_some_and(|last| last.span.end == changes.end);
        let left = deadline.saturating_duration_since(Instant::now());
        let wait = Duration::from_millis(wait_ms.into())
            .min(WAIT_MAX)
            .min(left * 3 / 4);
        if wait.is_zero() || !covers_all || !changes.is_current || !changes.events.is_empty() {
            return Ok(first);
        }
        after.truncate(1);
        after[0].span.end = changes.end.clone();
        after[0].version = changes.version;
        if !self.wait_for_change(&after[0], wait).await {
            return Ok(first);
        }
        self.ask_range(&SpanRequest::Changes { after, wait_ms: 0 }, deadline)
            .await
    }

    /// Takes a cut for a client of `tenant`, and returns the encoded response.
    async fn cut(
        self: &Arc<Self>,
        span: &KeySpan,
        fences: Vec<(KeySpan, String)>,
        pin: bool,
        tenant: TenantId,
    ) -> Bytes {
        let failed = |why: &str| SpanResponse::Refused(SpanRefusal::CutFailed(why.to_owned())).encode();
        let needs_claim = pin && !tenant.is_default();
        if needs_claim && !self.claim_cut(tenant).await {
            return failed("a tenant may pin only one cut at a time; wait for the end of its other export");
        }
        if pin {
            self.checkpoint_all().await;
        }
        let (done, taken) = oneshot::channel();
        self.requests
            .cut(convert::owned(span), fences, pin, self.clocks.time(), |cut| {
                drop(done.send(cut))
            });
        let taken = taken.await;
        if needs_claim {
            let cut = taken.as_ref().ok().and_then(|outcome| outcome.as_ref().ok());
            self.tenant_cuts.settle(tenant, cut.map(|cut| cut.id));
        }
        match taken {
            Ok(Ok(mut cut)) => {
                confine(&mut cut, tenant);
                let id = cut.id;
                let response = self.encode(&SpanResponse::Cut(cut));
                if response.len() <= RESPONSE_BYTES_MAX {
                    return response;
                }
                self.requests.release_cut(id);
                failed("its ranges and unfinished transactions do not fit into one response")
            }
            Ok(Err(refusal)) => SpanResponse::Refused(refusal).encode(),
            Err(_) => failed("the node is stopping"),
        }
    }

    /// Makes all nodes flush their memtables. A pin copies the rows that are in memory, so this shortens the pause
    /// and saves that memory.
    async fn checkpoint_all(self: &Arc<Self>) {
        let call = |node| self.call_peer(node, &PeerCall::Checkpoint, CHECKPOINT_WAIT_MAX);
        let calls: Vec<_> = self.members().iter().map(|member| call(member.node)).collect();
        join_all(calls).await;
    }

    /// Makes the checks for a user of `tenant` that the gateway cannot make: of a fence's purpose, and of the keys of a
    /// pinned cut. The users of the default tenant need a role instead. The error is the encoded response.
    async fn check_for_tenant(
        self: &Arc<Self>,
        tenant: TenantId,
        request: &SpanRequest,
        timeout: Duration,
    ) -> Result<(), Bytes> {
        let cut = match request {
            _ if tenant.is_default() => return Ok(()),
            SpanRequest::FenceFor { purpose, .. } if claims_whole_restore(purpose) => {
                let why = format!(
                    "{DENIED}: a user of a tenant may fence keys only for an import or a restore of that tenant"
                );
                return Err(Response::Rejected(Rejection::BadRequest(why)).encode());
            }
            SpanRequest::KeepCut(cut) | SpanRequest::ReleaseCut(cut) => *cut,
            _ => return Ok(()),
        };
        let described = self
            .ask_for_cut(cut.node, &PeerCall::Describe(cut), timeout)
            .await;
        let described = described.map_err(|rejection| Response::Rejected(rejection).encode())?;
        let (start, end) = tenant.spans().remove(0);
        let own = KeySpan { start, end };
        let is_own =
            |range: &CutRange| own.overlap(&range.position.span).as_ref() == Some(&range.position.span);
        match SpanResponse::read(&described) {
            Some(SpanResponse::Cut(cut)) if cut.ranges.iter().all(is_own) => Ok(()),
            _ => {
                let why = "the tenant has no such cut".to_owned();
                Err(SpanResponse::Refused(SpanRefusal::CutLost(why)).encode())
            }
        }
    }

    fn release_cut(&self, cut: CutId) -> Bytes {
        self.requests.release_cut(cut);
        SpanResponse::Done { end: None }.encode()
    }

    /// Sends a call about a pinned cut to `node`, whose response is already encoded for the client.
    async fn ask_for_cut(
        self: &Arc<Self>,
        node: u64,
        call: &PeerCall,
        timeout: Duration,
    ) -> Result<Bytes, Rejection> {
        let response = self.call_peer(NodeId(node), call, timeout).await;
        let response = response.filter(|response| response.first() == Some(&VERSION));
        response.ok_or(Rejection::Refused(Reason::TimedOut))
    }
}

/// Removes the pending changes of other tenants from the `cut` of a tenant's user. Two tenants share a range until it is
/// split.
fn confine(cut: &mut Cut, tenant: TenantId) {
    if !tenant.is_default() {
        cut.pending.retain(|event| TenantId::of(&event.key) == tenant);
    }
}

/// Returns `true` unless the `purpose` of a fence is that of an import, or of a restore into a named tenant. An admin's
/// restore of the whole cluster would otherwise take the fence for its own, and resume with the backup that it names.
fn claims_whole_restore(purpose: &[u8]) -> bool {
    let purpose: serde_json::Value = serde_json::from_slice(purpose).unwrap_or_default();
    match purpose["kind"].as_str() {
        Some("import" | "key_import") => false,
        Some("restore") => !purpose["target"]["tenant"].is_string(),
        _ => true,
    }
}

/// Rejects a page that has a collection, because an older reader would store its head as a string.
fn without_collections(page: Bytes) -> Result<Bytes, Rejection> {
    match SpanResponse::read(&page) {
        Some(SpanResponse::Listing(listing))
            if listing.records.iter().any(|record| record.collection.is_some()) =>
        {
            let why = "some keys hold collections, which this client cannot read: upgrade the client";
            Err(Rejection::BadRequest(why.to_owned()))
        }
        _ => Ok(page),
    }
}
