//! `chronik group reset-offsets`: changes where a group continues to read.

use crate::announce::DryRun;
use crate::offsets::{Found, Place};
use crate::output::{Failure, Table, counted, note};
use crate::{ClientArgs, acl, values};
use chronik_client::offsets::Offsets;
use chronik_client::{Client, Topic, groups};
use chronik_proto_kafka::ErrorCode;
use clap::Args;
use serde_json::json;
use std::cmp::Ordering;
use std::collections::BTreeSet;

#[derive(Args, Debug)]
pub struct ResetArgs {
    /// The group. All its consumers must be stopped
    name: String,
    /// Only this topic; repeatable. Without it, all topics of which the group has offsets
    #[arg(long, short, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Only this partition; repeatable
    #[arg(long, short, value_name = "PARTITION", requires = "topic")]
    partition: Vec<i32>,
    #[command(flatten)]
    to: Target,
    /// If the group does not exist, create a share group instead of a consumer group
    #[arg(long)]
    share: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    client: ClientArgs,
}

/// Where the group continues.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Target {
    /// To the oldest record
    #[arg(long)]
    to_start: bool,
    /// To the end: skip all present records
    #[arg(long)]
    to_end: bool,
    /// To the first record at or after this time: how long ago, like 10m, a date like 2026-05-01 (in UTC) or
    /// 2026-05-01T08:00:00Z, or milliseconds since 1970
    #[arg(long, value_name = "TIME")]
    to_time: Option<String>,
    /// To this offset of each partition
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Back by this number of offsets
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i64).range(1..))]
    back: Option<i64>,
}

impl Target {
    /// The place in the log. `--back` counts from the present offset instead.
    fn place(&self) -> Result<Place, Failure> {
        Ok(match self {
            Self { to_start: true, .. } => Place::Earliest,
            Self { to_offset: Some(offset), .. } => Place::At(*offset),
            Self { to_time: Some(text), .. } => Place::at_time("--to-time", text, values::now_ms())?,
            _ => Place::Latest,
        })
    }
}

/// The change in one partition.
struct Reset {
    topic: String,
    partition: i32,
    before: Option<i64>,
    to: i64,
    end: i64,
}

pub(super) fn run(args: &ResetArgs) -> Result<(), Failure> {
    let place = args.to.place()?;
    let mut client = args.client.connect()?;
    let existing = offsets_of_empty_group(&mut client, args)?;
    let offsets = existing.unwrap_or(if args.share { Offsets::Start } else { Offsets::Committed });
    let resets = plan(&mut client, args, offsets, place)?;
    if args.topic.is_empty() {
        acl::note_hidden_topics(&mut client);
    }
    let what = format!("set the offsets of group {} in {}", args.name, counted(resets.len(), "partition"));
    args.dry_run.announce(&mut client, &what)?;
    if existing.is_none() {
        let (group, creates) = (&args.name, if args.dry_run.is_on { "would create" } else { "creates" });
        note(&format!(
            "chronik: warning: group {group} does not exist, so this {creates} it. `chronik group list` shows all groups."
        ));
    }
    if let Some(wanted) = args.to.to_offset {
        warn_of_missing_offset(wanted, &resets);
    }
    if !args.dry_run.is_on {
        offsets.set(&mut client, &args.name, resets.iter().map(|at| (at.topic.as_str(), at.partition, at.to)))?;
    }
    let (before, after) = (format!("{}_before", offsets.name()), offsets.name());
    let row = |at: &Reset| {
        let lag = at.end.saturating_sub(at.to);
        json!({ "topic": at.topic, "partition": at.partition, &before: at.before, after: at.to, "lag": lag })
    };
    let rows: Vec<_> = resets.iter().map(row).collect();
    let [old, new] =
        if offsets == Offsets::Start { ["#START BEFORE", "#START"] } else { ["#COMMITTED BEFORE", "#COMMITTED"] };
    let columns = [("TOPIC", "topic"), ("#PARTITION", "partition"), (old, &before), (new, after), ("#LAG", "lag")];
    let json = json!({ "group": args.name, "dry_run": args.dry_run.is_on, "partitions": rows });
    args.client.show(json, &Table::of(&rows, &columns))
}

/// Such an offset is no error, since the partitions of a topic have different ends.
fn warn_of_missing_offset(wanted: i64, resets: &[Reset]) {
    for (side, place, effect) in [
        (Ordering::Greater, "after the end", "the end, which skips all present records"),
        (Ordering::Less, "before the start", "the oldest record"),
    ] {
        let mut outside = resets.iter().filter(|at| wanted.cmp(&at.to) == side);
        let Some(Reset { topic, partition, to, .. }) = outside.next() else { continue };
        let partitions = counted(1 + outside.count(), "partition");
        note(&format!(
            "chronik: warning: offset {wanted} is {place} of {partitions} ({to} in partition {partition} of {topic}). \
             It is replaced by {effect}."
        ));
    }
}

/// Which offsets the group has, if it exists. It must have no members, since they would overwrite the new offsets with their own.
fn offsets_of_empty_group(client: &mut Client, args: &ResetArgs) -> Result<Option<Offsets>, Failure> {
    let group = &args.name;
    match groups::find(client, group) {
        Ok(found) if args.share && Offsets::of(found.kind) != Offsets::Start => Err(Failure::failed(format!(
            "group {group} is a {} group: leave out --share, or choose another name",
            found.kind
        ))),
        Ok(found) if found.members.is_empty() => Ok(Some(Offsets::of(found.kind))),
        Ok(found) => Err(Failure::failed(format!(
            "group {group} has {} members: stop its consumers first. `chronik group describe {group}` shows them",
            found.members.len()
        ))),
        // Offsets may be set before a group has its first member.
        Err(why) if why.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(None),
        Err(why) => Err(why.into()),
    }
}

fn plan(client: &mut Client, args: &ResetArgs, offsets: Offsets, place: Place) -> Result<Vec<Reset>, Failure> {
    let (present, kind) = (offsets.read(client, &args.name)?, offsets.name());
    let topics: BTreeSet<String> = match args.topic.is_empty() {
        true => present.keys().map(|(topic, _)| topic.clone()).collect(),
        false => args.topic.iter().cloned().collect(),
    };
    if topics.is_empty() {
        return Err(Failure::failed(format!(
            "group {} has no {kind} offsets: name the topics with --topic",
            args.name
        )));
    }
    let mut resets = Vec::new();
    for name in topics {
        let mut topic: Topic = match client.topic(&name, false) {
            // The group's offsets of a deleted topic expire.
            Err(why) if args.topic.is_empty() && why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => continue,
            topic => topic?,
        };
        topic.keep(&args.partition).map_err(Failure::usage)?;
        for (partition, found) in place.find(client, &topic)? {
            let before = present.get(&(name.clone(), partition)).map(|progress| progress.offset);
            let to = match (args.to.back, before) {
                (None, _) => found.inside(),
                (Some(back), Some(before)) => Found { offset: before.saturating_sub(back), ..found }.inside(),
                // The group has read nothing here.
                (Some(_), None) => continue,
            };
            resets.push(Reset { topic: name.clone(), partition, before, to, end: found.end });
        }
    }
    if resets.is_empty() {
        return Err(Failure::failed(format!("group {} has no {kind} offsets in these partitions", args.name)));
    }
    Ok(resets)
}
