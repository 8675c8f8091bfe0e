//! `chronik user delete` and `chronik user demote`, with their plan for the console.
//!
//! The controller changes all in one step. Kafka and nodes of 0.5.0 lack that operation: there, only the passwords are deleted.

use super::{alter, described};
use crate::ClientArgs;
use crate::announce::DryRun;
use crate::output::{self, Failure, counted};
use crate::plans::Remark;
use chronik_client::operations::{Operation, RevokeUsers};
use chronik_client::{Client, ClientError};
use chronik_core::metadata::controller::users::Revoked;
use chronik_core::security::Principal;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion,
};
use serde_json::json;

const ONLY_PASSWORDS: &str = "This cluster deletes only the passwords. The names stay in super.users, their delegation tokens stay \
                              valid, and so may their open connections.";

/// Deletes users with their passwords, delegation tokens and places in `super.users`.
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
    client.retry_at(RevokeUsers::PLACE, |client, to| client.operate_at(to, &request, &doing))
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

pub(super) fn run_demote(name: &str, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let users = crate::names::Users::ask(&mut client);
    let name = users.name(name);
    let revoked = demote(&mut client, name)?;
    match (still_configured(&revoked).pop(), revoked.demoted.is_empty()) {
        (Some(why), _) => Err(Failure::failed(why)),
        (None, true) if users.doubt(&Principal::user(name)).is_some() => {
            Err(Failure::failed(format!("there is no user {name}. `chronik user list` shows all")))
        }
        (None, true) => args.say(json!({ "user": name, "demoted": false }), &format!("user {name} is no super user")),
        (None, false) => {
            args.say(json!({ "user": name, "demoted": true }), &format!("user {name} is no longer a super user"))
        }
    }
}

pub(super) fn run_delete(names: &[String], dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect_current()?;
    let deletion = Deletion::plan(&mut client, names)?;
    dry_run.announce(&mut client, &format!("delete {}: {}", counted(names.len(), "user"), names.join(", ")))?;
    deletion.warnings().into_iter().for_each(|warning| Remark::Warning(warning).print());
    if dry_run.is_on {
        return dry_run.print(args, json!({ "deleted": [], "users": names }));
    }
    let Revoked { demoted, tokens, .. } = deletion.apply(&mut client)?;
    if !demoted.is_empty() {
        output::note(&format!("Removed from super.users: {}.", demoted.join(", ")));
    }
    if tokens > 0 {
        output::note(&format!("Ended {}.", counted(tokens, "delegation token")));
    }
    if args.json {
        return output::json(json!({ "deleted": names }));
    }
    names.iter().try_for_each(|name| output::line(&format!("user {name} deleted")))
}
