//! OffsetFetch (9): reads committed offsets of groups. From version 8 a request may contain several groups (KIP-709).
//! From version 10 topics are named by id.
//!
//! If the client asks for stable offsets, one that an open transaction may change is reported as UNSTABLE_OFFSET_COMMIT, and
//! the client retries (KIP-447).
//!
//! A missing offset is reported as −1 without an error, even if the group does not exist. A null list of topics selects
//! all offsets of a group.

use crate::coordination::{coordinator, if_any, loaded};
use crate::fetch_sessions::TopicRef;
use crate::handler::{Call, Handler, Reply};
use crate::resolve;
use chronik_cluster::groups::GroupShard;
use chronik_core::group::Reply as GroupReply;
use chronik_core::group::committed::Offsets;
use chronik_core::group::records::CommittedOffset;
use chronik_core::group::soft_deleted_offsets::soft_deleted_id;
use chronik_core::ids::TopicId;
use chronik_core::metadata::Image;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::offset_fetch::*;
use chronik_proto_kafka::{ErrorCode, Str, Uuid};
use chronik_replicas::error_codes::KafkaError;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::oneshot;

pub use chronik_proto_kafka::api::offset_fetch::OffsetFetchRequest;

const SEVERAL_SINCE: i16 = 8;
const TOPIC_IDS_SINCE: i16 = 10;
/// The first version with an error for the whole group. In earlier versions each partition carries it.
const GROUP_ERROR_SINCE: i16 = 2;

impl Handler for OffsetFetchRequest {
    fn handle(mut self, call: Call) -> Reply<OffsetFetchResponse> {
        self.groups = resolve::without_duplicates(self.groups, |group| group.group_id.clone());
        let pending_commits = pending_commits(&call, &self);
        if pending_commits.is_empty() {
            return Reply::Now(fetch(&call, self));
        }
        Reply::later(async move {
            for pending in pending_commits {
                let _ = pending.await;
            }
            fetch(&call, self)
        })
    }
}

/// The pending commits that this request must wait for: a client that has sent a commit, and then fetches offsets
/// without waiting for its response, must read the committed ones.
fn pending_commits(call: &Call, request: &OffsetFetchRequest) -> Vec<oneshot::Receiver<GroupReply>> {
    let groups = request.groups.iter().map(|group| &group.group_id);
    let groups = groups.chain((call.version() < SEVERAL_SINCE).then_some(&request.group_id));
    let wait = |group: &Str| {
        // The answer reports a refusal.
        if !call.shows(Operation::Describe, Resource::Group(group)) {
            return None;
        }
        let shard = loaded(call, group).ok()?;
        let mut settled = false;
        let answer =
            shard.request(|coordinator, _, key| settled = coordinator.await_pending_writes(group, key).is_some());
        (!settled).then_some(answer)
    };
    groups.filter_map(wait).collect()
}

fn fetch(call: &Call, request: OffsetFetchRequest) -> OffsetFetchResponse {
    if call.version() >= SEVERAL_SINCE {
        let groups = request.groups.into_iter().map(|group| fetch_group(call, group, request.require_stable)).collect();
        return OffsetFetchResponse { groups, ..Default::default() };
    }
    let require_stable = request.require_stable;
    // Earlier versions are converted to a request with a single group.
    let topics = request.topics.map(|topics| {
        let topic = |topic: OffsetFetchRequestTopic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..Default::default()
        };
        topics.into_iter().map(topic).collect()
    });
    let group = OffsetFetchRequestGroup { group_id: request.group_id, topics, ..Default::default() };
    let answer = fetch_group(call, group, require_stable);
    let mut topics = Vec::new();
    for OffsetFetchResponseTopics { name, mut partitions, .. } in answer.topics {
        if call.version() < GROUP_ERROR_SINCE {
            partitions.iter_mut().filter(|it| it.error_code == 0).for_each(|it| it.error_code = answer.error_code);
        }
        topics.push(OffsetFetchResponseTopic { name, partitions });
    }
    OffsetFetchResponse { topics, error_code: answer.error_code, ..Default::default() }
}

fn fetch_group(call: &Call, requested: OffsetFetchRequestGroup, require_stable: bool) -> OffsetFetchResponseGroup {
    let by_id = call.version() >= TOPIC_IDS_SINCE;
    let image = call.broker.metadata.image();
    // Without `__consumer_offsets` there are no committed offsets.
    let shard = if_any(call, coordinator(call, &requested.group_id, Operation::Describe));
    // A member of the new protocol sends its epoch.
    let member = requested.member_id.as_deref();
    let check = |shard: &GroupShard| {
        shard.read(|groups| groups.check_fetch(&requested.group_id, member, requested.member_epoch))
    };
    let shard = shard.and_then(|shard| match shard.as_deref().map(check) {
        Some(Err(error)) => Err(error.code()),
        Some(Ok(())) | None => Ok(shard),
    });
    let (shard, code) = match shard {
        Ok(shard) => (shard, ErrorCode::NONE),
        Err(code) => (None, code),
    };
    if code == ErrorCode::GROUP_AUTHORIZATION_FAILED {
        let topics = if call.version() < GROUP_ERROR_SINCE { requested.topics.unwrap_or_default() } else { Vec::new() };
        let refused = |index: &i32| failed(*index, code);
        let topic = |topic: OffsetFetchRequestTopics| OffsetFetchResponseTopics {
            partitions: topic.partition_indexes.iter().map(refused).collect(),
            topic_id: topic.topic_id,
            name: topic.name,
        };
        let topics = each_once(topics).into_iter().map(topic).collect();
        return OffsetFetchResponseGroup { group_id: requested.group_id, topics, error_code: code.0 };
    }
    let answer = |committed: Committed<'_>| match requested.topics {
        Some(topics) => {
            each_once(topics).into_iter().map(|topic| requested_topic(call, &image, topic, committed, by_id)).collect()
        }
        None => all_topics(call, &image, committed, by_id),
    };
    let topics = match shard {
        Some(shard) => shard.read(|groups| {
            let offsets = &groups.committed_offsets(&requested.group_id);
            let is_pending = |topic: &str, index| groups.is_pending(&requested.group_id, topic, index);
            answer(Committed { offsets, is_unstable: &|topic, index| require_stable && is_pending(topic, index) })
        }),
        None => answer(Committed { offsets: &Offsets::default(), is_unstable: &|_, _| false }),
    };
    OffsetFetchResponseGroup { group_id: requested.group_id, topics, error_code: code.0 }
}

