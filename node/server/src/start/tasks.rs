//! Creates and starts the background tasks of a node.
//!
//! The tasks share one thread, which serves no clients. A busy Redis connection therefore cannot delay the
//! node's heartbeats or the scheduler, and a long round of planning cannot delay a reply.

use crate::access::Synchronizer;
use crate::admin::Overview;
use crate::admin::monitor::Monitor;
use crate::admin::timeline::Timeline;
use crate::cluster::clocks::Clocks;
use crate::cluster::{bootstrap, departure};
use crate::meta_client::MetaClient;
use crate::ranges::audit::Auditor;
use crate::ranges::campaign_delays::CampaignDelays;
use crate::ranges::expiry::Cleaner;
use crate::ranges::kept_log::LogTrimmer;
use crate::ranges::local::Process;
use crate::ranges::merge::{Merger, Remover};
use crate::ranges::meta_sync::MetaSync;
use crate::ranges::replicate::Replicator;
use crate::ranges::snapshot_pace::SnapshotPacer;
use crate::ranges::split::Splitter;
use crate::ranges::split_auto::AutoSplit;
use crate::ranges::split_journal::{JournalWriter, SplitJournal};
use crate::ranges::step_aside::StepAside;
use crate::ranges::tenants::TenantKeeper;
use crate::ranges::{merge, meta_sync, upkeep};
use crate::scheduler::Scheduler;
use crate::scheduler::clients::report_clients;
use crate::scheduler::gather::Gatherer;
use crate::start::plan::Plan;
use crate::start::wiring::Core;
use flotilla_config::options::NodeOptions;
use flotilla_gateway::runtime::stopped;
use flotilla_router::service::Service;
use flotilla_telemetry::checks::Health;
use flotilla_telemetry::metrics::{Api, Metrics};
use multiraft::NodeId;
use std::sync::Arc;
use std::time::Instant;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The background tasks of a node that has not started them yet.
pub(super) struct Tasks {
    /// The state that the tasks share with the admin API.
    pub(super) overview: Arc<Overview>,
    journal_writer: JournalWriter,
    is_dev: bool,
}

impl Core {
    /// Creates the state of the background tasks. Admin requests will run on `runtime` too.
    pub(super) fn tasks(&self, plan: &Plan, metrics: &Arc<Metrics>, runtime: &Handle) -> Tasks {
        let (health, monitor) = self.health(&plan.options, metrics);
        let (auto_split, journal_writer) = self.auto_split(&plan.options, metrics);
        let cluster = plan.credentials.cluster.to_string();
        let overview = self.overview(&plan.options, cluster, (&health, monitor), runtime, &auto_split);
        Tasks {
            overview: Arc::new(overview),
            journal_writer,
            is_dev: plan.is_dev,
        }
    }

    /// Starts all background tasks. The periodic ones exit when `stopping` becomes `true`.
    pub(super) fn start_tasks(&self, tasks: Tasks, stopping: &watch::Receiver<bool>) {
        let Tasks {
            overview,
            journal_writer,
            is_dev,
        } = tasks;
        let runtime = &overview.runtime;
        self.start_range_tasks(&overview, stopping.clone());
        runtime.spawn(journal_writer.run());
        runtime.spawn(departure::log(
            self.cluster_info.node_list.subscribe(),
            overview.node,
            is_dev,
        ));
        if !self.bootstrap.is_confirmed {
            let born = self.bootstrap.born.iter().map(|group| self.host.raft(*group));
            runtime.spawn(bootstrap::confirm(born.collect(), self.cluster_file.clone()));
        }
        self.start_cluster_tasks(&overview, stopping.clone(), is_dev);
    }

