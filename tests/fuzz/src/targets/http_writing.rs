//! What a writer sends over HTTP: a body in the v2 format, and the query and the headers of a webhook.

use crate::target::{Seen, Target, about};
use bytes::Bytes;
use chronik_schema::json;
use chronik_web::records::write::body::{self, FORMATS, Format};
use chronik_web::records::write::webhook;

/// The target `http-body`. The first byte selects the format.
pub struct Bodies;

/// The target `http-webhook`. The first line is the query, and the others are headers.
pub struct Webhooks;

impl Target for Bodies {
    fn name(&self) -> &'static str {
        "http-body"
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        let seeds: [&[u8]; 4] = [
            b"\0{\"records\":[{\"key\":{ \"a \\\"\": [1.50, true] },\"value\":{\"b\":\"\\u00e4\"},\"partition\":1}, {\"value\":null}]}",
            b"\x01{\"records\":[{\"value\":\"YWJj\",\"timestamp\":17,\"headers\":[{\"key\":\"h\",\"value\":\"YQ==\"},{\"key\":\"\"}]}]}",
            b"\x02 { \"records\" : [ { \"key\" : \"\", \"value\" : \"a\\n\" } ] } ",
            b"\x03{\"key_schema\":\"\\\"int\\\"\",\"records\":[{\"key\":1,\"value\":[]}],\"value_schema_id\":7}",
        ];
        seeds.map(Into::into).into()
    }

    fn words(&self) -> &[&'static [u8]] {
        &[
            b"\"records\":",
            b"\"key\":",
            b"\"value\":",
            b"\"headers\":",
            b"null",
            b"{\"value\":0},",
            b"\\ud800",
            b"[[",
            b"-1e9",
        ]
    }

    fn feed(&self, input: &[u8]) -> Seen {
        let Some((format, text)) = input.split_first() else { return Seen::refused("empty", None) };
        let format = FORMATS[usize::from(*format) % FORMATS.len()];
        let written = match body::parse(&Bytes::copy_from_slice(text), format) {
            Ok(written) => written,
            Err(why) => {
                assert!(why.status.is_client_error() && why.message.len() < 2_000, "{why:?}");
                return Seen::refused((why.code, why.message.matches(' ').count().min(30)), None);
            }
        };
        let headers: usize = written.records.iter().map(|record| record.headers.len()).sum();
        assert_eq!(written.elements, written.records.len() + headers);
        assert!(written.elements <= text.len() / body::ELEMENT_BYTES_MIN, "its memory was taken before");
        let is_json = |bytes| serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok();
        assert!(is_json(text), "what is taken is JSON");
        // This parser refuses deep nesting, and halves of surrogate pairs.
        if let Ok(whole) = json::parse(&String::from_utf8_lossy(text)) {
            let records = whole.get("records").and_then(json::Value::as_array).expect("records");
            assert_eq!(records.len(), written.records.len());
            for (sent, record) in records.iter().zip(&written.records) {
                assert!(sent.get("value").is_some());
                for (name, read) in [("key", &record.key), ("value", &record.value)] {
                    let sent = sent.get(name).filter(|sent| !sent.is_null());
                    assert_eq!(sent.is_some(), read.is_some(), "only null is a tombstone");
                    let Some((sent, read)) = sent.zip(read.as_ref()) else { continue };
                    let read = String::from_utf8_lossy(read);
                    match format {
                        Format::Text => assert_eq!(sent.as_str(), Some(&*read)),
                        Format::Binary => assert!(sent.as_str().is_some()),
                        Format::Json if name == "key" => {
                            let written = |value: &json::Value| {
                                let mut out = String::new();
                                value.write_with(&mut out, false, json::Number::write_as_java_double);
                                out
                            };
                            assert_eq!(json::parse(&read).ok().map(|read| read.to_string()), Some(written(sent)));
                        }
                        _ => assert_eq!(json::parse(&read).ok().map(|read| read.to_string()), Some(sent.to_string())),
                    }
                }
            }
        }
        Seen::taken((input[0] % 6, about(written.records.len()), about(headers)))
    }

    /// The second parser takes up to 100 bytes for two of the input.
    fn more_memory_bytes(&self) -> usize {
        1 << 20
    }
}

impl Target for Webhooks {
    fn name(&self) -> &'static str {
        "http-webhook"
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        vec![
            b"key=a+%C3%A4&partition=3\nce-id:%41%\ncontent-type:a/b\nauthorization:Basic YQ==\nx-kept:1\ncookie:a"
                .into(),
        ]
    }

    fn words(&self) -> &[&'static [u8]] {
        &[b"&key=", b"&partition=", b"\nce-", b"%ff", b"\ncookie:"]
    }

    fn feed(&self, input: &[u8]) -> Seen {
        let mut lines = input.split(|byte| *byte == b'\n');
        let query = String::from_utf8_lossy(lines.next().unwrap_or_default());
        // The server takes no more headers.
        let headers = lines.take(64).filter_map(|line| {
            let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
            Some((std::str::from_utf8(name).ok()?, &value[1..]))
        });
        let mut config = chronik_api::config::Http::default();
        config.stored_headers.0.push("x-kept".into());
        match webhook::parse(&query, headers, &config, Bytes::from_static(b"body")) {
            Ok((record, _)) => {
                assert_eq!(record.value.as_deref(), Some(&b"body"[..]));
                assert!(record.headers.iter().all(|(name, _)| name != "authorization" && name != "cookie"));
                Seen::taken((record.key.map(|key| about(key.len())), record.partition.is_some(), record.headers.len()))
            }
            Err(why) => Seen::refused((why.code, about(why.message.len())), None),
        }
    }
}
