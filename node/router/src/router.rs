//! The entry points through which the gateways run their clients' requests and scripts.
//!
//! [`Router::submit`] chooses the way of a request (`way.rs`), decides whether it gets a mark, and passes it to
//! the runner of programs or to the service. [`Router::combine`] first lets a short write wait for others
//! (`combiner.rs`). [`Router::run`] queues a script or another program.

use crate::combiner::{Combination, Combiner, Offered, PendingWrite, Resender};
use crate::memory::ClientMemory;
use crate::programs::{Job, NoLoopClients, ProgramCounters, Runner};
use crate::service::marker::{Marker, MarkerOptions, Repetition};
use crate::service::{Kind, Origin, Request, Service, Source, Submission, Target, is_wanted};
use crate::turn;
use crate::way::{self, Way};
use flotilla_kv::description::Involvement;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_range::journal::Journal;
use multiraft::{GroupId, Outcome, Refusal, Ticket};
use std::sync::Arc;

/// The settings and the dependencies of a [`Router`].
pub struct RouterOptions {
    /// Whether writes of strings are marked and repeated after a lost response, as writes of collections always are.
    pub exactly_once: bool,
    /// The budget that the memory of programs counts against.
    pub memory: Arc<ClientMemory>,
    /// The counters that the programs update.
    pub counters: Arc<ProgramCounters>,
    /// Finds the clients that want no invalidations for their own programs.
    pub noloop_clients: NoLoopClients,
}

/// Runs the requests and the programs of one node's clients. A node must have only one, because it owns the
/// node's [`Marker`].
pub struct Router {
    service: Arc<dyn Service>,
    marker: Arc<Marker>,
    exactly_once: bool,
    combiner: Combiner,
    /// The queue and the threads of the programs.
    pub programs: Arc<Runner>,
}

impl Router {
    /// Creates the router that sends its requests through `service`.
    pub fn new(service: Arc<dyn Service>, options: RouterOptions) -> Arc<Router> {
        let marker = Marker::new(service.clone(), MarkerOptions::default());
        let programs = Runner::new(
            service.clone(),
            marker.clone(),
            options.memory,
            options.counters,
            options.noloop_clients,
        );
        Arc::new(Router {
            service,
            marker,
            exactly_once: options.exactly_once,
            combiner: Combiner::default(),
            programs,
        })
    }

    /// Submits a client's request. The ticket is answered exactly once, and never with `NeedsProgram` unless the
    /// request is addressed to a group.
    pub fn submit(self: &Arc<Self>, origin: Origin, mut request: Request, ticket: Ticket) {
        let wants_events = self.service.journal().is_some_and(Journal::wants_events);
        match way::choose(&mut request, wants_events, |key| self.service.group_of(key)) {
            Way::Ranges => self.send_to_ranges(origin, request, ticket),
            Way::Program(keys) => self.run(Job::of_listed(origin.connection, request, keys, None, ticket)),
            Way::ProgramIfPossible(keys) => {
                let connection = origin.connection;
                let router = self.clone();
                let send = Box::new(move |request, ticket| router.send_to_ranges(origin, request, ticket));
                self.run(Job::of_listed(connection, request, keys, Some(send), ticket));
            }
        }
    }

    /// Submits a request as [`Self::submit`] does, but may combine it with those of other connections.
    ///
    /// The request must be one command that can be a step of a pipeline, or the [entry](crate::pipeline_entry) of several.
    /// Its keys must lie in `request.group`, and its connection must have no other request in flight.
    pub fn combine(self: &Arc<Self>, origin: Origin, request: Request, ticket: Ticket) {
        // A client with NOLOOP recognizes its own changes by their mark.
        if !turn::is_open() || skips_own_writes(&origin.source) || !self.service.allows(ATOMIC_LEVEL) {
            return self.submit(origin, request, ticket);
        }
        match self.combiner.offer(PendingWrite {
            origin,
            request,
            ticket,
        }) {
            Offered::Alone(write) => self.submit(write.origin, write.request, write.ticket),
            Offered::Full(combination) => self.send_combination(combination),
            Offered::BeginsTurn => {
                let router = self.clone();
                turn::at_end(async {}, move || {
                    for combination in router.combiner.end_turn() {
                        router.send_combination(combination);
                    }
                });
            }
            Offered::Waiting => turn::extend(),
        }
    }

    fn send_combination(self: &Arc<Self>, mut combination: Combination) {
        // The client of a withdrawn write may already be writing the same keys through another connection.
        for write in combination
            .writes
            .extract_if(.., |write| !is_wanted(&write.ticket))
        {
            write.ticket.answer(Outcome::Refused(Refusal::Overloaded));
        }
        if combination.writes.len() <= 1 {
            if let Some(write) = combination.writes.pop() {
                self.submit(write.origin, write.request, write.ticket);
            }
            return;
        }
        // The slow log shows the entry as its first command.
        let source = combination.writes[0].origin.source.clone();
        let (request, ticket) = combination.into_request(self.clone());
        let needs_mark = self.needs_mark(&source, &request);
        let mut submission = Submission::new(source, request, ticket);
        if needs_mark {
            submission.mark(&self.marker, Repetition::Substitute);
        }
        self.service.submit_with_retries(submission);
    }

    /// Queues a program. It never blocks, so any thread may call it.
    pub fn run(&self, job: Job) {
        self.programs.submit_one(job);
    }

    /// Queues the `jobs` of one connection at once, so that no thread begins a batch with only the first ones.
    pub fn run_all(&self, jobs: Vec<Job>) {
        self.programs.submit(jobs);
    }

    /// Passes a request to the service, with the mark and the fallback that it needs.
    fn send_to_ranges(&self, origin: Origin, request: Request, ticket: Ticket) {
        let needs_mark = self.needs_mark(&origin.source, &request);
        // The sender of a request to a group handles `NeedsProgram` itself, by separating its commands.
        let may_need_program =
            request.description.collections > Involvement::None && request.target.group().is_none();
        if !needs_mark && !may_need_program {
            return self.service.submit_for(origin.source, request, ticket);
        }
        let mut submission = Submission::new(origin.source, request, ticket);
        if may_need_program {
            submission.fall_back_to(self.programs.clone(), origin.connection);
        }
        if needs_mark {
            submission.mark(&self.marker, Repetition::SameWrite);
        }
        self.service.submit_with_retries(submission);
    }

    /// Returns `true` if `request` is a write that must be safe to repeat, or whose client needs its mark for NOLOOP.
    fn needs_mark(&self, source: &Source, request: &Request) -> bool {
        // A transaction is a write even if it only reads collections.
        request.kind == Kind::Write
            && (request.description.collections >= Involvement::Reads
                || (self.exactly_once && self.can_lose_answer(&request.target))
                || skips_own_writes(source))
    }

    /// Returns `false` if this node has the range's only replica. The answer then crosses no link, and no other node
    /// can become the leader.
    fn can_lose_answer(&self, target: &Target) -> bool {
        target.is_atomic()
            || !self
                .service
                .has_only_replica(target.resolve(|key| self.service.group_of(key)))
    }
}

impl Resender for Router {
    fn send_apart(self: Arc<Self>, group: GroupId, writes: Vec<PendingWrite>) {
        self.combiner.note_returned(group, writes.len());
        for PendingWrite {
            origin,
            request,
            ticket,
        } in writes
        {
            self.submit(origin, request, ticket);
        }
    }
}

fn skips_own_writes(source: &Source) -> bool {
    source
        .client
        .as_ref()
        .is_some_and(|client| client.skips_own_writes())
}
