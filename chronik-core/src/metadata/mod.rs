//! The cluster's metadata: brokers, topics, partitions, configurations and features.
//!
//! The controller decides a change based on an immutable [`image::Image`] ([`controller`]). The change is written as
//! [`records`] and takes effect only when they are applied ([`apply`]). Normal operation and recovery both use this
//! path. These modules do not depend on what stores the records: the log of a single node, or Raft ([`raft`]).
//!
//! **Invariants.** The same records in the same order produce the same image on every node. Leader epochs never
//! decrease for a topic id. Unknown records are refused, never skipped, because a broker without one of the changes
//! would have wrong metadata from then on.

pub mod access;
pub mod apply;
pub mod backup;
pub mod broker_config;
pub mod client_quotas;
pub mod cluster_space;
pub mod config_advice;
pub mod config_roles;
pub mod controller;
pub mod cordons;
pub mod credentials;
pub mod dead_letters;
pub mod demotion_reasons;
pub mod describe_config;
pub mod dynamic_broker_config;
pub mod engines;
pub mod features;
pub mod group_config;
pub mod guards;
pub mod health;
pub mod history;
pub mod image;
pub mod in_sync_changes;
pub mod leader_racks;
pub mod log_comparison;
pub mod log_identity;
pub mod migration;
pub mod mirror;
pub mod moves;
pub mod ownership;
pub mod raft;
pub mod rebalancing;
pub mod records;
pub mod remote;
pub mod replication_defaults;
pub mod requests;
pub mod schema_ids;
pub mod second_engine;
pub mod sessions;
pub mod snapshot;
pub mod starts;
pub mod survivor;
pub mod topic_config;
mod topics;
pub mod transport_rules;
pub mod undo;
pub mod unsupported;

#[cfg(test)]
pub(crate) mod cluster_tests;
#[cfg(test)]
mod controller_tests;
#[cfg(test)]
mod entry_tests;

pub use access::Access;
pub use apply::{ApplyError, Change, Delta, Entry, Stale};
pub use credentials::{ClusterSecret, Credentials, OldCredential};
pub use engines::{EngineTraits, StorageEngines};
pub use image::{Broker, ClusterDefaults, ConfigResource, Image, Listener, Partition, Position, Topic};
pub use records::{Facts, Record};
pub use topic_config::TopicConfig;
