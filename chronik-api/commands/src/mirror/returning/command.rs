//! Carries out the steps of a return, repeats what may pass, and shows the plan and the progress.

use super::work::Work;
use super::{NO_WAY_BACK, ReturnArgs, cancel_without_source};
use crate::mirror::compare::Pair;
use crate::mirror::groups::{self, Way};
use crate::mirror::plan::Plan;
use crate::mirror::source::{Sides, at_source};
use crate::mirror::states::{STOP_MEMBERS, listed, named};
use crate::mirror::{ends, lock, settings};
use chronik_admin::failure::{self, Failure};
use chronik_admin::text::counted;
use chronik_admin::topic::patterns;
use chronik_client::ClientError;
use chronik_core::ids::Offset;
use chronik_core::metadata::mirror::{Ends, MirrorChange, Mirrored, Seen};
use chronik_core::mirror::returning::{Goal, LEASE, Partition, QUIET, Refusal, Step};
use chronik_core::partition::mirrored::State;
use chronik_wire::operations::mirrors::CHANGED_MEANWHILE;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The pause after a step that has achieved nothing.
const PAUSE: Duration = Duration::from_millis(25);
const PRINT_EVERY: Duration = Duration::from_secs(2);
/// The last offsets of each partition that are compared before anything is written.
const COMPARED_OFFSETS: i64 = 100;

/// Why the steps have ended early.
pub(super) enum Ended {
    Refused(Refusal),
    Failed(Failure),
}

impl From<Failure> for Ended {
    fn from(why: Failure) -> Self {
        Self::Failed(why)
    }
}

/// The offsets here that the source is not known to have.
fn left(partitions: &[Partition]) -> u64 {
    partitions.iter().filter_map(|it| Some((it.local().end.0 - it.equal_below()?.0).max(0).unsigned_abs())).sum()
}

pub(super) struct Command<'a> {
    pub args: &'a ReturnArgs,
    pub sides: &'a mut Sides,
    pub work: Work,
    /// For the plan.
    pub warnings: Vec<String>,
    pub plan: Option<Plan>,
    /// The number of groups that were copied.
    pub groups: usize,
}

