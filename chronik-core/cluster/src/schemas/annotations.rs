//! The metadata and the rules of schemas. Records have them as JSON with sorted keys and without empty fields, so that equal ones
//! have equal texts. The empty text means none.

use chronik_core::schemas::Config;
use chronik_wire::schemas::{Error, Metadata, RuleSet, code};
use serde_json::Value;
use std::collections::BTreeSet;

/// The size of the metadata, and that of the rules. A new version inherits both.
const BYTES_MAX: usize = 256 << 10;
/// The nesting of a rule set. Its lists have rules, which have lists and maps.
const DEPTH_MAX: usize = 8;
/// The number of a version that was registered with the field `version`. It is not inherited.
const VERSION_PROPERTY: &str = "confluent:version";

/// The metadata and the rules of a schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Annotations {
    pub metadata: String,
    pub rules: String,
}

fn bounded(what: &str, json: serde_json::Result<String>) -> Result<String, Error> {
    let json = json.ok().filter(|json| json != "{}").unwrap_or_default();
    if json.len() > BYTES_MAX {
        let message = format!("The {what} has {} bytes, and the limit is {BYTES_MAX}. Shorten it.", json.len());
        return Err(Error::new(code::TOO_LARGE, message));
    }
    Ok(json)
}

pub(super) fn metadata_text(metadata: &Metadata) -> Result<String, Error> {
    bounded("metadata", serde_json::to_string(metadata))
}

pub(super) fn metadata_of(text: &str) -> Option<Metadata> {
    (!text.is_empty()).then(|| serde_json::from_str(text).ok())?
}

pub(super) fn rules_of(text: &str) -> Option<RuleSet> {
    (!text.is_empty()).then(|| serde_json::from_str(text).ok())?
}

fn is_deeper(value: &Value, depth: usize) -> bool {
    match value {
        Value::Array(items) => depth == 0 || items.iter().any(|item| is_deeper(item, depth - 1)),
        Value::Object(fields) => depth == 0 || fields.values().any(|field| is_deeper(field, depth - 1)),
        _ => false,
    }
}

/// Some clients leave such a field out, and others send it.
fn is_default(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}

pub(super) fn rules_text(rules: &RuleSet) -> Result<String, Error> {
    let invalid = |why: String| Error::new(code::INVALID_RULES, format!("The ruleSet is invalid: {why}."));
    if rules.values().any(|value| is_deeper(value, DEPTH_MAX)) {
        return Err(invalid(format!("it has more than {DEPTH_MAX} levels")));
    }
    let mut rules = rules.clone();
    rules.retain(|_, value| !is_default(value));
    for (list, value) in rules.iter_mut().filter(|(name, _)| name.ends_with("Rules")) {
        let mut names = BTreeSet::new();
        for rule in value.as_array_mut().ok_or_else(|| invalid(format!("{list:.80} must be a list of rules")))? {
            let name = rule.get("name").and_then(Value::as_str).map(str::to_owned);
            if !name.is_some_and(|name| names.insert(name)) {
                return Err(invalid(format!("each rule in {list:.80} needs a name of its own")));
            }
            rule.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !is_default(value)));
        }
    }
    bounded("ruleSet", serde_json::to_string(&rules))
}

/// Later tags and properties replace earlier ones with the same key.
fn merge_metadata(texts: [&str; 3]) -> Result<String, Error> {
    let mut merged = Metadata::default();
    for Metadata { tags, properties, sensitive } in texts.into_iter().filter_map(metadata_of) {
        merged.tags.extend(tags);
        merged.properties.extend(properties);
        merged.sensitive.extend(sensitive);
    }
    metadata_text(&merged)
}

/// Later rules follow the earlier ones of their list, and replace those with the same name.
fn merge_rules(texts: [&str; 3]) -> Result<String, Error> {
    let mut merged = RuleSet::new();
    for (list, later) in texts.into_iter().filter_map(rules_of).flatten() {
        match (merged.get_mut(&list), later) {
            (Some(Value::Array(earlier)), Value::Array(later)) => {
                let replaced: BTreeSet<_> = later.iter().map(|rule| rule["name"].as_str()).collect();
                earlier.retain(|rule| !replaced.contains(&rule["name"].as_str()));
                earlier.extend(later);
            }
            (_, later) => drop(merged.insert(list, later)),
        }
    }
    bounded("ruleSet", serde_json::to_string(&merged))
}

