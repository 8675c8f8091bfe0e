//! The protocol between chronik's nodes, in Protocol Buffers.
//!
//! - `calls`: Kafka requests for callers.
//! - [`frames`]: the kinds of frames.
//! - [`greeting`]: the handshake of a lane.
//! - [`raft`]: Raft messages, compatible on the wire with those of the `raft` crate.
//! - [`transports`]: which transports nodes accept and use.
//!
//! The messages are declared with derive macros, so the build needs no generator. The `.proto` files of this package describe
//! them, and its README describes the frames. A tag is never reused for another field.

#![forbid(unsafe_code)]

pub mod calls;
pub mod frames;
pub mod greeting;
pub mod raft;
pub mod transports;
