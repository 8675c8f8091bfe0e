//! The protocol between chronik's nodes, in Protocol Buffers.
//!
//! - [`frames`]: the kinds of frames.
//! - [`greeting`]: the handshake of a lane.
//! - [`raft`]: Raft messages, compatible on the wire with those of the `raft` crate.
//! - [`transports`]: which transports nodes accept and use.
//!
//! The messages are declared with derive macros and not in `.proto` files, because only chronik's own releases exchange
//! them. A tag is never reused for another field.

#![forbid(unsafe_code)]

pub mod frames;
pub mod greeting;
pub mod raft;
pub mod transports;
