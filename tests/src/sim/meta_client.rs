//! A node's dealings with the meta group, as in the product: it joins, gets ids, reports the ranges that it leads, and
//! hears of the others. What it does there are the product's own functions, over the node's own routing; only when it goes
//! is the world's. Merges of the ranges that it leads go the same way.

use super::bugs::Bug;
use super::clock::{MS, Nanos, Time};
use super::members::MembershipGoal;
use super::options::Options;
use super::placement_driver::{News, PlacementDriver};
use super::placing::ZONE;
use super::schedule::Happening;
use super::world::World;
use super::{keys, trouble};
use flotilla::meta::encoding::Described;
use flotilla::meta::limits::PAGE_ROWS_MAX;
use flotilla::meta::{Answer, Command, Failed, Member, Query, Refused, Reported};
use flotilla::meta_client::{Due, Ids, MetaClient};
use flotilla::ranges::merge::Merger;
use flotilla::requests::Requests;
use flotilla::telemetry::metrics::Api;
use flotilla::view::View;
use multiraft::{GroupId, NodeId, Queried, Stamp, StateMachine};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context as Polling, Poll, Wake, Waker};
use std::time::Duration;

/// How long one request to the meta group may take.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// What a process knows, and needs there.
struct Desk {
    node: NodeId,
    client: MetaClient,
    merger: Merger,
    view: View,
    ids: Ids,
    due: Due,
    founding: Command,
    member: Member,
    has_joined: AtomicBool,
    /// For its steward, if it has one.
    news: Option<News>,
    /// The version of the map that it read last for him.
    map_version: AtomicU64,
    bug: Option<Bug>,
}

type Pending<T, E = Failed> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

/// Who goes there for a node's process.
pub(super) struct MetaProxy {
    desk: Arc<Desk>,
    /// Since when it is there.
    visit: Option<(Nanos, Pending<()>)>,
    /// Changes of members that wait for ids.
    wishes: Vec<(MembershipGoal, Pending<Range<u64>>)>,
    /// What is under way for ranges that merge, by the right one.
    merges: BTreeMap<GroupId, Pending<(), String>>,
    /// The ranges that have changed. As in the product, only such a change makes the leader look for a freeze.
    changed: Arc<Due>,
    /// The ranges to look at again at the next visit, because a merge failed or was still running.
    unsettled: BTreeSet<GroupId>,
    /// The question which of the ranges here were merged away.
    doubts: Option<Pending<Vec<(GroupId, GroupId)>>>,
    /// Where the cluster places its replicas itself.
    pub(super) placement_driver: Option<PlacementDriver>,
    woken: Arc<Woken>,
}

