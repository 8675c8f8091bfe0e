//! Makes one record of any request: the body is its value.

use super::body::Record;
use crate::http::path;
use crate::records::refusal::{Refusal, code};
use bytes::Bytes;
use chronik_config::Http;

/// The headers that each record keeps, besides those of CloudEvents.
const KEPT: [&str; 3] = ["content-type", "content-encoding", "traceparent"];

/// Also returns whether the value must be encoded with the topic's latest schema. The names of `headers` are in lower case.
pub fn parse<'h>(
    query: &str,
    headers: impl Iterator<Item = (&'h str, &'h [u8])>,
    config: &Http,
    body: Bytes,
) -> Result<(Record, bool), Refusal> {
    let mut has_schema = false;
    let mut record = Record { value: Some(body), ..Record::default() };
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        // The message omits the value, which may be a secret.
        let refuse = |why: &str| Refusal::new(code::BAD_REQUEST, format!("The parameter {name:.80} {why}."));
        let value = path::decode(&value.replace('+', " ")).map_err(|_| refuse("is not percent-encoded UTF-8"))?;
        match name {
            "key" if record.key.is_none() => record.key = Some(value.into()),
            "partition" if record.partition.is_none() => {
                record.partition = Some(value.parse().map_err(|_| refuse("must be the number of a partition"))?);
            }
            "schema" if !has_schema => {
                has_schema = (value == "latest").ok_or_else(|| refuse("must be latest")).map(|()| true)?
            }
            _ if config.ignored_parameters.0.iter().any(|ignored| ignored == name) => {}
            _ => {
                let known = "This route takes key, partition, schema, and those in http.ignored_parameters";
                return Err(refuse(&format!("is repeated or unknown. {known}")));
            }
        }
    }
    for (name, value) in headers {
        if let Some(attribute) = name.strip_prefix("ce-") {
            // CloudEvents are percent-encoded in HTTP, and not in Kafka. Some senders do not encode them.
            let decoded = std::str::from_utf8(value).ok().and_then(|text| path::decode(&unquoted(text)).ok());
            let value = decoded.map_or_else(|| value.to_vec(), String::into_bytes);
            record.headers.push((format!("ce_{attribute}").into(), Some(value.into())));
        } else if has_schema && matches!(name, "content-type" | "content-encoding") {
            // They describe the body, and not the encoded value.
        } else if KEPT.contains(&name) || config.stored_headers.0.iter().any(|stored| stored.eq_ignore_ascii_case(name))
        {
            record.headers.push((name.to_owned().into(), Some(value.to_vec().into())));
        }
    }
    Ok((record, has_schema))
}

/// The content of a quoted string of HTTP, or else the whole text. Other quotes in an attribute are percent-encoded.
fn unquoted(text: &str) -> String {
    let Some(inner) = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else { return text.to_owned() };
    let mut chars = inner.chars();
    std::iter::from_fn(|| chars.next().and_then(|char| if char == '\\' { chars.next() } else { Some(char) })).collect()
}
