//! Which process may speak for a node, besides what its certificate says. It must have the state file that is known under the
//! node's id, be the newest start of that file, and belong to a cluster that began as this one did.
//!
//! Every hello carries the uuid of the state file and a checksum of what the cluster began with, and each node writes down whom it
//! met (`cluster_file.rs`). So an emptied, copied or rolled-back disk is refused by everyone who relied on it, also while the
//! meta group has no quorum.

use crate::cluster::cluster_file::{ClusterFile, Founding, KnownPeer};
use crate::cluster::disk_history::{self, DiskMismatch, NOT_TOLD, Start, short};
use crate::cluster::recovery;
use crate::kv::feature_level::CURRENT_LEVEL;
use crate::meta::Refused;
use multiraft::NodeId;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;
use transport_quic::{Gate, MUST_END};

/// What a node says of itself in every hello. Fields are only ever appended, and an older version leaves the last ones out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Introduction {
    /// What the cluster began with, as a checksum: alike on all its nodes, those that joined later included.
    pub(crate) origin: u32,
    /// The uuid of the state file.
    pub(crate) file: u128,
    /// The newest rules it applies commands by.
    pub(crate) rules: u16,
    /// Its starts, the last one its own. Empty: an older version does not tell.
    pub(crate) starts: Vec<Start>,
}

impl Introduction {
    /// What a node says with this file.
    pub(crate) fn of(origin: u32, file: [u8; 16], starts: Vec<Start>) -> Introduction {
        Introduction {
            origin,
            file: u128::from_be_bytes(file),
            rules: CURRENT_LEVEL,
            starts,
        }
    }

    /// None: nothing that a node says.
    fn decode(said: &[u8]) -> Option<Introduction> {
        let ((origin, file), appended) = postcard::take_from_bytes(said).ok()?;
        let appended = postcard::take_from_bytes(appended);
        let ((rules, starts), _later_fields) = appended.unwrap_or(((1, Vec::new()), &[]));
        Some(Introduction {
            origin,
            file,
            rules,
            starts,
        })
    }

    /// The bytes to say.
    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::to_stdvec(self).expect("plain data always has a byte form")
    }

    /// The starts it tells of, or what the hello says of this one.
    fn starts(&self, incarnation: u64, process: u64) -> Vec<Start> {
        let hello = || Start {
            incarnation,
            process: short(process),
            record: NOT_TOLD,
        };
        match &self.starts[..] {
            [] => vec![hello()],
            told => told.to_vec(),
        }
    }
}

/// The checksum of what a cluster began with: its nodes and its groups, not their addresses.
pub(crate) fn origin(founding: &Founding) -> u32 {
    let nodes = founding.nodes.keys().flat_map(|node| node.0.to_be_bytes());
    let groups = founding
        .placement
        .groups()
        .flat_map(|range| range.encode().to_vec());
    crc32fast::hash(&nodes.chain(groups).collect::<Vec<u8>>())
}

/// The gate of one node.
pub(crate) struct Admission {
    pub(crate) origin: u32,
    pub(crate) cluster_file: Arc<ClusterFile>,
    /// Told when a node called that is not known here.
    pub(crate) unknown_nodes: Arc<Notify>,
    /// A node of another cluster, of the same CA, that knows this one.
    pub(crate) rival: Arc<OnceLock<NodeId>>,
}

impl Gate for Admission {
    fn banned(&self, node: NodeId) -> Option<String> {
        if self.cluster_file.is_lost(node) {
            return Some(recovery::refusal(node));
        }
        let has_left = self.cluster_file.has_left(node);
        has_left.then(|| Refused::Left { node: node.0 }.to_string())
    }

    fn unknown(&self, _node: NodeId) {
        self.unknown_nodes.notify_one();
    }

    fn stranger(&self, node: NodeId, introduction: &[u8]) {
        if Introduction::decode(introduction).is_some_and(|theirs| theirs.origin != self.origin) {
            self.rival.get_or_init(|| node);
        }
        self.unknown(node);
    }

    fn copied(&self, node: NodeId, incarnation: u64, process: u64, introduction: &[u8]) {
        let Some(theirs) = Introduction::decode(introduction) else {
            return;
        };
        // Only a disk that is known to lack something is kept out for good. Another one may be the node's own, on a new machine, while
        // what is left of the old one still answers.
        let starts = theirs.starts(incarnation, process);
        let heard = self.cluster_file.met(node).map_or(0, |met| met.record);
        if starts.last().is_some_and(|start| start.record < heard) {
            self.cluster_file.bar(node, &starts);
        }
    }

    fn admit(&self, node: NodeId, incarnation: u64, introduction: &[u8]) -> Result<(), String> {
        self.admit_process(node, incarnation, 0, introduction)
    }

