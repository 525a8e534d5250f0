//! What a start begins with: the ranges that the store holds and, for as long as not all of them are born, what the
//! cluster was founded with. After the first start the options say nothing about ranges any more.

use crate::cluster::admission;
use crate::cluster::cluster_file::{ClusterFile, Founding};
use crate::exit::{Code, Failure};
use crate::meta::descriptor::RangeDescriptor;
use crate::options::NodeOptions;
use multiraft::host::{Metrics, Raft};
use multiraft::{Birth, Index, NodeId, RestoredGroup};
use std::sync::Arc;

/// What a start works with.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    /// What all nodes of the cluster introduce themselves with.
    pub(crate) origin: u32,
    /// What the cluster began with; None: this node joined later.
    pub(crate) founding: Option<Founding>,
    /// The meta group, as it was heard last.
    meta: Option<RangeDescriptor>,
    /// Ranges with a replica on this node, those about to be born included.
    pub(crate) here: Vec<RangeDescriptor>,
    /// Replicas that must be born on this node.
    pub(crate) births: Vec<Birth>,
    /// No start will look for missing ones again.
    pub(crate) is_confirmed: bool,
}

impl Bootstrap {
    /// Of a node that belongs to a cluster.
    pub(crate) fn find(
        options: &NodeOptions,
        cluster_file: &ClusterFile,
        stored: &[RestoredGroup],
    ) -> Result<Bootstrap, Failure> {
        let stored = described(stored)?;
        let bootstrap = match cluster_file.founding() {
            Some((founding, is_born)) => {
                compare(options, &founding)?;
                Bootstrap::of(founding, is_born, options.node_id, stored)
            }
            None => Bootstrap {
                origin: cluster_file.joined().expect("it belongs to a cluster"),
                founding: None,
                meta: None,
                here: stored,
                births: Vec::new(),
                is_confirmed: true,
            },
        };
        Ok(Bootstrap {
            origin: cluster_file.origin(bootstrap.origin),
            meta: cluster_file.meta(),
            ..bootstrap
        })
    }

    fn of(founding: Founding, is_born: bool, node: NodeId, stored: Vec<RangeDescriptor>) -> Bootstrap {
        let mut births = founding.placement.births(node);
        births.retain(|birth| !is_born && !stored.iter().any(|range| range.group == birth.group));
        let born = founding.placement.groups().filter(|range| {
            let mut births = births.iter();
            births.any(|birth| birth.group == range.group)
        });
        Bootstrap {
            here: born.cloned().chain(stored).collect(),
            origin: admission::origin(&founding),
            founding: Some(founding),
            meta: None,
            births,
            is_confirmed: is_born,
        }
    }

    /// Every range that is known, the older ones first.
    pub(crate) fn known(&self) -> Vec<RangeDescriptor> {
        let begun = self
            .founding
            .iter()
            .flat_map(|founding| founding.placement.groups());
        begun.chain(&self.meta).chain(&self.here).cloned().collect()
    }
}

/// The ranges in the store. A replica that was made by a member's first message and got no snapshot before the process
/// ended has no descriptor yet: it is no range here until then.
fn described(stored: &[RestoredGroup]) -> Result<Vec<RangeDescriptor>, Failure> {
    let stored = stored.iter().filter(|group| !group.descriptor.is_empty());
    stored
        .map(|group| RangeDescriptor::decode(&group.descriptor))
        .collect::<Result<_, _>>()
        .map_err(|error| Failure::new(Code::Corruption, error.to_string()))
}

/// Writes down that all births are done, once a checkpoint holds them: from then on a replica that is not in the store
/// was removed, and must not come back. Until then every start orders what is missing.
pub(crate) async fn confirm(born: Vec<Raft>, cluster_file: Arc<ClusterFile>) {
    for raft in born {
        let mut metrics = raft.metrics();
        let has_applied = |status: &Metrics| status.as_ref().is_some_and(|status| status.applied > Index(0));
        if metrics.wait_for(has_applied).await.is_err() || raft.snapshot().await.is_err() {
            return; // the node stops: the next start goes on
        }
    }
    if let Err(error) = cluster_file.born() {
        tracing::warn!(%error, "the next start looks again whether all ranges are there");
    }
}

