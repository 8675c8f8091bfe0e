//! `chronik mirror return`: its options, what it reads first, and its result. The rules are in [`chronik_core::mirror::returning`].
//!
//! [`command`] carries out their steps, and [`work`] moves the records.

mod command;
mod work;

use super::comparison::{Comparison, Part, Verdict};
use super::plan::Plan;
use super::schemas::SchemaArgs;
use super::settings::number;
use super::source::{Sides, SourceArgs, at_source};
use super::{choice, ends, settings, survey};
use crate::ClientArgs;
use crate::announce::DryRun;
use crate::output::{self, Table};
use chronik_admin::configs::{Described, OF_TOPIC};
use chronik_admin::failure::{self, Failure};
use chronik_admin::text::counted;
use chronik_admin::values;
use chronik_client::Retries;
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::comparison::{Author, Difference};
use chronik_core::mirror::returning::{Goal, Refusal, Return, Setting, Survey};
use chronik_core::partition::mirrored::State;
use clap::Args;
use command::{Command, Ended};
use serde_json::{Value, json};
use std::time::Duration;
use work::Work;

/// The size of a batch before compression, unless the source allows less.
const BATCH_BYTES: usize = 512 << 10;
/// How often the command begins, if the topics change each time before it has claimed them.
const BEGINNINGS_MAX: usize = 5;

#[derive(Args, Debug)]
pub struct ReturnArgs {
    /// Names of switched topics, or patterns like 'orders*'
    #[arg(value_name = "TOPIC", required = true, value_parser = choice::pattern)]
    topics: Vec<String>,
    /// Only write back the records that there are now, while all clients keep running here. A later return is then short
    #[arg(long)]
    prepare: bool,
    /// Take an unfinished return back: accept writes here, and lock the source again
    #[arg(long, conflicts_with_all = ["prepare", "schemas", "from-registry"])]
    cancel: bool,
    /// Return although this group has members, or has read on at the source. It may get records again; repeatable
    #[arg(long, value_name = "NAME", conflicts_with_all = ["prepare", "cancel"])]
    ignore_group: Vec<String>,
    /// Return although the source keeps fewer records. Both clusters then lose the others
    #[arg(long, conflicts_with = "cancel")]
    allow_shorter_retention: bool,
    /// Give up after this time without progress, as when a transaction stays open or a leader is missing
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = values::timeout)]
    wait: Duration,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    schemas: SchemaArgs,
}

impl ReturnArgs {
    fn goal(&self) -> Goal {
        match (self.prepare, self.cancel) {
            (true, _) => Goal::Prepare,
            (_, true) => Goal::Cancel,
            _ => Goal::Return,
        }
    }
}

fn explain(refusal: Refusal) -> Failure {
    let hint = match &refusal {
        Refusal::State { state: State::EndingReturn, .. } => "Repeat the return without --prepare, or use --cancel.",
        Refusal::State { state, .. } if state.is_final() => {
            "It has no way back. `chronik mirror status` shows the states."
        }
        Refusal::State { .. } => "Only a switched topic can return. `chronik mirror status` shows the states.",
        Refusal::Outdated(_) | Refusal::TakenOver(_) => "`chronik mirror status` shows its state.",
        Refusal::Diverged { .. } => NO_WAY_BACK,
        Refusal::SourceIsInUse { .. } => "All records are back, so repeat the return without --cancel.",
    };
    Failure::failed(refusal.to_string()).with_hint(hint)
}

const NO_WAY_BACK: &str = "Equal offsets are no longer possible. All records that were written here are still here. \
    `chronik mirror verify` shows the differences, and `chronik mirror finish` gives up the way back.";

