//! Deletes and demotes users, for `chronik user` and the console. Kafka's deletion of a credential changes no rights.

use super::sessions::end_sessions;
use super::{Decision, delegation_tokens};
use crate::metadata::ConfigResource;
use crate::metadata::image::Image;
use crate::metadata::records::{Record, ScramCredentialRemovedRecord};
use crate::metadata::snapshot::config_record;
use crate::security::{Principal, SSO_PREFIX, SUPER_USERS, USER};
use std::collections::BTreeSet;

/// What is taken from users.
#[derive(Clone, Debug)]
pub struct Revocation {
    pub users: BTreeSet<String>,
    /// Also their passwords, delegation tokens and sessions. Otherwise only their entry in `super.users`.
    pub deletes: bool,
    /// The super users of the controller's configuration. `None` without authorization.
    pub configured: Option<Vec<Principal>>,
    /// Whether users can log in with a certificate, OAuth or Kerberos. Then a name needs no password.
    pub has_other_logins: bool,
}

/// What a [`Revocation`] takes.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub struct Revoked {
    /// The users that leave `super.users`.
    pub demoted: Vec<String>,
    /// The users that stay super users, since the controller's configuration names them.
    pub configured: Vec<String>,
    pub tokens: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevocationError {
    #[error("There is no user {0}.")]
    NotFound(String),
    #[error(
        "{0} is the last super user, so nobody could administer the cluster. Create another one first, with `chronik user create \
         NAME --super`."
    )]
    LastSuperUser(String),
}

/// Changes all users, or none. A name without a password can be deleted if it has tokens or is in `super.users`.
pub fn revoke_users(image: &Image, asked: &Revocation) -> Result<Decision<Revoked>, RevocationError> {
    let users: BTreeSet<Principal> = asked.users.iter().map(|name| Principal::user(name)).collect();
    let names = |principals: Vec<&Principal>| Vec::from_iter(principals.iter().map(|it| it.name.to_string()));
    let (demoted, remaining): (Vec<_>, Vec<_>) = image.access().super_users().iter().partition(|it| users.contains(it));
    let (configured, others): (Vec<_>, Vec<_>) = asked.configured.iter().flatten().partition(|it| users.contains(it));
    // Kafka's deletion of a credential leaves the name in `super.users`.
    let can_log_in = |user: &&Principal| {
        let needs_no_password =
            asked.has_other_logins || **user == Principal::anonymous() || user.name.starts_with(SSO_PREFIX);
        &*user.kind == USER && (needs_no_password || image.credentials().users().contains_key(&user.name))
    };
    let mut left = remaining.iter().chain(&others).chain(configured.iter().filter(|_| !asked.deletes));
    if asked.configured.is_some()
        && !left.any(can_log_in)
        && let Some(last) = demoted.iter().chain(&configured).copied().find(can_log_in)
    {
        return Err(RevocationError::LastSuperUser(last.name.to_string()));
    }
    let (mut records, mut tokens) = (Vec::new(), BTreeSet::new());
    for user in users.iter().filter(|_| asked.deletes) {
        let passwords = image.credentials().users().get(&user.name);
        // Whoever has requested a token knows its secret.
        let all = image.credentials().tokens().values();
        let own = Vec::from_iter(all.filter(|token| token.owner == *user || token.requester == *user));
        if passwords.is_none() && own.is_empty() && !demoted.contains(&user) {
            return Err(RevocationError::NotFound(user.name.to_string()));
        }
        tokens.extend(own.iter().map(|token| &token.id));
        records.extend(passwords.iter().flat_map(|passwords| passwords.keys()).map(|mechanism| {
            let (user, mechanism) = (user.name.to_string(), mechanism.number().into());
            Record::ScramCredentialRemoved(ScramCredentialRemovedRecord { user, mechanism })
        }));
    }
    records.extend(tokens.iter().map(|id| delegation_tokens::removal(id)));
    records.extend(end_sessions(image, |_, session| asked.deletes && asked.users.contains(&session.user)).records);
    if !demoted.is_empty() {
        let value = Vec::from_iter(remaining.iter().map(ToString::to_string)).join(";");
        records.push(config_record(&ConfigResource::AllBrokers, SUPER_USERS, Some(value).filter(|it| !it.is_empty())));
    }
    Ok(Decision::new(records, Revoked { demoted: names(demoted), configured: names(configured), tokens: tokens.len() }))
}
