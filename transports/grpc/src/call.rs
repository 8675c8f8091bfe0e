//! The HTTP/2 side of a call, which both codecs use.

use crate::connection::Connection;
use crate::direct::Parts;
use crate::{Executor, Options, SEND_BYTES_MAX};
use chronik_link::LinkError;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::io;
use tonic::{Code, Status};

/// The scheme and the authority of all calls, also with TLS.
pub const ORIGIN: &str = "http://chronik";
pub const SERVICE: &str = "chronik.link.Link";
/// The method that opens a lane.
pub const PATH: &str = "/chronik.link.Link/Open";

/// The body of a request or a response. With one type for both codecs, HTTP/2 is compiled once.
pub type Body = UnsyncBoxBody<Parts, Status>;
pub type AnyError = Box<dyn Error + Send + Sync>;

/// A dialled HTTP/2 connection.
#[derive(Clone)]
pub struct Caller(SendRequest<Body>);

impl Caller {
    pub async fn new(connection: Connection, options: &Options) -> Result<Self, LinkError> {
        let (requests, connection) = Builder::new(Executor)
            .initial_stream_window_size(options.stream_window_bytes)
            .initial_connection_window_size(options.connection_window_bytes)
            .max_frame_size(options.frame_bytes)
            .max_send_buf_size(SEND_BYTES_MAX)
            .handshake(TokioIo::new(connection))
            .await
            .map_err(broken)?;
        // The task ends with its only call, which reports the reason.
        tokio::spawn(async move { drop(connection.await) });
        Ok(Self(requests))
    }

    /// Returns the response if the call was accepted.
    pub async fn send(mut self, request: http::Request<Body>) -> Result<http::Response<Incoming>, AnyError> {
        let response = self.0.send_request(request).await?;
        match (refusal(response.headers()), response.status()) {
            (Some(status), _) => Err(status.into()),
            (None, http::StatusCode::OK) => Ok(response),
            (None, status) => Err(format!(
                "the node does not run, or the route to it is wrong: a proxy or web server has answered with {status}"
            )
            .into()),
        }
    }
}

/// The reason for a refused call, from its headers or trailers.
pub fn refusal(said: &http::HeaderMap) -> Option<Status> {
    Status::from_header_map(said).filter(|status| status.code() != Code::Ok)
}

/// The error for a call that has ended or could not be made.
pub fn broken(why: impl Into<AnyError>) -> LinkError {
    LinkError::Broken(io::Error::other(why))
}