    /// Starts the tasks that maintain the ranges that this node leads, and the scheduler.
    fn start_range_tasks(&self, overview: &Overview, stopping: watch::Receiver<bool>) {
        let Overview {
            options,
            metrics,
            gatherer,
            ..
        } = overview;
        let service = self.requests.service(Api::Internal);
        let replicator = self.replicator(overview, service.clone());
        let auto_split = overview.auto_split.clone();
        let auditor = self.auditor(options, metrics, service);
        let scheduler = Scheduler {
            client: gatherer.client.clone(),
            gatherer: gatherer.clone(),
            view: self.view.clone(),
        };
        let step_aside = self.step_aside(options, metrics);
        let remover = Remover {
            client: gatherer.client.clone(),
            view: self.view.clone(),
            intake: self.host.intake().clone(),
        };
        let pacer = SnapshotPacer {
            transport: Arc::downgrade(&self.transport),
            metrics: metrics.clone(),
            rate_max: options.network.bulk_bytes_per_second,
        };
        let trimmer = LogTrimmer {
            view: self.view.clone(),
            rafts: self.host.rafts(),
            store: Arc::downgrade(&self.store),
            loads: self.loads.clone(),
            heartbeats: self.cluster_info.heartbeats.subscribe(),
        };
        let tenant_keeper = TenantKeeper {
            splitter: auto_split.splitter.clone(),
            guard: overview.guard.clone(),
            loads: self.loads.clone(),
        };
        overview.runtime.spawn(async move {
            tokio::select! {
                () = replicator.run() => {}
                () = tenant_keeper.run() => {}
                () = auto_split.run() => {}
                () = auditor.run() => {}
                () = scheduler.run() => {}
                () = step_aside.run() => {}
                () = remover.run() => {}
                () = trimmer.run() => {}
                () = pacer.run() => {}
                () = stopped(stopping) => {}
            }
        });
    }

    /// Starts the tasks that keep this node's view of the cluster up to date.
    fn start_cluster_tasks(&self, overview: &Arc<Overview>, stopping: watch::Receiver<bool>, is_dev: bool) {
        let service = self.requests.service(Api::Internal);
        let meta_sync = self.meta_sync(&overview.options, service.clone(), is_dev);
        let heartbeater = self.heartbeater.clone();
        let runtime = &overview.runtime;
        let overview = overview.clone();
        runtime.spawn(async move {
            tokio::select! {
                () = meta_sync.run() => {}
                () = heartbeater.run() => {}
                () = overview.access.run() => {}
                () = overview.clone().monitor_health() => {}
                () = overview.clone().keep_history() => {}
                () = overview.clone().keep_client_readiness() => {}
                () = upkeep::sample(&overview.loads) => {}
                () = report_clients(&overview.gatherer.usage.notes, &overview.view) => {}
                () = crate::admin::spans::peers::expire_pins(&overview.view) => {}
                () = keep_time(&overview.clocks) => {}
                () = upkeep::locate(&overview.view, overview.node, &overview.audits, &service) => {}
                () = stopped(stopping) => overview.announce_stop().await,
            }
        });
    }

    fn overview(
        &self,
        options: &NodeOptions,
        cluster: String,
        (health, monitor): (&Arc<Health>, Arc<Monitor>),
        runtime: &Handle,
        auto_split: &Arc<AutoSplit>,
    ) -> Overview {
        Overview {
            node: options.node_id,
            cluster,
            origin: self.bootstrap.origin,
            cluster_file: self.cluster_file.clone(),
            meta: MetaClient::new(self.requests.service(Api::Internal), meta_sync::REQUEST_TIMEOUT),
            node_list: self.cluster_info.node_list.subscribe(),
            placement: self.cluster_info.placement.subscribe(),
            backups: self.cluster_info.backups.subscribe(),
            ids: self.cluster_info.ids.clone(),
            rafts: self.host.rafts(),
            requests: self.requests.clone(),
            loads: self.loads.clone(),
            auto_split: auto_split.clone(),
            transfers: self.turns.transfers.clone(),
            audits: self.audits.clone(),
            clocks: self.clocks(options, &auto_split.metrics),
            gatherer: auto_split.gatherer.clone(),
            guard: self.users.guard.clone(),
            access: self.synchronizer(options.node_id, auto_split.splitter.clone(), runtime),
            view: self.view.clone(),
            transport: Arc::downgrade(&self.transport),
            health: health.clone(),
            heartbeater: self.heartbeater.clone(),
            monitor,
            store: Arc::downgrade(&self.store),
            metrics: auto_split.metrics.clone(),
            slow: self.slow.clone(),
            top: Arc::default(),
            meters: self.resp_counters.meters.clone(),
            tenant_meter: crate::admin::tenants::TenantMeter::default(),
            tenant_cuts: crate::admin::spans::tenant_cuts::TenantCuts::default(),
            timeline: Arc::new(Timeline::new(options.node_id)),
            options: options.clone(),
            history: parking_lot::Mutex::default(),
            measurements: crate::admin::space::Measurements::default(),
            started: Instant::now(),
            runtime: runtime.clone(),
        }
    }

