//! Schedules the first elections of a group that a split has created (rule B3 of `worker::splits`).

use crate::limits::{CHILD_CAMPAIGN_INTERVAL, CHILD_CAMPAIGNS_MAX};
use crate::types::Instant;

/// Campaigns for a newborn group, led by whoever leads its parent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChildCampaigns {
    campaigns: u32,
    /// When the next one is due.
    pub(crate) next: Instant,
}

impl ChildCampaigns {
    pub(crate) fn begin(now: Instant) -> ChildCampaigns {
        ChildCampaigns {
            campaigns: 1,
            next: now + CHILD_CAMPAIGN_INTERVAL,
        }
    }

    /// None: from now on election timeouts decide.
    pub(crate) fn again(self, now: Instant) -> Option<ChildCampaigns> {
        (self.campaigns < CHILD_CAMPAIGNS_MAX).then(|| ChildCampaigns {
            campaigns: self.campaigns + 1,
            next: now + CHILD_CAMPAIGN_INTERVAL * (1 << self.campaigns),
        })
    }
}
