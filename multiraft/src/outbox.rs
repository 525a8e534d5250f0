//! Combines the messages of all groups into one frame per node and lane.

use crate::failure_detector::NodeHeartbeat;
use crate::limits::FRAME_BYTES_SOFT;
use crate::network::{Frame, Lane, Outgoing};
use crate::types::{GroupId, NodeId, ReplicaId};
use crate::wire::commits::commit_frames;
use crate::wire::{Contents, FrameEncoder, GroupMessage, Notice, lane_of, node_heartbeat_frame};
use raft_core::Envelope;

/// The outgoing frames that are being filled, and those that are already full.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// The frames that are being filled, sorted by receiver and lane. A vector suffices because there are
    /// few.
    open: Vec<OpenFrame>,
    full: Vec<Outgoing>,
    is_short: bool,
    /// Whether the network is in-process, so that messages are not encoded.
    is_in_process: bool,
}

#[derive(Debug)]
struct OpenFrame {
    to: NodeId,
    lane: Lane,
    encoder: FrameEncoder,
    /// The unencoded messages, which are used instead of `encoder` on an in-process network.
    contents: Contents,
    /// The number of messages in the previous frame. The next frame reserves this capacity, because it will
    /// have about as many.
    usual: usize,
}

impl Outbox {
    pub(crate) fn new(is_in_process: bool) -> Outbox {
        Outbox {
            is_in_process,
            ..Outbox::default()
        }
    }

    /// Adds the messages of one group. Returns how many were dropped because `node_of` does not know their
    /// receiver.
    pub(crate) fn fold(
        &mut self,
        group: GroupId,
        messages: Vec<Envelope>,
        node_of: impl Fn(ReplicaId) -> Option<NodeId>,
    ) -> u64 {
        let mut unroutable = 0;
        for envelope in messages {
            match node_of(envelope.to) {
                Some(node) => self.push(node, GroupMessage { group, envelope }),
                None => unroutable += 1,
            }
        }
        unroutable
    }

    /// Adds a notice for node `to`.
    pub(crate) fn notify(&mut self, to: NodeId, notice: &Notice) {
        let place = self.open(to, Lane::Control);
        let open = &mut self.open[place];
        if self.is_in_process {
            open.contents.notices.push(notice.clone());
        } else {
            open.encoder.push_notice(notice);
        }
        self.close_full(place);
    }

    /// Adds a node heartbeat for node `to`, in a frame of its own.
    pub(crate) fn heartbeat(&mut self, to: NodeId, heartbeat: NodeHeartbeat) {
        let contents = Contents {
            heartbeat: Some(Box::new(heartbeat)),
            ..Contents::default()
        };
        let chunks = Vec::new();
        let frame = if self.is_in_process {
            Frame { chunks, contents }
        } else {
            node_heartbeat_frame(heartbeat)
        };
        let lane = Lane::Control;
        self.full.push(Outgoing { to, lane, frame });
    }

    /// Adds a list of commit reports for node `to`.
    pub(crate) fn commits(&mut self, to: NodeId, reports: &[GroupMessage]) {
        if self.is_in_process {
            return reports.iter().for_each(|report| self.push(to, report.clone()));
        }
        let lane = Lane::Control;
        self.full
            .extend(commit_frames(reports).map(|frame| Outgoing { to, lane, frame }));
    }

    /// Sets whether the frames that are closed from now on report that this node is short of disk space.
    pub(crate) fn set_short(&mut self, is_short: bool) {
        self.is_short = is_short;
    }

    /// Closes all frames, and passes them to `take`. Full frames come first. The others follow by node, with the
    /// control lane first.
    pub(crate) fn take_frames(&mut self, mut take: impl FnMut(Outgoing)) {
        if !self.full.is_empty() {
            self.full.drain(..).for_each(&mut take);
        }
        for open in self.open.iter_mut().filter(|open| !open.is_empty()) {
            take(open.close(self.is_short));
        }
    }

    /// Adds a message for node `to`.
    pub(crate) fn push(&mut self, to: NodeId, message: GroupMessage) {
        let lane = lane_of(&message.envelope.message);
        let place = self.open(to, lane);
        let open = &mut self.open[place];
        if self.is_in_process {
            open.push(message);
        } else {
            open.encoder.push(message.group, &message.envelope);
        }
        self.close_full(place);
    }

    /// Returns the position of the frame for `to` and `lane`, and opens that frame if necessary.
    fn open(&mut self, to: NodeId, lane: Lane) -> usize {
        let place = self
            .open
            .binary_search_by_key(&(to, lane), |open| (open.to, open.lane));
        place.unwrap_or_else(|place| {
            let open = OpenFrame {
                to,
                lane,
                encoder: FrameEncoder::default(),
                contents: Contents::default(),
                usual: 0,
            };
            self.open.insert(place, open);
            place
        })
    }

    fn close_full(&mut self, place: usize) {
        let open = &mut self.open[place];
        if open.encoder.len() >= FRAME_BYTES_SOFT {
            self.full.push(open.close(self.is_short));
        }
    }
}

impl OpenFrame {
    fn is_empty(&self) -> bool {
        self.encoder.is_empty() && self.contents.is_empty()
    }

    fn push(&mut self, message: GroupMessage) {
        let messages = &mut self.contents.messages;
        if messages.is_empty() {
            messages.reserve_exact(self.usual);
        }
        messages.push(message);
    }

    fn close(&mut self, is_short: bool) -> Outgoing {
        self.usual = self.contents.messages.len();
        let frame = if self.encoder.is_empty() {
            self.contents.is_short = is_short;
            Frame {
                chunks: Vec::new(),
                contents: std::mem::take(&mut self.contents),
            }
        } else {
            self.encoder.set_short(is_short);
            self.encoder.finish()
        };
        Outgoing {
            to: self.to,
            lane: self.lane,
            frame,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Index, Term};
    use crate::wire::{self, Saying};
    use raft_core::{AppendOutcome, Message};

    #[test]
    fn in_process_frames_have_the_contents_of_encoded_ones() {
        let frames = [false, true].map(|is_in_process| {
            let mut outbox = Outbox::new(is_in_process);
            outbox.set_short(true);
            let reply = |to, index| Envelope {
                from: ReplicaId(9),
                to: ReplicaId(to),
                term: Term(3),
                message: Message::AppendReply(AppendOutcome::Matched { index: Index(index) }),
            };
            let home = |replica: ReplicaId| (replica.0 < 3).then_some(NodeId(replica.0));
            let unroutable = outbox.fold(GroupId(5), vec![reply(2, 8), reply(1, 7), reply(3, 6)], home);
            assert_eq!(unroutable, 1);
            let notice = Notice {
                group: GroupId(6),
                from: ReplicaId(1),
                to: ReplicaId(2),
                saying: Saying::Gone,
            };
            outbox.notify(NodeId(2), &notice);
            let mut frames = Vec::new();
            outbox.take_frames(|frame| frames.push(frame));
            frames
        });
        let [encoded, plain] = frames;
        assert_eq!(
            encoded.iter().map(|frame| frame.to).collect::<Vec<_>>(),
            [NodeId(1), NodeId(2)]
        );
        for (encoded, plain) in encoded.into_iter().zip(plain) {
            assert_eq!((encoded.to, encoded.lane), (plain.to, plain.lane));
            let decoded = wire::decode(&encoded.frame.to_bytes());
            assert_eq!(decoded, Ok(plain.frame.contents));
        }
    }
}
