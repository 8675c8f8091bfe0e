//! The configuration of delegation tokens.

use super::setting::{I64_MAX, section};
use super::units::Millis;

section! {
    /// Delegation tokens: clients that have authenticated give them to others, which then log in for them with SCRAM
    /// (KIP-48).
    pub struct DelegationTokens {
        /// Whether clients may create tokens and log in with them. The same on every node.
        enabled: bool = false;
        /// How long a token can be renewed after its creation. Kafka's default.
        max_lifetime_ms: Millis = Millis::hours(168), 1_000..=I64_MAX;
        /// How long a token is valid after its creation and after each renewal. Kafka's default.
        expiry_time_ms: Millis = Millis::hours(24), 1_000..=I64_MAX;
        /// How often expired tokens are removed. They are refused immediately. Kafka's default.
        expiry_check_interval_ms: Millis = Millis::hours(1), 1_000..=I64_MAX;
    }
}
