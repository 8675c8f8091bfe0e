//! The problems that only the node itself can find. Each node asks the others for theirs.

use super::coordinators::{self, AbortedTransaction, HangingTransaction, MissingTopic};
use super::data_directory;
use super::disks::DiskFacts;
use super::quarantine::{self, QuarantinedLogReport};
use super::queues::{DeletedJobs, LostLetters, MissingState, WaitingLetters};
use super::remedy::{self, Defect, Needed};
use super::tasks::FailingTask;
use super::{Kind, Problem, Remedy};
use crate::copies::loss::PartitionLoss;
use crate::ids::{LogId, NodeId, Offset};
use crate::outlier::clock::{Trouble, roughly};
use crate::outlier::data_directory::Fault;
use crate::repair::choice::Unrepaired;
use crate::repair::in_words;
use crate::share::waits::WaitingPartition;
use crate::words::shell_quoted;
use std::ops::Range;
use std::time::Duration;

/// A longer wait for storage is reported, whatever other nodes do.
pub const STORAGE_WAIT_MAX: Duration = Duration::from_secs(20);
/// The problems of one kind that a node reports.
const NAMED_MAX: usize = 10;

/// A marker that a coordinator keeps failing to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckMarker {
    /// The transactional id.
    pub id: String,
    pub partition: String,
    pub error: String,
    /// The partition knows a higher epoch of the coordinator.
    pub is_fenced: bool,
}

impl Unrepaired {
    /// What to do about the damaged replica of `topic` on `node`.
    pub fn remedies(&self, node: NodeId, topic: &str) -> Vec<Remedy> {
        let put_back = Remedy::PutFilesBack { node };
        let topics = [topic.to_owned()].into();
        match *self {
            Self::InProgress | Self::Refilling | Self::Failed(_) => vec![Remedy::wait("Wait for its end.")],
            Self::NodeAway(other) => {
                vec![
                    Remedy::Start { nodes: [other].into(), needed: Needed::AsReplica },
                    Remedy::Unregister { node: other },
                ]
            }
            Self::NodeSilent(other) => vec![Remedy::inspect(format!("Solve the other problems of node {other}."))],
            Self::NotInSyncYet(other) => vec![
                Remedy::wait("Wait until the partition has a leader and that replica has caught up."),
                Remedy::inspect(format!("If that does not happen, solve the other problems of node {other} first.")),
            ],
            Self::NeedsElection(_) => vec![put_back, Remedy::ElectUnclean { topics }],
            Self::TooFewInSync(_) => {
                vec![Remedy::wait("Wait until all are in sync."), Remedy::LowerMinInSync { topics }]
            }
            Self::DiskOffline(other, ref path) => vec![
                Remedy::Mount { node: other, path: path.clone() },
                put_back,
                Remedy::GiveUp { topic: topic.to_owned(), ignores_offline_disks: true },
            ],
            Self::StaleCopyUnread(_) => vec![
                Remedy::inspect("Solve the other problems of that node."),
                put_back,
                Remedy::GiveUp { topic: topic.to_owned(), ignores_offline_disks: true },
            ],
            Self::NoCopy => vec![put_back, Remedy::GiveUp { topic: topic.to_owned(), ignores_offline_disks: false }],
            Self::NoIntactLog => {
                vec![Remedy::inspect("Repair the other replicas first."), put_back, Remedy::RestoreBackup]
            }
            Self::Offline => vec![put_back, Remedy::ServeCopy { node, topics }, Remedy::RestoreBackup],
            Self::Indispensable => vec![put_back, Remedy::RestoreBackup],
            Self::NotCommitted => vec![put_back, Remedy::LowerMinInSync { topics }],
            Self::NotStable => vec![Remedy::wait("Try again later.")],
            Self::ReadErrors => vec![
                Remedy::inspect("Repair the storage."),
                Remedy::ExchangeDisk { node: Some(node), defect: Defect::Unreadable },
            ],
            Self::Unreadable => vec![Remedy::inspect("Repair the storage."), Remedy::RescueFiles { node: Some(node) }],
        }
    }

    /// The reason with its remedies.
    pub fn todo(&self, node: NodeId, topic: &str) -> String {
        format!("{self} {}", remedy::in_words(&self.remedies(node, topic)))
    }
}

/// A replica with records that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedLog {
    pub topic: String,
    pub partition: i32,
    pub ranges: Vec<Range<Offset>>,
    pub state: Unrepaired,
}

/// A small file of the data directory that was damaged at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedFile {
    pub name: &'static str,
    /// The node has written it again.
    pub is_replaced: bool,
}

impl DamagedFile {
    fn problem(self, node: NodeId) -> Problem {
        let what = format!("Node {node} has found the file {} in its data directory damaged or missing.", self.name);
        let first_step = if self.is_replaced {
            Remedy::inspect("The node has written it again. Check the disk.")
        } else {
            Remedy::wait(
                "The node writes it again when its disk accepts writes and its logs are open. Its log names the remedy for each \
                 offline one.",
            )
        };
        Problem::with_remedies(Kind::FileDamaged, false, what, [first_step, Remedy::Scrub])
            .with_command("chronik cluster scrub")
    }
}