pub(super) fn run(args: &ReturnArgs) -> Result<(), Failure> {
    let (goal, mut target) = (args.goal(), args.client.connect()?);
    let mut all = super::mirrored(&mut target, &args.topics)?;
    let unfinished =
        |all: &[Mirrored]| Vec::from_iter(all.iter().filter(|it| !goal.is_reached_in(it.mirror.state)).cloned());
    let mut topics = unfinished(&all);
    if topics.is_empty() {
        return report(args, &all, None);
    }
    if let Err(refusal) = Return::new(goal, topics.iter().map(|topic| (topic.clone(), Survey::default())).collect()) {
        return Err(explain(refusal));
    }
    let sides = Sides::connect(&args.source, &args.client, target, &topics);
    let mut sides = sides.map_err(|why| cancel_without_source(args, &topics, why))?;
    for left in (0..BEGINNINGS_MAX).rev() {
        let work = begin(goal, &mut sides, &topics).map_err(|why| cancel_without_source(args, &topics, why))?;
        let warnings = if args.cancel { Vec::new() } else { compare(args, &mut sides, &topics)? };
        let mut command = Command { args, sides: &mut sides, work, warnings, plan: None, groups: 0 };
        match command.run() {
            Ok(()) => return report(args, &all, Some(&command)),
            Err(Ended::Refused(Refusal::Outdated(_))) if left > 0 => {}
            Err(Ended::Refused(refusal @ Refusal::TakenOver(_))) => return Err(explain(refusal)),
            Err(Ended::Refused(refusal)) => return Err(command.give_up(explain(refusal), "First use --cancel.")),
            Err(Ended::Failed(why)) => return Err(command.give_up(why, "Repeat the command, or use --cancel.")),
        }
        all = super::mirrored(&mut sides.target, &args.topics)?;
        topics = unfinished(&all);
        if topics.is_empty() {
            break;
        }
    }
    report(args, &all, None)
}

/// Returns the warnings for the plan, unless a difference refuses the return.
fn compare(args: &ReturnArgs, sides: &mut Sides, topics: &[Mirrored]) -> Result<Vec<String>, Failure> {
    let needed: &[Part] =
        if args.prepare { &[Part::Logs, Part::Limits] } else { &[Part::Logs, Part::Limits, Part::Groups] };
    let mut retries = Retries::within(args.wait);
    let comparison = loop {
        match Comparison::of(sides, topics).with(needed).and_then(|it| it.of_all(sides)) {
            Err(Failure::Unavailable(why)) if retries.pause() => failure::note(&format!("waiting: {why}")),
            outcome => break outcome?,
        }
    };
    let mut findings = comparison.findings(|difference| {
        match difference {
            Difference::ShorterRetention { .. } | Difference::SourceStartsLater(_) if !args.allow_shorter_retention => {
                Verdict::Refuse(Some("--allow-shorter-retention"))
            }
            // The steps check these.
            Difference::SourceIsShort(_) | Difference::SourceIsLong(_) => Verdict::Ignore,
            _ if args.prepare => Verdict::Warn,
            Difference::GroupAheadAtSource { group, author: Author::Unknown, .. }
                if !args.ignore_group.contains(group) =>
            {
                Verdict::Refuse(Some("--ignore-group"))
            }
            Difference::UnknownLock(_) | Difference::LockedHere(_) => Verdict::Refuse(None),
            _ => Verdict::Warn,
        }
    });
    findings.warnings.extend(comparison.groups_only_at_source());
    findings.warnings.extend(args.schemas.open(&args.client, &sides.link)?.check_return()?);
    Failure::all(findings.refusals)
        .map(|()| findings.warnings)
        .map_err(|why| why.with_hint("This command has changed nothing."))
}

/// If the source does not answer, `--cancel` at least lets clients write here again.
fn cancel_without_source(args: &ReturnArgs, topics: &[Mirrored], why: Failure) -> Failure {
    if !args.cancel || args.dry_run.is_on || !matches!(why, Failure::Unavailable(_)) {
        return why;
    }
    let changes = topics.iter().map(|topic| topic.change_to(State::Returning)).collect();
    match args.client.connect().and_then(|mut target| Ok(target.change_mirrors(changes)?)) {
        Ok(_) => why.with_hint(
            "Clients can write here. Stop those that were started at the source: their records will be missing here. Repeat the \
             command when the source answers, to lock it again.",
        ),
        Err(_) => why,
    }
}

