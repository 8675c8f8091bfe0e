//! What `mirror run` copies besides records: topics, configurations, groups, ACLs, quotas and schemas.
//!
//! A part that fails does not keep the others from being copied. The next pass tries it again.

use super::choice::Choice;
use super::group_settings::{self, Pass, groups_with_configs};
use super::groups::{self, Follower, read};
use super::schemas::{SchemaArgs, Schemas};
use super::source::{Link, Sides, at_source};
use super::topics::{self, Chosen};
use super::{quotas, security};
use crate::ClientArgs;
use chronik_admin::failure::{self, Failure};
use chronik_core::partition::mirrored::State;
use clap::{Args, ValueEnum};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The time between two passes.
pub const INTERVAL: Duration = Duration::from_secs(5);

/// ACLs, quotas and schemas are read completely each time. If that is slow, it pauses this many times as long as it took.
const PAUSE_FACTOR: u32 = 20;
/// The longest of these pauses.
const PAUSE_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    Groups,
    Acls,
    Quotas,
}

#[derive(Args, Clone, Debug)]
pub struct ExtrasArgs {
    #[command(flatten)]
    pub choice: Choice,
    /// The replicas of the topics that are created [default: that of this cluster]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// Do not copy these, separated by commas. A switch always copies the groups
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    skip: Vec<Part>,
    /// Let the ACLs, quotas and configurations of groups that are equal in both clusters follow the source from now on, as those
    /// that this command has copied do. Use it once for a mirror that release 0.5.0 has begun
    #[arg(long)]
    adopt: bool,
    #[command(flatten)]
    schemas: SchemaArgs,
}

pub struct Extras {
    args: ExtrasArgs,
    schemas: Schemas,
    /// Whether the command makes only one pass.
    is_once: bool,
    /// Whether a topic has followed since the command began.
    has_followed: bool,
    groups: Follower,
    on_both_sides: BTreeMap<String, Vec<String>>,
    /// The topics that have accepted writes here. If one is deleted, the source has only its old records.
    moved: BTreeSet<String>,
    /// When ACLs, quotas and schemas are copied next. `None` once they were copied after the last topic has left its source.
    rest_at: Option<Instant>,
    /// The lines of the last pass, and those of the last copy of ACLs, quotas and schemas. They are not repeated.
    said: [BTreeSet<String>; 2],
    failure: Option<String>,
}

impl Extras {
    /// May ask for the password of the registry.
    pub fn new(args: &ExtrasArgs, client: &ClientArgs, link: &Link, is_once: bool) -> Result<Self, Failure> {
        Ok(Self {
            args: args.clone(),
            schemas: args.schemas.open(client, link)?,
            is_once,
            has_followed: false,
            groups: Follower::default(),
            on_both_sides: BTreeMap::new(),
            moved: BTreeSet::new(),
            rest_at: Some(Instant::now()),
            said: Default::default(),
            failure: None,
        })
    }

    /// Creates the chosen topics. Fails if the command should not run, and then creates none if that can be known before.
    /// It prints its lines at once, since the command may fail before the first pass.
    pub fn start(&mut self, sides: &mut Sides) -> Result<(), Failure> {
        let mut lines = Vec::new();
        let started = self.create_topics(sides, &mut lines);
        lines.iter().filter(|line| self.said[0].insert((*line).clone())).for_each(|line| failure::note(line));
        self.said[1] = self.said[0].clone();
        started
    }

    fn create_topics(&mut self, sides: &mut Sides, lines: &mut Vec<String>) -> Result<(), Failure> {
        let choice = &self.args.choice;
        let mut chosen = self.choose(sides)?;
        chosen.check(choice)?;
        chosen.create(&mut sides.target, self.args.replicas, lines)?;
        chosen.check(choice)?;
        chosen.resume_returned(&mut sides.target, lines)?;
        let failures = topics::follow(sides, &chosen.at_source, &chosen.following(), true, lines)?;
        self.failure = failures.into_iter().next();
        if self.copies(Part::Acls) && !chosen.following().is_empty() {
            // Before the first record. The first pass reports a failure.
            let _ = security::copy_acls(sides, &chosen, (&|name| choice.has(name), self.args.adopt), lines);
        }
        Ok(())
    }

