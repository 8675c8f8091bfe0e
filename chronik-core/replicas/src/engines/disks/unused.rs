//! The logs on disks that are mounted at a configured path, although the node no longer has them.

use super::state::{Row, State};
use super::watch::log_of;
use crate::engines::disks::DiskManager;
use chronik_core::disks::DiskState;
use chronik_core::disks::identity::{Found, Verdict};
use chronik_core::ids::LogId;
use chronik_runtime::lock;
use futures_util::future::join_all;
use std::collections::BTreeSet;

impl Row {
    fn has_unused_logs(&self) -> bool {
        matches!(
            (&self.found, self.verdict),
            (Found::Disk { has_logs: true, .. }, Verdict::Offline(DiskState::Unused, None))
                | (Found::Unidentified, Verdict::Offline(_, None))
        )
    }
}

impl State {
    pub fn has_unused_logs(&self, path: &str) -> bool {
        self.rows.iter().any(|row| row.path == path && row.has_unused_logs())
    }
}

impl DiskManager {
    /// The path of each such disk, and its logs. `None` if they cannot be listed. It may hang.
    pub(crate) async fn unused_logs(&self) -> Vec<(String, Option<BTreeSet<LogId>>)> {
        let Some(disks) = &self.set else { return Vec::new() };
        let rows = Vec::from_iter(
            (0..).zip(&lock(&disks.state).rows).filter(|(_, it)| it.has_unused_logs()).map(|(row, _)| row),
        );
        let list = async |row: usize| {
            let folders = disks.run(row, |directory| directory.folders()).await.ok().and_then(Result::ok);
            let logs = folders.map(|folders| folders.iter().filter_map(|folder| log_of(folder)).collect());
            (disks.directories[row].path().to_owned(), logs)
        };
        join_all(rows.into_iter().map(list)).await
    }
}
