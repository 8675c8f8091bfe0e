//! Decides whether a cluster may continue a backup. A run deletes what the cluster lacks. That is right only if the cluster has
//! all metadata that the backup has: the same history, at the same or a later position ([`chronik_core::metadata::history`]).

use crate::BackupError;
use crate::manifest::Manifest;
use crate::source::View;
use crate::store::Store;
use chronik_client::fetcher::not_now;
use chronik_core::metadata::history::History;

/// Fails if an earlier run has met older metadata. A broker from an old disk later passes the position of the backup, with
/// other records.
pub(crate) fn check_never_older(store: &Store) -> Result<(), BackupError> {
    if !store.has_older_source()? {
        return Ok(());
    }
    Err(older(store, "an earlier run has found that the cluster runs from an older copy of its disks"))
}

/// Fails unless the metadata of this view continues that of the backup.
pub fn check(store: &Store, backup: &Manifest, view: &View) -> Result<(), BackupError> {
    let root = store.root().display();
    if backup.cluster_id != view.image.cluster_id() {
        return Err(BackupError::Refused(format!(
            "{root} has the backup of cluster {}, and this is cluster {}: name another directory or prefix. A restored broker is a new cluster",
            backup.cluster_id,
            view.image.cluster_id()
        )));
    }
    // Releases without log identities know only the first history.
    let (was, is) = (
        backup.metadata_position.as_ref().map_or(History::default(), |metadata_position| metadata_position.history),
        view.history(),
    );
    if was != is {
        return Err(BackupError::Refused(format!(
            "{root} has the backup of another history of this cluster: it is of {was}, and the cluster is of {is}. A restore \
             from the object store or a recovery begins a new history.\n  \
             The backup is unchanged, and may have records that the cluster lacks. Name another directory or prefix."
        )));
    }
    let Some(why) = why_older(backup, view) else { return Ok(()) };
    if !view.is_latest {
        let why = format!("{why}. The node may lag behind its controller, or run from an older copy of its disk");
        return Err(not_now("reading the metadata".into(), why).into());
    }
    store.record_older_source(&format!("{why}\n"))?;
    Err(older(store, &format!("the cluster runs from an older copy of its disks: {why}")))
}

fn why_older(backup: &Manifest, view: &View) -> Option<String> {
    if let (Some(was), Some(is)) = (&backup.metadata_position, &view.metadata_position)
        && is.position < was.position
    {
        return Some(format!("its metadata is at offset {}, and that of the backup at {}", is.position, was.position));
    }
    if backup.has_marks && !view.image.has_marks() {
        return Some("its metadata lacks the feature chronik.marks, which that of the backup has".into());
    }
    // This also holds for backups and brokers without a position.
    backup.logs.iter().find_map(|log| {
        let is = view.image.partition(log.topic_id, log.partition)?.leader_epoch.0;
        let was = log.parts.last().map(|part| part.last_epoch).filter(|was| *was > is)?;
        Some(format!(
            "{}-{} has leader epoch {is}, and the backup has records of epoch {was}",
            log.topic, log.partition
        ))
    })
}

fn older(store: &Store, why: &str) -> BackupError {
    BackupError::Refused(format!(
        "{} is newer than the cluster, because {why}.\n  \
         The backup is unchanged, and may have records that the cluster lacks. Name another directory or prefix. If the cluster \
         has its latest disks again, delete {} instead.",
        store.root().display(),
        store.older_source_path().display()
    ))
}
