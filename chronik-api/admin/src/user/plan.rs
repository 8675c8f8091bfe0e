//! Changes of users, for the command and the console.

use crate::failure::Failure;
use crate::plans::Refusal;
use crate::user::{self, alter, described, new_salt, to_json, upsertion, what_was_done};
use chronik_client::{Client, ClientError};
use chronik_core::security::{Principal, ScramMechanism, check_new_user};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use chronik_proto_kafka::api::describe_user_scram_credentials::DescribeUserScramCredentialsResult;
use serde_json::Value;

/// Creates a user, or replaces its password.
#[derive(Debug)]
pub struct NewPassword<'a> {
    name: &'a str,
    mechanisms: &'a [ScramMechanism],
    iterations: u32,
    /// Whoever may create users may not be allowed to describe them.
    before: Result<Vec<DescribeUserScramCredentialsResult>, ClientError>,
}

impl<'a> NewPassword<'a> {
    pub fn plan(client: &mut Client, name: &'a str, mechanisms: &'a [ScramMechanism], iterations: u32) -> Self {
        Self { name, mechanisms, iterations, before: described(client, Some(name)) }
    }

    /// See [`check_name`].
    pub fn check_name(&self, is_super: bool) -> Result<(), Failure> {
        check_name(self.name, self.exists(), is_super)
    }

    pub fn exists(&self) -> bool {
        self.before.is_ok()
    }

    /// Also returns whether the user exists. Fails if that is not known.
    pub fn with_existence(self) -> Result<(Self, bool), ClientError> {
        match self.before {
            Ok(_) => Ok((self, true)),
            Err(ref why) if why.code() == Some(ErrorCode::RESOURCE_NOT_FOUND) => Ok((self, false)),
            Err(why) => Err(why),
        }
    }

    /// Returns what was done.
    pub fn apply(self, client: &mut Client, password: &str) -> Result<String, Refusal> {
        user::check_password(password)?;
        let mut upsertions = Vec::new();
        for mechanism in self.mechanisms {
            upsertions.push(upsertion(self.name, password, *mechanism, &new_salt()?, self.iterations));
        }
        alter(client, &AlterUserScramCredentialsRequest { upsertions, ..Default::default() }, "creating")?;
        Ok(what_was_done(self.name, self.mechanisms, self.before))
    }
}

/// Refuses a name that would be taken for another one. An existing user with such a name can get a new password.
pub fn check_name(name: &str, exists: bool, is_super: bool) -> Result<(), Failure> {
    if !exists {
        check_new_user(name).map_err(Failure::usage)?;
    }
    let refusal = |why| Failure::usage(format!("this name cannot be that of a super user: {why}"));
    if is_super { Principal::user(name).check_super_user().map_err(refusal) } else { Ok(()) }
}

/// The users as `chronik user list --json` shows them.
pub fn listed(client: &mut Client) -> Result<Vec<Value>, ClientError> {
    let mut users = described(client, None)?;
    users.sort_by(|one, other| one.user.cmp(&other.user));
    Ok(users.iter().map(to_json).collect())
}
