//! Keeps a node without `authorization.enabled` from serving a cluster that has ACLs, as after a restore with a default file.

use chronik_core::metadata::Image;
use chronik_replicas::metadata::MetadataLog;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster has ACLs, and authorization.enabled is not set, so every client could read and write everything. Set it to true, \
     with the cluster's logins. To ignore the ACLs, write authorization.enabled = false"
)]
pub struct IgnoredAcls;

/// `is_chosen`: the configuration says whether ACLs apply.
pub fn check(is_chosen: bool, image: &Image) -> Result<(), IgnoredAcls> {
    if is_chosen || image.access().acls().is_empty() { Ok(()) } else { Err(IgnoredAcls) }
}

/// Completes when [`check`] fails. In a cluster, a controller with authorization can add the first ACL.
pub async fn until_ignored(is_chosen: bool, metadata: &MetadataLog) -> IgnoredAcls {
    if is_chosen || metadata.subscribe().wait_for(|image| check(is_chosen, image).is_err()).await.is_err() {
        std::future::pending::<()>().await;
    }
    IgnoredAcls
}
