//! Consumer groups of the new protocol (KIP-848): the coordinator assigns partitions, and the members adopt their assignments with
//! heartbeats. Only partitions that move are revoked; the others are consumed without a pause.
//!
//! - [`heartbeat`]: the requests of members.
//! - [`target`]: the group epoch and the target assignment. [`assignor`]: calculates it.
//! - [`classic`]: members with the classic protocol. [`conversion`]: makes a classic group one of the new protocol, and back.
//! - [`protocol`]: the metadata and assignments of classic members.
//! - [`state`], [`records`]: the subscriptions of a group, and its records.
//!
//! [`super::group_members`] has the epochs and the reconciliation. The group epoch also increases when the preferred assignor changes.

pub mod assignor;
pub mod classic;
pub mod conversion;
pub mod heartbeat;
pub mod protocol;
pub mod records;
pub mod state;
pub mod target;

#[cfg(test)]
pub(super) mod tests;

use self::assignor::Assignor;
use std::time::Duration;

/// The settings of all groups. The metadata has those that can differ between groups.
#[derive(Clone, Debug)]
pub struct Settings {
    pub members_max: usize,
    /// The first one is used if the members prefer none.
    pub assignors: Vec<Assignor>,
    pub migration: Migration,
    /// How often topics are searched for regular expressions if no topic was created.
    pub regex_refresh: Duration,
}

/// Whether groups can have members of both protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Migration {
    /// A member of the new protocol can join a classic group.
    pub upgrades: bool,
    /// A group becomes a classic one when its last member of the new protocol leaves.
    pub downgrades: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            members_max: usize::MAX,
            assignors: Assignor::ALL.to_vec(),
            migration: Migration { upgrades: true, downgrades: true },
            regex_refresh: Duration::from_secs(600),
        }
    }
}
