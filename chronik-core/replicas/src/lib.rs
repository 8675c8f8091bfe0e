//! The data of one node: its logs, the replicas in them, and its copy of the metadata.
//!
//! It runs the partitions' state machines of `chronik-core`, and carries out their effects. It knows no Kafka request, no
//! coordinator and no controller. Begin at [`partitions::PartitionTable`].
//!
//! - [`engines`]: the storage engines by name, their disks, and the logs in them. Logs are opened and deleted here.
//! - [`metadata`]: the metadata log, and the image that it builds.
//! - [`partitions`]: the replicas on this node. Acknowledgements wait here.
//! - [`error_codes`]: Kafka's error codes for the errors of these.
//!
//! Large functions that other crates await return a boxed future. The body of an `async fn` would be compiled again in each of
//! these crates, with that crate's optimisation.

pub mod engines;
pub mod error_codes;
pub mod metadata;
pub mod partitions;
