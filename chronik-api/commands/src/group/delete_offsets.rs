//! `chronik group delete-offsets`: a group forgets how far it has read a topic.

use crate::ClientArgs;
use crate::announce::DryRun;
use chronik_admin::failure::Failure;
use chronik_admin::text::counted;
use chronik_client::groups::{self, GroupMember};
use chronik_client::offsets::Offsets;
use chronik_client::{Client, ClientError, Role, To, check};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use chronik_proto_kafka::api::share_group_offsets::{DeleteShareGroupOffsetsRequest, DeleteTopic};
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
pub struct DeleteOffsetsArgs {
    /// The group
    name: String,
    /// The topic
    #[arg(long, short)]
    topic: String,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) fn run(DeleteOffsetsArgs { name, topic, dry_run, client: args }: &DeleteOffsetsArgs) -> Result<(), Failure> {
    let mut client = args.connect_current_or_any()?;
    let group = groups::find(&mut client, name)?;
    let offsets = Offsets::of(group.kind);
    let known = offsets.read(&mut client, name)?.into_keys();
    let partitions: Vec<i32> = known.filter(|(of, _)| of == topic).map(|(_, partition)| partition).collect();
    let shows = format!("`chronik group describe {name}` shows");
    if partitions.is_empty() {
        return Err(Failure::failed(format!("group {name} has no offsets of topic {topic}. {shows} its topics")));
    }
    let in_use = || format!("group {name} has members that may read topic {topic}: stop them first. {shows} them");
    let reads = |member: &GroupMember| offsets == Offsets::Start || member.partitions.iter().any(|(of, _)| of == topic);
    if group.members.iter().any(reads) {
        return Err(Failure::failed(in_use()));
    }
    let what = format!("the offsets of group {name} in {} of topic {topic}", counted(partitions.len(), "partition"));
    dry_run.announce(&mut client, &format!("delete {what}"))?;
    let json = json!({ "group": name, "topic": topic, "partitions": partitions, "deleted": !dry_run.is_on });
    if dry_run.is_on {
        return dry_run.print(args, json);
    }
    let attempt = |client: &mut Client, to| delete(client, to, offsets, name, topic, &partitions);
    client.retry_with(Role::Group(name), attempt).map_err(|why| match why.code() {
        Some(ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC | ErrorCode::NON_EMPTY_GROUP) => Failure::failed(in_use()),
        _ => why.into(),
    })?;
    args.say(json, &format!("deleted {what}"))
}

pub(crate) fn delete(
    client: &mut Client,
    to: To,
    offsets: Offsets,
    group: &str,
    topic: &str,
    partitions: &[i32],
) -> Result<(), ClientError> {
    let group_id = group.into();
    let doing = || format!("deleting the offsets of group {group} in topic {topic}");
    if offsets == Offsets::Start {
        let topics = vec![DeleteTopic { topic_name: topic.into() }];
        let answer = client.ask(to, &DeleteShareGroupOffsetsRequest { group_id, topics })?;
        check(answer.error_code, answer.error_message.as_ref(), doing)?;
        return answer.responses.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref(), doing));
    }
    let partitions = partitions.iter().map(|&partition_index| OffsetDeleteRequestPartition { partition_index });
    let topics = vec![OffsetDeleteRequestTopic { name: topic.into(), partitions: partitions.collect() }];
    let answer = client.ask(to, &OffsetDeleteRequest { group_id, topics })?;
    check(answer.error_code, None, doing)?;
    answer.topics.iter().flat_map(|topic| &topic.partitions).try_for_each(|at| check(at.error_code, None, doing))
}
