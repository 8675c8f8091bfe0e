//! Copies the offsets of groups of all types from one cluster to another. [`read`] reads them, and [`one`] copies one group.

mod one;
pub mod read;

pub use chronik_core::mirror::groups::Way;

use super::group_settings;
use super::source::{Sides, at_source};
use crate::group::delete_offsets;
use chronik_admin::failure::Failure;
use chronik_client::leaders::Led;
use chronik_client::offsets::{self, Offsets};
use chronik_client::{Client, ClientError, Isolation, LATEST};
use chronik_core::ids::TopicId;
use chronik_core::mirror::comparison::Author;
use one::{Copied, Known, Numbers};
use read::Group;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// The result of a pass over all groups.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The groups that have offsets in the topics, and are in none of the lists.
    pub copied: usize,
    /// The groups with offsets in an open transaction.
    pub unstable: Vec<String>,
    /// The groups that need new offsets, but have members in the cluster that is written.
    pub busy: Vec<String>,
    /// The groups that keep a higher offset, which may be a copy from before a reset.
    pub ahead: Vec<String>,
    pub notes: Vec<String>,
}

/// The groups with members that are assigned one of these topics, or have offsets in it. This includes groups with members that
/// the user may list, but not describe.
pub fn members(client: &mut Client, topics: &[&str]) -> Result<Vec<String>, ClientError> {
    let topics = BTreeSet::from_iter(topics.iter().copied());
    client.retry_anywhere(|client| {
        let mut names = Vec::new();
        for group in read::with_offsets(client, &|group| group.may_have_members, &[])? {
            if group.offsets.is_err() || group.topics_in_use(client)?.iter().any(|topic| topics.contains(&**topic)) {
                names.push(group.name);
            }
        }
        Ok(names)
    })
}

/// Copies the offsets that all groups have in these topics, when the records have been copied. Fails if a group cannot be
/// copied, unless it is `ignored`.
pub fn copy_last(
    from: &mut Client,
    to: &mut Client,
    topics: &[&str],
    way: Way,
    ignored: &[String],
) -> Result<Outcome, Failure> {
    let [at_from, at_to]: [fn(ClientError) -> Failure; 2] =
        if way == Way::In { [at_source, Failure::from] } else { [Failure::from, at_source] };
    let found = to.retry_anywhere(|to| {
        let partitions = partitions(to, topics)?;
        let (ends, failure) = ends(to, &partitions);
        failure.map_or(Ok((partitions, ends)), Err)
    });
    let (partitions, ends) = found.map_err(at_to)?;
    let (mut outcome, mut names) = (Outcome::default(), Vec::new());
    for group in read::with_offsets(from, &|_| true, &partitions).map_err(at_from)? {
        let (name, kind) = (group.name.clone(), group.offset_kind());
        let at_side = if group.offsets.is_ok() { at_to } else { at_from };
        match Known::default().copy(to, group, way, &ends, None) {
            Ok(None) => continue,
            Ok(Some(Copied { is_unstable: true, .. })) => outcome.unstable.push(name.clone()),
            Ok(Some(Copied { is_busy: true, .. })) => outcome.busy.push(name.clone()),
            Ok(Some(Copied { may_skip: true, .. })) if !ignored.contains(&name) => outcome.ahead.push(name.clone()),
            Ok(Some(Copied { kept, .. })) => {
                outcome.copied += 1;
                outcome.notes.extend(kept.map(|(partition, own, other)| {
                    format!(
                        "group {name} continues at offset {own} of {partition}, although it had {other} in the other cluster. \
                         `chronik group reset-offsets` changes that"
                    )
                }));
            }
            // Kafka 3 has no share groups.
            Err(why) if ignored.contains(&name) || matches!(why, ClientError::NotServed { .. }) => {
                outcome.notes.push(not_copied(&name, &why));
            }
            Err(why) => {
                let present = if why.is_transient() { Vec::new() } else { read::list(to).unwrap_or_default() };
                if let Some(other) = present.iter().find(|it| it.name == name && it.offset_kind() != kind) {
                    let side = if way == Way::In { "here" } else { "at the source" };
                    return Err(Failure::failed(format!(
                        "the offsets of group {name} cannot be copied: it is a {} group {side}, and has another type in the \
                         other cluster\n  Run `chronik group delete {name}` {side}, or leave it out with --ignore-group.",
                        other.kind
                    )));
                }
                return Err(at_side(why)
                    .with_hint(&format!("The offsets of group {name} are not copied. --ignore-group leaves it out.")));
            }
        }
        names.push(name);
    }
    if way == Way::In {
        let names = Vec::from_iter(names.iter().map(String::as_str));
        group_settings::copy(from, to, &names, group_settings::Pass::Last, &mut outcome.notes)?;
    }
    Ok(outcome)
}

