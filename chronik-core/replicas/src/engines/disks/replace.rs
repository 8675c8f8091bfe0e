//! Puts a new disk in the place of an offline one, also while calls to that one hang.

use super::Directory;
use super::state::{ROUNDS_PER_TIMEOUT, State};
use crate::engines::Engines;
use chronik_core::disks::identity::{Found, Verdict};
use chronik_core::disks::{DiskState, Number};
use chronik_core::ids::{LogId, TopicId};
use chronik_runtime::{Runtime, lock};

const STILL_HANGS: &str =
    "it does not answer. Unmount it with `umount --lazy`, mount an empty disk there, and repeat this";
const SECOND_NAME: &str =
    "If it is that directory under another name, remove it from storage.disks. Otherwise mount an empty disk there";

impl State {
    /// Whether what a directory has may replace the disk that is `expected` there.
    fn check_replacement(&self, row: usize, expected: Option<Number>) -> Result<(), String> {
        let verdict = self.rows[row].verdict;
        match (&self.rows[row].found, verdict) {
            (_, Verdict::Own(_)) => {
                Err("it has a current disk of this node, which is used as soon as it works. To give up \
                                         its logs, mount an empty disk in its place, or move its folder `logs` away"
                    .into())
            }
            _ if verdict.number() != expected => {
                Err("the mounts have just changed. Check them, and repeat this".into())
            }
            // A file system such as FUSE can hide that both paths lead to one directory.
            (_, Verdict::Offline(DiskState::Clone, _)) => {
                Err(format!("it has the identity of another disk of this node. {SECOND_NAME}"))
            }
            (Found::Unreadable(why), _) => Err(format!("{why}. Mount a working disk there first")),
            (Found::Disk { has_logs: true, .. }, Verdict::Offline(DiskState::Foreign, _)) => {
                Err("it has logs of another node or cluster. Move its folder `logs` away first".into())
            }
            _ => Ok(()),
        }
    }
}

impl Engines {
    /// Makes a directory a new disk, in the place of the offline disk that is `expected` there. The logs in it count as former ones.
    /// `prepare` runs once the directory is known to be suitable.
    pub(crate) async fn replace_disk(
        &self,
        row: usize,
        expected: Option<Number>,
        runtime: &Runtime,
        prepare: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        let Some(disks) = &self.disks.set else { return Ok(()) };
        let round = lock(&disks.state).round;
        let timeout = round * ROUNDS_PER_TIMEOUT;
        let check = || async move {
            runtime.timeout(timeout, disks.look(row)).await.or(Err(STILL_HANGS))?.map_err(|why| why.to_string())?;
            lock(&disks.state).check_replacement(row, expected)
        };
        let _guard = match runtime.timeout(round, disks.visit_locks[row].lock()).await {
            Ok(visit_lock) => visit_lock,
            Err(_) => {
                // The job is given up only for another disk. On the same one, it could overwrite a later counter.
                check().await?;
                disks.jobs[row].given_up.notify_waiters();
                runtime.timeout(timeout, disks.visit_locks[row].lock()).await.or(Err(STILL_HANGS))?
            }
        };
        check().await?;
        let listed = disks.run(row, |directory: &dyn Directory| directory.folders());
        let folders = runtime.timeout(timeout, listed).await.or(Err(STILL_HANGS))?.map_err(|why| why.to_string())?;
        let metadata_log = LogId { topic: TopicId::METADATA, partition: 0 };
        if folders.map_err(|why| format!("it cannot be read: {why}"))?.contains(&metadata_log.to_string()) {
            return Err(format!("it has the metadata log of a data directory. {SECOND_NAME}"));
        }
        prepare.await?;
        // The mounts may have changed meanwhile.
        check().await?;
        // After the time limit, the disk may still get an identity. The list does not name that, so it is not used.
        runtime.timeout(timeout, disks.add(row, runtime)).await.or(Err(STILL_HANGS))??;
        self.take_into_use(row, runtime).await;
        Ok(())
    }
}
