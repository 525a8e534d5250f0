//! Tests the replies that Sentinel clients and cluster clients get from three gateways.

use super::{Rig, words};
use crate::testing::MemoryService;
use crate::{ClientReadiness, RespOptions, SentinelOptions};
use flotilla_router::service::Service;
use multiraft::NodeId;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::sync::watch;

/// The number of keys. The gateways of a test share none, so each one gets a copy.
const KEYS: usize = 100;

/// Three gateways, each with a session. The node with the index `i` has the ID `i + 1`.
struct Gateways {
    rigs: Vec<Rig>,
    readiness_senders: Vec<watch::Sender<ClientReadiness>>,
}

impl Gateways {
    /// Starts the gateways. The first `in_cluster_mode` of them accept cluster clients.
    async fn start(in_cluster_mode: u64) -> Gateways {
        let network = MemoryService::new(&[]);
        let mut gateways = Gateways {
            rigs: Vec::new(),
            readiness_senders: Vec::new(),
        };
        for id in 1..=3 {
            let (sender, readiness) = watch::channel(ClientReadiness::Ready);
            let sentinel = SentinelOptions {
                addresses: [Some(format!("node{id}:6380")), None],
                has_cluster_mode: id <= in_cluster_mode,
                ..SentinelOptions::default()
            };
            let options = RespOptions {
                readiness,
                sentinel,
                ..RespOptions::default()
            };
            let rig = Rig::over(Arc::new(network.peer(NodeId(id))), options);
            (0..KEYS).for_each(|key| rig.service.write(&format!("key{key}"), "1"));
            let node = rig.node.clone();
            tokio::spawn(async move { node.sentinel.maintain(&node.notifier, &node.directory).await });
            gateways.rigs.push(rig);
            gateways.readiness_senders.push(sender);
        }
        gateways.run_rounds().await;
        gateways
    }

    /// Lets the gateways exchange their reports and their decisions. Without heartbeats, they poll each other.
    async fn run_rounds(&mut self) {
        self.run_some_rounds(10).await;
    }

    async fn run_some_rounds(&mut self, count: usize) {
        for _ in 0..count {
            for rig in &self.rigs {
                rig.node.options.sentinel.peers.begin_round(&[]);
            }
            // The tasks of the rounds run first, and then the calls that they have spawned.
            for _ in 0..3 {
                tokio::task::yield_now().await;
            }
        }
    }

    async fn set_readiness(&mut self, node: usize, readiness: ClientReadiness) {
        self.readiness_senders[node].send_replace(readiness);
        self.run_rounds().await;
    }

    /// Returns the `words` of the reply of `node` to `command`.
    async fn ask(&mut self, node: usize, command: &str) -> String {
        let mut reply = self.rigs[node].send(&format!("{command}\n"));
        while reply.is_empty() {
            tokio::task::yield_now().await;
            reply = self.rigs[node].turn();
        }
        words(&reply)
    }

    async fn ask_all(&mut self, command: &str) -> [String; 3] {
        let first = self.ask(0, command).await;
        let second = self.ask(1, command).await;
        [first, second, self.ask(2, command).await]
    }

    /// Returns the indices of the master of cluster clients and of its replicas, according to `node`.
    async fn shard(&mut self, node: usize) -> Vec<usize> {
        let slots = self.ask(node, "CLUSTER SLOTS").await;
        let ids = slots.split(' ').filter_map(|word| word.strip_prefix("node"));
        ids.map(|id| id.parse::<usize>().unwrap() - 1).collect()
    }

    fn connect(&self, node: usize) -> Rig {
        let rig = &self.rigs[node];
        Rig::connect(rig.service.clone(), rig.node.clone(), Ipv4Addr::LOCALHOST, None)
    }
}

/// Returns a node's ID as the clients get it.
fn id(node: u64) -> String {
    format!("{node:040x}")
}

