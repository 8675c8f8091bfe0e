//! Checks the form of a rule set. Clients run the rules, and cannot read a schema that has a malformed one.

use super::{Error, RuleSet, code};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Confluent's limit.
const NAME_CHARS_MAX: usize = 64;
/// The lists of a rule set, with the modes of their rules. The last mode has two directions.
const LISTS: [(&str, [&str; 3]); 3] = [
    ("migrationRules", ["UPGRADE", "DOWNGRADE", "UPDOWN"]),
    ("domainRules", ["WRITE", "READ", "WRITEREAD"]),
    ("encodingRules", ["WRITE", "READ", "WRITEREAD"]),
];

/// Of a field that begins with `_`, only the type is checked.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    name: String,
    kind: Option<String>,
    mode: Option<String>,
    on_success: Option<String>,
    on_failure: Option<String>,
    #[serde(rename = "type")]
    _type: String,
    #[serde(rename = "expr")]
    _expr: Option<String>,
    #[serde(rename = "tags")]
    _tags: Option<Vec<String>>,
    #[serde(rename = "params")]
    _params: Option<BTreeMap<String, Value>>,
    #[serde(rename = "disabled")]
    _disabled: Option<bool>,
}

impl Rule {
    fn check(&self, modes: [&str; 3]) -> Result<(), String> {
        let Self { name, kind, mode, on_success, on_failure, .. } = self;
        if !name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            || !name.chars().all(|it| it.is_alphanumeric() || matches!(it, '_' | '-'))
            || name.chars().count() > NAME_CHARS_MAX
        {
            let remedy = format!("Use up to {NAME_CHARS_MAX} letters, digits, _ and -, and begin with a letter or _");
            return Err(format!("has the name '{name:.80}'. {remedy}"));
        }
        if let Some(kind) = kind.as_deref().filter(|kind| !matches!(*kind, "CONDITION" | "TRANSFORM")) {
            return Err(format!("has the kind '{kind:.40}'. Use CONDITION or TRANSFORM"));
        }
        let (mode, [.., both]) = (mode.as_deref().unwrap_or("WRITEREAD"), modes);
        if !modes.contains(&mode) {
            return Err(format!("has the mode '{mode:.40}'. Use one of {}", modes.join(", ")));
        }
        match on_success.iter().chain(on_failure).find(|actions| mode != both && actions.contains(',')) {
            Some(actions) => Err(format!("has the actions '{actions:.80}'. Use one action, or the mode {both}")),
            None => Ok(()),
        }
    }
}

/// `field` is the name of the rule set in its request.
pub fn check_rules(field: &str, rules: &RuleSet) -> Result<(), Error> {
    let invalid = |why: String| Error::new(code::INVALID_RULES, format!("The {field} is invalid: {why}."));
    let mut names = BTreeSet::new();
    for (list, modes) in LISTS {
        let Some(all) = rules.get(list).filter(|all| !all.is_null()) else { continue };
        let all = all.as_array().ok_or_else(|| invalid(format!("{list} must be a list of rules")))?;
        for (number, rule) in (1..).zip(all) {
            let invalid = |why: String| invalid(format!("rule {number} of {list} {why}"));
            let rule = Rule::deserialize(rule).map_err(|why| {
                let example = r#"{"name": "positive", "kind": "CONDITION", "type": "CEL", "expr": "message.n > 0"}"#;
                invalid(format!("is malformed: {:.200}. Write it like {example}", why.to_string()))
            })?;
            rule.check(modes).map_err(invalid)?;
            if let Some(name) = names.replace(rule.name) {
                return Err(invalid(format!("has the name '{name}' of another rule. Rename it")));
            }
        }
    }
    Ok(())
}
