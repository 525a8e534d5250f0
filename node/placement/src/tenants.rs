//! Decides which borders between ranges must stay, so that each tenant has ranges of its own.
//!
//! The spans of the tenants lie side by side in the order of their IDs, and the unused IDs follow them. The border between
//! two IDs may be merged away only if both tenants have been removed. A removal is final, so a node with an outdated table
//! of users only keeps too many borders, and no merge can race with the creation of a tenant.
//!
//! One empty range therefore remains for each run of removed tenants, and one for the unused IDs.

use bytes::Bytes;
use flotilla_kv::database::{self, TenantId};
use flotilla_meta::descriptor::RangeDescriptor;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The reason that an operator gets for a merge that would remove a border of a tenant.
pub const BORDER_REASON: &str =
    "a tenant's keys begin or end between the two ranges, and each tenant keeps ranges of its own";

/// Returns the border at which the keys of `tenant` begin, and those of the previous ID end. The default tenant has none.
pub fn first_border(tenant: TenantId) -> Bytes {
    assert!(!tenant.is_default());
    tenant.spans().swap_remove(0).0
}

/// Returns the borders that separate `tenant` from its neighbours, and all tenants from the default one.
pub fn borders_of(tenant: TenantId) -> impl Iterator<Item = Bytes> {
    let (first, last) = database::tenants();
    let (start, end) = tenant.spans().swap_remove(0);
    [first, start].into_iter().chain(end).chain([last])
}

/// Returns `true` if no merge may remove `border`.
pub fn is_kept(border: &[u8], has_removed: impl Fn(TenantId) -> bool) -> bool {
    let right = TenantId::of(border);
    if right.is_default() {
        return border == database::tenants().1;
    }
    let left = TenantId(right.0 - 1);
    border == first_border(right) && !(has_removed(left) && has_removed(right))
}

/// The IDs of the ranges for which tenants change the rules of merges. All sets are empty in a cluster without tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRanges {
    /// The ranges that start at a border that [`is_kept`].
    pub at_borders: BTreeSet<u64>,
    /// The ranges that do not belong to the default tenant.
    pub separate: BTreeSet<u64>,
    /// The ranges that start among the keys of a removed tenant.
    pub abandoned: BTreeSet<u64>,
}

impl TenantRanges {
    /// Classifies `ranges` by their first keys.
    pub fn of<'r>(
        ranges: impl IntoIterator<Item = &'r RangeDescriptor>,
        has_removed: impl Fn(TenantId) -> bool,
    ) -> TenantRanges {
        let mut found = TenantRanges::default();
        for range in ranges {
            let id = range.group.0;
            let tenant = TenantId::of(&range.start);
            if is_kept(&range.start, &has_removed) {
                found.at_borders.insert(id);
            }
            if !tenant.is_default() {
                found.separate.insert(id);
            }
            if has_removed(tenant) {
                found.abandoned.insert(id);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_border_between_two_removed_tenants_may_go() {
        // The tenant 3 exists, and the IDs from 6 on are unused.
        let has_removed = |tenant: TenantId| [1, 2, 4, 5].contains(&tenant.0);
        let kept = (1..=7).filter(|id| is_kept(&first_border(TenantId(*id)), has_removed));
        assert_eq!(Vec::from_iter(kept), [1, 3, 4, 6, 7]);
        assert!(borders_of(TenantId(3)).all(|border| is_kept(&border, has_removed)));
        assert!(borders_of(TenantId::MAX).all(|border| is_kept(&border, has_removed)));
    }

    #[test]
    fn a_border_among_the_keys_of_one_tenant_may_go() {
        for database in [
            TenantId(3).database(0),
            0.into(),
            7.into(),
            database::HIDDEN.into(),
        ] {
            assert!(!is_kept(&database::key(database, b"m"), |_| false), "{database}");
        }
    }
}
