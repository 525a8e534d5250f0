//! The fuzz target for the inputs from which a node builds documents.

use super::ranges::Measure;
use super::stuck::StuckReplicas;
use super::{balance, check, nodes, ranges};
use crate::admin::node_view::NodeView;
use flotilla_client::internal::protocol::{
    AuditRow, AuditVerdict, LoadRow, MemberRow, NodeRow, RangeRow, ReplicaRow,
};
use flotilla_placement::admin::{AdminRequest, Change, NodeAction, Rules};
use flotilla_placement::testing::cluster;
use serde_json::json;
use std::time::Duration;

/// Decodes the requests that `balance plan` assumes, or the view of another node, and builds the documents that use
/// them. No input may cause a panic, and a plan must list the effect of each request.
pub fn documents(data: &[u8]) -> bool {
    if let Ok(assumed) = serde_json::from_slice::<Vec<AdminRequest>>(data) {
        if let Ok(plan) = balance::plan_after(cluster(5, 3), &assumed) {
            let effects = plan.json["items"][0]["assumed"].as_array();
            assert_eq!(effects.map(Vec::len), Some(assumed.len()));
        }
        return true;
    }
    let Ok(view) = serde_json::from_slice::<NodeView>(data) else {
        return false;
    };
    let views = [(1, Ok(view.clone())), (2, Ok(sample_view()))];
    check::check(&views, &StuckReplicas::default());
    ranges::hottest(&view.ranges, &views, Measure::Requests, 10);
    nodes::details(&NodeRow::default(), &view.ranges, Some(&view.status));
    for range in &view.ranges {
        ranges::details(range, &views, None, 0);
    }
    true
}

/// Returns valid inputs for [`documents`], some of them with extreme numbers.
pub fn documents_seeds() -> Vec<Vec<u8>> {
    let node = 1;
    let requests = [
        AdminRequest::Node {
            node,
            action: NodeAction::Decommission,
        },
        AdminRequest::Maintain {
            node,
            duration: Duration::MAX,
        },
        AdminRequest::Label {
            node,
            labels: [("zone".to_owned(), None)].into(),
        },
        AdminRequest::Range {
            range: 2,
            generation: None,
            change: Change::Merge,
        },
        AdminRequest::Rules(Rules {
            replicas: Some(5),
            ..Rules::default()
        }),
    ];
    let plans = requests.iter().map(|request| json!([request]));
    let inputs = plans.chain([json!(sample_view())]);
    inputs.map(|input| input.to_string().into()).collect()
}

fn sample_view() -> NodeView {
    let member = MemberRow {
        replica: 0,
        node: 1,
        votes: true,
        votes_outgoing: false,
        progress: Some((9, 1)),
    };
    NodeView {
        loads: vec![LoadRow {
            range: 2,
            reads: u64::MAX,
            writes: 1,
            ..LoadRow::default()
        }],
        audits: vec![AuditRow {
            range: 2,
            at: 5,
            verdict: AuditVerdict::Barred,
        }],
        ranges: vec![RangeRow {
            id: 2,
            end: Some(b"m".to_vec()),
            leader: Some(1),
            voters: vec![1, 2],
            ..RangeRow::default()
        }],
        replica: Some(ReplicaRow {
            members: vec![member],
            ..ReplicaRow::default()
        }),
        ..NodeView::default()
    }
}
