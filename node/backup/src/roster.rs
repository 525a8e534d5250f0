//! The tenants of a cluster, and the keys that its backups therefore cover.

use crate::cut::{Scope, key_spans};
use crate::format::BackupTenant;
use crate::span_set::SpanSet;
use flotilla_client::internal::protocol::spans::KeySpan;
use flotilla_kv::database::{self, TenantId};

/// The tenants that a cluster has now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    /// The tenants, including the default one. The list is empty if the cluster has never used tenants.
    pub tenants: Vec<BackupTenant>,
    /// The ID of the tenant that was created last.
    pub last: TenantId,
}

impl Roster {
    /// Returns the keys of a whole backup, which leaves out removed tenants, and all of a cache but its functions.
    ///
    /// The scope includes the IDs that are not used yet, so that the feed has a new tenant's first changes.
    pub(crate) fn scope(&self) -> Scope {
        if self.tenants.is_empty() {
            return Scope::All;
        }
        let ids = self.tenants.iter().map(|tenant| tenant.id);
        let existing: SpanSet = ids.flat_map(|id| key_spans(id.spans())).collect();
        let mut left_out = existing.complement(&Vec::from_iter(self.used_ids()));
        let caches = self.tenants.iter().filter(|tenant| tenant.is_cache);
        for span in caches.flat_map(|cache| Scope::visible_spans(cache.id)) {
            left_out.insert(span);
        }
        let all = Scope::All.spans();
        Scope::BackedUp(all.iter().flat_map(|span| left_out.outside(span)).collect())
    }

    /// Returns the span of all IDs that the cluster has given to tenants, or `None` if there are none.
    fn used_ids(&self) -> Option<KeySpan> {
        (!self.last.is_default()).then(|| KeySpan {
            start: database::tenants().0,
            end: self.last.spans().remove(0).1,
        })
    }
}

#[test]
fn a_backup_leaves_out_removed_tenants_and_the_keys_of_caches() {
    let tenant = |id, is_cache| BackupTenant {
        id: TenantId(id),
        is_cache,
        ..BackupTenant::default()
    };
    let roster = Roster {
        tenants: vec![tenant(0, true), tenant(1, false), tenant(3, true)],
        last: TenantId(4),
    };
    let scope = SpanSet::from_iter(roster.scope().spans());
    let covered = |number| {
        let has_key = |id: &u32| scope.contains(&database::key(TenantId(*id).database(number), b"functions"));
        Vec::from_iter((0..=5).filter(has_key))
    };
    assert_eq!(covered(0), [1, 5]);
    assert_eq!(covered(15), [1, 5]);
    assert_eq!(covered(database::HIDDEN), [0, 1, 3, 5]);
    assert_eq!(Roster::default().scope(), Scope::All);
}
