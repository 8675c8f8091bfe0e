//! Rules about the answers of the schema registry.
//!
//! Each text is registered in one subject, and a subject is not used again after its deletion has begun. So a late request
//! changes no version that a client knows.

use super::{Violation, violation};
use std::collections::BTreeMap;

const ONE_CONTENT: &str = "an id never has a second schema";
const FOUND: &str = "every node finds a registered schema at once";
const STAYS_DELETED: &str = "a deleted version does not return";

/// A version whose registration was answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub context: &'static str,
    pub subject: String,
    pub number: i32,
    pub id: i32,
    pub text: String,
}

/// How far the permanent deletion of a subject has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    Sent,
    Confirmed,
}

/// What the clients of the registry have been told.
#[derive(Default)]
pub struct Schemas {
    /// By context and id.
    texts: BTreeMap<(&'static str, i32), String>,
    pub versions: Vec<Version>,
    pub deletions: BTreeMap<String, Deletion>,
}

impl Schemas {
    /// A node has said that this id has this text. That holds for ever, also if records are lost.
    pub fn told(&mut self, context: &'static str, id: i32, text: &str) -> Result<(), Violation> {
        match self.texts.entry((context, id)).or_insert_with(|| text.to_owned()) {
            known if known == text => Ok(()),
            known => violation(ONE_CONTENT, format!("id {id} of context {context:?} was {known} and is {text}")),
        }
    }

    /// Checks the id that a look-up has returned, or that it has found none. The look-up began after the registration.
    pub fn check_found(&self, version: &Version, found: Option<i32>) -> Result<(), Violation> {
        match found == Some(version.id) || self.deletions.contains_key(&version.subject) {
            true => Ok(()),
            false => violation(FOUND, format!("the answer is {found:?} for {version:?}")),
        }
    }

    /// Checks the id of the latest version of a subject, from a look-up that began after its permanent deletion was confirmed. A
    /// late registration gets a new id.
    pub fn check_deleted(version: &Version, found: Option<i32>) -> Result<(), Violation> {
        if found == Some(version.id) { violation(STAYS_DELETED, format!("{version:?}")) } else { Ok(()) }
    }
}
