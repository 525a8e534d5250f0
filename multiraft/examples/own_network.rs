//! An example of a custom network, over which three nodes in one process replicate a counter by TCP.
//!
//! It implements only what `RaftNetwork` requires. Frames arrive whole, unchanged and in order, or not at
//! all, and `send` never blocks. There is no authentication or encryption. A real network must authenticate
//! its peers.
//!
//! Run it with `cargo run -p multiraft --example own_network`.

use bytes::Bytes;
use multiraft::host::{Failure, Host, Intake, Raft, WorkerParts};
use multiraft::limits::FRAME_BYTES_MAX;
use multiraft::testing::{MemDisk, SyncMode, Tally};
use multiraft::{
    Birth, Control, EntryId, Frame, GroupId, InboxLimits, Lane, Membership, NodeId, Outgoing, RaftNetwork,
    ReplicaId, RoleKind, WorkerOptions,
};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

const GROUP: GroupId = GroupId(1);
const NODES: u64 = 3;

/// The maximum number of frames queued for one peer. Further frames are dropped, and Raft resends what is
/// still needed.
const QUEUE_FRAMES_MAX: usize = 256;

/// A callback that receives a frame and its sender. It returns `false` if the frame cannot be decoded.
type Receive = Arc<dyn Fn(NodeId, Bytes) -> bool + Send + Sync>;

/// A callback that reports that frames with entries for the given node were dropped.
type Lost = Arc<dyn Fn(NodeId) + Send + Sync>;

/// One node's outgoing links, with a queue and a thread for each peer.
///
/// Both lanes share the queue, so control frames wait behind entries. A production network should give them
/// their own stream.
struct TcpLinks {
    queues: BTreeMap<NodeId, SyncSender<Frame>>,
    lost: Lost,
}

impl TcpLinks {
    fn new(node: NodeId, peers: &BTreeMap<NodeId, SocketAddr>, lost: Lost) -> TcpLinks {
        let queue = |(peer, address): (&NodeId, &SocketAddr)| {
            let (sender, frames) = sync_channel(QUEUE_FRAMES_MAX);
            let address = *address;
            thread::spawn(move || send_all(node, address, &frames));
            (*peer, sender)
        };
        let others = peers.iter().filter(|(peer, _)| **peer != node);
        TcpLinks {
            queues: others.map(queue).collect(),
            lost,
        }
    }
}

impl RaftNetwork for TcpLinks {
    fn send(&self, outgoing: Outgoing) {
        let Some(queue) = self.queues.get(&outgoing.to) else {
            return; // `RaftNetwork` allows dropping a frame for an unknown node.
        };
        if queue.try_send(outgoing.frame).is_err() && outgoing.lane == Lane::Entries {
            // Report the dropped entries, so that the leader probes the peer before it sends more.
            (self.lost)(outgoing.to);
        }
    }
}

/// Sends queued frames to `peer` until the queue is dropped. If the connection fails, that frame is lost and
/// the next one reconnects.
fn send_all(node: NodeId, peer: SocketAddr, frames: &Receiver<Frame>) {
    let mut link = None;
    for frame in frames {
        let open = link.take().map_or_else(|| dial(node, peer), Ok);
        link = open
            .and_then(|mut stream| send_one(&mut stream, &frame).map(|()| stream))
            .ok();
    }
}

/// Connects to `peer` and sends this node's ID, with which every connection begins.
fn dial(node: NodeId, peer: SocketAddr) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(peer)?;
    stream.set_nodelay(true)?;
    stream.write_all(&node.0.to_le_bytes())?;
    Ok(stream)
}

/// Writes one frame as its length followed by its bytes.
fn send_one(stream: &mut TcpStream, frame: &Frame) -> io::Result<()> {
    let length = u32::try_from(frame.len()).expect("frames are bounded");
    stream.write_all(&length.to_le_bytes())?;
    frame.chunks.iter().try_for_each(|chunk| stream.write_all(chunk))
}

/// Accepts connections in the background until the process exits, and spawns a thread for each.
fn listen(listener: TcpListener, receive: Receive) {
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let receive = Arc::clone(&receive);
            thread::spawn(move || receive_all(stream, &receive));
        }
    });
}

