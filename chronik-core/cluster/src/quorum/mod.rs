//! A node of a cluster: the metadata's Raft group, and requests to the controller.
//!
//! - [`node`]: runs the Raft group, and the controller on its leader. [`network`]: the connections that it needs.
//! - [`opening`]: opens the node. [`bootstrap`]: creates or joins a cluster at a node's first start.
//! - [`growth`]: turns the metadata of a single broker into that of a cluster. [`recovery`]: continues alone after the
//!   loss of the majority.
//! - [`disk`], [`proposal_batch`]: the storage of the Raft log, and the proposals of one entry.
//! - [`publisher`]: passes metadata changes from the Raft thread to their listeners.
//! - [`controller_client`]: sends requests to the controller; [`heartbeat`]: registration and heartbeats;
//!   [`alter_partition`]: changes of in-sync sets; [`log_ends`]: answers for elections that compare logs.
//! - [`lost_nodes`]: the nodes to which this one has no session.
//! - [`demotion_reasons`]: why this broker should not lead partitions. [`large_packets`]: finds one such reason.
//! - [`release`]: refuses writes and clients while other nodes may lead in place of this one.
//! - [`load`]: the sizes and the traffic of this broker's replicas. [`balancing`]: collects them, and starts rebalances.
//! - [`forward`]: forwards clients' requests to the controller.
//! - [`topic_creator`]: creates topics on behalf of the broker. [`producer_ids`]: ids for idempotent producers, from durably
//!   reserved blocks. A single broker does both without a controller.

pub mod alter_partition;
pub mod balancing;
pub mod bootstrap;
pub mod controller_client;
pub mod demotion_reasons;
pub mod disk;
pub mod forward;
pub mod growth;
pub mod heartbeat;
pub mod large_packets;
pub mod load;
pub mod log_ends;
pub mod lost_nodes;
pub mod network;
pub mod node;
pub mod opening;
pub mod producer_ids;
mod proposal_batch;
pub mod publisher;
pub mod recovery;
pub mod release;
pub mod topic_creator;

pub use producer_ids::{NoProducerId, ProducerIds};
pub use topic_creator::TopicCreator;
