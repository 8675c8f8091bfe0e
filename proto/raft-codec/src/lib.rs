//! The part of the `protobuf` crate's interface that the `raft` crate and `chronik-proto-cluster` use, on top of `prost`.
//!
//! `raft` measures entries and encodes membership changes with it, and nothing else. The real crate (version 2, no longer
//! maintained) would take a tenth of the time of a build, with a code generator that needs it a second time.

#![forbid(unsafe_code)]

use prost::bytes::Bytes;

/// Why bytes are not a message.
pub type ProtobufError = prost::DecodeError;

pub type ProtobufResult<T> = Result<T, ProtobufError>;

/// A message of Protocol Buffers. Every message that `prost` encodes is one.
pub trait Message {
    /// The length of the encoded message in bytes.
    fn compute_size(&self) -> u32;
    fn write_to_bytes(&self) -> ProtobufResult<Vec<u8>>;
    /// Reads fields into this message: repeated fields grow, others are replaced.
    fn merge_from_bytes(&mut self, bytes: &[u8]) -> ProtobufResult<()>;
    /// Decodes a message whose byte fields share these bytes.
    fn parse_from_carllerche_bytes(bytes: &Bytes) -> ProtobufResult<Self>
    where
        Self: Sized;
}

impl<M: prost::Message + Default> Message for M {
    fn compute_size(&self) -> u32 {
        u32::try_from(self.encoded_len()).unwrap_or(u32::MAX)
    }

    fn write_to_bytes(&self) -> ProtobufResult<Vec<u8>> {
        Ok(self.encode_to_vec())
    }

    fn merge_from_bytes(&mut self, bytes: &[u8]) -> ProtobufResult<()> {
        self.merge(bytes)
    }

    fn parse_from_carllerche_bytes(bytes: &Bytes) -> ProtobufResult<Self> {
        Self::decode(bytes.clone())
    }
}
