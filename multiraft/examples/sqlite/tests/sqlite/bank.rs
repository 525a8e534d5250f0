//! Tests the service whose state is in its own database, by reading each node's tables with SQL.
//!
//! Every transfer has another amount. A command that is applied twice or never therefore shows both in the
//! table of transfers and in the balances.

use crate::cluster::{Cluster, FOUNDERS, request, until};
use rusqlite::{Connection, OpenFlags};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::sync::mpsc;

const PROGRAM: &str = env!("CARGO_BIN_EXE_bank");
const CAPITAL: u64 = 4_000_000_000;
const BATCH: u64 = 10;
/// The limit of the transfers in one test. Their sum stays below `CAPITAL`.
const TRANSFERS_MAX: u64 = 80_000;

/// A client that transfers the amounts 1, 2, 3 and so on, and records the outcomes.
#[derive(Default)]
struct Client {
    sent: u64,
    done: Vec<u64>,
    unknown: BTreeSet<u64>,
}

impl Client {
    /// Sends one batch, without retrying. Returns `true` if all of its transfers were acknowledged.
    fn send(&mut self, address: &str) -> bool {
        let amounts = self.sent + 1..=self.sent + BATCH;
        let before = self.done.len();
        self.sent += BATCH;
        assert!(self.sent <= TRANSFERS_MAX, "the test has made no progress");
        let transfer = |amount| json!({"transfer": {"from": "ann", "to": "bob", "amount": amount}});
        let body = Value::from_iter(amounts.clone().map(transfer)).to_string();
        let outcomes = request(address, "POST /commands", &body).unwrap_or_default();
        for (at, amount) in amounts.enumerate() {
            match outcomes[at].as_str() {
                Some("done") => self.done.push(amount),
                Some("unknown") | None => drop(self.unknown.insert(amount)),
                Some(other) => assert!(other.starts_with("failed"), "transfer of {amount}: {other}"),
            }
        }
        self.done.len() - before == BATCH as usize
    }

    fn send_until_done(&mut self, address: &str) {
        until("a batch is done", || self.send(address).then_some(()));
    }

    /// Makes one more batch of transfers, and checks the tables of each node once they contain it.
    fn check(&mut self, cluster: &Cluster, ids: &[u64]) {
        self.send_until_done(&cluster.addresses[&ids[0]]);
        for &id in ids {
            cluster.wait_until_serving(id);
            let db = read_only(cluster, id);
            let (amounts, balances) = until("the node has the last transfer", || {
                let view = db.unchecked_transaction().expect("a transaction");
                let amounts = column(&view, "SELECT amount FROM transfers ORDER BY id");
                let balances = column(&view, "SELECT balance FROM accounts ORDER BY name");
                amounts.contains(&self.sent).then_some((amounts, balances))
            });
            let distinct = BTreeSet::from_iter(&amounts);
            let sum = amounts.iter().sum::<u64>();
            assert_eq!(
                distinct.len(),
                amounts.len(),
                "node {id} applied a transfer twice"
            );
            let known = amounts.iter().filter(|amount| !self.unknown.contains(amount));
            assert!(
                known.eq(&self.done),
                "node {id} does not have the acknowledged transfers in order"
            );
            assert_eq!(balances, [CAPITAL - sum, sum], "the balances on node {id}");
        }
    }
}

fn read_only(cluster: &Cluster, id: u64) -> Connection {
    let path = cluster.file(&format!("bank-{id}.db"));
    Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY).expect("the database opens")
}

fn column(db: &Connection, sql: &str) -> Vec<u64> {
    let mut select = db.prepare(sql).expect("valid SQL");
    let rows = select.query_map([], |row| row.get(0));
    rows.and_then(Iterator::collect).expect("a column of numbers")
}

fn back_up(cluster: &Cluster, id: u64, name: &str) {
    let copy = cluster.file(&format!("{name}-{id}.db"));
    let copied = read_only(cluster, id).execute("VACUUM INTO ?", [copy.to_str()]);
    copied.expect("the database is copied");
}

/// Replaces the database of the stopped node `id` with the backup `name`.
fn put_back(cluster: &Cluster, id: u64, name: &str) {
    for suffix in ["wal", "shm"] {
        fs::remove_file(cluster.file(&format!("bank-{id}.db-{suffix}"))).ok();
    }
    let [from, to] = [name, "bank"].map(|name| cluster.file(&format!("{name}-{id}.db")));
    fs::copy(from, to).expect("the backup exists");
}

fn open_accounts(cluster: &Cluster) {
    let open = |name, balance| json!({"open": {"name": name, "balance": balance}});
    let commands = json!([open("ann", CAPITAL), open("bob", 0)]).to_string();
    until("the accounts exist", || {
        cluster.ok(1, "POST /commands", &commands);
        (cluster.ok(1, "GET /balances", "") == json!({"ann": CAPITAL, "bob": 0})).then_some(())
    });
}

