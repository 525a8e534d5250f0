//! Decides which backups a prune keeps, and in which order it deletes the others.

use crate::format::{BackupId, LeftOut, Manifest};
use std::collections::{BTreeMap, BTreeSet};

/// The number of full backups that are kept at any age.
const FULL_BACKUPS_KEPT: usize = 2;

/// The manifests of all backups in a repository.
pub(super) type Manifests = BTreeMap<BackupId, Manifest>;

/// Returns the newest backup and the last full ones among those that may be restorable, with their ancestors.
///
/// A backup that is damaged, lacks an ancestor or is from the future must not displace an older one. A backup
/// that lacks fenced keys displaces only others that lack some. The result is empty if no backup has all
/// keys that were in use.
pub(super) fn must_be_sound(
    manifests: &Manifests,
    now_ms: u64,
    may_be_intact: impl Fn(&Manifest) -> bool,
) -> BTreeSet<BackupId> {
    let mut restorable = BTreeSet::new();
    for id in children_first(manifests, &BTreeSet::new()).into_iter().rev() {
        let manifest = &manifests[&id];
        let parent = manifest.parent.as_ref();
        if may_be_intact(manifest) && parent.is_none_or(|parent| restorable.contains(parent)) {
            restorable.insert(id);
        }
    }
    let present = restorable.iter().filter(|id| !id.is_future(now_ms));
    let complete = present.clone().filter(|id| !manifests[*id].lacks_keys());
    let counting = present.clone().filter(|id| manifests[*id].has_keys_in_use());
    if counting.clone().next().is_none() {
        return BTreeSet::new();
    }
    with_ancestors(
        manifests,
        latest(present).chain(latest(counting)).chain(latest(complete)),
    )
}

/// Returns the backups to keep, including parents whose manifests are missing. These are the young ones, the
/// latest ones even if they are damaged, `written_last`, the `sound` ones, and those that an unfinished
/// restore needs. If no backup is sound, all are kept, because each may hold keys that the others have lost.
pub(super) fn kept(
    manifests: &Manifests,
    cutoff_ms: u64,
    is_following: bool,
    written_last: Option<&BackupId>,
    sound: &BTreeSet<BackupId>,
) -> BTreeSet<BackupId> {
    let young = manifests
        .keys()
        .filter(|id| sound.is_empty() || id.time_ms() >= cutoff_ms);
    let extended = manifests.keys().rfind(|id| is_following && !id.is_full());
    let fenced = latest(manifests.keys()).flat_map(|id| &manifests[id].contents.left_out);
    let restored: Vec<BackupId> = fenced.filter_map(LeftOut::restored_backup).collect();
    with_ancestors(
        manifests,
        young
            .chain(extended)
            .chain(latest(manifests.keys()))
            .chain(written_last)
            .chain(sound)
            .chain(&restored),
    )
}

fn with_ancestors<'a>(
    manifests: &'a Manifests,
    ids: impl Iterator<Item = &'a BackupId>,
) -> BTreeSet<BackupId> {
    let mut all = BTreeSet::new();
    for id in ids {
        let mut next = Some(id);
        while let Some(id) = next.filter(|id| all.insert((*id).clone())) {
            next = manifests.get(id).and_then(|manifest| manifest.parent.as_ref());
        }
    }
    all
}

/// Returns the last of the sorted `ids`, and the last full backups among them.
fn latest<'a>(
    ids: impl DoubleEndedIterator<Item = &'a BackupId> + Clone,
) -> impl Iterator<Item = &'a BackupId> {
    let full = ids.clone().rev().filter(|id| id.is_full());
    ids.rev().take(1).chain(full.take(FULL_BACKUPS_KEPT))
}

/// Returns the backups that are not `kept`, each before its parent. The times of the backups do not give this
/// order, because the cluster's clock may have been set back.
pub(super) fn children_first(manifests: &Manifests, kept: &BTreeSet<BackupId>) -> Vec<BackupId> {
    let others = manifests.keys().filter(|id| !kept.contains(id));
    let mut children: BTreeMap<&BackupId, usize> = others.map(|id| (id, 0)).collect();
    for parent in manifests.values().filter_map(|manifest| manifest.parent.as_ref()) {
        children.entry(parent).and_modify(|count| *count += 1);
    }
    let mut childless: Vec<&BackupId> = children
        .iter()
        .filter(|(_, count)| **count == 0)
        .map(|(id, _)| *id)
        .collect();
    let mut order = Vec::new();
    while let Some(id) = childless.pop() {
        order.push(id.clone());
        if let Some(parent) = &manifests[id].parent
            && let Some(count) = children.get_mut(parent)
        {
            *count -= 1;
            childless.extend((*count == 0).then_some(parent));
        }
    }
    order
}