/// Other nodes than those of the first start are a mistake; other ranges may be left over, and have no effect.
fn compare(options: &NodeOptions, known: &Founding) -> Result<(), Failure> {
    let list = |nodes: &mut dyn Iterator<Item = &NodeId>| {
        let ids: Vec<String> = nodes.map(|node| node.0.to_string()).collect();
        ids.join(",")
    };
    let known_nodes = list(&mut known.nodes.keys());
    let given = list(&mut options.initial_cluster.iter().map(|(node, _)| node));
    if !given.is_empty() && given != known_nodes {
        return Err(Failure::new(
            Code::Configuration,
            format!("the cluster began with nodes {known_nodes}, --initial-cluster names {given}"),
        )
        .hint(
            "leave --initial-cluster out after the first start (for `dev`: give the same --nodes); other nodes join with \
             --join, and an empty data directory",
        ));
    }
    let (given, ranges) = (options.boundaries().len() + 1, known.placement.ranges.len());
    if given != ranges {
        tracing::info!(
            "the cluster began with {ranges} ranges: what --ranges and --split-keys say ({given}) has no effect"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::placement::Placement;
    use crate::options::{Layers, resolve};
    use multiraft::GroupId;
    use std::collections::BTreeMap;

    fn founding(nodes: u64, keys: &[&'static str]) -> Founding {
        let nodes: BTreeMap<NodeId, String> =
            (1..=nodes).map(|id| (NodeId(id), format!("n{id}:1"))).collect();
        let keys: Vec<_> = keys.iter().map(|key| (*key).into()).collect();
        let placement = Placement::of_new_cluster(&nodes.keys().copied().collect(), &keys);
        Founding { nodes, placement }
    }

    fn born(bootstrap: &Bootstrap) -> Vec<u64> {
        bootstrap.births.iter().map(|birth| birth.group.0).collect()
    }

    #[test]
    fn a_first_start_and_an_interrupted_one_make_what_is_missing_and_later_ones_nothing() {
        let founding = founding(3, &["40"]);
        let all: Vec<RangeDescriptor> = founding.placement.groups().cloned().collect();
        let begin = |is_born, stored: &[RangeDescriptor]| {
            Bootstrap::of(founding.clone(), is_born, NodeId(1), stored.to_vec())
        };
        let first = begin(false, &[]);
        assert_eq!((born(&first), first.here.len()), (vec![1, 2, 3], 3));
        let interrupted = begin(false, &all[..2]);
        assert_eq!((born(&interrupted), interrupted.here.len()), (vec![3], 3));
        let after_a_removal = begin(true, &all[..2]);
        assert!(born(&after_a_removal).is_empty());
        assert_eq!(after_a_removal.here, all[..2]);
    }

    #[test]
    fn a_replica_that_waits_for_its_first_snapshot_is_no_range_yet_and_no_damage() {
        let range = founding(3, &[]).placement.ranges[0].clone();
        let group = |descriptor| RestoredGroup {
            group: GroupId(2),
            replica: multiraft::ReplicaId(1),
            restored: multiraft::Restored::default(),
            descriptor,
            after: None,
        };
        let stored = [group(bytes::Bytes::new()), group(range.encode())];
        assert_eq!(described(&stored).unwrap(), [range]);
        let failure = described(&[group("no descriptor".into())]).unwrap_err();
        assert_eq!(failure.code, Code::Corruption);
    }

    #[test]
    fn what_became_of_a_range_counts_and_not_what_it_began_as() {
        let founding = founding(3, &["40"]);
        let mut split = founding.placement.ranges[0].clone();
        (split.end, split.generation) = (Some("20".into()), 2);
        let child = RangeDescriptor {
            group: GroupId(90),
            start: "20".into(),
            end: Some("40".into()),
            ..split.clone()
        };
        let bootstrap = Bootstrap::of(founding, true, NodeId(1), vec![split, child]);
        let routes = crate::view::Routes::new(&bootstrap.known());
        let of = |key: &str| routes.group_of(key.as_bytes()).0;
        assert_eq!([of("1"), of("3"), of("5")], [2, 90, 3]);
    }

    #[test]
    fn other_nodes_are_refused_and_other_ranges_are_not() {
        let known = founding(3, &["40"]);
        let options = |members: &str| {
            let say = |key, text: &str| (crate::options::table::find(key).unwrap(), text.to_owned());
            let mut flags = vec![say("node_id", "1"), say("advertise", "n1:1"), say("ranges", "64")];
            if !members.is_empty() {
                flags.push(say("initial_cluster", members));
            }
            let layers = Layers {
                file: None,
                env: &|_| None,
                flags: &flags,
            };
            resolve(layers).unwrap()
        };
        compare(&options(""), &known).unwrap();
        compare(&options("1=a:1,2=b:1,3=c:1"), &known).unwrap();
        for members in ["1=a:1", "1=a:1,2=b:1,3=c:1,4=d:1"] {
            let failure = compare(&options(members), &known).unwrap_err();
            assert_eq!(failure.code, Code::Configuration);
            assert!(failure.message.contains("began with nodes 1,2,3,"), "{failure}");
        }
    }
}
