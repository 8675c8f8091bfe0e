//! The kinds of files of a node. A run fails if a node creates a file that is not in this list.

use chronik_core::metadata::raft::store::{ENTRIES_LOG, SNAPSHOTS_LOG};
use chronik_replicas::engines::disks::IDENTITY_FILE;
use chronik_replicas::engines::state_files;
use std::path::Path;

/// The kind of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Directory {
    /// The data directory and its folder `logs`, which are one directory here.
    Root,
    Replica,
    Checkpoints,
    RaftEntries,
    RaftSnapshots,
}
use Directory::*;

impl Directory {
    fn of(path: &Path) -> Option<Self> {
        Some(match directory_name(path) {
            "" => Root,
            name if name == ENTRIES_LOG.to_string() => RaftEntries,
            name if name == SNAPSHOTS_LOG.to_string() => RaftSnapshots,
            name => {
                let partition: i32 = name.split_once('-')?.1.parse().ok()?;
                if partition < 0 { Checkpoints } else { Replica }
            }
        })
    }

    pub fn is_metadata(self) -> bool {
        matches!(self, RaftEntries | RaftSnapshots)
    }
}

pub fn directory_name(path: &Path) -> &str {
    path.parent().and_then(Path::to_str).unwrap_or_default()
}

/// The segment of a log that a segment file or an index belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Which {
    First,
    BeforeLast,
    Last,
}

/// What a run needs so that the file exists, or is written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    Journal,
    Format2,
    DirectWrites,
    Compaction,
    NewTopic,
    BackgroundCheck,
    /// In a short run, only a stop writes the file.
    Stop,
    /// Only another fault makes a node write the file. The nodes begin with this content.
    Content(&'static str),
    /// The fault concerns the whole disk that has the file.
    WholeDisk,
}

/// The disk that has the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDisk {
    /// The nodes have only their data directories.
    Only,
    /// The nodes have a further disk, which has all replicas.
    DataDirectory,
    Further,
}

/// The calls that change a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    Never,
    WithoutSync,
    WithSync,
}
use Written::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileKind {
    pub name: &'static str,
    pub directory: Directory,
    /// The whole name, or an extension with its dot.
    pub suffix: &'static str,
    pub which: Which,
    pub needs: Needs,
    pub written: Written,
    pub disk: OnDisk,
    /// The engine has many sync threads, and copies the journal's batches from its tail cache.
    pub has_large_machine: bool,
}

const fn kind(name: &'static str, directory: Directory, suffix: &'static str, written: Written) -> FileKind {
    FileKind {
        name,
        directory,
        suffix,
        which: Which::Last,
        needs: Needs::Nothing,
        written,
        disk: OnDisk::Only,
        has_large_machine: false,
    }
}

impl FileKind {
    const fn which(self, which: Which) -> Self {
        Self { which, ..self }
    }

    const fn needs(self, needs: Needs) -> Self {
        Self { needs, ..self }
    }

    const fn on(self, disk: OnDisk) -> Self {
        Self { disk, ..self }
    }

    const fn on_large_machine(self) -> Self {
        Self { has_large_machine: true, ..self }
    }

    /// Whether this is such a file, or the draft that replaces one.
    pub fn has(&self, path: &Path) -> bool {
        is_called(path, self.suffix) && Directory::of(path) == Some(self.directory)
    }
}

fn is_called(path: &Path, suffix: &str) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default().trim_end_matches(".draft");
    if suffix.starts_with('.') { name.ends_with(suffix) } else { name == suffix }
}

pub const JOURNALS: [&str; 2] = ["journal-0", "journal-1"];

