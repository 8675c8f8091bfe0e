//! Identities of clients, how they prove them, and what they may do.

pub mod acl;
mod operation;
mod principal;
mod scram;
mod token;

pub use operation::{Operation, Resource, ResourceKind};
pub use principal::SSO_PREFIX;
pub use principal::{NotAPrincipal, Principal, SUPER_USERS, USER, check_new_user};
pub use scram::{ITERATIONS_MAX, ITERATIONS_MIN, ScramCredential, ScramMechanism};
pub use token::DelegationToken;