#[tokio::test]
async fn listed_replicas_report_that_role_until_they_get_a_service() {
    let mut gateways = Gateways::start(0).await;
    let address = gateways.ask(0, "SENTINEL GET-MASTER-ADDR-BY-NAME shop").await;
    let master = (0..3_usize)
        .find(|at| address.contains(&format!("node{}", at + 1)))
        .unwrap();
    assert_eq!(gateways.ask_all("ROLE").await, ["*3 $6 master :0 *0"; 3]);

    let replicas = gateways.ask(0, "SENTINEL REPLICAS shop").await;
    assert!(replicas.starts_with("*2 "), "{replicas}");
    let as_replica = format!("*5 $5 slave $5 node{} :6380 $9 connected :0", master + 1);
    for (node, role) in gateways.ask_all("ROLE").await.into_iter().enumerate() {
        assert_eq!(role == as_replica, node != master, "{role}");
        assert_eq!(
            replicas.contains(&format!("node{}:6380", node + 1)),
            node != master
        );
    }
    let replica = usize::from(master == 0);
    assert!(
        gateways
            .ask(replica, "INFO replication")
            .await
            .contains("role:master")
    );
    gateways.ask(replica, "CLIENT SETINFO lib-name ioredis").await;
    assert!(
        gateways
            .ask(replica, "INFO replication")
            .await
            .contains("role:slave")
    );

    let Rig {
        service,
        node,
        session,
        ..
    } = &gateways.rigs[replica];
    let client = Arc::new(crate::Client::new(8, session.address(), session.address()));
    node.clients().insert(client.id, client.clone());
    let mut listener = Rig::of_client(service.clone(), node.clone(), client, None);
    listener.send("CLIENT SETINFO lib-name jedis\nSUBSCRIBE +switch-master +sdown -sdown\n");
    gateways.set_readiness(master, ClientReadiness::Reserve).await;
    let messages = listener.turn();
    let old = format!("node{} 6380", master + 1);
    let new = format!("node{} 6380", replica + 1);
    assert!(messages.contains(&format!("\nshop {old} {new}\r")), "{messages}");
    assert!(gateways.ask(replica, "ROLE").await.contains("master"));
    gateways.set_readiness(master, ClientReadiness::Ready).await;
    let messages = listener.turn();
    assert!(messages.contains(&format!("{old} @ shop {new}\r")), "{messages}");
    assert!(!messages.contains("+switch-master"), "{messages}");
}

#[tokio::test]
async fn a_new_service_waits_for_the_nodes_that_are_still_starting() {
    let mut gateways = Gateways::start(0).await;
    gateways.readiness_senders[1].send_replace(ClientReadiness::Reserve);
    gateways.readiness_senders[2].send_replace(ClientReadiness::Reserve);
    gateways.run_some_rounds(3).await;
    let questions: Vec<String> = (0..20)
        .map(|number| format!("SENTINEL MASTER app{number}\n"))
        .collect();
    let mut replies = gateways.rigs[0].send(&questions.concat());
    gateways.run_some_rounds(1).await;
    replies += &gateways.rigs[0].turn();
    assert_eq!(replies, "");

    gateways.readiness_senders[1].send_replace(ClientReadiness::Ready);
    gateways.readiness_senders[2].send_replace(ClientReadiness::Ready);
    while replies.matches("quorum").count() < 20 {
        gateways.run_some_rounds(1).await;
        replies += &gateways.rigs[0].turn();
    }
    assert!(
        ["node1", "node2", "node3"]
            .iter()
            .all(|host| replies.contains(host)),
        "{replies}"
    );
}

