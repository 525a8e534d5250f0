//! A node that belongs to no cluster yet: it joins one where it was told to, or begins one when somebody says `flotilla init`, as
//! in CockroachDB. It never begins one by itself. Meanwhile it answers on its ports, and says what it waits for.
//!
//! Nodes that name each other in `--join` first elect one founder (`cluster/founder.rs`).
//!
//! To begin a cluster is one durable write of `cluster.json` here; the cluster's id is that of the CA. A node that lost its disk
//! waits in the same way, but the nodes that know it call it, and then `init` is refused. If `init` came before the first of them
//! called, the new cluster is given up: the node ends when it hears of them (`ranges/meta_sync.rs`).

use crate::cluster::cluster_file::{ClusterFile, Founding};
use crate::cluster::founder::{Election, Obstacle};
use crate::cluster::join::{self, Joins, Newcomer, Reception};
use crate::cluster::messages::Question;
use crate::exit::{Code, Failure};
use crate::gateway::http::{self, Pages};
use crate::gateway::page::Page;
use crate::options::NodeOptions;
use crate::start::plan::Plan;
use crate::start::ports::{self, transport_failure};
use crate::start::runtime::Runtime;
use crate::telemetry::checks::{Check, Health, Kind};
use crate::telemetry::metrics::Metrics;
use bytes::Bytes;
use flotilla_client::protocol::{Call, Reason, Rejection, Request, Response, Version};
use multiraft::{NoBulk, NodeId};
use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use transport_quic::{CallSink, Client, ClientSink, Config, FrameSink, Gate, Reply, Sinks, Transport};

/// How often to look whether it belongs to a cluster now.
const LOOK: Duration = Duration::from_millis(20);
/// How long whoever said `init` may take to hear the answer.
const GOODBYE: Duration = Duration::from_secs(1);
/// The pause between two rounds of the election of a founder.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// The part of the timeout of `init` that is left for the answer to reach the client.
const ANSWER_MARGIN: Duration = Duration::from_millis(500);
/// What the log, `/readyz` and clients are told.
const WHAT_TO_DO: &str = "this node belongs to no cluster yet: `flotilla init` begins one here, --join HOST:PORT (of a node that \
                          belongs to one) joins one";
/// Nodes that know this one call at least this often, so what one said is true for twice that time.
const CALLS: Duration = Duration::from_secs(5);

/// Waits so long, or until the process is to end: then true.
pub(crate) type WaitForSignal<'a> = &'a dyn Fn(Duration) -> bool;

/// Returns when the cluster file says durably that the node belongs to a cluster; false: the process is to end.
pub(crate) fn wait(
    plan: &Plan,
    metrics: &Arc<Metrics>,
    cluster_file: &Arc<ClusterFile>,
    newcomer: Newcomer,
    patience: WaitForSignal<'_>,
) -> Result<bool, Failure> {
    let options = &plan.options;
    tracing::info!(node = options.node_id.0, join = ?options.join, "this node belongs to no cluster yet");
    let callers = Arc::new(Callers::default());
    let own = Runtime::start(&format!("waiting-{}", options.node_id.0))?;
    let runtime = own.handle();
    let joins = Joins::of(options)?;
    let transport = listen(plan, cluster_file, joins.clone(), &callers, runtime)?;
    serve(plan, metrics, &callers, runtime)?;
    let (refuse, refused) = channel();
    let (lost, give_up) = (ports::lost(&transport), refuse.clone());
    runtime.spawn(async move { drop(give_up.send(lost.await)) });
    if !options.join.is_empty() {
        let cluster_file = cluster_file.clone();
        runtime.spawn(async move {
            if let Err(failure) = join::join(&joins, &cluster_file, &newcomer).await {
                let _ = refuse.send(failure); // nobody waits any more: the process ends
            }
        });
    }
    let mut advice = Advice::new(options);
    let outcome = loop {
        advice.give(&callers);
        if cluster_file.belongs() {
            break Ok(true);
        } else if let Ok(failure) = refused.try_recv() {
            break Err(failure);
        } else if patience(LOOK) {
            break Ok(false);
        }
    };
    let since = Instant::now();
    while transport.stats().clients > 0 && since.elapsed() < GOODBYE {
        std::thread::sleep(LOOK); // pace: whoever said `init` hangs up when it has the answer
    }
    runtime.block_on(transport.shutdown());
    drop(transport);
    own.stop(GOODBYE);
    outcome
}

/// Fails if a node that does not join through `--join` advertises a new address at which another node answers.
pub(crate) fn check_new_address(options: &NodeOptions, cluster_file: &ClusterFile) -> Result<(), Failure> {
    let mut known = cluster_file.nodes();
    if known.is_empty() {
        known.extend(options.initial_cluster.iter().cloned());
    }
    if known
        .get(&options.node_id)
        .is_none_or(|known| *known == options.advertise)
    {
        return Ok(());
    }
    let runtime = Runtime::start(&format!("checking-{}", options.node_id.0))?;
    let checked = runtime.handle().block_on(Joins::of(options)?.check_new_address());
    runtime.stop(GOODBYE);
    checked
}

