//! Requests to the admin port of a node.

use crate::output::Failure;
use crate::tls as client;
use chronik_client::security;
use chronik_core::causes::with_causes;
use clap::Args;
use serde_json::Value;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The maximum size of the response: enough for about ten thousand partitions that are not in sync.
const ANSWER_BYTES_MAX: u64 = 16 << 20;
pub(super) const DEFAULT_ADMIN: &str = "127.0.0.1:9644";

#[derive(Args, Debug)]
pub struct AdminArgs {
    /// A node's admin address; with https:// in front if admin.tls is set there
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_ADMIN, env = "CHRONIK_ADMIN")]
    admin: String,
    /// A file with the token of the admin endpoint (admin.token_file)
    #[arg(long, value_name = "FILE", env = "CHRONIK_ADMIN_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// The certificate authority of the admin endpoint (PEM)
    #[arg(long, value_name = "FILE", env = "CHRONIK_ADMIN_CA")]
    ca: Option<PathBuf>,
    /// Seconds to wait for the node
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=600))]
    timeout: u16,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

impl AdminArgs {
    pub(super) fn endpoint(&self) -> Endpoint<'_> {
        let (token_file, ca) = (self.token_file.as_deref(), self.ca.as_deref());
        Endpoint { address: &self.admin, token_file, ca, seconds: self.timeout, prefix: "" }
    }
}

pub(super) struct Endpoint<'a> {
    pub address: &'a str,
    pub token_file: Option<&'a Path>,
    pub ca: Option<&'a Path>,
    pub seconds: u16,
    /// What the command's options for the token and the authority begin with.
    pub prefix: &'static str,
}

/// A connection, with or without TLS.
trait Stream: Read + Write {}

impl<S: Read + Write> Stream for S {}

impl Endpoint<'_> {
    pub fn get(&self, path: &str) -> Result<Value, Failure> {
        self.fetch(path).map_err(|why| {
            let hint = "Say where a node's admin port is with --admin HOST:PORT (admin.listen in its configuration).";
            Failure::failed(format!("cannot ask {}: {why}\n  {hint}", self.address))
        })
    }

    fn fetch(&self, path: &str) -> Result<Value, String> {
        let prefix = self.prefix;
        let words = |why: io::Error| why.to_string();
        let timeout = Duration::from_secs(self.seconds.into());
        let (scheme, host_and_port) = self.address.split_once("://").unwrap_or(("http", self.address));
        let host_and_port = host_and_port.trim_end_matches('/');
        let address = host_and_port.to_socket_addrs().map_err(words)?.next().ok_or("it has no address")?;
        let socket = TcpStream::connect_timeout(&address, timeout).map_err(words)?;
        socket.set_read_timeout(Some(timeout)).map_err(words)?;
        let mut stream: Box<dyn Stream> = match (scheme, self.ca) {
            ("https", Some(ca)) => {
                let config = client::config(Some(ca), None).map_err(|why| with_causes(&why))?;
                Box::new(client::connect(socket, host_and_port, config).map_err(words)?)
            }
            ("https", None) => return Err(format!("name the authority of its certificate with --{prefix}ca FILE")),
            ("http", _) => Box::new(socket),
            _ => return Err(format!("{scheme}:// is neither http:// nor https://")),
        };
        let mut request = format!("GET {path} HTTP/1.1\r\nhost: {host_and_port}\r\nconnection: close\r\n");
        if let Some(file) = self.token_file {
            // The node's own file may have several tokens, one per line.
            let tokens = security::token(file).map_err(|why| why.to_string())?;
            let token = tokens.reveal().lines().next().unwrap_or_default().trim();
            request.push_str(&format!("authorization: Bearer {token}\r\n"));
        }
        stream.write_all(format!("{request}\r\n").as_bytes()).map_err(words)?;
        let mut answer = String::new();
        stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).map_err(words)?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or("what answers there does not speak HTTP")?;
        let status = head.lines().next().unwrap_or_default();
        if status.contains(" 401 ") {
            return Err(format!(
                "it needs a token: name the file with --{prefix}token-file (admin.token_file on the node)"
            ));
        }
        if !status.contains(" 200 ") {
            return Err(format!("{status}: {}", body.trim()));
        }
        serde_json::from_str(body).map_err(|why| why.to_string())
    }
}
