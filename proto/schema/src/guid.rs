//! The guid of a schema: the same in every registry that has the same text, references, metadata and rules.

use std::error::Error;
use std::fmt;
use std::str::FromStr;

use crate::json::{Value, sort_as_java};

/// An MD5 digest, written as a UUID. Different schemas can have the same one, so a registry must compare their contents.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guid([u8; 16]);

impl Guid {
    /// Computes the guid from the stored text, the direct references (name, subject, version), and the fields `metadata` and
    /// `ruleSet` of the registry's API.
    pub fn of(
        text: &str,
        references: &[(&str, &str, i32)],
        metadata: Option<&Value>,
        rule_set: Option<&Value>,
    ) -> Self {
        let mut bytes = text.as_bytes().to_vec();
        for (name, subject, version) in references {
            bytes.extend([name.as_bytes(), subject.as_bytes(), &version.to_be_bytes()].concat());
        }
        if let Some(metadata) = metadata.filter(|it| !it.is_null()) {
            bytes.push(1);
            add_fields(&mut bytes, metadata, &["tags", "properties", "sensitive"]);
        }
        if let Some(rule_set) = rule_set.filter(|it| !it.is_null()) {
            bytes.push(1);
            let lists = ["migrationRules", "domainRules", "encodingRules"].map(|list| rule_set.get(list)?.as_array());
            lists.into_iter().flatten().flatten().for_each(|rule| add_rule(&mut bytes, rule));
        }
        Self(md5::compute(&bytes).0)
    }

    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

fn add_rule(bytes: &mut Vec<u8>, rule: &Value) {
    add_fields(bytes, rule, &["name", "doc"]);
    for (field, default) in [("kind", "TRANSFORM"), ("mode", "WRITEREAD")] {
        bytes.extend(rule.get(field).and_then(Value::as_str).unwrap_or(default).as_bytes());
    }
    add_fields(bytes, rule, &["type", "tags", "params", "expr", "onSuccess", "onFailure"]);
    if rule.get("disabled") == Some(&Value::Bool(true)) {
        bytes.push(1);
    }
}

fn add_fields(bytes: &mut Vec<u8>, object: &Value, fields: &[&str]) {
    fields.iter().filter_map(|field| object.get(field)).for_each(|value| add_value(bytes, value));
}

/// Adds the texts in a value without separators. Arrays are sets, and both they and objects are sorted as in Java.
fn add_value(bytes: &mut Vec<u8>, value: &Value) {
    let mut entries: Vec<(&str, &Value)> = match value {
        Value::Null => return,
        Value::String(text) => return bytes.extend(text.as_bytes()),
        Value::Bool(_) | Value::Number(_) => return bytes.extend(value.to_string().as_bytes()),
        Value::Array(items) => items.iter().filter_map(|item| Some((item.as_str()?, &Value::Null))).collect(),
        Value::Object(object) => object.iter().collect(),
    };
    sort_as_java(&mut entries);
    entries.dedup_by_key(|entry| entry.0);
    for (key, value) in entries {
        bytes.extend(key.as_bytes());
        add_value(bytes, value);
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

impl fmt::Debug for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Accepts a UUID, with or without its hyphens.
impl FromStr for Guid {
    type Err = InvalidGuid;

    fn from_str(text: &str) -> Result<Self, InvalidGuid> {
        let is_grouped = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        let hex = if is_grouped { text.replace('-', "") } else { text.to_owned() };
        let is_hex = hex.len() == 32 && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
        let value = u128::from_str_radix(&hex, 16).ok().filter(|_| is_hex).ok_or(InvalidGuid)?;
        Ok(Self(value.to_be_bytes()))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidGuid;

impl fmt::Display for InvalidGuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a guid has 32 hexadecimal digits, such as 095d71cf-1255-6b9d-5e33-0ad575b3df5d")
    }
}

impl Error for InvalidGuid {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::parse;

    fn of_bytes(bytes: &str) -> Guid {
        Guid(md5::compute(bytes).0)
    }

    #[test]
    fn a_guid_is_written_and_read_as_a_uuid() {
        let guid = Guid::of("\"string\"", &[], None, Some(&Value::Null));
        assert_eq!(guid.to_string(), "095d71cf-1255-6b9d-5e33-0ad575b3df5d");
        assert_eq!(guid.to_string().parse(), Ok(guid));
        assert_eq!("095D71CF12556B9D5E330AD575B3DF5D".parse(), Ok(guid));
        for wrong in ["", "1", "+95d71cf-1255-6b9d-5e33-0ad575b3df5d", "095d71cf1-255-6b9d-5e33-0ad575b3df5d"] {
            assert_eq!(wrong.parse::<Guid>(), Err(InvalidGuid), "{wrong}");
        }
    }

    #[test]
    fn references_metadata_and_rules_follow_the_text() {
        assert_eq!(
            Guid::of("T", &[("n", "s", 258), ("a", "b", 1)], None, None),
            of_bytes("Tns\0\0\x01\x02ab\0\0\0\x01")
        );

        let metadata = r#"{"sensitive":["z","y"],"properties":{"b":"2","a":"1"},"tags":{"f":["Q","P","Q"]}}"#;
        assert_eq!(Guid::of("T", &[], parse(metadata).ok().as_ref(), None), of_bytes("T\x01fPQa1b2yz"));
        assert_eq!(Guid::of("T", &[], parse("{}").ok().as_ref(), None), of_bytes("T\x01"));

        let rules = r#"{"domainRules":[{"expr":"e","name":"d","kind":"CONDITION","mode":"WRITE","type":"CEL","disabled":true}],
            "migrationRules":[{"name":"m","doc":null,"params":{"k":"v"},"disabled":false}]}"#;
        let expected = of_bytes("T\x01mTRANSFORMWRITEREADkvdCONDITIONWRITECELe\x01");
        assert_eq!(Guid::of("T", &[], None, parse(rules).ok().as_ref()), expected);
    }
}
