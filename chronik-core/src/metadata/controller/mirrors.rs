//! Creates mirrored topics, changes their states, and stores what the copier reports ([`crate::metadata::mirror`]).

use super::create_partitions::add_partitions;
use super::draft::Draft;
use super::{CreatePartitionsError, CreateTopicError, Decision, MorePartitions, NewTopic, create_topics};
use crate::ids::{LeaderEpoch, Offset, TopicId};
use crate::metadata::backup::PRODUCER_IDS_SKIPPED;
use crate::metadata::image::{Image, Partition, Topic};
use crate::metadata::mirror::{
    BASE_EPOCH_DISTANCE, Ends, Mirror, MirrorChange, Mirrored, MirroredPartition, NewMirror, NewSourceEpochs, Seen,
    SourceChange,
};
use crate::metadata::records::{PartitionRecord, ProducerIdsRecord, Record};
use crate::metadata::snapshot::partition_record;
use crate::names;
use crate::partition::mirrored::State;
use crate::time::Timestamp;
use std::collections::BTreeMap;

/// The characters of a reason, of addresses, and of each text in a report. The rest is cut off: all nodes keep them.
const TEXT_CHARS_MAX: usize = 1_000;
/// The changes at the source for one topic. A switch and a return make fewer than ten.
const SOURCE_CHANGES_MAX: usize = 64;
/// The groups that a report names.
const GROUPS_MAX: usize = 20;
/// Leaves room for the elections here.
pub(super) const SOURCE_EPOCH_MAX: i32 = i32::MAX / 2;
/// The time between two stored reports of a topic: if an operator may wait for the new one, if only its ends have moved, and if
/// nothing has changed.
const REPORT_PAUSES_MS: [u64; 3] = [1_000, 5_000, 30_000];
/// The ranges of producer ids that clusters with mirrored topics choose from. All lie below the ids of copied batches (2^56).
const PRODUCER_ID_RANGES: i64 = 1 << 20;

/// Why a topic was not mirrored or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    #[error("the source of topic {0} is this cluster itself. Check --from and --bootstrap")]
    OwnCluster(String),
    #[error("topic {0} is internal, and cannot be mirrored")]
    Internal(String),
    #[error(
        "topic {0} exists in this cluster and is not mirrored, so its offsets would differ from the source's. Delete it here if \
         its records are not needed, or exclude it"
    )]
    NotMirrored(String),
    #[error("topic {name} is mirrored from cluster {has} at {addresses}, not from cluster {asked}. Check --from")]
    OtherCluster { name: String, has: String, addresses: String, asked: String },
    #[error("topic {0} was deleted and created again at the source. To copy the new topic, delete the one here")]
    OtherTopic(String),
    #[error("topic {name} has more partitions at the source, and cannot get them here in the state {state}")]
    CannotGrow { name: String, state: State },
    #[error("topic {name} cannot be created: {why}")]
    Create { name: String, why: CreateTopicError },
    #[error("topic {name} cannot get more partitions: {why}")]
    Grow { name: String, why: CreatePartitionsError },
    #[error("the mirrored topic with the id {0} was deleted")]
    Deleted(TopicId),
    #[error("another command has changed topic {name} meanwhile. Its state is {state} now")]
    ChangedMeanwhile { name: String, state: State },
    #[error("the state of topic {name} cannot change from {from} to {to}")]
    WrongState { name: String, from: State, to: State },
    #[error("the request for topic {name} is invalid: {why}")]
    Invalid { name: String, why: &'static str },
    #[error("{0}")]
    Restore(String),
}

/// For each topic of a request, its new description or its refusal.
pub type MirrorsReply = Vec<Result<Mirrored, MirrorError>>;