/// Reads frames until the connection fails or the peer sends invalid data.
fn receive_all(mut stream: TcpStream, receive: &Receive) -> io::Result<()> {
    let from = NodeId(u64::from_le_bytes(read_array(&mut stream)?));
    loop {
        let length = u32::from_le_bytes(read_array(&mut stream)?) as usize;
        if length > FRAME_BYTES_MAX {
            // Reject an oversized frame before a buffer is allocated for it.
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut frame = vec![0; length];
        stream.read_exact(&mut frame)?;
        if !receive(from, Bytes::from(frame)) {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
}

fn read_array<const N: usize>(stream: &mut TcpStream) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Binds a listener for each node before any node dials. Returns the listeners and their addresses.
fn listeners() -> io::Result<(Vec<TcpListener>, BTreeMap<NodeId, SocketAddr>)> {
    let listeners: Vec<TcpListener> = (0..NODES)
        .map(|_| TcpListener::bind(("127.0.0.1", 0)))
        .collect::<io::Result<_>>()?;
    let addresses = listeners.iter().map(TcpListener::local_addr);
    let addresses = (1..).map(NodeId).zip(addresses);
    let addresses = addresses
        .map(|(node, address)| Ok((node, address?)))
        .collect::<io::Result<_>>()?;
    Ok((listeners, addresses))
}

/// Starts one node. Its listener delivers incoming frames to the worker through an `Intake`, and the worker
/// sends through `TcpLinks`.
fn start(node: NodeId, listener: TcpListener, peers: &BTreeMap<NodeId, SocketAddr>) -> Host {
    let intake = Intake::new(1, InboxLimits::default());
    let way_in = intake.clone();
    let lost: Lost = Arc::new(move |peer| way_in.unreachable(peer));
    let links = Arc::new(TcpLinks::new(node, peers, lost));
    let way_in = intake.clone();
    listen(
        listener,
        Arc::new(move |from, frame| way_in.deliver(from, &frame).is_ok()),
    );
    let disk = MemDisk::new(SyncMode::AtOnce);
    disk.start(vec![intake.sink(0, links.clone())]);
    intake.order(Control::Create(Box::new(Birth {
        group: GROUP,
        replica: ReplicaId(node.0),
        membership: Membership::of_voters((1..=NODES).map(|node| (ReplicaId(node), NodeId(node)))),
        base: EntryId::ZERO,
        split: None,
        descriptor: Bytes::new(),
    })));
    let parts = WorkerParts {
        storage: disk.storage(0),
        machine: Tally::new(disk.clone()),
        restored: disk.restore(),
    };
    let options = WorkerOptions {
        seed: node.0,
        ..WorkerOptions::default()
    };
    Host::start(intake, links, vec![parts], &options, Arc::new(()))
}

/// Makes the first node the leader, adds 1 to the counter 42 times, and returns the sum.
async fn count(rafts: &[Raft]) -> Result<u64, Failure> {
    rafts[0].campaign();
    let mut metrics = rafts[0].metrics();
    let leads = metrics.wait_for(|status| {
        status
            .as_ref()
            .is_some_and(|status| status.role == RoleKind::Leader)
    });
    leads.await.expect("the host runs");
    for _ in 0..42 {
        rafts[0].write(Tally::add(1)).await?;
    }
    Ok(Tally::number(&rafts[0].read(Bytes::new()).await?))
}

fn run() -> u64 {
    let (listeners, peers) = listeners().expect("this machine has a loopback interface");
    let nodes = (1..).map(NodeId).zip(listeners);
    let hosts: Vec<Host> = nodes
        .map(|(node, listener)| start(node, listener, &peers))
        .collect();
    let rafts: Vec<Raft> = hosts.iter().map(|host| host.raft(GROUP)).collect();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime");
    let sum = runtime.block_on(count(&rafts)).expect("a quorum is up");
    hosts.into_iter().for_each(Host::stop);
    sum
}

fn main() {
    println!("three nodes counted to {} over TCP", run());
}

#[cfg(test)]
mod tests {
    //! Runs the example, and runs the network conformance suite against its TCP network.

    use super::*;
    use multiraft::bulk::BulkSink;
    use multiraft::testing::{NetworkHarness, network_suite};
    use std::sync::mpsc::{Sender, channel};
    use std::time::Duration;

    /// The time for which the harness waits for a frame before it concludes that no more will arrive.
    const SILENCE: Duration = Duration::from_secs(2);

    struct Pair {
        ends: Vec<TcpLinks>,
        arrived: Vec<Receiver<(NodeId, Bytes)>>,
    }

    fn pair() -> Pair {
        let (listeners, peers) = listeners().unwrap();
        let (senders, arrived): (Vec<Sender<_>>, Vec<_>) = (0..NODES).map(|_| channel()).unzip();
        for (listener, sender) in listeners.into_iter().zip(senders) {
            listen(
                listener,
                Arc::new(move |from, frame| sender.send((from, frame)).is_ok()),
            );
        }
        let end = |node| TcpLinks::new(NodeId(node), &peers, Arc::new(|_| {}));
        Pair {
            ends: vec![end(1), end(2)],
            arrived,
        }
    }

    impl NetworkHarness for Pair {
        type Network = TcpLinks;

        fn ends(&self) -> [(NodeId, &TcpLinks); 2] {
            [(NodeId(1), &self.ends[0]), (NodeId(2), &self.ends[1])]
        }

        fn receive(&mut self, node: NodeId) -> Option<(NodeId, Bytes)> {
            let place = usize::try_from(node.0 - 1).unwrap();
            self.arrived[place].recv_timeout(SILENCE).ok()
        }

        fn take_bulk(&mut self, _node: NodeId, _sink: Arc<dyn BulkSink>) {
            unreachable!("this network has no bulk streams, and the suite of frames asks for none");
        }
    }

    #[test]
    fn three_nodes_count_to_42_over_tcp() {
        assert_eq!(run(), 42);
    }

    #[test]
    fn the_network_keeps_the_contract() {
        network_suite(pair);
    }

    #[test]
    fn a_frame_longer_than_any_ends_the_connection() {
        let (mut listeners, peers) = listeners().unwrap();
        listen(
            listeners.remove(0),
            Arc::new(|_, _| panic!("nothing of it is delivered")),
        );
        let mut stream = dial(NodeId(2), peers[&NodeId(1)]).unwrap();
        stream.write_all(&u32::MAX.to_le_bytes()).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap_or(0), 0, "the other end closes");
    }
}
