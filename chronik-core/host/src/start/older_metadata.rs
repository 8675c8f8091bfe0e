//! Lets a single broker take records although its metadata is older than its logs.

use crate::engines::notes::DISKS;
use crate::metadata::MetadataLog;
use crate::partitions::PartitionTable;
use chronik_core::metadata::controller::skip_lost_numbers;
use std::collections::BTreeMap;
use std::convert::Infallible;

/// Call it when the logs are open, and before clients are served. Fails if the metadata cannot be written.
pub async fn skip_numbers(metadata: &MetadataLog, table: &PartitionTable) -> Result<(), String> {
    let last_epochs = BTreeMap::from_iter(table.all().iter().map(|it| (it.id(), it.log_state().last_epoch)));
    // An operator accepts an older data directory by moving this list away.
    let is_suspected = table.engines().damaged_notes().iter().any(|file| file.name == DISKS);
    if !skip_lost_numbers(&metadata.image(), &last_epochs, is_suspected).reply {
        return Ok(());
    }
    let decide = move |image: &_| skip_lost_numbers(image, &last_epochs, is_suspected);
    metadata.propose_infallible::<_, Infallible>(decide).await.map_err(|why| why.to_string())?;
    tracing::warn!(
        "the metadata may be older than the logs, so leader epochs and producer ids jump. Check the topics, their configurations, \
         the users and the ACLs"
    );
    Ok(())
}
