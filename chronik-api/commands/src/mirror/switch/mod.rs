//! `chronik mirror switch`: observes both clusters, and carries out the steps of [`chronik_core::mirror::switching`].

mod cancel;
mod words;

use super::choice::{self, Choice};
use super::comparison::{Comparison, Findings, Part, Verdict};
use super::groups::{self, Outcome, Way};
use super::schemas::{SchemaArgs, Schemas};
use super::source::{Sides, SourceArgs, at_source};
use super::survey::{Survey, WayBack};
use super::{copier, ends, lock, security, settings, states, topics};
use crate::announce::DryRun;
use crate::{ClientArgs, output};
use chronik_admin::failure::{self, Failure};
use chronik_admin::mirror_locks;
use chronik_admin::topic::patterns;
use chronik_admin::values;
use chronik_client::Client;
use chronik_client::mirrored::Ends;
use chronik_core::ids::Offset;
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::comparison::{Author, Difference};
use chronik_core::mirror::lock::{NoLock, deny};
use chronik_core::mirror::switching::{self, LogEnd, Observed, Options, PAUSE, Pending, Step, Switch, Topic};
use chronik_core::partition::mirrored::State;
use chronik_core::time::Monotonic;
use clap::Args;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The pause between two looks at both clusters while the switch waits.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A switch that takes longer says this often what it waits for.
const PRINT_EVERY: Duration = Duration::from_secs(3);

#[derive(Args, Debug)]
pub struct SwitchArgs {
    /// Names of mirrored topics, or patterns like 'orders*'. Switch all topics of an application together
    #[arg(value_name = "TOPIC", required = true, value_parser = choice::pattern)]
    topics: Vec<String>,
    /// Leave out the topics with this name or pattern; repeatable
    #[arg(long, value_name = "TOPIC", value_parser = choice::pattern)]
    exclude: Vec<String>,
    /// Do not lock the source, because all producers of the topics are stopped. Needed if the source has no authorizer
    #[arg(long)]
    producers_are_stopped: bool,
    /// The source's allow.everyone.if.no.acl.found. Needed if no ACL applies to a topic, and the source does not reveal the value
    #[arg(long, value_name = "BOOLEAN", conflicts_with = "producers_are_stopped")]
    allow_everyone: Option<bool>,
    /// Refuse to begin if the copy lacks more offsets than this, in all partitions together
    #[arg(long, value_name = "OFFSETS", default_value_t = 100_000)]
    max_lag: u64,
    /// How long to wait for the source's open transactions and last records
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = values::timeout)]
    wait: Duration,
    /// Switch although this group has members, may skip records, or its offsets cannot be copied; repeatable
    #[arg(long, value_name = "NAME")]
    ignore_group: Vec<String>,
    /// Switch although `chronik mirror return` will not work
    #[arg(long)]
    one_way: bool,
    /// Switch although the source has old records that the copy lacks
    #[arg(long, conflicts_with = "cancel")]
    allow_missing_records: bool,
    /// Switch although the source denies everyone to write already. Check first that no other cluster has switched the topics
    #[arg(long, conflicts_with = "cancel")]
    allow_locked_source: bool,
    /// Take back a switch that has not ended: unlock the source, and follow it again
    #[arg(long, conflicts_with_all = ["producers_are_stopped", "allow_everyone", "max_lag", "wait", "ignore_group", "one_way"])]
    #[arg(conflicts_with_all = ["schemas", "from-registry"])]
    cancel: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    schemas: SchemaArgs,
}

/// One run of the command.
struct Attempt<'a> {
    args: &'a SwitchArgs,
    sides: Sides,
    survey: Survey,
    schemas: Schemas,
    /// As they were last described.
    topics: Vec<Mirrored>,
    switch: Switch,
    began: Instant,
    /// Why the last step has not succeeded, if the rules cannot know that.
    trouble: Option<String>,
    lacks_partitions: bool,
    /// The groups whose offsets were copied.
    groups: usize,
    notes: BTreeSet<String>,
}

