//! `chronik mirror status`: the states and the lag of mirrored topics, and their differences. It connects to the source only
//! if an option names it.

use super::choice;
use super::comparison::{Comparison, Verdict};
use super::source::{Sides, SourceArgs};
use crate::ClientArgs;
use crate::output::{self, Table};
use chronik_admin::failure::{self, Failure};
use chronik_admin::text;
use chronik_admin::text::or_dash;
use chronik_core::metadata::mirror::{Mirrored, time_between};
use chronik_core::partition::mirrored::State;
use chronik_core::problems::{self, MirrorFacts};
use chronik_core::time::Timestamp;
use chronik_wire::status::MirrorStatus;
use clap::Args;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Args, Debug)]
pub struct StatusArgs {
    /// Names of mirrored topics, or patterns like 'orders*' [default: all]
    #[arg(value_name = "TOPIC", value_parser = choice::pattern)]
    topics: Vec<String>,
    /// Show each partition
    #[arg(long)]
    partitions: bool,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    source: SourceArgs,
}

/// What a partition keeps for a return, whatever its retention is.
#[derive(Clone, Copy, Debug)]
struct Retained {
    offsets: u64,
    /// On the leader's disk, estimated from the mean size of an offset. `None` without the right to describe the cluster.
    bytes: Option<u64>,
}

/// By topic and partition. A partition is missing if its leader does not answer.
type RetainedByPartition = BTreeMap<(String, i32), Retained>;

pub fn run(args: &StatusArgs) -> Result<(), Failure> {
    let mut client = args.client.connect()?;
    let topics = super::mirrored(&mut client, &args.topics)?;
    let comparison = match args.source.is_given() {
        true => Comparison::of(&mut Sides::connect(&args.source, &args.client, client, &topics)?, &topics),
        false => Comparison::without_source(&mut client, &topics),
    };
    let differences = comparison.findings(|_| Verdict::Warn).warnings;
    let (retained, now) = (retained(&comparison, &topics), chronik_wire::now());
    let facts = topics.iter().map(|it| MirrorFacts { name: &it.name, mirror: &it.mirror, seen: it.seen.as_ref() });
    let facts: Vec<_> = facts.collect();
    let (shown, problems) = (facts.iter().map(|it| MirrorStatus::of(it, now)), problems::of_mirrors(&facts, now));
    let shown: Vec<(&Mirrored, MirrorStatus)> = topics.iter().zip(shown).collect();
    if args.client.json {
        let topics = Vec::from_iter(shown.iter().map(|(topic, status)| to_json(topic, status, &retained)));
        let problem = |it: &problems::Problem| json!({ "problem": it.kind.name(), "urgent": it.urgent, "what": it.what, "todo": it.todo });
        return output::json(
            json!({ "topics": topics, "differences": differences, "problems": Vec::from_iter(problems.iter().map(problem)) }),
        );
    }
    if topics.is_empty() {
        return output::line("No topic is mirrored. `chronik mirror run --from HOST:PORT` begins to copy a cluster.");
    }
    if args.partitions { partitions_table(&topics, &retained) } else { topics_table(&shown, &retained, now) }.show()?;
    let notes = shown.iter().flat_map(|(topic, status)| notes(topic, status, &differences));
    // A problem has the reason of its first topic.
    let notes =
        notes.filter(|note| !problems.iter().any(|problem| problem.what.ends_with(note))).chain(differences.clone());
    let lines = Vec::from_iter(notes.chain(problems.iter().flat_map(|it| [it.what.clone(), format!("  {}", it.todo)])));
    if !lines.is_empty() {
        output::line("")?;
    }
    lines.iter().try_for_each(|line| output::line(line))?;
    if !args.source.is_given() {
        failure::note("The source was not asked. With --from, its groups, retention and locks are compared, too.");
    }
    Ok(())
}

/// The sum over the partitions of a topic; `None` unless all are known.
fn retained_of(topic: &Mirrored, retained: &RetainedByPartition) -> Option<Retained> {
    let mut partitions =
        (0..).zip(&topic.mirror.partitions).map(|(number, _)| retained.get(&(topic.name.clone(), number)));
    partitions.try_fold(Retained { offsets: 0, bytes: Some(0) }, |sum, it| {
        Some(Retained {
            offsets: sum.offsets + it?.offsets,
            bytes: sum.bytes.zip(it?.bytes).map(|(sum, more)| sum + more),
        })
    })
}

fn retained_text(retained: Option<Retained>) -> String {
    or_dash(retained.map(|Retained { offsets, bytes }| match bytes.filter(|_| offsets > 0) {
        Some(bytes) => format!("{offsets} offsets, about {}", text::size(bytes)),
        None => format!("{offsets} offsets"),
    }))
}

