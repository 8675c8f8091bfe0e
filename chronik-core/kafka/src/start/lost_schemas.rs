//! Lets the schema registry of a single broker skip ids if its log was removed or has lost records. In a cluster the controller
//! does that.

use chronik_core::ids::LogId;
use chronik_core::metadata::schema_ids::{SCHEMA_IDS_SKIPPED, record_loss};
use chronik_replicas::engines::Engines;
use chronik_replicas::metadata::MetadataLog;
use std::convert::Infallible;

/// Whether no engine has the log. Ask before the logs are opened, since that creates the missing ones.
pub async fn is_missing(engines: &Engines, log: LogId) -> bool {
    engines.others_with(log, "").is_empty()
        && !engines.registry.for_metadata().list().await.is_ok_and(|logs| logs.contains(&log))
}

/// Fails if the metadata cannot be written. The registry must not start then.
pub async fn skip_ids(metadata: &MetadataLog) -> Result<(), String> {
    metadata.propose_infallible::<_, Infallible>(record_loss).await.map_err(|why| why.to_string())?;
    tracing::error!(
        "the log of the schema registry is missing, has lost records, or is in a storage engine that this broker lacks. New \
         schemas skip {SCHEMA_IDS_SKIPPED} ids, so that none gets the id of a lost one. Configure a missing engine again. \
         Otherwise `chronik schema import` brings lost schemas back from a restored backup"
    );
    Ok(())
}
