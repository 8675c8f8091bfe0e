//! Requests to the admin port of a node.

use bytes::Bytes;
use chronik_admin::failure::Failure;
use chronik_client::security;
use chronik_core::causes::with_causes;
use chronik_http::client::{Get, HttpError};
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use std::path::PathBuf;
use std::time::Duration;

/// The maximum size of the response: enough for about ten thousand partitions that are not in sync.
const ANSWER_BYTES_MAX: usize = 16 << 20;

pub(super) struct Endpoint {
    pub address: String,
    pub token_file: Option<PathBuf>,
    pub ca: Option<PathBuf>,
    pub timeout: Duration,
    /// What the command's options for the token and the authority begin with.
    pub prefix: &'static str,
}

impl Endpoint {
    /// The node may work for `takes`, in addition to the time-out.
    pub fn get<T: DeserializeOwned>(&self, path: &str, takes: Duration) -> Result<T, Failure> {
        let fetched = self.fetch(path, self.timeout + takes);
        let is_transient = matches!(&fetched, Ok(Err(why)) if why.is_transient());
        let prefix = self.prefix;
        let answer = fetched.and_then(|response| match response {
            Ok(body) => serde_json::from_slice(&body).map_err(|why| why.to_string()),
            Err(HttpError::Status(StatusCode::UNAUTHORIZED, _)) => {
                Err(format!(
                    "it needs a token: name the file with --{prefix}token-file (admin.token_file on the node, or else page.key in \
                     its data directory). Or log in at a Kafka listener, with --bootstrap"
                ))
            }
            Err(HttpError::Status(StatusCode::NOT_FOUND, _)) => {
                Err(format!("it has no route {path}. It may be a node of an earlier release"))
            }
            Err(HttpError::Status(status, body)) => match serde_json::from_slice(&body) {
                // A report that says no.
                Ok(report) if status == StatusCode::SERVICE_UNAVAILABLE => Ok(report),
                _ => Err(format!("{status}: {}", String::from_utf8_lossy(&body).trim())),
            },
            Err(why) => Err(with_causes(&why)),
        });
        answer.map_err(|why| {
            let hint = "Say where a node's admin port is with --admin HOST:PORT (admin.listen in its configuration).";
            let kind = if is_transient { Failure::Unavailable } else { Failure::Failed };
            kind(format!("cannot ask {}: {why}\n  {hint}", self.address))
        })
    }

    /// The outer error says why no request was sent.
    fn fetch(&self, path: &str, timeout: Duration) -> Result<Result<Bytes, HttpError>, String> {
        let (prefix, address) = (self.prefix, self.address.trim_end_matches('/'));
        let (scheme, server) = address.split_once("://").unwrap_or(("http", address));
        let tls = match (scheme, self.ca.as_deref()) {
            _ if server.rsplit(':').next().is_none_or(|port| port.parse::<u16>().is_err()) => {
                return Err("it has no port".into());
            }
            ("https", Some(ca)) => Some(chronik_admin::tls::config(Some(ca), None).map_err(|why| with_causes(&why))?),
            ("https", None) => return Err(format!("name the authority of its certificate with --{prefix}ca FILE")),
            ("http", _) => None,
            _ => return Err(format!("{scheme}:// is neither http:// nor https://")),
        };
        let tokens = self.token_file.as_deref().map(security::token).transpose().map_err(|why| why.to_string())?;
        // The node's own file may have several tokens, one per line.
        let token = tokens.as_ref().map(|tokens| tokens.reveal().lines().next().unwrap_or_default().trim());
        let url = format!("{scheme}://{server}{path}");
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|why| why.to_string())?;
        Ok(runtime.block_on(Get { url: &url, tls, token, timeout, bytes_max: ANSWER_BYTES_MAX }.send()))
    }
}