#[tokio::test]
async fn all_nodes_describe_one_shard_whose_master_sentinel_names() {
    let mut gateways = Gateways::start(3).await;
    let shard = gateways.shard(0).await;
    let endpoint = |at: &usize| format!("*3 $5 node{} :6380 $40 {}", at + 1, id(*at as u64 + 1));
    let endpoints: Vec<String> = shard.iter().map(endpoint).collect();
    let slots = format!("*1 *5 :0 :16383 {}", endpoints.join(" "));
    assert_eq!(gateways.ask_all("CLUSTER SLOTS").await, [slots.as_str(); 3]);
    let named = gateways.ask(1, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").await;
    assert_eq!(named, format!("*2 $5 node{} $4 6380", shard[0] + 1));
    let shards = gateways.ask(0, "CLUSTER SHARDS").await;
    assert!(
        shards.starts_with("*1 *4 $5 slots *2 :0 :16383 $5 nodes *3 *14 $2 id"),
        "{shards}"
    );
    assert_eq!(gateways.ask(0, "CLUSTER KEYSLOT foo").await, ":12182");
    assert_eq!(gateways.ask_all("READONLY").await, ["+OK"; 3]);
    assert_eq!(gateways.ask_all("GET key1").await, ["$1 1"; 3]);
    assert!(
        gateways
            .ask(0, "INFO cluster")
            .await
            .contains("cluster_enabled:1")
    );

    let drained = shard[0];
    gateways.set_readiness(drained, ClientReadiness::Reserve).await;
    gateways.set_readiness(drained, ClientReadiness::Ready).await;
    let master = id(gateways.shard(drained).await[0] as u64 + 1);
    let nodes = gateways.ask(drained, "CLUSTER NODES").await;
    let own = format!("node{}:6380@0 myself,slave {master} 0 0 0 connected", drained + 1);
    assert!(nodes.contains(&own), "{nodes}");
    assert!(nodes.contains(" master - 0 0 0 connected 0-16383\n"), "{nodes}");
    let info = gateways.ask(1, "CLUSTER INFO").await;
    assert!(
        info.contains("state:ok") && info.contains("known_nodes:3 cluster_size:1"),
        "{info}"
    );
}

#[tokio::test]
async fn a_question_about_the_slots_waits_until_a_master_that_has_just_failed_is_replaced() {
    let mut gateways = Gateways::start(3).await;
    let shard = gateways.shard(0).await;
    gateways.run_rounds().await;
    let failed = &gateways.rigs[shard[0]].service;
    failed.listen(Box::new(|_, respond| respond(None)));

    // No round has passed since the failure, so the other gateways have not noticed it.
    let mut reply = gateways.rigs[shard[1]].send("CLUSTER SLOTS\n");
    while reply.is_empty() {
        gateways.run_rounds().await;
        reply = gateways.rigs[shard[1]].turn();
    }
    let is_listed = |at: usize| reply.contains(&format!("node{}", shard[at] + 1));
    assert_eq!([0, 1, 2].map(is_listed), [false, true, true], "{reply}");
}

#[tokio::test]
async fn every_node_lists_and_counts_all_keys_and_subscribers() {
    let mut gateways = Gateways::start(3).await;
    let mut subscriber = gateways.connect(0);
    subscriber.send("SUBSCRIBE foo\nSSUBSCRIBE foo\n");
    for _ in 0..2 {
        let master = gateways.shard(0).await[0];
        gateways.run_rounds().await;
        for command in ["KEYS *", "SCAN 0 COUNT 1000"] {
            let counts = gateways
                .ask_all(command)
                .await
                .map(|reply| reply.matches("key").count());
            assert_eq!(counts, [KEYS; 3], "{command}");
        }
        for (command, reply) in [
            ("DBSIZE", ":100"),
            ("PUBSUB NUMSUB foo", "*2 $3 foo :1"),
            ("PUBSUB SHARDNUMSUB foo", "*2 $3 foo :1"),
            ("PUBSUB SHARDCHANNELS", "*1 $3 foo"),
        ] {
            assert_eq!(gateways.ask_all(command).await, [reply; 3], "{command}");
        }
        gateways.set_readiness(master, ClientReadiness::Reserve).await;
    }
}

#[tokio::test]
async fn only_a_write_that_follows_readonly_is_redirected_to_the_master() {
    let mut gateways = Gateways::start(3).await;
    let shard = gateways.shard(0).await;
    gateways.run_rounds().await;
    assert_eq!(gateways.ask_all("SET foo 1").await, ["+OK"; 3]);
    gateways.ask_all("READONLY").await;
    assert_eq!(gateways.ask_all("GET foo").await, ["$1 1"; 3]);
    assert_eq!(gateways.ask(shard[0], "SET foo 2").await, "+OK");
    let moved = format!("-MOVED 12182 node{}:6380", shard[0] + 1);
    assert_eq!(gateways.ask(shard[1], "SET foo 2").await, moved);
    let transaction = gateways.ask(shard[1], "MULTI\nSET foo 2\nEXEC").await;
    assert!(
        transaction.starts_with(&format!("+OK {moved} -EXECABORT")),
        "{transaction}"
    );
    gateways.ask(shard[0], "CLIENT SETINFO lib-name ioredis").await;
    assert_eq!(gateways.ask(shard[0], "SET foo 2").await, moved);
    gateways.ask_all("READWRITE").await;
    assert_eq!(gateways.ask_all("SET foo 2").await, ["+OK"; 3]);
}

#[tokio::test]
async fn cluster_clients_get_no_shard_before_all_nodes_have_the_option() {
    let mut gateways = Gateways::start(2).await;
    let replies = gateways.ask_all("CLUSTER SLOTS").await;
    assert!(
        replies[0].starts_with("-LOADING node 3 does not accept"),
        "{replies:?}"
    );
    assert_eq!(replies[2], "-ERR This instance has cluster support disabled");
}

#[tokio::test]
async fn a_node_that_is_cut_off_redirects_the_clients_that_would_return() {
    let mut gateways = Gateways::start(3).await;
    gateways.ask(0, "CLUSTER SLOTS").await;
    // The other gateways no longer respond to polls.
    for rig in &gateways.rigs[1..] {
        rig.service.listen(Box::new(|_, respond| respond(None)));
    }
    gateways
        .set_readiness(0, ClientReadiness::CutOff("no leader".to_owned()))
        .await;
    assert!(
        gateways
            .ask(0, "CLUSTER SLOTS")
            .await
            .starts_with("-LOADING this node is cut off")
    );
    assert!(
        gateways
            .ask(0, "CLUSTER INFO")
            .await
            .contains("cluster_state:fail")
    );
    let question = "SENTINEL GET-MASTER-ADDR-BY-NAME shop";
    assert_eq!(gateways.ask(0, question).await, "*-1", "redis-rb 4 needs null");
    gateways.ask(0, "CLIENT SETINFO lib-name ioredis").await;
    assert!(gateways.ask(0, question).await.starts_with("-LOADING"));
    for (library, reply) in [("node-redis", "+OK -MOVED 12182 node2:6380"), ("redis-py", "+OK")] {
        let mut rig = gateways.connect(0);
        let commands = format!("CLIENT SETINFO lib-name {library}\nGET foo\n");
        assert_eq!(words(&rig.send(&commands)), reply);
        assert!(rig.session.is_finished());
    }
}
