//! Reads all groups of a cluster with their offsets.
//!
//! **Invariant:** it changes nothing. It asks the brokers that list a group, because FindCoordinator can create a topic.

use chronik_client::fetcher::not_now;
use chronik_client::leaders::{Led, partitions_in};
use chronik_client::offsets::{BY_NAME, Offsets};
use chronik_client::{Client, ClientError, To, check, groups, shares};
use chronik_core::mirror::comparison::Author;
use chronik_core::mirror::groups::{is_offset_tag, may_be_copy};
use chronik_core::names::CONSUMER_OFFSETS;
use chronik_proto_kafka::api::list_groups::ListGroupsRequest;
use chronik_proto_kafka::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponsePartition,
};
use chronik_proto_kafka::{ErrorCode, Str};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The groups, and the named partitions, in one request for offsets. They keep a response at a few megabytes.
const GROUPS_PER_REQUEST_MAX: usize = 100;
const PARTITIONS_PER_REQUEST_MAX: usize = 50_000;
/// Partitions are named for all groups together up to this number, which takes about a second.
const NAMED_PARTITIONS_MAX: usize = 1_000_000;

/// An offset of a group.
#[derive(Clone, Debug)]
pub struct Stored {
    pub offset: i64,
    /// Kafka Streams keeps the time of its task here.
    pub metadata: Str,
    /// False, and without an offset, while an open transaction may change it.
    pub is_stable: bool,
    /// Unknown for every start offset.
    pub author: Author,
}

/// By topic and partition.
pub type ByPartition = BTreeMap<(String, i32), Stored>;

pub struct Group {
    pub name: String,
    pub coordinator: To,
    /// Kafka's name of the type, in lower case. Old brokers have only classic groups.
    pub kind: String,
    /// Also true if the broker is too old to list the state.
    pub may_have_members: bool,
    /// Empty until they are read. The error is not transient.
    pub offsets: Result<ByPartition, ClientError>,
}

/// All groups that the user may describe, by name, without offsets. Fails with a transient error if some may be missing.
pub fn list(client: &mut Client) -> Result<Vec<Group>, ClientError> {
    let (before, mut groups) = (coordinators(client)?, BTreeMap::new());
    for coordinator in client.all_nodes() {
        let answer = client.ask(coordinator, &ListGroupsRequest::default())?;
        check(answer.error_code, None, || "listing groups".into())?;
        for listed in answer.groups {
            let name = listed.group_id.to_string();
            let kind = if listed.group_type.is_empty() { "classic".into() } else { listed.group_type.to_lowercase() };
            let may_have_members = !matches!(&*listed.group_state, "Empty" | "Dead");
            groups.insert(
                name.clone(),
                Group { name, coordinator, kind, may_have_members, offsets: Ok(BTreeMap::new()) },
            );
        }
    }
    // No broker lists the groups of a partition that has no leader, or that is moving between two brokers.
    let after = coordinators(client)?;
    if let Some(led) = after.iter().find(|led| led.leader < 0 || !before.contains(led)) {
        return Err(not_now("listing groups".into(), format!("{led} has no leader, or has just got another one")));
    }
    Ok(groups.into_values().collect())
}

/// The partitions that store groups. There are none before the first group, or if the user may not describe them.
fn coordinators(client: &mut Client) -> Result<Vec<Led>, ClientError> {
    let topics = client.metadata(Some(&[CONSUMER_OFFSETS]), false)?.topics;
    Ok(topics.iter().flat_map(|topic| partitions_in(CONSUMER_OFFSETS, topic)).collect())
}

/// The groups that `is_wanted` selects, with all their offsets, or with those in `named` partitions. Only a named partition
/// shows that the first offset of a group is still in an open transaction.
pub fn with_offsets(
    client: &mut Client,
    is_wanted: &dyn Fn(&Group) -> bool,
    named: &[Led],
) -> Result<Vec<Group>, ClientError> {
    client.retry_anywhere(|client| with_offsets_once(client, is_wanted, named))
}

/// Like [`with_offsets`], in one attempt.
pub fn with_offsets_once(
    client: &mut Client,
    is_wanted: &dyn Fn(&Group) -> bool,
    named: &[Led],
) -> Result<Vec<Group>, ClientError> {
    let mut groups = list(client)?;
    groups.retain(is_wanted);
    let named = if groups.len().saturating_mul(named.len()) <= NAMED_PARTITIONS_MAX { named } else { &[] };
    let per_request = (PARTITIONS_PER_REQUEST_MAX / named.len().max(1)).clamp(1, GROUPS_PER_REQUEST_MAX);
    for node in client.all_nodes() {
        let of_node = groups.iter_mut().filter(|group| group.coordinator == node);
        let (shared, mut others): (Vec<_>, Vec<_>) = of_node.partition(|group| group.offset_kind() == Offsets::Start);
        for group in shared {
            group.offsets = lasting(starts(client, node, &group.name))?;
        }
        while !others.is_empty() {
            let names: Vec<&str> = others.iter().take(per_request).map(|group| &*group.name).collect();
            let found = committed(client, node, &names, named, true)?;
            for (group, offsets) in others.drain(..found.len()).zip(found) {
                group.offsets = lasting(offsets)?;
            }
        }
    }
    Ok(groups)
}

