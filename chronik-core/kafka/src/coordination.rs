//! Functions that the handlers of group APIs share: finding the coordinator and converting its errors.

use crate::handler::Call;
use crate::limits::with_warning;
use chronik_cluster::groups::GroupShard;
use chronik_config::Config;
use chronik_core::group::limits::{ELEMENT_BYTES, FIELD_BYTES_MAX, SHARE_GROUP_ID_BYTES_MAX};
use chronik_core::group::state::Group;
use chronik_core::group::{Coordinator, GroupError, Reply};
use chronik_core::metadata::Image;
use chronik_core::metadata::group_config::GroupType;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::KafkaError;
use std::sync::Arc;
use tokio::sync::oneshot;

/// An error code, and a message if the code does not say everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal(pub ErrorCode, pub Option<Str>);

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self(code, None)
    }
}

impl Refusal {
    pub fn invalid(message: &'static str) -> Self {
        Self(ErrorCode::INVALID_REQUEST, Some(Str::from_static(message)))
    }

    /// The answer to a heartbeat that the coordinator has refused. Logs a limit that is the cause.
    pub(crate) fn of_heartbeat(config: &Config, error: GroupError) -> Self {
        Self(with_warning(config, error.code()), Some(error.to_string().into()))
    }

    /// The code and the message of a result, as responses have them.
    pub fn fields<T>(result: &Result<T, Self>) -> (i16, Option<Str>) {
        result.as_ref().err().map_or((0, None), |Self(code, message)| (code.0, message.clone()))
    }
}

/// Refuses requests for a type of groups whose feature is not finalized.
pub(crate) fn check_enabled(image: &Image, group_type: GroupType) -> Result<(), Refusal> {
    if image.has_groups_of(group_type) {
        return Ok(());
    }
    let (name, feature) = (group_type.name(), group_type.feature());
    let otherwise = if group_type == GroupType::Share { "" } else { ", or set group.protocol=classic" };
    let message = format!("The group protocol {name} is not enabled. Finalize {feature} 1{otherwise}.");
    Err(Refusal(ErrorCode::UNSUPPORTED_VERSION, Some(message.into())))
}

/// The coordinator for a heartbeat. `check` refuses what is invalid by itself.
pub(crate) fn coordinator_of_heartbeat(
    call: &Call,
    group_type: GroupType,
    group: &str,
    joins: bool,
    check: impl FnOnce() -> Result<(), Refusal>,
) -> Result<Arc<GroupShard>, Refusal> {
    check_enabled(&call.broker.metadata.image(), group_type)?;
    authorize(call, group, Operation::Read)?;
    if group.trim().is_empty() {
        return Err(Refusal::invalid("GroupId can't be empty."));
    }
    check()?;
    let shard = loaded(call, group)?;
    if group_type == GroupType::Share
        && group.len() > SHARE_GROUP_ID_BYTES_MAX
        && shard.read(|groups| groups.group(group).is_none())
    {
        return Err(too_large("The id of the share group", group.len(), SHARE_GROUP_ID_BYTES_MAX, "Use a shorter one"));
    }
    Ok(with_room(call, shard, group, joins)?)
}

/// The refusal of a part of a request that exceeds its limit.
pub fn too_large(what: &str, bytes: usize, bytes_max: usize, remedy: &str) -> Refusal {
    let message = format!("{what} has {bytes} bytes, and the limit is {bytes_max}. {remedy}.");
    Refusal(ErrorCode::INVALID_REQUEST, Some(message.into()))
}

/// The size of a list of texts, for [`FIELD_BYTES_MAX`].
pub(crate) fn texts_bytes<'a>(texts: impl IntoIterator<Item = &'a Str>) -> usize {
    texts.into_iter().map(|text| ELEMENT_BYTES + text.len()).sum()
}

/// Refuses a subscription that is too large, or has a topic that the client may not describe.
pub(crate) fn check_subscription(call: &Call, topics: Option<&[Str]>) -> Result<(), Refusal> {
    let topics = topics.unwrap_or_default();
    let bytes = texts_bytes(topics);
    if bytes > FIELD_BYTES_MAX {
        return Err(too_large("The list of subscribed topics", bytes, FIELD_BYTES_MAX, "Subscribe to fewer topics"));
    }
    authorize_topics(call, topics.iter().map(Str::as_str))
}

/// Refuses a client that may not describe all of these topics.
pub(crate) fn authorize_topics<'a>(call: &Call, mut topics: impl Iterator<Item = &'a str>) -> Result<(), Refusal> {
    Ok(topics.try_for_each(|topic| call.require(Operation::Describe, Resource::Topic(topic)))?)
}