/// Deletes the copied offsets of groups that the source has deleted or expired. `listed` has its groups. A group
/// stays unless all its offsets here have the mirror's metadata.
pub fn follow_deletions(
    sides: &mut Sides,
    listed: &BTreeSet<String>,
    topics: &[&str],
    notes: &mut Vec<String>,
) -> Result<(), ClientError> {
    let is_unlisted = |group: &Group| !group.may_have_members && !listed.contains(&group.name);
    let are_copies = |offsets: &read::ByPartition| offsets.values().all(|it| it.author == Author::Mirror);
    for group in read::with_offsets(&mut sides.target, &is_unlisted, &[])? {
        let (name, read) = (&group.name, Vec::from_iter(group.topics().into_iter().filter(|it| topics.contains(it))));
        // A list also lacks the groups that the user may not describe, so the coordinator must confirm it.
        if read.is_empty()
            || !group.offsets.as_ref().is_ok_and(are_copies)
            || !offsets::committed(&mut sides.source, name).is_ok_and(|it| it.is_empty())
        {
            continue;
        }
        // The source deletes offsets with their topic, whose copy then needs them.
        for topic in super::ends::look_up(&mut sides.source, &read)?.topics.keys() {
            let present = read::of_one(&mut sides.target, group.coordinator, name, Offsets::Committed)?;
            let partitions = Vec::from_iter(present.keys().filter(|at| at.0 == *topic).map(|at| at.1));
            if are_copies(&present) && !partitions.is_empty() {
                delete_offsets::delete(
                    &mut sides.target,
                    group.coordinator,
                    Offsets::Committed,
                    name,
                    topic,
                    &partitions,
                )?;
                notes.push(format!("the source no longer has group {name}, so its copied offsets are deleted"));
            }
        }
    }
    Ok(())
}

/// Replaces the offset metadata of release 0.2.0 in groups without members, in one attempt. Kafka Streams 2.8 cannot
/// read it.
pub fn renew_offset_tags(target: &mut Client, topics: &[&str]) {
    let failures = match read::with_offsets_once(target, &|group| !group.may_have_members, &[]) {
        Ok(groups) => groups.iter().filter_map(|group| one::renew_offset_tags(target, group, topics).err()).collect(),
        Err(why) => vec![why],
    };
    if let Some(why) = failures.first() {
        chronik_admin::failure::note(&format!(
            "If release 0.2.0 has copied offsets, repeat the command to update their metadata: {why}"
        ));
    }
}

fn not_copied(name: &str, why: &ClientError) -> String {
    format!("the offsets of group {name} are not copied: {why}")
}

/// Copies groups again and again while topics follow their source.
#[derive(Default)]
pub struct Follower {
    known: BTreeMap<String, Known>,
    /// The topics of the last pass. One that is copied again has another id, and no offsets.
    topics: BTreeSet<TopicId>,
    /// The group at which the last pass has failed. The next one begins after it, so that it holds up no other for long.
    failed: String,
}

impl Follower {
    /// Copies the offsets that these groups of the source have in these topics. A group with members here keeps its offsets.
    /// `read_at` is a time before they were read.
    pub fn pass(
        &mut self,
        target: &mut Client,
        mut groups: Vec<Group>,
        read_at: Instant,
        topics: &[&str],
        notes: &mut Vec<String>,
    ) -> Result<(), ClientError> {
        let listed: BTreeSet<&str> = groups.iter().map(|group| &*group.name).collect();
        self.known.retain(|name, _| listed.contains(&**name));
        let read: BTreeSet<&str> = groups.iter().flat_map(Group::topics).collect();
        let topics = Vec::from_iter(topics.iter().copied().filter(|topic| read.contains(topic)));
        // A partition without a leader waits for the next pass.
        let partitions = target.retry_anywhere(|target| partitions(target, &topics))?;
        let (ends, _) = ends(target, &partitions);
        let ids: BTreeSet<TopicId> = partitions.iter().map(|led| led.id.topic).collect();
        if ids != self.topics {
            self.known.values_mut().for_each(Known::doubt);
            self.topics = ids;
        }
        let first = groups.partition_point(|group| group.name <= self.failed);
        groups.rotate_left(first);
        for group in groups {
            let name = group.name.clone();
            match self.known.entry(name.clone()).or_default().copy(target, group, Way::In, &ends, Some(read_at)) {
                Err(why) if why.is_transient() => {
                    self.failed = name;
                    return Err(why);
                }
                Err(why) => notes.push(not_copied(&name, &why)),
                Ok(_) => {}
            }
        }
        Ok(())
    }
}

/// The partitions of topics that must exist, in one attempt.
fn partitions(client: &mut Client, topics: &[&str]) -> Result<Vec<Led>, ClientError> {
    let found = super::ends::look_up(client, topics)?.topics;
    match topics.iter().find(|topic| !found.contains_key(**topic)) {
        Some(topic) => Err(ClientError::not_yet(&format!("waiting for the metadata of topic {topic}"))),
        None => Ok(found.into_values().flatten().collect()),
    }
}

/// The high watermarks that are known, and why one of the others is not.
fn ends(client: &mut Client, partitions: &[Led]) -> (Numbers, Option<ClientError>) {
    let (mut ends, mut failure) = (Numbers::new(), None);
    for (led, end) in partitions.iter().zip(client.offsets_of(partitions, LATEST, Isolation::ReadUncommitted)) {
        match end {
            Ok(end) => drop(ends.insert((led.topic.to_string(), led.id.partition), end)),
            // Partitions share the error of a request, so the last of them gets it.
            Err(why) => failure = std::rc::Rc::into_inner(why).or(failure),
        }
    }
    (ends, failure)
}

/// For each topic, those of these groups of the source that use it and have members in both clusters.
pub fn on_both_sides(
    source: &mut Client,
    target: &mut Client,
    groups: &[Group],
) -> Result<BTreeMap<String, Vec<String>>, ClientError> {
    let here = target.retry_anywhere(read::list)?.into_iter().filter(|group| group.may_have_members);
    let here: BTreeSet<String> = here.map(|group| group.name).collect();
    let mut by_topic = BTreeMap::<String, Vec<String>>::new();
    for group in groups.iter().filter(|it| it.may_have_members && it.offsets.is_ok() && here.contains(&it.name)) {
        for topic in group.topics_in_use(source)? {
            by_topic.entry(topic).or_default().push(group.name.clone());
        }
    }
    Ok(by_topic)
}
