//! `chronik topic list --deleted`, `chronik topic restore|erase`, and the erasing of `chronik topic delete --now`.

use super::show::Selection;
use crate::announce::DryRun;
use crate::output::{self, Failure, Table, counted, date, printable};
use crate::plans::{Refusal, Remark};
use crate::{ClientArgs, acl};
use chronik_client::To;
use chronik_client::operations::Operation;
use chronik_client::operations::reports::{Kept, Text};
use chronik_client::operations::{ListKept, Undo};
use chronik_client::{Client, ClientError};
use chronik_core::copies::inventory::Order;
use chronik_core::ids::TopicId;
use chronik_core::metadata::undo::UNDO;
use chronik_core::metadata::undo::{Command, Restore};
use chronik_proto_kafka::ErrorCode;
use clap::Args;
use serde_json::json;
use std::io::{self, Write};

#[derive(Args, Debug)]
pub struct RestoreArgs {
    /// The topic, as `chronik topic list --deleted` shows it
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
    /// The topic, as `chronik topic list --deleted` shows it
    name: String,
    /// The id that `chronik topic list --deleted` shows; all entries of the name if not given
    #[arg(long, allow_hyphen_values = true)]
    id: Option<String>,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    client: ClientArgs,
}

fn describe(kept: &Kept) -> String {
    match kept.is_topic() {
        true => format!("topic {}, deleted at {}", kept.topic, date(kept.since_ms)),
        false => format!("the records that a lower retention has removed from topic {}", kept.topic),
    }
}

fn with_amount(kept: &Kept) -> String {
    format!("{} ({})", describe(kept), counted(kept.partitions, "partition"))
}

/// Runs an operation on what is kept. Apache Kafka keeps nothing.
fn on_kept<O: Operation<Report: Default>>(
    client: &mut Client,
    request: &O,
    doing: &str,
) -> Result<O::Report, ClientError> {
    match client.operate(request, doing) {
        Err(why)
            if why.code() == Some(ErrorCode::UNSUPPORTED_VERSION) && !client.supports_feature(To::Any, UNDO)? =>
        {
            Ok(Default::default())
        }
        outcome => outcome,
    }
}

/// Everything that can be restored, by name, and the newest first. The controller knows of the latest deletions.
fn all_kept(client: &mut Client) -> Result<Vec<Kept>, ClientError> {
    let mut all = on_kept(client, &ListKept {}, "listing deleted topics")?;
    all.sort_by(|one, other| one.topic.cmp(&other.topic).then(other.since_ms.cmp(&one.since_ms)));
    Ok(all)
}

/// The entries with this name and id. There is at least one.
fn select(client: &mut Client, name: &str, id: Option<&str>) -> Result<Vec<Kept>, Refusal> {
    let mut kept = all_kept(client)?;
    kept.retain(|kept| kept.topic == name && id.is_none_or(|id| id == kept.id));
    if kept.is_empty() {
        let with_id = id.map(|id| format!(" with the id {id}")).unwrap_or_default();
        let hidden = if acl::may_hide(client) { ", or this user may not describe it" } else { "" };
        return Err(Failure::failed(format!(
            "nothing is kept of topic {name}{with_id}{hidden}. `chronik topic list --deleted` shows what can be restored"
        )).into());
    }
    Ok(kept)
}

fn send(client: &mut Client, name: &str, command: Command, dry_run: bool, doing: &str) -> Result<(), ClientError> {
    client.operate(&Undo { commands: vec![(name.to_owned(), Text(command))], dry_run }, doing)
}

pub(super) fn list(selection: &Selection, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let mut all = all_kept(&mut client)?;
    let has_any = !all.is_empty();
    all.retain(|kept| selection.has(&kept.topic, false));
    if all.is_empty() && has_any && !args.json {
        output::note("Nothing of these topics can be restored. `chronik topic list --deleted` shows what can.");
        return Ok(());
    }
    if all.is_empty() && !args.json {
        let seen = if acl::may_hide(&mut client) { " of the topics that this user may describe" } else { "" };
        output::note(&format!(
            "Nothing can be restored{seen}. Deleted topics are kept for chronik.undo.ms while the disk has room."
        ));
        return Ok(());
    }
    let mut table = Table::new(&["TOPIC", "KEPT", "#PARTITIONS", "SINCE", "UNTIL", "ID"]);
    for kept in &all {
        let (since, until) = (date(kept.since_ms), date(kept.until_ms));
        table.row([&kept.topic, &kept.kept, &kept.partitions, &since, &until, &kept.id]);
    }
    args.show(json!(all), &table)
}

/// A restore that is not sent yet.
pub struct Plan {
    pub kept: Kept,
    /// The number of earlier entries with its name.
    earlier: usize,
    how: Restore,
    /// The topic follows the source of its mirror, so only its retention returns.
    is_copy: bool,
    pub remarks: Vec<Remark>,
}

/// Without an id, it takes the newest entry of the name.
pub fn plan(client: &mut Client, name: &str, id: Option<&str>, how: Restore) -> Result<Plan, Refusal> {
    let mut all = select(client, name, id)?;
    if how.replaces && all.iter().any(Kept::is_topic) {
        all.retain(Kept::is_topic);
    }
    let kept = all.remove(0);
    let mirrored = if kept.is_topic() { None } else { crate::mirror::among(client, &[name.to_owned()]).pop() };
    let is_copy = mirrored.as_ref().is_some_and(|topic| topic.mirror.state.is_before_switch());
    let mut remarks = Vec::new();
    if is_copy {
        remarks.push(Remark::Note(format!(
            "Topic {name} is a mirror: records that its source has removed are erased here, and the copier sets the source's \
             retention again. Restore the records at the source. When it has them, `chronik topic delete {name}` here lets \
             `chronik mirror run` copy them again."
        )));
    } else if mirrored.is_some() {
        let text = "Records that were removed while the topic followed its source can only be restored there.";
        remarks.push(Remark::Note(text.into()));
    }
    Ok(Plan { kept, earlier: all.len(), how, is_copy, remarks })
}

