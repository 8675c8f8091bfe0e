//! AlterUserScramCredentials (51, KIP-554).
//!
//! **Rotation.** With [`ScramAlteration::keep_old`], the old password stays valid for some time, so that clients can change to
//! the new one without errors. SCRAM tells a client the salt and the iterations before the client shows which password it has.
//! So the new credential has those of the old one.

use super::Decision;
use super::delegation_tokens::after;
use super::sessions::end_sessions;
use crate::metadata::credentials::{ClusterSecret, OldCredential, old_scram_record, scram_record, secret_record};
use crate::metadata::image::Image;
use crate::metadata::records::{Record, ScramCredentialRemovedRecord};
use crate::security::{ITERATIONS_MAX, ITERATIONS_MIN, ScramCredential, ScramMechanism};
use crate::time::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The longest salt. Kafka's tools use 26 bytes, others up to 64.
const SALT_BYTES_MAX: usize = 1_024;
/// The longest time for which an old password stays valid. A password that should have ended must not be forgotten.
pub const OLD_PASSWORD_MAX: Duration = Duration::from_secs(OLD_PASSWORD_DAYS_MAX * 86_400);
const OLD_PASSWORD_DAYS_MAX: u64 = 90;
/// Old passwords that are removed in one change.
const REMOVED_PER_ROUND: usize = 1_000;

/// A change of one credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramAlteration {
    pub user: String,
    /// `None` for numbers that are not known.
    pub mechanism: Option<ScramMechanism>,
    /// `None` removes the credential.
    pub credential: Option<ScramCredential>,
    /// For how long the old password stays valid. `None` ends it at once.
    pub keep_old: Option<Duration>,
}

/// Why the credentials of a user were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlterScramError {
    #[error("A user credential cannot be altered twice in the same request")]
    Duplicate,
    #[error("Username must not be empty")]
    NoName,
    #[error("Unknown SCRAM mechanism")]
    UnknownMechanism,
    #[error("Too few iterations: {0}. There must be at least {ITERATIONS_MIN}")]
    TooFewIterations(u32),
    #[error("Too many iterations: {0}. There may be at most {ITERATIONS_MAX}")]
    TooManyIterations(u32),
    #[error("The salt must have 1 to {SALT_BYTES_MAX} bytes")]
    BadSalt,
    #[error("Attempt to delete a user credential that does not exist")]
    NotFound,
    #[error("The user has no password for this mechanism that could stay valid")]
    NothingToKeep,
    #[error("An old password can stay valid for at most {OLD_PASSWORD_DAYS_MAX} days")]
    KeptTooLong,
    #[error("The new password is the same as the present one")]
    SamePassword,
    #[error(
        "The salt or the iterations are not those of the present password. It may have been changed meanwhile: try again"
    )]
    OtherSalt,
    #[error("The user already has an old password that is still valid. Wait until it ends, or set a single password")]
    HasOldPassword,
}

/// The result of each user, in the order of the names. The changes of a user take effect together or not at all.
pub type AlterScramReply = Vec<(String, Result<(), AlterScramError>)>;

/// Sets and removes credentials at the time `now`. `new_secret` becomes the cluster's secret if it has none yet. Each change
/// ends its user's sessions of the console. An identical credential is no change.
pub fn alter_scram_credentials(
    image: &Image,
    now: Timestamp,
    new_secret: ClusterSecret,
    alterations: Vec<ScramAlteration>,
) -> Decision<AlterScramReply> {
    let (mut altered, mut changed) = (BTreeSet::new(), BTreeSet::new());
    let mut users: BTreeMap<String, Result<Vec<Record>, AlterScramError>> = BTreeMap::new();
    for alteration in alterations {
        let (user, mechanism) = (alteration.user.clone(), alteration.mechanism);
        let is_new = mechanism.is_none() || altered.insert((user.clone(), mechanism));
        let is_identical = |mechanism| {
            image.credentials().scram(&user, mechanism) == alteration.credential.as_ref()
                && image.credentials().old_scram(&user, mechanism, now).is_none()
        };
        if !mechanism.is_some_and(is_identical) {
            changed.insert(user.clone());
        }
        let decided = if is_new { decide(image, now, alteration) } else { Err(AlterScramError::Duplicate) };
        let of_user = users.entry(user).or_insert(Ok(Vec::new()));
        match (of_user.as_mut(), decided) {
            (Ok(records), Ok(more)) => records.extend(more),
            (Ok(_), Err(why)) => *of_user = Err(why),
            // The first reason is reported.
            (Err(_), _) => {}
        }
    }
    let is_changed =
        |user: &str| changed.contains(user) && matches!(users.get(user), Some(Ok(records)) if !records.is_empty());
    let mut records = end_sessions(image, |_, session| is_changed(&session.user)).records;
    let outcome = |(user, outcome): (String, Result<Vec<Record>, _>)| (user, outcome.map(|new| records.extend(new)));
    let reply = users.into_iter().map(outcome).collect();
    if !records.is_empty() && image.credentials().secret().is_none() {
        records.insert(0, secret_record(&new_secret));
    }
    Decision::new(records, reply)
}

