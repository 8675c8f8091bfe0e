//! The problems of this node with the object store.

use super::{Facts, Kind, Problem, Remedy};
use std::time::Duration;

/// Shorter failures of an object store are usual, and are not reported.
pub const REMOTE_FAILING_MAX: Duration = Duration::from_secs(60);
/// A segment that has been due for its upload for longer is reported.
pub const UPLOAD_LAG_MAX: Duration = Duration::from_secs(900);

const STATUS: &str = "chronik remote status";

/// What this node knows about its use of the object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteFacts {
    /// The failure that has lasted longest, with its description.
    pub failure: Option<(Duration, String)>,
    /// The longest time for which a segment has been due.
    pub upload_lag: Duration,
    /// Why records do not replicate through the store.
    #[doc(hidden)]
    pub stream_failure: Option<String>,
}

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let (node, RemoteFacts { failure, upload_lag, stream_failure }) = (facts.node, &facts.remote);
    if let Some(why) = stream_failure {
        let what = format!(
            "Node {node} replicates over the links instead of through the object store, which costs money: {why}"
        );
        let remedy = Remedy::inspect(Kind::ReplicationStoreFails.remedy());
        found.push(Problem::with_remedies(Kind::ReplicationStoreFails, false, what, [remedy]).with_command(STATUS));
    }
    if let Some((lasts, why)) = failure.as_ref().filter(|(lasts, _)| *lasts > REMOTE_FAILING_MAX) {
        let what = format!("Tiered storage has failed on node {node} for {} s: {why}", lasts.as_secs());
        found.push(
            Problem::with_remedies(Kind::RemoteFails, true, what, [Remedy::RepairStore, Remedy::AdoptStore])
                .with_command(STATUS),
        );
    } else if *upload_lag > UPLOAD_LAG_MAX {
        let what =
            format!("Segments on node {node} have waited {} minutes for their upload.", upload_lag.as_secs() / 60);
        let remedy = Remedy::inspect(Kind::UploadsLate.remedy());
        found.push(Problem::with_remedies(Kind::UploadsLate, false, what, [remedy]).with_command(STATUS));
    }
}