/// An answer has come.
#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl MetaProxy {
    pub(super) fn new(
        node: NodeId,
        (requests, view): (&Requests, &View),
        time: Time,
        options: &Options,
        bug: Option<Bug>,
    ) -> MetaProxy {
        let service = requests.service(Api::Internal);
        let client = MetaClient::new(service.clone(), WAIT_TIMEOUT);
        let (mut member, placement) = (member(node), options.placement.as_ref());
        member
            .labels
            .extend(placement.map(|placement| (ZONE.to_owned(), placement.zone(node.0))));
        let desk = Arc::new(Desk {
            node,
            merger: Merger {
                node,
                service,
                client: client.clone(),
                timeout: WAIT_TIMEOUT,
            },
            client,
            view: view.clone(),
            ids: Ids::default(),
            due: Due::default(),
            founding: founding(options),
            member,
            has_joined: AtomicBool::new(false),
            news: placement.map(|_| News::default()),
            map_version: AtomicU64::new(0),
            bug,
        });
        let listening = Arc::downgrade(&desk);
        view.tell(move |group, _| {
            if let Some(desk) = listening.upgrade() {
                desk.due.note(group);
            }
        });
        let (changed, woken) = (Arc::<Due>::default(), Arc::<Woken>::default());
        if desk.news.is_none() {
            watch_for_freezes(&desk, changed.clone(), woken.clone()); // a steward has a listener of its own
        }
        let placement_driver = |news| PlacementDriver::new(desk.merger.clone(), view, news, time, bug);
        MetaProxy {
            placement_driver: desk.news.as_ref().map(placement_driver),
            desk,
            visit: None,
            wishes: Vec::new(),
            merges: BTreeMap::new(),
            doubts: None,
            changed,
            unsettled: BTreeSet::new(),
            woken,
        }
    }

    /// There is something to go on with.
    pub(super) fn wake(&self) {
        self.woken.0.store(true, Ordering::Relaxed);
    }

    /// So many ids in a row, of those that the node was given before.
    pub(super) fn take_ids(&self, count: u64) -> Option<Range<u64>> {
        self.desk.ids.take(count)
    }

    /// Goes there, unless it is there; without a reason of its own only if `is_usual`.
    fn go(&mut self, now: Nanos, is_usual: bool, follows: bool) {
        let has_joined = self.desk.has_joined.load(Ordering::Relaxed);
        if self.visit.is_none() && (is_usual || !has_joined || !self.desk.due.is_empty()) {
            self.visit = Some((now, Box::pin(Arc::clone(&self.desk).visit(follows))));
            self.wake();
        }
    }

    /// Merges a range that is led here.
    pub(super) fn merge(&mut self, right: GroupId, into: GroupId) {
        let merger = self.desk.merger.clone();
        if let Some(range) = self.desk.view.of(right) {
            self.begin(right, async move {
                let merged = merger.merge(right, into, range.generation).await;
                merged.map_err(|stopped| format!("{stopped:?}"))
            });
        }
    }

    /// One thing at a time for each range.
    fn begin(&mut self, right: GroupId, what: impl Future<Output = Result<(), String>> + Send + 'static) {
        self.merges.entry(right).or_insert_with(|| Box::pin(what));
        self.wake();
    }

    /// Resumes the merges of the changed ranges that are frozen and led here.
    fn resume_merges(&mut self) {
        while let Some(right) = self.changed.take_one() {
            let view = &self.desk.view;
            if self.merges.contains_key(&right) {
                self.unsettled.insert(right);
            } else if let (Some(into), Some(_)) = (view.frozen(right), view.leads(right)) {
                let merger = self.desk.merger.clone();
                self.begin(right, async move { merger.resume(right, into).await });
            }
        }
    }

    /// Retries the merges that failed, and asks the meta group about ranges that may have been merged away.
    fn tend(&mut self) {
        for group in std::mem::take(&mut self.unsettled) {
            self.changed.note(group);
        }
        self.resume_merges();
        let mut doubtful = self.desk.view.doubtful();
        doubtful.retain(|group| *group != GroupId::META);
        if self.doubts.is_none() && !doubtful.is_empty() {
            let client = self.desk.client.clone();
            self.doubts = Some(Box::pin(async move { client.merged(doubtful).await }));
            self.wake();
        }
    }

    /// Goes on with merges: how those ended that did.
    fn go_on_merging(&mut self, polling: &mut Polling<'_>) -> Vec<(GroupId, Result<(), String>)> {
        self.resume_merges();
        let mut ended = Vec::new();
        self.merges
            .retain(|group, merge| match merge.as_mut().poll(polling) {
                Poll::Pending => true,
                Poll::Ready(how) => {
                    ended.push((*group, how));
                    false
                }
            });
        let failed = ended.iter().filter(|(_, how)| how.is_err());
        self.unsettled.extend(failed.map(|(group, _)| *group));
        ended
    }

    /// Ranges here that were merged away, once the node has an answer.
    fn hear_of_merges(&mut self, polling: &mut Polling<'_>) -> Vec<GroupId> {
        let told = self.doubts.as_mut().map(|doubts| doubts.as_mut().poll(polling));
        let Some(Poll::Ready(over)) = told else {
            return Vec::new();
        };
        self.doubts = None;
        let over = over.unwrap_or_default().into_iter();
        over.map(|(group, _)| group).collect()
    }

    /// This change needs ids that were never used, as many as it has newcomers.
    pub(super) fn want(&mut self, wish: MembershipGoal, newcomers: u64) {
        let desk = Arc::clone(&self.desk);
        let granted = async move { desk.client.grant(desk.node, newcomers).await };
        self.wishes.push((wish, Box::pin(granted)));
        self.wake();
    }
}

