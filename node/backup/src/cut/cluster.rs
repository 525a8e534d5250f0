//! The connections to the nodes of a cluster, and the retries of requests across them.

use super::fences::FencePart;
use super::{Scope, fences};
use crate::format::{LeftOut, Purpose};
use flotilla_client::internal::protocol::NodeRow;
use flotilla_client::internal::protocol::spans::{Cut, KeySpan, SpanRequest, SpanResponse};
use flotilla_client::{Client, ClientOptions, Error, SpanError, Witness};
use flotilla_kv::database::TenantId;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// The time for which a request is retried after its first transient error.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest and the longest wait between two attempts, before the jitter.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The number of ranges to which `send_to_all` sends its requests at once.
const RANGES_AT_ONCE: usize = 32;

/// A connection to a cluster, and direct connections to those of its nodes that this machine can reach. It is
/// cheap to clone.
///
/// The direct connections are opened in the background, so nothing waits for a node whose advertised address is
/// not reachable from here. Its requests go through the other nodes.
#[derive(Clone)]
pub struct Cluster {
    client: Client,
    options: ClientOptions,
    direct: Arc<Mutex<BTreeMap<u64, DirectConnection>>>,
    /// The witness that checks the responses, if a rollback of the cluster must be detected.
    witness: Option<Witness>,
    tenant: TenantId,
}

/// The direct connection to one node.
struct DirectConnection {
    address: String,
    /// Empty during the dial, and `None` if the dial has failed.
    client: Arc<OnceLock<Option<Client>>>,
}

impl DirectConnection {
    fn client_if_up(&self) -> Option<&Client> {
        self.client.get()?.as_ref().filter(|client| client.is_up())
    }
}

impl Cluster {
    /// Starts to connect to all nodes that `client` knows, with the certificates and the timeout of `options`.
    pub async fn new(client: Client, options: ClientOptions) -> Cluster {
        let cluster = Cluster {
            client,
            options,
            direct: Arc::default(),
            witness: None,
            tenant: TenantId::DEFAULT,
        };
        cluster.refresh().await;
        cluster
    }

    /// Returns the same connections for an import, an export or a restore that concerns only `tenant`.
    #[must_use]
    pub fn with_tenant(self, tenant: TenantId) -> Cluster {
        Cluster { tenant, ..self }
    }

    /// Returns the tenant that [`Cluster::with_tenant`] has chosen, or the default one.
    pub fn tenant(&self) -> TenantId {
        self.tenant
    }

    /// Returns the span of one key of that tenant, for a request that only tests the client's rights.
    pub fn probed_span(&self) -> KeySpan {
        let key = flotilla_kv::database::key(self.tenant.database(0), b"");
        KeySpan {
            end: Some([&key[..], &[0]].concat().into()),
            start: key.into_owned().into(),
        }
    }

    /// Returns the same connections, whose cuts and changes `witness` checks.
    pub(crate) fn with_witness(&self, witness: Witness) -> Cluster {
        Cluster {
            witness: Some(witness),
            ..self.clone()
        }
    }

    /// Returns the witness of these connections, if they have one.
    pub(crate) fn witness(&self) -> Option<&Witness> {
        self.witness.as_ref()
    }

    /// Returns a connection that is up, if there is one. It prefers the connection that was given to `new`.
    pub fn client(&self) -> Client {
        self.connection(None, 0)
    }

    /// Starts to connect to the nodes that are new, have moved or could not be reached, and forgets those that have
    /// left. If the list of nodes is not available, the connections stay as they are.
    pub async fn refresh(&self) {
        let Ok(nodes) = self.client().nodes().await else {
            return;
        };
        let mut direct = self.direct.lock();
        direct.retain(|id, known| {
            let is_listed = |node: &NodeRow| node.id == *id && node.address == known.address;
            nodes.iter().any(is_listed) && !matches!(known.client.get(), Some(None))
        });
        for node in nodes {
            direct.entry(node.id).or_insert_with(|| self.dial(node.address));
        }
    }

    fn dial(&self, address: String) -> DirectConnection {
        let mut options = self.options.clone();
        options.endpoints = vec![address.clone()];
        let client = Arc::new(OnceLock::new());
        let outcome = client.clone();
        tokio::spawn(async move {
            let _ = outcome.set(Client::connect(options).await.ok());
        });
        DirectConnection { address, client }
    }

    /// Returns the connection for one attempt of a request. The first attempt goes to the `preferred` node if it
    /// is connected, and later ones take all connections in turn.
    pub(super) fn connection(&self, preferred: Option<u64>, attempt: usize) -> Client {
        let direct = self.direct.lock();
        let first = preferred.and_then(|node| direct.get(&node)?.client_if_up());
        let given = Some(&self.client).filter(|client| client.is_up());
        let others = direct.values().filter_map(DirectConnection::client_if_up);
        let mut turns = first.into_iter().chain(given).chain(others).cycle();
        let client = turns.nth(attempt).unwrap_or(&self.client);
        match &self.witness {
            Some(witness) => client.with_witness(witness),
            None => client.clone(),
        }
    }

