//! The operator of a pair reads the status of all nodes, and takes the first possible remedy.
//!
//! A remedy that accepts a loss is taken only if no other one is possible. The operator has no copies of files, and all nodes
//! return.

use super::faults::FURTHER;
use super::records::batches_on;
use super::{NODES, Pair, TOPICS};
use crate::check::{Violation, violation};
use crate::clients::PATIENCE;
use crate::disk::SimDisk;
use crate::single_faults::WAIT_MAX;
use crate::single_faults::operator::{REMEDIES_WORK, status_of};
use chronik_core::ids::NodeId;
use chronik_core::metadata::Partition;
use chronik_core::problems::remedy::Defect;
use chronik_core::problems::{self, Kind, Problem, Quorum, Remedy};
use chronik_wire::operations::{Operation, Scrub};
use std::collections::BTreeSet;
use std::time::Duration;

const STEPS_MAX: usize = 8;
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long the status must offer a remedy. It is above `storage.refill_after_ms`.
const ACTS_AFTER: Duration = Duration::from_secs(5);
/// The same for one that accepts a loss. It is above `cluster.log_comparison_timeout_ms`.
const ACCEPTS_LOSS_AFTER: Duration = Duration::from_secs(10);

/// When the operator is done.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// A disk that will return may still be offline.
    Repaired,
    NoProblem,
}

/// A remedy, with the node whose status or refused start has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    pub node: NodeId,
    pub remedy: Remedy,
}

impl Pair {
    /// The problems of all nodes that have a process, in the order of the status.
    pub(super) fn status(&self) -> Vec<(NodeId, Problem)> {
        let running = BTreeSet::from_iter(self.run.simulation.running().iter().map(|node| node.context.node));
        let quorum = Quorum { voters: NODES.into(), reachable: running.clone(), ..Quorum::default() };
        let has_controller = self.run.simulation.controller().is_some();
        let mut all = Vec::new();
        for id in running {
            if let Some(why) = self.run.exit_error(id) {
                let mut remedies =
                    self.run.simulation.node(id).map(|it| it.context.remedies.borrow().clone()).unwrap_or_default();
                // As a service manager does.
                if remedies.is_empty() {
                    remedies.push(Remedy::Restart);
                }
                all.push((id, Problem::with_remedies(Kind::NotReady, true, why, remedies)));
            } else if has_controller {
                all.extend(status_of(&self.run.simulation, id).into_iter().map(|problem| (id, problem)));
            } else {
                // A node that waits with a new data directory has no vote.
                let has_vote = |node: &NodeId| {
                    let quorum = self.run.simulation.node(*node).and_then(|it| it.quorum());
                    self.run.exit_error(*node).is_none() && quorum.is_some_and(|it| !it.members.is_empty())
                };
                let reachable = quorum.reachable.iter().copied().filter(has_vote).collect();
                all.push((id, problems::not_ready("no controller", Some(&Quorum { reachable, ..quorum.clone() }), "")));
            }
        }
        all.sort_by_key(|(_, problem)| (!problem.urgent, problem.kind));
        all
    }

    fn can_start(&self, node: NodeId) -> bool {
        self.run.simulation.node(node).is_none() && !self.machine(node, |it| it.lacks_directory)
    }

    /// Whether the operator can follow the remedy, and the condition in its text holds.
    fn is_possible(&self, Offer { node: at, remedy }: &Offer) -> bool {
        let is_new = !self.followed.borrow().contains(remedy);
        match remedy {
            Remedy::Start { nodes, .. } | Remedy::StartVoters { nodes, .. } => {
                nodes.iter().any(|it| self.can_start(*it))
            }
            Remedy::Mount { node, .. } => self.run.simulation.mount_point(*node, FURTHER).content().pulled.is_some(),
            Remedy::ExchangeDisk { node: Some(node), defect: Defect::Lost } => {
                self.machine(*node, |it| it.lacks_directory)
            }
            Remedy::MoveMetadataAway => NODES.iter().all(|node| node == at || self.run.broker(*node).is_some()),
            Remedy::Restart | Remedy::Scrub | Remedy::GiveUp { .. } => true,
            Remedy::Discard { node, log, directory } => !self.unused_files(*node, log, directory).is_empty(),
            Remedy::ReplaceDisk { .. }
            | Remedy::ForgetDisk { .. }
            | Remedy::ReplaceNode { .. }
            | Remedy::MoveLogAway { .. }
            | Remedy::LowerMinInSync { .. }
            | Remedy::ElectUnclean { .. }
            | Remedy::ServeCopy { .. } => is_new,
            _ => false,
        }
    }

