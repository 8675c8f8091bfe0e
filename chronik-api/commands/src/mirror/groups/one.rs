//! Copies the offsets of one group, as [`chronik_core::mirror::groups`] decides.
//!
//! **Invariant:** the group's coordinator is asked for its offsets right before each write, since a consumer may have committed.

use super::read::{self, ByPartition, Group, Stored};
use chronik_client::groups::at_coordinator;
use chronik_client::offsets::{Committer, Offsets};
use chronik_client::{Client, ClientError, To};
use chronik_core::mirror::comparison::Author;
use chronik_core::mirror::groups::{Decision, Seen, Way, decide, metadata, offset_tag};
use chronik_core::mirror::switching::PAUSE;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::offset_commit::OffsetCommitRequestPartition;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A group that has not moved at the source is compared this often, since its copy may have been deleted.
const COMPARE_EVERY: Duration = Duration::from_secs(60);
/// An offset is committed again this often. Offsets of groups without members expire, by default after a week.
const RENEW_EVERY: Duration = Duration::from_secs(3_600);

/// A number for each topic and partition.
pub type Numbers = BTreeMap<(String, i32), i64>;

/// What a process knows of its earlier copies of one group.
#[derive(Default)]
pub struct Known {
    coordinator: Option<To>,
    /// The offsets that it has committed, or found equal.
    copied: Numbers,
    compared_at: Option<Instant>,
    renewed_at: Option<Instant>,
}

/// The result for one group.
#[derive(Default)]
pub struct Copied {
    pub is_unstable: bool,
    /// It needs other offsets, but has members.
    pub is_busy: bool,
    /// It keeps a higher offset, which may be a copy from before a reset at the source.
    pub may_skip: bool,
    /// A partition in which the group keeps another offset than the source's, with both offsets.
    pub kept: Option<(String, i64, i64)>,
}

/// The offsets of a group at the source, and all else that decides what is committed.
struct Wanted<'a> {
    way: Way,
    offsets: &'a ByPartition,
    ends: &'a Numbers,
    copied: &'a Numbers,
    is_due: bool,
}

/// What to do with a group.
#[derive(Default)]
struct Changes<'a> {
    commits: Vec<(&'a str, OffsetCommitRequestPartition)>,
    /// A commit does more than renew an offset.
    is_needed: bool,
    /// The offsets that are copies afterwards.
    copies: Numbers,
    result: Copied,
}

impl Known {
    /// The next copy reads the local offsets, also if the group has not moved at the source.
    pub fn doubt(&mut self) {
        self.compared_at = None;
    }

    /// Copies a group in the partitions with these ends. `None` if it has no offset there, or if nothing has changed. With
    /// `read_at`, a switch may have committed later offsets since the group was read at that time.
    pub fn copy(
        &mut self,
        to: &mut Client,
        group: Group,
        way: Way,
        ends: &Numbers,
        read_at: Option<Instant>,
    ) -> Result<Option<Copied>, ClientError> {
        let (kind, name) = (group.offset_kind(), &*group.name);
        let mut offsets = group.offsets?;
        offsets.retain(|at, _| ends.contains_key(at));
        let is_older = |time: Option<Instant>, age| time.is_none_or(|time| time.elapsed() >= age);
        let has_moved =
            offsets.iter().any(|(at, it)| it.is_stable && self.copied.get(at) != Some(&it.offset.min(ends[at])));
        if offsets.is_empty() || !(has_moved || is_older(self.compared_at, COMPARE_EVERY)) {
            return Ok(None);
        }
        // Start offsets do not expire, and setting one forgets the finished records above it.
        let is_due = kind == Offsets::Committed && is_older(self.renewed_at, RENEW_EVERY);
        let wanted = Wanted { way, offsets: &offsets, ends, copied: &self.copied, is_due };
        let (result, copies) = at_coordinator(to, name, self.coordinator.get_or_insert(To::Any), |to, node| {
            let local = read::of_one(to, node, name, kind)?;
            // A switch pauses between its check for members and its last commits, so those are not later than fresh offsets.
            let changes = wanted.changes(&local, read_at.is_none_or(|read_at| read_at.elapsed() < PAUSE));
            match write(to, node, name, kind, &changes.commits) {
                Err(why) if why.code().is_some_and(means_members) => {
                    Ok((Copied { is_busy: changes.is_needed, ..changes.result }, Numbers::new()))
                }
                written => written.map(|()| (changes.result, changes.copies)),
            }
        })?;
        self.copied.extend(copies);
        self.compared_at = Some(Instant::now());
        if is_due {
            self.renewed_at = self.compared_at;
        }
        Ok(Some(result))
    }
}

