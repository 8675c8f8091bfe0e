//! `chronik mirror finish|failover`: topics stop depending on their source. Neither command connects to it.

use super::comparison::{Comparison, Verdict, words};
use super::plan::Plan;
use super::{choice, ends, groups, lock, states};
use crate::ClientArgs;
use crate::announce::DryRun;
use crate::output::{self, Table, about};
use chronik_admin::failure::{self, Failure};
use chronik_admin::mirror_locks;
use chronik_admin::text::{date, or_dash};
use chronik_admin::values;
use chronik_client::{Client, ClientError, Retries};
use chronik_core::ids::{Offset, TopicId};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::switching::{self, FAILING_OVER, FailOver};
use chronik_core::partition::mirrored::State;
use clap::Args;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A copier that reaches the source has a report stored at least every 30 seconds.
const RECENT_MS: i64 = 40_000;

/// The high watermarks of topics, by partition.
type Watermarks = BTreeMap<TopicId, Vec<Offset>>;

#[derive(Args, Debug)]
pub struct ReleaseArgs {
    /// Names of mirrored topics, or patterns like 'orders*'
    #[arg(value_name = "TOPIC", required = true, value_parser = choice::pattern)]
    topics: Vec<String>,
    /// Fail over without skipping schema ids. Copied records may then be read with an unrelated schema
    #[arg(long)]
    allow_schema_id_reuse: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    client: ClientArgs,
}

fn names(topics: &[Mirrored], is_wanted: fn(State) -> bool) -> Vec<&str> {
    topics.iter().filter(|topic| is_wanted(topic.mirror.state)).map(|topic| topic.name.as_str()).collect()
}

fn kept_changing() -> Failure {
    Failure::failed("another command keeps changing the topics. End it, and repeat this one")
}

/// Lists what a switch or a return has changed at the source.
fn keep_changes(plan: &mut Plan, topics: &[Mirrored]) {
    let changes = lock::stored(topics);
    if !changes.is_empty() {
        plan.step("Keep these earlier changes at the source. Its own tools can take them back:")
            .changes(&changes, false);
    }
    plan.warn_of(mirror_locks::remaining_locks(topics));
}

/// Waits until the leaders know the new states, so that scripts can use the topics at once.
fn wait_for_leaders(target: &mut Client, topics: &[Mirrored]) {
    if let Err(why) = ends::all_here(target, topics) {
        failure::note(&format!("Not all partitions are available: {why}"));
    }
}

/// A warning about the switched topics whose source no copier has seen lately.
fn unwatched(topics: &[Mirrored]) -> Option<String> {
    let is_watched = |Mirrored { mirror, seen, .. }: &Mirrored| {
        seen.as_ref()
            .is_some_and(|it| it.version == mirror.version && values::now_ms().saturating_sub(it.at.0) < RECENT_MS)
    };
    let left = topics.iter().filter(|it| it.mirror.state == State::Switched && !is_watched(it));
    let left = Vec::from_iter(left.map(|it| &it.name));
    (!left.is_empty()).then(|| {
        format!(
            "No copier watches the source of {}. Records written there since the switch are missing here. Run `chronik mirror \
             verify` before you give up the source.",
            states::named("topic", &left)
        )
    })
}

pub fn finish(args: &ReleaseArgs) -> Result<(), Failure> {
    if args.allow_schema_id_reuse {
        return Err(Failure::usage("--allow-schema-id-reuse is only for a failover. Leave it out"));
    }
    let mut target = args.client.connect()?;
    let mut topics = super::mirrored(&mut target, &args.topics)?;
    let next = |topics: &[Mirrored]| switching::finish(topics).map_err(|why| states::refused("finish", why));
    let (mut changes, mut plan) = (next(&topics)?, Plan::default());
    let mut line = format!("{}: finished already", states::named("topic", &ends::names(&topics)));
    if !changes.is_empty() {
        let named = states::named("topic", &names(&topics, |state| !state.is_final()));
        plan.step("Give up the way back. Retention and compaction can then remove the records since the switch.");
        keep_changes(&mut plan, &topics);
        for Mirrored { name, mirror, seen, .. } in topics.iter().filter(|topic| !topic.mirror.state.is_final()) {
            if let Some(count @ 1..) = seen.as_ref().map(|seen| mirror.written_at_source(seen)) {
                let count = states::offsets(count);
                plan.warn(format!(
                    "The source has got {count} of topic {name} since the switch. They are missing here."
                ));
            }
        }
        plan.warn_of(Vec::from_iter(unwatched(&topics)));
        plan.show(args.dry_run, &mut target, &format!("finish {named}"))?;
        line = format!("finished {named}");
    } else {
        mirror_locks::remaining_locks(&topics).iter().for_each(|line| failure::note(line));
    }
    let mut retries = Retries::within(args.client.timeout);
    while !changes.is_empty() && !args.dry_run.is_on {
        if !states::change(&mut target, changes)? && !retries.pause() {
            return Err(kept_changing());
        }
        topics = states::again(&mut target, &topics)?;
        changes = next(&topics)?;
    }
    let json = json!({ "topics": topics.iter().map(states::to_json).collect::<Value>(), "plan": plan.to_json() });
    if !args.dry_run.is_on {
        wait_for_leaders(&mut target, &topics);
        groups::renew_offset_tags(&mut target, &ends::names(&topics));
    }
    args.dry_run.print(&args.client, json)?;
    if args.client.json || args.dry_run.is_on { Ok(()) } else { output::line(&line) }
}

