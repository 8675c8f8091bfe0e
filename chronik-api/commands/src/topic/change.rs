//! `chronik topic add-partitions|delete-records`.

use crate::ClientArgs;
use crate::announce::DryRun;
use crate::moves::counted;
use crate::offsets::Place;
use crate::output::{Failure, Table, print_json};
use chronik_client::{Client, ClientError, EARLIEST, LATEST, To, Topic, check};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use chronik_proto_kafka::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use clap::Args;
use serde_json::json;
use std::io::{self, Write};

pub(super) fn add_partitions(name: &str, total: i32, dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let before = client.topic(name, false)?.leaders.len();
    let topic = CreatePartitionsTopic { name: name.into(), count: total, assignments: None };
    let request =
        CreatePartitionsRequest { topics: vec![topic], timeout_ms: args.timeout_ms(), validate_only: dry_run.is_on };
    dry_run.announce(&mut client, &format!("change the partitions of topic {name} from {before} to {total}"))?;
    client.retry(|client| {
        let to = client.controller()?;
        let result = client.ask(to, &request)?.results.into_iter().next().unwrap_or_default();
        check(result.error_code, result.error_message.as_ref(), || format!("adding partitions to {name}"))
    })?;
    if dry_run.is_on {
        return dry_run.print(args, json!({ "topic": name, "partitions": total, "before": before }));
    }
    // Wait until all partitions have leaders, so that scripts can use them immediately.
    client.retry(|client| match client.topic(name, false)?.leaders.len() {
        now if now < usize::try_from(total).unwrap_or_default() => Err(ClientError::not_yet("creating the partitions")),
        _ => Ok(()),
    })?;
    let mut out = io::stdout().lock();
    if args.json {
        return Ok(print_json(&mut out, &json!({ "topic": name, "partitions": total, "before": before }))?);
    }
    Ok(writeln!(out, "topic {name} has {total} partitions, {before} before")?)
}

#[derive(Args, Debug)]
pub struct DeleteRecordsArgs {
    name: String,
    /// Delete the records before this offset of each partition. It must not be beyond the end of one
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// Delete the records before the first one that is not older than this: how long ago, like 7d, a date like
    /// 2026-05-01T08:00:00Z, or milliseconds since 1970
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

impl DeleteRecordsArgs {
    /// The place before which records are deleted.
    fn place(&self, now_ms: i64) -> Result<Place, Failure> {
        match (self.before_offset, &self.before_time) {
            (Some(offset), _) => Ok(Place::At(offset)),
            (None, Some(text)) => Place::at_time("--before-time", text, now_ms),
            (None, None) => Ok(Place::Latest),
        }
    }
}

/// The deletion in one partition.
struct Deletion {
    partition: i32,
    leader: i32,
    start: i64,
    end: i64,
    /// The offset that becomes the start.
    to: i64,
}

pub(super) fn delete_records(args: &DeleteRecordsArgs) -> Result<(), Failure> {
    let place = args.place(chronik_client::now().0)?;
    let mut client = args.client.connect()?;
    let mut topic = client.topic(&args.name, false)?;
    topic.keep(&args.partition).map_err(Failure::usage)?;
    let mut deletions = plan(&mut client, &topic, place)?;
    let deleted = |deletion: &Deletion| deletion.to.saturating_sub(deletion.start).max(0);
    let offsets = deletions.iter().map(deleted).fold(0, i64::saturating_add);
    let all = deletions.iter().map(|at| at.end.saturating_sub(at.start)).fold(0, i64::saturating_add);
    let partitions = counted(deletions.len(), "partition");
    let what = format!("delete {offsets} of {all} offsets in {partitions} of topic {}, without an undo", args.name);
    args.dry_run.announce(&mut client, &what)?;
    let mut failed = Vec::new();
    if !args.dry_run.is_on {
        for deletion in &mut deletions {
            match delete(&mut client, &args.name, deletion) {
                Ok(start) => deletion.to = start,
                Err(why) => {
                    deletion.to = deletion.start;
                    failed.push(why.to_string());
                }
            }
        }
    }
    let mut out = io::stdout().lock();
    if args.client.json {
        let partition = |at: &Deletion| json!({ "partition": at.partition, "start_before": at.start, "start": at.to, "offsets_deleted": deleted(at) });
        let partitions: Vec<_> = deletions.iter().map(partition).collect();
        print_json(&mut out, &json!({ "topic": args.name, "dry_run": args.dry_run.is_on, "partitions": partitions }))?;
    } else {
        let mut table = Table::new(&["#PARTITION", "#START BEFORE", "#START", "#OFFSETS DELETED"]);
        deletions.iter().for_each(|at| table.row([&at.partition, &at.start, &at.to, &deleted(at)]));
        table.print(&mut out)?;
    }
    if failed.is_empty() { Ok(()) } else { Err(Failure::failed(failed.join("\n"))) }
}

fn plan(client: &mut Client, topic: &Topic, place: Place) -> Result<Vec<Deletion>, Failure> {
    let (starts, ends) = (client.offsets(topic, EARLIEST)?, client.offsets(topic, LATEST)?);
    let places = place.offsets(client, topic)?;
    let deletion = |(partition, leader): (&i32, &i32)| {
        let of = |offsets: &std::collections::BTreeMap<i32, i64>| offsets.get(partition).copied().unwrap_or_default();
        let (start, end) = (of(&starts), of(&ends));
        if let Place::At(offset) = place
            && offset > end
        {
            return Err(Failure::failed(format!(
                "nothing was deleted: --before-offset {offset} is beyond the end of {} partition {partition}, which is {end}. \
                 Select partitions with --partition, or delete all records with --all",
                topic.name
            )));
        }
        Ok(Deletion {
            partition: *partition,
            leader: *leader,
            start,
            end,
            to: of(&places).clamp(start, end.max(start)),
        })
    };
    topic.leaders.iter().map(deletion).collect()
}

/// Deletes the records and returns the new start offset.
fn delete(client: &mut Client, topic: &str, deletion: &Deletion) -> Result<i64, ClientError> {
    let Deletion { partition, leader, to, .. } = *deletion;
    let partitions = vec![DeleteRecordsPartition { partition_index: partition, offset: to }];
    let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 30_000 };
    client.retry(|client| {
        let answer = client.ask(To::Node(leader), &request)?;
        let result = answer.topics.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
        let why = match ErrorCode(result.error_code) {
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
