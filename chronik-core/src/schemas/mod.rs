//! The state of the schema registry, which the one partition of `__chronik_schemas` stores.
//!
//! A *schema* has an id in its *context*. A *subject* is a list of *versions*, each of which names a schema. Nothing here
//! understands the text of a schema: the host parses and compares, and then sends a [`Command`].
//!
//! - [`subject`]: names. `settings`: levels of compatibility, and modes. `records`: what is stored.
//! - `state`: the records with their indexes. `lookup`: questions about them.
//! - `decide`: the changes that a command makes. `coordinator`: writes them, and applies them when they are committed.
//!
//! **An id never gets a second content.** The highest id of a context stays when its schemas are deleted, and so does a digest of
//! each deleted schema.

mod coordinator;
mod decide;
mod lookup;
mod records;
mod settings;
mod state;
pub mod subject;

#[cfg(test)]
mod tests;

pub use coordinator::{Coordinator, Reply};
pub use decide::{Command, Done, Limits, decide};
pub use lookup::{Basis, Found, LATEST, REFERENCES_MAX};
pub use records::{Config, Content, Hash, Reference, Version, is_filler};
pub use settings::{Level, Mode};
pub use state::{Size, State, Versions};

/// Why a request is refused. The message names the cause and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// One of [`code`].
    pub code: u32,
    pub message: String,
}

fn refuse<T>(code: u32, message: String) -> Result<T, Refusal> {
    Err(Refusal { code, message })
}

/// The error codes of Confluent's API. The first three digits are the status in HTTP.
pub mod code {
    pub const FORBIDDEN: u32 = 40301;
    pub const SUBJECT_NOT_FOUND: u32 = 40401;
    pub const VERSION_NOT_FOUND: u32 = 40402;
    pub const SCHEMA_NOT_FOUND: u32 = 40403;
    pub const SUBJECT_SOFT_DELETED: u32 = 40404;
    pub const SUBJECT_NOT_SOFT_DELETED: u32 = 40405;
    pub const VERSION_SOFT_DELETED: u32 = 40406;
    pub const VERSION_NOT_SOFT_DELETED: u32 = 40407;
    pub const NO_OWN_CONFIG: u32 = 40408;
    pub const NO_OWN_MODE: u32 = 40409;
    /// Confluent now sends 40901, which some clients do not know.
    pub const INCOMPATIBLE: u32 = 409;
    pub const INVALID_SCHEMA: u32 = 42201;
    pub const INVALID_VERSION: u32 = 42202;
    pub const INVALID_LEVEL: u32 = 42203;
    pub const INVALID_MODE: u32 = 42204;
    pub const NOT_PERMITTED: u32 = 42205;
    pub const STILL_REFERENCED: u32 = 42206;
    pub const INVALID_SUBJECT: u32 = 42208;
    pub const TOO_LARGE: u32 = 42209;
    pub const INVALID_RULES: u32 = 42210;
    pub const INTERNAL: u32 = 50001;
    /// The registry is not switched on.
    pub const OFF: u32 = 50101;
    /// Another attempt may succeed.
    pub const UNAVAILABLE: u32 = 50301;
    /// A change may or may not have been made.
    pub const OUTCOME_UNKNOWN: u32 = 50302;
}