/// Nodes of the cluster that this one's certificate is for, which call it by its id. They know it, so it has lost its disk, or
/// never had it: a cluster begun here would be a second one with the same id.
#[derive(Default)]
struct Callers(Mutex<Option<(NodeId, Instant)>>);

impl Callers {
    /// What to do instead of beginning a cluster, if one called lately.
    fn objection(&self) -> Option<String> {
        let last = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (node, _) = last.filter(|(_, at)| at.elapsed() < 2 * CALLS)?;
        Some(format!(
            "the data directory of this node is empty, but node {} belongs to a cluster that knows this node with data. \
             No second cluster is founded here. Check that `data_dir` is the right path and that its disk is mounted. If the \
             data is lost, start a new node instead, with a certificate for an unused ID and --join HOST:PORT of a node of \
             that cluster (docs/operations.md)",
            node.0
        ))
    }

    /// What `/readyz` and clients are told.
    fn what_to_do(&self) -> String {
        self.objection().unwrap_or_else(|| WHAT_TO_DO.to_owned())
    }
}

impl Gate for Callers {
    fn unknown(&self, node: NodeId) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((node, Instant::now()));
    }

    fn admit(&self, node: NodeId, _incarnation: u64, _introduction: &[u8]) -> Result<(), String> {
        Err(format!("no node is known here, not node {} either", node.0))
    }
}

/// What the log says, once: to begin a cluster only when nobody who knows this node has called for a while.
struct Advice {
    node: NodeId,
    since: Instant,
    /// It joins a cluster by itself, or was given its advice.
    is_over: bool,
}

impl Advice {
    fn new(options: &NodeOptions) -> Advice {
        Advice {
            node: options.node_id,
            since: Instant::now(),
            is_over: options.join.iter().any(|at| *at != options.advertise),
        }
    }

    fn give(&mut self, callers: &Callers) {
        let objection = callers.objection();
        if !self.is_over && (objection.is_some() || self.since.elapsed() >= CALLS) {
            self.is_over = true;
            tracing::warn!(
                node = self.node.0,
                "{}",
                objection.unwrap_or_else(|| WHAT_TO_DO.to_owned())
            );
        }
    }
}

/// Takes clients, and nobody else.
fn listen(
    plan: &Plan,
    cluster_file: &Arc<ClusterFile>,
    joins: Joins,
    callers: &Arc<Callers>,
    runtime: &Handle,
) -> Result<Arc<Transport>, Failure> {
    let door = Arc::new(ClientHandler {
        beginner: Arc::new(Beginner {
            founding: Founding::of(&plan.options),
            cluster_file: cluster_file.clone(),
            joins,
            callers: callers.clone(),
            election: Election::new(plan.options.node_id),
            campaigning: tokio::sync::Mutex::default(),
        }),
        runtime: runtime.clone(),
    });
    let sinks = Sinks {
        frames: door.clone(),
        calls: door.clone(),
        clients: door,
        bulk: Arc::new(NoBulk),
        gate: callers.clone(),
    };
    let config = Config {
        credentials: plan.credentials.clone(),
        incarnation: 0,
        listen: plan.options.listen.quic,
        peers: BTreeMap::new(),
        secret: crate::start::sinks::secret(&plan.options.data_dir)?,
        introduction: Vec::new(),
        options: transport_quic::Options::default(),
    };
    Transport::start(config, runtime, sinks).map_err(transport_failure)
}

/// Answers clients until there is a cluster. Other nodes do not know this one.
struct ClientHandler {
    beginner: Arc<Beginner>,
    runtime: Handle,
}

/// Begins a cluster when somebody says so.
struct Beginner {
    founding: Founding,
    cluster_file: Arc<ClusterFile>,
    joins: Joins,
    callers: Arc<Callers>,
    election: Election,
    /// Held while this node runs rounds of the election.
    campaigning: tokio::sync::Mutex<()>,
}

impl Beginner {
    /// Founds a cluster, unless this node joins one within `timeout` or belonged to one before.
    async fn begin(&self, timeout: Duration) -> Response<'static> {
        let has_joined = async {
            while !self.cluster_file.belongs() {
                tokio::time::sleep(LOOK).await; // pace: another task joins
            }
        };
        let founded = tokio::select! {
            biased;
            () = has_joined => Ok(false),
            founded = self.campaign(timeout) => founded.map(|()| true),
        };
        founded.map_or_else(
            |why| Response::Rejected(Rejection::BadRequest(why)),
            Response::Founded,
        )
    }

    /// Runs rounds of the election until this node has founded a cluster. The error is the last reason why it has not.
    async fn campaign(&self, timeout: Duration) -> Result<(), String> {
        let deadline = Instant::now() + timeout.saturating_sub(ANSWER_MARGIN);
        if let Some(why) = self.callers.objection().filter(|_| self.joins.is_empty()) {
            return Err(why);
        }
        let _campaigning = self.campaigning.lock().await;
        let mut outcome = self.round().await;
        while let Err(obstacle) = &outcome
            && !matches!(obstacle, Obstacle::Unwritten(_))
        {
            let again = async {
                tokio::time::sleep(ROUND_PAUSE).await; // pace: between two rounds
                self.round().await
            };
            match tokio::time::timeout_at(deadline.into(), again).await {
                Ok(next) => outcome = next,
                Err(_) => break,
            }
        }
        outcome.map_err(|obstacle| obstacle.to_string())
    }

    /// Runs one round if this node is a candidate whose `init` has ended, because another node waits for it.
    async fn resume(self: Arc<Self>) {
        if let Ok(_campaigning) = self.campaigning.try_lock()
            && self.election.is_candidate()
            && let Err(obstacle) = self.round().await
        {
            tracing::debug!(%obstacle, "no cluster is founded yet");
        }
    }

    async fn round(&self) -> Result<(), Obstacle> {
        if let Some(why) = self.callers.objection() {
            return Err(Obstacle::Known(why));
        }
        self.election
            .round(&self.joins, &self.cluster_file, &self.founding)
            .await
    }
}