pub(super) fn cut(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

fn described(image: &Image, id: TopicId) -> Result<Mirrored, MirrorError> {
    image.mirrored(id).ok_or(MirrorError::Deleted(id))
}

fn find(image: &Image, id: TopicId) -> Result<(&Topic, &Mirror), MirrorError> {
    let found = image
        .topic_by_id(id)
        .and_then(|topic| Some((&**topic, topic.mirror.as_deref().filter(|it| !it.is_of_backup)?)));
    found.ok_or(MirrorError::Deleted(id))
}

/// Decides each topic on its own. A repeated request changes nothing. For `new_id`, see [`create_topics()`].
pub fn create_mirrors(
    image: &Image,
    wanted: &[NewMirror],
    now: Timestamp,
    new_id: impl FnMut() -> TopicId,
) -> Decision<MirrorsReply> {
    let is_new = |new: &&NewMirror| check_new(image, new).is_ok() && image.topic(&new.name).is_none();
    let topics: Vec<NewTopic> = wanted.iter().filter(is_new).map(new_topic).collect();
    let Decision { records, reply } = create_topics(image, &topics, new_id);
    let created: BTreeMap<_, _> = reply.into_iter().collect();
    let by_id = wanted.iter().filter_map(|new| Some((&created.get(&new.name)?.as_ref().ok()?.id.0[..], new)));
    let by_id: BTreeMap<&[u8], &NewMirror> = by_id.collect();
    let mut draft = Draft::new(image);
    for record in records {
        draft.push(match record {
            Record::Partition(partition) => at_base_epoch(by_id[&partition.topic_id[..]], partition),
            other => other,
        });
    }
    let mut decide = |new: &NewMirror| {
        check_new(image, new)?;
        let id = match created.get(&new.name) {
            Some(Err(why)) => return Err(MirrorError::Create { name: new.name.clone(), why: why.clone() }),
            Some(Ok(topic)) => {
                let mirror = Mirror { since: now, created: now, source: new.source.clone(), ..Mirror::default() };
                draft.push(completed(mirror, new).to_record(topic.id));
                topic.id
            }
            None => grow(&mut draft, new)?,
        };
        described(draft.image(), id)
    };
    let reply = wanted.iter().map(&mut decide).collect();
    let first_id = first_producer_id(image);
    if !by_id.is_empty() && image.next_producer_id() < first_id {
        draft.push(Record::ProducerIds(ProducerIdsRecord { next: first_id }));
    }
    draft.decide(reply)
}

/// Producers whose address passes to this cluster keep the ids that the source gave them, so new producers must get others.
/// The range depends on the cluster's id, because the source may have skipped ids for the same reason.
fn first_producer_id(image: &Image) -> i64 {
    let range = image.cluster_id().bytes().fold(0, |sum, byte| (sum * 67 + i64::from(byte)) % PRODUCER_ID_RANGES);
    (range + 1) * PRODUCER_IDS_SKIPPED
}

fn check_new(image: &Image, new: &NewMirror) -> Result<(), MirrorError> {
    let invalid = |why| Err(MirrorError::Invalid { name: cut(&new.name), why });
    if new.source.cluster_id == image.cluster_id() {
        Err(MirrorError::OwnCluster(cut(&new.name)))
    } else if names::is_internal(&new.name) {
        Err(MirrorError::Internal(new.name.clone()))
    } else if new.source.cluster_id.len() > TEXT_CHARS_MAX {
        invalid("the source's cluster id is too long")
    } else if new.leader_epochs.iter().any(|epoch| epoch.0 > SOURCE_EPOCH_MAX) {
        invalid("a leader epoch of the source is above 2^30")
    } else {
        Ok(())
    }
}

pub(super) fn new_topic(new: &NewMirror) -> NewTopic {
    NewTopic {
        name: new.name.clone(),
        partitions: i32::try_from(new.leader_epochs.len()).unwrap_or(i32::MAX),
        replication_factor: new.replication_factor,
        assignments: Vec::new(),
        configs: new.configs.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect(),
    }
}

fn base_epoch(at_source: LeaderEpoch) -> LeaderEpoch {
    LeaderEpoch(at_source.0.max(0) + BASE_EPOCH_DISTANCE)
}

/// Makes a new partition begin with its base epoch.
pub(super) fn at_base_epoch(new: &NewMirror, partition: PartitionRecord) -> Record {
    let at_source = usize::try_from(partition.partition).ok().and_then(|number| new.leader_epochs.get(number));
    let leader_epoch = base_epoch(at_source.copied().unwrap_or_default()).0;
    Record::Partition(PartitionRecord { leader_epoch, ..partition })
}

/// Adds the partitions that `mirror` lacks, and sets the addresses.
pub(super) fn completed(mut mirror: Mirror, new: &NewMirror) -> Mirror {
    let added = new.leader_epochs.iter().skip(mirror.partitions.len());
    let added = added.map(|epoch| MirroredPartition { base_epoch: base_epoch(*epoch), ..MirroredPartition::default() });
    mirror.partitions.extend(added);
    mirror.source.addresses = cut(&new.source.addresses);
    mirror
}

/// Brings an existing topic up to date.
fn grow(draft: &mut Draft, new: &NewMirror) -> Result<TopicId, MirrorError> {
    let name = new.name.clone();
    let found = draft
        .image()
        .topic(&name)
        .and_then(|topic| Some((topic.id, topic.mirror.clone().filter(|it| !it.is_of_backup)?)));
    let Some((id, mirror)) = found else { return Err(MirrorError::NotMirrored(name)) };
    let (has, asked) = (&mirror.source, &new.source);
    if has.cluster_id != asked.cluster_id {
        let (addresses, has, asked) = (has.addresses.clone(), has.cluster_id.clone(), asked.cluster_id.clone());
        return Err(MirrorError::OtherCluster { name, has, addresses, asked });
    }
    if has.topic_id != asked.topic_id {
        return Err(MirrorError::OtherTopic(name));
    }
    if new.leader_epochs.len() > mirror.partitions.len() {
        if !mirror.state.accepts_copies() {
            return Err(MirrorError::CannotGrow { name, state: mirror.state });
        }
        let more = MorePartitions { topic: name.clone(), count: new_topic(new).partitions, assignments: None };
        let Decision { records, mut reply } = add_partitions(draft.image(), &[more], true);
        if let Some((_, Err(why))) = reply.pop() {
            return Err(MirrorError::Grow { name, why });
        }
        for record in records {
            if let Record::Partition(partition) = record {
                draft.push(at_base_epoch(new, partition));
            }
        }
    }
    let next = completed(Mirror::clone(&mirror), new);
    if next != *mirror {
        draft.push(next.to_record(id));
    }
    Ok(id)
}

/// Makes all changes, or none. Replies with the changed topics.
pub fn change_mirrors(
    image: &Image,
    changes: &[MirrorChange],
    now: Timestamp,
) -> Result<Decision<Vec<Mirrored>>, MirrorError> {
    let (mut draft, mut reply) = (Draft::new(image), Vec::new());
    for change in changes {
        changed(draft.image(), change, now)?.into_iter().for_each(|record| draft.push(record));
        reply.push(described(draft.image(), change.topic)?);
    }
    Ok(draft.decide(reply))
}

fn changed(image: &Image, change: &MirrorChange, now: Timestamp) -> Result<Vec<Record>, MirrorError> {
    let (topic, was) = find(image, change.topic)?;
    let (name, from, to) = (topic.name.to_string(), was.state, change.state);
    if change.version != was.version {
        return Err(MirrorError::ChangedMeanwhile { name, state: from });
    }
    if !from.may_become(to) {
        return Err(MirrorError::WrongState { name, from, to });
    }
    // Partitions are added without a new version.
    if !change.switch_offsets.is_empty() && change.switch_offsets.len() < was.partitions.len() {
        return Err(MirrorError::ChangedMeanwhile { name, state: from });
    }
    check_change(was, change).map_err(|why| MirrorError::Invalid { name, why })?;
    let mut is = Mirror {
        state: to,
        reason: if to == State::Stopped { cut(&change.reason) } else { String::new() },
        version: was.version + 1,
        since: if from == to { was.since } else { now },
        source_changes: change.source_changes.clone(),
        ..was.clone()
    };
    for (partition, offset) in is.partitions.iter_mut().zip(&change.switch_offsets) {
        partition.switch_offset = Some(*offset);
    }
    if from == to {
        return Ok(vec![is.to_record(topic.id)]);
    }
    let fenced: Vec<Partition> = topic.partitions.iter().map(in_next_epoch).collect();
    for (partition, state) in is.partitions.iter_mut().zip(&fenced) {
        match to {
            State::Following => (partition.switch_offset, partition.own_epoch) = (None, None),
            State::EndingReturn => partition.source_epochs.clear(),
            _ if to.accepts_writes() => partition.own_epoch = partition.own_epoch.or(Some(state.leader_epoch)),
            _ => {}
        }
    }
    let partitions = (0..).zip(&fenced).map(|(number, state)| partition_record(topic.id, number, state));
    Ok(std::iter::once(is.to_record(topic.id)).chain(partitions).collect())
}

pub(super) fn in_next_epoch(was: &Partition) -> Partition {
    let leader_epoch = LeaderEpoch(was.leader_epoch.0.saturating_add(1));
    Partition { leader_epoch, partition_epoch: was.partition_epoch.saturating_add(1), ..was.clone() }
}

fn check_change(was: &Mirror, change: &MirrorChange) -> Result<(), &'static str> {
    let (offsets, to) = (&change.switch_offsets, change.state);
    let opens = to.accepts_writes() && was.state.is_before_switch();
    let lowers = was.partitions.iter().zip(offsets).any(|(it, new)| *new < it.switch_offset.unwrap_or(Offset::ZERO));
    let is_long = |change: &SourceChange| match change {
        SourceChange::AddedAcl(rule) => rule.to_string().len() > TEXT_CHARS_MAX,
        SourceChange::Config { name, value, earlier } => {
            name.len() + value.len() + earlier.as_ref().map_or(0, String::len) > TEXT_CHARS_MAX
        }
    };
    if to == State::Stopped && change.reason.is_empty() {
        Err("a stop needs a reason")
    } else if change.source_changes.len() > SOURCE_CHANGES_MAX || change.source_changes.iter().any(is_long) {
        Err("its changes at the source are too many or too long")
    } else if offsets.len() > was.partitions.len() || (opens && offsets.is_empty()) {
        Err("it needs one switch offset for each partition")
    } else if !offsets.is_empty() && to.is_before_switch() {
        Err("this state has no switch offsets")
    } else if lowers {
        Err("a switch offset cannot decrease")
    } else {
        Ok(())
    }
}

