//! Delegation tokens (KIP-48): creates, renews and expires them.

use super::Decision;
use crate::metadata::credentials::{ClusterSecret, secret_record, token_record};
use crate::metadata::image::Image;
use crate::metadata::records::{DelegationTokenRemovedRecord, Record};
use crate::security::{DelegationToken, NotAPrincipal, Principal};
use crate::time::Timestamp;
use std::time::Duration;

/// The maximum number of tokens in a cluster. Each needs about 300 bytes of memory on every node.
pub const TOKENS_MAX: usize = 100_000;
/// The maximum number of tokens of one owner, so that one cannot exhaust [`TOKENS_MAX`].
pub const TOKENS_PER_OWNER_MAX: usize = 10_000;
/// The maximum number of renewers of a token.
pub const RENEWERS_MAX: usize = 100;
/// The maximum size of the names of a token's owner, requester and renewers, so that tokens cannot exhaust the memory.
pub const NAMES_BYTES_MAX: usize = 4_096;
/// Tokens that are removed in one change.
const REMOVED_PER_ROUND: usize = 1_000;

/// How long tokens are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenLifetimes {
    /// A token cannot be renewed beyond this time after its creation.
    pub max: Duration,
    /// A token is valid for this time after its creation and after each renewal.
    pub renewal: Duration,
}

/// A requested token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewToken {
    /// Random.
    pub id: String,
    pub owner: Principal,
    pub requester: Principal,
    pub renewers: Vec<Principal>,
    /// A shorter lifetime than [`TokenLifetimes::max`], if positive.
    pub lifetime_max_ms: i64,
}

/// Why a request for a token is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("there are {TOKENS_MAX} tokens, or {TOKENS_PER_OWNER_MAX} of this owner")]
    TooMany,
    #[error("a token has at most {RENEWERS_MAX} renewers")]
    TooManyRenewers,
    #[error("the names of a token's owner, requester and renewers have at most {NAMES_BYTES_MAX} bytes together")]
    LongNames,
    #[error("{0}")]
    Name(#[from] NotAPrincipal),
    #[error("the token does not exist")]
    NotFound,
    #[error("the token has expired")]
    Expired,
    #[error("only the owner and the renewers of a token may change it")]
    NotOwner,
}

pub(super) fn after(now: Timestamp, span: Duration) -> Timestamp {
    Timestamp(now.0.saturating_add(i64::try_from(span.as_millis()).unwrap_or(i64::MAX)))
}

/// The shorter of both. Requests ask for the default with zero or a negative number.
fn at_most(default: Duration, asked_ms: i64) -> Duration {
    match u64::try_from(asked_ms) {
        Ok(asked @ 1..) => default.min(Duration::from_millis(asked)),
        _ => default,
    }
}

/// Creates a token. `new_secret` becomes the cluster's secret if it has none yet.
pub fn create_token(
    image: &Image,
    now: Timestamp,
    lifetimes: TokenLifetimes,
    new_secret: ClusterSecret,
    wanted: NewToken,
) -> Result<Decision<DelegationToken>, TokenError> {
    let NewToken { id, owner, requester, renewers, lifetime_max_ms } = wanted;
    if renewers.len() > RENEWERS_MAX {
        return Err(TokenError::TooManyRenewers);
    }
    let mut names_bytes = 0;
    for principal in [&owner, &requester].into_iter().chain(&renewers) {
        let name = principal.to_string();
        names_bytes += name.len();
        // Nodes read it from the record again.
        name.parse::<Principal>()?;
    }
    if names_bytes > NAMES_BYTES_MAX {
        return Err(TokenError::LongNames);
    }
    let tokens = image.credentials().tokens();
    let of_owner = || tokens.values().filter(|token| token.owner == owner).count();
    if tokens.len() >= TOKENS_MAX || of_owner() >= TOKENS_PER_OWNER_MAX {
        return Err(TokenError::TooMany);
    }
    let expires_max = after(now, at_most(lifetimes.max, lifetime_max_ms));
    let expires = expires_max.min(after(now, lifetimes.renewal));
    let token = DelegationToken { id, owner, requester, renewers, issued: now, expires, expires_max };
    let secret = image.credentials().secret().is_none().then(|| secret_record(&new_secret));
    Ok(Decision::new(secret.into_iter().chain([token_record(&token)]).collect(), token))
}

fn existing<'a>(image: &'a Image, id: &str) -> Result<&'a DelegationToken, TokenError> {
    image.credentials().tokens().get(id).map(|token| &**token).ok_or(TokenError::NotFound)
}

fn check_owner(token: &DelegationToken, by: &Principal) -> Result<(), TokenError> {
    if token.is_owner_or_renewer(by) { Ok(()) } else { Err(TokenError::NotOwner) }
}

/// Lets a token expire at this time, or as late as possible.
fn expire_at(token: &DelegationToken, at: Timestamp) -> Decision<Timestamp> {
    let expires = token.expires_max.min(at);
    Decision::new(vec![token_record(&DelegationToken { expires, ..token.clone() })], expires)
}

/// Renews a token for `period_ms`, or for the default if that is shorter or the period is not positive. Replies with
/// the new time of expiry.
pub fn renew_token(
    image: &Image,
    now: Timestamp,
    lifetimes: TokenLifetimes,
    id: &str,
    by: &Principal,
    period_ms: i64,
) -> Result<Decision<Timestamp>, TokenError> {
    let token = existing(image, id)?;
    if token.is_expired(now) {
        return Err(TokenError::Expired);
    }
    check_owner(token, by)?;
    Ok(expire_at(token, after(now, at_most(lifetimes.renewal, period_ms))))
}

/// Lets a token expire after `period_ms`, or removes it at once if that is negative. Replies with the new time of
/// expiry.
pub fn expire_token(
    image: &Image,
    now: Timestamp,
    id: &str,
    by: &Principal,
    period_ms: i64,
) -> Result<Decision<Timestamp>, TokenError> {
    let token = existing(image, id)?;
    check_owner(token, by)?;
    match u64::try_from(period_ms) {
        Err(_) => Ok(Decision::new(vec![removal(&token.id)], now)),
        Ok(_) if token.is_expired(now) => Err(TokenError::Expired),
        Ok(period) => Ok(expire_at(token, after(now, Duration::from_millis(period)))),
    }
}

/// Removes expired tokens. Replies with their number; if it is not zero, there may be more.
pub fn remove_expired_tokens(image: &Image, now: Timestamp) -> Decision<usize> {
    let expired = image.credentials().tokens().values().filter(|token| token.is_expired(now));
    let records: Vec<Record> = expired.take(REMOVED_PER_ROUND).map(|token| removal(&token.id)).collect();
    let count = records.len();
    Decision::new(records, count)
}

pub(super) fn removal(id: &str) -> Record {
    Record::DelegationTokenRemoved(DelegationTokenRemovedRecord { id: id.to_owned() })
}
