//! ExpireDelegationToken (key 40). Lets a delegation token expire earlier, or at once.

use crate::wire::Secret;

message! {
    pub struct ExpireDelegationTokenRequest flexible 2;
    hmac: Secret [since(0)];
    expiry_time_period_ms: i64 [since(0)];
}

pub type ExpireDelegationTokenResponse = super::renew_delegation_token::RenewDelegationTokenResponse;

api!(ExpireDelegationTokenRequest => ExpireDelegationTokenResponse, key 40, versions 1..=2);