    /// Remedies of a lower rank are taken first. The operator hopes for a disk that will return, and discards files at the end.
    fn rank(&self, remedy: &Remedy) -> usize {
        match remedy {
            Remedy::Discard { .. } => 3,
            _ if remedy.accepts_loss() => 1,
            Remedy::ReplaceDisk { node, .. } | Remedy::ForgetDisk { node, .. } if self.awaits_disk(*node) => 2,
            _ => 0,
        }
    }

    /// The first possible remedy, and the same kind of remedy for other topics.
    fn next_step(&self, status: &[(NodeId, Problem)], goal: Goal) -> Vec<Offer> {
        let mut offers = Vec::new();
        for (node, problem) in status {
            let mut of_problem = problem.remedies.iter().map(|remedy| Offer { node: *node, remedy: remedy.clone() });
            offers.extend(of_problem.find(|offer| self.is_possible(offer)));
        }
        if goal == Goal::Repaired && self.is_repaired() {
            offers.retain(|offer| self.rank(&offer.remedy) != 2);
        }
        let Some(first) = offers.iter().min_by_key(|offer| self.rank(&offer.remedy)).cloned() else { return offers };
        let is_of_topic = matches!(
            first.remedy,
            Remedy::GiveUp { .. }
                | Remedy::ElectUnclean { .. }
                | Remedy::ServeCopy { .. }
                | Remedy::LowerMinInSync { .. }
                | Remedy::MoveLogAway { .. }
                | Remedy::Discard { .. }
        );
        let is_alike = |offer: &Offer| std::mem::discriminant(&offer.remedy) == std::mem::discriminant(&first.remedy);
        let mut step = vec![first.clone()];
        for offer in offers.into_iter().filter(|offer| is_of_topic && is_alike(offer)) {
            if step.iter().all(|known| known.remedy != offer.remedy) {
                step.push(offer);
            }
        }
        step
    }

    fn is_repaired(&self) -> bool {
        self.rounds_due.get() == 0
            && self.run.is_replicated(self.replicas())
            && self.run.simulation.all_vote_with_their_disks()
    }

    /// Follows remedies until the goal is reached, and a check of all records finds nothing.
    pub(super) async fn operate(&self, goal: Goal) -> Result<(), Violation> {
        let (mut acted_at, mut offered) = (self.run.now(), (Vec::new(), self.run.now()));
        loop {
            self.run.sleep(LOOK_EVERY).await;
            self.end_unclean_elections();
            let status = self.status();
            let can_stay = |(node, it): &(NodeId, Problem)| {
                goal == Goal::Repaired && it.kind == Kind::DiskOffline && self.awaits_disk(*node)
            };
            if status.iter().all(can_stay) && self.is_repaired() && self.scrub().await {
                return Ok(());
            }
            let step = self.next_step(&status, goal);
            let remedies = Vec::from_iter(step.iter().map(|offer| offer.remedy.clone()));
            if remedies != offered.0 {
                offered = (remedies, self.run.now());
            }
            let patience = step.first().map(|first| match first.remedy {
                Remedy::Restart | Remedy::MoveMetadataAway | Remedy::Scrub => LOOK_EVERY,
                Remedy::Discard { .. } if self.is_repaired() => LOOK_EVERY,
                _ if self.rank(&first.remedy) > 0 => ACCEPTS_LOSS_AFTER,
                _ => ACTS_AFTER,
            });
            if patience.is_some_and(|patience| self.run.now() >= offered.1 + patience) {
                if self.history.borrow().len() == STEPS_MAX {
                    return self.stuck(&status, "the operator has taken all its steps");
                }
                self.is_following.set(true);
                if self.rank(&step[0].remedy) != 1 || !self.return_lost_disks().await? {
                    self.follow(&step).await?;
                }
                self.is_following.set(false);
                (acted_at, offered.1) = (self.run.now(), self.run.now());
            } else if self.run.now() > acted_at + WAIT_MAX {
                return self.give_up_waiting(&status);
            }
        }
    }

    /// A backup is the right advice only if all replicas have lost files.
    fn give_up_waiting(&self, status: &[(NodeId, Problem)]) -> Result<(), Violation> {
        let advises_backup = status.iter().any(|(_, problem)| problem.remedies.contains(&Remedy::RestoreBackup));
        let has_lost_files = |node: &NodeId| self.machine(*node, |it| it.has_damaged_files || it.has_lost_disk);
        if !advises_backup || !self.replicas().iter().all(has_lost_files) {
            return self.stuck(status, "no remedy is left");
        }
        self.count("remedy: a backup, which ends the run");
        self.needs_backup.set(true);
        Ok(())
    }