pub fn run(args: &SwitchArgs) -> Result<(), Failure> {
    let mut target = args.client.connect()?;
    let mut chosen = super::mirrored(&mut target, &args.topics)?;
    chosen.retain(|topic| !args.exclude.iter().any(|pattern| patterns::matches(pattern, &topic.name)));
    if chosen.is_empty() {
        return Err(Failure::usage("--exclude leaves no topic"));
    }
    if args.cancel {
        return cancel::run(args, target, chosen);
    }
    let mut topics = Vec::new();
    for topic in &chosen {
        if switching::needs_switch(topic).map_err(|why| hinted(states::refused("switch", why), &chosen))? {
            topics.push(topic.clone());
        }
    }
    if topics.is_empty() {
        let line = format!("{}: switched already", states::named("topic", &ends::names(&chosen)));
        return say(args, &mut target, &chosen, json!({}), &line);
    }
    let mut sides = Sides::connect(&args.source, &args.client, target, &topics).map_err(|why| hinted(why, &topics))?;
    let survey = Survey::take(&mut sides.source, &ends::names(&topics), args.allow_everyone);
    let survey = survey.map_err(|why| hinted(at_source(why), &topics))?;
    let schemas = args.schemas.open(&args.client, &sides.link).map_err(|why| hinted(why, &topics))?;
    let switch = Switch::new(Options { producers_are_stopped: args.producers_are_stopped, lag_max: args.max_lag });
    let (began, notes) = (Instant::now(), BTreeSet::new());
    let mut attempt = Attempt {
        args,
        sides,
        survey,
        schemas,
        topics,
        switch,
        began,
        trouble: None,
        lacks_partitions: false,
        groups: 0,
        notes,
    };
    let plan = attempt.plan_and_switch(&chosen).map_err(|why| {
        // The last description may be older than the last change.
        let topics = states::again(&mut attempt.sides.target, &attempt.topics);
        hinted(why, topics.as_ref().unwrap_or(&attempt.topics))
    })?;
    if args.dry_run.is_on {
        return say(args, &mut attempt.sides.target, &chosen, json!({ "plan": plan }), "");
    }
    let seconds = attempt.began.elapsed().as_secs_f64();
    attempt.notes.iter().for_each(|note| failure::note(&chronik_wire::printable(note)));
    let line = words::switched(&attempt.topics, attempt.groups, seconds);
    let details = json!({ "plan": plan, "groups": attempt.groups, "notes": attempt.notes, "seconds": seconds });
    say(args, &mut attempt.sides.target, &chosen, details, &line)?;
    attempt.look_once_more()
}

/// Prints the result, when the leaders know the states of the topics.
fn say(
    args: &SwitchArgs,
    target: &mut Client,
    topics: &[Mirrored],
    mut json: Value,
    line: &str,
) -> Result<(), Failure> {
    let topics = states::again(target, topics)?;
    if let Some(Err(why)) = (!args.dry_run.is_on).then(|| ends::all_here(target, &topics)) {
        failure::note(&format!("Not all partitions are available here: {why}"));
    }
    if !args.dry_run.is_on && !args.cancel {
        groups::renew_offset_tags(target, &ends::names(&topics));
    }
    json["topics"] = topics.iter().map(states::to_json).collect();
    args.dry_run.print(&args.client, json)?;
    if args.client.json || line.is_empty() { Ok(()) } else { output::line(line) }
}

/// Adds to a failure what it leaves behind.
fn hinted(failure: Failure, topics: &[Mirrored]) -> Failure {
    let is_in = |topic: &Mirrored, state| topic.mirror.state == state;
    let has_changes = |topic: &Mirrored| !topic.mirror.source_changes.is_empty();
    if topics.iter().any(|topic| is_in(topic, State::Switching)) {
        let locked = if topics.iter().any(has_changes) { ", and the source may be locked" } else { "" };
        failure.with_hint(&format!(
            "The switch has not ended: clients cannot write here{locked}. Repeat the command, or take it back with --cancel."
        ))
    } else if topics.iter().any(|topic| is_in(topic, State::Stopped) && has_changes(topic)) {
        failure.with_hint("The source may still be locked. The same command with --cancel unlocks it.")
    } else {
        failure
    }
}

