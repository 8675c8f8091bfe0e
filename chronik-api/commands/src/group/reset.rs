//! `chronik group reset-offsets`: changes where a group continues to read.

use super::offsets_file::{self, ByPartition};
use crate::announce::DryRun;
use crate::output::Table;
use crate::{ClientArgs, acl};
use chronik_admin::failure::{Failure, note};
use chronik_admin::group::reset::{
    Position, Reset, Selection, missing_offsets, offsets_of_empty_group, plan, unreadable,
};
use chronik_admin::offsets::Found;
use chronik_admin::plans::Remark;
use chronik_admin::text::counted;
use chronik_admin::values;
use chronik_client::offsets::Offsets;
use chronik_client::{Client, groups};
use chronik_proto_kafka::ErrorCode;
use clap::Args;
use serde_json::json;
use std::path::PathBuf;

use chronik_admin::offsets::OffsetSpec;

#[derive(Args, Debug)]
pub struct ResetArgs {
    /// The group. All its consumers must be stopped
    name: String,
    /// Only this topic; repeatable. Without it, all topics of which the group has offsets, or all of --to-file or --to-group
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
    /// Forward by this number of offsets: skip these records
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i64).range(1..))]
    forward: Option<i64>,
    /// To the offsets in this file, or in standard input with -. It has lines like orders,0,1200, as `export-offsets` writes
    /// them. The formats of Kafka's tools and of rpk work, too
    #[arg(long, visible_alias = "from-file", value_name = "FILE")]
    to_file: Option<PathBuf>,
    /// To the offsets of this other group, whose consumers may run
    #[arg(long, value_name = "GROUP")]
    to_group: Option<String>,
}

impl Target {
    fn position(&self) -> Result<Position, Failure> {
        Ok(match self {
            Self { to_start: true, .. } => Position::At(OffsetSpec::Earliest),
            Self { to_offset: Some(offset), .. } => Position::At(OffsetSpec::At(*offset)),
            Self { to_time: Some(text), .. } => Position::At(OffsetSpec::at_time("--to-time", text, values::now_ms())?),
            Self { back: Some(back), .. } => Position::Shifted(-back),
            Self { forward: Some(forward), .. } => Position::Shifted(*forward),
            _ => Position::At(OffsetSpec::Latest),
        })
    }
}

/// The offsets of a file or of another group.
struct Given {
    /// Where they come from, for messages.
    source: String,
    offsets: ByPartition,
    /// They are those of a share group. A file does not say that.
    is_of_share_group: bool,
}

