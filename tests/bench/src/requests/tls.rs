//! TLS 1.3 for connections that cost little processor time.
//!
//! rustls completes the handshake. Then this module encrypts the requests and decrypts only the responses whose content is
//! needed: of the others, the headers of the records tell the length.

use super::exchange::invalid;
use chronik_link::tls::TlsError;
use chronik_link::tls::files::Authorities;
use chronik_tls::crypto_provider;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::cipher_suite;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, ConnectionTrafficSecrets};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What connections use, for the report. Clients in Java prefer this cipher suite.
pub const ABOUT: &str = "TLS 1.3 with AES-256-GCM";

/// Type, version and length.
const HEADER_BYTES: usize = 5;
const TAG_BYTES: usize = 16;
/// The maximum content of a record.
const CONTENT_BYTES_MAX: usize = 16 << 10;
/// A record has at most this size after its header.
const BODY_BYTES_MAX: usize = CONTENT_BYTES_MAX + 256;
/// Content types, which follow the content.
const HANDSHAKE: u8 = 22;
const APPLICATION_DATA: u8 = 23;
/// A message with a ticket for another session, the only one that brokers send after the handshake.
const NEW_SESSION_TICKET: u8 = 4;

/// Bytes of a request that are encrypted before they are sent.
const SEND_BYTES: usize = 8 * CONTENT_BYTES_MAX;
const RECEIVE_BYTES: usize = 256 << 10;

/// What encrypted connections need: the files of a directory.
#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ClientConfig>,
    directory: PathBuf,
}

impl Tls {
    /// Reads the authority's certificate, `ca.pem`.
    pub fn read(directory: &Path) -> Result<Self, TlsError> {
        let provider =
            CryptoProvider { cipher_suites: vec![cipher_suite::TLS13_AES_256_GCM_SHA384], ..crypto_provider() };
        let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(Authorities::read(&directory.join("ca.pem"))?.roots)
            .with_no_client_auth();
        config.enable_secret_extraction = true;
        config.resumption = Resumption::disabled();
        Ok(Self { config: Arc::new(config), directory: directory.to_owned() })
    }

    /// Settings for a started broker, with the certificate `broker.pem` and its key `broker.key`.
    pub fn broker_settings(&self) -> [String; 2] {
        let file = |key: &str, name: &str| format!("kafka.tls.{key}={}", self.directory.join(name).display());
        [file("cert", "broker.pem"), file("key", "broker.key")]
    }

    /// Completes the handshake with a broker at `HOST:PORT`.
    pub fn connect(&self, mut socket: TcpStream, address: &str) -> io::Result<TlsStream> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut session = ClientConnection::new(self.config.clone(), host).map_err(io::Error::other)?;
        let mut record = Vec::new();
        loop {
            while session.wants_write() {
                session.write_tls(&mut socket)?;
            }
            if !session.is_handshaking() {
                break;
            }
            // One record at a time: what follows the handshake must remain in the socket.
            record.resize(HEADER_BYTES, 0);
            socket.read_exact(&mut record)?;
            record.resize(HEADER_BYTES + body_bytes(&record), 0);
            socket.read_exact(&mut record[HEADER_BYTES..])?;
            let mut rest = &record[..];
            while !rest.is_empty() {
                session.read_tls(&mut rest)?;
                session.process_new_packets().map_err(invalid)?;
            }
        }
        let secrets = session.dangerous_extract_secrets().map_err(io::Error::other)?;
        Ok(TlsStream {
            socket,
            sending: Keys::new(secrets.tx)?,
            receiving: Keys::new(secrets.rx)?,
            encrypted: Vec::new(),
            received: vec![0; RECEIVE_BYTES],
            unread: 0..0,
            plain: 0..0,
            padding: 0,
        })
    }
}

/// The length in a record's header.
fn body_bytes(header: &[u8]) -> usize {
    usize::from(u16::from_be_bytes([header[3], header[4]]))
}

