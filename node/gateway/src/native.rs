//! The server side of the native protocol.
//!
//! The gateway admits and decodes a request, checks it against the client's identity (`session.rs`, `rights.rs`),
//! and passes it on by its kind:
//!
//! * A typed request for keys becomes one request to the `Service` (`keys.rs`). The thread that delivers the outcome
//!   also sends the response (`answers.rs`), so there is no task for it.
//! * A scan (`scan.rs`) and Redis commands (`commands.rs`) may need several requests, so they run as a task.
//! * An admin request, or a request for a span, goes to an [`Admin`] (`checks.rs`, `admin.rs`).
//!
//! `usage.rs` limits what each user has in flight, and `metering.rs` counts requests and errors.
//! The service handles routing, retries and timeouts, and
//! transport-quic handles framing and TLS.
//!
//! [`rejection`] converts a range's refusal into a client's error, and [`attribution`] records the user of an
//! admin request.

mod admin;
mod answers;
pub mod attribution;
mod borders;
mod checked_reply;
mod checks;
mod commands;
mod connection;
mod keys;
mod metering;
pub mod rejection;
mod rights;
mod scan;
mod session;
pub mod spans;
mod transaction;
mod usage;

pub use admin::{Admin, ResponseCallback};
pub use borders::hide_in_ranges;
pub use checked_reply::Reply;
pub use connection::Connection;
pub use session::{Principal, Session};

use crate::node::{RespOptions, RunningGateway};
use answers::RequestKind;
use bytes::Bytes;
use checked_reply::CheckedReply;
use commands::CommandRun;
use flotilla_client::internal::protocol::{Action, Envelope, Reason, Rejection, Response};
use flotilla_kv::database::TenantId;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_router::load::top::Top;
use flotilla_router::service::{self, Kind, Service, Source, Target};
use keys::{KeyLimits, KeyTranslator, Translation};
use rights::Need;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, SetOnce};
use usage::{InFlightGuard, UsageTable};

/// Serves native clients. Cheap to clone.
#[derive(Clone)]
pub struct Native(Arc<Inner>);

struct Inner {
    service: Arc<dyn Service>,
    admin: Arc<dyn Admin>,
    /// The Redis gateway, which runs the Redis commands of native clients.
    redis: Arc<SetOnce<RunningGateway>>,
    limits: KeyLimits,
    top: Arc<Top>,
    usages: UsageTable,
}

/// The way in which a permitted and valid request is served.
enum Handling {
    Translated(Translation),
    /// The commands run on this runtime.
    Commands(Box<CommandRun>, Handle),
    Admin,
}

fn tenant_full() -> Rejection {
    let why = "the tenant has reached its limit on size, and nothing was changed: delete keys, or raise the limit \
        with `flotilla tenant set`";
    Rejection::BadRequest(why.to_owned())
}

impl Native {
    /// Creates the gateway. It shares the limits and the memory of the Redis gateway that has `options`.
    pub fn new(service: Arc<dyn Service>, admin: Arc<dyn Admin>, options: &RespOptions) -> Native {
        Native(Arc::new(Inner {
            service,
            admin,
            redis: options.running.clone(),
            limits: KeyLimits {
                key_bytes_max: options.key_bytes_max,
                value_bytes_max: options.value_bytes_max.min(flotilla_kv::limits::WHOLE_BYTES_MAX),
                databases: options.databases,
            },
            top: options.top.clone(),
            usages: UsageTable::new(options.memory.clone(), options.counters.meters.clone()),
        }))
    }

    /// Handles one request of the client of `session`, without blocking. Must be called within a Tokio runtime.
    pub fn call(&self, session: &Arc<Session>, payload: &Bytes, reply: impl Reply) {
        self.call_after(Duration::ZERO, session, payload, reply);
    }

