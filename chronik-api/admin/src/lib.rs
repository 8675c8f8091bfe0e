//! What the commands, the console and backups share: plans for changes of a cluster, and the words for their results.
//!
//! It talks to a cluster as a Kafka client. It parses no flags, prints no tables, and knows no part of the broker. Begin at
//! [`plans`].
//!
//! - [`topic`], [`group`], [`acl`], [`user`], [`quota`], [`configs`], [`schema`]: plan and apply changes of these.
//!   [`amounts`], [`rights`], [`mirror_locks`]: what is checked before.
//! - [`produce`]: builds records. [`filter`]: selects them. [`record_json`], [`java_types`]: show them.
//! - [`values`], [`offsets`], [`names`]: parse what people type. [`text`]: formats sizes and dates.
//! - [`failure`], [`hints`]: errors, with their remedies. [`tls`]: TLS for outgoing connections. [`files`]: replaces files.

pub mod amounts;
pub mod configs;
pub mod failure;
pub mod files;
pub mod filter;
pub mod hints;
pub mod java_types;
pub mod mirror_locks;
pub mod names;
pub mod offsets;
pub mod plans;
pub mod quota;
pub mod record_json;
pub mod rights;
pub mod text;
pub mod tls;
pub mod values;

pub mod acl;
pub mod group;
pub mod produce;
pub mod schema;
pub mod topic;
pub mod user;