/// A topic after its restore.
pub struct Restored {
    replicas: usize,
    offline: usize,
    pub remarks: Vec<Remark>,
}

impl Restored {
    /// Says how many partitions have no leader, if any.
    pub fn without_leader(&self) -> Option<String> {
        let offline = self.offline;
        (offline > 0).then(|| format!("{offline} partitions have no leader until a node with their records returns"))
    }
}

impl Plan {
    /// What is restored, like "topic orders, deleted at … (3 partitions)".
    pub fn what(&self) -> String {
        if self.is_copy {
            format!("only the former retention of topic {}", self.kept.topic)
        } else {
            with_amount(&self.kept)
        }
    }

    pub fn apply(&self, client: &mut Client, dry_run: bool) -> Result<(), ClientError> {
        let Kept { topic, key, .. } = &self.kept;
        let command =
            if self.kept.is_topic() { Command::Restore(key.0, self.how) } else { Command::RestoreRecords(key.0) };
        send(client, topic, command, dry_run, &format!("restoring topic {topic}"))
    }

    /// Waits until the client's broker knows the topic, so that scripts can use it immediately.
    pub fn wait(&self, client: &mut Client) -> Result<Restored, ClientError> {
        let Kept { topic, key, .. } = &self.kept;
        let described = client.retry(|client| match client.describe_topic(topic, false)? {
            described if described.topic_id.0 == key.0.0 => Ok(described),
            _ => Err(ClientError::not_yet("waiting for the restored topic")),
        })?;
        let has_only_records = !self.kept.is_topic() && !self.is_copy;
        Ok(Restored {
            replicas: described.partitions.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(0),
            offline: described.partitions.iter().filter(|partition| partition.leader_id < 0).count(),
            remarks: if has_only_records { crate::group::losses::check_restored(client, topic) } else { Vec::new() },
        })
    }
}

pub(super) fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let mut client = args.client.connect()?;
    let how = Restore { replaces: args.replace, allows_loss: args.allow_loss };
    let plan = plan(&mut client, &args.name, args.id.as_deref(), how)?;
    let kept = &plan.kept;
    let replaces = if args.replace && kept.is_topic() { ", and delete the topic that has its name" } else { "" };
    if args.allow_loss && kept.is_topic() {
        crate::announce::inventory(&mut client, Order::Restore { topic_id: kept.key.0.0 });
    }
    args.dry_run.announce(&mut client, &format!("restore {}{replaces}", plan.what()))?;
    plan.remarks.iter().for_each(Remark::print);
    let sent = plan.apply(&mut client, args.dry_run.is_on);
    // The message has the remedy. The usual hints for its code are about creating a topic.
    if let Err(ClientError::Refused { doing, message: Some(message), .. }) = sent {
        return Err(Failure::failed(format!("{doing}: {}", printable(&message))));
    }
    sent?;
    let mut shown = json!(kept);
    if plan.is_copy {
        shown["only_retention"] = true.into();
    }
    if args.dry_run.is_on {
        return args.dry_run.print(&args.client, shown);
    }
    let restored = plan.wait(&mut client)?;
    restored.remarks.iter().for_each(Remark::print);
    let Restored { replicas, offline, .. } = restored;
    let mut out = io::stdout().lock();
    if args.client.json {
        (shown["replicas"], shown["offline_partitions"]) = (replicas.into(), offline.into());
        return output::json(shown);
    }
    match kept.is_topic() {
        true => writeln!(out, "restored {}; partitions: {}, replicas: {replicas}", describe(kept), kept.partitions)?,
        false if plan.is_copy => writeln!(out, "restored {}", plan.what())?,
        false => writeln!(out, "restored {}, and its former retention", describe(kept))?,
    }
    if let Some(line) = restored.without_leader() {
        writeln!(out, "{line}")?;
    }
    if plan.earlier > 0 {
        writeln!(out, "Earlier entries of this name: {}. `chronik topic list --deleted` shows them.", plan.earlier)?;
    }
    Ok(())
}

pub(super) fn erase(args: &EraseArgs) -> Result<(), Failure> {
    let (mut client, name) = (args.client.connect()?, &args.name);
    let all = select(&mut client, name, args.id.as_deref())?;
    for kept in &all {
        let command = if kept.is_topic() { Command::Erase(kept.key.0) } else { Command::EraseRecords(kept.key.0) };
        args.dry_run.announce(&mut client, &format!("erase {}", with_amount(kept)))?;
        send(&mut client, name, command, args.dry_run.is_on, &format!("erasing topic {name}"))?;
        if !args.client.json && !args.dry_run.is_on {
            output::line(&format!("erased {}", describe(kept)))?;
        }
    }
    args.dry_run.print(&args.client, json!(all))
}

/// Erases a topic that was just deleted.
pub(super) fn erase_deleted(client: &mut Client, name: &str, id: TopicId) -> Result<(), ClientError> {
    let request = Undo { commands: vec![(name.to_owned(), Text(Command::Erase(id)))], dry_run: false };
    on_kept(client, &request, &format!("topic {name} is deleted, but erasing it"))
}
