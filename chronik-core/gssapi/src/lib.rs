//! Kerberos through MIT's GSSAPI library. The library is loaded by the first call that needs it, so neither the build nor a
//! broker without Kerberos depends on it. It brings `krb5.conf`, keytabs, ticket caches and trust between realms.
//!
//! - [`Acceptor`]: the server's side of one login. [`Initiator`]: the client's side.
//! - [`load`], [`default_realm`], [`keytab_keys`]: for checks of a configuration. [`ClaimedKey`]: explains a refused ticket.
//!
//! **Every call blocks**: the library reads files, and an initiator asks DNS and the KDC. Only the Kerberos mechanism is used,
//! never SPNEGO. The crate knows nothing of SASL or Kafka.

mod acceptor;
mod context;
mod error;
mod initiator;
mod krb5;
mod library;
mod ticket;

pub use {
    acceptor::Acceptor,
    context::Step,
    error::{Error, ErrorKind, is_shortage},
    initiator::{HostName, Identity, Initiator, Tickets},
    krb5::{Key, default_realm, has_other_canonical_name, keytab_keys},
    library::load,
    ticket::ClaimedKey,
};
