//! `chronik group reset-offsets`: changes where a group continues to read.

use super::described;
use crate::cli::ClientArgs;
use crate::cli::offsets::Place;
use crate::cli::output::{Failure, Table, print_json};
use crate::client::offsets::{commit, committed};
use crate::client::{Client, EARLIEST, LATEST, Topic};
use chronik_proto_kafka::ErrorCode;
use clap::Args;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

#[derive(Args, Debug)]
pub(in crate::cli) struct ResetArgs {
    /// The group. All its consumers must be stopped
    name: String,
    /// Only this topic; repeatable. Without it, all topics of which the group has committed offsets
    #[arg(long, short, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Only this partition; repeatable
    #[arg(long, short, value_name = "PARTITION", requires = "topic")]
    partition: Vec<i32>,
    #[command(flatten)]
    to: Target,
    /// Only show the new offsets
    #[arg(long)]
    dry_run: bool,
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
    /// To the first record at or after this time: how long ago, like 10m, a date like 2026-05-01T08:00:00Z, or
    /// milliseconds since 1970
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
    /// The place in the log; `None` if it depends on the committed offset.
    fn place(&self, now_ms: i64) -> Result<Option<Place>, Failure> {
        Ok(match self {
            Self { back: Some(_), .. } => None,
            Self { to_start: true, .. } => Some(Place::Earliest),
            Self { to_offset: Some(offset), .. } => Some(Place::At(*offset)),
            Self { to_time: Some(text), .. } => Some(Place::at_time("--to-time", text, now_ms)?),
            _ => Some(Place::Latest),
        })
    }
}

/// The change in one partition.
struct Reset {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    to: i64,
    end: i64,
}

pub(super) fn run(args: &ResetArgs) -> Result<(), Failure> {
    let place = args.to.place(chronik_host::runtime::clock::Clock::start().wall().0)?;
    let mut client = args.client.connect()?;
    refuse_members(&mut client, &args.name)?;
    let resets = plan(&mut client, args, place)?;
    if !args.dry_run {
        commit(&mut client, &args.name, resets.iter().map(|at| (at.topic.as_str(), at.partition, at.to)))?;
    }
    let mut out = io::stdout().lock();
    if args.client.json {
        let partition = |at: &Reset| {
            let lag = at.end.saturating_sub(at.to);
            json!({ "topic": at.topic, "partition": at.partition, "committed_before": at.committed, "committed": at.to, "lag": lag })
        };
        let partitions: Vec<_> = resets.iter().map(partition).collect();
        let shown = json!({ "group": args.name, "dry_run": args.dry_run, "partitions": partitions });
        return Ok(print_json(&mut out, &shown)?);
    }
    let mut table = Table::new(&["TOPIC", "#PARTITION", "#COMMITTED BEFORE", "#COMMITTED", "#LAG"]);
    for at in &resets {
        let before = at.committed.map_or("-".to_owned(), |offset| offset.to_string());
        table.row([&at.topic, &at.partition, &before, &at.to, &at.end.saturating_sub(at.to)]);
    }
    table.print(&mut out)?;
    if args.dry_run {
        writeln!(io::stderr(), "Nothing was changed, because of --dry-run.")?;
    }
    Ok(())
}

/// Members would overwrite the new offsets with their own.
fn refuse_members(client: &mut Client, group: &str) -> Result<(), Failure> {
    match described(client, group) {
        Ok(group) if group.members.is_empty() => Ok(()),
        Ok(found) => Err(Failure::failed(format!(
            "group {group} has {} members: stop its consumers first. `chronik group describe {group}` shows them",
            found.members.len()
        ))),
        // Offsets may be set before a group has its first member.
        Err(why) if why.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(()),
        Err(why) => Err(why.into()),
    }
}

fn plan(client: &mut Client, args: &ResetArgs, place: Option<Place>) -> Result<Vec<Reset>, Failure> {
    let committed = committed(client, &args.name, None)?;
    let topics: BTreeSet<String> = match args.topic.is_empty() {
        true => committed.keys().map(|(topic, _)| topic.clone()).collect(),
        false => args.topic.iter().cloned().collect(),
    };
    if topics.is_empty() {
        return Err(Failure::failed(format!(
            "group {} has no committed offsets: name the topics with --topic",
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
        let (starts, ends) = (client.offsets(&topic, EARLIEST)?, client.offsets(&topic, LATEST)?);
        let places = place.map(|place| place.offsets(client, &topic)).transpose()?;
        for partition in topic.leaders.keys().copied() {
            let of = |offsets: &BTreeMap<i32, i64>| offsets.get(&partition).copied().unwrap_or_default();
            let committed = committed.get(&(name.clone(), partition)).copied();
            let wanted = match (&places, committed, args.to.back) {
                (Some(places), _, _) => of(places),
                (None, Some(committed), Some(back)) => committed.saturating_sub(back),
                // The group has read nothing here.
                (None, _, _) => continue,
            };
            let (start, end) = (of(&starts), of(&ends));
            let to = wanted.clamp(start, end.max(start));
            resets.push(Reset { topic: name.clone(), partition, committed, to, end });
        }
    }
    if resets.is_empty() {
        return Err(Failure::failed(format!("group {} has no committed offsets in these partitions", args.name)));
    }
    Ok(resets)
}