    fn admit_process(
        &self,
        node: NodeId,
        incarnation: u64,
        process: u64,
        introduction: &[u8],
    ) -> Result<(), String> {
        let Some(theirs) = Introduction::decode(introduction) else {
            return Err(format!("node {} does not introduce itself", node.0));
        };
        if theirs.origin != self.origin {
            return Err(format!(
                "node {} began with another cluster: all nodes of a new one are started with the same \
                 --initial-cluster, --ranges and --split-keys; later ones join with an empty data directory",
                node.0
            ));
        }
        if self.cluster_file.is_lost(node) {
            return Err(format!("{}; {MUST_END}", recovery::refusal(node)));
        }
        if let Some(why) = self.cluster_file.too_old(theirs.rules) {
            return Err(format!("node {} {why}", node.0));
        }
        let shown = KnownPeer {
            rules: theirs.rules,
            starts: theirs.starts(incarnation, process),
            ..KnownPeer::of(theirs.file, incarnation)
        };
        let known = self.cluster_file.met(node);
        if let Some(wrong) = known.as_ref().and_then(|known| known.judge(&shown).err()) {
            if let DiskMismatch::Forgot(_) = wrong {
                self.cluster_file.bar(node, &shown.starts);
            }
            return Err(format!("node {} {wrong}", node.0));
        }
        if known.is_none_or(|known| known.starts != shown.starts) {
            self.cluster_file.meet(node, shown);
        }
        Ok(())
    }
}

