//! DescribeUserScramCredentials (50) and AlterUserScramCredentials (51): the users of the cluster (KIP-554).
//!
//! A change is acknowledged when all active brokers have applied it: then none of them accepts an old password, unless the
//! request keeps it valid for some time.
//!
//! `chronik user rotate` uses tagged fields that Kafka does not have. Others ignore them. Responses contain them only if all nodes
//! know them, and the command sends its own only then.

pub use chronik_proto_kafka::api::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
pub use chronik_proto_kafka::api::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;

use super::actions::{self, Actions, Asked};
use crate::handler::{Call, Handler, Reply};
use bytes::Bytes;
use chronik_cluster::sasl::scram;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, AlterScramError, ScramAlteration};
use chronik_core::metadata::records::OLD_PASSWORDS_SINCE;
use chronik_core::security::{Operation, Resource, ScramCredential, ScramMechanism};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::alter_user_scram_credentials::*;
use chronik_proto_kafka::api::describe_user_scram_credentials::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::{KafkaError, code_and_message};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

impl Handler for DescribeUserScramCredentialsRequest {
    fn handle(self, call: Call) -> Reply<DescribeUserScramCredentialsResponse> {
        if let Err(code) = call.require(Operation::Describe, Resource::Cluster) {
            return Reply::Now(DescribeUserScramCredentialsResponse { error_code: code.0, ..Default::default() });
        }
        let (image, now) = (call.broker.metadata.image(), call.broker.runtime.wall());
        let described = |user: &Str| described(&image, now, user);
        let results = match self.users.filter(|users| !users.is_empty()) {
            None => image.credentials().users().keys().map(|user| described(&Str::from(&**user))).collect(),
            Some(users) => {
                let mut times: BTreeMap<Str, usize> = BTreeMap::new();
                users.into_iter().for_each(|user| *times.entry(user.name).or_default() += 1);
                times
                    .into_iter()
                    .map(|(user, times)| if times > 1 { repeated(user) } else { described(&user) })
                    .collect()
            }
        };
        Reply::Now(DescribeUserScramCredentialsResponse { results, ..Default::default() })
    }
}

fn repeated(user: Str) -> DescribeUserScramCredentialsResult {
    let words = "A user can be described only once in a request.";
    let error_code = ErrorCode::DUPLICATE_RESOURCE.0;
    DescribeUserScramCredentialsResult { user, error_code, error_message: Some(words.into()), ..Default::default() }
}

fn described(image: &Image, now: Timestamp, user: &Str) -> DescribeUserScramCredentialsResult {
    let credentials = image.credentials();
    let can_rotate = image.metadata_version() >= OLD_PASSWORDS_SINCE;
    let info = |(mechanism, credential): (&ScramMechanism, &ScramCredential)| CredentialInfo {
        mechanism: mechanism.number(),
        iterations: i32::try_from(credential.iterations).unwrap_or(i32::MAX),
        // It is no secret: whoever begins a login learns it.
        salt: if can_rotate { credential.salt.clone().into() } else { Bytes::new() },
        old_until_ms: credentials.old_scram(user, *mechanism, now).map_or(0, |old| old.until.0),
    };
    match credentials.users().get(&**user) {
        Some(of_user) => DescribeUserScramCredentialsResult {
            user: user.clone(),
            credential_infos: of_user.iter().map(info).collect(),
            ..Default::default()
        },
        None => DescribeUserScramCredentialsResult {
            user: user.clone(),
            error_code: ErrorCode::RESOURCE_NOT_FOUND.0,
            error_message: Some(format!("There is no user {user}.").into()),
            ..Default::default()
        },
    }
}

impl Handler for AlterUserScramCredentialsRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<AlterUserScramCredentialsResponse> {
        let Self { deletions, upsertions } = self;
        let names = deletions.iter().map(|it| &it.name).chain(upsertions.iter().map(|it| &it.name));
        let names: std::collections::BTreeSet<Str> = names.cloned().collect();
        let to_all = move |(error_code, error_message): (i16, Option<Str>)| {
            let result =
                |user| AlterUserScramCredentialsResult { user, error_code, error_message: error_message.clone() };
            AlterUserScramCredentialsResponse { results: names.into_iter().map(result).collect(), ..Default::default() }
        };
        let asked = asked_changes(&deletions, &upsertions);
        if !call.allows(Operation::Alter, Resource::Cluster) {
            let refused = (ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0, None);
            actions::refused(&call, asked.iter().map(Change::asked), &refused);
            return Reply::Now(to_all(refused));
        }
        let removed = |deletion: ScramCredentialDeletion| ScramAlteration {
            user: deletion.name.to_string(),
            mechanism: ScramMechanism::by_number(deletion.mechanism),
            credential: None,
            keep_old: None,
        };
        let alterations = deletions.into_iter().map(removed).chain(upsertions.into_iter().map(set)).collect();
        Reply::exclusive(async move {
            let audited = Actions::begin(&call, asked.iter().map(Change::asked));
            let (now, secret) = (call.broker.runtime.wall(), call.broker.runtime.cluster_secret());
            let decide = move |image: &_| controller::alter_scram_credentials(image, now, secret, alterations);
            let mut altered = call.broker.metadata.propose_infallible::<_, Infallible>(decide).await;
            if matches!(&altered, Ok(reply) if reply.iter().any(|(_, outcome)| outcome.is_ok())) {
                altered = call.broker.applied_by_all(altered).await;
            }
            let response = match altered {
                Ok(reply) => {
                    let result = |(user, outcome): (String, Result<(), AlterScramError>)| {
                        let (error_code, error_message) = code_and_message(&outcome);
                        AlterUserScramCredentialsResult { user: user.into(), error_code, error_message }
                    };
                    AlterUserScramCredentialsResponse {
                        results: reply.into_iter().map(result).collect(),
                        ..Default::default()
                    }
                }
                Err(why) => to_all(why.code_and_message()),
            };
            let by_user: BTreeMap<_, _> = response.results.iter().map(|result| (&result.user, result)).collect();
            let results = asked.iter().map_while(|change| by_user.get(&change.user));
            audited.end(results.map(|it| actions::result(it.error_code, it.error_message.as_ref())));
            response
        })
    }
}

/// What the audit log may know of a deletion or an upsertion.
struct Change {
    action: &'static str,
    user: Str,
    mechanism: i8,
}

impl Change {
    fn asked(&self) -> Asked {
        let mechanism = ScramMechanism::by_number(self.mechanism).map_or("an unknown mechanism", ScramMechanism::name);
        (self.action, format!("User:{} with {mechanism}", self.user))
    }
}

fn asked_changes(deletions: &[ScramCredentialDeletion], upsertions: &[ScramCredentialUpsertion]) -> Vec<Change> {
    let deletions =
        deletions.iter().map(|it| Change { action: "delete_password", user: it.name.clone(), mechanism: it.mechanism });
    let upsertions = upsertions.iter().map(|it| {
        let action = if it.keep_old_ms > 0 { "rotate_password" } else { "set_password" };
        Change { action, user: it.name.clone(), mechanism: it.mechanism }
    });
    deletions.chain(upsertions).collect()
}

/// The client has hashed the password. Only what verifies it is stored.
fn set(upsertion: ScramCredentialUpsertion) -> ScramAlteration {
    let ScramCredentialUpsertion { name, mechanism, iterations, salt, salted_password, keep_old_ms } = upsertion;
    let mechanism = ScramMechanism::by_number(mechanism);
    // Numbers that are too low are refused later.
    let iterations = u32::try_from(iterations).unwrap_or(0);
    // An unknown mechanism is refused, too.
    let hashed_with = mechanism.unwrap_or(ScramMechanism::Sha256);
    let credential = scram::credential(hashed_with, &salted_password, &salt, iterations);
    let keep_old = u64::try_from(keep_old_ms).ok().filter(|keep| *keep > 0).map(Duration::from_millis);
    ScramAlteration { user: name.to_string(), mechanism, credential: Some(credential), keep_old }
}