/// Decides each topic on its own.
///
/// A stored epoch is never lowered: another copier may have appended a batch of it.
pub fn store_source_epochs(image: &Image, topics: &[NewSourceEpochs]) -> Decision<MirrorsReply> {
    let mut draft = Draft::new(image);
    let mut store = |new: &NewSourceEpochs| {
        let unknown = unknown_epochs(draft.image(), new)?;
        if !unknown.epochs.is_empty() {
            draft.push(unknown.to_record());
        }
        described(draft.image(), new.topic)
    };
    let reply = topics.iter().map(&mut store).collect();
    draft.decide(reply)
}

fn unknown_epochs(image: &Image, new: &NewSourceEpochs) -> Result<NewSourceEpochs, MirrorError> {
    let (topic, mirror) = find(image, new.topic)?;
    let name = topic.name.to_string();
    if new.version != mirror.version {
        return Err(MirrorError::ChangedMeanwhile { name, state: mirror.state });
    }
    let (mut epochs, mut added) = (Vec::new(), BTreeMap::new());
    for &(number, it) in &new.epochs {
        let Some(partition) = mirror.partition(number) else {
            return Err(MirrorError::Invalid { name, why: "a partition does not exist" });
        };
        let highest = added.get(&number).or(partition.source_epochs.last().map(|last| &last.epoch));
        if highest.is_none_or(|highest| *highest < it.epoch) {
            added.insert(number, it.epoch);
            epochs.push((number, it));
        }
    }
    Ok(NewSourceEpochs { topic: new.topic, version: new.version, epochs })
}

