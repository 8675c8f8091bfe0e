//! Lets a single broker take records although its metadata is older than its logs.

use chronik_core::metadata::controller::skip_lost_numbers;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::PartitionTable;
use std::collections::BTreeMap;
use std::convert::Infallible;

/// Call it when the logs are open, and before clients are served. Fails if the metadata cannot be written.
pub(crate) async fn skip_numbers(metadata: &MetadataLog, table: &PartitionTable) -> Result<(), String> {
    // An operator accepts an older data directory by moving the list of disks away.
    let is_suspected = table.engines().disks.state().is_some_and(|state| state.doubts_metadata);
    skip(metadata, table, is_suspected).await?;
    // The logs that stay are marked as newer, which also protects them at later starts. After a failure, the next start
    // repeats all this.
    if is_suspected && table.settle_unnamed().await {
        table.engines().trust_metadata();
        let _is_repeated = table.engines().disks.record(None).await;
    }
    Ok(())
}

async fn skip(metadata: &MetadataLog, table: &PartitionTable, is_suspected: bool) -> Result<(), String> {
    let last_epochs = BTreeMap::from_iter(table.all().iter().map(|it| (it.id(), it.log_state().last_epoch)));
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
