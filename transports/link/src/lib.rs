//! The parts of the connections between nodes that do not depend on the transport.
//!
//! - [`link`]: the trait that transports implement: lanes that carry frames. `tcp`, `grpc` and `quic` are separate crates.
//! - [`pieces`]: frames over transports that deliver bytes in parts of arbitrary length.
//! - [`tcp`]: dials TCP connections and sets their options. [`port`]: a TCP port that several transports share.
//! - [`addresses`]: dials a name that has several addresses.
//! - [`route`]: the MTU of the path to a peer. [`path`]: the round trip, window and losses of a connection.
//! - [`tls`]: certificates, and the node that a certificate belongs to.
//! - [`handshake`]: identifies the nodes and checks that they may connect.
//! - [`session`]: all lanes between two nodes, with time-outs and round-trip times.
//! - `running_time`: time limits that do not count a pause of this process.
//! - [`in_place`]: runs the tasks that send on the thread that has woken them.
//! - [`hub`]: the sessions of a plane: dials peers, accepts them, and changes the transports of links.
//! - [`raft`], [`replication`]: the Raft messages and the replication messages, over sessions.
//!
//! Everything else is shared, so a comparison of transports measures only their differences.

#![deny(unsafe_code)]

pub mod addresses;
pub mod commit;
pub mod handshake;
pub mod hub;
pub mod in_place;
pub mod lane;
pub mod link;
pub mod path;
pub mod pieces;
mod platform;
pub mod port;
pub mod raft;
pub mod replication;
pub mod route;
mod running_time;
pub mod session;
pub mod tcp;
pub mod tls;

pub use link::{
    Congestion, Endpoint, Frame, Head, Incoming, Lane, LaneClass, LaneReceiver, LaneSender, Link, LinkError,
};

/// Each change under these locks is complete before anything can panic.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