impl Wanted<'_> {
    /// With `is_fresh`, an offset that the mirror has committed above the source's shows that the group was reset
    /// there.
    fn changes(&self, local: &ByPartition, is_fresh: bool) -> Changes<'_> {
        let (mut changes, way, is_due) = (Changes::default(), self.way, self.is_due);
        for (at, source) in self.offsets {
            let is_reset = |it: &&Stored| is_fresh && it.offset > source.offset && it.author == Author::Mirror;
            let copied = match way {
                Way::In => local.get(at).filter(is_reset).map(|it| it.offset).or(self.copied.get(at).copied()),
                Way::Back => (source.author == Author::Mirror).then_some(source.offset),
            };
            let may_be_older_copy = way == Way::In
                && local.get(at).is_some_and(|it| it.author != Author::Client && it.offset > source.offset);
            let (local, is_stable, local_end) = (local.get(at).map(|it| it.offset), source.is_stable, self.ends[at]);
            let decision = decide(way, &Seen { source: source.offset, is_stable, local, local_end, copied, is_due });
            let after = match decision {
                Decision::Commit { offset, leader_epoch } => {
                    let partition = OffsetCommitRequestPartition {
                        partition_index: at.1,
                        committed_offset: offset,
                        committed_leader_epoch: leader_epoch,
                        committed_metadata: Some(metadata(way, offset, source.offset, &source.metadata).into()),
                    };
                    changes.commits.push((&at.0, partition));
                    Some(offset)
                }
                Decision::Equal | Decision::Keep => local,
                Decision::Unstable => None,
            };
            let Some(after) = after else {
                changes.result.is_unstable = true;
                continue;
            };
            changes.is_needed |= local != Some(after);
            changes.result.may_skip |= decision == Decision::Keep && may_be_older_copy;
            changes.copies.extend((decision != Decision::Keep).then(|| (at.clone(), after)));
            if after != source.offset {
                changes
                    .result
                    .kept
                    .get_or_insert_with(|| (format!("{} partition {}", at.0, at.1), after, source.offset));
            }
        }
        changes
    }
}

/// Replaces the offset metadata of release 0.2.0 in these topics. The coordinator refuses that if the group has
/// members.
pub fn renew_offset_tags(client: &mut Client, group: &Group, topics: &[&str]) -> Result<(), ClientError> {
    let is_old = |((topic, _), it): &(&(String, i32), &Stored)| {
        it.author == Author::Mirror && *it.metadata != *offset_tag(it.offset) && topics.contains(&&**topic)
    };
    if !group.offsets.iter().flatten().any(|it| is_old(&it)) {
        return Ok(());
    }
    let present = read::of_one(client, group.coordinator, &group.name, Offsets::Committed)?;
    let commits = present.iter().filter(is_old).map(|((topic, partition), it)| {
        (
            &**topic,
            OffsetCommitRequestPartition {
                partition_index: *partition,
                committed_offset: it.offset,
                committed_leader_epoch: -1,
                committed_metadata: Some(offset_tag(it.offset).into()),
            },
        )
    });
    write(client, group.coordinator, &group.name, Offsets::Committed, &Vec::from_iter(commits))
}

fn write(
    client: &mut Client,
    to: To,
    group: &str,
    kind: Offsets,
    offsets: &[(&str, OffsetCommitRequestPartition)],
) -> Result<(), ClientError> {
    if kind == Offsets::Start && !offsets.is_empty() {
        return kind.set(
            client,
            group,
            offsets.iter().map(|(topic, at)| (*topic, at.partition_index, at.committed_offset)),
        );
    }
    Committer { group, member_id: "", generation: -1 }.send(client, to, offsets)
}

/// Whether a coordinator refuses offsets from outside with this code, because the group has members.
fn means_members(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::NON_EMPTY_GROUP | ErrorCode::REBALANCE_IN_PROGRESS)
}
