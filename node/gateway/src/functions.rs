//! This node's copy of the libraries of functions, and the protocol that keeps all copies current.
//!
//! A range stores the libraries (`flotilla_kv::functions`). Reading them for each FCALL would cost a round trip, so a
//! node relies on its copy for [`LEASE`] after it has *begun* a read that has confirmed the copy. Calls renew this lease
//! in the background. A call that finds no lease reads the libraries itself.
//!
//! A command that has changed the libraries ends the lease of every node before it replies. If a node does not confirm
//! that, the command waits until any earlier lease has expired. So a call that starts after the reply sees the change.
//! A restore or an import ends no lease, but a call that does not find its function always reads the libraries again.

pub(crate) mod catalog;

use crate::limits::{FUNCTION_LEASE as LEASE, RUNNING_COMMAND_BYTES_MAX};
use crate::peer_call::PeerCallKind;
use bytes::Bytes;
use catalog::{Catalog, Libraries};
use flotilla_access::Guard;
use flotilla_kv::program::DecodedStep;
use flotilla_kv::{Answer, Tree, functions};
use flotilla_router::Router;
use flotilla_router::programs::{Environment, Job, Limit, Program};
use flotilla_router::service::{Service, ask_peer};
use flotilla_script::Script;
use multiraft::Outcome;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// The age of a lease from which a call renews it. The rest lets calls continue while the libraries' range elects a leader.
const RENEWAL_AGE: Duration = Duration::from_millis(250);
/// The time by which a change outwaits a lease, because the clocks of two nodes may run at different rates.
const CLOCK_MARGIN: Duration = Duration::from_millis(50);
/// The client ID of the renewals. No connection has it.
const RENEWALS: u64 = u64::MAX - 1;

/// The functions as one node knows them.
pub(crate) struct Functions {
    service: Arc<dyn Service>,
    router: Arc<Router>,
    /// The source of the lease's clock, which keeps running while the machine is suspended.
    guard: Arc<Guard>,
    /// The runtime that waits for other nodes. Only tests and tools have none.
    runtime: Option<Handle>,
    copy: Mutex<LeasedCatalog>,
    pub(crate) libraries: Libraries,
    running: Mutex<HashMap<ThreadId, RunningCall>>,
}

#[derive(Default)]
struct LeasedCatalog {
    catalog: Arc<Catalog>,
    /// The version of the stored key from which `catalog` was built.
    version: Option<u64>,
    lease_end: Duration,
    /// The number of times that a change has ended the lease.
    changes: u64,
    is_renewing: bool,
}

/// An FCALL that is running on a thread of its own.
#[derive(Clone)]
pub(crate) struct RunningCall {
    pub(crate) started: Instant,
    /// The first arguments, starting with the names of the command and of the function.
    pub(crate) command: Vec<Vec<u8>>,
}

impl Functions {
    pub(crate) fn new(service: Arc<dyn Service>, router: Arc<Router>, guard: Arc<Guard>) -> Functions {
        Functions {
            service,
            router,
            guard,
            runtime: Handle::try_current().ok(),
            copy: Mutex::default(),
            libraries: Libraries::default(),
            running: Mutex::default(),
        }
    }

    /// Returns the function `name` if this node has its lease and the function exists. It does not block.
    pub(crate) fn leased(self: &Arc<Self>, name: &[u8]) -> Option<Arc<Script>> {
        let now = self.guard.lease().now();
        let mut copy = self.copy.lock();
        let remaining = copy.lease_end.saturating_sub(now);
        let script = copy.catalog.function(name).filter(|_| !remaining.is_zero());
        if remaining < LEASE - RENEWAL_AGE && !copy.is_renewing {
            copy.is_renewing = true;
            // A job that is rejected ends at once, and takes the lock.
            drop(copy);
            self.router.run(Job {
                client: RENEWALS,
                keys: Vec::new(),
                is_read: true,
                deadline: Instant::now() + LEASE,
                program: Box::new(Renewal(self.clone())),
            });
        }
        script
    }

    /// Returns the function `name`, or `None` if no library has it. `is_changed` is as in [`Self::current`].
    pub(crate) fn find(
        self: &Arc<Self>,
        name: &[u8],
        environment: &mut Environment<'_, '_>,
        is_changed: bool,
    ) -> Result<Option<Arc<Script>>, Limit> {
        if !is_changed && let Some(script) = self.leased(name) {
            return Ok(Some(script));
        }
        Ok(self.current(environment, is_changed)?.function(name))
    }

    /// Returns the current libraries. `is_changed` says whether the program itself has changed them.
    pub(crate) fn current(
        &self,
        environment: &mut Environment<'_, '_>,
        is_changed: bool,
    ) -> Result<Arc<Catalog>, Limit> {
        if is_changed {
            self.in_workspace(environment).map(Arc::new)
        } else {
            self.read(environment)
        }
    }

