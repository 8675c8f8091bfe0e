//! DescribeDelegationToken (key 41). Lists delegation tokens.

use super::create_delegation_token::CreatableRenewers;
use crate::wire::{Secret, Str};

message! {
    pub struct DescribeDelegationTokenRequest flexible 2;
    owners: Option<Vec<DescribeDelegationTokenOwner>> [since(0).null(0)];
}

pub type DescribeDelegationTokenOwner = CreatableRenewers;

message! {
    pub struct DescribeDelegationTokenResponse flexible 2;
    error_code: i16 [since(0)];
    tokens: Vec<DescribedDelegationToken> [since(0)];
    throttle_time_ms: i32 [since(0)];
}

message! {
    pub struct DescribedDelegationToken flexible 2;
    principal_type: Str [since(0)];
    principal_name: Str [since(0)];
    token_requester_principal_type: Str [since(3)];
    token_requester_principal_name: Str [since(3)];
    issue_timestamp: i64 [since(0)];
    expiry_timestamp: i64 [since(0)];
    max_timestamp: i64 [since(0)];
    token_id: Str [since(0)];
    hmac: Secret [since(0)];
    renewers: Vec<DescribedDelegationTokenRenewer> [since(0)];
}

pub type DescribedDelegationTokenRenewer = CreatableRenewers;

api!(DescribeDelegationTokenRequest => DescribeDelegationTokenResponse, key 41, versions 1..=3);
