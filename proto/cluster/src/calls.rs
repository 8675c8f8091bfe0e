//! Kafka requests that a node sends to another one for a caller, such as a client of HTTP.

use bytes::Bytes;
use prost::Message;

/// The beginning of [`crate::frames::CALL`]: the caller, as the sender has authenticated it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Caller {
    /// Like `User:alice`.
    #[prost(string, tag = "1")]
    pub principal: String,
    /// The name of the authentication method.
    #[prost(string, tag = "2")]
    pub method: String,
    /// The caller's address and port.
    #[prost(string, tag = "3")]
    pub peer: String,
    /// The listener that the audit log names.
    #[prost(string, tag = "4")]
    pub listener: String,
    /// The Kafka listener whose addresses the response has.
    #[prost(string, tag = "5")]
    pub kafka_listener: String,
}

impl Caller {
    /// The message after its length. The Kafka request follows it, so that records are not copied.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_length_delimited_to_vec().into()
    }

    /// Takes the message from the beginning of a body. `None` if it is invalid.
    pub fn split_from(body: &mut Bytes) -> Option<Self> {
        Self::decode_length_delimited(body).ok()
    }
}

/// The first byte of [`crate::frames::CALLED`]. The Kafka response follows.
pub const ANSWERED: u8 = 0;
/// The node serves no clients now. The request had no effect.
pub const NOT_SERVING: u8 = 1;
/// The node has no memory for the request, or for the response of a fetch. The request had no effect.
pub const BUSY: u8 = 2;
/// The request is invalid and had no effect. The reason follows in UTF-8.
pub const REFUSED: u8 = 3;
/// There is no response, and the request may have had an effect.
pub const LOST: u8 = 4;
