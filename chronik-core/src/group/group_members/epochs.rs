//! The group epoch and the target assignment.

use super::edit::Edit;
use super::records::{Change, GroupEpoch, Partitions, Target, TargetEpoch};
use super::{GroupMembers, Protocol};
use crate::metadata::Image;
use crate::time::Now;

/// A hash of these bytes (FNV-1a). Another value leads to a new assignment, so the algorithm must not change.
pub fn hash(bytes: impl IntoIterator<Item = u8>) -> i64 {
    let hash = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, hash) as i64
}

/// A hash of the ids and the numbers of partitions of these topics.
pub fn topics_hash<'a>(image: &Image, topics: impl IntoIterator<Item = &'a String>) -> i64 {
    let known = topics.into_iter().filter_map(|name| image.topic(name));
    hash(known.flat_map(|topic| topic.id.0.into_iter().chain((topic.partitions.len() as u64).to_be_bytes())))
}

/// Increases the group epoch if the subscriptions have changed, or the hash of the metadata that the assignment depends on.
pub fn update_epoch<P: Protocol, K>(
    image: &Image,
    edit: &mut Edit<'_, K>,
    subscriptions_changed: bool,
    hash: impl FnOnce(&GroupMembers<P>) -> i64,
) {
    let version = image.position().next;
    let group = edit.group_members::<P>();
    if !subscriptions_changed && group.checked == Some(version) {
        return;
    }
    let (topics_hash, before) = (hash(group), group.epoch());
    edit.group_members_mut::<P>().checked = Some(version);
    if subscriptions_changed || topics_hash != before.topics_hash {
        edit.set(Change::<P>::Epoch(Some(GroupEpoch { epoch: before.epoch + 1, topics_hash })));
    }
}

/// Calculates the target assignment for the group epoch, unless the last calculation was too recent. `assign` returns the
/// partitions of all members, in the order of their ids.
pub fn update_target<P: Protocol, K>(
    image: &Image,
    now: Now,
    edit: &mut Edit<'_, K>,
    assign: impl FnOnce(&GroupMembers<P>) -> Vec<Partitions<P::Unit>>,
) {
    let group = edit.group_members::<P>();
    let (epoch, target) = (group.epoch().epoch, group.target_epoch());
    if target.epoch >= epoch {
        return;
    }
    let interval = i64::from(image.group_times(P::TYPE, edit.id).assignment_interval_ms);
    // A time in the future is from a clock that was set back since, or from another broker's clock.
    let is_recent = target.calculated != 0 && (0..interval).contains(&now.wall.0.saturating_sub(target.calculated));
    // The first member of an empty group gets its assignment at once.
    if is_recent && !group.targets().is_empty() {
        return;
    }
    let changed = group.members().keys().zip(assign(group)).filter_map(|(id, partitions)| {
        let target = Target { partitions };
        (group.targets().get(id) != Some(&target)).then(|| Change::<P>::Target(id.clone(), Some(target)))
    });
    let changed: Vec<_> = changed.collect();
    changed.into_iter().for_each(|change| edit.set(change));
    edit.set(Change::<P>::TargetEpoch(Some(TargetEpoch { epoch, calculated: now.wall.0 })));
}
