//! Copies values that are kept elsewhere into the metrics before each scrape.

use super::Overview;
use flotilla_config::options::NodeOptions;
use flotilla_gateway::RespCounters;
use flotilla_gateway::memory::ClientMemory;
use flotilla_placement::health::Verdict;
use flotilla_range::time::wall_clock;
use flotilla_range::view::{LeaderInfo, View};
use flotilla_range::workers::turns::Turns;
use flotilla_telemetry::memory;
use flotilla_telemetry::metrics::{Api, Metrics, Raft, raise};
use multiraft::GroupId;
use std::sync::atomic::Ordering;
use store_redb::internal::Store;
use transport_quic::internal::{LinkState, Transport};

/// Updates the Raft, link, TLS, log and storage metrics.
pub(crate) fn parts(metrics: &Metrics, (view, turns): (&View, &Turns), transport: &Transport, store: &Store) {
    leaders(&metrics.raft, view);
    turns.export(&metrics.raft);
    links(metrics, transport);
    metrics.tls.note_refusals(&transport.stats().refusals);
    raise(&metrics.log_dropped, flotilla_telemetry::log::dropped());
    metrics.runs.export(&store.run_stats());
    let stats = store.stats();
    let storage = &metrics.storage;
    storage.ring_used_bytes.set(stats.ring_used_bytes.cast_signed());
    storage.ring_size_bytes.set(stats.ring_bytes.cast_signed());
    storage.memtable_bytes.set(stats.memtable_bytes.cast_signed());
    storage.file_bytes.set(stats.redb_bytes.cast_signed());
    raise(&storage.checkpoints, stats.checkpoints);
    storage.free_bytes.set(shown(stats.free_bytes));
    storage.reusable_bytes.set(shown(stats.reusable_bytes));
    storage.needed_bytes.set(shown(stats.needed_bytes));
    storage.space_shortage.set(i64::from(stats.space as u8));
    raise(&storage.scrub_passes, stats.scrub_passes);
    raise(&storage.scrub_bytes, stats.scrub_bytes);
    raise(&storage.scrub_errors, stats.scrub_errors);
    storage.scrub_ended.set(shown(stats.scrub_ended));
    let refusals = storage.refusals.iter().zip(turns.refusals());
    refusals.for_each(|(counter, total)| raise(counter, total));
}

/// Updates the clients' connections and memory, and the statistics of programs and of pub/sub.
pub(crate) fn clients(metrics: &Metrics, transport: &Transport, resp: &RespCounters, memory: &ClientMemory) {
    let open = |api, count: u64| metrics.clients.connections(api).set(count.cast_signed());
    open(Api::Native, transport.stats().clients);
    open(Api::Resp, resp.connections_open.load(Ordering::Relaxed));
    let clients = &metrics.clients;
    clients.memory.set(memory.held() as i64);
    clients.memory_limit.set(memory.limit() as i64);
    let pubsub = &resp.pubsub;
    clients
        .subscribers
        .set(pubsub.subscribers.load(Ordering::Relaxed).cast_signed());
    for (counter, total) in [
        (&clients.completed_programs, &resp.programs.completed),
        (&clients.failed_programs, &resp.programs.failed),
        (&clients.program_retries, &resp.programs.retries),
        (&clients.published, &pubsub.published),
        (&clients.delivered, &pubsub.delivered),
        (&clients.slow_subscribers, &pubsub.slow_disconnects),
        (&clients.gap_subscribers, &pubsub.gap_disconnects),
    ] {
        raise(counter, total.load(Ordering::Relaxed));
    }
}

impl Overview {
    /// Updates the metrics of the cluster and of this node's role in it.
    pub(crate) fn refresh(&self) {
        let verdict = self.monitor.verdict();
        let cluster = &self.metrics.cluster;
        let own = &self.metrics.own;
        export_verdict(&self.metrics, &verdict);
        cluster
            .meta_is_leader
            .set(self.view.leads(GroupId::META).is_some().into());
        if let Some(placement) = &*self.placement.borrow() {
            cluster.map_version.set(shown(placement.map_version));
            for (kind, gauge) in &cluster.operations {
                let running = placement.running.iter();
                gauge.set(running.filter(|it| it.planned.kind.to_string() == *kind).count() as i64);
            }
        }
        self.metrics
            .backups
            .export(self.backups.borrow().as_deref().unwrap_or_default());
        let state = self.state_of(self.node);
        let faults = self.gatherer.fitness.condition().faults;
        own.state
            .iter()
            .for_each(|(it, gauge)| gauge.set((state == Some(*it)).into()));
        own.unfit
            .iter()
            .for_each(|(fault, gauge)| gauge.set((faults & *fault as u8 != 0).into()));
        own.disk_bytes.set(shown(self.history.lock().disk_bytes));
        own.fenced.set(shown(self.view.fenced()));
        let feeds = self.view.feeds().usage();
        let [feed_bytes, feed_age] = &own.feeds;
        feed_bytes.set(shown(feeds.bytes));
        let age_ms = (feeds.oldest_ms).map_or(0, |oldest| wall_clock().saturating_sub(oldest));
        feed_age.set(shown(age_ms / 1000));
        own.memory_limit.set(shown(memory::allowed()));
        self.metrics.audits.barred.set(self.audits.barred().len() as i64);
        self.metrics.tenants.export(|| self.tenant_samples());
        self.refresh_led();
    }