/// The records that a replica has removed although they may have been acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedRecords {
    pub log: LogId,
    /// `None` if the topic was deleted.
    pub topic: Option<String>,
    pub kept: Vec<Range<Offset>>,
    pub lost: Vec<Range<Offset>>,
    /// The kept records include transaction markers.
    pub has_markers: bool,
    /// The path of their files on the node.
    pub directory: String,
}

impl RemovedRecords {
    fn problem(&self, node: NodeId) -> Problem {
        let Self { log, topic, kept, lost, has_markers, directory } = self;
        let name = topic.as_ref().map_or(format!("the deleted log {log}"), |it| format!("{it}-{}", log.partition));
        let mut what = format!(
            "Node {node} has removed records of {name} that its leader lacks. They may have been acknowledged."
        );
        if !kept.is_empty() {
            what += &format!(" It keeps {} aside.", in_words(kept));
        }
        if !lost.is_empty() {
            what += &format!(" It could not keep {}: its log has the reason.", in_words(lost));
        }
        let mut for_markers = "";
        if *has_markers {
            what += " They include transaction markers, which show the outcome of transactions that were open again.";
            for_markers =
                "Check at once for transactions that are still open: see the manual's page on removed records. ";
        }
        let files = format!("--log {log} {}", shell_quoted(directory));
        let mut advice = "Produce again what is needed.".to_owned();
        if !kept.is_empty() {
            advice =
                format!("On that node, read them with `chronik log dump --records {files}`. {for_markers}{advice}");
        }
        let discard = Remedy::Discard { node, log: log.to_string(), directory: directory.clone() };
        Problem::with_remedies(Kind::RecordsRemoved, false, what, [Remedy::inspect(advice), discard])
    }
}

/// A follower with committed records that its leader lacks after a clean election. It can neither follow nor be elected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DivergedReplica {
    pub log: LogId,
    pub topic: String,
    pub offsets: Range<Offset>,
    /// An absent replica whose return repeats the election, unless this one gets in sync before.
    pub awaited: Option<NodeId>,
    /// Its node runs, so only that replica is offline.
    pub does_awaited_run: bool,
}

impl DivergedReplica {
    fn problem(&self, node: NodeId) -> Problem {
        let Self { log, topic, offsets, awaited, does_awaited_run } = self;
        let what = format!(
            "Node {node} does not follow the leader of {topic}-{}, which lacks committed records: {}.",
            log.partition,
            in_words(std::slice::from_ref(offsets))
        );
        let start = |other| match does_awaited_run {
            true => Remedy::SolveOther { nodes: [other].into() },
            false => Remedy::Start { nodes: [other].into(), needed: Needed::MayHaveRecords },
        };
        let mut remedies = Vec::from_iter(awaited.map(start));
        if awaited.is_some() {
            remedies.push(Remedy::wait("The election is then repeated. Go on only if its disk is lost."));
        }
        remedies.push(Remedy::MoveLogAway { node, log: log.to_string() });
        remedies.push(Remedy::inspect(
            "It then copies the leader's log. Read the moved one with `chronik log dump --records`, and produce again what is \
             needed.",
        ));
        Problem::with_remedies(Kind::NotInSync, false, what, remedies)
    }
}

/// What a node has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    pub clock: Option<Trouble>,
    /// The disk or engine for which a write has waited longest. A demotion reason would reach other nodes only through
    /// a working controller.
    pub storage_wait: Option<(String, Duration)>,
    pub markers: Vec<StuckMarker>,
    pub removed: Vec<RemovedRecords>,
    pub quarantine: Vec<QuarantinedLogReport>,
    pub diverged: Vec<DivergedReplica>,
    pub damaged: Vec<DamagedLog>,
    /// The only copies whose storage has lost acknowledged records.
    pub lost: Vec<PartitionLoss>,
    pub files: Vec<DamagedFile>,
    pub queues: Vec<WaitingPartition>,
    pub tasks: Vec<FailingTask>,
    pub missing_topics: Vec<MissingTopic>,
    pub aborted: Vec<AbortedTransaction>,
    pub hanging: Vec<HangingTransaction>,
    pub missing_states: Vec<MissingState>,
    pub deleted_jobs: Vec<DeletedJobs>,
    pub waiting_letters: Vec<WaitingLetters>,
    pub lost_letters: Vec<LostLetters>,
    /// Empty if the node has only one.
    pub disks: Vec<DiskFacts>,
    /// Its path, and why it refuses test writes.
    pub data_directory: Option<(String, Fault)>,
}