/// The keys of one direction.
struct Keys {
    key: LessSafeKey,
    iv: [u8; 12],
    /// The number of the next record.
    sequence: u64,
}

impl Keys {
    fn new((sequence, secrets): (u64, ConnectionTrafficSecrets)) -> io::Result<Self> {
        let ConnectionTrafficSecrets::Aes256Gcm { key, iv } = secrets else {
            return Err(invalid("the broker has chosen a cipher suite that was not offered"));
        };
        let key = UnboundKey::new(&AES_256_GCM, key.as_ref()).map_err(|_| invalid("the key has a wrong length"))?;
        let iv = iv.as_ref().try_into().map_err(invalid)?;
        Ok(Self { key: LessSafeKey::new(key), iv, sequence })
    }

    fn next_nonce(&mut self) -> Nonce {
        let mut nonce = self.iv;
        nonce[4..].iter_mut().zip(self.sequence.to_be_bytes()).for_each(|(byte, part)| *byte ^= part);
        self.sequence += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// An encrypted connection.
pub struct TlsStream {
    socket: TcpStream,
    sending: Keys,
    receiving: Keys,
    /// Records to be sent.
    encrypted: Vec<u8>,
    received: Vec<u8>,
    /// The part of `received` with encrypted bytes.
    unread: Range<usize>,
    /// The part of `received` with decrypted bytes, before `unread`.
    plain: Range<usize>,
    /// Zeros at the end of each record. Servers in Java add 16.
    padding: usize,
}

impl TlsStream {
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        for part in bytes.chunks(SEND_BYTES) {
            self.encrypted.clear();
            for content in part.chunks(CONTENT_BYTES_MAX) {
                let [high, low] = ((content.len() + 1 + TAG_BYTES) as u16).to_be_bytes();
                let header = [APPLICATION_DATA, 3, 3, high, low];
                self.encrypted.extend_from_slice(&header);
                let from = self.encrypted.len();
                self.encrypted.extend_from_slice(content);
                self.encrypted.push(APPLICATION_DATA);
                let (nonce, body) = (self.sending.next_nonce(), &mut self.encrypted[from..]);
                let tag = self.sending.key.seal_in_place_separate_tag(nonce, Aad::from(header), body);
                self.encrypted.extend_from_slice(tag.map_err(|_| invalid("a request cannot be encrypted"))?.as_ref());
            }
            self.socket.write_all(&self.encrypted)?;
        }
        Ok(())
    }

    /// Passes over the rest of a response without decrypting it. The response must end with a record, as the last one that
    /// was requested does.
    pub fn skip(&mut self, bytes: usize) -> io::Result<()> {
        let decrypted = self.plain.len().min(bytes);
        self.plain.start += decrypted;
        let mut left = bytes - decrypted;
        while left > 0 {
            self.need(HEADER_BYTES)?;
            let body = body_bytes(&self.received[self.unread.clone()]);
            let content = body.checked_sub(self.padding + 1 + TAG_BYTES).and_then(|content| left.checked_sub(content));
            left = content.ok_or_else(|| invalid("a response does not end with a record"))?;
            self.receiving.sequence += 1;
            let mut record = HEADER_BYTES + body;
            while record > self.unread.len() {
                record -= self.unread.len();
                self.unread = 0..self.socket_read(0)?;
            }
            self.unread.start += record;
        }
        Ok(())
    }

    /// Receives until there are so many encrypted bytes.
    fn need(&mut self, bytes: usize) -> io::Result<()> {
        if self.unread.start + bytes > self.received.len() {
            self.received.copy_within(self.unread.clone(), 0);
            self.unread = 0..self.unread.len();
        }
        while self.unread.len() < bytes {
            if self.unread.is_empty() {
                self.unread = 0..0;
            }
            self.unread.end += self.socket_read(self.unread.end)?;
        }
        Ok(())
    }

    fn socket_read(&mut self, at: usize) -> io::Result<usize> {
        match self.socket.read(&mut self.received[at..])? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            read => Ok(read),
        }
    }