pub const KINDS: &[FileKind] = &[
    kind("last-segment", Replica, ".log", WithSync),
    kind("last-segment-format-2", Replica, ".log", WithSync).needs(Needs::Format2),
    kind("last-segment-direct", Replica, ".log", WithSync).needs(Needs::DirectWrites),
    kind("journaled-segment", Replica, ".log", WithSync).needs(Needs::Journal),
    kind("first-segment", Replica, ".log", Never).which(Which::First),
    kind("sealed-segment", Replica, ".log", Never).which(Which::BeforeLast),
    kind("sealed-segment-format-2", Replica, ".log", Never).which(Which::BeforeLast).needs(Needs::Format2),
    kind("replacement", Replica, ".replacement", WithSync).needs(Needs::Compaction),
    kind("last-index", Replica, ".index", WithoutSync).needs(Needs::Stop),
    kind("sealed-index", Replica, ".index", WithoutSync).which(Which::First),
    kind("control", Replica, "control", WithSync),
    kind("journal", Root, JOURNALS[0], WithSync).needs(Needs::Journal),
    kind("journal-large-machine", Root, JOURNALS[0], WithSync).needs(Needs::Journal).on_large_machine(),
    kind("idle-journal", Root, JOURNALS[1], Never).needs(Needs::Journal),
    kind("checkpoint-segment", Checkpoints, ".log", WithSync),
    kind("checkpoint-index", Checkpoints, ".index", WithoutSync).needs(Needs::Stop),
    kind("checkpoint-control", Checkpoints, "control", WithSync),
    kind("metadata-segment", RaftEntries, ".log", WithSync).needs(Needs::NewTopic),
    kind("metadata-index", RaftEntries, ".index", WithoutSync).needs(Needs::Stop),
    kind("metadata-control", RaftEntries, "control", WithSync).needs(Needs::NewTopic),
    kind("snapshot-segment", RaftSnapshots, ".log", WithSync).needs(Needs::NewTopic),
    kind("snapshot-index", RaftSnapshots, ".index", WithoutSync).needs(Needs::Stop),
    kind("snapshot-control", RaftSnapshots, "control", WithSync).needs(Needs::NewTopic),
    kind("created-logs", Root, state_files::CREATED_LOGS, WithSync).needs(Needs::NewTopic),
    kind("marked-logs", Root, state_files::IDENTIFIED_LOGS, WithSync).needs(Needs::NewTopic),
    kind("watermarks", Root, state_files::WATERMARKS, WithSync),
    kind("scrub", Root, state_files::SCRUB, WithSync).needs(Needs::BackgroundCheck),
    kind("clock", Root, state_files::CLOCK, Never).needs(Needs::Content(r#"{"format":1,"content":1000}"#)),
    kind("lost-ends", Root, state_files::LOST_ENDS, Never).needs(Needs::Content(r#"{"format":1,"content":[]}"#)),
    kind("aborted-transactions", Root, state_files::ABORTED_TRANSACTIONS, Never)
        .needs(Needs::Content(r#"{"format":1,"content":[]}"#)),
    kind("disks", Root, state_files::DISKS, WithSync).on(OnDisk::DataDirectory).needs(Needs::NewTopic),
    kind("disk-counters", Root, state_files::DISK_COUNTERS, WithSync).on(OnDisk::DataDirectory),
    kind("disk-identity", Root, IDENTITY_FILE, WithSync).on(OnDisk::Further),
    kind("disk-last-segment", Replica, ".log", WithSync).on(OnDisk::Further),
    kind("disk-sealed-segment", Replica, ".log", Never).on(OnDisk::Further).which(Which::BeforeLast),
    kind("disk-control", Replica, "control", WithSync).on(OnDisk::Further),
    kind("disk-journal", Root, JOURNALS[0], WithSync).on(OnDisk::Further).needs(Needs::Journal),
    kind("disk", Root, IDENTITY_FILE, Never).on(OnDisk::Further).needs(Needs::WholeDisk),
];

/// The files that get no faults, with the reasons.
const WITHOUT_FAULTS: &[(&str, &str)] = &[
    (".cut", "a copy for the operator, which no node reads"),
    (".kept", "removed records for the operator, which no node reads"),
    (".lost", "is empty"),
    (state_files::UNFINALIZED, "only the executable uses it"),
    (state_files::PAGE_KEY, "only the executable uses it"),
    (state_files::FOR_TESTS, "only the executable uses it"),
    (state_files::EXPIRY, "only a cluster with one voter has it"),
    (state_files::OWNER, "belongs to a plug-in"),
    ("probe", "tests a disk after a fault, and is deleted at once"),
];

pub fn is_listed(path: &Path) -> bool {
    // Quarantined logs are the result of a fault, and are never served.
    let is_in_quarantine = path.parent().and_then(Path::extension).is_some_and(|suffix| suffix == "damaged");
    is_in_quarantine
        || KINDS.iter().any(|kind| kind.has(path))
        || WITHOUT_FAULTS.iter().any(|(suffix, _)| is_called(path, suffix))
}
