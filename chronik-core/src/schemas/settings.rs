//! Levels of compatibility, and modes.

use super::{Config, Refusal, code, refuse};

/// Which versions a new one is compared with, and in which direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Level {
    pub name: &'static str,
    /// The new schema must read the records of the old one.
    pub is_backward: bool,
    /// The old schema must read the records of the new one.
    pub is_forward: bool,
    /// All versions are compared, not only the latest.
    pub is_transitive: bool,
}

const fn level(name: &'static str, is_backward: bool, is_forward: bool, is_transitive: bool) -> Level {
    Level { name, is_backward, is_forward, is_transitive }
}

impl Level {
    /// The default is the first.
    const ALL: [Self; 7] = [
        level("BACKWARD", true, false, false),
        level("BACKWARD_TRANSITIVE", true, false, true),
        level("FORWARD", false, true, false),
        level("FORWARD_TRANSITIVE", false, true, true),
        level("FULL", true, true, false),
        level("FULL_TRANSITIVE", true, true, true),
        level("NONE", false, false, false),
    ];

    pub fn named(name: &str) -> Result<Self, Refusal> {
        Self::ALL.into_iter().find(|level| level.name.eq_ignore_ascii_case(name)).map(Ok).unwrap_or_else(|| {
            let all = Self::ALL.map(|level| level.name).join(", ");
            refuse(code::INVALID_LEVEL, format!("'{name:.40}' is no compatibility level. Use one of {all}."))
        })
    }
}

/// What may be changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// Schemas come with their ids, and are not compared.
    Import,
}

impl Mode {
    const ALL: [Self; 3] = [Self::ReadWrite, Self::ReadOnly, Self::Import];

    pub fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::Import => "IMPORT",
        }
    }

    pub fn named(name: &str) -> Result<Self, Refusal> {
        Self::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name)).map(Ok).unwrap_or_else(|| {
            refuse(code::INVALID_MODE, format!("'{name:.40}' is no mode. Use READWRITE, READONLY or IMPORT."))
        })
    }
}

impl Config {
    pub fn level(&self) -> Level {
        self.compatibility.as_deref().and_then(|name| Level::named(name).ok()).unwrap_or(Level::ALL[0])
    }

    /// Takes each absent field from another configuration.
    pub(super) fn or(self, other: &Self) -> Self {
        let or = |own: Option<String>, other: &Option<String>| own.or_else(|| other.clone());
        Self {
            compatibility: or(self.compatibility, &other.compatibility),
            normalizes: self.normalizes.or(other.normalizes),
            group: or(self.group, &other.group),
            default_metadata: or(self.default_metadata, &other.default_metadata),
            override_metadata: or(self.override_metadata, &other.override_metadata),
            default_rules: or(self.default_rules, &other.default_rules),
            override_rules: or(self.override_rules, &other.override_rules),
        }
    }
}
