//! Schedules the first elections of a group that a split has created (rule B3 of `worker::splits`).

use crate::limits::{CHILD_CAMPAIGN_INTERVAL, CHILD_CAMPAIGNS_MAX};
use crate::types::Instant;

/// The schedule on which the node that leads a split's parent campaigns in the new group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChildCampaigns {
    campaigns: u32,
    /// The time at which the next campaign is due.
    pub(crate) next: Instant,
}

impl ChildCampaigns {
    pub(crate) fn begin(now: Instant) -> ChildCampaigns {
        ChildCampaigns {
            campaigns: 1,
            next: now + CHILD_CAMPAIGN_INTERVAL,
        }
    }

    /// Returns the schedule after one more campaign, with the interval doubled. Returns `None` after the last
    /// campaign, when election timeouts take over.
    pub(crate) fn again(self, now: Instant) -> Option<ChildCampaigns> {
        (self.campaigns < CHILD_CAMPAIGNS_MAX).then(|| ChildCampaigns {
            campaigns: self.campaigns + 1,
            next: now + CHILD_CAMPAIGN_INTERVAL * (1 << self.campaigns),
        })
    }
}
