//! `chronik topic list --deleted`, `chronik topic restore|erase`, and the erasing of `chronik topic delete --now`.

use crate::announce::DryRun;
use crate::configs::{self, Operation, Owner};
use crate::output::{Failure, Table, counted, date, print_json, printable};
use crate::{ClientArgs, acl};
use chronik_client::{Client, ClientError};
use chronik_core::ids::TopicId;
use chronik_core::metadata::undo::{Command, Restore, UNDO};
use chronik_proto_kafka::ErrorCode;
use clap::Args;
use serde_json::{Value, json};
use std::io::{self, Write};

#[derive(Args, Debug)]
pub struct RestoreArgs {
    name: String,
    /// The id that `chronik topic list --deleted` shows; the newest entry of the name if not given
    #[arg(long, allow_hyphen_values = true)]
    id: Option<String>,
    /// Delete the topic that has the name now. It can be restored in turn
    #[arg(long)]
    replace: bool,
    /// Restore the topic even if no running replica of a partition is known to have all its records
    #[arg(long)]
    allow_loss: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Args, Debug)]
pub struct EraseArgs {
    name: String,
    /// The id that `chronik topic list --deleted` shows; all entries of the name if not given
    #[arg(long, allow_hyphen_values = true)]
    id: Option<String>,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    client: ClientArgs,
}

/// A deleted topic, or the records that a lower retention has removed from a topic.
struct Kept {
    name: String,
    id: TopicId,
    /// As Kafka's tools show it.
    shown_id: String,
    is_topic: bool,
    partitions: i64,
    since_ms: i64,
    until_ms: i64,
}

impl Kept {
    fn parse(text: &str) -> Option<Self> {
        let entry: Value = serde_json::from_str(text).ok()?;
        Some(Self {
            name: entry["topic"].as_str()?.to_owned(),
            id: entry["key"].as_str()?.parse().ok()?,
            shown_id: entry["id"].as_str()?.to_owned(),
            is_topic: entry["kept"] == "topic",
            partitions: entry["partitions"].as_i64()?,
            since_ms: entry["since_ms"].as_i64()?,
            until_ms: entry["until_ms"].as_i64()?,
        })
    }

    fn kind(&self) -> &'static str {
        if self.is_topic { "topic" } else { "records" }
    }

    fn describe(&self) -> String {
        match self.is_topic {
            true => format!("topic {}, deleted at {}", self.name, date(self.since_ms)),
            false => format!("the records that a lower retention has removed from topic {}", self.name),
        }
    }

    fn with_amount(&self) -> String {
        format!("{} ({})", self.describe(), counted(usize::try_from(self.partitions).unwrap_or(0), "partition"))
    }

    fn to_json(&self) -> Value {
        json!({
            "topic": self.name,
            "id": self.shown_id,
            "kept": self.kind(),
            "partitions": self.partitions,
            "since_ms": self.since_ms,
            "until_ms": self.until_ms,
        })
    }
}

/// Everything that can be restored, by name, and the newest first. The controller knows of the latest deletions.
fn all_kept(client: &mut Client) -> Result<Vec<Kept>, ClientError> {
    let entries = client.retry_anywhere(|client| {
        let to = client.controller()?;
        configs::describe(client, to, Owner::AllBrokers, Some(vec![UNDO.into()]), || "listing deleted topics".into())
    })?;
    let mut all: Vec<Kept> = entries.iter().filter_map(|entry| Kept::parse(entry.value.as_deref()?)).collect();
    all.sort_by(|one, other| one.name.cmp(&other.name).then(other.since_ms.cmp(&one.since_ms)));
    Ok(all)
}

/// The entries with this name and id. There is at least one.
fn select(client: &mut Client, name: &str, id: Option<&str>) -> Result<Vec<Kept>, Failure> {
    let mut kept = all_kept(client)?;
    kept.retain(|kept| kept.name == name && id.is_none_or(|id| id == kept.shown_id));
    if kept.is_empty() {
        let with_id = id.map(|id| format!(" with the id {id}")).unwrap_or_default();
        let hidden = if acl::may_hide(client) { ", or this user may not describe it" } else { "" };
        return Err(Failure::failed(format!(
            "nothing is kept of topic {name}{with_id}{hidden}. `chronik topic list --deleted` shows what can be restored"
        )));
    }
    Ok(kept)
}

fn send(client: &mut Client, name: &str, command: &Command, dry_run: DryRun, doing: &str) -> Result<(), ClientError> {
    let text = command.to_string();
    configs::alter_at_controller(client, &[Owner::Topic(name)], &[(UNDO, Operation::Set(&text))], dry_run.is_on, doing)
}

