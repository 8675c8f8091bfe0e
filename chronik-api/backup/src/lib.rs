//! Backups of a running cluster in a directory or a bucket.
//!
//! - [`create`]: copies what is new, up to a [`cut`] at which no transaction is partly committed. [`source`]: its requests to the
//!   cluster. [`copying`]: what it does with their responses. [`origin`]: which clusters may continue a backup. [`outcomes`]:
//!   transactions whose markers the cluster has lost.
//! - [`manifest`]: what a backup consists of. [`states`]: what it keeps of earlier runs.
//!   [`store`]: its files at a [`location`]. [`part`]: its files of batches. [`merging`]: joins small ones.
//! - [`reading`]: checks a backup, and restores a single broker from it. [`bucket`]: the same for the object store of tiered
//!   storage. [`target`]: the data directory that they write. [`expiry`]: the records that retention would delete at once.
//! - [`topic`]: backups of some topics, and the restore of one into a running cluster.
//!
//! **Invariant.** Files that the manifest names never change, and the manifest is replaced in one step when all its files are
//! durable. So a run that is interrupted leaves the backup of the previous run. The first run stores unfinished manifests, from
//! which the next one continues.

pub mod bucket;
mod copying;
pub mod create;
mod cut;
pub mod expiry;
pub mod location;
pub mod manifest;
mod merging;
mod origin;
mod outcomes;
mod part;
pub mod reading;
mod source;
mod states;
mod store;
pub mod target;
pub mod topic;

use chronik_admin::failure::Failure;
use chronik_client::ClientError;
use chronik_cluster::remote::RemoteError;
use chronik_core::metadata::backup::NotABackup;
use chronik_wire::printable;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// Longer lists are complete only with --json.
const NAMED_MAX: usize = 10;

/// Why a backup cannot be created, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{}: {why}", path.display())]
    Io { path: PathBuf, why: io::Error },
    #[error("{} is damaged: {why}", path.display())]
    Damaged { path: PathBuf, why: String },
    /// A request to the bucket of a backup has failed, or another run has interfered. The text has the remedy.
    #[error("{}: {why}", path.display())]
    Store { path: PathBuf, why: String },
    #[error("this release cannot use the metadata of the cluster: {0}\n  Run this command with the cluster's release.")]
    Metadata(#[from] NotABackup),
    #[error("{0}{advice}", advice = after_remote(.0))]
    Remote(#[from] RemoteError),
    #[error("{why}\n  Clients cannot use topic {topic} yet. {}", after_unfinished(why, *state))]
    Unfinished { topic: String, state: u64, why: Box<BackupError> },
    /// The text has the cause and the remedy.
    #[error("{0}")]
    Refused(String),
}

impl From<BackupError> for Failure {
    fn from(why: BackupError) -> Self {
        match why {
            BackupError::Client(why @ ClientError::NotServed { .. }) => {
                Failure::failed(format!("{why}\n  Backups need a release of chronik that has them, on all nodes."))
            }
            BackupError::Client(why) => why.into(),
            why => Failure::failed(why.to_string()),
        }
    }
}

/// What to do after a request to the store of tiered storage has failed. A lasting refusal names its own remedy.
fn after_remote(why: &RemoteError) -> &'static str {
    match why {
        RemoteError::Store { why, .. } if why.is_lasting() => "",
        _ => "\n  Run the command again when the store works.",
    }
}

/// What to do after the restore of a topic from this state has failed.
fn after_unfinished(why: &BackupError, state: u64) -> String {
    let is_damage = match why {
        BackupError::Io { why, .. } => why.kind() == io::ErrorKind::NotFound,
        why => matches!(why, BackupError::Damaged { .. }),
    };
    if !is_damage {
        return format!("Repeat the command with --state {state}, or delete the topic.");
    }
    "If the backup's cluster still has the records, repair the backup as `chronik backup verify` says, and repeat the command \
     without --state. Otherwise, or if that is refused, delete the unfinished topic, and restore it from an intact state or copy."
        .into()
}

impl BackupError {
    fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        |why| Self::Io { path: path.to_owned(), why }
    }

    /// Whether this is the first error about its path. In a bucket, many files share an object.
    fn is_first_of_path(&self, named: &mut BTreeSet<PathBuf>) -> bool {
        match self {
            Self::Damaged { path, .. } | Self::Io { path, .. } => named.insert(path.clone()),
            _ => true,
        }
    }

    fn damaged(path: &Path, why: impl ToString) -> Self {
        Self::Damaged { path: path.to_owned(), why: why.to_string() }
    }
}

/// The beginning of a list, for a message.
pub fn some_of(items: &[String], separator: &str) -> String {
    let more = (items.len() > NAMED_MAX).then(|| format!("and {} more", items.len() - NAMED_MAX));
    items.iter().take(NAMED_MAX).map(|item| printable(item)).chain(more).collect::<Vec<_>>().join(separator)
}

/// How far a command has come.
#[derive(Clone, Copy, Debug)]
pub enum Progress<'a> {
    Working { bytes: u64, partitions_left: usize },
    Retrying(&'a BackupError),
}

/// Is called often, with the current progress.
pub type Report<'a> = &'a mut dyn FnMut(Progress<'_>);