    fn stuck(&self, status: &[(NodeId, Problem)], why: &str) -> Result<(), Violation> {
        let mut lines = BTreeSet::from_iter(status.iter().map(|(_, it)| format!("{} {}", it.what, it.todo)));
        for (log, state) in self.logs.iter().filter_map(|log| Some((*log, self.run.state(*log)?))) {
            let Partition { leader, isr, elr, last_known_leader: last, comparison, .. } = state;
            let topic = self.topic_of(log);
            lines.insert(format!(
                "{topic}: leader {leader:?}, in sync {isr:?}, eligible {elr:?}, last {last:?}, {comparison:?}"
            ));
        }
        let lines = Vec::from_iter(lines).join("\n    ");
        violation(REMEDIES_WORK, format!("{why} after {:?}:\n    {lines}", self.history.borrow()))
    }

    /// Runs `chronik cluster scrub`. Returns whether it has checked all records, and has found no damage.
    async fn scrub(&self) -> bool {
        let mut is_clean = true;
        for node in NODES {
            let answer = self.client.call(node, 0, &Scrub { topic: None, from: None }.encode(), PATIENCE).await;
            let step = answer.and_then(|answer| Scrub::decode(&answer, Scrub::NAME).ok());
            is_clean &= step.is_some_and(|it| it.next.is_none() && it.found.is_empty() && it.unchecked.is_empty());
        }
        is_clean
    }

    /// The operator keeps what is unmounted.
    pub(super) fn move_disk_away(&self, node: NodeId) {
        let batches = self.take_disk(node).map(|disk| batches_on(&disk, "")).unwrap_or_default();
        self.ledger.borrow_mut().moved_away.extend(batches);
    }

    async fn follow(&self, step: &[Offer]) -> Result<(), Violation> {
        let mut name = "";
        for offer in step {
            self.record(|| format!("the operator follows {:?} of n{}", offer.remedy, offer.node));
            self.followed.borrow_mut().push(offer.remedy.clone());
            name = self.carry_out(offer).await?;
        }
        self.count(name);
        self.history.borrow_mut().push(name.trim_start_matches("remedy: "));
        Ok(())
    }

    /// Returns the name of the event.
    async fn carry_out(&self, Offer { node: at, remedy }: &Offer) -> Result<&'static str, Violation> {
        let simulation = &self.run.simulation;
        Ok(match remedy {
            Remedy::Start { nodes, .. } | Remedy::StartVoters { nodes, .. } => {
                nodes.iter().for_each(|node| self.start(*node));
                "remedy: start"
            }
            Remedy::Mount { node, .. } => {
                simulation.mount_point(*node, FURTHER).put_back();
                "remedy: mount"
            }
            Remedy::ExchangeDisk { node, .. } => {
                let node = node.unwrap_or(*at);
                self.machine(node, |it| it.lacks_directory = false);
                self.start(node);
                "remedy: new data directory"
            }
            Remedy::Restart => {
                self.run.stop(*at).await?;
                self.start(*at);
                "remedy: restart"
            }
            Remedy::MoveMetadataAway => {
                self.run.stop(*at).await?;
                simulation.with_slot(*at, |slot| slot.disks.metadata = SimDisk::default());
                self.start(*at);
                "remedy: metadata moved away"
            }
            Remedy::MoveLogAway { node, log } => {
                self.run.stop(*node).await?;
                for disk in self.run.disks(*node).of_records() {
                    self.ledger.borrow_mut().moved_away.extend(batches_on(&disk, &format!("{log}/")));
                    disk.throw_away(log);
                }
                self.start(*node);
                "remedy: log moved away"
            }
            Remedy::LowerMinInSync { topics } => {
                topics
                    .iter()
                    .for_each(|topic| simulation.configure(Some(topic), "min.insync.replicas", Some("1".into())));
                "remedy: lower min.insync.replicas"
            }
            Remedy::Scrub => {
                self.scrub().await;
                "remedy: check of all records"
            }
            _ => self.give_order(remedy).await?,
        })
    }

    /// Ends the permission for topics that have a leader again, as the remedy says.
    fn end_unclean_elections(&self) {
        let Some(image) = self.run.simulation.image() else { return };
        for topic in TOPICS.iter().filter_map(|name| image.topic(name)) {
            if topic.config.unclean_leader_election_enable && topic.partitions[0].leader.is_some() {
                self.run.simulation.configure(Some(&topic.name), "unclean.leader.election.enable", None);
            }
        }
    }
}
