//! The requests of the schema registry, and their answers. The HTTP routes, the commands, the page and the nodes all use them.
//!
//! - [`Request`]: one variant for each route of Confluent's API. [`Answer`], [`Error`]: what the route returns.
//! - [`Source`]: something that answers requests. [`Client`] is one, through the Kafka listener.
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

use crate::operations::{Place, Schemas};
use crate::{Client, ClientError};
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use chronik_proto_kafka::{ErrorCode, Request as _};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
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

impl Client {
    /// Sends a request to any node, and repeats it while the registry is unavailable. The outer error is one of the connection.
    pub fn ask_registry(&mut self, request: &Request) -> Result<Result<Answer, Error>, ClientError> {
        use ClientError::{Broken, Closed, TimedOut};
        const DOING: &str = "asking the schema registry";
        let (operation, unavailable) = (Schemas { request: request.clone(), client: None }, Cell::new(None));
        let answered = self.retry_at(Place::Any, |client, to| {
            unavailable.set(None);
            match client.operate_at(to, &operation, DOING) {
                Ok(Err(why)) if why.is_transient() => {
                    unavailable.set(Some(why));
                    Err(ClientError::not_yet(DOING))
                }
                Err(why @ (Closed { api, .. } | TimedOut { api, .. } | Broken { api, .. }))
                    if request.is_deletion() && api == ChronikOperationRequest::NAME =>
                {
                    let message = format!("{why}. The deletion may have taken effect: check that.");
                    Ok(Err(Error::new(code::OUTCOME_UNKNOWN, message)))
                }
                answer => answer,
            }
        });
        answered.or_else(|why| unavailable.take().map(Err).ok_or(why))
    }
}

impl Source for Client {
    fn ask(&mut self, request: &Request) -> Result<Answer, Error> {
        self.ask_registry(request).unwrap_or_else(|why| {
            let code = match why.code() {
                Some(ErrorCode::UNSUPPORTED_VERSION) => code::OFF,
                _ if why.is_transient() => code::UNAVAILABLE,
                _ => code::INTERNAL,
            };
            Err(Error::new(code, why.to_string()))
        })
    }
}
