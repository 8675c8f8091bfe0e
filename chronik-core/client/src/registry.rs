//! Asks the schema registry through the Kafka listener.

use crate::{Client, ClientError};
use chronik_proto_kafka::api::chronik_operation::ChronikOperationRequest;
use chronik_proto_kafka::{ErrorCode, Request as _};
use chronik_wire::operations::{Route, Schemas};
use chronik_wire::schemas::{Answer, Error, Request, Source, code};
use std::cell::Cell;

impl Client {
    /// Sends a request to any node, and repeats it while the registry is unavailable. The outer error is one of the connection.
    pub fn ask_registry(&mut self, request: &Request) -> Result<Result<Answer, Error>, ClientError> {
        use ClientError::{Broken, Closed, TimedOut};
        const DOING: &str = "asking the schema registry";
        let (operation, unavailable) = (Schemas { request: request.clone(), client: None }, Cell::new(None));
        let answered = self.retry_at(Route::Any, |client, to| {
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
