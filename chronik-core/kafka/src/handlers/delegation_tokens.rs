//! CreateDelegationToken (38), RenewDelegationToken (39), ExpireDelegationToken (40) and DescribeDelegationToken (41): tokens
//! that authenticate their holder as their owner (KIP-48).
//!
//! A change is acknowledged when all active brokers have applied it: then each of them accepts a new token, and none a
//! removed one. The responses have no field for an error message, so the log contains the reason of a refusal.
//!
//! A client needs no right for its own tokens. So these requests are recorded in the audit log here ([`record`]), besides the
//! rights that the authorizer checks.

pub use chronik_proto_kafka::api::create_delegation_token::CreateDelegationTokenRequest;
pub use chronik_proto_kafka::api::describe_delegation_token::DescribeDelegationTokenRequest;
pub use chronik_proto_kafka::api::expire_delegation_token::ExpireDelegationTokenRequest;
pub use chronik_proto_kafka::api::renew_delegation_token::RenewDelegationTokenRequest;

use crate::audited::request_event;
use crate::handler::{Call, Handler, Reply};
use chronik_cluster::sasl::derived;
use chronik_core::metadata::controller::{self, Decision, NewToken, TokenError};
use chronik_core::metadata::{Credentials, Image};
use chronik_core::security::{DelegationToken, Operation, Principal, Resource, USER};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::create_delegation_token::*;
use chronik_proto_kafka::api::describe_delegation_token::*;
use chronik_proto_kafka::api::expire_delegation_token::ExpireDelegationTokenResponse;
use chronik_proto_kafka::api::renew_delegation_token::RenewDelegationTokenResponse;
use chronik_proto_kafka::{ErrorCode, Secret, Str, Uuid};
use chronik_replicas::error_codes::KafkaError;
use chronik_replicas::metadata::ProposeError;
use chronik_runtime::audit::{Kind, Outcome};
use chronik_runtime::identity::AuthenticationMethod;
use std::collections::BTreeSet;

/// The time in responses with an error.
const NO_TIME: i64 = -1;

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
enum TokenRequestError {
    #[error("the client has not authenticated, or has done so with a delegation token")]
    Client,
    #[error("delegation tokens are switched off: set delegation_tokens.enabled on all nodes")]
    Disabled,
    #[error("the client needs the right CREATE_TOKENS on the token's owner")]
    Owner,
    #[error("owners and renewers of tokens have the type {USER}")]
    PrincipalType,
    #[error("{0}")]
    Change(#[from] ProposeError<TokenError>),
}

impl KafkaError for TokenRequestError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Client => ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
            Self::Disabled => ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED,
            Self::Owner => ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED,
            Self::PrincipalType => ErrorCode::INVALID_PRINCIPAL_TYPE,
            Self::Change(why) => why.code(),
        }
    }
}

/// Records a decision in the audit log. `id` is the token that it concerns.
fn record(call: &Call, id: Option<&str>, refused: Option<&TokenRequestError>) {
    let outcome = Outcome::of(refused.is_none());
    if call.broker.security.audit.wants(Kind::Other, outcome) {
        let resource = id.map(|id| Resource::DelegationToken(id).type_and_name());
        let reason = refused.map(|why| why.to_string().into());
        call.broker.security.audit.record(request_event(&call.context, resource, outcome, reason));
    }
}

/// Records and logs the reason of a refusal, and returns its code.
fn refuse(call: &Call, why: &TokenRequestError) -> i16 {
    // The authorizer has recorded a missing right.
    if !matches!(why, TokenRequestError::Owner) {
        record(call, None, Some(why));
    }
    let principal = &call.context.identity.principal;
    tracing::info!(%principal, "refused a request for delegation tokens: {why}");
    why.code().0
}

/// Otherwise the holder of a token could extend its own rights forever.
fn check_client(call: &Call) -> Result<(), TokenRequestError> {
    use AuthenticationMethod as By;
    match call.context.identity.method {
        By::Certificate | By::Plain | By::Scram | By::OAuthBearer | By::Gssapi => Ok(()),
        By::None | By::DelegationToken | By::Token | By::Node | By::Signature => Err(TokenRequestError::Client),
    }
}

fn check_enabled(call: &Call) -> Result<(), TokenRequestError> {
    if call.broker.config.delegation_tokens.enabled { Ok(()) } else { Err(TokenRequestError::Disabled) }
}

