//! What the nodes of a plane tell each other about transports. Unknown fields of
//! these messages are ignored.

use prost::Message;

/// Sent at the start of a session, and after each change.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Announcement {
    /// The transports that the sender accepts.
    #[prost(string, repeated, tag = "1")]
    pub accepts: Vec<String>,
    #[prost(bool, tag = "2")]
    pub has_certificate: bool,
    /// One for each session of the sender.
    #[prost(message, repeated, tag = "3")]
    pub links: Vec<LinkState>,
    /// The transport in the sender's configuration file.
    #[prost(string, tag = "4")]
    pub in_file: String,
}

/// A link between two nodes. The node with the lower id changes it, so only that one knows all fields.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LinkState {
    #[prost(int32, tag = "1")]
    pub lower: i32,
    #[prost(int32, tag = "2")]
    pub higher: i32,
    #[prost(string, tag = "3")]
    pub transport: String,
    #[prost(bool, tag = "4")]
    pub is_encrypted: bool,
    /// The transport that it should use.
    #[prost(string, tag = "5")]
    pub wanted: String,
    /// Why it cannot use that transport, or TLS; empty if nothing is known against it.
    #[prost(string, tag = "6")]
    pub why: String,
    /// It waits for its turn to change, or has just changed.
    #[prost(bool, tag = "7")]
    pub is_changing: bool,
    /// The transports in the configuration files of the two nodes; empty if unknown.
    #[prost(string, tag = "8")]
    pub in_file_of_lower: String,
    #[prost(string, tag = "9")]
    pub in_file_of_higher: String,
}

/// The answer to a check.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Checked {
    #[prost(message, repeated, tag = "1")]
    pub probes: Vec<Probed>,
}

/// The result of testing one transport in one direction.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Probed {
    #[prost(int32, tag = "1")]
    pub from: i32,
    #[prost(int32, tag = "2")]
    pub to: i32,
    #[prost(string, tag = "3")]
    pub transport: String,
    /// Empty if the transport works.
    #[prost(string, tag = "4")]
    pub failure: String,
    #[prost(uint64, tag = "5")]
    pub round_trip_us: u64,
    /// The MTU of the path, as the sender's operating system knows it; 0 if it is unknown.
    #[prost(uint32, tag = "6")]
    pub mtu_bytes: u32,
}