impl Attempt<'_> {
    /// Returns the plan.
    fn plan_and_switch(&mut self, chosen: &[Mirrored]) -> Result<Value, Failure> {
        let (findings, mut observed) = (self.compare()?, self.observe()?);
        let (choice, first) = (self.check_choice(chosen), self.decide(&mut observed));
        let source = self.check_unlocked().and_then(|()| self.check_source());
        let refusals = [choice.as_ref().err(), first.as_ref().err(), source.as_ref().err()].into_iter().flatten();
        let first =
            Failure::all(refusals.map(|why| why.text().to_owned()).chain(findings.refusals).collect()).and(first);
        let mut plan = words::plan(self.args, &self.survey, &observed);
        plan.warn_of(findings.warnings);
        // A dry run shows the plan also while the applications still run.
        if first.is_ok() || self.args.dry_run.is_on {
            let what = format!("switch {}", states::named("topic", &ends::names(&self.topics)));
            plan.show(self.args.dry_run, &mut self.sides.target, &what)?;
        }
        let first = first?;
        if self.args.dry_run.is_on {
            let (Sides { source, target, .. }, topics) = (&mut self.sides, Vec::from_iter(&self.topics));
            Failure::all(settings::follow(source, target, &topics, true, &mut Vec::new())?)?;
        } else {
            // A retention or a group that cannot be copied should be found before writes pause.
            match topics::follow_last(&mut self.sides, &self.topics) {
                Err(Failure::Unavailable(_)) => {}
                notes => self.notes.extend(notes?),
            }
            if self.topics.iter().all(|topic| topic.mirror.state == State::Following)
                && let Some(why) = words::blocker(&self.copy_groups()?)
            {
                return Err(Failure::failed(format!("cannot switch yet: {why}")));
            }
            self.schemas.copy_last(&mut self.sides, &mut self.notes)?;
            self.schemas.separate_ids()?;
            self.carry_out_from(first)?;
        }
        Ok(plan.to_json())
    }

    fn compare(&mut self) -> Result<Findings, Failure> {
        let comparison =
            Comparison::of(&mut self.sides, &self.topics).with(&[Part::Logs, Part::Groups])?.of_all(&mut self.sides)?;
        let counts = |group: &String| !self.args.ignore_group.contains(group);
        let mut findings = comparison.findings(|difference| match difference {
            Difference::StartsLater(_) if !self.args.allow_missing_records => {
                Verdict::Refuse(Some("--allow-missing-records"))
            }
            Difference::GroupAhead { group, author: Author::Unknown, .. } | Difference::GroupGone { group, .. }
                if counts(group) =>
            {
                Verdict::Refuse(Some("--ignore-group"))
            }
            Difference::LockedHere(_) => Verdict::Refuse(None),
            // Each step checks these.
            Difference::SourceIsShort(_) | Difference::LacksPartitions { .. } => Verdict::Ignore,
            _ => Verdict::Warn,
        });
        let hidden = Vec::from_iter(comparison.source.hidden_groups.iter().filter(|group| counts(group)));
        findings.refusals.extend((!hidden.is_empty()).then(|| words::hidden(&hidden)));
        if let [Ok(source), Ok(here)] = [&mut self.sides.source, &mut self.sides.target].map(settings::of_a_broker) {
            findings.warnings.extend(settings::wider_limits(&source, &here));
        }
        findings.warnings.extend(security::warn_of_acls(&mut self.sides, &self.topics));
        self.schemas.check_switch(&mut findings)?;
        Ok(findings)
    }

    /// Fails if a pattern matches a topic of the source that is not mirrored, such as a new one of Kafka Streams. Its application
    /// would continue here without it.
    fn check_choice(&mut self, chosen: &[Mirrored]) -> Result<(), Failure> {
        if !self.args.topics.iter().any(|pattern| choice::has_wildcard(pattern)) {
            return Ok(());
        }
        let choice = Choice { topics: self.args.topics.clone(), exclude: self.args.exclude.clone() };
        let left = topics::not_mirrored(&mut self.sides.source, &choice, chosen)?;
        if left.is_empty() { Ok(()) } else { Err(Failure::failed(words::not_mirrored(&left))) }
    }

    /// Fails if a topic is locked before its switch has begun, since another cluster may have newer records.
    fn check_unlocked(&mut self) -> Result<(), Failure> {
        if self.args.allow_locked_source {
            return Ok(());
        }
        let Ok(rules) = self.sides.source.retry_anywhere(mirror_locks::rules).map_err(at_source)? else {
            return Ok(());
        };
        // A switch to this cluster changes the state before it locks, so the states are read second.
        let mut topics = states::again(&mut self.sides.target, &self.topics)?;
        topics.retain(|it| it.mirror.state == State::Following && rules.to_add([&deny(&it.name)]).is_empty());
        Failure::all(topics.iter().map(|topic| words::locked(&topic.name)).collect())
    }

    /// Fails if the topics are written in a third cluster, or could not return.
    fn check_source(&self) -> Result<(), Failure> {
        let copies = self.topics.iter().filter_map(|topic| self.survey.copy_at_source(&topic.name));
        Failure::all(copies.map(words::chained).collect())?;
        let beginning = self.topics.iter().filter(|topic| topic.mirror.state == State::Following && !self.args.one_way);
        for Mirrored { name, .. } in beginning {
            if let WayBack::Blocked(why) = self.survey.way_back(name) {
                let remedy = "Change that, or add --one-way to switch without a way back";
                return Err(Failure::failed(format!(
                    "topic {name} could not return after a switch: {why}\n  {remedy}."
                )));
            }
        }
        Ok(())
    }

    fn observe(&mut self) -> Result<Observed, Failure> {
        let Sides { source, target, .. } = &mut self.sides;
        self.topics = states::again(target, &self.topics)?;
        let names = ends::names(&self.topics);
        let rules = match self.args.producers_are_stopped {
            true => Err(NoLock::NoAuthorizer),
            false => source.retry_anywhere(|source| self.survey.rules_now(source)).map_err(at_source)?,
        };
        let transactions = ends::open_transactions(source, &names).map_err(at_source)?;
        let here = ends::all_here(target, &self.topics)?;
        let mut found = ends::read(source, &names).map_err(at_source)?;
        // Another switch may have ended meanwhile. The records of clients here would look like records that the source has lost.
        self.topics = states::again(target, &self.topics)?;
        let log_end = |ends: Ends| LogEnd { end: Offset(ends.log_end), stable: Offset(ends.last_stable) };
        let topic = |(mirrored, here): (&Mirrored, Vec<Ends>)| Topic {
            mirrored: mirrored.clone(),
            here: here.into_iter().map(log_end).collect(),
            source: found.topics.remove(&mirrored.name),
        };
        let topics: Vec<Topic> = self.topics.iter().zip(here).map(topic).collect();
        self.lacks_partitions = topics.iter().any(Topic::lacks_partitions);
        Ok(Observed { rules, transactions, cluster_id: found.cluster_id, topics, members: None })
    }

    fn decide(&mut self, observed: &mut Observed) -> Result<Step, Failure> {
        // The pause is between two looks at the source's ends, so the search for members must not count.
        let now = Monotonic(self.began.elapsed());
        loop {
            match self.switch.next(now, observed).map_err(|why| states::refused("switch", why))? {
                Step::LookAtGroups => {
                    let mut members =
                        groups::members(&mut self.sides.source, &ends::names(&self.topics)).map_err(at_source)?;
                    members.retain(|group| !self.args.ignore_group.contains(group));
                    observed.members = Some(members);
                }
                step => return Ok(step),
            }
        }
    }

    /// Carries out steps until the topics are switched. Brokers of both clusters may fail meanwhile.
    fn carry_out_from(&mut self, first: Step) -> Result<(), Failure> {
        let (mut next, mut last, mut printed_at) = (Ok(first), Step::Done, Instant::now());
        let until = Instant::now() + self.args.wait;
        loop {
            let step = next.as_ref().map_or(Step::Wait, Step::clone);
            self.trouble = None;
            match next.and_then(|step| self.carry_out(step, until)) {
                Err(Failure::Unavailable(why)) => self.trouble = Some(why),
                done => done?,
            }
            if step == Step::Done || self.topics.iter().all(|topic| topic.mirror.state == State::Switched) {
                return Ok(());
            }
            let is_waiting = self.trouble.is_some() || step == Step::Wait || step == last;
            let is_held_up = self.trouble.is_some() || (is_waiting && *self.switch.pending() != Pending::Pause);
            let why = self.trouble.clone().unwrap_or_else(|| words::pending(self.switch.pending()));
            // A switch that nothing holds up may take its last steps.
            if Instant::now() >= if is_held_up { until } else { until + PAUSE + self.args.client.timeout } {
                return Err(Failure::failed(format!("the switch has waited for {:?} (--wait): {why}", self.args.wait)));
            }
            if is_held_up && printed_at.elapsed() >= PRINT_EVERY {
                printed_at = Instant::now();
                failure::note(&format!("Waiting: {}", why.lines().next().unwrap_or_default()));
            }
            if is_waiting {
                std::thread::sleep(LOOK_EVERY);
            }
            (next, last) = (self.observe().and_then(|mut observed| self.decide(&mut observed)), step);
        }
    }

    fn carry_out(&mut self, step: Step, until: Instant) -> Result<(), Failure> {
        if matches!(step, Step::Begin(_)) {
            // Groups and schemas were copied since the plan.
            self.check_unlocked()?;
        }
        if step == Step::CopyGroups || (step == Step::Copy && self.lacks_partitions) {
            let notes = topics::follow_last(&mut self.sides, &self.topics)?;
            self.notes.extend(notes);
        }
        let Sides { source, target, .. } = &mut self.sides;
        match step {
            Step::Begin(changes) => states::change(target, changes).map(drop)?,
            Step::Lock(acls) => lock::add(source, &acls).map_err(at_source)?,
            Step::Copy => {
                let copying: Vec<Mirrored> =
                    self.topics.iter().filter(|it| it.mirror.state.accepts_copies()).cloned().collect();
                if let Some(leaders) = copier::catch_up(&mut self.sides, &copying, until.max(Instant::now() + PAUSE))? {
                    self.switch.copied(&leaders);
                }
            }
            Step::CopyGroups => {
                self.schemas.copy_last(&mut self.sides, &mut self.notes)?;
                let outcome = self.copy_groups()?;
                self.trouble = words::blocker(&outcome).or_else(|| words::unstable(&outcome));
                if self.trouble.is_none() {
                    self.switch.groups_copied();
                    self.groups = outcome.copied;
                    self.notes.extend(outcome.notes);
                }
            }
            Step::Complete(changes) => {
                states::change(target, changes)?;
                self.topics = states::again(target, &self.topics)?;
            }
            Step::Unlock(acls) => {
                lock::remove(source, &acls).map_err(at_source)?;
                cancel::restore_locks(&mut self.sides, &self.topics)?;
                return Err(Failure::failed("another command has cancelled the switch"));
            }
            Step::Wait | Step::LookAtGroups | Step::Done => {}
        }
        Ok(())
    }

    fn copy_groups(&mut self) -> Result<Outcome, Failure> {
        let (Sides { source, target, .. }, ignored) = (&mut self.sides, &self.args.ignore_group);
        let mut outcome = groups::copy_last(source, target, &ends::names(&self.topics), Way::In, ignored)?;
        for groups in [&mut outcome.unstable, &mut outcome.busy] {
            let left = groups.extract_if(.., |group| ignored.contains(group));
            outcome.notes.extend(left.map(|group| format!("group {group} keeps its older offsets here")));
        }
        Ok(outcome)
    }

    /// Fails if the source was written after the last look. From now on, only `mirror run` watches it.
    fn look_once_more(&mut self) -> Result<(), Failure> {
        let Ok(found) = ends::read(&mut self.sides.source, &ends::names(&self.topics)) else { return Ok(()) };
        let switched = self.topics.iter().filter(|topic| topic.mirror.state == State::Switched);
        let written = switched.filter_map(|topic| {
            let count = switching::written_after_switch(topic, found.topics.get(&topic.name)?);
            (count > 0).then(|| words::written(&topic.name, count))
        });
        Failure::all(written.collect())
    }
}