    /// Handles a request that has already used up `waited` of its timeout.
    fn call_after(&self, waited: Duration, session: &Arc<Session>, payload: &Bytes, reply: impl Reply) {
        let mut reply = CheckedReply::new(reply, session, payload, &self.0.usages);
        if !reply.admit() {
            return reply.reject(Rejection::Refused(Reason::Overloaded));
        }
        let mut envelope = match Envelope::read(payload) {
            Ok(envelope) => envelope,
            Err(unreadable) => return reply.send(unreadable.rejection()),
        };
        reply.metering.identify(&envelope.action);
        let waited_ms = u32::try_from(waited.as_millis()).unwrap_or(u32::MAX);
        envelope.timeout_ms = envelope.timeout_ms.saturating_sub(waited_ms);
        let timeout = Duration::from_millis(envelope.timeout_ms.into());
        if let Err(rejection) = checks::admin_size(&envelope.action) {
            return reply.reject(rejection);
        }
        let need = Need::of(&envelope.action);
        let awaits_redis = need == Need::Commands && !self.0.redis.initialized();
        if awaits_redis || (need.is_sensitive() && !session.guard().is_current()) {
            return drop(tokio::spawn(self.clone().hold(awaits_redis, timeout, reply)));
        }
        let principal = session.principal();
        let handling = self.prepare(&principal, &need, &envelope, payload, timeout);
        if handling.is_ok() {
            reply.metering.begin(reply.usage.meter());
        }
        match handling {
            Ok(Handling::Translated(Translation::Request(request, asked))) => {
                self.submit_in_turn(request, asked, reply);
            }
            Ok(Handling::Translated(Translation::Scan(scan))) => {
                self.sample(&scan.start, false, session);
                let source = Source {
                    command: RequestKind::Scan.name(),
                    client: Some(session.clone()),
                };
                let work = scan.run(self.0.service.clone(), source, Instant::now() + timeout);
                tokio::spawn(self.run_in_turn(async { Some(work.await) }, waited, timeout, reply));
            }
            Ok(Handling::Translated(Translation::Empty(response))) => reply.send(response),
            Ok(Handling::Commands(commands, runtime)) => {
                let work = commands.run((Instant::now() + timeout).into());
                runtime.spawn(self.run_in_turn(work, waited, timeout, reply));
            }
            Ok(Handling::Admin) => {
                admin::serve(self.0.admin.clone(), &principal, envelope.action, timeout, reply)
            }
            Err(rejection) => reply.reject(rejection),
        }
    }

    /// Authorizes and validates a request that has `need`. `envelope` borrows from `payload`.
    fn prepare(
        &self,
        principal: &Principal,
        need: &Need<'_>,
        envelope: &Envelope<'_>,
        payload: &Bytes,
        timeout: Duration,
    ) -> Result<Handling, Rejection> {
        need.check(principal, envelope)?;
        let limits = self.0.limits;
        if *need == Need::Keys {
            let allows_pieces = self.0.service.allows(ATOMIC_LEVEL);
            let translation = KeyTranslator::translate(principal, limits, allows_pieces, payload, envelope)?;
            if let Translation::Request(request, _) = &translation {
                self.charge(principal.tenant(), request)?;
            }
            return Ok(Handling::Translated(translation));
        }
        let database = limits.database(principal.tenant(), envelope.database)?;
        if let Action::Commands(commands) = &envelope.action {
            // The request was held until the Redis gateway ran.
            let redis = self.0.redis.get().expect("the cell is filled");
            let node = redis.node.upgrade().filter(|node| !node.is_stopping());
            let node = node.and_then(|node| node.tenant(principal.tenant()));
            let node = node.ok_or(Rejection::Refused(Reason::Stopping))?;
            let commands = CommandRun::new(node, principal, database, commands)?;
            return Ok(Handling::Commands(Box::new(commands), redis.runtime.clone()));
        }
        checks::validate(&envelope.action, limits, &*self.0.service)?;
        if let Action::Span(request) = &envelope.action
            && rights::tenant::adds_data(request)
            && !self.admits_load(principal.tenant(), payload.len())
        {
            return Err(tenant_full());
        }
        if let Some((kind, action)) = rights::event(&envelope.action) {
            principal.record(kind, action);
        }
        let Some(request) = admin::meta_request(principal, &envelope.action, payload, timeout) else {
            return Ok(Handling::Admin);
        };
        let translation = Translation::Request(request, RequestKind::Meta);
        Ok(Handling::Translated(translation))
    }

    /// Counts `bytes` that a user of `tenant` imports or restores. Returns `false` if the tenant is full. The loads of the
    /// default tenant's users are not limited, because those are admins.
    fn admits_load(&self, tenant: TenantId, bytes: usize) -> bool {
        let redis = self.0.redis.get().filter(|_| !tenant.is_default());
        let Some(node) = redis.and_then(|redis| redis.node.upgrade()?.tenant(tenant)) else {
            return true;
        };
        node.quota.note_write(bytes);
        !node.quota.is_full()
    }

    /// Counts a `request` for keys towards the size of `tenant`. Rejects it if it would add data to a full tenant.
    fn charge(&self, tenant: TenantId, request: &service::Request) -> Result<(), Rejection> {
        let Some(redis) = self.0.redis.get() else {
            return Ok(());
        };
        if tenant.is_default() && redis.quota.limit() == 0 {
            return Ok(());
        }
        let node = redis.node.upgrade().and_then(|node| node.tenant(tenant));
        let quota = &node.ok_or(Rejection::Refused(Reason::Stopping))?.quota;
        let is_write = request.kind == Kind::Write;
        if is_write && quota.is_full() && flotilla_kv::growth(&request.payload) > 0 {
            return Err(tenant_full());
        }
        if is_write && quota.is_behind() {
            // The client repeats the request after a pause, in which the eviction catches up.
            return Err(Rejection::Refused(Reason::Overloaded));
        }
        quota.note_use(std::iter::once(&request.routing_key()[..]));
        if is_write {
            quota.note_write(request.payload.len());
        }
        Ok(())
    }

