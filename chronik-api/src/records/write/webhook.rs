//! Makes one record of any request: the body is its value, unchanged.

use super::body::Record;
use crate::http::path;
use crate::records::refusal::{Refusal, code};
use bytes::Bytes;

/// The headers that each record keeps, besides those of CloudEvents.
const KEPT: [&str; 3] = ["content-type", "content-encoding", "traceparent"];

/// The names of `headers` are in lower case. `stored` has those of `http.stored_headers`.
pub fn parse<'h>(
    query: &str,
    headers: impl Iterator<Item = (&'h str, &'h [u8])>,
    stored: &[String],
    body: Bytes,
) -> Result<Record, Refusal> {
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
            _ => return Err(refuse("is repeated or unknown. This route takes key and partition")),
        }
    }
    for (name, value) in headers {
        if let Some(attribute) = name.strip_prefix("ce-") {
            // CloudEvents are percent-encoded in HTTP, and not in Kafka. Some senders do not encode them.
            let decoded = std::str::from_utf8(value).ok().and_then(|text| path::decode(text).ok());
            let value = decoded.map_or_else(|| value.to_vec(), String::into_bytes);
            record.headers.push((format!("ce_{attribute}").into(), Some(value.into())));
        } else if KEPT.contains(&name) || stored.iter().any(|stored| stored.eq_ignore_ascii_case(name)) {
            record.headers.push((name.to_owned().into(), Some(value.to_vec().into())));
        }
    }
    Ok(record)
}
