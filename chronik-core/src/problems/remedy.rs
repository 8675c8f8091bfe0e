//! What an operator can do about a problem, a refused start or a refused command.
//!
//! A list of remedies has alternatives, the safest one first. [`in_words`] makes its text. A remedy never advises to
//! empty or to delete a location that may have the last copy of records: it says "move away", or names a command that
//! shows the loss first.
//!
//! The names and fields of the variants are JSON in `/cluster`. Operators in the simulator follow them.

use crate::causes::JournalError;
use crate::ids::{NodeId, Offset};
use crate::remote::replace::Deletion;
use crate::wal::Cause;
use crate::words::{self, quoted, shell_quoted};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::error::Error;
use std::{fmt, io};

/// A remedy names at most so many topics. The others follow when these are done.
pub(super) const TOPICS_MAX: usize = 10;

/// Why a node should run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Needed {
    AsReplica,
    /// It has all committed records.
    HasRecords,
    MayHaveRecords,
    /// It is elected first, although a crash may have taken records that were not synced.
    LeadsNext,
}

/// Why a disk is taken out of use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Defect {
    /// The disk of the data directory is gone.
    Lost,
    Unreadable,
    DamagedJournal,
}

/// One way to end a problem. A variant without a node concerns the cluster, or the node whose start is refused.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "remedy", rename_all = "snake_case")]
#[rustfmt::skip]
pub enum Remedy {
    /// The cluster ends the problem by itself.
    Wait { advice: String },
    /// A step that needs the judgement of a person.
    Inspect { advice: String },
    /// Follow the remedies of the other problems of these nodes.
    SolveOther { #[serde(with = "ids")] nodes: BTreeSet<NodeId> },
    Start { #[serde(with = "ids")] nodes: BTreeSet<NodeId>, needed: Needed },
    /// Start `count` of these voters.
    StartVoters { #[serde(with = "ids")] nodes: BTreeSet<NodeId>, count: usize },
    StartWithFormerDirectory { #[serde(with = "ids")] nodes: BTreeSet<NodeId> },
    Restart,
    /// Make the latest state of the node's own disk work at this path.
    Mount { #[serde(with = "ids")] node: NodeId, path: String },
    /// Name the disk in `storage.disks` again.
    ListDisk { #[serde(with = "ids")] node: NodeId, path: String },
    /// `gives_up`: the disk has the only complete copy of a partition. `keeps_logs`: the disk that is mounted stays.
    ReplaceDisk { #[serde(with = "ids")] node: NodeId, path: String, gives_up: bool, keeps_logs: bool },
    ForgetDisk { #[serde(with = "ids")] node: NodeId, path: String, gives_up: bool },
    /// Put a new disk in the place of one that the node still expects, and keep the former one.
    ExchangeDisk { #[serde(with = "ids")] node: Option<NodeId>, defect: Defect },
    /// `chronik serve --replace`.
    ReplaceNode { #[serde(with = "ids")] node: NodeId },
    MakeRoom { #[serde(with = "ids")] node: NodeId, advice: String },
    /// Remove the cause for which a disk takes no new replicas.
    MakeDiskUsable { #[serde(with = "ids")] node: NodeId },
    /// `chronik disk drain`, until the disk has space.
    DrainDisk { #[serde(with = "ids")] node: NodeId, path: String },
    ConfigurePlugin { #[serde(with = "ids")] node: NodeId },
    /// Put the intact files of logs back.
    PutFilesBack { #[serde(with = "ids")] node: NodeId },
    /// Replace unreadable files with copies of their readable parts.
    RescueFiles { #[serde(with = "ids")] node: Option<NodeId> },
    MoveLogAway { #[serde(with = "ids")] node: NodeId, log: String },
    /// Make the latest state of the data directory work at its path.
    MountDataDirectory,
    /// Let a single broker continue with an older copy of its data directory.
    AcceptOlderDataDirectory,
    /// Let a single broker start without the logs on its further disks.
    MoveLogsOfDisksAway,
    MoveMetadataAway,
    MoveJournalAway,
    /// Move a small file of the data directory away, and create an empty one.
    MoveFileAway { name: String },
    /// `chronik cluster scrub`.
    Scrub,
    LowerMinInSync { topics: BTreeSet<String> },
    ElectUnclean { topics: BTreeSet<String> },
    /// `chronik serve --serve-copy`.
    ServeCopy { #[serde(with = "ids")] node: NodeId, topics: BTreeSet<String> },
    /// `chronik cluster scrub --give-up`.
    GiveUp { topic: String, ignores_offline_disks: bool },
    /// `chronik log discard`.
    Discard { #[serde(with = "ids")] node: NodeId, log: String, directory: String },
    /// `chronik serve --delete-log`.
    DeleteLog { #[serde(with = "ids")] node: NodeId, log: String },
    Drain { #[serde(with = "ids")] node: NodeId },
    Unregister { #[serde(with = "ids")] node: NodeId },
    /// `chronik cluster recover`.
    Recover,
    RestoreBackup,
    RepairStore,
    /// `chronik remote adopt`.
    AdoptStore,
    /// `chronik remote status`, for a store that fails replication.
    TestStore,
    /// Change one of these keys in the node's configuration.
    Configure { #[serde(with = "ids")] node: NodeId, keys: BTreeSet<String>, advice: String },
    /// Set `chronik.replication.via=link`.
    UseLinks { topics: BTreeSet<String> },
    /// Put a missing or damaged object back into the store.
    PutObjectBack,
    /// Let the follower that reports this lead, so that it uploads its records again.
    LeadFromFollower { topic: String, partition: i32 },
    /// `chronik remote verify`.
    VerifyStore { topic: String },
    /// `chronik topic delete-records`. The records from `log_start` to `first_lost` may be intact.
    DeleteRecords { topic: String, partition: i32, log_start: i64, first_lost: i64, before: i64 },
    /// Give the keytab at `path` the current key of this principal.
    RenewKeytab { #[serde(with = "ids")] node: NodeId, path: String, principal: String },
}

impl Remedy {
    pub fn wait(advice: impl Into<String>) -> Self {
        Self::Wait { advice: advice.into() }
    }

    pub fn inspect(advice: impl Into<String>) -> Self {
        Self::Inspect { advice: advice.into() }
    }

    pub(super) fn configure(node: NodeId, keys: &[&str], advice: impl Into<String>) -> Self {
        Self::Configure { node, keys: keys.iter().map(ToString::to_string).collect(), advice: advice.into() }
    }

    /// Whether records can be lost by following it.
    pub fn accepts_loss(&self) -> bool {
        match self {
            Self::ReplaceDisk { gives_up, .. } | Self::ForgetDisk { gives_up, .. } => *gives_up,
            Self::ReplaceNode { .. }
            | Self::AcceptOlderDataDirectory
            | Self::MoveLogsOfDisksAway
            | Self::MoveJournalAway
            | Self::ElectUnclean { .. }
            | Self::ServeCopy { .. }
            | Self::GiveUp { .. }
            | Self::Discard { .. }
            | Self::DeleteLog { .. }
            | Self::Unregister { .. }
            | Self::Recover
            | Self::RestoreBackup
            | Self::AdoptStore
            | Self::DeleteRecords { .. } => true,
            _ => false,
        }
    }
}

/// The arguments of `chronik disk replace` and `forget`.
fn disk(node: NodeId, path: &str, gives_up: bool) -> String {
    format!("{node} {}{}", quoted(path), if gives_up { " --give-up" } else { "" })
}

fn warning(gives_up: bool) -> &'static str {
    if gives_up { " That gives up records: --dry-run shows which." } else { "" }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wait { advice } | Self::Inspect { advice } | Self::MakeRoom { advice, .. } | Self::Configure { advice, .. } => f.write_str(advice),
            Self::SolveOther { nodes } => write!(
                f,
                "Solve the other problem of {}: its replicas cannot lead or follow until then.",
                words::nodes(nodes)
            ),
            Self::Start { nodes, needed } => {
                let reason = match needed {
                    Needed::AsReplica => "",
                    Needed::HasRecords => ", which has the newest records",
                    Needed::MayHaveRecords => ", which may have the records",
                    Needed::LeadsNext => {
                        ", which is elected first. After a crash, it may lack records that were not synced"
                    }
                };
                write!(f, "Start {}{reason}.", words::nodes(nodes))
            }
            Self::StartVoters { nodes, count } => write!(
                f,
                "Start at least {count} of the voters that are not reachable (node {}), or repair the network to them. The \
                 nodes continue automatically as soon as a majority is connected.",
                Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ")
            ),
            Self::StartWithFormerDirectory { nodes } => {
                write!(f, "Waiting does not help. Start {} with the former data directories.", words::nodes(nodes))
            }
            Self::Restart => f.write_str("Remove the cause, and start the node again."),
            Self::Mount { path, .. } => {
                write!(f, "Mount or repair the node's own disk at {path}, in its latest state: it returns without a restart.")
            }
            Self::ListDisk { path, .. } => write!(f, "Add {path} to storage.disks again, and restart the node."),
            Self::ReplaceDisk { node, path, gives_up, keeps_logs } => {
                let command = format!("`chronik disk replace {}`", disk(*node, path, *gives_up));
                let step = match keeps_logs {
                    true => format!("To continue with the disk as it is, run {command}"),
                    false => format!("If it is lost, mount a new one, and run {command}"),
                };
                write!(f, "{step}.{}", warning(*gives_up))
            }
            Self::ForgetDisk { node, path, gives_up } => write!(
                f,
                "To continue without the disk, run `chronik disk forget {}`, and leave it out of storage.disks.{}",
                disk(*node, path, *gives_up),
                warning(*gives_up)
            ),
            Self::ExchangeDisk { defect: Defect::Lost, .. } => {
                f.write_str("If the disk of its data directory is lost, start it with a new one.")
            }
            Self::ExchangeDisk { defect, .. } => {
                let step = match defect {
                    Defect::DamagedJournal => "If other nodes have all partitions, move the contents of this disk away",
                    _ => "If reads keep failing and other nodes lead all its partitions, exchange the disk, and keep the old one",
                };
                write!(f, "{step}. Then start the node, or run `chronik disk replace` for a further disk.")
            }
            Self::ReplaceNode { .. } => f.write_str(
                "If the former data directory is lost, start the node with --replace. That gives up the records that only it has.",
            ),
            Self::MakeDiskUsable { .. } => f.write_str(super::Kind::DiskTakesNoReplicas.remedy()),
            Self::DrainDisk { node, path } => write!(
                f,
                "Run `chronik disk drain {}`: it ends these orders, and moves the replicas to the node's other disks. When the \
                 disk has space, take the drain back with --cancel.",
                disk(*node, path, false)
            ),
            Self::ConfigurePlugin { .. } => f.write_str(
                "Configure the plug-in in [[storage.plugins]], and restart the node. With isolation = \"process\", a reload is \
                 enough. If the plug-in will not return, see the manual's page on recovery.",
            ),
            Self::PutFilesBack { .. } => f.write_str("If you have the intact files, put them back while the node is stopped."),
            Self::RescueFiles { .. } => {
                f.write_str("If sectors stay unreadable, stop the node, and replace the file with a copy by `ddrescue`.")
            }
            Self::MoveLogAway { node, log } => write!(
                f,
                "To continue without it, stop node {node}, move the log {log} out of its storage, and start the node."
            ),
            Self::MountDataDirectory => f.write_str(
                "Mount or repair the node's own data directory at node.data_dir, in its latest state. Then start the node if it \
                 does not run.",
            ),
            Self::AcceptOlderDataDirectory => f.write_str(
                "If that state is lost, move disks.json out of the data directory, and start the broker with all disks. It then \
                 serves their logs with the older topics, users and configurations, including retention. It keeps the logs of \
                 newer topics.",
            ),
            Self::MoveLogsOfDisksAway => f.write_str(
                "If it is lost, move the folder `logs` of each disk away, and keep it: `chronik log dump` reads it. Then restore \
                 a backup, or start without topics.",
            ),
            Self::MoveMetadataAway => f.write_str(
                "If the other voters run with a majority, move the folder `metadata` out of the data directory of this node \
                 only, and start it: it joins again and keeps its logs.",
            ),
            Self::MoveJournalAway => f.write_str("To accept the loss, move the files of the journal away."),
            Self::MoveFileAway { name } => {
                write!(f, "If it stays unreadable, move {name} away, and create an empty file, which counts as damaged.")
            }
            Self::Scrub => f.write_str("Then check all records with `chronik cluster scrub`, which ends the report."),
            Self::LowerMinInSync { topics } => write!(
                f,
                "If no further replica of {} can get in sync, lower min.insync.replicas for the repair.",
                Vec::from_iter(topics.iter().map(String::as_str)).join(", ")
            ),
            Self::ElectUnclean { topics } => write!(
                f,
                "Only if the missing logs are lost, run `chronik topic configure {} unclean.leader.election.enable=true`{}. \
                 The best log of the running replicas then leads, and records may be lost. Set it to false again afterwards.",
                topics.first().map_or_else(String::new, |topic| shell_quoted(topic)),
                if topics.len() > 1 { ", likewise for the other topics" } else { "" }
            ),
            Self::ServeCopy { node, topics } => write!(
                f,
                "If no other copy is left, start node {node} once with `chronik serve {}`. That gives up what its logs lack.",
                Vec::from_iter(topics.iter().map(|topic| format!("--serve-copy={topic}"))).join(" ")
            ),
            Self::GiveUp { topic, ignores_offline_disks } => {
                let option = if *ignores_offline_disks { " --ignore-offline-disks" } else { "" };
                write!(f, "Otherwise give the records up with `chronik cluster scrub {topic} --give-up{option}`.")
            }
            Self::Discard { node, log, directory } => write!(
                f,
                "When you no longer need them, run `chronik log discard --log {log} {}` on node {node}.",
                shell_quoted(directory)
            ),
            Self::DeleteLog { .. } => {
                f.write_str("Only if you know that the records of a log are not needed, start the node with --delete-log ID.")
            }
            Self::Drain { node } => {
                write!(f, "If it will not return, replace its replicas with `chronik cluster drain {node}`.")
            }
            Self::Unregister { node } => {
                write!(f, "If node {node} and its disks are gone for good, run `chronik cluster unregister {node}`.")
            }
            Self::Recover => f.write_str("If most voters have lost their metadata, see `chronik cluster recover --help`."),
            Self::RestoreBackup => f.write_str("If nothing else helps, restore a backup."),
            Self::RepairStore => f.write_str(super::Kind::RemoteFails.remedy()),
            Self::AdoptStore => f.write_str(
                "If the store is lost or was taken over, see `chronik remote adopt --help`, and the manual's page on recovery.",
            ),
            Self::TestStore => f.write_str(
                "Run `chronik remote status`, and check the store, the network to it, and [remote] on all nodes. No record is at \
                 risk, and the store is tried again.",
            ),
            Self::UseLinks { topics } => write!(
                f,
                "To stay on the links, run `chronik topic configure {} chronik.replication.via=link`{}.",
                topics.first().map_or_else(String::new, |topic| shell_quoted(topic)),
                if topics.len() > 1 { ", likewise for the other topics" } else { "" }
            ),
            Self::RenewKeytab { node, path, principal } => write!(
                f,
                "If the KDC has another key, copy the keytab that was exported last to {path} on node {node}. If you do not have \
                 it, run `kadmin ktadd -k {} {}` there. That makes a new key, which all nodes with this principal need. No \
                 restart is needed.",
                quoted(path),
                quoted(principal)
            ),
            Self::PutObjectBack => f.write_str("Put the object back from a copy or an earlier version."),
            Self::LeadFromFollower { topic, partition } => write!(
                f,
                "Otherwise make this node the first replica of {topic}-{partition} with kafka-reassign-partitions.sh, and run \
                 kafka-leader-election.sh. It has kept records of that object, and then uploads them again."
            ),
            Self::VerifyStore { topic } => write!(
                f,
                "Otherwise find the lost offsets with `chronik remote verify {} --config FILE`, and see the manual's page on \
                 tiered storage.",
                shell_quoted(topic)
            ),
            Self::DeleteRecords { topic, partition, log_start, first_lost, before } => write!(
                f,
                "If it is lost, first start the nodes of all replicas: one that reports `trim-missed` in `chronik remote status`, or \
                 `remains_kept` in `chronik cluster status`, may have the records. Only otherwise run \
                 `chronik topic delete-records {} --partition {partition} --before-offset {before}`. {}.",
                shell_quoted(topic),
                Deletion { log_start: Offset(*log_start), first_lost: Offset(*first_lost), before: Offset(*before) }
            ),
        }
    }
}

/// The text of a list of remedies.
pub fn in_words(remedies: &[Remedy]) -> String {
    Vec::from_iter(remedies.iter().map(Remedy::to_string)).join(" ")
}

/// Why a start or a command is refused, with the ways to continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Without a full stop.
    pub why: String,
    pub remedies: Vec<Remedy>,
}

impl Refused {
    pub fn new(why: impl Into<String>, remedies: impl Into<Vec<Remedy>>) -> Self {
        Self { why: why.into(), remedies: remedies.into() }
    }

    /// Keeps the remedies of a refusal that an I/O error carries.
    pub fn of(error: &io::Error) -> Self {
        let carried = error.get_ref().and_then(|inner| inner.downcast_ref::<Self>());
        carried.cloned().unwrap_or_else(|| error.to_string().into())
    }
}

impl From<String> for Refused {
    fn from(why: String) -> Self {
        Self::new(why, [])
    }
}

/// Like other errors, the text has no full stop at its end.
impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.remedies.is_empty() {
            return f.write_str(&self.why);
        }
        write!(f, "{}. {}", self.why, in_words(&self.remedies).trim_end_matches('.'))
    }
}

impl Error for Refused {}

/// The remedies of the first error among the causes that has some.
pub fn remedies_of(error: &(dyn Error + 'static)) -> Vec<Remedy> {
    if let Some(refused) = error.downcast_ref::<Refused>() {
        return refused.remedies.clone();
    }
    let exchange = |defect| Remedy::ExchangeDisk { node: None, defect };
    match error.downcast_ref() {
        Some(JournalError::Unreadable(_)) => {
            return vec![exchange(Defect::Unreadable), Remedy::RescueFiles { node: None }];
        }
        Some(JournalError::Damaged { .. }) => {
            return vec![exchange(Defect::DamagedJournal), Remedy::RestoreBackup, Remedy::MoveJournalAway];
        }
        None => {}
    }
    // The `source` of these two types skips the error that they contain.
    if let Some(cause) = error.downcast_ref::<Cause>() {
        return remedies_of(cause.get());
    }
    if let Some(inner) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        return remedies_of(inner);
    }
    error.source().map(remedies_of).unwrap_or_default()
}

/// Ids of nodes are numbers in JSON.
mod ids {
    use super::{BTreeSet, Deserialize, NodeId, Serialize};
    use serde::de::DeserializeOwned;
    use serde::{Deserializer, Serializer};

    pub trait Ids {
        type Numbers: Serialize + DeserializeOwned;
        fn numbers(&self) -> Self::Numbers;
        fn of(numbers: Self::Numbers) -> Self;
    }

    impl Ids for NodeId {
        type Numbers = i32;
        fn numbers(&self) -> i32 {
            self.0
        }
        fn of(number: i32) -> Self {
            Self(number)
        }
    }

    impl Ids for Option<NodeId> {
        type Numbers = Option<i32>;
        fn numbers(&self) -> Option<i32> {
            self.map(|node| node.0)
        }
        fn of(number: Option<i32>) -> Self {
            number.map(NodeId)
        }
    }

    impl Ids for BTreeSet<NodeId> {
        type Numbers = Vec<i32>;
        fn numbers(&self) -> Vec<i32> {
            self.iter().map(|node| node.0).collect()
        }
        fn of(numbers: Vec<i32>) -> Self {
            numbers.into_iter().map(NodeId).collect()
        }
    }

    pub fn serialize<S: Serializer>(ids: &impl Ids, serializer: S) -> Result<S::Ok, S::Error> {
        ids.numbers().serialize(serializer)
    }

    pub fn deserialize<'de, T: Ids, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
        T::Numbers::deserialize(deserializer).map(T::of)
    }
}
