//! The rules of `chronik mirror`. The commands and the simulator observe both clusters, ask these rules, and carry out the
//! steps. What the metadata says about a mirrored topic is in [`crate::metadata::mirror`].
//!
//! - [`copying`]: which batches are appended, and when a topic stops. Backups use a part of it.
//! - `comparison`: how a topic differs between both clusters.
//! - [`groups`]: which offsets of groups are copied.
//! - [`switching`], [`lock`]: moves the writes of a topic here. [`returning`]: moves them back.

pub mod comparison;
pub mod copying;
pub mod groups;
pub mod lock;
pub mod returning;
pub mod settings;
pub mod switching;
