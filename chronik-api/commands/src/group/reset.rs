//! `chronik group reset-offsets`: changes where a group continues to read.

use super::offsets_file::{self, ByPartition};
use crate::announce::DryRun;
use crate::offsets::Found;
use crate::output::{Failure, Table, counted, note};
use crate::plans::{Refusal, Remark, group_in_command};
use crate::{ClientArgs, acl, rights, values};
use chronik_client::offsets::Offsets;
use chronik_client::{Client, ClientError, Topic, groups};
use chronik_core::security::Operation;
use chronik_proto_kafka::ErrorCode;
use clap::Args;
use serde_json::json;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::path::PathBuf;

pub use crate::offsets::Place;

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
            Self { to_start: true, .. } => Position::At(Place::Earliest),
            Self { to_offset: Some(offset), .. } => Position::At(Place::At(*offset)),
            Self { to_time: Some(text), .. } => Position::At(Place::at_time("--to-time", text, values::now_ms())?),
            Self { back: Some(back), .. } => Position::Shifted(-back),
            Self { forward: Some(forward), .. } => Position::Shifted(*forward),
            _ => Position::At(Place::Latest),
        })
    }
}

/// Where a group continues in each partition.
#[derive(Clone, Copy, Debug)]
pub enum Position {
    At(Place),
    /// This many offsets after the present one.
    Shifted(i64),
}

/// The partitions of a group that are reset. An empty list stands for all.
#[derive(Clone, Copy, Debug)]
pub struct Selection<'a> {
    pub group: &'a str,
    pub topics: &'a [String],
    pub partitions: &'a [i32],
}

/// The change in one partition.
pub struct Reset {
    pub topic: String,
    pub partition: i32,
    pub before: Option<i64>,
    /// The offset that the user has named. The log may lack it.
    wanted: Option<i64>,
    pub to: i64,
    pub start: i64,
    pub end: i64,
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
        acl::note_hidden_topics(&mut client);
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

/// The topics among these that the user may not read. A broker would refuse only their offsets, and set the others.
pub fn unreadable<'a>(client: &mut Client, topics: impl Iterator<Item = &'a str>) -> Result<Vec<String>, ClientError> {
    let rights = rights::on_topics(client, &Vec::from_iter(BTreeSet::from_iter(topics)))?;
    Ok(rights.into_iter().filter(|(_, rights)| rights.lacks(Operation::Read)).map(|(topic, _)| topic).collect())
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

/// Warns of offsets that a log lacks. They are no error, since the partitions of a topic have different ends.
pub fn missing_offsets(resets: &[Reset]) -> Vec<Remark> {
    let mut remarks = Vec::new();
    for (side, place, effect) in [
        (Ordering::Greater, "after the end", "the end, which skips all present records"),
        (Ordering::Less, "before the start", "the oldest record"),
    ] {
        let mut outside = resets.iter().filter(|at| at.wanted.is_some_and(|wanted| wanted.cmp(&at.to) == side));
        let Some(&Reset { ref topic, partition, wanted: Some(wanted), to, .. }) = outside.next() else { continue };
        let others: Vec<&Reset> = outside.collect();
        let partitions = counted(1 + others.len(), "partition");
        let warning = if others.iter().all(|at| at.wanted == Some(wanted)) {
            format!("offset {wanted} is {place} of {partitions} ({to} in partition {partition} of {topic}). It is")
        } else {
            format!(
                "the offsets of {partitions} are {place}, such as {wanted} in partition {partition} of {topic}. Each is"
            )
        };
        remarks.push(Remark::Warning(format!("{warning} replaced by {effect}.")));
    }
    remarks
}

/// Which offsets the group has, if it exists. It must have no members, since they would overwrite the new offsets with their own.
pub fn offsets_of_empty_group(client: &mut Client, group: &str, must_share: bool) -> Result<Option<Offsets>, Refusal> {
    let why = match groups::find(client, group) {
        Ok(found) if must_share && Offsets::of(found.kind) != Offsets::Start => {
            format!("group {group} is a {} group: leave out --share, or choose another name", found.kind)
        }
        Ok(found) if found.members.is_empty() => return Ok(Some(Offsets::of(found.kind))),
        Ok(found) => format!(
            "group {group} has {} members: stop its consumers first. `chronik group describe {}` shows them",
            found.members.len(),
            group_in_command(group)
        ),
        // Offsets may be set before a group has its first member.
        Err(why) if why.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => return Ok(None),
        Err(why) => return Err(why.into()),
    };
    Err(Failure::failed(why).into())
}

/// Finds the new offsets. [`Offsets::set`] applies them.
pub fn plan(
    client: &mut Client,
    chosen: Selection<'_>,
    offsets: Offsets,
    position: Position,
) -> Result<Vec<Reset>, Refusal> {
    let group = chosen.group;
    let (present, kind) = (offsets.read(client, group)?, offsets.name());
    let topics: BTreeSet<String> = match chosen.topics.is_empty() {
        true => present.keys().map(|(topic, _)| topic.clone()).collect(),
        false => chosen.topics.iter().cloned().collect(),
    };
    if topics.is_empty() {
        return Err(
            Failure::failed(format!("group {group} has no {kind} offsets: name the topics with --topic")).into()
        );
    }
    let place = if let Position::At(place) = position { place } else { Place::Latest };
    let wanted = if let Place::At(offset) = place { Some(offset) } else { None };
    let mut resets = Vec::new();
    for name in topics {
        let mut topic: Topic = match client.topic(&name, false) {
            // The group's offsets of a deleted topic expire.
            Err(why) if chosen.topics.is_empty() && why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                continue;
            }
            topic => topic?,
        };
        topic.keep(chosen.partitions).map_err(Failure::usage)?;
        for (partition, found) in place.find(client, &topic)? {
            let before = present.get(&(name.clone(), partition)).map(|progress| progress.offset);
            let to = match (position, before) {
                (Position::At(_), _) => found.inside(),
                (Position::Shifted(by), Some(before)) => Found { offset: before.saturating_add(by), ..found }.inside(),
                // The group has read nothing here.
                (Position::Shifted(_), None) => continue,
            };
            resets.push(Reset {
                topic: name.clone(),
                partition,
                before,
                wanted,
                to,
                start: found.start,
                end: found.end,
            });
        }
    }
    if resets.is_empty() {
        return Err(Failure::failed(format!("group {group} has no {kind} offsets in these partitions")).into());
    }
    Ok(resets)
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
        for (partition, found) in Place::Latest.find(client, &topic)? {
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