impl Desk {
    /// What the product does every second and when something changed, in one.
    async fn visit(self: Arc<Desk>, follows: bool) -> Result<(), Failed> {
        let (client, node) = (&self.client, self.node);
        if client.node_list(0).await?.version == 0 {
            client.bootstrap(&self.founding).await?;
        }
        if !self.has_joined.load(Ordering::Relaxed) {
            match client.join(node.0.into(), self.member.clone()).await {
                // Who has left runs only as long as a range needs him.
                Ok(()) | Err(Failed::Refused(Refused::Left { .. })) => {
                    self.has_joined.store(true, Ordering::Relaxed)
                }
                Err(why) => return Err(why),
            }
        }
        let node_list = client.node_list(0).await?;
        if let Some(meta) = node_list.news.as_ref().and_then(|news| news.meta.clone()) {
            self.view.learn(&[meta.0]);
        }
        let is_outdated = self.view.is_outdated(node_list.ranges);
        client
            .read_map(|| is_outdated, |ranges| self.view.learn(ranges))
            .await?;
        client.replenish(node, &self.ids).await?;
        if let Some(news) = &self.news {
            news.node_list.send_replace(node_list);
        }
        if follows || self.news.is_some() {
            self.follow().await?;
        }
        if self.bug == Some(Bug::ReportsAreForgotten) {
            while self.due.take_one().is_some() {}
        }
        self.due.report(client, node, |group| self.describe(group)).await
    }

    /// Hears what is to move, and where ranges are that have moved.
    async fn follow(&self) -> Result<(), Failed> {
        let mut placement = self.client.placement().await?;
        if self.bug == Some(Bug::LeaderDropsOperations) {
            placement.running.retain(|operation| {
                let range = self.view.of(operation.planned.group);
                range.is_some_and(|range| range.generation == operation.planned.generation)
            });
        }
        let version = placement.map_version;
        if let Some(news) = &self.news {
            news.placement.send_replace(Some(placement));
        }
        let is_old = self.map_version.load(Ordering::Relaxed) != version;
        self.client
            .read_map(|| is_old, |ranges| self.view.learn(ranges))
            .await?;
        self.map_version.store(version, Ordering::Relaxed);
        Ok(())
    }

    fn describe(&self, group: GroupId) -> Option<Reported> {
        let term = self.view.leads(group)?.0;
        let range = Described(self.view.of(group)?);
        Some(Reported { range, term })
    }
}

/// Notes a frozen range in `changed`, and wakes the envoy, whenever the view notifies its listeners of that range.
fn watch_for_freezes(desk: &Arc<Desk>, changed: Arc<Due>, woken: Arc<Woken>) {
    let (listening, frozen) = (Arc::downgrade(desk), Mutex::new(BTreeSet::new()));
    desk.view.tell(move |group, _| {
        let Some(desk) = listening.upgrade() else { return };
        let mut frozen = frozen.lock().expect("one thread runs the world");
        if desk.view.frozen(group).is_none() {
            frozen.remove(&group);
            return;
        }
        let is_new = frozen.insert(group);
        if !is_new || desk.bug != Some(Bug::FreezeWakesNobody) {
            changed.note(group);
            woken.wake_by_ref();
        }
    });
}

fn member(node: NodeId) -> Member {
    Member::expected(node, "nowhere:1")
}

fn founding(options: &Options) -> Command {
    let ranges = keys::groups(options).map(|group| Described(keys::founded(options, group)));
    Command::Bootstrap {
        nodes: (1..=options.founders).map(|node| member(NodeId(node))).collect(),
        ranges: ranges.collect(),
    }
}

impl World {
    /// It is time for a node to ask the meta group what is new.
    pub(super) fn visit(&mut self, node: NodeId, life: u64) {
        if !self.is_life((node, life)) {
            return;
        }
        self.visit_later(node);
        let (now, merges) = (self.now, self.merges);
        let is_busy = !self.clients.is_quiet || self.options.placement.is_some();
        // The product reads a map that has changed now and then. Here that waits for the end, so that routes are as old as can be.
        let is_waited_for = || merges && self.unmerged().is_some() || self.removed_replica().is_some();
        let follows = !is_busy && self.options.has_meta() && is_waited_for();
        if self.is_placed || self.members.absence.has_begun() && self.node(node).router.is_some() {
            self.gossip(node);
        }
        let node_now = self.node(node);
        if let Some(router) = &mut node_now.router
            && node_now.paused_until <= now
        {
            router.meta_client.go(now, is_busy || follows, follows);
            if merges {
                router.meta_client.tend();
            }
            self.route(node);
        }
    }

