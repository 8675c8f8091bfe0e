//! `chronik backup restore-topic`.

use super::{ExpiryArgs, LEFT_OUT, LocationArgs, left_out, missing, report_expired, reporter, summary};
use chronik_admin::failure::Failure;
use chronik_admin::text::{counted, date, size};
use chronik_backup::reading::Backup;
use chronik_backup::some_of;
use chronik_backup::topic::{Compared, RestoredTopic, Wanted};
use chronik_client::Client;
use chronik_commands::ClientArgs;
use chronik_commands::output::print_json;
use chronik_core::names::topic_id_text;
use clap::Args;
use std::io::{self, Write};

#[derive(Args, Debug)]
pub(in crate::cli) struct RestoreTopicArgs {
    #[command(flatten)]
    pub(super) location: LocationArgs,
    /// The name of the topic in the backup
    topic: String,
    /// The name that it gets in the cluster [default: the same]
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Restore it from this earlier state instead of the latest one; `chronik backup list` shows them
    #[arg(long, value_name = "NUMBER")]
    state: Option<u64>,
    /// Also restore the offsets of this group, which must have no members. * stands for any characters, and ? for one; repeatable
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// The number of replicas [default: that of the cluster]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    #[command(flatten)]
    expiry: ExpiryArgs,
    /// Restore it although its records name schema ids that this cluster lacks, or uses for other schemas
    #[arg(long)]
    allow_schema_mismatch: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) fn restore(args: RestoreTopicArgs) -> Result<(), Failure> {
    let RestoreTopicArgs {
        location,
        topic,
        name,
        state,
        groups,
        replicas,
        expiry,
        allow_schema_mismatch,
        client: args,
    } = args;
    let name = name.unwrap_or_else(|| topic.clone());
    let wanted = Wanted {
        topic,
        name,
        replicas,
        expiry: expiry.chosen(),
        allows_schema_mismatch: allow_schema_mismatch,
        groups,
    };
    let backup = Backup::open(&location.location()?, state)?;
    let (mut client, (addresses, security), timeout) = (args.connect()?, args.chosen()?, args.timeout);
    let connect = || Client::connect_with(addresses, timeout, security.clone());
    let mut report = reporter("restored", Some(backup.bytes_of(&wanted.topic)));
    let RestoredTopic { id, manifest, abort_markers, configs_left_out, has_expired, groups, schemas } =
        backup.restore_topic(&connect, &mut client, &wanted, &mut report)?;
    let (name, left_out, mut out) = (&wanted.name, left_out(&configs_left_out), io::stdout());
    if args.json {
        let Compared { missing: unknown, differing, failure } = schemas;
        let (_, mut json) = summary(&manifest);
        (json["topic"], json["topic_id"]) = (name.as_str().into(), topic_id_text(id).into());
        (json["abort_markers"], json["groups"]) = (abort_markers.into(), groups.into());
        (json["configs_left_out"], json["has_expired_records"]) = (left_out.into(), has_expired.into());
        (json["schemas_missing"], json["schemas_differing"]) = (unknown.into(), differing.into());
        json["schemas_not_compared"] = failure.into();
        return Ok(print_json(&mut out, &json)?);
    }
    let (partitions, bytes) = (counted(manifest.logs.len(), "partition"), size(manifest.bytes()));
    writeln!(out, "Restored topic {name}: {partitions}, {bytes}, as of {}.", date(manifest.taken_ms))?;
    if let Some(missing) = missing(&manifest) {
        writeln!(out, "Warning: {missing}")?;
    }
    let with_more = backup.manifest.earlier.iter().filter(|it| it.dropped.contains(&wanted.topic));
    let states: Vec<String> = with_more.map(|it| it.state.to_string()).collect();
    if !states.is_empty() {
        // Any of them may be the one before an accident, so none is left out.
        writeln!(
            out,
            "Earlier states with records that were later removed or replaced: {}. To get those records, restore such a state \
             under another name, with --state NUMBER --as NAME.",
            states.join(", ")
        )?;
    }
    if abort_markers > 0 {
        writeln!(out, "Transactions that were open are aborted, with {}.", counted(abort_markers, "marker"))?;
    }
    for (what, names) in [(LEFT_OUT, &left_out), ("Groups with restored offsets", &groups)] {
        if !names.is_empty() {
            writeln!(out, "{what}: {}.", some_of(names, ", "))?;
        }
    }
    for finding in schemas.findings() {
        writeln!(out, "Warning: {finding}.")?;
    }
    if has_expired {
        report_expired(&mut out, std::slice::from_ref(name))?;
    }
    Ok(())
}
