//! The Kafka wire protocol, without I/O.
//!
//! - [`decode`], [`encode`]: reading from a frame and writing to a list of slices. **Invariant:** every length and count is
//!   checked against the remaining bytes before memory is allocated, and decoding allocates at most a small multiple of the
//!   frame's size.
//! - [`wire`]: the types of fields, and their behaviour in different versions.
//! - [`mod@message`]: the macro that declares a message, and the [`Request`] trait that connects an API's request and response.
//! - [`header`]: the headers of requests and responses.
//! - [`error`]: Kafka's error codes.
//! - [`mod@api`]: one module for each API, and also the data that consumers embed in group requests
//!   ([`api::consumer_protocol`]) and the records of `__consumer_offsets` ([`api::offsets_topic`]).
//!
//! A broker reads a [`RequestHeader`] from a frame, selects the API by its key, reads the body with [`decode_request`], and
//! encodes the response with [`encode_response`]. A client does the reverse. A [`DecodeError`] describes the error in a frame
//! and its position.
//!
//! **Copies.** Decoding copies nothing: strings, byte fields and records are slices of the frame and keep it allocated.
//! Encoding copies small fields and adds larger byte fields by reference ([`encode::SPLICE_BYTES_MIN`]). Tagged fields are
//! encoded separately first, because their size precedes them. [`Message::to_bytes`] and [`Records::to_bytes`] are documented
//! to copy.
//!
//! Messages follow Kafka's schemas (the JSON files in its sources), in the versions that a Kafka 4.4 broker supports.

#![forbid(unsafe_code)]

#[macro_use]
pub mod message;
pub mod api;
pub mod decode;
pub mod encode;
pub mod error;
pub mod header;
mod invalid_text;
pub mod wire;

#[cfg(test)]
mod oracle;

pub use decode::{DecodeError, Decoder};
pub use encode::{Encoder, InFile, Part, Parts, in_memory};
pub use error::ErrorCode;
pub use header::{RequestHeader, decode_request, decode_response, encode_request, encode_response};
pub use message::{Message, Request};
pub use wire::{Records, Secret, Str, Uuid};