    /// Who was away while the meta group moved hears from its members where it is.
    fn gossip(&mut self, node: NodeId) {
        let others = self.nodes.iter().filter(|other| self.hears(node, other.id));
        let told = others.filter_map(|other| other.router.as_ref()?.view.of(GroupId::META));
        let told: Vec<_> = told.collect();
        self.router(node).view.learn(&told);
    }

    pub(super) fn visit_later(&mut self, node: NodeId) {
        let (at, life) = (self.now + self.rng.between(10, 300) * MS, self.node(node).life);
        self.schedule.push(at, Happening::Visit { node, life });
    }

    /// Goes on with what was answered. False: nothing was.
    pub(super) fn go_on(&mut self, node: NodeId) -> bool {
        let Some(router) = &mut self.node(node).router else {
            return false;
        };
        let meta_client = &mut router.meta_client;
        if !meta_client.woken.0.swap(false, Ordering::Relaxed) {
            return false;
        }
        let waker = Waker::from(Arc::clone(&meta_client.woken));
        let mut polling = Polling::from_waker(&waker);
        let visit = meta_client
            .visit
            .as_mut()
            .map(|(since, visit)| (*since, visit.as_mut().poll(&mut polling)));
        if let Some((_, Poll::Ready(_))) = visit {
            meta_client.visit = None;
        }
        let mut granted = Vec::new();
        for (wish, mut ids) in std::mem::take(&mut meta_client.wishes) {
            match ids.as_mut().poll(&mut polling) {
                Poll::Ready(Ok(ids)) => granted.push((wish, ids)),
                Poll::Ready(Err(_)) => {} // whoever wished for it will again
                Poll::Pending => meta_client.wishes.push((wish, ids)),
            }
        }
        let merged = meta_client.go_on_merging(&mut polling);
        let over = meta_client.hear_of_merges(&mut polling);
        let taken = meta_client
            .placement_driver
            .as_mut()
            .map(|placement_driver| placement_driver.go_on(&mut polling));
        taken
            .iter()
            .flatten()
            .for_each(|command| self.note_taken(node, command));
        self.pass_requests(node);
        for (group, how) in merged {
            self.transcript
                .note(self.now, "merge ends", &[node.0, group.0], || {
                    format!("{node} was busy with the merge of {group}: {how:?}")
                });
        }
        over.into_iter().for_each(|group| self.end_replica(node, group));
        self.keep_attended(node);
        if let Some((since, Poll::Ready(Ok(())))) = visit {
            self.totals.visits += 1;
            self.transcript.note(self.now, "visit", &[node.0], || {
                format!("{node} was with the meta group")
            });
            self.note_service(GroupId::META, since);
        }
        granted
            .into_iter()
            .for_each(|(wish, ids)| self.fulfil(node, wish, ids));
        true
    }

    /// A range that the meta group's map does not have as it is.
    pub(super) fn unmapped(&self) -> Option<String> {
        if !self.options.has_meta() {
            return None;
        }
        let map = self.map();
        let ranges = self
            .members
            .groups()
            .into_iter()
            .map(|group| self.checkers.range(group));
        let mut ranges = ranges.filter(|range| range.group != GroupId::META);
        let missing = ranges.find(|range| !map.contains(&Described((*range).clone())));
        if let Some(missing) = missing {
            return Some(format!("the meta group's map has no {missing:?}"));
        }
        let over = self.members.over();
        let old = map.iter().find(|range| over.contains(&range.group))?;
        Some(format!("{old:?} was merged away, and is in the meta group's map"))
    }

    fn map(&self) -> Vec<Described> {
        let query = Query::Ranges {
            from: Vec::new(),
            limit: PAGE_ROWS_MAX,
        };
        match self.ask_meta(&query) {
            Some(Answer::Ranges { ranges, .. }) => ranges.into_iter().map(|known| known.range).collect(),
            None => Vec::new(),
            other => panic!("the map is {other:?}"),
        }
    }

    /// What the meta group's leader has applied, if there is one.
    pub(super) fn ask_meta(&self, query: &Query) -> Option<Answer> {
        let node = &self.nodes[trouble::at(self.leader(GroupId::META)?)];
        let seat = &node.seats[node.home(GroupId::META)];
        seat.worker.status(GroupId::META)?; // it may have ended since it led
        match seat
            .machine
            .clone()
            .query(GroupId::META, &query.encode(), Stamp(0))
        {
            Queried::Answer(answer) => Some(Answer::decode(&answer).expect("answers can be read")),
            _ => None,
        }
    }
}