/// Describes a group of this type. `describe` also returns the group's topics. As in Kafka, the client must be allowed to
/// describe all of them.
pub fn describe<T>(
    call: &Call,
    group_type: GroupType,
    id: &str,
    describe: impl FnOnce(&Coordinator<oneshot::Sender<Reply>>, &Group<oneshot::Sender<Reply>>) -> (T, Vec<String>),
) -> Result<T, Refusal> {
    check_enabled(&call.broker.metadata.image(), group_type)?;
    let found = if_any(call, coordinator(call, id, Operation::Describe))?.and_then(|shard| {
        shard.read(|groups| {
            groups.group(id).map(|group| (group.group_type() == Some(group_type)).then(|| describe(groups, group)))
        })
    });
    let exists = found.is_some();
    let Some((described, topics)) = found.flatten() else {
        let name = group_type.name();
        let message =
            if exists { format!("Group {id} is not a {name} group.") } else { format!("Group {id} not found.") };
        return Err(Refusal(ErrorCode::GROUP_ID_NOT_FOUND, Some(message.into())));
    };
    if topics.iter().any(|topic| !call.shows(Operation::Describe, Resource::Topic(topic))) {
        let message = "The group has described topic(s) that the client is not authorized to describe.";
        return Err(Refusal(ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(message.into())));
    }
    Ok(described)
}

/// Whether the client may carry out an operation on a group.
pub fn authorize(call: &Call, group: &str, operation: Operation) -> Result<(), ErrorCode> {
    call.require(operation, Resource::Group(group))
}

/// The group's coordinator, if the client is authorized and the groups are loaded.
pub fn coordinator(call: &Call, group: &str, operation: Operation) -> Result<Arc<GroupShard>, ErrorCode> {
    authorize(call, group, operation)?;
    loaded(call, group)
}

/// The result of a search for a coordinator; `None` if `__consumer_offsets` does not exist yet, and so no group does.
pub(super) fn if_any(
    call: &Call,
    found: Result<Arc<GroupShard>, ErrorCode>,
) -> Result<Option<Arc<GroupShard>>, ErrorCode> {
    match found {
        Err(ErrorCode::COORDINATOR_NOT_AVAILABLE) if !call.broker.coordinators.groups.topic_exists() => Ok(None),
        found => found.map(Some),
    }
}

/// The group's coordinator, for callers that have checked the client's rights.
pub fn loaded(call: &Call, group: &str) -> Result<Arc<GroupShard>, ErrorCode> {
    let shard = call.broker.coordinators.groups.find(group)?;
    if shard.is_loaded() { Ok(shard) } else { Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) }
}

/// Like [`coordinator`], for operations on members. A group with an empty name can have offsets (KIP-289 keeps those of
/// old consumers readable), and can be described and deleted, but it cannot have members.
pub(crate) fn coordinator_of_members(
    call: &Call,
    group: &str,
    operation: Operation,
) -> Result<Arc<GroupShard>, ErrorCode> {
    authorize(call, group, operation)?;
    if group.is_empty() {
        return Err(ErrorCode::INVALID_GROUP_ID);
    }
    let (shard, image) = (loaded(call, group)?, call.broker.metadata.image());
    // In a group of the new protocol, the coordinator assigns the partitions of classic members, too.
    shard.with(|coordinator, _| coordinator.set_image(&image));
    Ok(shard)
}

/// Refuses a request that would create the group, if this broker coordinates as many groups as it may. Requests at the same time
/// can exceed the limit by their number. The client retries, since groups expire.
pub(crate) fn with_room(
    call: &Call,
    shard: Arc<GroupShard>,
    group: &str,
    may_create: bool,
) -> Result<Arc<GroupShard>, ErrorCode> {
    if !may_create {
        return Ok(shard);
    }
    let groups_max = call.broker.config.groups.max_groups as usize;
    let count = |shard: &Arc<GroupShard>| shard.read(|coordinator| coordinator.groups_count());
    let exists = shard.read(|coordinator| coordinator.group(group).is_some());
    if exists || call.broker.coordinators.groups.shards().iter().map(count).sum::<usize>() < groups_max {
        return Ok(shard);
    }
    tracing::warn!(
        "a new group must wait: this broker coordinates as many groups as groups.max_groups allows ({groups_max}). Raise it, or \
         delete groups"
    );
    Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
}