impl FrameSink for ClientHandler {
    fn deliver(&self, _from: NodeId, _frame: Bytes) {}
}

impl CallSink for ClientHandler {
    fn call(&self, _from: NodeId, _payload: Bytes, reply: Reply) {
        reply.send(Bytes::new());
    }
}

impl ClientSink for ClientHandler {
    fn call(&self, _client: &Arc<Client>, payload: Bytes, reply: Reply) {
        let later = Reception::Later(
            "it belongs to no cluster itself yet; `flotilla init` begins one there".to_owned(),
        )
        .encode();
        let version = Version::of(&payload);
        let response = match Call::read(&payload).map(|call| (call.request, call.timeout_ms)) {
            Ok((Request::Ping, _)) => Response::Done,
            Ok((Request::Join { .. }, _)) => Response::Received(later.to_vec()),
            Ok((Request::Inquire { question }, _)) => match self.beginner.election.answer(question.0) {
                // A node that has just joined must not vote. The caller takes the dropped request for silence.
                _ if self.beginner.cluster_file.belongs() => return,
                Some((question, vote)) => {
                    if question != Question::Identify {
                        self.runtime.spawn(self.beginner.clone().resume());
                    }
                    Response::Inquired(vote)
                }
                None => Response::Rejected(Rejection::Refused(Reason::NoCluster)),
            },
            Ok((Request::Init, timeout_ms)) => {
                let (beginner, timeout) = (self.beginner.clone(), Duration::from_millis(timeout_ms.into()));
                self.runtime
                    .spawn(async move { reply.send(beginner.begin(timeout).await.encode_in(version)) });
                return;
            }
            Ok(_) => Response::Rejected(Rejection::Refused(Reason::NoCluster)),
            Err(why) => Response::Rejected(Rejection::BadRequest(why.to_string())),
        };
        reply.send(response.encode_in(version));
    }
}

/// HTTP and Redis clients hear what the node waits for. The real gateways take the same sockets later.
fn serve(
    plan: &Plan,
    metrics: &Arc<Metrics>,
    callers: &Arc<Callers>,
    runtime: &Handle,
) -> Result<(), Failure> {
    let _entered = runtime.enter();
    let again = |listener: &TcpListener| {
        let again = listener.try_clone().and_then(tokio::net::TcpListener::from_std);
        again.map_err(|error: io::Error| Failure::new(Code::Port, format!("cannot serve: {error}")))
    };
    let asked = callers.clone();
    let check = Check {
        kind: Kind::Ready,
        name: "cluster",
        ask: Box::new(move || Err(asked.what_to_do())),
    };
    let pages = Pages {
        health: Arc::new(Health::new(metrics.clone(), vec![check])),
        metrics: metrics.clone(),
        refresh: Arc::new(|| ()),
        page: Page {
            access: plan.options.page,
            source: None,
        },
    };
    let http = again(&plan.listeners.http)?;
    runtime.spawn(http::serve(http, pages, std::future::pending()));
    let resp = again(&plan.listeners.resp)?;
    let callers = callers.clone();
    runtime.spawn(async move {
        loop {
            let Ok((stream, _)) = resp.accept().await else {
                tokio::time::sleep(LOOK).await; // pace: who called has left, or descriptors are short for a moment
                continue;
            };
            let why = callers.what_to_do();
            // Whoever does not listen does not want to know.
            tokio::spawn(async move { tokio::time::timeout(GOODBYE, turn_away(stream, &why)).await });
        }
    });
    Ok(())
}

/// Answers the first command, and reads what else comes: closing earlier could take the answer back.
async fn turn_away(mut stream: TcpStream, why: &str) -> io::Result<()> {
    let mut commands = [0; 1024];
    if stream.read(&mut commands).await? == 0 {
        return Ok(()); // it asked nothing
    }
    stream
        .write_all(format!("-CLUSTERDOWN {why}\r\n").as_bytes())
        .await?;
    stream.shutdown().await?;
    while stream.read(&mut commands).await? > 0 {}
    Ok(())
}