impl KnownPeer {
    /// Whether the node that is known so may introduce itself so.
    fn judge(&self, shown: &KnownPeer) -> Result<(), DiskMismatch> {
        let is_barred = |start: &Start| self.copies.contains(&start.process);
        if self.file != shown.file {
            Err(DiskMismatch::File)
        } else if shown.starts.iter().any(is_barred) {
            Err(DiskMismatch::Forgot(
                "comes with a disk that was refused before".to_owned(),
            ))
        } else {
            disk_history::compare(&self.starts, self.incarnation, self.record, &shown.starts)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::placement::Placement;
    use std::collections::{BTreeMap, BTreeSet};
    use std::path::Path;

    /// Of node 1.
    fn admission(directory: &Path) -> Admission {
        Admission {
            origin: 7,
            cluster_file: Arc::new(ClusterFile::open(directory, NodeId(1)).unwrap()),
            unknown_nodes: Arc::default(),
            rival: Arc::default(),
        }
    }

    /// The disk of node 2, as far as its starts go.
    struct Disk(tempfile::TempDir);

    impl Disk {
        fn new() -> Disk {
            Disk(tempfile::tempdir().unwrap())
        }

        fn copy(&self) -> Disk {
            let copy = Disk::new();
            std::fs::copy(
                self.0.path().join("cluster.json"),
                copy.0.path().join("cluster.json"),
            )
            .unwrap();
            copy
        }

        /// What it says at its next start, with so much of the log.
        fn start(&self, incarnation: u64, record: u64) -> Vec<u8> {
            let cluster_file = ClusterFile::open(self.0.path(), NodeId(2)).unwrap();
            Introduction::of(7, [2; 16], cluster_file.begin(incarnation, record).unwrap()).encode()
        }
    }

    #[test]
    fn a_disk_that_was_rolled_back_is_refused_however_often_it_starts() {
        let (directory, disk) = (tempfile::tempdir().unwrap(), Disk::new());
        let first = admission(directory.path());
        assert_eq!(first.admit(NodeId(2), 1, &disk.start(1, 0)), Ok(()));
        let old = disk.copy();
        first.cluster_file.hear_record(NodeId(2), 50);
        let admit = |admission: &Admission, incarnation, said: &[u8]| {
            let refused = admission.admit(NodeId(2), incarnation, said).err();
            refused.map(|why| why.contains("rolled back") && why.contains(MUST_END))
        };
        assert_eq!(admit(&first, 2, &old.start(2, 49)), Some(true));
        first.cluster_file.keep_records();
        let later = admission(directory.path());
        assert_eq!(admit(&later, 3, &old.start(3, 99)), Some(true));
        let right = disk.start(2, 50);
        assert_eq!(admit(&later, 2, &right), None);
        assert_eq!(admit(&later, 2, &right), None);
        // However long its log grows meanwhile.
        assert_eq!(admit(&later, 4, &old.start(4, 999)), Some(true));
    }

    #[test]
    fn a_copy_that_was_found_out_stays_out_and_does_not_keep_the_original_out() {
        let (directory, disk) = (tempfile::tempdir().unwrap(), Disk::new());
        let first = admission(directory.path());
        assert_eq!(first.admit(NodeId(2), 1, &disk.start(1, 0)), Ok(()));
        let copy = disk.copy();
        first.cluster_file.hear_record(NodeId(2), 10);
        first.copied(NodeId(2), 2, 0, &copy.start(2, 9));
        let later = admission(directory.path());
        let why = later.admit(NodeId(2), 3, &copy.start(3, 9)).unwrap_err();
        assert!(why.contains("refused before"), "{why}");
        assert_eq!(later.admit(NodeId(2), 2, &disk.start(2, 9)), Ok(()));
    }

    #[test]
    fn a_node_that_was_declared_lost_is_told_to_wipe_its_disk() {
        let (directory, disk) = (tempfile::tempdir().unwrap(), Disk::new());
        let first = admission(directory.path());
        assert_eq!(first.admit(NodeId(2), 1, &disk.start(1, 0)), Ok(()));
        let lost = BTreeSet::from([2, 3]);
        assert!(first.cluster_file.declare_lost(&lost).unwrap());
        let later = admission(directory.path());
        let refused = later.admit(NodeId(2), 2, &disk.start(2, 0)).unwrap_err();
        assert!(refused.contains(MUST_END), "{refused}");
        for why in [refused, later.banned(NodeId(3)).unwrap()] {
            assert!(why.contains("declared lost") && why.contains("Wipe"), "{why}");
        }
    }

    #[test]
    fn only_the_newest_process_with_the_known_file_speaks_for_a_node() {
        let directory = tempfile::tempdir().unwrap();
        let admission = || admission(directory.path());
        let says = |admission: &Admission, origin, file, incarnation| {
            let introduction = Introduction {
                origin,
                file,
                rules: CURRENT_LEVEL,
                starts: Vec::new(),
            };
            let introduction = introduction.encode();
            admission.admit(NodeId(2), incarnation, &introduction)
        };
        let first = admission();
        assert_eq!(says(&first, 7, 1, 3), Ok(()));
        assert_eq!(says(&first, 7, 1, 3), Ok(()));
        drop(first);
        let later = admission();
        let why = |outcome: Result<(), String>| outcome.unwrap_err();
        assert!(why(says(&later, 7, 2, 4)).contains("another node file"));
        assert!(why(says(&later, 7, 1, 2)).contains("rolled back"));
        assert!(why(says(&later, 8, 1, 4)).contains("another cluster"));
        assert!(why(later.admit(NodeId(2), 4, b"")).contains("introduce"));
        assert_eq!(says(&later, 7, 1, 4), Ok(()));
        assert!(why(says(&later, 7, 1, 3)).contains("seen with 4"));
    }

    #[test]
    fn older_versions_are_admitted_until_newer_rules_are_in_use() {
        let directory = tempfile::tempdir().unwrap();
        let admission = || admission(directory.path());
        let old = postcard::to_stdvec(&(7_u32, 1_u128)).unwrap();
        let starts: [Start; 0] = [];
        let new = |file| {
            postcard::to_stdvec(&(7_u32, file, CURRENT_LEVEL, &starts[..], "a field of tomorrow")).unwrap()
        };
        let first = admission();
        assert_eq!(first.admit(NodeId(2), 1, &old), Ok(()));
        assert_eq!(first.admit(NodeId(3), 1, &new(2_u128)), Ok(()));
        assert!(
            !first.cluster_file.use_level(CURRENT_LEVEL),
            "node 2 would not understand"
        );
        assert_eq!(first.admit(NodeId(2), 2, &new(1_u128)), Ok(()));
        assert_eq!(first.admit(NodeId(2), 3, &old), Ok(()), "nothing was used yet");
        assert_eq!(first.admit(NodeId(2), 4, &new(1_u128)), Ok(()));
        assert!(first.cluster_file.use_level(CURRENT_LEVEL));
        for admission in [first, admission()] {
            let why = admission.admit(NodeId(2), 5, &old).unwrap_err();
            assert!(why.contains("older version"), "{why}");
            assert!(admission.cluster_file.use_level(CURRENT_LEVEL));
        }
    }

    #[test]
    fn clusters_that_begin_with_other_nodes_or_ranges_differ_and_other_addresses_do_not_matter() {
        let founding = |nodes: u64, key: &'static str, host: &str| {
            let ids: BTreeSet<NodeId> = (1..=nodes).map(NodeId).collect();
            Founding {
                placement: Placement::of_new_cluster(&ids, &[key.into()]),
                nodes: ids
                    .iter()
                    .map(|&id| (id, host.to_owned()))
                    .collect::<BTreeMap<_, _>>(),
            }
        };
        let ours = origin(&founding(3, "m", "a:1"));
        assert_eq!(origin(&founding(3, "m", "b:1")), ours);
        assert_ne!(origin(&founding(4, "m", "a:1")), ours);
        assert_ne!(origin(&founding(3, "n", "a:1")), ours);
    }
}