/// The offsets of a group.
#[derive(Clone, Copy)]
struct Committed<'a> {
    offsets: &'a Offsets,
    /// Whether the client must wait for the end of a transaction that may change this offset.
    is_unstable: &'a dyn Fn(&str, i32) -> bool,
}

/// Removes duplicate partitions. Each of them could add a commit's metadata to the response, which may be much larger
/// than the request.
fn each_once(mut topics: Vec<OffsetFetchRequestTopics>) -> Vec<OffsetFetchRequestTopics> {
    let mut seen = BTreeSet::new();
    for topic in &mut topics {
        let OffsetFetchRequestTopics { name, topic_id, partition_indexes } = topic;
        partition_indexes.retain(|index| seen.insert((name.clone(), *topic_id, *index)));
    }
    topics
}

fn requested_topic(
    call: &Call,
    image: &Image,
    requested: OffsetFetchRequestTopics,
    committed: Committed<'_>,
    by_id: bool,
) -> OffsetFetchResponseTopics {
    let topic: Result<(&str, TopicId), ErrorCode> = if by_id {
        resolve::topic(image, &TopicRef::Id(resolve::topic_id(requested.topic_id)))
            .map(|topic| (&*topic.name, topic.id))
    } else {
        Ok((&requested.name, image.topic(&requested.name).map_or(TopicId::NONE, |topic| topic.id)))
    };
    let topic =
        topic.and_then(|(name, id)| call.require(Operation::Describe, Resource::Topic(name)).map(|()| (name, id)));
    let partition = |index: &i32| match topic {
        Ok((name, _)) if (committed.is_unstable)(name, *index) => failed(*index, ErrorCode::UNSTABLE_OFFSET_COMMIT),
        Ok((name, id)) => partition(*index, committed.offsets.get_of(name, id, *index)),
        Err(code) => failed(*index, code),
    };
    OffsetFetchResponseTopics {
        partitions: requested.partition_indexes.iter().map(partition).collect(),
        topic_id: requested.topic_id,
        name: requested.name,
    }
}

fn all_topics<'a>(
    call: &Call,
    image: &'a Image,
    committed: Committed<'a>,
    by_id: bool,
) -> Vec<OffsetFetchResponseTopics> {
    let Committed { offsets, is_unstable } = committed;
    let mut topics = Vec::new();
    let is_shown = |name: &str| call.shows(Operation::Describe, Resource::Topic(name));
    // The offsets of a topic that was just restored may not have their name back yet.
    let name_of =
        |stored: &'a str| soft_deleted_id(stored).map_or(Some(stored), |id| Some(&*image.topic_by_id(id)?.name));
    let mut indexes = BTreeMap::<&str, BTreeSet<i32>>::new();
    for (name, partitions) in offsets.topics().filter_map(|(stored, partitions)| Some((name_of(stored)?, partitions))) {
        indexes.entry(name).or_default().extend(partitions.keys());
    }
    for (name, partitions) in indexes.into_iter().filter(|(name, _)| is_shown(name)) {
        let id = image.topic(name).map_or(TopicId::NONE, |topic| topic.id);
        // A deleted topic has no id.
        if by_id && id == TopicId::NONE {
            continue;
        }
        let of_topic = partitions.iter().filter_map(|index| Some((*index, offsets.get_of(name, id, *index)?)));
        let one = |(index, committed)| match is_unstable(name, index) {
            true => failed(index, ErrorCode::UNSTABLE_OFFSET_COMMIT),
            false => partition(index, Some(committed)),
        };
        let partitions: Vec<_> = of_topic.map(one).collect();
        if !partitions.is_empty() {
            let (name, topic_id) = if by_id { (Str::default(), resolve::uuid(id)) } else { (name.into(), Uuid::ZERO) };
            topics.push(OffsetFetchResponseTopics { name, topic_id, partitions });
        }
    }
    topics
}

fn failed(index: i32, code: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions { error_code: code.0, ..partition(index, None) }
}

fn partition(partition_index: i32, offset: Option<&CommittedOffset>) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: offset.map_or(-1, |offset| offset.offset),
        committed_leader_epoch: offset.map_or(-1, |offset| offset.leader_epoch),
        metadata: Some(offset.map(|offset| offset.metadata.as_str().into()).unwrap_or_default()),
        error_code: 0,
    }
}