    fn refresh_led(&self) {
        let own = &self.metrics.own;
        let mut led = self.used(true);
        own.led_bytes
            .set(shown(led.iter().filter_map(|(_, _, bytes)| *bytes).sum()));
        let requests = |[reads, writes, _]: [f32; 3]| f64::from(reads + writes);
        led.retain(|(_, rates, _)| requests(*rates) > 0.0);
        led.sort_by(|(_, one, _), (_, other, _)| requests(*other).total_cmp(&requests(*one)));
        for (rank, (id, rate)) in own.hot_ranges.iter().enumerate() {
            let (range, rates, _) = led.get(rank).copied().unwrap_or_default();
            id.set(shown(range));
            rate.set(requests(rates));
        }
        let behind = self.history.lock().behind.clone();
        for peer in self
            .transport
            .upgrade()
            .iter()
            .flat_map(|transport| transport.links())
        {
            let entries = behind.get(&peer.peer.0).copied().unwrap_or_default();
            self.metrics.peer(peer.peer.0).lag.set(shown(entries));
        }
    }
}

fn export_verdict(metrics: &Metrics, verdict: &Verdict) {
    let cluster = &metrics.cluster;
    let node = verdict.facts.observer;
    cluster.healthy.set(verdict.is_healthy().into());
    cluster.ranges.set(shown(verdict.counts().total));
    let unhealthy = cluster.unhealthy.iter().zip(verdict.trouble_counts());
    unhealthy.for_each(|(gauge, count)| gauge.set(shown(count)));
    let (live, all) = verdict.live_nodes();
    cluster.nodes_live.set(live as i64);
    cluster.nodes_unreachable.set((all - live) as i64);
    cluster
        .meta_has_leader
        .set(verdict.leader(GroupId::META.0).is_some().into());
    let tolerated = verdict
        .zones
        .keys()
        .filter(|zone| verdict.tolerates_loss_of(zone))
        .count();
    cluster.zones_tolerated.set(tolerated as i64);
    cluster.zones_needed.set((verdict.zones.len() - tolerated) as i64);
    metrics.own.needing.set(verdict.ranges_needing(node).len() as i64);
    metrics.own.safe_to_stop.set(verdict.may_stop(node).into());
}

/// Sets the metrics that are derived from the node's options.
pub(crate) fn options(metrics: &Metrics, options: &NodeOptions) {
    let own = &metrics.own;
    own.memtable_limit.set(shown(options.storage.memtable_bytes));
    own.memory_needed.set(shown(memory::needed(options)));
    for setting in options.settings.iter().filter(|setting| setting.is_set()) {
        own.option(&setting.key, &setting.value);
    }
}

fn shown(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn leaders(raft: &Raft, view: &View) {
    let led = view.led();
    let count = |wanted: fn(&LeaderInfo) -> bool| led.values().filter(|led| wanted(led)).count() as i64;
    raft.groups_leader.set(count(|led| led.here));
    raft.groups_follower
        .set(count(|led| !led.here && led.by.is_some()));
    raft.groups_leaderless.set(count(|led| led.by.is_none()));
    raise(&raft.leader_changes, view.leader_changes());
}

fn links(metrics: &Metrics, transport: &Transport) {
    let links = transport.links();
    metrics.keep_peers(|node| links.iter().any(|link| link.peer.0 == node));
    for link in links {
        let peer = metrics.peer(link.peer.0);
        peer.connected
            .set(i64::from(matches!(link.state, LinkState::Up { .. })));
        peer.rtt.set(link.rtt.as_secs_f64());
        let queued = link.control.queued_bytes + link.entries.queued_bytes + link.calls_bytes;
        peer.queue_bytes.set(i64::try_from(queued).unwrap_or(i64::MAX));
        raise(&peer.dropped, link.control.dropped + link.entries.dropped);
        raise(&peer.sent_bytes, link.sent_bytes);
        raise(&peer.received_bytes, link.received_bytes);
        raise(&peer.reconnects, link.reconnects);
        raise(&peer.renewals, link.renewals);
    }
}
