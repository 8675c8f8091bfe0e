//! What a connection consists of: a socket, encrypted or not, or requests within the cluster.

use super::ClientError;
use super::security::Tls;
use chronik_core::ids::NodeId;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig, ClientConnection, StreamOwned};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

/// The first two bytes of an alert in TLS, and so of the answer to plain text.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

/// An encrypted connection that blocks.
pub type TlsClient = StreamOwned<ClientConnection, TcpStream>;

/// Completes the handshake with the server at `HOST` or `HOST:PORT`. The certificate must be valid for the host. An IPv6
/// address is in brackets.
pub fn connect_tls(mut socket: TcpStream, address: &str, config: Arc<ClientConfig>) -> io::Result<TlsClient> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut session = ClientConnection::new(config, host).map_err(io::Error::other)?;
    while session.is_handshaking() {
        session.complete_io(&mut socket)?;
    }
    Ok(StreamOwned::new(session, socket))
}

/// A stream to a node of the cluster that this process belongs to.
pub trait InProcess: Read + Write + Send {
    fn node(&self) -> NodeId;
    /// How long a response may take.
    fn timeout(&self) -> Duration;
    fn set_timeout(&mut self, timeout: Duration);
}

pub(super) enum Stream {
    Plain(TcpStream),
    Encrypted(Box<TlsClient>),
    Node(Box<dyn InProcess>),
}

impl Stream {
    /// Completes the TLS handshake, if the client uses TLS.
    pub fn open(socket: TcpStream, tls: Option<&Tls>, address: &str) -> Result<Self, ClientError> {
        let Some(tls) = tls else { return Ok(Self::Plain(socket)) };
        match connect_tls(socket, address, tls.config.clone()) {
            Ok(stream) => Ok(Self::Encrypted(Box::new(stream))),
            Err(why) => Err(ClientError::Tls { address: address.to_owned(), why: explain(&why, tls) }),
        }
    }

    /// How long the next response may take.
    pub fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.set_read_timeout(Some(timeout)),
            Self::Encrypted(stream) => stream.sock.set_read_timeout(Some(timeout)),
            Self::Node(stream) => {
                stream.set_timeout(timeout);
                Ok(())
            }
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read(buffer),
            Self::Encrypted(stream) => stream.read(buffer),
            Self::Node(stream) => stream.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.write(bytes),
            Self::Encrypted(stream) => stream.write(bytes),
            Self::Node(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.flush(),
            Self::Encrypted(stream) => stream.flush(),
            Self::Node(stream) => stream.flush(),
        }
    }
}

/// Whether the length of a response is the beginning of a TLS message: the listener uses TLS, and the client does not.
pub(super) fn is_tls(length: [u8; 4]) -> bool {
    length.starts_with(&TLS_ALERT)
}

/// What is wrong with a TLS connection, and what to do.
pub(super) fn explain(why: &io::Error, tls: &Tls) -> String {
    let needs_certificate = || {
        let what = "the listener requires a certificate of the client";
        match tls.has_certificate {
            true => format!("{what}, and does not accept this one: its authority must be one of the listener's"),
            false => format!("{what}: add --cert FILE and --key FILE"),
        }
    };
    let Some(of_tls) = why.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
        return match why.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                "the listener closed the connection. Perhaps it does not use TLS: then leave out --tls, --ca and --cert"
                    .into()
            }
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                "the listener did not answer in time. Perhaps it does not use TLS".into()
            }
            _ => why.to_string(),
        };
    };
    match of_tls {
        // The signature is wrong if another authority has the same name.
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "its certificate is not signed by a known authority: name the authority's certificate with --ca FILE".into()
        }
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => format!("its certificate is for other host names ({of_tls}): connect by one of them"),
        rustls::Error::InvalidCertificate(CertificateError::Other(why)) if why.to_string() == "UnsupportedCertVersion" => {
            "its certificate is an X.509 certificate of version 1, which is not accepted: the listener needs one of version 3, with \
             its host names"
                .into()
        }
        rustls::Error::InvalidMessage(_) => {
            "it does not use TLS: leave out --tls, --ca and --cert, or connect to another listener".into()
        }
        rustls::Error::AlertReceived(
            AlertDescription::CertificateRequired
            | AlertDescription::BadCertificate
            | AlertDescription::UnknownCA
            | AlertDescription::CertificateUnknown
            | AlertDescription::AccessDenied,
        ) => needs_certificate(),
        // Version 1.2 has no alert of its own for a missing certificate.
        rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) if !tls.has_certificate => needs_certificate(),
        other => other.to_string(),
    }
}