pub(super) fn run(args: &ResetArgs) -> Result<(), Failure> {
    let position = args.to.position()?;
    if args.to.to_group.as_ref() == Some(&args.name) {
        return Err(Failure::usage(format!("--to-group needs another group than {}", args.name)));
    }
    let mut given = None;
    if let Some(path) = &args.to.to_file {
        let offsets = offsets_file::read(path, &args.name)?;
        given = Some(Given { source: offsets_file::name(path), offsets, is_of_share_group: false });
    }
    let mut client = args.client.connect_current_or_any()?;
    if let Some(other) = &args.to.to_group {
        given = Some(offsets_of_other_group(&mut client, other)?);
    }
    let existing = offsets_of_empty_group(&mut client, &args.name, args.share)?;
    let creates_share_group = args.share || given.as_ref().is_some_and(|given| given.is_of_share_group);
    let offsets = existing.unwrap_or(if creates_share_group { Offsets::Start } else { Offsets::Committed });
    let resets = match &given {
        Some(given) => plan_given(&mut client, args, offsets, given)?,
        None => {
            let selection = Selection { group: &args.name, topics: &args.topic, partitions: &args.partition };
            plan(&mut client, selection, offsets, position)?
        }
    };
    check_rights(&mut client, &resets, args.dry_run)?;
    if args.topic.is_empty() && args.to.to_file.is_none() {
        acl::warn_of_hidden_topics(&mut client);
    }
    let what = format!("set the offsets of group {} in {}", args.name, counted(resets.len(), "partition"));
    args.dry_run.announce(&mut client, &what)?;
    if existing.is_none() {
        let (group, creates) = (&args.name, if args.dry_run.is_on { "would create" } else { "creates" });
        let kind = if offsets == Offsets::Start { "share group" } else { "consumer group (without --share)" };
        note(&format!(
            "chronik: warning: group {group} does not exist, so this {creates} it as a {kind}. `chronik group list` shows all groups."
        ));
    }
    missing_offsets(&resets).iter().for_each(Remark::print);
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

/// A dry run only warns.
fn check_rights(client: &mut Client, resets: &[Reset], dry_run: DryRun) -> Result<(), Failure> {
    for topic in unreadable(client, resets.iter().map(|at| at.topic.as_str()))? {
        if dry_run.is_on {
            note(&format!(
                "chronik: warning: this user may not read topic {topic}, so the reset would be refused \
                 (TOPIC_AUTHORIZATION_FAILED). Allow it with `chronik acl add`, or choose the other topics with --topic."
            ));
        } else {
            return Err(Failure::failed(format!(
                "this user may not read topic {topic}, so its offsets cannot be set (TOPIC_AUTHORIZATION_FAILED). Nothing was \
                 changed. Allow it with `chronik acl add`, or choose the other topics with --topic"
            )));
        }
    }
    Ok(())
}

fn offsets_of_other_group(client: &mut Client, group: &str) -> Result<Given, Failure> {
    let kind = Offsets::of(groups::find(client, group)?.kind);
    let all = kind.read(client, group)?;
    let offsets = all.into_iter().map(|(partition, progress)| (partition, progress.offset)).collect();
    Ok(Given { source: format!("group {group}"), offsets, is_of_share_group: kind == Offsets::Start })
}

/// Like [`plan`], for the offsets of a file or of another group. The partitions that they lack keep their offsets.
fn plan_given(client: &mut Client, args: &ResetArgs, offsets: Offsets, given: &Given) -> Result<Vec<Reset>, Failure> {
    let source = &given.source;
    let present = offsets.read(client, &args.name)?;
    let is_chosen = |topic: &String, partition: &i32| {
        (args.topic.is_empty() || args.topic.contains(topic))
            && (args.partition.is_empty() || args.partition.contains(partition))
    };
    let chosen: Vec<_> = given.offsets.keys().filter(|(topic, partition)| is_chosen(topic, partition)).collect();
    if let Some(missing) = args.topic.iter().find(|name| !chosen.iter().any(|(topic, _)| topic == *name)) {
        let these = if args.partition.is_empty() { "" } else { "these partitions of " };
        return Err(Failure::failed(format!("{source} has no offsets of {these}topic {missing}")));
    }
    let mut resets = Vec::new();
    for of_topic in chosen.chunk_by(|one, other| one.0 == other.0) {
        let name = &of_topic[0].0;
        let mut topic = match client.topic(name, false) {
            Err(why) if why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                // A group's offsets of a deleted topic expire.
                if args.to.to_group.is_some() && args.topic.is_empty() {
                    continue;
                }
                return Err(Failure::failed(format!(
                    "{source} has offsets of topic {name}, which does not exist. Nothing was changed. Create the topic, or \
                     choose the others with --topic"
                )));
            }
            topic => topic?,
        };
        let lacking =
            topic.leaders.keys().filter(|partition| is_chosen(name, partition)).count().saturating_sub(of_topic.len());
        let partitions: Vec<i32> = of_topic.iter().map(|(_, partition)| *partition).collect();
        topic.keep(&partitions).map_err(|why| {
            Failure::failed(format!("{source} does not fit this cluster: {why}. Nothing was changed"))
        })?;
        if lacking > 0 {
            let lacking = counted(lacking, "partition");
            note(&format!("chronik: warning: {source} has no offset for {lacking} of {name}. Nothing changes there."));
        }
        for (partition, found) in OffsetSpec::Latest.find(client, &topic)? {
            let key = (name.clone(), partition);
            let Some(&wanted) = given.offsets.get(&key) else { continue };
            let before = present.get(&key).map(|progress| progress.offset);
            let to = Found { offset: wanted, ..found }.inside();
            resets.push(Reset {
                topic: name.clone(),
                partition,
                before,
                wanted: Some(wanted),
                to,
                start: found.start,
                end: found.end,
            });
        }
    }
    if resets.is_empty() {
        return Err(Failure::failed(format!(
            "{source} has no offsets. `chronik group describe` shows those of a group"
        )));
    }
    Ok(resets)
}
