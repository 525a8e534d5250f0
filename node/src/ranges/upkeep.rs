//! Two periodic tasks: one finds the leaders of ranges that this node does not know, and the other measures
//! the load of its ranges. Each runs until it is dropped.

use crate::apply::{Audits, Loads};
use crate::kv::Query;
use crate::service::{Kind, Request, Service, Target, ask};
use crate::time::every;
use crate::view::{Routes, View};
use multiraft::{GroupId, NodeId};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often to look for leaders that are not known.
const LOCATE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the use of ranges is looked at.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Finds the leaders of ranges that have no replica here, or a barred one, so that this node can tell who they are: a
/// request that is answered leaves its leader's name in the routes.
pub(crate) async fn locate(view: &View, node: NodeId, audits: &Audits, service: &Arc<dyn Service>) {
    let payload = Query::Exists { keys: Vec::new() }.encode(); // costs nothing
    let mut interval = every(LOCATE_INTERVAL);
    loop {
        interval.tick().await;
        for group in unknown(&view.routes(), node, audits) {
            let request = Request {
                target: Target::Group(group),
                kind: Kind::Read,
                payload: payload.clone(),
                timeout: LOCATE_INTERVAL,
            };
            // Without an answer the next look asks again.
            let _ = ask(service, request).await;
        }
    }
}

fn unknown(routes: &Routes, node: NodeId, audits: &Audits) -> Vec<GroupId> {
    let barred = audits.barred();
    let elsewhere = routes
        .descriptors()
        .filter(|range| range.replica_on(node).is_none() || barred.contains_key(&range.group));
    let unknown = elsewhere.filter(|range| routes.leader(range.group).is_none());
    unknown.map(|range| range.group).collect()
}

/// Keeps the rates of the ranges' use up to date.
pub(crate) async fn sample(loads: &Loads) {
    let mut interval = every(SAMPLE_INTERVAL);
    loop {
        interval.tick().await;
        loads.sample(Instant::now());
    }
}
