//! The part of the metadata with which clients prove their identity: SCRAM credentials, delegation tokens, and the
//! cluster's secret.

use super::apply::ApplyError;
use super::image::Image;
use super::records::Record;
use crate::security::{DelegationToken, Principal, ScramCredential, ScramMechanism};
use crate::time::Timestamp;
use prost::Message;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A random key that is known to all nodes of the cluster and to nobody else. Other secrets are derived from it.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct ClusterSecretRecord {
    /// [`SECRET_BYTES`].
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
}

/// A user's credential for one mechanism. It replaces an earlier one.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct ScramCredentialRecord {
    #[prost(string, tag = "1")]
    pub user: String,
    /// Kafka's number.
    #[prost(int32, tag = "2")]
    pub mechanism: i32,
    #[prost(bytes = "vec", tag = "3")]
    pub salt: Vec<u8>,
    #[prost(uint32, tag = "4")]
    pub iterations: u32,
    #[prost(bytes = "vec", tag = "5")]
    pub stored_key: Vec<u8>,
    #[prost(bytes = "vec", tag = "6")]
    pub server_key: Vec<u8>,
}

/// The credential for a user's old password, which stays valid for some time after a change. It has the salt and the
/// iterations of the present credential, because a client learns these before it shows which password it has. The next
/// [`ScramCredentialRecord`] of the user and mechanism ends it.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct OldScramCredentialRecord {
    #[prost(string, tag = "1")]
    pub user: String,
    #[prost(int32, tag = "2")]
    pub mechanism: i32,
    #[prost(bytes = "vec", tag = "3")]
    pub stored_key: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub server_key: Vec<u8>,
    #[prost(int64, tag = "5")]
    pub until_ms: i64,
}

/// A user's credential for one mechanism was removed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScramCredentialRemovedRecord {
    #[prost(string, tag = "1")]
    pub user: String,
    #[prost(int32, tag = "2")]
    pub mechanism: i32,
}

/// The complete state of a delegation token. Principals have the form `User:alice`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DelegationTokenRecord {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub owner: String,
    #[prost(string, tag = "3")]
    pub requester: String,
    #[prost(string, repeated, tag = "4")]
    pub renewers: Vec<String>,
    #[prost(int64, tag = "5")]
    pub issued_ms: i64,
    #[prost(int64, tag = "6")]
    pub expires_ms: i64,
    #[prost(int64, tag = "7")]
    pub expires_max_ms: i64,
}

/// A delegation token has expired.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DelegationTokenRemovedRecord {
    #[prost(string, tag = "1")]
    pub id: String,
}

/// Hides the key.
impl fmt::Debug for ClusterSecretRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterSecretRecord").finish_non_exhaustive()
    }
}

/// Hides the keys.
impl fmt::Debug for ScramCredentialRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("ScramCredentialRecord");
        shown.field("user", &self.user).field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

/// Hides the keys.
impl fmt::Debug for OldScramCredentialRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("OldScramCredentialRecord");
        shown.field("user", &self.user).field("until_ms", &self.until_ms).finish_non_exhaustive()
    }
}

/// The size of [`ClusterSecret`].
pub const SECRET_BYTES: usize = 32;

/// See [`ClusterSecretRecord`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ClusterSecret(pub [u8; SECRET_BYTES]);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret")
    }
}

/// A user's credentials, by mechanism.
pub type UserCredentials = BTreeMap<ScramMechanism, ScramCredential>;

/// See [`OldScramCredentialRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldCredential {
    pub credential: ScramCredential,
    /// The old password is valid before this time.
    pub until: Timestamp,
}

/// The credential with which a client has logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UsedCredential {
    Password {
        user: String,
        mechanism: ScramMechanism,
        credential: ScramCredential,
    },
    /// The id of a delegation token.
    Token(String),
}

/// Whether a [`UsedCredential`] still holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    Current,
    /// It is the old password of a rotation.
    Old,
    Ended,
}

/// See the documentation of this module.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Credentials {
    secret: Option<ClusterSecret>,
    users: Arc<BTreeMap<Arc<str>, Arc<UserCredentials>>>,
    /// Few users have one at a time.
    old: Arc<BTreeMap<(Arc<str>, ScramMechanism), OldCredential>>,
    tokens: Arc<BTreeMap<Arc<str>, Arc<DelegationToken>>>,
}