fn topics_table(shown: &[(&Mirrored, MirrorStatus)], retained: &RetainedByPartition, now: Timestamp) -> Table {
    let mut table = Table::new(&["TOPIC", "STATE", "#PARTITIONS", "#LAG", "#REPORTED", "KEPT FOR A RETURN", "SOURCE"]);
    for (topic, it) in shown {
        let age = it.reported_ms.map(|at| format!("{} s ago", time_between(Timestamp(at), now).as_secs()));
        let (partitions, retained) = (topic.mirror.partitions.len(), retained_text(retained_of(topic, retained)));
        table.row([&it.topic, &it.state, &partitions, &or_dash(it.lag), &or_dash(age), &retained, &it.source]);
    }
    table
}

fn partitions(topic: &Mirrored, retained: &RetainedByPartition) -> Vec<Value> {
    let partitions = (0..).zip(&topic.mirror.partitions).enumerate().map(|(index, (number, partition))| {
        let ends = topic.seen.as_ref().and_then(|seen| seen.ends.get(index));
        json!({
            "partition": number,
            "source_end": ends.map(|ends| ends.source.0),
            "copied_end": ends.map(|ends| ends.copied.0),
            "switch_offset": partition.switch_offset.map(|offset| offset.0),
            "kept_offsets": retained.get(&(topic.name.clone(), number)).map(|retained| retained.offsets),
        })
    });
    partitions.collect()
}

fn partitions_table(topics: &[Mirrored], retained: &RetainedByPartition) -> Table {
    let mut rows = Vec::new();
    for topic in topics {
        for mut row in partitions(topic, retained) {
            (row["topic"], row["state"]) = (topic.name.as_str().into(), topic.mirror.state.name().into());
            rows.push(row);
        }
    }
    let columns = [
        ("TOPIC", "topic"),
        ("#PARTITION", "partition"),
        ("STATE", "state"),
        ("#SOURCE END", "source_end"),
        ("#END HERE", "copied_end"),
        ("#SWITCH OFFSET", "switch_offset"),
        ("#KEPT FOR A RETURN", "kept_offsets"),
    ];
    Table::of(&rows, &columns)
}

fn to_json(topic: &Mirrored, status: &MirrorStatus, retained: &RetainedByPartition) -> Value {
    let (mut shown, sum) = (json!(status), retained_of(topic, retained));
    shown["kept_offsets"] = json!(sum.map(|retained| retained.offsets));
    shown["kept_bytes"] = json!(sum.and_then(|retained| retained.bytes));
    shown["partitions"] = partitions(topic, retained).into();
    shown
}

/// What an operator should know about a topic besides its row.
fn notes(topic: &Mirrored, status: &MirrorStatus, differences: &[String]) -> impl Iterator<Item = String> {
    let name = &topic.name;
    let changes = status.source_changes.join("; ");
    let unfinished = |what: &str| {
        format!(
            "its {what} is running, or was interrupted. Then repeat `chronik mirror {what} {name}`, or add --cancel."
        )
    };
    let next = match topic.mirror.state {
        State::Switching => Some(unfinished("switch")),
        State::Returning | State::EndingReturn => Some(unfinished("return")),
        _ if changes.is_empty() => None,
        State::Following | State::Stopped => Some(format!(
            "the source may still have these changes: {changes}. `chronik mirror switch {name} --cancel` takes them back."
        )),
        // The lock of a topic that has moved is as intended.
        _ => None,
    };
    let failing = status
        .trouble
        .as_ref()
        .filter(|it| !differences.iter().any(|line| line.starts_with(*it)))
        .map(|trouble| format!("copying fails: {trouble}"));
    let name = name.clone();
    [status.reason.clone(), failing, next].into_iter().flatten().map(move |note| format!("{name}: {note}"))
}

fn retained(comparison: &Comparison<'_>, topics: &[Mirrored]) -> RetainedByPartition {
    let mut retained = RetainedByPartition::new();
    for Mirrored { name, mirror, .. } in topics.iter().filter(|it| it.mirror.state.keeps_way_back()) {
        let Some(here) = comparison.here.topics.get(name) else { continue };
        for (partition, log) in &here.side.logs {
            let Some(switch) = mirror.partition(*partition).and_then(|it| it.switch_offset) else { continue };
            let offsets = (log.end - switch.0).max(0);
            let share = (offsets as f64 / (log.end - log.start).max(1) as f64).min(1.0);
            let bytes = here.bytes.get(partition).map(|size| (*size as f64 * share) as u64);
            retained.insert((name.clone(), *partition), Retained { offsets: offsets as u64, bytes });
        }
    }
    retained
}
