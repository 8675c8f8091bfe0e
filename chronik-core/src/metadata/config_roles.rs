//! What a configuration is for. That decides whether it is listed, replaced and restored.

use super::backup::{LAST_BACKUP, SHARES_LOST};
use super::cordons::KNOWN_DISKS;
use super::moves::{DEPARTED, MOVE_RATE_NEEDED};
use super::rebalancing::DONE;
use super::schema_ids::SKIPPED;
use super::{dynamic_broker_config, topic_config};

/// What a configuration is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// As in Kafka: AlterConfigs removes it unless the request has it. A restored broker has it.
    Setting,
    /// A setting that AlterConfigs keeps, since the tools that replace the others may not know it.
    KeptSetting,
    /// A setting that names replicas, disks or the way between replicas, so a restored broker does not have it.
    ReplicaSetting,
    /// Which nodes, links or storage engines the cluster should use. AlterConfigs keeps it. A restored broker does not have it.
    Goal,
    /// The state of an operation. It is treated like a goal, but only listed for a client that names it.
    Private,
}

impl Role {
    /// The role of a configuration of topics, groups or brokers.
    pub fn of(name: &str) -> Self {
        // Only the controller sets these, so no table has them.
        if [MOVE_RATE_NEEDED, DEPARTED, LAST_BACKUP, SHARES_LOST, SKIPPED, KNOWN_DISKS].contains(&name)
            || name.starts_with(DONE)
        {
            return Self::Private;
        }
        let of_topics = topic_config::definition(name).map(|def| def.role);
        of_topics.or_else(|| Some(dynamic_broker_config::definition(name)?.role)).unwrap_or(Self::Setting)
    }

    /// Whether it stays when AlterConfigs replaces all configurations of its resource.
    pub fn is_kept(self) -> bool {
        matches!(self, Self::KeptSetting | Self::Goal | Self::Private)
    }

    /// Whether a broker that is restored from a backup gets it.
    pub fn is_restored(self) -> bool {
        matches!(self, Self::Setting | Self::KeptSetting)
    }
}