/// The ends of topics, in one attempt, and why one of them is only an estimate. An estimate is the last reported end.
fn watermarks(target: &mut Client, topics: &[Mirrored]) -> Result<(Watermarks, Vec<(TopicId, String)>), ClientError> {
    let (mut found, mut estimated) = (Watermarks::new(), Vec::new());
    for (topic, ends) in topics.iter().zip(target.retry_anywhere(|target| ends::here(target, topics))?) {
        for (partition, ends) in ends.into_iter().enumerate() {
            let reported = topic.seen.as_ref().and_then(|seen| seen.ends.get(partition)).map(|ends| ends.copied);
            let (end, doubt) = match ends {
                Ok(ends) if ends.high_watermark == ends.log_end => (Offset(ends.log_end), None),
                Ok(ends) => {
                    let why = format!("not all replicas of {} partition {partition} have its last records", topic.name);
                    (Offset(ends.high_watermark), Some(why))
                }
                Err(why) => (reported.unwrap_or_default(), Some(why.to_string())),
            };
            found.entry(topic.id).or_default().push(end);
            estimated.extend(doubt.map(|why| (topic.id, why)));
        }
    }
    Ok((found, estimated))
}

/// The offsets that the source had when it was last seen, and that are missing here. `ends` are the ends here, if they are known.
fn missing(topic: &Mirrored, ends: Option<&Vec<Offset>>) -> Option<Vec<u64>> {
    let seen = topic.seen.as_ref()?.ends.iter().zip(&topic.mirror.partitions).enumerate();
    let of_partition = seen.map(|(number, (seen, partition))| {
        let here = partition.switch_offset.or_else(|| ends?.get(number).copied());
        seen.source.since(here.unwrap_or(seen.copied))
    });
    Some(of_partition.collect())
}

/// Prints each topic with what it lacks.
fn report(args: &ReleaseArgs, topics: &[Mirrored], ends: &Watermarks, plan: &Plan) -> Result<(), Failure> {
    let (mut table, mut rows) = (Table::new(&["TOPIC", "STATE", "#MISSING", "SOURCE LAST SEEN"]), Vec::new());
    for topic in topics {
        let by_partition = missing(topic, ends.get(&topic.id));
        let sum = by_partition.as_ref().map(|all| all.iter().copied().fold(0, u64::saturating_add));
        let seen_at = topic.seen.as_ref().map(|seen| seen.at.0);
        let age = seen_at.map(|at| values::now_ms().saturating_sub(at).max(0) as f64 / 1_000.0);
        let when = seen_at.zip(age).map_or("never".to_owned(), |(at, age)| format!("{}, {} ago", date(at), about(age)));
        table.row([&topic.name, &topic.mirror.state, &or_dash(sum), &when]);
        let mut row = states::to_json(topic);
        (row["missing"], row["missing_by_partition"]) = (json!(sum), json!(by_partition));
        (row["seen_at_ms"], row["seen_seconds_ago"]) = (json!(seen_at), json!(age));
        rows.push(row);
    }
    args.dry_run.print(&args.client, json!({ "topics": rows, "plan": plan.to_json() }))?;
    if !args.client.json {
        table.show()?;
        failure::note(
            "MISSING counts offsets as the source was last seen. What it has got since then is missing, too.",
        );
    }
    Ok(())
}