    /// Creates the task that performs automatic and requested splits, and the writer that records them in the
    /// meta group's journal.
    fn auto_split(&self, options: &NodeOptions, metrics: &Arc<Metrics>) -> (Arc<AutoSplit>, JournalWriter) {
        let client = MetaClient::new(self.requests.service(Api::Internal), meta_sync::REQUEST_TIMEOUT);
        let (journal, journal_writer) = SplitJournal::new(options.node_id, metrics, client.clone());
        let auto_split = AutoSplit {
            meta: client,
            node: options.node_id,
            options: options.split,
            view: self.view.clone(),
            loads: self.loads.clone(),
            rafts: self.host.rafts(),
            metrics: metrics.clone(),
            expiries: self.expiries.clone(),
            splitter: Splitter {
                store: Arc::downgrade(&self.store),
                service: self.requests.service(Api::Internal),
                view: self.view.clone(),
                ids: self.cluster_info.ids.clone(),
                journal,
                workers: self.host.intake().workers() as u64,
            },
            known: parking_lot::Mutex::default(),
            intake: self.host.intake().clone(),
            gatherer: self.gatherer(options),
        };
        (Arc::new(auto_split), journal_writer)
    }

    /// Creates the task that distributes the table of users, and lets it perform the guard's edits.
    fn synchronizer(&self, node: NodeId, splitter: Splitter, runtime: &Handle) -> Arc<Synchronizer> {
        let synchronizer = Arc::new(Synchronizer {
            node,
            local: self.users.clone(),
            meta: MetaClient::new(self.requests.service(Api::Internal), meta_sync::REQUEST_TIMEOUT),
            transport: Arc::downgrade(&self.transport),
            view: self.view.clone(),
            node_list: self.cluster_info.node_list.subscribe(),
            first_admin: self.bootstrap.founding.as_ref().and_then(|it| it.admin.clone()),
            prepare_spans: Box::new(move |ids, until| Box::pin(splitter.clone().prepare_tenants(ids, until))),
            editing: tokio::sync::Mutex::default(),
        });
        synchronizer.accept_edits(runtime);
        synchronizer
    }

    fn auditor(&self, options: &NodeOptions, metrics: &Arc<Metrics>, service: Arc<dyn Service>) -> Auditor {
        Auditor {
            options: options.audit,
            service,
            view: self.view.clone(),
            audits: self.audits.clone(),
            intake: self.host.intake().clone(),
            metrics: metrics.clone(),
        }
    }

    fn clocks(&self, options: &NodeOptions, metrics: &Arc<Metrics>) -> Arc<Clocks> {
        Arc::new(Clocks {
            node: options.node_id,
            clock: self.host.intake().clock(),
            heartbeats: self.cluster_info.heartbeats.subscribe(),
            expiries: self.expiries.clone(),
            view: self.view.clone(),
            fitness: self.cluster_info.fitness.clone(),
            metrics: metrics.clone(),
            service: self.requests.service(Api::Internal),
            cluster_file: self.cluster_file.clone(),
            transport: Arc::downgrade(&self.transport),
            confirmation: parking_lot::Mutex::default(),
            compared: parking_lot::Mutex::default(),
            step: parking_lot::Mutex::default(),
        })
    }

