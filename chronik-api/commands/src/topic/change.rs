//! `chronik topic add-partitions|delete-records`.

use crate::ClientArgs;
use crate::announce::DryRun;
use crate::output::Table;
use chronik_admin::failure::Failure;
use chronik_admin::hints::explained;
use chronik_admin::offsets::{Found, OffsetSpec};
use chronik_admin::text::counted;
use chronik_admin::topic::change::{apply_partitions, wait_for_partitions};
use chronik_admin::values;
use chronik_client::{Client, ClientError, To, check};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use clap::Args;
use serde_json::json;

pub(super) fn add_partitions(name: &str, total: i32, dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect_current()?;
    let before = client.topic(name, false)?.leaders.len();
    dry_run.announce(&mut client, &format!("change the partitions of topic {name} from {before} to {total}"))?;
    apply_partitions(&mut client, name, total, dry_run.is_on)?;
    let json = json!({ "topic": name, "partitions": total, "before": before });
    if dry_run.is_on {
        return dry_run.print(args, json);
    }
    wait_for_partitions(&mut client, name, total)?;
    args.say(json, &format!("topic {name} has {total} partitions, {before} before"))
}

#[derive(Args, Debug)]
pub struct DeleteRecordsArgs {
    /// The topic
    name: String,
    /// Delete the records before this offset of each partition. It must not be beyond the end of one
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// Delete the records before the first one that is not older than this: how long ago, like 7d, a date like
    /// 2026-05-01 (in UTC) or 2026-05-01T08:00:00Z, or milliseconds since 1970
    #[arg(long, value_name = "TIME", conflicts_with = "before_offset")]
    before_time: Option<String>,
    /// Delete all records
    #[arg(long, conflicts_with_all = ["before_offset", "before_time"], required_unless_present_any = ["before_offset", "before_time"])]
    all: bool,
    /// Only in this partition; repeatable
    #[arg(long, short, value_name = "PARTITION")]
    partition: Vec<i32>,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) fn delete_records(args: &DeleteRecordsArgs) -> Result<(), Failure> {
    let spec = match (args.before_offset, &args.before_time) {
        (Some(offset), _) => OffsetSpec::At(offset),
        (None, Some(text)) => OffsetSpec::at_time("--before-time", text, values::now_ms())?,
        (None, None) => OffsetSpec::Latest,
    };
    let (mut client, name) = (args.client.connect_current_or_any()?, &args.name);
    let mut topic = client.topic(name, false)?;
    topic.keep(&args.partition).map_err(Failure::usage)?;
    let resolved = spec.find(&mut client, &topic)?;
    let is_beyond = |found: &Found| args.before_offset.is_some_and(|offset| offset > found.end);
    if let Some((partition, Found { offset, end, .. })) = resolved.iter().find(|(_, found)| is_beyond(found)) {
        return Err(Failure::failed(format!(
            "nothing was deleted: --before-offset {offset} is beyond the end of {name} partition {partition}, which is {end}. \
             Select partitions with --partition, or delete all records with --all"
        )));
    }
    let offsets = resolved.values().map(|at| at.inside().saturating_sub(at.start)).fold(0, i64::saturating_add);
    let all = resolved.values().map(|at| at.end.saturating_sub(at.start)).fold(0, i64::saturating_add);
    let partitions = counted(resolved.len(), "partition");
    let what = format!("delete {offsets} of {all} offsets in {partitions} of topic {name}, without an undo");
    args.dry_run.announce(&mut client, &what)?;
    let (mut rows, mut failed) = (Vec::new(), Vec::new());
    for ((partition, at), leader) in resolved.into_iter().zip(topic.leaders.into_values()) {
        let to = at.inside();
        let start = if args.dry_run.is_on { Ok(to) } else { delete(&mut client, leader, name, partition, to) };
        let start = start.map_err(|why| failed.push(explained(&why))).unwrap_or(at.start);
        let deleted = start.saturating_sub(at.start).max(0);
        rows.push(
            json!({ "partition": partition, "start_before": at.start, "start": start, "offsets_deleted": deleted }),
        );
    }
    let columns = [
        ("#PARTITION", "partition"),
        ("#START BEFORE", "start_before"),
        ("#START", "start"),
        ("#OFFSETS DELETED", "offsets_deleted"),
    ];
    let json = json!({ "topic": name, "dry_run": args.dry_run.is_on, "partitions": rows });
    args.client.show(json, &Table::of(&rows, &columns))?;
    Failure::all(failed)
}

/// False for brokers that know no mirrors.
fn is_tied_to_source(client: &mut Client, topic: &str) -> bool {
    client.describe_mirrors().is_ok_and(|all| all.iter().any(|it| it.name == topic && !it.mirror.state.is_final()))
}

/// Deletes the records before `to`, and returns the new start offset.
fn delete(client: &mut Client, leader: i32, topic: &str, partition: i32, to: i64) -> Result<i64, ClientError> {
    let partitions = vec![DeleteRecordsPartition { partition_index: partition, offset: to }];
    let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 30_000 };
    client.retry(|client| {
        let answer = client.ask(To::Node(leader), &request)?;
        let result = answer.topics.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
        let why = match ErrorCode(result.error_code) {
            ErrorCode::POLICY_VIOLATION if is_tied_to_source(client, topic) => Some(
                "the topic is mirrored: delete its records at the source while it follows, or here after `chronik mirror finish`".into(),
            ),
            ErrorCode::POLICY_VIOLATION => {
                Some("the topic is only compacted: its records are deleted by writing records without a value".into())
            }
            ErrorCode::INVALID_TOPIC_EXCEPTION => Some("the records of internal topics cannot be deleted".into()),
            _ => None,
        };
        check(result.error_code, why.as_ref(), || format!("deleting records of {topic} partition {partition}"))?;
        Ok(result.low_watermark)
    })
}
