//! The connections of the metadata's Raft group, besides sending messages.

pub use chronik_core::raft_transport::RaftNetwork;