fn plan_failover(topics: &[Mirrored]) -> Plan {
    let mut plan = Plan::default();
    plan.step("Stop copying. The topics never follow the source again, and cannot return.");
    plan.step("Abort the transactions that are open in the copy, and accept writes here.");
    keep_changes(&mut plan, topics);
    plan.warn("A transaction may be committed in only some of its partitions. A group may have passed records whose results are lost.");

    for Mirrored { name, mirror, .. } in topics.iter().filter(|topic| topic.mirror.state == State::Stopped) {
        if mirror.reason != FAILING_OVER {
            plan.warn(format!("Topic {name} has stopped at {}: {}", date(mirror.since.0), mirror.reason));
        }
    }
    let copied =
        topics.iter().filter(|topic| topic.mirror.state.accepts_copies()).filter_map(|topic| topic.seen.as_ref());
    if let Some(age @ ..RECENT_MS) = copied.map(|seen| values::now_ms().saturating_sub(seen.at.0)).min() {
        let age = about(age as f64 / 1_000.0);
        plan.warn(format!("The source has answered {age} ago. While it runs, `chronik mirror switch` loses nothing."));
    }
    if let switched @ [_, ..] = &names(topics, |state| state == State::Switched)[..] {
        plan.warn(format!("Switched already, and left as it is: {}.", states::named("topic", switched)));
    }
    plan
}

pub fn failover(args: &ReleaseArgs) -> Result<(), Failure> {
    let mut target = args.client.connect()?;
    let topics = super::mirrored(&mut target, &args.topics)?;
    if switching::fail_over(&topics, &Watermarks::new()) == FailOver::Done {
        failure::note("Nothing is changed, because the topics accept writes already.");
        if !args.dry_run.is_on {
            groups::renew_offset_tags(&mut target, &ends::names(&topics));
        }
        return report(args, &topics, &Watermarks::new(), &Plan::default());
    }
    let compare = |target: &mut Client| {
        let warnings = Comparison::without_source(target, &topics).findings(|_| Verdict::Warn).warnings;
        Vec::from_iter(warnings.into_iter().map(words::without_deletion))
    };
    let mut plan = plan_failover(&topics);
    let schemas = super::schemas::Failover::plan(&mut target, args.allow_schema_id_reuse, &mut plan);
    if args.dry_run.is_on {
        plan.warn_of(compare(&mut target));
    }
    let changed = names(&topics, |state| !state.is_final() && state != State::Switched);
    plan.show(args.dry_run, &mut target, &format!("fail over {}", states::named("topic", &changed)))?;
    if args.dry_run.is_on {
        return report(args, &topics, &watermarks(&mut target, &topics)?.0, &plan);
    }
    schemas.skip_ids(&mut target, &mut plan);
    // A node that does not answer must not delay the writes, so the comparison comes second.
    let (topics, warnings) = (open(&mut target, topics.clone())?, compare(&mut target));
    warnings.iter().for_each(|line| failure::note(line));
    plan.warn_of(warnings);
    groups::renew_offset_tags(&mut target, &ends::names(&topics));
    schemas.warn_of_imports(&mut target);
    report(args, &topics, &Watermarks::new(), &plan)
}

/// Carries out the steps of a failover. A partition without a leader delays its topic until the time-out, and no other topic.
fn open(target: &mut Client, mut topics: Vec<Mirrored>) -> Result<Vec<Mirrored>, Failure> {
    let (mut retries, mut is_late, mut doubt) = (Retries::within(target.timeout()), false, None);
    loop {
        let mut step = switching::fail_over(&topics, &Watermarks::new());
        if step == FailOver::ReadEnds {
            let stopped: Vec<Mirrored> =
                topics.iter().filter(|it| it.mirror.state == State::Stopped).cloned().collect();
            let (mut ends, mut estimated) = watermarks(target, &stopped)?;
            ends.retain(|id, _| is_late || !estimated.iter().any(|(topic, _)| topic == id));
            (step, doubt) = (switching::fail_over(&topics, &ends), estimated.pop().map(|(_, why)| why));
        }
        let is_made = match step {
            FailOver::Stop(changes) | FailOver::Open(changes) => states::change(target, changes)?,
            FailOver::ReadEnds => false,
            FailOver::Done => break,
        };
        topics = states::again(target, &topics)?;
        if !is_made && !retries.pause() && std::mem::replace(&mut is_late, true) {
            return Err(kept_changing());
        }
    }
    match doubt {
        Some(why) => failure::note(&format!("Some ends here are estimated, so MISSING may be too high: {why}")),
        None => wait_for_leaders(target, &topics),
    }
    Ok(topics)
}