impl Credentials {
    /// The cluster gets its secret with its first credential or token.
    pub fn secret(&self) -> Option<&ClusterSecret> {
        self.secret.as_ref()
    }

    /// All users with SCRAM credentials.
    pub fn users(&self) -> &BTreeMap<Arc<str>, Arc<UserCredentials>> {
        &self.users
    }

    pub fn scram(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.users.get(user)?.get(&mechanism)
    }

    /// The credential for the user's old password, if that is still valid.
    pub fn old_scram(&self, user: &str, mechanism: ScramMechanism, now: Timestamp) -> Option<&OldCredential> {
        if self.old.is_empty() {
            return None;
        }
        self.old.get(&(user.into(), mechanism)).filter(|old| now < old.until)
    }

    /// The users and mechanisms with an old password, also those whose old password has ended.
    pub fn old(&self) -> &BTreeMap<(Arc<str>, ScramMechanism), OldCredential> {
        &self.old
    }

    /// All delegation tokens, also those that have expired and were not removed yet.
    pub fn tokens(&self) -> &BTreeMap<Arc<str>, Arc<DelegationToken>> {
        &self.tokens
    }

    pub fn validity(&self, used: &UsedCredential, now: Timestamp) -> Validity {
        match used {
            UsedCredential::Password { user, mechanism, credential } => {
                if self.scram(user, *mechanism) == Some(credential) {
                    Validity::Current
                } else if self.old_scram(user, *mechanism, now).is_some_and(|old| old.credential == *credential) {
                    Validity::Old
                } else {
                    Validity::Ended
                }
            }
            UsedCredential::Token(id) => match self.tokens.get(id.as_str()) {
                Some(token) if !token.is_expired(now) => Validity::Current,
                _ => Validity::Ended,
            },
        }
    }

    /// Whether nothing has changed between the two. Compares only pointers.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.users, &other.users)
            && Arc::ptr_eq(&self.old, &other.old)
            && Arc::ptr_eq(&self.tokens, &other.tokens)
    }

    /// Everything as records, for snapshots.
    pub(super) fn to_records(&self) -> impl Iterator<Item = Record> {
        let secret = self.secret.iter().map(secret_record);
        let of_user = |(user, credentials): (&Arc<str>, &Arc<UserCredentials>)| {
            let record = |(mechanism, credential): (&ScramMechanism, &ScramCredential)| {
                scram_record(user, *mechanism, credential.clone())
            };
            credentials.iter().map(record).collect::<Vec<_>>()
        };
        let old = self.old.iter().map(|((user, mechanism), old)| old_scram_record(user, *mechanism, old.clone()));
        let tokens = self.tokens.values().map(|token| token_record(token));
        secret.chain(self.users.iter().flat_map(of_user)).chain(old).chain(tokens)
    }
}

pub(super) fn secret_record(secret: &ClusterSecret) -> Record {
    Record::ClusterSecret(ClusterSecretRecord { key: secret.0.to_vec() })
}

pub(super) fn scram_record(user: &str, mechanism: ScramMechanism, credential: ScramCredential) -> Record {
    let ScramCredential { salt, iterations, stored_key, server_key } = credential;
    let (user, mechanism) = (user.to_owned(), i32::from(mechanism.number()));
    Record::ScramCredential(ScramCredentialRecord { user, mechanism, salt, iterations, stored_key, server_key })
}

pub(super) fn old_scram_record(user: &str, mechanism: ScramMechanism, old: OldCredential) -> Record {
    let OldCredential { credential: ScramCredential { stored_key, server_key, .. }, until } = old;
    let (user, mechanism) = (user.to_owned(), i32::from(mechanism.number()));
    Record::OldScramCredential(OldScramCredentialRecord { user, mechanism, stored_key, server_key, until_ms: until.0 })
}

pub(super) fn token_record(token: &DelegationToken) -> Record {
    Record::DelegationToken(DelegationTokenRecord {
        id: token.id.clone(),
        owner: token.owner.to_string(),
        requester: token.requester.to_string(),
        renewers: token.renewers.iter().map(Principal::to_string).collect(),
        issued_ms: token.issued.0,
        expires_ms: token.expires.0,
        expires_max_ms: token.expires_max.0,
    })
}

fn mechanism(number: i32) -> Result<ScramMechanism, ApplyError> {
    let known = i8::try_from(number).ok().and_then(ScramMechanism::by_number);
    known.ok_or(ApplyError::Malformed("a SCRAM mechanism"))
}