/// `None` for a wrong clock, which is a demotion reason.
pub fn of_clock(node: NodeId, trouble: Trouble) -> Option<Problem> {
    let (what, todo) = match trouble {
        Trouble::Wrong { .. } => return None,
        Trouble::Disagreement { by } => (
            format!("Node {node} sees clocks that differ by {}, and no majority shows which is right.", roughly(by)),
            "Correct the wrong clock. Until then, data expires by the earlier one.".to_owned(),
        ),
        Trouble::Jump { by, left } => (
            format!("Node {node} has seen the clock jump forward by {}.", roughly(by)),
            format!("If the new time is wrong, correct it. Expiry ignores the jump for another {}.", roughly(left)),
        ),
        Trouble::Downtime { by, left } => (
            format!("Node {node} has not run for {}, or its clock is ahead.", roughly(by)),
            format!(
                "If the date is wrong, correct it. Otherwise do nothing: expiry ignores that time for another {}.",
                roughly(left)
            ),
        ),
    };
    Some(Problem::new(Kind::WrongClock, false, what, todo))
}

impl Findings {
    pub fn problems(&self, node: NodeId) -> Vec<Problem> {
        let mut found = Vec::from_iter(self.clock.and_then(|trouble| of_clock(node, trouble)));
        if let Some((storage, wait)) = self.storage_wait.as_ref().filter(|(_, wait)| *wait > STORAGE_WAIT_MAX) {
            let what = format!("A write on node {node} has been waiting for its {storage} for {}.", roughly(*wait));
            found.push(Problem::new(
                Kind::SlowStorage,
                true,
                what,
                "Check that disk or plug-in, its free space, and the kernel's log.",
            ));
        }
        for StuckMarker { id, partition, error, is_fenced } in self.markers.iter().take(NAMED_MAX) {
            let what = format!(
                "The transaction of {id} cannot end: its coordinator on node {node} cannot write the marker to {partition} ({error})."
            );
            let problem = |todo: &str| Problem::new(Kind::MarkerNotWritten, true, what, todo);
            found.push(match is_fenced {
                true => problem(
                    "An earlier marker there has too high a coordinator epoch, as after `kafka-transactions abort`. End the \
                     transaction with this command, and give its producer a new transactional.id.",
                )
                .with_command(format!("chronik transaction complete {}", shell_quoted(id))),
                false => problem(Kind::MarkerNotWritten.remedy()),
            });
        }
        for log in self.damaged.iter().take(NAMED_MAX) {
            let DamagedLog { topic, partition, ranges, state } = log;
            let what =
                format!("Records of {topic}-{partition} are damaged or missing on node {node}: {}.", in_words(ranges));
            let command = format!("chronik cluster scrub {}", shell_quoted(topic));
            let problem = Problem::with_remedies(Kind::RecordsDamaged, true, what, state.remedies(node, topic));
            found.push(Problem { todo: state.todo(node, topic), ..problem }.with_command(command));
        }
        found.extend(self.data_directory.iter().map(|(path, fault)| data_directory::problem(node, path, fault)));
        found.extend(super::lacking::of_lost_records(node, &self.lost));
        found.extend(coordinators::of_aborted(node, &self.aborted, NAMED_MAX));
        found.extend(self.files.iter().map(|file| file.problem(node)));
        found.extend(self.diverged.iter().take(NAMED_MAX).map(|replica| replica.problem(node)));
        found.extend(self.removed.iter().take(NAMED_MAX).map(|removed| removed.problem(node)));
        if let Some(next) = self.removed.get(NAMED_MAX) {
            let count = self.removed.len();
            let mut what =
                format!("Node {node} has removed records that may have been acknowledged in {count} partitions.");
            if self.removed.iter().any(|it| it.has_markers) {
                what += " They include transaction markers: see the manual's page on removed records.";
            }
            let todo = format!("On that node, `chronik log dump {}` names all offsets.", shell_quoted(&next.directory));
            found.push(Problem::new(Kind::RecordsRemoved, false, what, todo));
        }
        found.extend(quarantine::problems(node, &self.quarantine, NAMED_MAX));
        let full = self.queues.iter().filter(|queue| queue.waiting.full > 0);
        for WaitingPartition { group, topic, partition, waiting } in full.take(NAMED_MAX) {
            let what = format!(
                "Share group {group} gets no new records of {topic}-{partition}: it is at its limit of unfinished records, and \
                 {} wait for a retry.",
                waiting.retries
            );
            let command = format!("chronik group describe {}", shell_quoted(group));
            found.push(Problem::of(Kind::QueueAtLimit, false, what).with_command(command));
        }
        found.extend(self.tasks.iter().take(NAMED_MAX).map(|task| task.problem(node)));
        found.extend(self.missing_topics.iter().map(MissingTopic::problem));
        found.extend(self.hanging.iter().take(NAMED_MAX).map(|transaction| transaction.problem(node)));
        found.extend(self.missing_states.iter().take(NAMED_MAX).map(MissingState::problem));
        found.extend(self.deleted_jobs.iter().take(NAMED_MAX).map(|jobs| jobs.problem(node)));
        found.extend(self.waiting_letters.iter().take(NAMED_MAX).map(|letters| letters.problem(node)));
        found.extend(self.lost_letters.iter().take(NAMED_MAX).map(|letters| letters.problem(node)));
        found.extend(self.disks.iter().flat_map(|disk| disk.problems(node)));
        found
    }
}
