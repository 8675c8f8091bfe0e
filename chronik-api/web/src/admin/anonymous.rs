//! What a visitor without a credential may see of a broker with authorization: no more than an anonymous Kafka client.

use chronik_config::{ClientAuth, Config};
use chronik_core::metadata::Image;
use chronik_core::security::acl::{Client, WILDCARD, WithoutAcls};
use chronik_core::security::{Operation, Principal, Resource, ResourceKind};
use std::net::IpAddr;

/// Each level includes the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Visible {
    NoNames,
    /// The names of all topics and groups.
    Names,
    /// Also what Alter on the cluster shows at a Kafka listener.
    Everything,
}

/// `image` is `None` until the broker has its metadata.
pub(super) fn visible(config: &Config, image: Option<&Image>, address: IpAddr, is_local: bool) -> Visible {
    let (settings, anonymous) = (&config.authorization, Principal::anonymous());
    if !settings.enabled {
        return Visible::Everything;
    }
    let has_open_listener = config.listeners().iter().any(|listener| {
        !listener.sasl.is_on()
            && listener.tls.client_auth != ClientAuth::Required
            && (is_local || !listener.listen.is_loopback())
    });
    if !has_open_listener {
        return Visible::NoNames;
    }
    if settings.super_users.0.contains(&anonymous)
        || image.is_some_and(|it| it.access().super_users().contains(&anonymous))
    {
        return Visible::Everything;
    }
    let Some(acls) = image.map(|image| image.access().acls()) else { return Visible::NoNames };
    let without = if settings.allow_everyone_if_no_acl_found { WithoutAcls::Allow } else { WithoutAcls::Deny };
    let allows = |operation, resource: Resource<'_>| {
        acls.authorized(Client::new(&anonymous, address), resource, without).contains(operation)
    };
    // Beside a right on all names, only a rule can hide a resource.
    let hides_one = || {
        acls.iter().any(|acl| match acl.pattern.kind {
            ResourceKind::Topic => !allows(Operation::Describe, Resource::Topic(&acl.pattern.name)),
            ResourceKind::Group => !allows(Operation::Describe, Resource::Group(&acl.pattern.name)),
            _ => false,
        })
    };
    let describes_all =
        [Resource::Topic(WILDCARD), Resource::Group(WILDCARD)].into_iter().all(|all| allows(Operation::Describe, all));
    match (describes_all && !hides_one(), allows(Operation::Alter, Resource::Cluster)) {
        (false, _) => Visible::NoNames,
        (true, false) => Visible::Names,
        (true, true) => Visible::Everything,
    }
}