fn principal(text: &str) -> Result<Principal, ApplyError> {
    text.parse().map_err(|_| ApplyError::Malformed("a principal"))
}

impl Image {
    /// The users' credentials and the delegation tokens.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    pub(super) fn apply_secret(&mut self, record: &ClusterSecretRecord) -> Result<(), ApplyError> {
        let key = record.key.as_slice().try_into().map_err(|_| ApplyError::Malformed("the cluster's secret"))?;
        self.credentials.secret = Some(ClusterSecret(key));
        Ok(())
    }

    pub(super) fn apply_scram(&mut self, record: &ScramCredentialRecord) -> Result<(), ApplyError> {
        let mechanism = mechanism(record.mechanism)?;
        let keys = [&record.stored_key, &record.server_key];
        if keys.into_iter().any(|key| key.len() != mechanism.key_bytes()) || record.iterations == 0 {
            return Err(ApplyError::Malformed("a SCRAM credential"));
        }
        let credential = ScramCredential {
            salt: record.salt.clone(),
            iterations: record.iterations,
            stored_key: record.stored_key.clone(),
            server_key: record.server_key.clone(),
        };
        let users = Arc::make_mut(&mut self.credentials.users);
        Arc::make_mut(users.entry(record.user.as_str().into()).or_default()).insert(mechanism, credential);
        self.remove_old_scram(&record.user, mechanism);
        Ok(())
    }

    fn remove_old_scram(&mut self, user: &str, mechanism: ScramMechanism) {
        if !self.credentials.old.is_empty() {
            Arc::make_mut(&mut self.credentials.old).remove(&(user.into(), mechanism));
        }
    }

    pub(super) fn apply_old_scram(&mut self, record: &OldScramCredentialRecord) -> Result<(), ApplyError> {
        let mechanism = mechanism(record.mechanism)?;
        let missing = ApplyError::Malformed("an old password of a user without a present one");
        let (user, of_user) = self.credentials.users.get_key_value(record.user.as_str()).ok_or(missing)?;
        let missing = ApplyError::Malformed("an old password without a present one");
        let ScramCredential { salt, iterations, .. } = of_user.get(&mechanism).ok_or(missing)?.clone();
        let (stored_key, server_key) = (record.stored_key.clone(), record.server_key.clone());
        if [&stored_key, &server_key].into_iter().any(|key| key.len() != mechanism.key_bytes()) {
            return Err(ApplyError::Malformed("the credential of an old password"));
        }
        let credential = ScramCredential { salt, iterations, stored_key, server_key };
        let old = OldCredential { credential, until: Timestamp(record.until_ms) };
        Arc::make_mut(&mut self.credentials.old).insert((user.clone(), mechanism), old);
        Ok(())
    }

    pub(super) fn apply_scram_removal(&mut self, record: &ScramCredentialRemovedRecord) -> Result<(), ApplyError> {
        let mechanism = mechanism(record.mechanism)?;
        let users = Arc::make_mut(&mut self.credentials.users);
        let missing = ApplyError::Malformed("a removed SCRAM credential, which does not exist");
        let Some(user) = users.get_mut(record.user.as_str()) else { return Err(missing) };
        Arc::make_mut(user).remove(&mechanism).ok_or(missing)?;
        if user.is_empty() {
            users.remove(record.user.as_str());
        }
        self.remove_old_scram(&record.user, mechanism);
        Ok(())
    }

    pub(super) fn apply_token(&mut self, record: &DelegationTokenRecord) -> Result<(), ApplyError> {
        let token = DelegationToken {
            id: record.id.clone(),
            owner: principal(&record.owner)?,
            requester: principal(&record.requester)?,
            renewers: record.renewers.iter().map(|renewer| principal(renewer)).collect::<Result<_, _>>()?,
            issued: Timestamp(record.issued_ms),
            expires: Timestamp(record.expires_ms),
            expires_max: Timestamp(record.expires_max_ms),
        };
        Arc::make_mut(&mut self.credentials.tokens).insert(record.id.as_str().into(), Arc::new(token));
        Ok(())
    }

    pub(super) fn apply_token_removal(&mut self, record: &DelegationTokenRemovedRecord) -> Result<(), ApplyError> {
        let removed = Arc::make_mut(&mut self.credentials.tokens).remove(record.id.as_str());
        removed.map(drop).ok_or(ApplyError::Malformed("a removed delegation token, which does not exist"))
    }
}