    /// Runs `request` until it succeeds, first on the `preferred` node and then on the others.
    ///
    /// # Errors
    ///
    /// Returns the first error that is not transient, or the last one after 30 seconds of retries.
    pub async fn retry<T, F>(
        &self,
        preferred: Option<u64>,
        request: impl Fn(Client) -> F,
    ) -> Result<T, SpanError>
    where
        F: Future<Output = Result<T, SpanError>>,
    {
        let mut attempt = 0;
        let mut backoff = BACKOFF_MIN;
        let mut first_failure = None;
        loop {
            let mut client = self.connection(preferred, attempt);
            // If the node fails during the attempt, a read must not wait for the return of that node.
            if client.is_up() {
                client = client.failing_fast();
            }
            let error = match request(client).await {
                Err(error) if error.is_transient() => error,
                // For a moment after its first start, a node of 0.1.4 does not know that all nodes support a request.
                Err(SpanError::Request(error)) if error.is_unsupported() => error.into(),
                outcome => return outcome,
            };
            if first_failure.get_or_insert_with(Instant::now).elapsed() >= RETRY_TIMEOUT {
                return Err(error);
            }
            // pace: the jitter keeps two cuts that have collided from colliding again.
            tokio::time::sleep(jittered(backoff)).await;
            attempt += 1;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    /// Sends `request` with retries, first to the `preferred` node, and returns the response.
    ///
    /// # Errors
    ///
    /// Fails if a request is rejected for good, or if its retries run out.
    pub async fn call(
        &self,
        preferred: Option<u64>,
        request: &SpanRequest,
    ) -> Result<SpanResponse, SpanError> {
        let attempt = |client: Client| async move { client.span_call(request.clone()).await };
        self.retry(preferred, attempt).await
    }

    /// Divides `spans` at the borders of the ranges, with retries, and returns the parts in order.
    ///
    /// # Errors
    ///
    /// Fails if a request is rejected for good, or if its retries run out.
    pub async fn divide(&self, spans: &[KeySpan]) -> Result<Vec<KeySpan>, SpanError> {
        let mut parts = Vec::new();
        for span in spans {
            let attempt = async |client: Client| Ok(client.divide(span).await?);
            parts.extend(self.retry(None, attempt).await?);
        }
        Ok(parts)
    }

    /// Sends the request that `request` builds for `span`, and then for its rest, until all of it is covered. Each
    /// request is retried, beginning with the node `leader`.
    ///
    /// # Errors
    ///
    /// Fails if a request is rejected for good, or if its retries run out.
    pub async fn write_span(
        &self,
        leader: Option<u64>,
        span: KeySpan,
        request: impl Fn(KeySpan) -> SpanRequest,
    ) -> Result<(), SpanError> {
        let mut rest = Some(span);
        while let Some(span) = rest {
            let call = async |client: Client| client.span_call(request(span.clone())).await;
            let SpanResponse::Done { end } = self.retry(leader, call).await? else {
                return Err(wrong_response());
            };
            rest = span.after(end);
        }
        Ok(())
    }

    /// Sends the request that `request` builds to all ranges of `spans`, with retries.
    ///
    /// After an error, no further range is begun, but the requests in flight are awaited. Otherwise one of
    /// them could take effect after the caller has undone the step.
    ///
    /// # Errors
    ///
    /// Fails if a request is rejected for good, or if its retries run out.
    pub async fn send_to_all(
        &self,
        spans: &[KeySpan],
        request: impl Fn(KeySpan) -> SpanRequest,
    ) -> Result<(), SpanError> {
        let parts = self.divide(spans).await?;
        let failure = OnceLock::new();
        let serve = async |part| {
            if failure.get().is_none()
                && let Err(error) = self.write_span(None, part, &request).await
            {
                let _ = failure.set(error);
            }
        };
        stream::iter(parts)
            .for_each_concurrent(RANGES_AT_ONCE, serve)
            .await;
        failure.into_inner().map_or(Ok(()), Err)
    }

    /// Fences `spans`, with retries.
    ///
    /// # Errors
    ///
    /// Fails if a request is rejected for good, or if its retries run out.
    pub async fn raise_fence(
        &self,
        spans: &[KeySpan],
        name: &str,
        purpose: &Purpose,
        version_min: u64,
        may_have_keys: bool,
    ) -> Result<(), SpanError> {
        let purpose = purpose.encode();
        let fence = |span| SpanRequest::FenceFor {
            span,
            name: name.to_owned(),
            version_min,
            may_have_keys,
            purpose: purpose.clone(),
        };
        self.send_to_all(spans, fence).await
    }

    /// Returns the parts of the fences within `span` in key order, with retries.
    ///
    /// # Errors
    ///
    /// Fails if a request is rejected for good, or if its retries run out.
    pub async fn fences(&self, span: &KeySpan) -> Result<Vec<FencePart>, SpanError> {
        let attempt = |client: Client| async move { fences::list(&client, span).await };
        self.retry(None, attempt).await
    }

    /// Takes a cut of `scope`, with retries on other coordinators. Fails with `Fenced` if one of its keys is fenced.
    pub(crate) async fn cut(&self, scope: &Scope, pin: bool) -> Result<Cut, SpanError> {
        let attempt = |client: Client| async move { fences::attempt(&client, scope, pin, false).await };
        Ok(self.retry(None, attempt).await?.0)
    }

    /// Takes a cut of the keys of `scope` that are not fenced, and returns it with the others.
    pub(crate) async fn cut_around(
        &self,
        scope: &Scope,
        pin: bool,
    ) -> Result<(Cut, Vec<LeftOut>), SpanError> {
        let attempt = |client: Client| async move { fences::attempt(&client, scope, pin, true).await };
        self.retry(None, attempt).await
    }
}

/// Returns the error for a response that does not fit its request.
pub fn wrong_response() -> SpanError {
    Error::Protocol("the response does not match the request".to_owned()).into()
}

/// Returns a random duration from half of `backoff` to one and a half times as much.
fn jittered(backoff: Duration) -> Duration {
    backoff.mul_f64(rand::random_range(0.5..1.5))
}