/// Runs `fault` while the client sends batches to node `id`, from before the fault until after it.
fn under_load(cluster: &mut Cluster, client: &mut Client, id: u64, fault: impl FnOnce(&mut Cluster)) {
    let address = cluster.addresses[&id].clone();
    client.send_until_done(&address);
    std::thread::scope(|scope| {
        // The load ends when the receiver is dropped, which also happens if `fault` panics.
        let (sender, batches) = mpsc::channel();
        scope.spawn(move || {
            while sender.send(()).is_ok() {
                client.send_until_done(&address);
            }
        });
        assert_eq!(batches.iter().take(3).count(), 3);
        fault(cluster);
    });
}

#[test]
fn each_transfer_applies_once_despite_kills_a_power_loss_and_a_snapshot() {
    let mut cluster = Cluster::new(PROGRAM);
    let mut client = Client::default();
    FOUNDERS.into_iter().for_each(|id| cluster.start_founder(id));
    open_accounts(&cluster);

    // After a kill, the database is ahead of the checkpoint, so the node must skip commands.
    for _ in 0..3 {
        let leader = cluster.leader();
        under_load(&mut cluster, &mut client, leader % 3 + 1, |cluster| {
            cluster.kill(leader)
        });
        cluster.start_founder(leader);
        client.check(&cluster, &FOUNDERS);
    }

    // A power loss takes each database back to its last sync, so the nodes must apply commands again.
    for id in FOUNDERS {
        cluster.ok(id, "POST /compact", "");
        back_up(&cluster, id, "synced");
    }
    client.check(&cluster, &FOUNDERS);
    cluster.kill_all();
    for id in FOUNDERS {
        put_back(&cluster, id, "synced");
        cluster.start_founder(id);
    }
    client.check(&cluster, &FOUNDERS);

    // The logs no longer have the first transfers, so node 4 can only get them in a snapshot.
    cluster.start(4, &[1], &[]);
    cluster.ok(4, "GET /members", "");
    under_load(&mut cluster, &mut client, 2, |cluster| {
        cluster.ok(1, "PUT /members/4", "");
    });
    cluster.kill(4);
    cluster.start(4, &[], &[]);
    client.check(&cluster, &[1, 2, 3, 4]);

    // After another checkpoint, the log cannot repair the old backup.
    cluster.ok(1, "POST /compact", "");
    back_up(&cluster, 1, "latest");
    cluster.kill(1);
    put_back(&cluster, 1, "synced");
    cluster.start_founder(1);
    cluster.fails(1, "restore its latest version, or replace this node");
    put_back(&cluster, 1, "latest");
    cluster.start_founder(1);
    client.check(&cluster, &[2, 1]);
}

#[test]
fn a_group_is_founded_from_an_existing_database_and_stops_if_it_breaks() {
    let mut cluster = Cluster::new(PROGRAM);
    let execute = |cluster: &Cluster, id: u64, sql| {
        let db = Connection::open(cluster.file(&format!("bank-{id}.db"))).unwrap();
        db.execute_batch(sql).unwrap();
    };
    cluster.start(1, &[], &[]);
    cluster.wait_until_serving(1);
    cluster.kill(1);
    execute(
        &cluster,
        1,
        "INSERT INTO accounts VALUES ('ann', 5); UPDATE progress SET applied = 7",
    );
    cluster.start(1, &[], &["--found"]);
    cluster.fails(1, "set that index to 0");
    execute(&cluster, 1, "UPDATE progress SET applied = 0");
    cluster.start(1, &[], &["--found"]);
    cluster.start(2, &[1], &[]);
    cluster.ok(1, "PUT /members/2", "");
    assert_eq!(
        column(&read_only(&cluster, 2), "SELECT balance FROM accounts"),
        [5]
    );

    // A refusal is an answer, and changes nothing.
    let transfer = |to, amount| json!({"transfer": {"from": "ann", "to": to, "amount": amount}});
    let open = json!({"open": {"name": "ann", "balance": 9}});
    let commands = json!([open, transfer("bob", 1), transfer("ann", 6)]).to_string();
    let refusals = json!([
        "refused: the account ann already exists",
        "refused: there is no account bob",
        "refused: there is no account ann with at least 6",
    ]);
    until("all commands are refused", || {
        (cluster.ok(2, "POST /commands", &commands) == refusals).then_some(())
    });
    assert_eq!(cluster.ok(2, "GET /balances", ""), json!({"ann": 5}));

    // A removed member deletes its tables' rows.
    cluster.ok(1, "DELETE /members/2", "");
    let removed = read_only(&cluster, 2);
    until("node 2 has no accounts", || {
        column(&removed, "SELECT balance FROM accounts")
            .is_empty()
            .then_some(())
    });

    // An error of the database stops the node, and the program reports it.
    execute(&cluster, 1, "DROP TABLE transfers");
    request(
        &cluster.addresses[&1],
        "POST /commands",
        &json!([transfer("ann", 1)]).to_string(),
    );
    cluster.fails(1, "no such table: transfers");
}