/// Separates a transient failure, after which everything is read again, from the result for one group.
fn lasting(offsets: Result<ByPartition, ClientError>) -> Result<Result<ByPartition, ClientError>, ClientError> {
    match offsets {
        Err(why) if why.is_transient() => Err(why),
        offsets => Ok(offsets),
    }
}

/// The offsets of one group at its coordinator, also if an open transaction may change them.
pub fn of_one(client: &mut Client, to: To, name: &str, kind: Offsets) -> Result<ByPartition, ClientError> {
    match kind {
        Offsets::Start => starts(client, to, name),
        Offsets::Committed => committed(client, to, &[name], &[], false)?.pop().unwrap_or(Ok(BTreeMap::new())),
    }
}

fn starts(client: &mut Client, to: To, name: &str) -> Result<ByPartition, ClientError> {
    let stored = |offset| Stored { offset, metadata: Str::default(), is_stable: true, author: Author::Unknown };
    none_if_gone(
        shares::starts(client, to, name).map(|all| all.into_iter().map(|(at, it)| (at, stored(it.offset))).collect()),
    )
}

fn none_if_gone(offsets: Result<ByPartition, ClientError>) -> Result<ByPartition, ClientError> {
    match offsets {
        Err(why) if why.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(BTreeMap::new()),
        offsets => offsets,
    }
}

/// The committed offsets of these groups, in their order. A broker before Kafka 3.0 answers only for the first one.
fn committed(
    client: &mut Client,
    to: To,
    names: &[&str],
    named: &[Led],
    require_stable: bool,
) -> Result<Vec<Result<ByPartition, ClientError>>, ClientError> {
    let Some(first) = names.first() else { return Ok(Vec::new()) };
    let topics = named.chunk_by(|one, other| one.topic == other.topic).map(|of_topic| OffsetFetchRequestTopics {
        name: (&*of_topic[0].topic).into(),
        partition_indexes: of_topic.iter().map(|led| led.id.partition).collect(),
        ..Default::default()
    });
    let topics = (!named.is_empty()).then(|| topics.collect::<Vec<_>>());
    let group = |name: &&str| OffsetFetchRequestGroup {
        group_id: (*name).into(),
        topics: topics.clone(),
        ..Default::default()
    };
    let groups = names.iter().map(group).collect();
    let request = OffsetFetchRequest { group_id: (*first).into(), topics: None, groups, require_stable };
    let answer = client.ask_waiting(to, &request, BY_NAME, Duration::ZERO)?;
    if answer.groups.is_empty() {
        let mut topics = answer.topics.iter().map(|topic| (&topic.name, &topic.partitions));
        return Ok(vec![stored(first, answer.error_code, &mut topics)]);
    }
    let of_group = |name: &&str| match answer.groups.iter().find(|group| *group.group_id == **name) {
        Some(group) => stored(name, group.error_code, &mut group.topics.iter().map(|it| (&it.name, &it.partitions))),
        None => Err(not_now(format!("asking for the offsets of group {name}"), "the response lacks it")),
    };
    Ok(names.iter().map(of_group).collect())
}

fn stored(
    group: &str,
    error_code: i16,
    topics: &mut dyn Iterator<Item = (&Str, &Vec<OffsetFetchResponsePartition>)>,
) -> Result<ByPartition, ClientError> {
    let doing = || format!("asking for the offsets of group {group}");
    let mut all = none_if_gone(check(error_code, None, doing).map(|()| BTreeMap::new()))?;
    for (topic, at) in topics.flat_map(|(topic, partitions)| partitions.iter().map(move |at| (topic, at))) {
        let is_stable = ErrorCode(at.error_code) != ErrorCode::UNSTABLE_OFFSET_COMMIT;
        if is_stable {
            check(at.error_code, None, doing)?;
        }
        if at.committed_offset >= 0 || !is_stable {
            let metadata = at.metadata.clone().unwrap_or_default();
            let author = if is_offset_tag(&metadata, at.committed_offset) {
                Author::Mirror
            } else if may_be_copy(at.committed_leader_epoch, &metadata) {
                Author::Unknown
            } else {
                Author::Client
            };
            let offset = Stored { offset: at.committed_offset, metadata, is_stable, author };
            all.insert((topic.to_string(), at.partition_index), offset);
        }
    }
    Ok(all)
}

impl Group {
    pub fn offset_kind(&self) -> Offsets {
        Offsets::of(&self.kind)
    }

    /// The topics in which it has offsets.
    pub fn topics(&self) -> BTreeSet<&str> {
        self.offsets.iter().flat_map(|offsets| offsets.keys()).map(|(topic, _)| &**topic).collect()
    }

    /// The topics in which it has offsets or assigned partitions. There are none if it has no members.
    pub fn topics_in_use(&self, client: &mut Client) -> Result<BTreeSet<String>, ClientError> {
        let members = match groups::describe(client, self.coordinator, &self.name) {
            Err(why) if why.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Vec::new(),
            described => described?.members,
        };
        let with_offsets = self.topics().into_iter().filter(|_| !members.is_empty()).map(str::to_owned);
        let assigned = members.iter().flat_map(|member| &member.partitions).map(|(topic, _)| topic.clone());
        Ok(with_offsets.chain(assigned).collect())
    }
}
