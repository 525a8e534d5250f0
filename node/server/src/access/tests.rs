//! Simulates concurrent edits through several nodes, against the real state machine of the meta group.
//!
//! The network between them delays, reorders and refuses requests, loses answers, and applies a write long after
//! its sender was told that the outcome is unknown. A seed determines all of these faults.

use super::{LocalTable, Synchronizer};
use crate::meta_client::MetaClient;
use bytes::Bytes;
use flotilla_access::{Actor, Edit, EditErrorKind, Existence, Port, Table, UserChange};
use flotilla_config::options::RespOptions;
use flotilla_kv::feature_level::BASE_LEVEL;
use flotilla_meta::{self as meta, Applier, Command, Member};
use flotilla_range::view::RangeRoute;
use flotilla_router::service::{Kind, Request, Service};
use multiraft::{GroupId, NodeId, Outcome, Refusal, Ticket, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

const SEEDS: u64 = 200;
const NODES: u64 = 3;
const EDITS_PER_NODE: u64 = 4;

#[derive(Default)]
struct MetaGroup {
    rows: Mutex<BTreeMap<Bytes, Bytes>>,
    /// The requests in flight. A write whose outcome was reported as unknown has no ticket.
    pending: Mutex<Vec<(Request, Option<Ticket>)>>,
    /// The seeded bug: a write replaces any table of a lower or equal version.
    ignores_previous: bool,
}

impl Service for MetaGroup {
    fn submit(&self, request: Request, ticket: Ticket) {
        self.pending.lock().push((request, Some(ticket)));
    }

    fn group_of(&self, _key: &[u8]) -> GroupId {
        GroupId::META
    }

    fn ranges(&self) -> Vec<RangeRoute> {
        Vec::new()
    }

    fn layout(&self) -> u64 {
        0
    }

    fn allows(&self, level: u16) -> bool {
        level <= BASE_LEVEL
    }
}

impl MetaGroup {
    fn execute(&self, kind: Kind, payload: &[u8]) -> Bytes {
        let stored = self.ignores_previous.then(|| self.table().version);
        let rows = &mut *self.rows.lock();
        if kind == Kind::Read {
            return meta::evaluate(rows, payload);
        }
        let mut command = Command::decode(payload).unwrap();
        if let (Command::SetAccess { previous, access, .. }, Some(stored)) = (&mut command, stored) {
            let mut table = Table::decode(&access.table).unwrap();
            table.version = stored + 1;
            *previous = stored;
            access.version = table.version;
            access.table = table.encode();
        }
        let mut applier = Applier::begin(rows);
        let answer = applier.command(Timestamp(1), &command.encode());
        applier.finish();
        answer
    }

    /// Handles one of the requests in flight, as `random` determines. Returns `false` if there is none.
    fn step(&self, random: u64) -> bool {
        let mut pending = self.pending.lock();
        let Some(at) = (random as usize).checked_rem(pending.len()) else {
            return false;
        };
        let (request, ticket) = pending.swap_remove(at);
        let outcome = match ((random >> 32) % 16, request.kind, &ticket) {
            (0, _, Some(_)) => Outcome::Refused(Refusal::NotLeader(None)),
            (1..=3, Kind::Write, Some(_)) => {
                pending.push((request, None));
                Outcome::Unknown
            }
            (4, Kind::Write, _) => Outcome::Unknown,
            _ => Outcome::Answered(self.execute(request.kind, &request.payload)),
        };
        ticket
            .into_iter()
            .for_each(|ticket| ticket.answer(outcome.clone()));
        true
    }

    fn table(&self) -> Table {
        let query = meta::Query::Access { known_version: 0 }.encode();
        match meta::Answer::decode(&meta::evaluate(&*self.rows.lock(), &query)) {
            Ok(meta::Answer::Access(stored)) => Table::decode(&stored.table).unwrap_or_default(),
            other => panic!("{other:?}"),
        }
    }
}

fn founded(ignores_previous: bool) -> Arc<MetaGroup> {
    let group = MetaGroup {
        ignores_previous,
        ..MetaGroup::default()
    };
    let range = meta::descriptor::RangeDescriptor {
        group: GroupId::META,
        start: Bytes::new(),
        end: Some(Bytes::new()),
        generation: 1,
        replicas: [(multiraft::ReplicaId(1), NodeId(1))].into(),
    };
    let bootstrap = Command::Bootstrap {
        nodes: vec![Member::expected(NodeId(1), "a:1")],
        ranges: vec![meta::encoding::Described(range)],
    };
    assert_eq!(
        group.execute(Kind::Write, &bootstrap.encode()),
        meta::Answer::Done.encode()
    );
    Arc::new(group)
}

fn synchronizer(node: u64, group: &Arc<MetaGroup>) -> Arc<Synchronizer> {
    let options = RespOptions {
        default_user: true,
        ..RespOptions::default()
    };
    Arc::new(Synchronizer {
        node: NodeId(node),
        local: Arc::new(LocalTable::open("/nonexistent".as_ref(), &options, 1, false)),
        meta: MetaClient::new(group.clone(), Duration::from_secs(5)),
        transport: Weak::new(),
        view: flotilla_range::view::View::default(),
        node_list: tokio::sync::watch::channel(meta::NodeList::default()).1,
        first_admin: None,
        prepare_spans: Box::new(|_, _| unreachable!("no edit creates a tenant")),
        editing: tokio::sync::Mutex::default(),
    })
}

fn default_user() -> Actor {
    Actor {
        port: Port::Redis,
        address: ([127, 0, 0, 1], 1).into(),
        user: "default".to_owned(),
        certificate: None,
    }
}

/// Adds the user `id`, which fails if it is applied twice. Returns whether the user must exist afterwards, or
/// `None` if the outcome is unknown.
async fn add_user(node: Arc<Synchronizer>, id: u64) -> (u64, Option<bool>) {
    let edit = Edit::SetUsers(vec![UserChange {
        name: id.to_string(),
        existence: Existence::Absent,
        ..UserChange::default()
    }]);
    let committed = node.commit(&default_user(), id, &edit, &mut false).await;
    match committed.map_err(|error| error.kind) {
        Ok(_) => (id, Some(true)),
        Err(EditErrorKind::Unknown) => (id, None),
        Err(_) => (id, Some(false)),
    }
}

/// Runs one seed. Returns the reported outcomes, or the ID of an edit whose outcome was reported wrongly.
async fn simulate(seed: u64, ignores_previous: bool) -> Result<Vec<Option<bool>>, u64> {
    let group = founded(ignores_previous);
    let mut edits = tokio::task::JoinSet::new();
    for node in 0..NODES {
        let synchronizer = synchronizer(node, &group);
        for id in node * EDITS_PER_NODE..(node + 1) * EDITS_PER_NODE {
            edits.spawn(add_user(synchronizer.clone(), id));
        }
    }
    let mut outcomes = Vec::new();
    for step in 0_u64.. {
        tokio::task::yield_now().await;
        outcomes.extend(std::iter::from_fn(|| edits.try_join_next()).map(Result::unwrap));
        if !group.step(xxhash_rust::xxh3::xxh3_64_with_seed(&step.to_le_bytes(), seed)) && edits.is_empty() {
            break;
        }
    }
    let table = group.table();
    let check = |(id, outcome): (u64, Option<bool>)| match outcome {
        Some(exists) if exists != table.users.contains_key(&id.to_string()) => Err(id),
        _ => Ok(outcome),
    };
    outcomes.into_iter().map(check).collect()
}

#[tokio::test]
async fn every_edit_has_the_outcome_that_was_reported() {
    let mut outcomes = Vec::new();
    for seed in 0..SEEDS {
        outcomes.extend(
            simulate(seed, false)
                .await
                .unwrap_or_else(|id| panic!("seed {seed}, edit {id}")),
        );
    }
    for outcome in [Some(true), Some(false), None] {
        assert!(outcomes.contains(&outcome), "no edit ended with {outcome:?}");
    }
}

#[tokio::test]
async fn the_simulation_finds_a_meta_group_that_does_not_compare_versions() {
    assert!(simulate(0, true).await.is_err());
}

#[tokio::test]
async fn a_node_gives_a_rebuilt_meta_group_its_table_back() {
    let group = founded(false);
    let node = synchronizer(1, &group);
    let table = Table {
        version: 7,
        strict: true,
        ..Table::default()
    };
    node.local.guard.install(table.clone());
    let checked = tokio::spawn(async move { node.check_meta().await });
    while !checked.is_finished() {
        tokio::task::yield_now().await;
        group.step(u64::MAX);
    }
    assert_eq!((checked.await.unwrap(), group.table()), (Ok(()), table));
}

#[tokio::test]
async fn a_rule_cannot_name_a_command_that_an_older_node_does_not_know() {
    for (rule, is_stored) in [
        ("-del", true),
        ("+@string", true),
        ("-DELEX", false),
        ("+xnack", false),
    ] {
        let group = founded(false);
        let node = synchronizer(1, &group);
        let edit = Edit::SetUsers(vec![UserChange {
            name: "shop".to_owned(),
            rules: vec![rule.to_owned(), "+get".to_owned()],
            ..UserChange::default()
        }]);
        let committed = tokio::spawn(async move { node.commit(&default_user(), 1, &edit, &mut false).await });
        while !committed.is_finished() {
            tokio::task::yield_now().await;
            group.step(u64::MAX);
        }
        assert_eq!(committed.await.unwrap().is_ok(), is_stored, "{rule}");
        assert_eq!(group.table().users.contains_key("shop"), is_stored, "{rule}");
    }
}