    fn choose(&self, sides: &mut Sides) -> Result<Chosen, Failure> {
        let mut chosen = Chosen::find(sides, &self.args.choice, &self.moved)?;
        if self.copies(Part::Acls) {
            security::refuse_protected(sides, &mut chosen)?;
        }
        Ok(chosen)
    }

    /// Copies everything once. Returns the lines for people that the pass before did not have.
    pub fn pass(&mut self, sides: &mut Sides) -> Vec<String> {
        self.failure = None;
        let mut lines = Vec::new();
        let mut rest = None;
        match self.choose(sides) {
            Ok(mut chosen) => {
                self.copy_topics(sides, &mut chosen, &mut lines);
                let groups = self.copy_groups(sides, &chosen, &mut lines);
                self.record_outcome("groups", groups, &mut lines);
                rest = self.copy_rest(sides, &chosen);
            }
            Err(why) => _ = self.record_outcome("topics and groups", Err(why), &mut lines),
        }
        let mut new = Vec::new();
        for (said, lines) in self.said.iter_mut().zip([Some(lines), rest]) {
            let Some(lines) = lines else { continue };
            let before = std::mem::take(said);
            new.extend(lines.into_iter().filter(|line| said.insert(line.clone()) && !before.contains(line)));
        }
        new
    }

    /// Why the start or the last pass has left out a topic or a whole part. Single values that are refused are only among its lines.
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The groups of this topic that had members in both clusters during the last pass.
    pub fn groups_on_both_sides(&self, topic: &str) -> Vec<String> {
        self.on_both_sides.get(topic).cloned().unwrap_or_default()
    }

    /// Adds a line for a failure. Returns whether another attempt may succeed soon.
    fn record_outcome(&mut self, what: &str, result: Result<(), Failure>, lines: &mut Vec<String>) -> bool {
        let Err(why) = result else { return false };
        let line = format!("cannot copy {what}: {}", why.text());
        self.failure.get_or_insert_with(|| line.clone());
        lines.push(line);
        matches!(why, Failure::Unavailable(_))
    }

    fn copies(&self, part: Part) -> bool {
        !self.args.skip.contains(&part)
    }

    fn copy_topics(&mut self, sides: &mut Sides, chosen: &mut Chosen, lines: &mut Vec<String>) {
        for topic in &chosen.mirrored {
            match topic.mirror.state.accepts_writes() {
                true => self.moved.insert(topic.name.clone()),
                false => self.moved.remove(&topic.name),
            };
        }
        let created = chosen.create(&mut sides.target, self.args.replicas, lines);
        self.record_outcome("new topics", created, lines);
        let resumed = chosen.resume_returned(&mut sides.target, lines);
        self.record_outcome("stopped topics", resumed, lines);
        let left_out = Vec::from_iter(chosen.refused.values().cloned().chain(chosen.detached(&self.args.choice)));
        self.failure = self.failure.take().or_else(|| left_out.first().cloned());
        lines.extend(left_out);
        let names = Vec::from_iter(chosen.at_source.keys().map(String::as_str));
        let waiting = |pattern| format!("the source has no topic {pattern} yet that this user may describe");
        lines.extend(self.args.choice.unmatched(&names).filter(|it| super::choice::has_wildcard(it)).map(waiting));
        let followed = topics::follow(sides, &chosen.at_source, &chosen.following(), false, lines);
        self.record_outcome("partitions and configurations", followed.and_then(Failure::all), lines);
    }

