//! TLS for connections that this program opens to others, except for those between nodes.

use chronik_link::tls::TlsError;
use chronik_link::tls::files::{Authorities, KeyPair};
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

/// An encrypted connection that blocks.
pub type TlsClient = StreamOwned<ClientConnection, TcpStream>;

/// The configuration for servers whose certificates these authorities have signed; without `ca`, those that the system
/// knows. `identity` is the client's own certificate and key, for servers that ask for one.
pub fn config(ca: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>, TlsError> {
    let roots = match ca {
        Some(ca) => Authorities::read(ca)?.roots,
        None => system_authorities(),
    };
    if roots.is_empty() {
        let why = "this system has none. Install the package ca-certificates, or name a file with authorities";
        return Err(TlsError::Authority(why.into()));
    }
    with_roots(roots, identity)
}

/// Like [`config`] without files, for a client that may need no TLS. The system may know no authority.
pub(crate) fn with_any_system_authorities() -> Result<Arc<ClientConfig>, TlsError> {
    with_roots(system_authorities(), None)
}

fn system_authorities() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    // Single certificates that cannot be read do not matter.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
}

fn with_roots(roots: Arc<RootCertStore>, identity: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    Ok(Arc::new(match identity {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => {
            let own = KeyPair::read(cert, key, &provider)?.certified;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        }
    }))
}

/// Completes the handshake with the server at `HOST` or `HOST:PORT`. The certificate must be valid for the host. An IPv6
/// address is in brackets.
pub fn connect(mut socket: TcpStream, address: &str, config: Arc<ClientConfig>) -> io::Result<TlsClient> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut session = ClientConnection::new(config, host).map_err(io::Error::other)?;
    while session.is_handshaking() {
        session.complete_io(&mut socket)?;
    }
    Ok(StreamOwned::new(session, socket))
}
