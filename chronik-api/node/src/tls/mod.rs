//! TLS where clients connect: at the Kafka listeners and at the admin endpoint.
//!
//! - [`credentials`]: the certificates of an endpoint. `verifier`: which clients it accepts.
//! - [`handshakes`]: bounds the handshakes in progress. [`refused`]: explains to operators why one has failed.
//! - [`distinguished_name`]: the name in a client's certificate.
//!
//! `chronik_admin::tls` has TLS for the connections that this program opens, except for those between nodes.

pub mod credentials;
pub mod distinguished_name;
pub mod handshakes;
pub mod host_names;
pub mod refused;
mod verifier;

use chronik_kafka::tls::TlsStream;
use chronik_runtime::identity::Identity;
use credentials::ServerCredentials;
use handshakes::Handshakes;
use refused::Refused;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// The first byte that a client sends for TLS: the type of a handshake record.
const HANDSHAKE_RECORD: u8 = 0x16;

/// Accepts the encrypted connections of a Kafka listener.
#[derive(Clone)]
pub struct Acceptor {
    pub credentials: ServerCredentials,
    /// Shared by all listeners.
    pub handshakes: Arc<Handshakes>,
    /// How long a handshake may take.
    pub within: Duration,
}

impl Acceptor {
    /// Completes the handshake, and determines who the client is.
    pub async fn accept(&self, socket: TcpStream) -> Result<(TlsStream, Identity), Refused> {
        let handshake = async {
            expect_tls(&socket).await?;
            Ok(TlsStream::accept(socket, self.credentials.config()).await?)
        };
        let stream = self.handshakes.run(self.within, handshake).await?;
        let identity = self.credentials.identify(stream.client_certificates())?;
        Ok((stream, identity))
    }
}

/// Waits for the first byte of the client. It tells a client without TLS, and an idle connection needs no memory for a
/// session.
pub async fn expect_tls(socket: &TcpStream) -> Result<(), Refused> {
    let mut first = [0];
    match socket.peek(&mut first).await? {
        0 => Err(Refused::Gone),
        _ if first == [HANDSHAKE_RECORD] => Ok(()),
        _ => Err(Refused::PlainText),
    }
}

/// Whether a frame length is in fact the beginning of a TLS handshake: the record type, and a version from 3.0 to 3.4.
pub(crate) fn is_handshake(frame_length: i32) -> bool {
    matches!(frame_length.to_be_bytes(), [HANDSHAKE_RECORD, 3, 0..=4, _])
}