/// Stores the reports that are due. Those about an earlier version of a topic are ignored.
pub fn report_mirrors(image: &Image, reports: &[(TopicId, Seen)], now: Timestamp) -> Decision<()> {
    let reports: BTreeMap<TopicId, &Seen> = reports.iter().map(|(id, seen)| (*id, seen)).collect();
    let records = reports.into_iter().filter_map(|(id, seen)| {
        let (_, mirror) = find(image, id).ok()?;
        if seen.version != mirror.version || seen.ends.len() != mirror.partitions.len() {
            return None;
        }
        let groups_on_both_sides = seen.groups_on_both_sides.iter().take(GROUPS_MAX).map(|it| cut(it)).collect();
        let (ends, trouble) = (seen.ends.clone(), cut(&seen.trouble));
        let mut seen = Seen { at: now, version: seen.version, ends, groups_on_both_sides, trouble };
        let last = image.mirror_seen(id);
        for (ends, before) in seen.ends.iter_mut().zip(last.iter().flat_map(|last| &last.ends)) {
            ends.caught_up = ends.caught_up.max(before.caught_up);
        }
        last.is_none_or(|last| is_due(mirror, last, &seen)).then(|| seen.to_record(id))
    });
    Decision::new(records.collect(), ())
}

fn is_due(mirror: &Mirror, last: &Seen, seen: &Seen) -> bool {
    let is_awaited = seen.ends.len() != last.ends.len()
        || seen.groups_on_both_sides != last.groups_on_both_sides
        || seen.trouble.is_empty() != last.trouble.is_empty()
        || (seen.lag() == 0 && last.lag() > 0)
        || (mirror.written_at_source(seen) > 0 && mirror.written_at_source(last) == 0);
    // After a restart, the copier skips deleted records only in partitions that have never caught up. A command that changes
    // the state may report only once.
    let has_caught_up = |(is, was): (&Ends, &Ends)| is.caught_up.is_some() && was.caught_up.is_none();
    if seen.version != last.version || seen.ends.iter().zip(&last.ends).any(has_caught_up) {
        return true;
    }
    let [awaited, moved, unchanged] = REPORT_PAUSES_MS;
    let offsets = |ends: &Ends| (ends.source, ends.copied);
    let pause = match (is_awaited, seen.ends.iter().map(offsets).ne(last.ends.iter().map(offsets))) {
        (true, _) => awaited,
        (false, true) => moved,
        (false, false) => unchanged,
    };
    // The clock of an earlier controller may have been ahead.
    seen.at.0.abs_diff(last.at.0) >= pause
}