    fn gatherer(&self, options: &NodeOptions) -> Arc<Gatherer> {
        Arc::new(Gatherer {
            node: options.node_id,
            client: MetaClient::new(self.requests.service(Api::Internal), meta_sync::REQUEST_TIMEOUT),
            heartbeats: self.cluster_info.heartbeats.subscribe(),
            transport: Arc::downgrade(&self.transport),
            usage: self
                .cluster_info
                .usage_source(options.node_id, &self.loads, &self.audits, &self.view),
            fitness: self.cluster_info.fitness.clone(),
            guard: self.users.guard.clone(),
            started: Instant::now(),
            dead_after: options.placement.dead_after,
            split_bytes: options.split.bytes,
            usual: parking_lot::Mutex::default(),
            map: parking_lot::Mutex::default(),
        })
    }

    fn step_aside(&self, options: &NodeOptions, metrics: &Arc<Metrics>) -> StepAside {
        StepAside {
            node: options.node_id,
            view: self.view.clone(),
            rafts: self.host.rafts(),
            store: Arc::downgrade(&self.store),
            transport: Arc::downgrade(&self.transport),
            fitness: self.cluster_info.fitness.clone(),
            metrics: metrics.clone(),
            turns: self.turns.clone(),
            node_list: self.cluster_info.node_list.subscribe(),
            heartbeats: self.cluster_info.heartbeats.subscribe(),
            delays: CampaignDelays::start(
                self.host.rafts(),
                options.raft.election_timeout_max,
                self.staggered(options.node_id),
            ),
        }
    }

    fn replicator(&self, overview: &Overview, service: Arc<dyn Service>) -> Arc<Replicator<Process>> {
        let node = overview.node;
        Arc::new(Replicator {
            node,
            merger: Merger {
                node,
                service: service.clone(),
                client: MetaClient::new(service.clone(), meta_sync::REQUEST_TIMEOUT),
                view: self.view.clone(),
                timeout: merge::TIMEOUT,
            },
            client: MetaClient::new(service, meta_sync::REQUEST_TIMEOUT),
            view: self.view.clone(),
            local: Process {
                auto_split: overview.auto_split.clone(),
                guard: overview.guard.clone(),
                loads: self.loads.clone(),
                rafts: self.host.rafts(),
                transport: Arc::downgrade(&self.transport),
                heartbeats: self.cluster_info.heartbeats.subscribe(),
                notes: self.cluster_info.notes.clone(),
                space_rejections: self.turns.space_rejections.clone(),
                transfers: self.turns.transfers.clone(),
            },
            node_list: self.cluster_info.node_list.subscribe(),
            placement: self.cluster_info.placement.subscribe(),
            due: self.lacking.clone(),
            recent: parking_lot::Mutex::default(),
        })
    }

    fn meta_sync(&self, options: &NodeOptions, service: Arc<dyn Service>, is_dev: bool) -> MetaSync {
        MetaSync {
            client: MetaClient::new(service, meta_sync::REQUEST_TIMEOUT),
            member: meta_sync::member(options),
            file: self.file,
            founding: self.bootstrap.founding.clone(),
            view: self.view.clone(),
            ids: self.cluster_info.ids.clone(),
            due: self.due.clone(),
            node_list: self.cluster_info.node_list.clone(),
            placement: self.cluster_info.placement.clone(),
            backups: self.cluster_info.backups.clone(),
            unknown_nodes: self.cluster_info.unknown_nodes.clone(),
            cluster_file: self.cluster_file.clone(),
            transport: Arc::downgrade(&self.transport),
            fixed: options.initial_cluster.iter().map(|(node, _)| *node).collect(),
            is_new: !self.bootstrap.born.is_empty(),
            shares_process: is_dev,
            began: Instant::now(),
            rival: self.cluster_info.rival.clone(),
        }
    }
}

/// Waits until the node has a time that it can use, and then compares the clocks and removes expired keys.
async fn keep_time(clocks: &Clocks) {
    clocks.wait_for_time().await;
    let cleaner = Arc::new(Cleaner {
        expiries: clocks.expiries.clone(),
        clock: clocks.clock,
        view: clocks.view.clone(),
        service: clocks.service.clone(),
        metrics: clocks.metrics.clone(),
    });
    tokio::select! {
        () = clocks.watch() => {}
        () = cleaner.run() => {}
    }
}
