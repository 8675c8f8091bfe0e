//! How the tools encrypt their connections and log in.

use super::ClientError;
use chronik_core::text;
use rustls::client::ClientConfig;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use chronik_gssapi::{Identity, Tickets};

/// The security settings of a client. The default is plain text without a login.
#[derive(Clone, Debug, Default)]
pub struct Security {
    pub tls: Option<Tls>,
    pub login: Option<Login>,
    /// `None` is that of the commands.
    pub client_id: Option<&'static str>,
}

/// A text that is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// A SASL mechanism that the tools support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    ScramSha512,
    ScramSha256,
    Plain,
    OAuthBearer,
    Gssapi,
}

impl Mechanism {
    /// Those for passwords come first, from the strongest to the weakest.
    pub const ALL: [Self; 5] = [Self::ScramSha512, Self::ScramSha256, Self::Plain, Self::OAuthBearer, Self::Gssapi];

    pub fn name(self) -> &'static str {
        match self {
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::Plain => "PLAIN",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name().eq_ignore_ascii_case(name))
    }
}

/// How a client proves who it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Login {
    Password {
        user: String,
        password: Secret,
        /// `None`: the strongest that the listener offers.
        mechanism: Option<Mechanism>,
        /// The user is the id of a delegation token, and the password its HMAC.
        is_delegation_token: bool,
    },
    /// A token of an OAuth provider. The file is read for each login, since tokens expire.
    Token(PathBuf),
    Kerberos(Kerberos),
}

/// A login with GSSAPI. The default uses the user's tickets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kerberos {
    pub identity: Identity,
    /// The principal of a broker is `SERVICE/HOST`.
    pub service: String,
}

impl Default for Kerberos {
    fn default() -> Self {
        Self { identity: Identity::default(), service: "kafka".into() }
    }
}

/// TLS for the connections of a client.
#[derive(Clone, Debug)]
pub struct Tls {
    pub config: Arc<ClientConfig>,
    /// Whether the client has a certificate.
    pub has_certificate: bool,
}

/// Why the settings cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct BadSecurity(pub String);

impl From<BadSecurity> for ClientError {
    fn from(why: BadSecurity) -> Self {
        ClientError::Security(why.0)
    }
}

/// Returns the password in a file or other source: the whole content, without what editors add.
pub fn password(content: &[u8], source: &str) -> Result<Secret, BadSecurity> {
    let password = text::decode_value(content);
    password.map(Secret::new).map_err(|why| BadSecurity(format!("the password in {source} cannot be read: {why}")))
}

/// Reads the token in a file. Editors may add line ends and other white space.
pub fn token(file: &Path) -> Result<Secret, BadSecurity> {
    let failed = |why: &dyn fmt::Display| BadSecurity(format!("the token in {} cannot be read: {why}", file.display()));
    let content = std::fs::File::open(file).and_then(text::read_file).map_err(|why| failed(&why))?;
    Ok(Secret::new(text::decode_value(&content).map_err(|why| failed(&why))?.trim()))
}