    /// Decrypts the next record.
    fn next_record(&mut self) -> io::Result<()> {
        self.need(HEADER_BYTES)?;
        let body = body_bytes(&self.received[self.unread.clone()]);
        if body > BODY_BYTES_MAX {
            return Err(invalid("the broker sent a record of an invalid length"));
        }
        self.need(HEADER_BYTES + body)?;
        let from = self.unread.start + HEADER_BYTES;
        let (head, rest) = self.received.split_at_mut(from);
        let nonce = self.receiving.next_nonce();
        let content =
            self.receiving.key.open_in_place(nonce, Aad::from(&head[from - HEADER_BYTES..]), &mut rest[..body]);
        let content = content.map_err(|_| invalid("a response cannot be decrypted"))?;
        // Zeros may follow the type.
        let end = content.iter().rposition(|byte| *byte != 0).ok_or_else(|| invalid("a record has no type"))?;
        match (content[end], content.first()) {
            (APPLICATION_DATA, _) => {
                self.padding = content.len() - 1 - end;
                self.plain = from..from + end;
            }
            (HANDSHAKE, Some(&NEW_SESSION_TICKET)) => {}
            (kind, _) => return Err(invalid(format!("the broker sent an unexpected record of type {kind}"))),
        }
        self.unread.start = from + body;
        Ok(())
    }
}

impl Read for TlsStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.plain.is_empty() {
            self.next_record()?;
        }
        let bytes = self.plain.len().min(buffer.len());
        buffer[..bytes].copy_from_slice(&self.received[self.plain.start..self.plain.start + bytes]);
        self.plain.start += bytes;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{ServerConfig, ServerConnection, StreamOwned};
    use std::net::TcpListener;

    /// Sends these responses over an encrypted connection.
    fn server(directory: &Path, responses: Vec<Vec<u8>>) -> String {
        let authority = rcgen::KeyPair::generate().expect("a key");
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
        let pem = params.self_signed(&authority).expect("a certificate").pem();
        std::fs::write(directory.join("ca.pem"), pem).expect("it can be written");
        let issuer = rcgen::Issuer::new(params, authority);
        let key = rcgen::KeyPair::generate().expect("a key");
        let params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("an address");
        let certificate = params.signed_by(&key, &issuer).expect("a certificate");
        let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .expect("they are supported")
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
            )
            .expect("they belong together");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it has one").to_string();
        std::thread::spawn(move || {
            let socket = listener.accept().expect("a client").0;
            let session = ServerConnection::new(Arc::new(config)).expect("a session");
            let mut stream = StreamOwned::new(session, socket);
            for response in responses {
                let mut request = vec![0; response.len()];
                stream.read_exact(&mut request).expect("a request");
                assert!(request == response, "the request has arrived");
                stream.write_all(&response).and_then(|()| stream.flush()).expect("it can be sent");
            }
        });
        address
    }

    #[test]
    fn responses_are_read_or_passed_over() {
        let directory = tempfile::tempdir().expect("a directory");
        let responses: Vec<Vec<u8>> = (0..40u8).map(|number| vec![number; 1 + 9_973 * usize::from(number)]).collect();
        let address = server(directory.path(), responses.clone());
        let tls = Tls::read(directory.path()).expect("a certificate");
        let mut stream = tls.connect(TcpStream::connect(&address).expect("it listens"), &address).expect("a session");
        for (number, response) in responses.iter().enumerate() {
            stream.send(response).expect("it can be sent");
            let mut begin = [0];
            stream.read_exact(&mut begin).expect("a response");
            assert_eq!(begin[0], response[0]);
            let rest = response.len() - 1;
            if number % 3 == 0 {
                let mut all = vec![0; rest];
                stream.read_exact(&mut all).expect("its rest");
                assert!(all[..] == response[1..]);
            } else {
                stream.skip(rest).expect("its length");
            }
        }
    }
}
