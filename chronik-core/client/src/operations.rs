//! Sends the [operations](chronik_wire::operations) for which Kafka has no API.

use crate::{Client, ClientError, To};
use chronik_core::metadata::features::OPERATIONS;
use chronik_wire::operations::{Operation, Route, unsupported};

impl Client {
    /// Repeats `attempt` with the node for this route, as [`Client::retry_anywhere`] does.
    pub fn retry_at<T>(
        &mut self,
        route: Route,
        attempt: impl Fn(&mut Self, To) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.retry_anywhere(|client| {
            let to = if route == Route::Controller { client.controller()? } else { To::Any };
            attempt(client, to)
        })
    }

    /// Whether the release of a broker has this feature.
    pub fn supports_feature(&mut self, to: To, name: &str) -> Result<bool, ClientError> {
        let versions = self.ask(to, &crate::connection::versions_request())?;
        Ok(versions.supported_features.iter().any(|feature| *feature.name == *name))
    }

    /// Runs an operation on the controller or on any node. Tries for the time-out, because nodes may change or stop.
    pub fn operate<O: Operation>(&mut self, request: &O, doing: &str) -> Result<O::Report, ClientError> {
        self.retry_at(O::ROUTE, |client, to| client.operate_at(to, request, doing))
    }

    /// Sends an operation to a node, once. Fails with `UNSUPPORTED_VERSION` if the node lacks it.
    pub fn operate_at<O: Operation>(&mut self, to: To, request: &O, doing: &str) -> Result<O::Report, ClientError> {
        // A broker without the API would close the connection.
        if !self.supports_feature(to, OPERATIONS)? {
            return Err(unsupported(doing));
        }
        let response = match self.changes.sends_once(O::NAME) {
            true => self.ask_once(to, &request.encode(), O::TAKES),
            false => self.ask_waiting(to, &request.encode(), 0, O::TAKES),
        };
        O::decode(&response?, doing)
    }
}
