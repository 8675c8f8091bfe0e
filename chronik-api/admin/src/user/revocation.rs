//! Deletes and demotes users.
//!
//! The controller removes passwords, delegation tokens and entries in `super.users` in one operation.
//! Kafka and nodes of 0.5.0 lack that operation: there, only the passwords are deleted.

use crate::user::{alter, described};
use chronik_client::{Client, ClientError};
use chronik_core::metadata::controller::users::Revoked;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion,
};
use chronik_wire::operations::RevokeUsers;

const ONLY_PASSWORDS: &str = "This cluster deletes only the passwords. The names stay in super.users, their delegation tokens stay \
                              valid, and so may their open connections.";

/// Deletes users with their passwords, delegation tokens and entries in `super.users`.
#[derive(Debug)]
pub enum Deletion {
    Whole(Vec<String>, Revoked),
    Passwords(Vec<ScramCredentialDeletion>),
}

impl Deletion {
    pub fn plan(client: &mut Client, names: &[String]) -> Result<Self, ClientError> {
        match revoke(client, RevokeUsers { users: names.to_vec(), deletes: true, dry_run: true }) {
            Err(why) if why.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => {}
            planned => return Ok(Self::Whole(names.to_vec(), planned?)),
        }
        let mut deletions = Vec::new();
        for name in names {
            for user in described(client, Some(name))? {
                let deletion = |mechanism| ScramCredentialDeletion { name: name.as_str().into(), mechanism };
                deletions.extend(user.credential_infos.iter().map(|info| deletion(info.mechanism)));
            }
        }
        Ok(Self::Passwords(deletions))
    }

    /// What stays.
    pub fn warnings(&self) -> Vec<String> {
        match self {
            Self::Whole(_, revoked) => still_configured(revoked),
            Self::Passwords(_) => vec![ONLY_PASSWORDS.into()],
        }
    }

    pub fn apply(self, client: &mut Client) -> Result<Revoked, ClientError> {
        let (deleted, revoked) = match self {
            Self::Whole(users, revoked) => {
                let mut delete = |users: &[String]| {
                    revoke(client, RevokeUsers { users: users.to_vec(), deletes: true, dry_run: false }).map(drop)
                };
                // If one user has gone since the plan, the controller has deleted none.
                let deleted = delete(&users).or_else(|why| match is_gone(&why) && users.len() > 1 {
                    true => users.chunks(1).try_for_each(|user| unless_gone(delete(user))),
                    false => Err(why),
                });
                (deleted, revoked)
            }
            Self::Passwords(deletions) => {
                let request = AlterUserScramCredentialsRequest { deletions, ..Default::default() };
                (alter(client, &request, "deleting"), Revoked::default())
            }
        };
        unless_gone(deleted).map(|()| revoked)
    }
}

fn is_gone(why: &ClientError) -> bool {
    why.code() == Some(ErrorCode::RESOURCE_NOT_FOUND)
}

/// An earlier attempt, whose answer was lost, may have deleted the user.
fn unless_gone(deleted: Result<(), ClientError>) -> Result<(), ClientError> {
    deleted.or_else(|why| if is_gone(&why) { Ok(()) } else { Err(why) })
}

fn revoke(client: &mut Client, request: RevokeUsers) -> Result<Revoked, ClientError> {
    let doing = format!("{} user {}", if request.deletes { "deleting" } else { "demoting" }, request.users.join(", "));
    client.operate(&request, &doing)
}

/// A warning for each user that stays a super user.
pub fn still_configured(revoked: &Revoked) -> Vec<String> {
    let warning = |name| {
        format!(
            "The name {name} keeps the rights of a super user: authorization.super_users of the nodes has it. Remove it there, and \
             restart them."
        )
    };
    revoked.configured.iter().map(warning).collect()
}

/// Removes a user from `super.users`.
pub fn demote(client: &mut Client, name: &str) -> Result<Revoked, ClientError> {
    revoke(client, RevokeUsers { users: vec![name.to_owned()], deletes: false, dry_run: false })
}
