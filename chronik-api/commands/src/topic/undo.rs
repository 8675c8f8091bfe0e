//! `chronik topic list --deleted`, `chronik topic restore|erase`, and the erasing of `chronik topic delete --now`.

use super::show::Selection;
use crate::ClientArgs;
use crate::announce::DryRun;
use crate::output::{self, Table};
use chronik_admin::failure::Failure;
use chronik_admin::plans::Remark;
use chronik_admin::text::date;
use chronik_admin::topic::undo::{
    Restored, all_soft_deleted, describe, operate_on_soft_deleted, plan, select, send, with_amount,
};
use chronik_admin::{acl, failure};
use chronik_client::{Client, ClientError};
use chronik_core::ids::TopicId;
use chronik_core::metadata::controller::forecast::Order;
use chronik_core::metadata::undo::{Command, Restore};
use chronik_wire::operations::Undo;
use chronik_wire::operations::reports::Text;
use chronik_wire::printable;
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

pub(super) fn list(selection: &Selection, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let mut all = all_soft_deleted(&mut client)?;
    let has_any = !all.is_empty();
    all.retain(|soft_deleted| selection.has(&soft_deleted.topic, false));
    if all.is_empty() && has_any && !args.json {
        failure::note("Nothing of these topics can be restored. `chronik topic list --deleted` shows what can.");
        return Ok(());
    }
    if all.is_empty() && !args.json {
        let seen = if acl::may_hide(&mut client) { " of the topics that this user may describe" } else { "" };
        failure::note(&format!(
            "Nothing can be restored{seen}. Topics stay soft-deleted for chronik.undo.ms while the disk has space."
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

pub(super) fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let mut client = args.client.connect()?;
    let how = Restore { replaces: args.replace, allows_loss: args.allow_loss };
    let plan = plan(&mut client, &args.name, args.id.as_deref(), how)?;
    let soft_deleted = &plan.soft_deleted;
    let replaces =
        if args.replace && soft_deleted.is_topic() { ", and delete the topic that has its name" } else { "" };
    if args.allow_loss && soft_deleted.is_topic() {
        crate::announce::inventory(&mut client, Order::Restore { topic_id: soft_deleted.key.0.0 });
    }
    args.dry_run.announce(&mut client, &format!("restore {}{replaces}", plan.what()))?;
    plan.remarks.iter().for_each(Remark::print);
    let sent = plan.apply(&mut client, args.dry_run.is_on);
    // The message has the remedy. The usual hints for its code are about creating a topic.
    if let Err(ClientError::Refused { doing, message: Some(message), .. }) = sent {
        return Err(Failure::failed(format!("{doing}: {}", printable(&message))));
    }
    sent?;
    let mut shown = json!(soft_deleted);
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
    match soft_deleted.is_topic() {
        true => writeln!(
            out,
            "restored {}; partitions: {}, replicas: {replicas}",
            describe(soft_deleted),
            soft_deleted.partitions
        )?,
        false if plan.is_copy => writeln!(out, "restored {}", plan.what())?,
        false => writeln!(out, "restored {}, and its former retention", describe(soft_deleted))?,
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
    for soft_deleted in &all {
        let command = if soft_deleted.is_topic() {
            Command::Erase(soft_deleted.key.0)
        } else {
            Command::EraseRecords(soft_deleted.key.0)
        };
        args.dry_run.announce(&mut client, &format!("erase {}", with_amount(soft_deleted)))?;
        send(&mut client, name, command, args.dry_run.is_on, &format!("erasing topic {name}"))?;
        if !args.client.json && !args.dry_run.is_on {
            output::line(&format!("erased {}", describe(soft_deleted)))?;
        }
    }
    args.dry_run.print(&args.client, json!(all))
}

/// Erases a topic that was just deleted.
pub(super) fn erase_deleted(client: &mut Client, name: &str, id: TopicId) -> Result<(), ClientError> {
    let request = Undo { commands: vec![(name.to_owned(), Text(Command::Erase(id)))], dry_run: false };
    operate_on_soft_deleted(client, &request, &format!("topic {name} is deleted, but erasing it"))
}