fn lifetimes(call: &Call) -> controller::TokenLifetimes {
    let settings = &call.broker.config.delegation_tokens;
    controller::TokenLifetimes { max: settings.max_lifetime_ms.duration(), renewal: settings.expiry_time_ms.duration() }
}

/// What proves that a client has the token with this id. Clients call it HMAC.
fn hmac(credentials: &Credentials, id: &str) -> Secret {
    let id: Option<Uuid> = id.parse().ok();
    // Where there are tokens, there is a secret, and their ids are valid.
    let proof = credentials.secret().zip(id).map(|(secret, id)| derived::token_proof(secret, id));
    Secret(proof.map(|proof| proof.to_vec().into()).unwrap_or_default())
}

/// Type and name of a principal.
fn parts(principal: &Principal) -> (Str, Str) {
    ((&*principal.kind).into(), (&*principal.name).into())
}

impl Handler for CreateDelegationTokenRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<CreateDelegationTokenResponse> {
        Reply::exclusive(async move {
            let requester = call.context.identity.principal.clone();
            let owner = match &self.owner_principal_name {
                Some(name) if !name.is_empty() => {
                    let kind = self.owner_principal_type.as_deref().unwrap_or_default();
                    Principal { kind: kind.into(), name: (&**name).into() }
                }
                _ => requester.clone(),
            };
            let (principal_type, principal_name) = parts(&owner);
            let (token_requester_principal_type, token_requester_principal_name) = parts(&requester);
            let response = CreateDelegationTokenResponse {
                principal_type,
                principal_name,
                token_requester_principal_type,
                token_requester_principal_name,
                ..Default::default()
            };
            match create(&call, owner, requester, &self).await {
                Ok(token) => CreateDelegationTokenResponse {
                    issue_timestamp_ms: token.issued.0,
                    expiry_timestamp_ms: token.expires.0,
                    max_timestamp_ms: token.expires_max.0,
                    hmac: hmac(call.broker.metadata.image().credentials(), &token.id),
                    token_id: token.id.into(),
                    ..response
                },
                Err(why) => CreateDelegationTokenResponse {
                    error_code: refuse(&call, &why),
                    issue_timestamp_ms: NO_TIME,
                    expiry_timestamp_ms: NO_TIME,
                    max_timestamp_ms: NO_TIME,
                    ..response
                },
            }
        })
    }
}

async fn create(
    call: &Call,
    owner: Principal,
    requester: Principal,
    request: &CreateDelegationTokenRequest,
) -> Result<DelegationToken, TokenRequestError> {
    check_client(call)?;
    if owner != requester && !call.allows(Operation::CreateTokens, Resource::User(&owner.to_string())) {
        return Err(TokenRequestError::Owner);
    }
    let renewers = &request.renewers;
    if &*owner.kind != USER || renewers.iter().any(|renewer| &*renewer.principal_type != USER) {
        return Err(TokenRequestError::PrincipalType);
    }
    check_enabled(call)?;
    let runtime = &call.broker.runtime;
    let mut id = runtime.identity();
    // Ids begin with a letter, since tools take a hyphen for an option.
    id[0] &= 0x7f;
    let wanted = NewToken {
        id: Uuid(id).to_string(),
        owner,
        requester,
        renewers: renewers.iter().map(|renewer| Principal::user(&renewer.principal_name)).collect(),
        lifetime_max_ms: request.max_lifetime_ms,
    };
    let (now, lifetimes, secret) = (runtime.wall(), lifetimes(call), runtime.cluster_secret());
    let decide = move |image: &Image| controller::create_token(image, now, lifetimes, secret, wanted);
    let created = call.broker.metadata.propose(decide).await;
    if let Ok(token) = &created {
        record(call, Some(&token.id), None);
    }
    Ok(call.broker.applied_by_all(created).await?)
}

