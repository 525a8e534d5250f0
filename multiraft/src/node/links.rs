//! Connects the network to the node. It handles incoming traffic, and runs the task that keeps links and
//! rosters in sync.

use super::calls::{Miss, Request, attempt_of, pack, pack_attempt};
use super::roster::{Known, Roster};
use super::shared::Shared;
use super::signals::Signals;
use crate::bulk::{BulkReceiver, BulkSink};
use crate::host::{Intake, simulated};
use crate::parts::{Arrivals, Rejection};
use crate::receiving::{Incoming, Question, Snapshots};
use crate::types::{GroupId, NodeId};
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::mpsc;

/// An incoming call's payload and the callback for its reply. The network limits the number of unanswered
/// calls.
pub(super) type Call = (Bytes, Box<dyn FnOnce(Bytes) + Send>);

/// The handler to which the network delivers frames, calls, snapshots and link events.
pub(super) struct ArrivalHandler {
    pub(super) intake: Intake,
    pub(super) snapshots: Snapshots,
    pub(super) roster: Arc<Roster>,
    pub(super) signals: Arc<Signals>,
    pub(super) calls: mpsc::UnboundedSender<Call>,
}

impl BulkSink for ArrivalHandler {
    fn begin(&self, from: NodeId, header: Bytes) -> Result<Box<dyn BulkReceiver>, String> {
        let incoming = Box::new(self.snapshots.admit(from, &header)?);
        self.signals.receiving.lock().push(incoming.group());
        let guard = ReceivingGuard(Arc::clone(&self.signals), incoming.group());
        Ok(Box::new(ListedSnapshot { incoming, guard }))
    }
}

/// An incoming snapshot that is listed in [`Signals::receiving`] until it is installed or discarded.
struct ListedSnapshot {
    incoming: Box<Incoming>,
    guard: ReceivingGuard,
}

impl BulkReceiver for ListedSnapshot {
    fn piece(&mut self, piece: Bytes) -> Result<(), String> {
        if !simulated::is_on() {
            return self.incoming.piece(piece);
        }
        let Some(question) = self.incoming.take(piece)? else {
            return Ok(());
        };
        simulated_response(&question)?;
        self.incoming.welcome()
    }

    fn finish(self: Box<Self>) -> Result<Bytes, String> {
        if simulated::is_on() {
            return simulated_response(&self.incoming.arrive()?);
        }
        let signals = Arc::clone(&self.guard.0);
        // The thread is listed before the check, so a stop either waits for the import or prevents it.
        let _importer = ImporterGuard::new(&signals);
        signals.runs().map_err(|why| why.to_string())?;
        self.incoming.finish()
    }
}

/// Returns the worker's response in a deterministic test, where the worker shares the caller's thread.
fn simulated_response(question: &Question) -> Result<Bytes, String> {
    let response = simulated::run_workers_until(|| question.poll());
    response.unwrap_or_else(|| Err("the group's worker did not respond".to_owned()))
}

struct ReceivingGuard(Arc<Signals>, GroupId);

impl Drop for ReceivingGuard {
    fn drop(&mut self) {
        let mut groups = self.0.receiving.lock();
        if let Some(at) = groups.iter().position(|group| *group == self.1) {
            groups.swap_remove(at);
        }
    }
}

/// A guard that lists the current thread in [`Signals::importers`].
struct ImporterGuard<'a>(&'a Signals);

impl ImporterGuard<'_> {
    fn new(signals: &Signals) -> ImporterGuard<'_> {
        signals.importers.lock().push(std::thread::current().id());
        ImporterGuard(signals)
    }
}

impl Drop for ImporterGuard<'_> {
    fn drop(&mut self) {
        let own = std::thread::current().id();
        self.0.importers.lock().retain(|thread| *thread != own);
    }
}

