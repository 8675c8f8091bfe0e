//! Users with passwords: reads, changes and logs them out.

pub mod plan;
pub mod revocation;
pub mod super_users;

use crate::failure::Failure;
use crate::names::Users;
use crate::text::rfc3339;
use chronik_client::{Client, ClientError, Role, To, check};
use chronik_core::security::ScramMechanism;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use chronik_proto_kafka::api::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResult, UserName,
};
use chronik_proto_kafka::{ErrorCode, Secret};
use chronik_wire::operations::LogOutUser;
use chronik_wire::scram;
use serde_json::json;

/// Returns the number of sessions that it has ended. The name may be written like `User:alice`.
pub fn log_out(client: &mut Client, typed: &str) -> Result<usize, ClientError> {
    let meant = Users::default().name(typed);
    let name = if meant == typed { typed } else { Users::ask(client).name(typed) };
    let (doing, request) = (format!("logging out user {name}"), LogOutUser { user: name.to_owned() });
    client.operate(&request, &doing)
}

pub fn new_salt() -> Result<Vec<u8>, Failure> {
    let mut random = [0; 64];
    getrandom::fill(&mut random).map_err(|why| Failure::failed(format!("there are no random numbers: {why}")))?;
    Ok(scram::kafka_salt(&random).into_bytes())
}

/// Hashes the password of a user for one mechanism.
pub fn upsertion(
    name: &str,
    password: &str,
    mechanism: ScramMechanism,
    salt: &[u8],
    iterations: u32,
) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion {
        name: name.into(),
        mechanism: mechanism.number(),
        iterations: i32::try_from(iterations).unwrap_or(i32::MAX),
        salt: salt.to_vec().into(),
        salted_password: Secret(scram::salt_password(mechanism, password.as_bytes(), salt, iterations).into()),
        keep_old_ms: 0,
    }
}

/// `before`: the user as it was before these mechanisms got the new password.
pub fn what_was_done(
    name: &str,
    changed: &[ScramMechanism],
    before: Result<Vec<DescribeUserScramCredentialsResult>, ClientError>,
) -> String {
    let before: Vec<String> = match before {
        Ok(users) => users.iter().flat_map(mechanisms).map(|(name, _)| name).collect(),
        Err(why) if why.code() == Some(ErrorCode::RESOURCE_NOT_FOUND) => Vec::new(),
        Err(_) => return format!("user {name} has the new password"),
    };
    let kept: Vec<_> = before.iter().filter(|name| changed.iter().all(|changed| changed.name() != *name)).collect();
    match (before.is_empty(), kept.first()) {
        (true, _) => format!("user {name} created"),
        (false, None) => format!("user {name} existed already, and has the new password now"),
        (false, Some(kept)) => format!("user {name} has the new password now, but still the former one with {kept}"),
    }
}

/// Sends a request to the controller. Fails if a user could not be changed.
pub fn alter(client: &mut Client, request: &AlterUserScramCredentialsRequest, doing: &str) -> Result<(), ClientError> {
    client.call(Role::Controller, request, |answer| {
        answer.results.iter().try_for_each(|result| {
            check(result.error_code, result.error_message.as_ref(), || format!("{doing} user {}", result.user))
        })
    })
}

pub fn described(
    client: &mut Client,
    name: Option<&str>,
) -> Result<Vec<DescribeUserScramCredentialsResult>, ClientError> {
    // An empty list means all users. Kafka 4.4 never answers a null list that it must refuse.
    let users = Some(Vec::from_iter(name.map(|name| UserName { name: name.into() })));
    let answer = client.ask(To::Any, &DescribeUserScramCredentialsRequest { users })?;
    check(answer.error_code, answer.error_message.as_ref(), || "asking for users".into())?;
    for user in &answer.results {
        check(user.error_code, user.error_message.as_ref(), || format!("describing user {}", user.user))?;
    }
    Ok(answer.results)
}

/// The names and iterations of a user's mechanisms.
pub fn mechanisms(user: &DescribeUserScramCredentialsResult) -> Vec<(String, i32)> {
    let name = |number| {
        ScramMechanism::by_number(number).map_or_else(|| format!("mechanism {number}"), |known| known.name().into())
    };
    user.credential_infos.iter().map(|info| (name(info.mechanism), info.iterations)).collect()
}

pub fn to_json(user: &DescribeUserScramCredentialsResult) -> serde_json::Value {
    let mechanism = |(name, iterations)| json!({ "mechanism": name, "iterations": iterations });
    let mut json =
        json!({ "user": &*user.user, "mechanisms": mechanisms(user).into_iter().map(mechanism).collect::<Vec<_>>() });
    if let Some(until) = old_until(user) {
        json["old_password_until"] = until.into();
    }
    json
}

/// The longest new password. SASL demands 255 bytes.
pub const PASSWORD_BYTES_MAX: usize = 4_096;

/// Checks a new password.
pub fn check_password(password: &str) -> Result<(), Failure> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(Failure::failed(format!("the password is longer than {PASSWORD_BYTES_MAX} bytes")));
    }
    if password.is_empty() || password.contains('\0') {
        return Err(Failure::failed("the password is empty or contains a null character"));
    }
    Ok(())
}

/// Until when the old password of a user is valid.
pub fn old_until(user: &DescribeUserScramCredentialsResult) -> Option<String> {
    let latest = user.credential_infos.iter().map(|info| info.old_until_ms).max();
    latest.filter(|until| *until > 0).map(|until| rfc3339(Timestamp(until)))
}
