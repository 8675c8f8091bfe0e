//! `chronik group list|describe|configure|delete`: groups of all types, their members and their lag. [`reset`]: `reset-offsets`.
//! [`delete_offsets`]: `delete-offsets`. `export`: `export-offsets`. `waits`: `pause` and `resume`.

pub(crate) mod delete_offsets;
mod export;
mod lags;
mod letters;
pub(crate) mod losses;
mod offsets_file;
pub mod reset;
pub(crate) mod waits;

use super::announce::DryRun;
use super::configs::{self, ChangeArgs};
use super::output::{self, Table};
use super::{ClientArgs, acl};
use chronik_admin::configs::Owner;
use chronik_admin::failure::{self, Failure};
use chronik_admin::group::all;
use chronik_admin::hints::explained;
use chronik_admin::text::counted;
use chronik_client::groups::{self, Group, GroupMember};
use chronik_client::leaders::partitions_in;
use chronik_client::offsets::{Offsets, Progress};
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, Role, To, Topic, check};
use chronik_core::names::CONSUMER_OFFSETS;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::delete_groups::DeleteGroupsRequest;
use chronik_proto_kafka::api::list_groups::ListedGroup;
use clap::Subcommand;
use clap::builder::Resettable;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List consumer groups, share groups and streams groups
    List {
        /// Also the total lag of each group. 12+ means that it is unknown in some partitions
        #[arg(long, alias = "lag")]
        lags: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show a group's members, and its lag in each partition
    Describe {
        /// The group
        name: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Change the configuration of a group; without changes, show it
    ///
    /// The group need not exist yet. Example: chronik group configure workers share.auto.offset.reset=earliest
    #[command(mut_arg("values", |values| {
        values.required_unless_present(Resettable::Reset).help("New values, like share.delivery.count.limit=3")
    }))]
    Configure {
        /// The group
        name: String,
        #[command(flatten)]
        changes: ChangeArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Stop the deliveries to a share group
    ///
    /// Its workers stay connected, and can finish the records that they have.
    Pause {
        /// The share group
        name: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Continue the deliveries to a paused share group
    Resume {
        /// The share group
        name: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Change where a group continues to read
    ///
    /// Try it with --dry-run first. Offsets outside the log are replaced by its start or end.
    ResetOffsets(reset::ResetArgs),
    /// Save a group's offsets, so that `reset-offsets --to-file` can set them again
    ///
    /// Prints a line TOPIC,PARTITION,OFFSET for each partition. Kafka's tools read this format, too.
    ExportOffsets(export::ExportArgs),
    /// Delete a group's offsets of a topic that it no longer reads
    ///
    /// Its consumers of other topics may continue. A share group must have no members.
    DeleteOffsets(delete_offsets::DeleteOffsetsArgs),
    /// Delete groups without members, and their offsets
    Delete {
        /// The groups
        #[arg(required = true)]
        names: Vec<String>,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        client: ClientArgs,
    },
}

pub fn run(command: GroupCommand) -> Result<(), Failure> {
    match command {
        GroupCommand::List { lags, client: args } => args.read(|client| list(client, lags, &args)),
        GroupCommand::Describe { name, client: args } => args.read(|client| describe(client, &name, &args)),
        GroupCommand::Configure { name, changes, client: args } if changes.is_empty() => {
            args.read(|mut client| configs::print(Owner::Group(&name).describe(&mut client, To::Any, &[])?, &args))
        }
        GroupCommand::Configure { name, changes, client } => configs::configure(Owner::Group(&name), &changes, &client),
        GroupCommand::Pause { name, client } => waits::set_paused(&name, true, &client),
        GroupCommand::Resume { name, client } => waits::set_paused(&name, false, &client),
        GroupCommand::ResetOffsets(args) => reset::run(&args),
        GroupCommand::ExportOffsets(args) => export::run(&args),
        GroupCommand::DeleteOffsets(args) => delete_offsets::run(&args),
        GroupCommand::Delete { names, dry_run, client } => delete(&names, dry_run, &client),
    }
}

/// Warns if partitions of this internal topic are offline, because no node lists `what` they store. Returns whether none is.
pub(crate) fn warn_of_missing_coordinators(client: &mut Client, topic: &str, what: &str) -> Result<bool, ClientError> {
    // A request for this topic alone would be logged as denied if the user may not describe it.
    let topics = client.metadata(None, false)?.topics;
    let Some(described) = topics.iter().find(|it| it.name.as_deref() == Some(topic)) else { return Ok(true) };
    let partitions = partitions_in(topic, described);
    let mut missing = 0;
    for (partition, end) in partitions.iter().zip(client.offsets_of(&partitions, LATEST, Isolation::default())) {
        // A single broker of release 0.4.0 stays the leader of a partition that it cannot open.
        let has_failed = end.is_err_and(|why| why.code() == Some(ErrorCode::KAFKA_STORAGE_ERROR));
        if partition.leader < 0 || has_failed {
            missing += 1;
        }
    }
    if missing > 0 {
        failure::note(&format!(
            "The list may lack {what}: {topic} is offline in {missing} of its partitions. `chronik cluster status` says why."
        ));
    }
    Ok(missing == 0)
}

fn list(mut client: Client, lags: bool, args: &ClientArgs) -> Result<(), Failure> {
    let groups = all(&mut client)?;
    let is_complete = warn_of_missing_coordinators(&mut client, CONSUMER_OFFSETS, "groups")?;
    if groups.is_empty() && is_complete && !args.json {
        return acl::say_none(&mut client, "groups", "`chronik consume TOPIC --group NAME` makes one.");
    }
    let row = |it: &ListedGroup| json!({ "group": *it.group_id, "state": *it.group_state, "type": *it.group_type, "protocol_type": *it.protocol_type });
    let mut rows: Vec<_> = groups.iter().map(row).collect();
    let mut columns = vec![("GROUP", "group"), ("STATE", "state"), ("PROTOCOL", "protocol_type"), ("TYPE", "type")];
    if lags {
        let names: Vec<&str> = groups.iter().map(|group| &*group.group_id).collect();
        for (row, lag) in rows.iter_mut().zip(lags::read(&mut client, &names)?) {
            row["lag"] = if args.json { json!(lag.total) } else { json!(lag.to_string()) };
            row["lag_is_complete"] = json!(lag.is_complete);
        }
        columns.push(("#LAG", "lag"));
        acl::warn_of_hidden_topics(&mut client);
    }
    args.show(json!(rows), &Table::of(&rows, &columns))
}

/// The position of a group in one partition.
struct Position {
    topic: String,
    partition: i32,
    /// `None` if the partition is assigned but has no offset.
    progress: Option<Progress>,
    /// `None` if the topic was deleted, or if the partition's leader does not answer.
    end: Option<i64>,
    /// The member to which the partition is assigned, if the group is stable and has only one for it.
    owner: Option<String>,
}

impl Position {
    fn to_json(&self, offsets: Offsets) -> Value {
        json!({
            "topic": self.topic,
            "partition": self.partition,
            offsets.name(): self.progress.map(|progress| progress.offset),
            "end": self.end,
            "lag": self.lag(),
            "member": self.owner,
        })
    }

    /// The topic, the partition and the offset, if the partition's leader answers.
    fn committed(&self) -> Option<(&str, i32, i64)> {
        self.end.and(Some((&self.topic, self.partition, self.progress?.offset)))
    }

    fn lag(&self) -> Option<i64> {
        Some(self.progress?.lag_to(self.end?))
    }
}

/// The lag of a group. It is a lower bound if the end of a partition is unknown, or if `without_offset` partitions with records
/// have no offset. The group's topics have `partitions` partitions.
fn total_lag(offsets: Offsets, positions: &[Position], without_offset: usize, partitions: usize) -> String {
    let lag: i64 = positions.iter().filter_map(Position::lag).sum();
    let without_end = positions.iter().filter(|at| at.progress.is_some() && at.end.is_none()).count();
    match without_offset + without_end {
        _ if positions.iter().all(|at| at.progress.is_none()) => match offsets {
            Offsets::Committed => "unknown, since nothing was committed".into(),
            Offsets::Start => "unknown, since no progress is stored".into(),
        },
        0 => lag.to_string(),
        unknown => format!("{lag} or more, since it is unknown in {unknown} of {}", counted(partitions, "partition")),
    }
}

/// Names the partitions that the total lag leaves out.
fn warn_of_missing_offsets(offsets: Offsets, partitions: &[(String, i32)]) {
    /// More names would bury the table. The JSON has all.
    const NAMES_MAX: usize = 20;
    let names = partitions.iter().take(NAMES_MAX).map(|(topic, partition)| format!("{topic}-{partition}"));
    let mut names = names.collect::<Vec<_>>().join(", ");
    if partitions.len() > NAMES_MAX {
        names = format!("{names} and {} more", partitions.len() - NAMES_MAX);
    }
    let setting = match offsets {
        Offsets::Committed => "The auto.offset.reset of its consumers",
        Offsets::Start => "Its share.auto.offset.reset",
    };
    failure::note(&format!("The group has no offset in {names}. {setting} decides where it begins there."));
}

fn describe(mut client: Client, name: &str, args: &ClientArgs) -> Result<(), Failure> {
    let group = groups::find(&mut client, name)?;
    let positions = positions(&mut client, &group)?;
    let (without_offset, partitions) = find_without_offset(&mut client, &positions)?;
    acl::warn_of_hidden_topics(&mut client);
    let offsets = Offsets::of(group.kind);
    let rows: Vec<_> = positions.iter().map(|at| at.to_json(offsets)).collect();
    let waiting = if offsets == Offsets::Start { waits::collect(&mut client, name)? } else { None };
    if offsets == Offsets::Start {
        losses::check_settings(&mut client, To::Any, name);
    }
    if args.json {
        let mut shown = as_json(&group, &rows);
        let missing = without_offset.iter().map(|(topic, partition)| json!({ "topic": topic, "partition": partition }));
        shown["partitions_without_offset"] = Value::Array(missing.collect());
        if let Some(waiting) = &waiting {
            shown["waits"] = json!(waiting);
        }
        return output::json(shown);
    }
    let lag = total_lag(offsets, &positions, without_offset.len(), partitions);
    let kind = if matches!(group.kind, "share" | "streams") { format!("{} ", group.kind) } else { String::new() };
    output::line(&format!("{kind}group {name}: {}, members: {}, lag: {lag}", group.state, group.members.len()))?;
    if offsets == Offsets::Start && positions.iter().all(|at| at.progress.is_none()) {
        failure::note(&format!(
            "A group has no progress before its first fetch. If __share_group_state was deleted, its workers get no records: \
             stop them and run `chronik group reset-offsets {name} --topic TOPIC --to-start`, which also repeats finished jobs."
        ));
    }
    if let Some(waiting) = &waiting {
        waits::show(name, waiting)?;
    }
    if !group.members.is_empty() {
        output::line("")?;
        members_table(&group.members).show()?;
    }
    if !rows.is_empty() {
        let offset = (if offsets == Offsets::Start { "#START" } else { "#COMMITTED" }, offsets.name());
        let mut columns =
            vec![("TOPIC", "topic"), ("#PARTITION", "partition"), offset, ("#END", "end"), ("#LAG", "lag")];
        columns.extend((offsets == Offsets::Committed).then_some(("MEMBER", "member")));
        output::line("")?;
        Table::of(&rows, &columns).show()?;
    }
    if !without_offset.is_empty() {
        warn_of_missing_offsets(offsets, &without_offset);
    }
    if offsets == Offsets::Committed {
        losses::warn_of_deleted_unread(&mut client, positions.iter().filter_map(Position::committed));
    }
    Ok(())
}

fn members_table(members: &[GroupMember]) -> Table {
    let mut table = match members.iter().any(|member| member.tasks.is_some()) {
        true => Table::new(&["MEMBER", "INSTANCE", "PROCESS", "HOST", "ACTIVE TASKS", "STANDBY TASKS"]),
        false => Table::new(&["MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"]),
    };
    for member in members {
        let instance = member.instance.as_deref().unwrap_or("-");
        if let Some(tasks) = &member.tasks {
            let [active, standby] = [&tasks.active, &tasks.standby].map(|names| names.join(" "));
            table.row([&member.id, &instance, &tasks.process, &member.host, &active, &standby]);
        } else {
            let assigned = member.partitions.iter().map(|(topic, partition)| format!("{topic}-{partition}"));
            table.row([&member.id, &instance, &member.client, &member.host, &assigned.collect::<Vec<_>>().join(" ")]);
        }
    }
    table
}

fn as_json(group: &Group, partitions: &[Value]) -> Value {
    let members = group.members.iter().map(|member| {
        let assigned = member.partitions.iter();
        let assigned = assigned.map(|(topic, partition)| json!({ "topic": topic, "partition": partition }));
        json!({
            "member": member.id,
            "instance": member.instance,
            "client": member.client,
            "host": member.host,
            "partitions": assigned.collect::<Vec<_>>(),
            "tasks": member.tasks,
        })
    });
    json!({
        "group": group.name,
        "state": group.state,
        "type": group.kind,
        "protocol_type": group.protocol_type,
        "protocol": group.assignor,
        "members": members.collect::<Vec<_>>(),
        "partitions": partitions,
    })
}

/// The members of a group, and the number of its offsets in the topics that the user may describe.
fn amount(client: &mut Client, name: &str) -> Result<(usize, usize), ClientError> {
    let group = groups::find(client, name)?;
    Ok((group.members.len(), Offsets::of(group.kind).read(client, name)?.len()))
}

fn delete(names: &[String], dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect_current_or_any()?;
    let at_least = if chronik_admin::acl::may_hide(&mut client) { "at least " } else { "" };
    for name in names {
        let offsets = match amount(&mut client, name) {
            Ok((1.., _)) if dry_run.is_on => {
                return Err(Failure::failed(format!("group {name} has members: stop its consumers first")));
            }
            Ok((_, offsets)) => format!(" with its offsets in {at_least}{}", counted(offsets, "partition")),
            Err(why) if dry_run.is_on => return Err(why.into()),
            // The deletion reports the cause.
            Err(_) => String::new(),
        };
        dry_run.announce(&mut client, &format!("delete group {name}{offsets}"))?;
    }
    if dry_run.is_on {
        return dry_run.print(args, names.iter().map(|name| json!({ "group": name, "deleted": false })).collect());
    }
    let (mut shown, mut failed) = (Vec::new(), Vec::new());
    for name in names {
        let request = DeleteGroupsRequest { groups_names: vec![name.as_str().into()] };
        let done = client.call(Role::Group(name), &request, |answer| {
            let result = answer.results.into_iter().next().unwrap_or_default();
            let members = (ErrorCode(result.error_code) == ErrorCode::NON_EMPTY_GROUP)
                .then(|| format!("stop its consumers first. `chronik group describe {name}` shows them").into());
            check(result.error_code, members.as_ref(), || format!("deleting group {name}"))
        });
        shown.push(json!({ "group": name, "deleted": done.is_ok(), "error": done.as_ref().err().map(explained) }));
        match done {
            Ok(()) if !args.json => output::line(&format!("group {name} deleted"))?,
            Ok(()) => {}
            Err(why) => failed.push(explained(&why)),
        }
    }
    if args.json {
        output::json(shown)?;
    }
    Failure::all(failed)
}

/// The offsets, the ends and the owners of all partitions.
fn positions(client: &mut Client, group: &Group) -> Result<Vec<Position>, ClientError> {
    let owners: BTreeMap<(String, i32), String> = group
        .members
        .iter()
        .flat_map(|member| member.partitions.iter().map(|partition| (partition.clone(), member.id.clone())))
        .collect();
    let offsets = Offsets::of(group.kind);
    let known = offsets.read(client, &group.name)?.into_iter();
    let mut all: BTreeMap<_, _> = known.map(|(at, progress)| (at, Some(progress))).collect();
    for partition in owners.keys() {
        all.entry(partition.clone()).or_insert(None);
    }
    let mut ends = BTreeMap::new();
    for (topic, _) in all.keys() {
        if !ends.contains_key(topic) {
            ends.insert(topic.clone(), ends_of(client, topic)?);
        }
    }
    let position = |((topic, partition), progress): ((String, i32), Option<Progress>)| Position {
        end: ends.get(&topic).and_then(|ends| ends.get(&partition).copied()),
        owner: owners.get(&(topic.clone(), partition)).filter(|_| offsets == Offsets::Committed).cloned(),
        topic,
        partition,
        progress,
    };
    Ok(all.into_iter().map(position).collect())
}

/// The partitions of the group's topics that have no offset and may have records, and the number of all their partitions.
fn find_without_offset(
    client: &mut Client,
    positions: &[Position],
) -> Result<(Vec<(String, i32)>, usize), ClientError> {
    let mut found = Vec::new();
    let mut partitions = 0;
    for of_topic in positions.chunk_by(|a, b| a.topic == b.topic) {
        let name = &of_topic[0].topic;
        let mut topic = match client.describe_topic(name, false) {
            Err(why) if why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                partitions += of_topic.len();
                continue;
            }
            described => Topic::new(name, &described?),
        };
        partitions += topic.leaders.len();
        for at in of_topic.iter().filter(|at| at.progress.is_some()) {
            topic.leaders.remove(&at.partition);
        }
        if topic.leaders.is_empty() {
            continue;
        }
        let starts = client.known_offsets(&topic, EARLIEST);
        let ends = client.known_offsets(&topic, LATEST);
        for partition in topic.leaders.keys() {
            let is_empty = starts.get(partition).is_some_and(|start| ends.get(partition) == Some(start));
            if !is_empty {
                found.push((name.clone(), *partition));
            }
        }
    }
    Ok((found, partitions))
}

/// The known end offsets of a topic; none if it was deleted.
fn ends_of(client: &mut Client, topic: &str) -> Result<BTreeMap<i32, i64>, ClientError> {
    match client.describe_topic(topic, false) {
        Err(why) if why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(BTreeMap::new()),
        described => Ok(client.known_offsets(&Topic::new(topic, &described?), LATEST)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_unknown_where_nothing_was_committed() {
        let at = |committed: Option<i64>, end| Position {
            topic: "t".into(),
            partition: 0,
            progress: committed.map(Progress::committed),
            end,
            owner: None,
        };
        let lag = |all: &[(Option<i64>, Option<i64>)]| {
            let positions: Vec<_> = all.iter().map(|(committed, end)| at(*committed, *end)).collect();
            let without_offset = all.iter().filter(|(committed, _)| committed.is_none()).count();
            total_lag(Offsets::Committed, &positions, without_offset, all.len())
        };
        assert_eq!(lag(&[]), "unknown, since nothing was committed");
        assert_eq!(lag(&[(None, Some(300_000))]), "unknown, since nothing was committed");
        assert_eq!(lag(&[(Some(2), Some(5)), (Some(5), Some(5))]), "3");
        assert_eq!(
            lag(&[(Some(2), Some(5)), (None, Some(5)), (Some(1), None)]),
            "3 or more, since it is unknown in 2 of 3 partitions"
        );
    }
}