impl Arrivals for ArrivalHandler {
    fn admit(&self, node: NodeId, introduction: &[u8]) -> Result<(), Rejection> {
        if self.roster.admit(node, introduction)? {
            self.signals.news.notify_one();
        }
        Ok(())
    }

    fn banned(&self, node: NodeId) -> Option<Rejection> {
        self.roster.banned(node)
    }

    fn linked(&self, _node: NodeId) {
        self.signals.news.notify_one();
    }

    fn frame(&self, from: NodeId, frame: Bytes) {
        if let Err(why) = self.intake.deliver(from, &frame) {
            tracing::warn!(peer = from.0, %why, "cannot decode a frame");
        }
    }

    fn congested(&self, node: NodeId) {
        self.intake.unreachable(node);
    }

    fn call(&self, _from: NodeId, payload: Bytes, reply: Box<dyn FnOnce(Bytes) + Send>) {
        let _ = self.calls.send((payload, reply)); // Sending fails only if the node has stopped.
    }

    fn rejected(&self, why: String) {
        self.roster.reject(&why);
        self.lost(why);
    }

    fn lost(&self, why: String) {
        tracing::error!(%why, "this node is stopping");
        self.signals.end(why);
    }
}

impl Shared {
    /// Serves incoming calls, distributes roster changes and runs the timers until the node stops.
    pub(super) async fn serve_links(self: Arc<Self>, mut calls: mpsc::UnboundedReceiver<Call>) {
        let serving = async {
            while let Some((call, reply)) = calls.recv().await {
                let shared = Arc::clone(&self);
                tokio::spawn(async move { reply(shared.serve(call).await) });
            }
        };
        let spreading = async {
            loop {
                self.signals.news.notified().await;
                self.spread();
            }
        };
        let tasks = async {
            tokio::join!(
                serving,
                spreading,
                self.send_heartbeats(),
                self.keep_up(),
                self.hand_over_groups(),
                self.destroy_deleted_groups(),
                self.run_placement(),
                self.signals.deadlines.run()
            )
        };
        tokio::select! {
            biased;
            _ = self.signals.ended() => {}
            _ = tasks => {}
        }
        // The links stay up until the node is dropped. Tell callers that their request had no effect, so that
        // they try another node.
        let stopped = pack_attempt(&Err(Miss::Unreachable(format!("{} has stopped", self.id))));
        drop(self);
        while let Some((_, reply)) = calls.recv().await {
            reply(stopped.clone());
        }
    }

    /// Updates the network's peers from the roster, and sends the roster to every peer. A peer that misses it
    /// receives it when its link comes up.
    fn spread(&self) {
        let mut known = self.roster.known.lock().clone();
        // Leave out the records that concern only this disk.
        known.bindings.clear();
        known.imported.clear();
        known.deleting.clear();
        for node in &known.forgotten {
            self.network.remove_peer(*node);
        }
        let call = pack(&Request::Learn(known), &[]);
        let peers = self.roster.peers();
        *self.peers.lock() = peers.keys().copied().collect();
        for (node, address) in peers {
            self.network.set_peer(node, &address);
            // The response shows that a peer is up without waiting for the next heartbeat.
            let tracker = Arc::clone(&self.tracker);
            let answer = move |reply| {
                if attempt_of(node, reply).is_ok() {
                    tracker.on_response(node);
                }
            };
            self.network.call(node, call.clone(), Box::new(answer));
        }
    }

    /// Durably merges `known` into the roster, and stops this node if the cluster has forgotten it.
    pub(super) async fn learn(&self, known: Known) -> Result<(), String> {
        let id = self.id;
        let signals = Arc::clone(&self.signals);
        let learn = move |roster: &Roster| {
            if roster.learn(known)? {
                signals.news.notify_one();
            }
            if let Some(rejection) = roster.banned(id) {
                roster.reject(&rejection.words);
                signals.end(rejection.words);
            }
            Ok(())
        };
        self.write_roster(learn).await
    }
}
