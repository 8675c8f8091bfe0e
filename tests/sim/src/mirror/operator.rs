//! The operator: starts the copiers, chooses commands by the state of the topic, and repeats or cancels those that crash.

use super::edge::Edge;
use super::plan::{Accident, Security};
use super::records::Producer;
use super::rules::Histories;
use super::source::script::Election;
use super::switch::Switched;
use super::{Sites, TOPIC};
use crate::check::violation;
use crate::rt::SIMULATION;
use chronik_core::ids::TopicId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, TopicRef};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::metadata::undo::{Command, Restore};
use chronik_core::mirror::returning::{self, Goal};
use chronik_core::mirror::switching::Refusal;
use chronik_core::partition::mirrored::State;
use chronik_core::security::acl::Acl;
use futures::future::join;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// After this time the operator kills a command, and repeats it. Once the faults have ended, it gives none up.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long the copy may take to catch up or to stop in the end.
const SETTLE_WITHIN: Duration = Duration::from_secs(30);
/// A command that crashes does so at one of this many changes.
const SWITCH_CHANGES: usize = 6;
const RETURN_CHANGES: [usize; 2] = [6, 60];

struct Operator<'a> {
    sites: &'a Rc<Sites>,
    edge: Edge,
    /// The source's rules and configurations before the first command.
    original: (BTreeSet<Acl>, BTreeMap<String, String>),
    /// The group has read here since it last read at the source.
    has_moved_group: bool,
}

impl Sites {
    pub(super) async fn operate(self: &Rc<Self>) {
        let (sim, edge) = (&self.simulation.sim, Edge::new(self));
        let first = match self.plan.has_early_producer {
            true => self.new_producer(&edge).await,
            false => Producer {
                sequences: (0..self.plan.partitions).map(|it| (it, 7)).collect(),
                ..Producer::new(0, 0, false)
            },
        };
        (0..self.plan.copiers).for_each(|_| sim.spawn(SIMULATION, self.clone().run_copier()));
        self.until(async || self.topic.get()).await;
        sim.spawn(SIMULATION, self.clone().produce_here(Some(first)));
        sim.spawn(SIMULATION, self.clone().produce_here(None));
        if self.plan.has_own_transactions {
            sim.spawn(SIMULATION, self.clone().transact_here());
        }
        let original = {
            let source = self.source();
            (source.acls.clone(), source.configs.clone())
        };
        let mut operator = Operator { sites: self, edge, original, has_moved_group: false };
        for _ in 0..self.plan.commands {
            operator.wait().await;
            if !operator.command().await {
                break;
            }
        }
        operator.wait().await;
        operator.end().await;
    }

    /// A member of the group starts again at the source while the switch runs, and stays for some time.
    async fn restart_member(self: Rc<Self>) {
        for _ in 0..100 {
            self.sleep(20).await;
            if self.state() == Some(State::Switching) {
                self.count("member joins during a switch");
                self.source().group.has_members = true;
                self.sleep(3_000).await;
                self.source().group.has_members = false;
                return;
            }
        }
    }
}