pub(super) fn list(args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let all = all_kept(&mut client)?;
    let mut out = io::stdout().lock();
    if args.json {
        return Ok(print_json(&mut out, &all.iter().map(Kept::to_json).collect())?);
    }
    if all.is_empty() {
        let seen = if acl::may_hide(&mut client) { " of the topics that this user may describe" } else { "" };
        return Ok(writeln!(
            io::stderr(),
            "Nothing can be restored{seen}. Deleted topics are kept for chronik.undo.ms while the disk has room, and only after \
             `chronik cluster upgrade --finalize` if the data is from an earlier release."
        )?);
    }
    let mut table = Table::new(&["TOPIC", "KEPT", "#PARTITIONS", "SINCE", "UNTIL", "ID"]);
    for kept in &all {
        let (since, until) = (date(kept.since_ms), date(kept.until_ms));
        table.row([&kept.name, &kept.kind(), &kept.partitions, &since, &until, &kept.shown_id]);
    }
    Ok(table.print(&mut out)?)
}

pub(super) fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let (mut client, name) = (args.client.connect()?, &args.name);
    let mut all = select(&mut client, name, args.id.as_deref())?;
    if args.replace && all.iter().any(|kept| kept.is_topic) {
        all.retain(|kept| kept.is_topic);
    }
    let kept = all.remove(0);
    let how = Restore { replaces: args.replace, allows_loss: args.allow_loss };
    let command = if kept.is_topic { Command::Restore(kept.id, how) } else { Command::RestoreRecords(kept.id) };
    let replaces = if args.replace && kept.is_topic { ", and delete the topic that has its name" } else { "" };
    args.dry_run.announce(&mut client, &format!("restore {}{replaces}", kept.with_amount()))?;
    send(&mut client, name, &command, args.dry_run, &format!("restoring topic {name}")).map_err(|why| match why {
        // The message has the remedy. The usual hints for its code are about creating a topic.
        ClientError::Refused { doing, message: Some(message), .. } => {
            Failure::failed(format!("{doing}: {}", printable(&message)))
        }
        why => why.into(),
    })?;
    if args.dry_run.is_on {
        return args.dry_run.print(&args.client, kept.to_json());
    }
    // Wait until this broker knows the topic, so that scripts can use it immediately.
    let described = client.retry(|client| match client.describe_topic(name, false)? {
        described if described.topic_id.0 == kept.id.0 => Ok(described),
        _ => Err(ClientError::not_yet("waiting for the restored topic")),
    })?;
    let replicas = described.partitions.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(0);
    let offline = described.partitions.iter().filter(|partition| partition.leader_id < 0).count();
    let mut out = io::stdout().lock();
    if args.client.json {
        let mut shown = kept.to_json();
        (shown["replicas"], shown["offline_partitions"]) = (replicas.into(), offline.into());
        return Ok(print_json(&mut out, &shown)?);
    }
    match kept.is_topic {
        true => writeln!(out, "restored {}; partitions: {}, replicas: {replicas}", kept.describe(), kept.partitions)?,
        false => writeln!(out, "restored {}, and its former retention", kept.describe())?,
    }
    if offline > 0 {
        writeln!(out, "{offline} partitions have no leader until a node with their records returns")?;
    }
    if !all.is_empty() {
        writeln!(out, "Earlier entries of this name: {}. `chronik topic list --deleted` shows them.", all.len())?;
    }
    Ok(())
}

pub(super) fn erase(args: &EraseArgs) -> Result<(), Failure> {
    let (mut client, name) = (args.client.connect()?, &args.name);
    let all = select(&mut client, name, args.id.as_deref())?;
    let mut out = io::stdout().lock();
    for kept in &all {
        let command = if kept.is_topic { Command::Erase(kept.id) } else { Command::EraseRecords(kept.id) };
        args.dry_run.announce(&mut client, &format!("erase {}", kept.with_amount()))?;
        send(&mut client, name, &command, args.dry_run, &format!("erasing topic {name}"))?;
        if !args.client.json && !args.dry_run.is_on {
            writeln!(out, "erased {}", kept.describe())?;
        }
    }
    args.dry_run.print(&args.client, all.iter().map(Kept::to_json).collect())
}

/// Erases a topic that was just deleted.
pub(super) fn erase_deleted(client: &mut Client, name: &str, id: TopicId) -> Result<(), ClientError> {
    let command = Command::Erase(id).to_string();
    client.retry_anywhere(|client| {
        let (to, doing) = (client.controller()?, || format!("topic {name} is deleted, but erasing it"));
        match configs::set(client, to, Owner::Topic(name), UNDO, &command, doing) {
            // The answers of brokers that keep nothing, and take this for a configuration.
            Err(why)
                if matches!(why.code(), Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::INVALID_CONFIG)) =>
            {
                Ok(())
            }
            outcome => outcome,
        }
    })
}
