//! Explains the errors of TLS in words, for listeners, clients and connections between nodes. Only chronik's crates use it.
//!
//! rustls prints most errors as debug output. Each text here names the cause and the remedy. It calls the peer "it", so it
//! continues a sentence like "a client was refused: …".
//!
//! This crate verifies nothing. `chronik-api/tests/in_process/tls/kinds.rs` provokes the errors with real handshakes.

mod algorithms;
mod errors;
mod own_key;

pub use algorithms::{KEY_TYPES, public_key, unsupported_key};
pub use errors::{
    Explained, UNKNOWN_AUTHORITY, error_in, explain, explain_alert, explain_io, explain_pem, explanation_in,
    is_old_version, with_explanation,
};
pub use own_key::{KeyError, certified_key};

/// The cryptography of all TLS connections: that of `ring`, which also checks logins and plug-ins.
#[allow(deprecated, reason = "it has no post-quantum key exchange, which needs the much larger library AWS-LC")]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
