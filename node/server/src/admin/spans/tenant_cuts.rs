//! Limits the users of each tenant to one pinned cut, because the nodes pin only a few, and backups need them too.
//!
//! The node that takes a cut records a claim, and then asks the other nodes for theirs. If two nodes claim at once, both
//! may fail, and the clients retry.

use super::peers::{DONE, PeerCall};
use crate::admin::Overview;
use flotilla_client::internal::protocol::spans::CutId;
use flotilla_kv::database::TenantId;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time after which a cut that is not kept gives way to a new one. A client keeps its cut every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(25);
/// The longest wait for another node. A node that does not respond counts as having no claim.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// The pinned cuts that this node has taken for the users of tenants.
#[derive(Default)]
pub(crate) struct TenantCuts(Mutex<BTreeMap<TenantId, CutClaim>>);

struct CutClaim {
    /// The cut, or `None` while it is being taken.
    cut: Option<CutId>,
    kept: Instant,
}

impl TenantCuts {
    /// Records the `cut` that was taken for the claim of `tenant`, or removes the claim if there is none.
    pub(super) fn settle(&self, tenant: TenantId, cut: Option<CutId>) {
        let mut claims = self.0.lock();
        if cut.is_some() {
            let kept = Instant::now();
            claims.insert(tenant, CutClaim { cut, kept });
        } else {
            claims.remove(&tenant);
        }
    }

    /// Notes that `cut` is still in use.
    pub(super) fn keep(&self, cut: CutId) {
        let mut claims = self.0.lock();
        if let Some(claim) = claims.values_mut().find(|claim| claim.cut == Some(cut)) {
            claim.kept = Instant::now();
        }
    }
}

impl Overview {
    /// Claims the only pinned cut of `tenant`, and returns `false` if it is in use. After a success, the caller must call
    /// [`TenantCuts::settle`].
    pub(super) async fn claim_cut(self: &Arc<Self>, tenant: TenantId) -> bool {
        self.expire_claims();
        let kept = Instant::now();
        match self.tenant_cuts.0.lock().entry(tenant) {
            Entry::Occupied(_) => return false,
            Entry::Vacant(entry) => entry.insert(CutClaim { cut: None, kept }),
        };
        let call = PeerCall::HasClaim(tenant.0);
        let nodes: Vec<_> = self.members().iter().map(|member| member.node).collect();
        let others = nodes.into_iter().filter(|node| *node != self.node);
        let calls: Vec<_> = others
            .map(|node| self.call_peer(node, &call, PEER_TIMEOUT))
            .collect();
        let responses = join_all(calls).await;
        let is_taken = responses.iter().any(|response| response.as_deref() == Some(DONE));
        if is_taken {
            self.tenant_cuts.settle(tenant, None);
        }
        !is_taken
    }

    /// Returns `true` if this node has taken a cut for `tenant` that is still in use, or is taking one.
    pub(super) fn has_claim(&self, tenant: TenantId) -> bool {
        self.expire_claims();
        self.tenant_cuts.0.lock().contains_key(&tenant)
    }

    /// Removes the claims whose cuts were released or are no longer kept, and releases the latter.
    fn expire_claims(&self) {
        let now = Instant::now();
        let is_over = |_: &TenantId, claim: &mut CutClaim| {
            let is_released = |cut| self.view.pins().keep(cut, now).is_none();
            claim.kept + SILENCE_MAX <= now || claim.cut.is_some_and(is_released)
        };
        let expired: Vec<_> = self.tenant_cuts.0.lock().extract_if(.., is_over).collect();
        for cut in expired.into_iter().filter_map(|(_, claim)| claim.cut) {
            self.requests.release_cut(cut);
        }
    }
}