    /// Handles the request of `reply` from the start, after it has used up `waited` of its timeout.
    fn call_again(&self, waited: Duration, reply: CheckedReply<impl Reply>) {
        drop(reply.charge);
        self.call_after(waited, &reply.session, &reply.request, reply.inner);
    }

    /// Handles a request as soon as the table of users is known to be current, and the Redis gateway runs if the
    /// request `awaits_redis`. Until then the node is probably cut off, so it fails as a request without a leader does.
    async fn hold(self, awaits_redis: bool, timeout: Duration, reply: CheckedReply<impl Reply>) {
        let session = reply.session.clone();
        let since = Instant::now();
        let ready = async {
            if awaits_redis {
                self.0.redis.wait().await;
            }
            session.guard().current().await;
        };
        // Leave a part of the timeout for the response to reach the client.
        match tokio::time::timeout(timeout * 3 / 4, ready).await {
            Ok(()) => self.call_again(since.elapsed(), reply),
            Err(_) => reply.reject(Rejection::Refused(Reason::NoLeader)),
        }
    }

    /// Records the stored `key` in the hot-key statistics if the sampler selects the request.
    fn sample(&self, key: &[u8], is_write: bool, session: &Arc<Session>) {
        if self.0.top.draw().is_some() {
            self.0.top.note(key, is_write, session.clone());
        }
    }

    /// Submits a request at once, unless the node is shared and the user's share is taken (`usage.rs`).
    fn submit_in_turn<R: Reply>(
        &self,
        mut request: service::Request,
        asked: RequestKind,
        reply: CheckedReply<R>,
    ) {
        let (Target::Key(key) | Target::Keys(key)) = &request.target else {
            return self.submit(request, asked, reply, None);
        };
        self.sample(key, request.kind == Kind::Write, &reply.session);
        reply.usage.note_active();
        let bytes = reply.request.len();
        if !self.0.usages.memory.sharing.is_shared() {
            return self.submit(request, asked, reply, None);
        }
        if let Some(share) = reply.usage.try_take_share(bytes) {
            return self.submit(request, asked, reply, Some(share));
        }
        // A waiting request counts as in flight, so the user's streams pause before too many of them wait.
        let in_flight = InFlightGuard::new(&reply.usage, bytes);
        let native = self.clone();
        tokio::spawn(async move {
            let since = Instant::now();
            let share = reply.usage.take_share(bytes, request.timeout).await;
            drop(in_flight);
            request.timeout = request.timeout.saturating_sub(since.elapsed());
            match share {
                Ok(share) => native.submit(request, asked, reply, share),
                Err(rejection) => reply.reject(rejection),
            }
        });
    }

    /// Submits a request to the service. `share` is released when the outcome arrives.
    fn submit<R: Reply>(
        &self,
        request: service::Request,
        asked: RequestKind,
        reply: CheckedReply<R>,
        share: Option<OwnedSemaphorePermit>,
    ) {
        let source = Source {
            command: asked.name(),
            client: Some(reply.session.clone()),
        };
        let in_flight = InFlightGuard::new(&reply.usage, reply.request.len());
        let ticket = service::callback_ticket(move |outcome| {
            drop((in_flight, share));
            reply.send(answers::encode(&asked, outcome));
        });
        self.0.service.submit_for(source, request, ticket);
    }

    /// Returns the task that awaits `work` once its user's share has room, and sends the encoded response that `work`
    /// returns. Without a response, it handles the request again. The request counts as in flight from this call on.
    fn run_in_turn<R: Reply, W: Future<Output = Option<Bytes>>>(
        &self,
        work: W,
        waited: Duration,
        timeout: Duration,
        reply: CheckedReply<R>,
    ) -> impl Future<Output = ()> + use<R, W> {
        let native = self.clone();
        let since = Instant::now();
        let bytes = reply.request.len();
        reply.usage.note_active();
        let in_flight = InFlightGuard::new(&reply.usage, bytes);
        async move {
            let response = match reply.usage.take_share(bytes, timeout).await {
                Ok(_share) => work.await,
                Err(rejection) => Some(Response::Rejected(rejection).encode()),
            };
            drop(in_flight);
            match response {
                Some(response) => reply.send(response),
                None => native.call_again(waited + since.elapsed(), reply),
            }
        }
    }
}

#[cfg(test)]
mod tests;