    fn copy_groups(&mut self, sides: &mut Sides, chosen: &Chosen, lines: &mut Vec<String>) -> Result<(), Failure> {
        if chosen.mirrored.iter().all(|topic| topic.mirror.state.is_final()) {
            self.on_both_sides.clear();
            return Ok(());
        }
        // A switch copies the last offsets itself, and no older ones must follow them.
        let following = chosen.following().into_iter().filter(|topic| topic.mirror.state == State::Following);
        let topics: Vec<&str> = following.filter(|_| self.copies(Part::Groups)).map(|topic| &*topic.name).collect();
        let is_needed = |group: &read::Group| group.may_have_members || !topics.is_empty();
        let read_at = Instant::now();
        let all = read::with_offsets(&mut sides.source, &is_needed, &[]).map_err(at_source)?;
        let on_both_sides = groups::on_both_sides(&mut sides.source, &mut sides.target, &all);
        let on_both_sides = on_both_sides.map(|found| self.on_both_sides = found);
        if !topics.is_empty() {
            let chosen: BTreeSet<&str> = topics.iter().copied().collect();
            let with_configs = groups_with_configs(&mut sides.source).map_err(at_source)?;
            // A group without offsets may read any topic later.
            let mut names = BTreeSet::from_iter(with_configs.iter().map(String::as_str));
            for group in &all {
                let its_topics = group.topics();
                match group.offsets.is_ok() && (its_topics.is_empty() || !its_topics.is_disjoint(&chosen)) {
                    true => names.insert(group.name.as_str()),
                    false => names.remove(group.name.as_str()),
                };
            }
            let names = Vec::from_iter(names);
            // First, since they decide what a share group reads.
            let configured = group_settings::copy(
                &mut sides.source,
                &mut sides.target,
                &names,
                Pass::Following { adopts: self.args.adopt },
                lines,
            );
            let listed = BTreeSet::from_iter(all.iter().map(|group| group.name.clone()));
            self.groups.pass(&mut sides.target, all, read_at, &topics, lines)?;
            configured?;
            groups::follow_deletions(sides, &listed, &topics, lines)?;
        }
        Ok(on_both_sides?)
    }

    /// Copies ACLs, quotas and schemas if that is due, and returns its lines.
    fn copy_rest(&mut self, sides: &mut Sides, chosen: &Chosen) -> Option<Vec<String>> {
        let (began, mut lines, mut must_retry) = (Instant::now(), Vec::new(), false);
        let follows = !chosen.following().is_empty();
        // The last records before a switch may have new schemas, so the pass after it is always due.
        if !self.rest_at.map_or(follows, |at| at <= began || !follows) {
            return None;
        }
        self.has_followed |= follows;
        if !self.has_followed && chosen.mirrored.iter().all(|topic| topic.mirror.state.is_final()) {
            return None;
        }
        // The restart of a copier after the switch must not bring back rights that were removed here.
        let adds = self.has_followed || self.is_once;
        let (is_chosen, mut slept) = (|name: &str| self.args.choice.has(name), Duration::ZERO);
        if !self.copies(Part::Acls) {
            must_retry |=
                security::accept_open(sides, &is_chosen).is_err_and(|why| matches!(why, Failure::Unavailable(_)));
        } else if !adds {
            lines.extend(security::warn_of_acls(sides, &chosen.mirrored));
        } else {
            let copied = security::copy_acls(sides, chosen, (&is_chosen, self.args.adopt), &mut lines);
            must_retry |=
                self.record_outcome("ACLs (--skip acls leaves them out)", copied.map(|it| slept += it), &mut lines);
        }
        if self.copies(Part::Quotas) && adds {
            let copied = quotas::copy(sides, self.args.adopt, &mut lines);
            must_retry |=
                self.record_outcome("quotas (--skip quotas leaves them out)", copied.map(|it| slept += it), &mut lines);
        }
        let copied = self.schemas.copy(sides, &mut lines);
        must_retry |= self.record_outcome("schemas", copied, &mut lines);
        let worked = began.elapsed().saturating_sub(slept);
        let pause = if must_retry { Duration::ZERO } else { (worked * PAUSE_FACTOR).min(PAUSE_MAX) };
        self.rest_at = (follows || must_retry).then(|| began + pause);
        Some(lines)
    }
}