impl Operator<'_> {
    async fn topic(&self) -> Mirrored {
        self.sites.until(async || self.edge.describe().await).await
    }

    /// Lets the applications work, and then checks the logs.
    async fn wait(&self) {
        let sites = self.sites;
        let has_accidents = sites.plan.accident.is_some() && sites.state() == Some(State::Following);
        sites.sleep(sites.roll(|rng| rng.below(if has_accidents { 15_000 } else { 4_000 }))).await;
        sites.report(sites.compare(&self.edge, Histories::Any).await);
    }

    /// Returns whether the topic has a state in which further commands apply.
    async fn command(&mut self) -> bool {
        let (state, choice) = (self.topic().await.mirror.state, self.sites.roll(|rng| rng.below(12)));
        self.sites.log(|| format!("operator: the topic is {state}"));
        match (state, choice) {
            (State::Following, 0..=1) | (State::Stopped, 0..=7) => self.fail_over().await,
            (State::Following, 2) => self.restore().await,
            (State::Following, 3..=4) if !self.has_moved_group => self.move_group(false).await,
            (State::Following | State::Switching, _) => self.switch().await,
            (State::Switched, 0) => self.finish().await,
            (State::Switched, 1..=2) => self.go_back(Goal::Prepare).await,
            (State::Switched | State::Returning | State::EndingReturn, _) => self.go_back(Goal::Return).await,
            (State::Stopped | State::FailedOver | State::Finished | State::Restored, _) => return false,
        }
        true
    }

    async fn move_group(&mut self, is_switched: bool) {
        self.sites.source().group.has_members = false;
        self.sites.until(async || self.sites.source().group.pending.is_none().then_some(())).await;
        self.sites.consume_here(&self.edge, is_switched).await;
        self.has_moved_group = true;
    }

    /// The applications work at the source again, which must be as it was.
    fn resume_source(&self) {
        let source = &mut *self.sites.source();
        (source.producers_run, source.group.has_members) = (true, !self.has_moved_group);
        let locked = source.locked_brokers();
        let has_configs = source.configs == self.original.1 || self.sites.causes.has_raced.get();
        if !locked.is_empty() || source.acls != self.original.0 || !has_configs {
            let present = (&source.acls, &source.configs);
            let what = format!("the brokers {locked:?} are locked, and it has {present:?} after {:?}", self.original);
            self.sites.report(violation("the changes at the source are taken back", what));
        }
    }

    /// Runs the command once, twice at the same time, or beside its cancellation.
    async fn try_switch(&self) -> Option<Result<Switched, Refusal>> {
        let sites = self.sites;
        let switch = |changes| sites.attempt(changes, PATIENCE, async |edge| edge.switch().await);
        match sites.roll(|rng| rng.below(8)) {
            0 => {
                sites.count("two switches at once");
                let second = async {
                    sites.pause(1_500).await;
                    switch(SWITCH_CHANGES).await
                };
                join(switch(SWITCH_CHANGES), second).await.0
            }
            1 => {
                sites.count("switch and cancellation at once");
                sites.causes.is_racing.set(true);
                let cancel = async {
                    sites.pause(3_000).await;
                    sites.attempt(0, PATIENCE, async |edge| edge.cancel_switch().await).await
                };
                let (switched, _) = join(switch(0), cancel).await;
                sites.until(async || sites.source().knows_all_acls().then_some(())).await;
                sites.causes.is_racing.set(false);
                switched
            }
            _ => switch(SWITCH_CHANGES).await,
        }
    }

    async fn switch(&mut self) {
        let sites = self.sites;
        sites.source().producers_run = sites.plan.security != Security::None;
        sites.source().group.has_members &= sites.once_in(4);
        if sites.fails_once_in(2) {
            sites.delay_source_broker();
        }
        let may_elect =
            sites.plan.accident == Some(Accident::UncleanElections) && sites.state() == Some(State::Following);
        if may_elect && sites.fails_once_in(2) {
            sites.elect_at_source(sites.any_partition(), Election::Hidden);
        }
        if !self.has_moved_group && sites.once_in(6) {
            sites.simulation.sim.spawn(SIMULATION, sites.clone().restart_member());
        }
        loop {
            let outcome = self.try_switch().await;
            sites.log(|| format!("operator: the switch ends with {outcome:?}"));
            let cancels = match outcome {
                Some(Ok(Switched::Done)) => break,
                Some(Ok(Switched::Cancelled) | Err(Refusal::ChangesRemain { .. })) => true,
                Some(Err(Refusal::State { state: State::Stopped, .. })) => true,
                Some(Err(Refusal::Truncated { .. } | Refusal::OtherTopic { .. })) if sites.causes.may_stop.get() => {
                    true
                }
                Some(Err(Refusal::Members(_))) => {
                    sites.count("switch refused for members");
                    sites.source().group.has_members = false;
                    false
                }
                Some(Err(why)) => {
                    return sites.report(violation("commands are refused only for a reason", format!("{why:?}")));
                }
                None => {
                    sites.source().group.has_members = false;
                    sites.fails_once_in(3)
                }
            };
            // A cancellation is refused if the switch was complete before its crash.
            let cancel = async || sites.attempt(3, PATIENCE, async |edge| edge.cancel_switch().await).await;
            if cancels && sites.until(cancel).await.is_ok() {
                sites.count("switch cancelled");
                return self.resume_source();
            }
        }
        sites.count("topic switched");
        sites.report(sites.check_switch_offsets(&self.topic().await));
        sites.report(sites.compare(&self.edge, Histories::Present).await);
        sites.move_consumer(&self.edge).await;
        self.move_group(true).await;
        sites.delete_records(&self.edge).await;
    }

    async fn try_return(&self, goal: Goal) -> Option<Result<(), returning::Refusal>> {
        let sites = self.sites;
        let changes = || RETURN_CHANGES[sites.roll(|rng| rng.index(RETURN_CHANGES.len()))];
        let go_back = || sites.attempt(changes(), PATIENCE, async move |edge| edge.go_back(goal).await);
        if !sites.fails_once_in(6) {
            return go_back().await;
        }
        sites.count("two returns at once");
        sites.causes.has_raced.set(true);
        let second = async {
            sites.pause(1_500).await;
            go_back().await
        };
        join(go_back(), second).await.1
    }

    async fn go_back(&mut self, mut goal: Goal) {
        use returning::Refusal::{Diverged, Outdated, SourceIsInUse, TakenOver};
        let sites = self.sites;
        sites.source().producers_run = false;
        if sites.fails_once_in(4) {
            sites.delay_source_broker();
        }
        if sites.plan.accident == Some(Accident::ForeignWrites) && sites.once_in(2) {
            let (sites, after) = (sites.clone(), Duration::from_millis(sites.roll(|rng| rng.below(800))));
            self.sites.simulation.later(after, move |_| sites.write_foreign(sites.any_partition()));
        }
        loop {
            let outcome = self.try_return(goal).await;
            sites.log(|| format!("operator: the return with {goal:?} ends with {outcome:?}"));
            goal = match outcome {
                Some(Ok(())) => break,
                Some(Err(returning::Refusal::State { state, .. })) if state.is_before_switch() => break,
                Some(Err(Diverged { .. })) if sites.causes.has_foreign.get() => {
                    sites.count("return refused for other records");
                    Goal::Cancel
                }
                Some(Err(SourceIsInUse { .. })) if sites.causes.has_foreign.get() => Goal::Return,
                Some(Err(Outdated(_) | TakenOver(_))) => goal,
                Some(Err(why)) => {
                    return sites.report(violation("commands are refused only for a reason", why.to_string()));
                }
                None if sites.fails_once_in(12) => return self.fail_over().await,
                None if sites.fails_once_in(4) => Goal::Cancel,
                None => goal,
            };
        }
        if self.topic().await.mirror.state.is_before_switch() {
            sites.count("topic returned");
            sites.report(sites.check_group_at_source());
            self.has_moved_group = false;
            return self.resume_source();
        }
        sites.count(if goal == Goal::Prepare { "return prepared" } else { "return cancelled" });
        // Forgotten producers try again, and the lock must stop them.
        sites.source().producers_run = sites.plan.security != Security::None && !sites.causes.has_raced.get();
    }

    async fn finish(&self) {
        let finish = async || self.sites.attempt(1, PATIENCE, async |edge| edge.finish().await).await;
        if self.sites.until(finish).await.is_ok() {
            self.sites.count("topic finished");
        }
    }

    async fn fail_over(&mut self) {
        let sites = self.sites;
        let is_copy = self.topic().await.mirror.state.is_before_switch();
        sites.until(async || sites.attempt(2, PATIENCE, async |edge| edge.fail_over().await).await).await;
        if is_copy {
            sites.count("topic failed over");
            sites.move_consumer(&self.edge).await;
            self.move_group(false).await;
        }
    }

    /// Deletes the topic by mistake, and undoes that.
    async fn restore(&self) {
        let (sites, simulation) = (self.sites, &self.sites.simulation);
        let id = sites.log_id(0).topic;
        let mut is_deleted = false;
        while !is_deleted || sites.state().is_none() {
            is_deleted |= simulation.image().is_some_and(|image| image.soft_deleted_topic(id).is_some());
            // A cancelled switch or a late request may keep the topic from being deleted.
            if sites.mirrored().is_some_and(|topic| topic.mirror.is_in_procedure()) {
                return;
            }
            if let Some(node) = simulation.controller() {
                let now = simulation.sim.now(node.context.process).wall;
                let named = [TopicRef { name: Some(TOPIC.into()), id: TopicId::NONE }];
                let delete = move |image: &Image| {
                    controller::soft_delete_topics(image, controller::delete_topics(image, &named), now)
                };
                let commands =
                    [(TOPIC.to_owned(), Command::Restore(id, Restore { replaces: true, allows_loss: false }))];
                match is_deleted {
                    false => simulation.decide(&node, delete, drop),
                    true => simulation.decide(&node, move |image| controller::undo(image, &commands, now), drop),
                }
            }
            sites.sleep(500).await;
        }
        sites.count("mirrored topic restored");
        if sites.state() != Some(State::Restored) {
            sites.report(violation("a restored topic never follows again", format!("{:?}", sites.mirrored())));
        }
    }

    /// Ends the faults and the applications, and waits until the topic has caught up or stopped.
    async fn end(&self) {
        let sites = self.sites;
        sites.simulation.end_faults();
        sites.own.borrow_mut().is_done = true;
        sites.source().producers_run = false;
        sites.until(async || sites.source().transactions.is_empty().then_some(())).await;
        let deadline = sites.elapsed() + SETTLE_WITHIN;
        loop {
            sites.sleep(1_000).await;
            let checked = sites.check_end(&self.edge).await;
            if checked.is_ok() || sites.elapsed() >= deadline {
                if sites.state() == Some(State::Stopped) {
                    sites.count("topic stopped");
                }
                return sites.report(checked);
            }
        }
    }
}