    /// Returns the libraries as the program sees their key. The program then takes effect only if no other changes them.
    pub(crate) fn in_workspace(&self, environment: &mut Environment<'_, '_>) -> Result<Catalog, Limit> {
        let fields = match environment.call(&DecodedStep::Read(functions::all()))? {
            Answer::Tree(Tree::Map(fields)) => fields,
            _ => Vec::new(),
        };
        let stored = fields.into_iter().filter_map(|field| match field {
            (Tree::Bulk(name), Tree::Bulk(source)) => Some((name, source)),
            _ => None,
        });
        self.libraries.catalog(stored.collect(), environment)
    }

    /// Returns the libraries as their range has them now, and renews the lease. It does not reserve their key, so a
    /// slow function holds up neither other calls nor a change.
    fn read(&self, environment: &Environment<'_, '_>) -> Result<Arc<Catalog>, Limit> {
        let asked = self.guard.lease().now();
        let copy = self.copy.lock();
        let mut catalog = copy.catalog.clone();
        let mut version = copy.version;
        let changes = copy.changes;
        drop(copy);
        if let Some(stored) = functions::read_if_changed(version, |query| environment.read_unchecked(query))?
        {
            catalog = Arc::new(self.libraries.catalog(stored.libraries, environment)?);
            version = stored.version;
        }
        let mut copy = self.copy.lock();
        // A read that began before a change was announced may have missed that change, so it gives no lease.
        if copy.changes == changes && copy.lease_end <= asked + LEASE {
            copy.catalog = catalog.clone();
            copy.version = version;
            copy.lease_end = asked + LEASE;
        }
        Ok(catalog)
    }

    /// Ends this node's lease, because the libraries have changed.
    pub(crate) fn end_lease(&self) {
        let mut copy = self.copy.lock();
        copy.changes += 1;
        copy.lease_end = Duration::ZERO;
    }

    /// Announces a change that has taken effect, and calls `done` once no node can use the earlier libraries. It does
    /// not block.
    pub(crate) fn announce(&self, done: impl FnOnce() + Send + 'static) {
        self.end_lease();
        let leases_end = tokio::time::Instant::now() + LEASE + CLOCK_MARGIN;
        let message = Bytes::from(vec![PeerCallKind::FunctionsChanged.tag()]);
        let Some(runtime) = &self.runtime else {
            return done();
        };
        let mut calls = JoinSet::new();
        for peer in self.service.peers() {
            let service = self.service.clone();
            let message = message.clone();
            calls.spawn_on(async move { ask_peer(&*service, peer, message).await }, runtime);
        }
        runtime.spawn(async move {
            let confirmations = async {
                while let Some(response) = calls.join_next().await {
                    // A node that this one cannot reach may still serve clients, until its lease expires.
                    if !matches!(response, Ok(Some(_))) {
                        std::future::pending::<()>().await;
                    }
                }
            };
            let _ = tokio::time::timeout_at(leases_end, confirmations).await;
            done();
        });
    }

    /// Calls `run`. Meanwhile, [`Self::longest_running`] can return the FCALL with these `arguments`.
    pub(crate) fn while_running<'a, T>(
        &self,
        arguments: impl Iterator<Item = &'a [u8]>,
        run: impl FnOnce() -> T,
    ) -> T {
        let mut bytes = 0;
        let shown = arguments.take_while(|argument| {
            bytes += 1 + argument.len();
            bytes <= RUNNING_COMMAND_BYTES_MAX
        });
        let call = RunningCall {
            started: Instant::now(),
            command: shown.map(<[u8]>::to_vec).collect(),
        };
        let id = thread::current().id();
        self.running.lock().insert(id, call);
        let result = run();
        self.running.lock().remove(&id);
        result
    }

    /// Returns the call that has been running on this node for the longest time.
    pub(crate) fn longest_running(&self) -> Option<RunningCall> {
        self.running
            .lock()
            .values()
            .min_by_key(|call| call.started)
            .cloned()
    }
}

/// The program that renews the lease.
struct Renewal(Arc<Functions>);

impl Program for Renewal {
    fn run(&mut self, environment: &mut Environment<'_, '_>) -> Result<(), Limit> {
        self.0.read(environment).map(drop)
    }

    fn is_counted(&self) -> bool {
        false
    }

    // A failure needs no handling, because the calls read the libraries themselves once the lease has expired.
    fn finish(self: Box<Self>, _: Result<(), Outcome>) {
        self.0.copy.lock().is_renewing = false;
    }
}
