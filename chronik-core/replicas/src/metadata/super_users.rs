//! Checks that a cluster with authorization has a super user.

use chronik_config::Authorization;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::FirstUser;

/// Why a broker with authorization does not start: no client could administer the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoSuperUser {
    #[error(
        "authorization.enabled is true, but the new cluster would have no super user. Create one with `chronik user create admin \
         --super --verifier admin.json`, and add `--first-user admin.json` to `chronik serve`. Or name one in authorization.super_users"
    )]
    InNewCluster,
    #[error(
        "authorization.enabled is true, but there is no super user. Start with authorization.enabled = false, and create one \
         with `chronik user create admin --super`. Or name one in authorization.super_users"
    )]
    InCluster,
}

/// Whether the configuration asks for authorization, and only the metadata can name super users.
fn needs_super_users(config: &Authorization) -> bool {
    config.enabled && config.super_users.0.is_empty()
}

/// Checks an existing cluster.
pub fn check(config: &Authorization, image: &Image) -> Result<(), NoSuperUser> {
    let are_missing = needs_super_users(config) && image.access().super_users().is_empty();
    if are_missing { Err(NoSuperUser::InCluster) } else { Ok(()) }
}

/// Checks a cluster before it is created with this first user.
pub fn check_first_user(config: &Authorization, first_user: Option<&FirstUser>) -> Result<(), NoSuperUser> {
    let are_missing = needs_super_users(config) && !first_user.is_some_and(|user| user.is_super);
    if are_missing { Err(NoSuperUser::InNewCluster) } else { Ok(()) }
}
