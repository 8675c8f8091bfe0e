//! Reads the body of a request that has come over HTTP.

use super::{Error, Request, Schema, code};
use serde_json::from_slice;

/// The maximum number of JSON values in a body. The text of a schema is one. Each takes up to some hundred bytes when it is
/// parsed, so the size of the body alone does not bound the memory.
const VALUES_MAX: usize = 5_000;
/// The codes of a body that is not JSON, and of one with wrong fields.
const NOT_JSON: u32 = 400;
const WRONG_FIELDS: u32 = 422;

const SCHEMA_EXAMPLE: &str = r#"The body must be an object whose field "schema" has the schema as a string, like {"schema": "{\"type\": \"int\"}"}."#;

impl Request {
    /// Puts the body into a request that takes one: its schema, its configuration or its mode.
    pub fn read_body(&mut self, body: &[u8]) -> Result<(), Error> {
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
        match self {
            Self::Register { schema, .. } | Self::Find { schema, .. } | Self::Check { schema, .. } => {
                let sent: Schema =
                    from_slice(body).map_err(|why| invalid(code::INVALID_SCHEMA, why, SCHEMA_EXAMPLE))?;
                if sent.schema.is_empty() {
                    return Err(Error::new(code::INVALID_SCHEMA, format!("The schema is missing. {SCHEMA_EXAMPLE}")));
                }
                // Clients write −1 and 0 for "none".
                let (id, version) = (sent.id.filter(|id| *id >= 0), sent.version.filter(|version| *version > 0));
                *schema = Schema { id, version, ..sent };
            }
            Self::SetConfig { config, .. } => {
                let example = r#"Send an object like {"compatibility": "FULL"}."#;
                *config = from_slice(body).map_err(|why| invalid(WRONG_FIELDS, why, example))?;
            }
            Self::SetMode { mode, .. } => {
                let example = r#"Send an object like {"mode": "READONLY"}."#;
                *mode = from_slice::<super::Mode>(body).map_err(|why| invalid(code::INVALID_MODE, why, example))?.mode;
            }
            _ => {}
        }
        Ok(())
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
