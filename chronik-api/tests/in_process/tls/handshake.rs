//! Handshakes in memory with the configuration of a listener, and certificates from `openssl`.

use super::Home;
use chronik_api::config::{ClientAuth, ServerTls};
use chronik_kit::authority::Files;
use chronik_link::tls::files::Authorities;
use chronik_node::tls::credentials::ServerCredentials;
use chronik_node::tls::refused::Refused;
use chronik_tls::crypto_provider;
use rustls::crypto::ring::sign;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, Connection, ServerConnection, SupportedProtocolVersion};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::{fs, io};

impl Home {
    /// The settings of a listener that requires certificates.
    pub(super) fn settings(&self, ca: Option<&Path>, listed: Option<&Path>) -> ServerTls {
        let Files { cert, key } = self.issue("broker", &["localhost"]);
        ServerTls {
            cert: Some(cert),
            key: Some(key),
            client_auth: ClientAuth::Required,
            ca: ca.map(Path::to_owned),
            client_certificates: listed.map(Path::to_owned),
            ..ServerTls::default()
        }
    }

    /// Writes these certificates into one file.
    pub(super) fn join(&self, name: &str, certificates: &[&Path]) -> PathBuf {
        let texts: Vec<String> = certificates.iter().map(|path| fs::read_to_string(path).expect("PEM")).collect();
        let path = self.path().join(name);
        fs::write(&path, texts.concat()).expect("written");
        path
    }

    /// A client that sends these certificates and signs with this key, whether or not they belong together.
    pub(super) fn client(&self, files: &Files, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
        let chain = CertificateDer::pem_file_iter(&files.cert).expect("it exists").map(|it| it.expect("PEM")).collect();
        let key = sign::any_supported_type(&PrivateKeyDer::from_pem_file(&files.key).expect("PEM")).expect("a key");
        let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_protocol_versions(&[version])
            .expect("it is supported")
            .with_root_certificates(Authorities::read(&self.ca).expect("an authority").roots)
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key))));
        Arc::new(config)
    }

    /// The user of a client, or why it is refused. Both versions of TLS must give the same result.
    pub(super) fn user(&self, listener: &ServerCredentials, files: &Files) -> Result<String, String> {
        let [old, new] = [&TLS12, &TLS13].map(|version| user(listener, self.client(files, version)));
        assert_eq!(old, new, "{files:?}");
        new
    }

    /// Asserts that a client is refused with these words.
    pub(super) fn assert_refused(&self, listener: &ServerCredentials, files: &Files, parts: &[&str]) {
        assert_words(&self.user(listener, files).expect_err("it is refused"), parts);
    }

    /// Makes `NAME.pem` for a new key. `signing` has options of `openssl x509`, which name the issuer.
    pub(super) fn openssl(&self, name: &str, key: &str, signing: &str, extensions: &str) -> Files {
        let run = |line: String| {
            let done = Command::new("openssl").args(line.split_whitespace()).current_dir(self.path()).output();
            let done = done.expect("it runs");
            assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
        };
        let extensions = format!("subjectAltName=DNS:localhost\n{extensions}\n");
        fs::write(self.path().join("extensions"), extensions).expect("written");
        run(format!("req -new -newkey {key} -nodes -keyout {name}.key -subj /CN={name} -out request"));
        run(format!("x509 -req -in request -days 99 -set_serial 1 -extfile extensions {signing} -out {name}.pem"));
        Files { cert: self.path().join(format!("{name}.pem")), key: self.path().join(format!("{name}.key")) }
    }
}

pub(super) fn has_openssl() -> bool {
    let version = Command::new("openssl").arg("version").output();
    let is_there = version.is_ok_and(|version| version.stdout.starts_with(b"OpenSSL"));
    if !is_there {
        eprintln!("NOT RUN: it needs the program openssl");
    }
    is_there
}

pub(super) fn load(settings: &ServerTls) -> ServerCredentials {
    ServerCredentials::load(settings, "kafka.tls", "kafka").expect("valid files").expect("it has a certificate")
}

/// Asserts that a text has these parts, and no debug output.
pub(super) fn assert_words(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
    assert!(!["Other(", "Error", "Context", "{", "<<"].iter().any(|debug| text.contains(debug)), "{text}");
}

/// The user of a client, or why the listener refuses it.
pub(super) fn user(listener: &ServerCredentials, client: Arc<ClientConfig>) -> Result<String, String> {
    let accepted = handshake(listener, client).map_err(|why| Refused::from(io::Error::other(why)).to_string())?;
    let identity = listener.identify(accepted.peer_certificates()).map_err(|why| why.to_string())?;
    Ok(identity.principal.to_string())
}

/// The listener's side of a complete handshake, or the first error of either side.
pub(super) fn handshake(listener: &ServerCredentials, client: Arc<ClientConfig>) -> Result<Connection, rustls::Error> {
    let host = ServerName::try_from("localhost").expect("a name");
    let mut client = Connection::from(ClientConnection::new(client, host)?);
    let mut server = Connection::from(ServerConnection::new(listener.config())?);
    while client.wants_write() || server.wants_write() {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    assert!(!server.is_handshaking());
    Ok(server)
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), rustls::Error> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).expect("it writes to memory");
    }
    let mut left = bytes.as_slice();
    while !left.is_empty() {
        to.read_tls(&mut left).expect("it reads from memory");
        to.process_new_packets()?;
    }
    Ok(())
}
