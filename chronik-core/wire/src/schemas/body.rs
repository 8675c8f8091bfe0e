//! Reads the body of a request that has come over HTTP. It refuses the fields of Confluent's API that would have no effect.

use super::{Config, Error, LATEST, Request, Schema, check_rules, code};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, from_slice, json};

/// The maximum number of JSON values in a body. The text of a schema is one. Each takes up to some hundred bytes when it is
/// parsed, so the size of the body alone does not bound the memory.
const VALUES_MAX: usize = 5_000;
/// The codes of a body that is not JSON, and of one with wrong fields.
const NOT_JSON: u32 = 400;
const WRONG_FIELDS: u32 = 422;

const SCHEMA_EXAMPLE: &str = r#"The body must be an object whose field "schema" has the schema as a string, like {"schema": "{\"type\": \"int\"}"}."#;

/// The fields of a registration that edit the tags in the text.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TagEdits {
    schema_tags_to_add: Option<Vec<IgnoredAny>>,
    schema_tags_to_remove: Option<Vec<IgnoredAny>>,
    propagate_schema_tags: Option<bool>,
}

impl TagEdits {
    fn refuse(self) -> Result<(), Error> {
        let fields = [
            ("schemaTagsToAdd", self.schema_tags_to_add.is_some_and(|tags| !tags.is_empty())),
            ("schemaTagsToRemove", self.schema_tags_to_remove.is_some_and(|tags| !tags.is_empty())),
            ("propagateSchemaTags", self.propagate_schema_tags == Some(true)),
        ];
        let Some((field, _)) = fields.into_iter().find(|(_, is_set)| *is_set) else { return Ok(()) };
        let why = format!("The field {field} is not supported: this registry does not edit the text of a schema.");
        Err(Error::new(WRONG_FIELDS, format!("{why} Write the tags into the text, or into metadata.tags.")))
    }
}

/// Checks a setting that is not stored. It passes if its value describes what this registry does.
fn check_fixed_setting(name: &str, value: &Value) -> Result<(), Error> {
    let is = |text: &str| value.as_str().unwrap_or(&value.to_string()).eq_ignore_ascii_case(text);
    let (is_fulfilled, why) = match name {
        "compatibilityPolicy" => (is("STRICT"), "schemas are always compared as with STRICT"),
        "validateFields" => (is("false"), "reserved fields are not checked"),
        "validateRules" => (is("false"), "the expressions of rules are not checked"),
        "validateNewSchemas" | "validateNames" => {
            (is("true"), "names and defaults are checked, unless the subject's latest version has invalid ones")
        }
        "aliasForDeks" => (is(""), "this registry has no encryption keys"),
        _ => (false, "this registry has no setting with that name"),
    };
    if is_fulfilled {
        return Ok(());
    }
    let setting = format!("{name:.80}={:.80}", value.to_string());
    Err(Error::new(WRONG_FIELDS, format!("The setting {setting} is not supported: {why}. Leave it out.")))
}

/// Checks a configuration that was read from these fields. Returns the names of those that are null.
fn check_config(config: &Config, fields: Map<String, Value>) -> Result<Vec<String>, Error> {
    for (field, rules) in [("defaultRuleSet", &config.default_rule_set), ("overrideRuleSet", &config.override_rule_set)]
    {
        rules.iter().try_for_each(|rules| check_rules(field, rules))?;
    }
    let (known, mut nulls) = (json!(config), Vec::new());
    for (name, value) in fields {
        if value.is_null() {
            nulls.push(name);
        } else if known.get(&name).is_none() {
            check_fixed_setting(&name, &value)?;
        }
    }
    Ok(nulls)
}

impl Request {
    /// Puts the body into a request that takes one: its schema, its configuration or its mode. With the mode null, the request
    /// becomes [`Request::DeleteMode`].
    /// Returns the fields of a configuration that are null, which the request cannot express.
    pub fn read_body(&mut self, body: &[u8]) -> Result<Vec<String>, Error> {
        // Windows programs begin files with a byte order mark.
        let body = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body).trim_ascii();
        if !body.starts_with(b"{") {
            return Err(Error::new(NOT_JSON, "The body must be a JSON object in UTF-8."));
        }
        if count_values(body) > VALUES_MAX {
            let message =
                format!("The body has more than {VALUES_MAX} values. Use fewer references, properties and rules.");
            return Err(Error::new(code::TOO_LARGE, message));
        }
        let invalid = |code, why: serde_json::Error, remedy: &str| match why.is_data() {
            // The cause may quote the body.
            true => Error::new(code, format!("The body has a wrong field: {:.200}. {remedy}", why.to_string())),
            false => Error::new(NOT_JSON, format!("The body is not valid JSON: {why}.")),
        };
        let is_registration = matches!(self, Self::Register { .. });
        match self {
            Self::Register { schema, .. } | Self::Find { schema, .. } | Self::Check { schema, .. } => {
                let sent: Schema =
                    from_slice(body).map_err(|why| invalid(code::INVALID_SCHEMA, why, SCHEMA_EXAMPLE))?;
                if is_registration {
                    from_slice::<TagEdits>(body)
                        .map_err(|why| invalid(WRONG_FIELDS, why, "Leave it out."))?
                        .refuse()?;
                }
                // Such a request takes the text of the latest version. An import takes nothing from there.
                let annotates =
                    (sent.metadata.is_some() || sent.rule_set.is_some()) && sent.id.is_none_or(|id| id <= 0);
                if sent.schema.is_empty() && !(is_registration && annotates) {
                    return Err(Error::new(code::INVALID_SCHEMA, format!("The schema is missing. {SCHEMA_EXAMPLE}")));
                }
                // Clients write the id −1 and the version 0 for "none".
                let (id, version) = (sent.id.filter(|id| *id >= 0), sent.version.filter(|it| *it > 0 || *it == LATEST));
                *schema = Schema { id, version, ..sent };
            }
            Self::SetConfig { config, .. } => {
                let example = r#"Send an object like {"compatibility": "FULL"}."#;
                *config = from_slice(body).map_err(|why| invalid(WRONG_FIELDS, why, example))?;
                return check_config(config, from_slice(body).map_err(|why| invalid(WRONG_FIELDS, why, example))?);
            }
            Self::SetMode { subject, .. }
                if from_slice(body).is_ok_and(|it: Value| it.get("mode") == Some(&Value::Null)) =>
            {
                *self = Self::DeleteMode { subject: std::mem::take(subject) };
            }
            Self::SetMode { mode, .. } => {
                let example = r#"Send an object like {"mode": "READONLY"}."#;
                *mode = from_slice::<super::Mode>(body).map_err(|why| invalid(code::INVALID_MODE, why, example))?.mode;
            }
            _ => {}
        }
        Ok(Vec::new())
    }
}

/// An upper bound for the values inside the outermost one: each follows a comma or an opening bracket.
fn count_values(json: &[u8]) -> usize {
    let (mut count, mut is_in_string, mut bytes) = (0, false, json.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_values_outside_of_strings_count() {
        assert_eq!(super::count_values(br#"{"a": "[,{\",\\", "b": [1, 2]}"#), 4);
    }
}