/// Reads the configurations and the rights that the steps depend on.
fn begin(goal: Goal, sides: &mut Sides, topics: &[Mirrored]) -> Result<Work, Failure> {
    let names = ends::names(topics);
    // This names a deleted topic better than the requests below. They repeat what may pass.
    if let Err(why @ Failure::Failed(_)) = work::source_partitions(sides, topics) {
        return Err(why);
    }
    let unwritable = survey::unwritable(&mut sides.source, &names).map_err(at_source)?;
    let at_source = settings::of_topics(&mut sides.source, &names).map_err(at_source)?;
    let here = settings::of_topics(&mut sides.target, &names)?;
    let setting = |config: &Described| {
        let (name, value) = (config.name.to_string(), config.value.as_ref()?.to_string());
        Some(Setting { name, value, is_own: config.config_source == OF_TOPIC })
    };
    let surveys = topics.iter().zip(&at_source).zip(&here).map(|((topic, at_source), here)| {
        let (settings, may_write) = (at_source.iter().filter_map(setting).collect(), !unwritable.contains(&topic.name));
        let local_batch_bytes_max = number(here, "max.message.bytes").unwrap_or(0);
        (topic.clone(), Survey { settings, may_write, local_batch_bytes_max })
    });
    // Half of the limit leaves room for what compression adds to random bytes.
    let batch_bytes = at_source.iter().map(|configs| {
        let limits = ["max.message.bytes", "segment.bytes"].into_iter().filter_map(|name| number(configs, name));
        limits.filter_map(|limit| usize::try_from(limit / 2).ok()).fold(BATCH_BYTES, usize::min)
    });
    Ok(Work::new(Return::new(goal, surveys.collect()).map_err(explain)?, batch_bytes.collect()))
}

/// `all` has the chosen topics as they were before the command.
fn report(args: &ReturnArgs, all: &[Mirrored], command: Option<&Command<'_>>) -> Result<(), Failure> {
    let done =
        command.map(|it| it.work.machine.topics().map(|(topic, _)| topic).zip(&it.work.written).collect::<Vec<_>>());
    let result = |topic: &Mirrored| {
        let found = done.iter().flatten().find(|(done, _)| done.id == topic.id);
        let (topic, written) = found.map_or((topic, Default::default()), |(topic, written)| (*topic, **written));
        json!({ "topic": topic.name, "state": topic.mirror.state.name(), "records": written.records, "markers": written.markers })
    };
    let (topics, groups): (Vec<Value>, _) = (all.iter().map(result).collect(), command.map_or(0, |it| it.groups));
    let plan = command.and_then(|it| it.plan.as_ref()).map(Plan::to_json);
    args.dry_run.print(&args.client, json!({ "topics": topics, "groups": groups, "plan": plan }))?;
    if args.client.json || (args.dry_run.is_on && command.is_some()) {
        return Ok(());
    }
    Table::of(&topics, &[("TOPIC", "topic"), ("STATE", "state"), ("#RECORDS", "records"), ("#MARKERS", "markers")])
        .show()?;
    output::line(&match (args.goal(), command) {
        (_, None) => "The topics are in this state already. Nothing was changed.".to_owned(),
        (Goal::Return, Some(it)) => format!(
            "The source has all records, and the offsets of {}. Start all clients with the address {}. `chronik mirror run` \
             copies what they write.",
            counted(groups, "group"),
            it.sides.link.addresses()
        ),
        (Goal::Prepare | Goal::Cancel, Some(_)) => {
            "Clients go on here. A later return continues where this one has ended.".to_owned()
        }
    })
}
