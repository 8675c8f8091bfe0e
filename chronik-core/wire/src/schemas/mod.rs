//! The requests of the schema registry, and their answers. The HTTP routes, the commands, the page and the nodes all use them.
//!
//! - [`Request`]: one variant for each route of Confluent's API. [`Answer`], [`Error`]: what the route returns.
//! - [`Source`]: something that answers requests. The Kafka client is one.
//! - [`decoder`]: loads schemas from a source, and decodes records with them.

mod answer;
mod body;
pub mod decoder;
pub mod encoder;
mod error;
mod request;
mod rules;

pub use answer::{
    Answer, Config, Metadata, Mode, Reference, Resolved, RuleSet, Schema, SubjectVersion, Verdict, optional_integer,
};
pub use chronik_core::schemas::subject;
pub use error::{Error, code};
pub use request::{Deleted, LATEST, Page, Request, parse_version};
pub use rules::check_rules;

use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The answer to `GET /schemas/types`.
pub const TYPES: [&str; 3] = ["JSON", "PROTOBUF", "AVRO"];

/// A registry.
pub trait Source {
    fn ask(&mut self, request: &Request) -> Result<Answer, Error>;
}

/// The client of a request that a node passes on to the registry's leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Forwarded {
    /// The kind and the name.
    pub principal: (String, String),
    /// How the client has logged in.
    pub method: String,
    pub peer: SocketAddr,
    pub listener: String,
    pub client_id: Option<String>,
    /// Whether the node that passes it on has `registry.listen`.
    pub is_enabled: bool,
    /// How many of the references in a [`Resolved`] that node has received already.
    pub references_from: usize,
}