/// Changes the token that the client has proved to have. Returns its new time of expiry.
async fn change(
    call: &Call,
    hmac: &Secret,
    decide: impl FnOnce(&Image, Timestamp, &str, &Principal) -> Result<Decision<Timestamp>, TokenError> + Send + 'static,
) -> Result<Timestamp, TokenRequestError> {
    check_client(call)?;
    check_enabled(call)?;
    let image = call.broker.metadata.image();
    let proved = image.credentials().secret().and_then(|secret| derived::token_of_proof(secret, hmac));
    let id = proved.ok_or(ProposeError::Refused(TokenError::NotFound))?.to_string();
    let (now, by) = (call.broker.runtime.wall(), call.context.identity.principal.clone());
    let asked = id.clone();
    let changed = call.broker.metadata.propose(move |image| decide(image, now, &asked, &by)).await;
    if changed.is_ok() {
        record(call, Some(&id), None);
    }
    Ok(call.broker.applied_by_all(changed).await?)
}

impl Handler for RenewDelegationTokenRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<RenewDelegationTokenResponse> {
        Reply::exclusive(async move {
            let (lifetimes, period_ms) = (lifetimes(&call), self.renew_period_ms);
            let renewed = change(&call, &self.hmac, move |image, now, id, by| {
                controller::renew_token(image, now, lifetimes, id, by, period_ms)
            });
            respond(&call, renewed.await)
        })
    }
}

impl Handler for ExpireDelegationTokenRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<ExpireDelegationTokenResponse> {
        Reply::exclusive(async move {
            let period_ms = self.expiry_time_period_ms;
            let expired = change(&call, &self.hmac, move |image, now, id, by| {
                controller::expire_token(image, now, id, by, period_ms)
            });
            respond(&call, expired.await)
        })
    }
}

/// The error code and the new time of expiry.
fn respond(call: &Call, changed: Result<Timestamp, TokenRequestError>) -> RenewDelegationTokenResponse {
    let (error_code, expiry_timestamp_ms) = match changed {
        Ok(expires) => (ErrorCode::NONE.0, expires.0),
        Err(why) => (refuse(call, &why), NO_TIME),
    };
    RenewDelegationTokenResponse { error_code, expiry_timestamp_ms, ..Default::default() }
}

impl Handler for DescribeDelegationTokenRequest {
    fn handle(self, call: Call) -> Reply<DescribeDelegationTokenResponse> {
        if let Err(why) = check_client(&call).and_then(|()| check_enabled(&call)) {
            let error_code = refuse(&call, &why);
            return Reply::Now(DescribeDelegationTokenResponse { error_code, ..Default::default() });
        }
        record(&call, None, None);
        let runtime = call.broker.runtime.clone();
        // Each token needs a keyed hash, and there may be many.
        Reply::in_order(async move {
            let tokens = runtime.blocking(move || describe(&call, self.owners)).await;
            DescribeDelegationTokenResponse { tokens, ..Default::default() }
        })
    }
}

/// The tokens that concern the client, or that it has the right to describe. With `owners`, only tokens that concern them.
fn describe(call: &Call, owners: Option<Vec<DescribeDelegationTokenOwner>>) -> Vec<DescribedDelegationToken> {
    let principal = |asked: DescribeDelegationTokenOwner| Principal {
        kind: (&*asked.principal_type).into(),
        name: (&*asked.principal_name).into(),
    };
    let owners: Option<BTreeSet<Principal>> = owners.map(|owners| owners.into_iter().map(principal).collect());
    let is_wanted = |token: &DelegationToken| {
        owners.as_ref().is_none_or(|owners| token.principals().any(|principal| owners.contains(principal)))
    };
    let is_shown = |token: &DelegationToken| {
        token.principals().any(|principal| *principal == call.context.identity.principal)
            || call.shows(Operation::Describe, Resource::DelegationToken(&token.id))
            || call.shows(Operation::DescribeTokens, Resource::User(&token.owner.to_string()))
    };
    let image = call.broker.metadata.image();
    let tokens = image.credentials().tokens().values().filter(|token| is_wanted(token) && is_shown(token));
    tokens.map(|token| described(image.credentials(), token)).collect()
}

fn described(credentials: &Credentials, token: &DelegationToken) -> DescribedDelegationToken {
    let (principal_type, principal_name) = parts(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) = parts(&token.requester);
    let renewer = |renewer: &Principal| {
        let (principal_type, principal_name) = parts(renewer);
        DescribedDelegationTokenRenewer { principal_type, principal_name }
    };
    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issued.0,
        expiry_timestamp: token.expires.0,
        max_timestamp: token.expires_max.0,
        token_id: (&*token.id).into(),
        hmac: hmac(credentials, &token.id),
        renewers: token.renewers.iter().map(renewer).collect(),
    }
}