impl Command<'_> {
    pub fn run(&mut self) -> Result<(), Ended> {
        let (mut described, mut described_at) = (Vec::new(), None);
        let (mut advanced_at, mut printed_at, mut written) = (Instant::now(), Instant::now(), 0);
        loop {
            let (asked_at, mut outcome) = (self.work.now(), Ok(false));
            if described_at.is_none_or(|at| asked_at >= at + LEASE / 4) {
                outcome = self.sides.target.describe_mirrors().map_err(Failure::from).map(|topics| {
                    (described, described_at) = (topics, Some(asked_at));
                    false
                });
            }
            if let (Ok(_), Some(at)) = (&outcome, described_at) {
                let step = self.work.machine.next(self.work.now(), &described, at).map_err(Ended::Refused)?;
                if matches!(step, Step::Change(_)) {
                    described_at = None;
                    if self.plan.is_none() {
                        self.show_plan()?;
                    }
                }
                if step == Step::Done || (self.args.dry_run.is_on && described_at.is_none()) {
                    return Ok(());
                }
                let is_repeated = matches!(step, Step::Work | Step::ReadEnds);
                outcome = self.carry_out(step);
                let now_written = self.work.written.iter().map(|it| it.records + it.markers).sum();
                if std::mem::replace(&mut written, now_written) < now_written || (outcome.is_ok() && !is_repeated) {
                    (advanced_at, self.work.trouble) = (Instant::now(), None);
                }
            }
            match outcome {
                Ok(true) => {}
                Ok(false) => std::thread::sleep(PAUSE),
                Err(Failure::Unavailable(why)) => {
                    self.work.trouble = Some(why);
                    std::thread::sleep(4 * PAUSE);
                }
                Err(why) => return Err(why.into()),
            }
            if advanced_at.elapsed() >= self.args.wait + QUIET {
                let (seconds, why) = (advanced_at.elapsed().as_secs(), self.blocker().unwrap_or_default());
                return Err(
                    Failure::Unavailable(format!("the return has made no progress for {seconds} s: {why}")).into()
                );
            }
            if printed_at.elapsed() >= PRINT_EVERY {
                printed_at = Instant::now();
                let left: u64 = self.work.machine.topics().map(|(_, partitions)| left(partitions)).sum();
                failure::note(&match self.blocker().filter(|_| written == 0 || advanced_at.elapsed() >= PRINT_EVERY) {
                    Some(why) => format!("waiting: {why}"),
                    None => format!("{written} offsets are written back, and {left} are left"),
                });
            }
        }
    }

    /// What keeps the command from going on.
    fn blocker(&self) -> Option<String> {
        let partitions =
            || self.work.machine.topics().flat_map(|(topic, all)| all.iter().enumerate().map(move |it| (topic, it)));
        if partitions().any(|(_, (_, it))| it.is_in_doubt()) && self.work.trouble.is_none() {
            return Some("earlier requests may still be on their way to the source".into());
        }
        let is_held = |it: &Partition| it.local().stable < it.local().end;
        let open = partitions().find(|(_, (_, it))| is_held(it)).map(|(topic, (partition, it))| {
            format!(
                "a transaction is open here since offset {} of {} partition {partition}, or a replica lags. `chronik transaction \
                 list` shows the transactions",
                it.local().stable,
                topic.name
            )
        });
        self.work.trouble.clone().or(open)
    }

    /// Returns whether the next step can follow at once.
    fn carry_out(&mut self, step: Step) -> Result<bool, Failure> {
        let mut is_due = true;
        match step {
            Step::Work => is_due = self.work.round(self.sides)?,
            Step::ReadEnds => {
                self.work.read_ends(&mut self.sides.target)?;
                let mut partitions = self.work.machine.topics().flat_map(|(_, all)| all);
                is_due = partitions.any(|it| it.equal_below() < Some(it.local().stable));
            }
            Step::CheckGroups => self.check_groups()?,
            Step::Compare => self.compare()?,
            Step::Change(changes) => self.change(changes)?,
            Step::AtSource { take_back, make } => {
                lock::take_back(&mut self.sides.source, &take_back).map_err(at_source)?;
                lock::make(&mut self.sides.source, &make).map_err(at_source)?;
            }
            Step::CopyGroups => self.copy_groups()?,
            Step::StoreEpochs(epochs) => {
                // The next description shows what has changed.
                let stored = self.sides.target.store_source_epochs(epochs)?;
                stored.into_iter().try_for_each(|topic| topic.map(drop).map_err(Failure::Unavailable))?;
            }
            Step::Done => {}
        }
        self.work.machine.completed(self.work.now());
        Ok(is_due)
    }

    fn change(&mut self, changes: Vec<MirrorChange>) -> Result<(), Failure> {
        let state = changes.first().map(|change| change.state);
        let changed = match self.sides.target.change_mirrors(changes) {
            // The next description shows whose change it was.
            Err(why) if why.code() == Some(CHANGED_MEANWHILE) => return Err(Failure::Unavailable(why.to_string())),
            changed => changed?,
        };
        match state {
            Some(State::EndingReturn) => failure::note("Writes here are refused from now on."),
            Some(State::Following) => self.report_ends(&changed),
            _ => {}
        }
        Ok(())
    }

    /// Stores that the topics are up to date. Otherwise a later copier would count the time since the switch as a lag, in which
    /// it may have missed tombstones.
    fn report_ends(&mut self, changed: &[Mirrored]) {
        let now = chronik_wire::now();
        let ends = |it: &Partition| {
            let end = it.equal_below().unwrap_or(Offset::ZERO);
            Ends { source: end, copied: end, caught_up: it.is_level().then_some(now) }
        };
        let seen = changed.iter().zip(self.work.machine.topics()).map(|(topic, (_, partitions))| {
            (
                topic.id,
                Seen { version: topic.mirror.version, ends: partitions.iter().map(ends).collect(), ..Seen::default() },
            )
        });
        // The copier's first report has the same effect.
        let _ = self.sides.target.report_mirrors(seen.collect());
    }

    fn check_groups(&mut self) -> Result<(), Failure> {
        let (topics, ignored) = (self.work.topics(), &self.args.ignore_group);
        let here = groups::members(&mut self.sides.target, &ends::names(&topics))?;
        let there = groups::members(&mut self.sides.source, &ends::names(&topics)).map_err(at_source)?;
        for (mut groups, side) in [(here, "here"), (there, "at the source")] {
            groups.retain(|group| !ignored.contains(group));
            if !groups.is_empty() {
                return Err(Failure::failed(format!(
                    "these groups have members {side}: {}\n  {STOP_MEMBERS}.\n  While clients run here, --prepare writes back \
                     the records so far.",
                    listed(&groups)
                )));
            }
        }
        Ok(())
    }

    fn copy_groups(&mut self) -> Result<(), Failure> {
        let (topics, ignored) = (self.work.topics(), &self.args.ignore_group);
        let Sides { source, target, .. } = &mut *self.sides;
        let outcome = groups::copy_last(target, source, &ends::names(&topics), Way::Back, ignored)?;
        if let Some(group) = outcome.busy.iter().find(|group| !ignored.contains(group)) {
            return Err(Failure::failed(format!(
                "group {group} has members at the source, so its offsets cannot be set: stop them"
            )));
        }
        if let Some(group) = outcome.unstable.iter().find(|group| !ignored.contains(group)) {
            return Err(Failure::Unavailable(format!("group {group} has offsets in an open transaction here")));
        }
        let skipped =
            outcome.busy.iter().chain(&outcome.unstable).map(|it| format!("the offsets of group {it} are not copied"));
        skipped.chain(outcome.notes).for_each(|note| failure::note(&note));
        self.groups = outcome.copied;
        Ok(())
    }

    fn compare(&mut self) -> Result<(), Failure> {
        let configs = settings::of_topics(&mut self.sides.target, &ends::names(&self.work.topics()))?;
        for (at, here) in self.work.here(&mut self.sides.target)?.clone() {
            let end = self.work.machine.partition(at).equal_below().map_or(0, |end| end.0);
            let Some(source) = self.work.at_source.get(&at) else { continue };
            let pair = Pair { source, here: &here, is_compacted: settings::is_compacted(&configs[at.0]) };
            let tally = pair.compare(self.sides, (end - COMPARED_OFFSETS).max(0)..end, false, &mut |_| {})?;
            if let Some((offset, what)) = tally.first {
                let why =
                    format!("{here} cannot return: {what} at offset {offset}, which both clusters should have alike");
                return Err(Failure::failed(why).with_hint(NO_WAY_BACK));
            }
        }
        Ok(())
    }

    /// The topics here that a pattern matches, and that are not mirrored. An application may have created them after the switch.
    fn not_mirrored(&mut self) -> Result<Vec<String>, ClientError> {
        let mirrored = BTreeSet::from_iter(self.sides.target.describe_mirrors()?.into_iter().map(|topic| topic.name));
        let all = self.sides.target.retry_anywhere(|target| target.metadata(None, false))?.topics;
        let names = all.into_iter().filter_map(|topic| Some(topic.name?.to_string())).filter(|it| !it.starts_with('_'));
        let is_chosen = |name: &String| self.args.topics.iter().any(|pattern| patterns::matches(pattern, name));
        Ok(names.filter(|name| is_chosen(name) && !mirrored.contains(name)).collect())
    }

    fn show_plan(&mut self) -> Result<(), Failure> {
        let (goal, mut plan, others) = (self.args.goal(), Plan::default(), self.not_mirrored()?);
        if !others.is_empty() && goal != Goal::Cancel {
            plan.warn(format!("Not mirrored, so the source does not get the records: {}.", named("topic", &others)));
        }
        plan.warn_of(std::mem::take(&mut self.warnings));
        let machine = &self.work.machine;
        let at_source = |plan: &mut Plan, text: &str, step: Step| match step {
            Step::AtSource { mut take_back, make } if !take_back.is_empty() || !make.is_empty() => {
                take_back.reverse();
                plan.step(text).changes(&take_back, true).changes(&make, false);
            }
            _ => {}
        };
        if goal == Goal::Cancel {
            plan.step("Accept writes here. What was written back stays at the source.");
        } else {
            at_source(&mut plan, "Let the source take the records, if there are any:", machine.opening());
            let left: u64 = machine.topics().map(|(_, partitions)| left(partitions)).sum();
            plan.step(format!("Write {left} offsets back, while clients can write here."));
            plan.warn("Nothing else may write to these topics at the source meanwhile. Readers there see parts of transactions.");
        }
        if goal == Goal::Return {
            plan.step("Refuse writes here, wait for open transactions, and write the rest.");
            plan.step("Commit the offsets of the groups at the source.");
            at_source(&mut plan, "Take back the changes at the source:", machine.closing());
            plan.step("Follow the source again.");
        } else {
            at_source(&mut plan, "Leave the source as it was after the switch:", machine.closing());
        }
        let verb = match goal {
            Goal::Return => "return",
            Goal::Prepare => "prepare the return of",
            Goal::Cancel => "cancel the return of",
        };
        let (topics, address) = (counted(machine.topics().count(), "topic"), self.sides.link.addresses());
        let what = format!("{verb} {topics} to the source at {address}");
        plan.show(self.args.dry_run, &mut self.sides.target, &what)?;
        self.plan = Some(plan);
        Ok(())
    }

    /// Lets clients write here again if that is safe, and adds to the failure what the operator finds now.
    pub fn give_up(&mut self, why: Failure, advice: &str) -> Failure {
        if !self.work.machine.has_claimed() {
            return cancel_without_source(self.args, &self.work.topics(), why);
        }
        let (changes, topics) = (self.work.machine.giving_up(), self.work.topics());
        if !changes.is_empty() {
            // The description below shows the outcome.
            let _ = self.sides.target.change_mirrors(changes);
        }
        let is_writable = |now: &Mirrored| now.mirror.state.accepts_writes() || topics.iter().all(|it| it.id != now.id);
        let writes = match self.sides.target.describe_mirrors().map(|all| all.iter().all(is_writable)) {
            Ok(true) => "Clients can write here.",
            Ok(false) => "Clients cannot write here.",
            Err(_) => "`chronik mirror status` shows whether clients can write here.",
        };
        why.with_hint(&format!("The return is unfinished, and the source may be unlocked. {writes} {advice}"))
    }
}
