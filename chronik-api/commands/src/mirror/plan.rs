//! What a command is about to do. It goes to standard error before the first change, and into the JSON of the result.

use super::lock::Change;
use crate::announce::DryRun;
use chronik_admin::failure::{self, Failure};
use chronik_client::Client;
use chronik_core::metadata::mirror::SourceChange;
use chronik_wire::printable;
use serde_json::{Value, json};

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Each with its details.
    steps: Vec<(String, Vec<String>)>,
    warnings: Vec<String>,
}

/// A change at the source, or taking it back, in words.
pub(super) fn describe((topic, change): &Change, is_back: bool) -> String {
    match change {
        SourceChange::AddedAcl(acl) => format!("{} {acl}", if is_back { "remove" } else { "add" }),
        SourceChange::Config { name, value, earlier } => match if is_back { earlier.as_ref() } else { Some(value) } {
            Some(value) => format!("set {name}={value} for topic {topic}"),
            None => format!("reset {name} of topic {topic}"),
        },
    }
}

impl Plan {
    pub fn step(&mut self, text: impl Into<String>) -> &mut Self {
        self.steps.push((text.into(), Vec::new()));
        self
    }

    /// Lists changes at the source below the last step.
    pub fn changes(&mut self, changes: &[Change], is_back: bool) -> &mut Self {
        if let Some((_, details)) = self.steps.last_mut() {
            details.extend(changes.iter().map(|change| describe(change, is_back)));
        }
        self
    }

    pub fn warn(&mut self, text: impl Into<String>) -> &mut Self {
        self.warnings.push(text.into());
        self
    }

    pub fn warn_of(&mut self, warnings: Vec<String>) {
        self.warnings.extend(warnings);
    }

    /// `what` is like "switch 3 topics".
    pub fn show(&self, dry_run: DryRun, target: &mut Client, what: &str) -> Result<(), Failure> {
        dry_run.announce(target, what)?;
        for (number, (text, details)) in (1..).zip(&self.steps) {
            failure::note(&printable(&format!("  {number}. {text}")));
            details.iter().for_each(|detail| failure::note(&printable(&format!("       {detail}"))));
        }
        self.warnings.iter().for_each(|warning| failure::note(&printable(warning)));
        Ok(())
    }

    pub fn to_json(&self) -> Value {
        let steps = self.steps.iter().map(|(text, details)| json!({ "step": text, "source_changes": details }));
        json!({ "steps": steps.collect::<Value>(), "warnings": self.warnings })
    }
}