impl Annotations {
    /// Merges the defaults of a configuration before these, and its overrides after them.
    pub fn configured(self, config: &Config) -> Result<Self, Error> {
        type Merge = fn([&str; 3]) -> Result<String, Error>;
        let between = |first: &Option<String>, own: String, last: &Option<String>, merge: Merge| match (first, last) {
            (None, None) => Ok(own),
            _ => merge([first.as_deref().unwrap_or_default(), &own, last.as_deref().unwrap_or_default()]),
        };
        Ok(Self {
            metadata: between(&config.default_metadata, self.metadata, &config.override_metadata, merge_metadata)?,
            rules: between(&config.default_rules, self.rules, &config.override_rules, merge_rules)?,
        })
    }
}

/// The metadata with the number of its version. So each version that repeats a text has its own id.
pub(super) fn numbered(metadata: &str, version: i32) -> Result<String, Error> {
    let mut metadata = metadata_of(metadata).unwrap_or_default();
    metadata.properties.insert(VERSION_PROPERTY.to_owned(), version.to_string());
    metadata_text(&metadata)
}

pub(super) fn is_numbered(metadata: &str) -> bool {
    metadata.contains(VERSION_PROPERTY) && property(metadata, VERSION_PROPERTY).is_some()
}

/// The metadata without the number of its version.
pub(super) fn unnumbered(metadata: &str) -> Result<String, Error> {
    if !metadata.contains(VERSION_PROPERTY) {
        return Ok(metadata.to_owned());
    }
    let Some(mut metadata) = metadata_of(metadata) else { return Ok(String::new()) };
    metadata.properties.remove(VERSION_PROPERTY);
    metadata_text(&metadata)
}

pub(super) fn property(metadata: &str, name: &str) -> Option<String> {
    metadata_of(metadata)?.properties.remove(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(json: &str) -> Result<String, u32> {
        rules_text(&rules_of(json).expect("an object")).map_err(|why| why.error_code)
    }

    #[test]
    fn equal_rules_have_equal_texts() {
        let sent =
            r#"{"migrationRules":[],"domainRules":[{"type":"CEL","name":"a","doc":null,"disabled":false,"tags":[]}]}"#;
        assert_eq!(rules(sent).as_deref(), Ok(r#"{"domainRules":[{"name":"a","type":"CEL"}]}"#));
        assert_eq!(rules(r#"{"domainRules":null}"#).as_deref(), Ok(""));
    }

    #[test]
    fn malformed_rules_are_refused() {
        let deep = format!(r#"{{"other":{}{}}}"#, "[".repeat(DEPTH_MAX + 1), "]".repeat(DEPTH_MAX + 1));
        let twice = r#"{"domainRules":[{"name":"a"},{"name":"a"}]}"#;
        for malformed in [r#"{"domainRules":"a"}"#, r#"{"domainRules":[1]}"#, twice, &deep] {
            assert_eq!(rules(malformed), Err(code::INVALID_RULES), "{malformed}");
        }
        let large = format!(r#"{{"domainRules":[{{"name":"{}"}}]}}"#, "a".repeat(BYTES_MAX));
        assert_eq!(rules(&large), Err(code::TOO_LARGE));
    }

    #[test]
    fn defaults_come_before_and_overrides_after() {
        let config = Config {
            default_metadata: Some(r#"{"properties":{"a":"default","b":"default"},"sensitive":["a"]}"#.into()),
            override_metadata: Some(r#"{"properties":{"c":"override"}}"#.into()),
            default_rules: Some(r#"{"domainRules":[{"expr":"default","name":"x"},{"name":"y"}]}"#.into()),
            override_rules: Some(r#"{"domainRules":[{"name":"z"}]}"#.into()),
            ..Config::default()
        };
        let own = Annotations {
            metadata: r#"{"properties":{"b":"own","c":"own"},"sensitive":["b"]}"#.into(),
            rules: r#"{"domainRules":[{"expr":"own","name":"z"},{"name":"x"}]}"#.into(),
        };
        let merged = own.configured(&config).expect("it is small");
        assert_eq!(merged.metadata, r#"{"properties":{"a":"default","b":"own","c":"override"},"sensitive":["a","b"]}"#);
        assert_eq!(merged.rules, r#"{"domainRules":[{"name":"y"},{"name":"x"},{"name":"z"}]}"#);
        assert_eq!(merged.clone().configured(&config), Ok(merged));
    }
}
