//! The data directory that a restore writes.

use crate::expiry::Expiry;
use crate::{BackupError, store};
use chronik_cluster::restore::{self, Restore, RestoreError};
use chronik_core::causes::with_causes;
use chronik_core::ids::NodeId;
use chronik_core::metadata::backup::NewBroker;
use chronik_core::wal::WalEngine;
use chronik_node::assemble::{LOGS_DIRECTORY, Purpose, segment_engine};
use chronik_runtime::clock::Clock;
use chronik_runtime::random;
use chronik_storage_segment::SegmentOptions;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The broker to restore.
pub struct Target {
    pub data_directory: PathBuf,
    pub node: NodeId,
    pub expiry: Expiry,
}

impl Target {
    pub(super) fn new_broker(&self) -> NewBroker {
        let (node, keeps_all_records) = (self.node, self.expiry == Expiry::Disabled);
        NewBroker { node, cluster_id: random::identity(), directory_id: random::identity(), keeps_all_records }
    }

    pub(super) fn failed(&self, why: RestoreError) -> BackupError {
        let remedy = match why {
            RestoreError::Occupied => "name a new or empty directory",
            _ => "run the command again when its disk has free space and is in order",
        };
        let directory = self.data_directory.display();
        BackupError::Refused(format!("cannot restore to {directory}: {}: {remedy}", with_causes(&why)))
    }

    /// Begins a restore, which `fill` finishes. The directory must have no data of a broker, apart from an unfinished restore.
    pub(super) async fn write<T>(
        &self,
        fill: impl AsyncFnOnce(Restore<'_>) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let (directory, failed) = (&self.data_directory, |why| self.failed(why));
        let start = |purpose| {
            let engine = segment_engine(directory.join(LOGS_DIRECTORY), SegmentOptions::default(), purpose);
            engine.map_err(|why| BackupError::Refused(with_causes(&why)))
        };
        let found = store::names(directory)?;
        // Files do no harm. A start that was refused may have left one, such as the audit log.
        if let Some(other) = found.iter().find(|name| *name != LOGS_DIRECTORY && directory.join(name).is_dir()) {
            let directory = directory.display();
            let why = format!("cannot restore to {directory}: it contains {other}: name a new or empty directory");
            return Err(BackupError::Refused(why));
        }
        if found.iter().any(|name| name == LOGS_DIRECTORY) {
            // Starting the engine itself would repair the files of a broker that has crashed.
            restore::check_is_free(&start(Purpose::Trial)?).await.map_err(failed)?;
        }
        store::create_private(directory)?;
        let engine = start(Purpose::Serve)?;
        let restored =
            async { fill(Restore::begin(&engine, Clock::start().wall()).await.map_err(failed)?).await }.await;
        let closed = engine.close().await.map_err(|why| failed(why.into()));
        let handed_over = hand_over(directory).map_err(BackupError::io(directory));
        restored.and_then(|restored| closed.and(handed_over).map(|()| restored))
    }
}

/// If root restores to the directory of another user, gives the new files to that user, so that the broker can use them.
fn hand_over(data_directory: &Path) -> io::Result<()> {
    fn give(path: &Path, owner: &fs::Metadata) -> io::Result<()> {
        if fs::symlink_metadata(path)?.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| give(&entry?.path(), owner))?;
        }
        lchown(path, Some(owner.uid()), Some(owner.gid()))
    }
    let owner = fs::metadata(data_directory)?;
    if !rustix::process::geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    give(&data_directory.join(LOGS_DIRECTORY), &owner)
}