fn decide(image: &Image, now: Timestamp, alteration: ScramAlteration) -> Result<Vec<Record>, AlterScramError> {
    let ScramAlteration { user, mechanism, credential, keep_old } = alteration;
    if user.is_empty() {
        return Err(AlterScramError::NoName);
    }
    let mechanism = mechanism.ok_or(AlterScramError::UnknownMechanism)?;
    match credential {
        Some(credential) => {
            match credential.iterations {
                few @ ..ITERATIONS_MIN => return Err(AlterScramError::TooFewIterations(few)),
                ITERATIONS_MIN..=ITERATIONS_MAX => {}
                many => return Err(AlterScramError::TooManyIterations(many)),
            }
            if !(1..=SALT_BYTES_MAX).contains(&credential.salt.len()) {
                return Err(AlterScramError::BadSalt);
            }
            match keep_old {
                Some(keep) => rotate(image, now, &user, mechanism, credential, keep),
                None => Ok(vec![scram_record(&user, mechanism, credential)]),
            }
        }
        None if image.credentials().scram(&user, mechanism).is_none() => Err(AlterScramError::NotFound),
        None => {
            let mechanism = i32::from(mechanism.number());
            Ok(vec![Record::ScramCredentialRemoved(ScramCredentialRemovedRecord { user, mechanism })])
        }
    }
}

/// Replaces a password, and lets the old one be valid for some time.
fn rotate(
    image: &Image,
    now: Timestamp,
    user: &str,
    mechanism: ScramMechanism,
    new: ScramCredential,
    keep: Duration,
) -> Result<Vec<Record>, AlterScramError> {
    let credentials = image.credentials();
    let present = credentials.scram(user, mechanism).ok_or(AlterScramError::NothingToKeep)?;
    let has_old = credentials.old_scram(user, mechanism, now).is_some();
    if *present == new {
        // A client that has not received the answer repeats its request.
        return if has_old { Ok(Vec::new()) } else { Err(AlterScramError::SamePassword) };
    }
    if has_old {
        return Err(AlterScramError::HasOldPassword);
    }
    if (&present.salt, present.iterations) != (&new.salt, new.iterations) {
        return Err(AlterScramError::OtherSalt);
    }
    if keep > OLD_PASSWORD_MAX {
        return Err(AlterScramError::KeptTooLong);
    }
    let old = OldCredential { credential: present.clone(), until: after(now, keep) };
    Ok(vec![scram_record(user, mechanism, new), old_scram_record(user, mechanism, old)])
}

/// Removes old passwords that have ended. Replies with their number; if it is not zero, there may be more.
pub fn remove_old_passwords(image: &Image, now: Timestamp) -> Decision<usize> {
    let credentials = image.credentials();
    let ended = credentials.old().iter().filter(|(_, old)| old.until <= now).take(REMOVED_PER_ROUND);
    // Setting the present password again removes the old one.
    let present = ended.filter_map(|((user, mechanism), _)| {
        Some(scram_record(user, *mechanism, credentials.scram(user, *mechanism)?.clone()))
    });
    let records: Vec<Record> = present.collect();
    let count = records.len();
    Decision::new(records, count)
}
