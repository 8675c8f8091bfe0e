//! Turns a dead letter (KIP-1191) into the record that has failed.
//!
//! A letter is a record whose headers name the topic, partition and offset of another one. If it has a value, it is a
//! copy of that record with these headers added. A null value tells nothing: the group may copy no records, the record
//! may have been too large, or its value may have been null.
//!
//! A share group may deliver uncommitted records, and their letters do not say so. So the record's leader is asked.

use chronik_admin::hints::explained;
use chronik_admin::produce::json::Record;
use chronik_admin::produce::letters::{Original, PREFIX, is_own_header};
use chronik_client::ClientError;
use chronik_client::uncommitted::Uncommitted;
use chronik_wire::printable;

/// The record to write to `target` for a line: the original if it is a letter. The error is a message for users.
pub(super) fn replayed<'l>(
    mut line: Record<'l>,
    target: &str,
    state_of: impl FnOnce(&Original) -> Result<Option<Uncommitted>, ClientError>,
) -> Result<Record<'l>, String> {
    // A record in the topic that its headers name is no letter. Replays of earlier releases have left such records.
    let original = Original::named_by(&line.headers).filter(|it| line.topic.as_deref() != Some(it.topic.as_str()));
    let Some(original) = original else { return Ok(line) };
    let Original { topic, partition, offset } = &original;
    if topic != target {
        return Err(format!(
            "it is a dead letter of topic {}.\n  \
             To replay it, write it to that topic. To copy letters as they are, add --keep-dead-letters.",
            printable(topic)
        ));
    }
    let unknown =
        |why: ClientError| format!("it is a dead letter, and its record cannot be checked: {}", explained(&why));
    if let Some(state) = state_of(&original).map_err(unknown)? {
        return Err(format!(
            "it is a dead letter of a record whose transaction is {}, and a copy would be a committed record.\n  \
             Remove the line. To write it nevertheless, remove its headers that begin with {PREFIX}",
            state.name()
        ));
    }
    if line.value.is_none() {
        return Err(format!(
            "it is a dead letter without a copy of its record's value.\n  \
             If the topic still has that record, this prints a line to write instead: \
             chronik consume {topic} --partition {partition} --offset {offset} --until-offset {} --json\n  \
             Letters have copies if their group has errors.deadletterqueue.copy.record.enable=true, and their topic takes the \
             record's size.",
            offset.saturating_add(1)
        ));
    }
    line.headers.retain(|(name, _)| !is_own_header(name));
    line.partition = Some(*partition);
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn line(from: &str, value: Value, names: &[(&str, &str)]) -> String {
        let headers = Vec::from_iter(names.iter().map(|(key, value)| json!({ "key": key, "value": value })));
        json!({ "topic": from, "partition": 1, "key": "k", "value": value, "headers": headers }).to_string()
    }

    const HEADERS: [(&str, &str); 5] = [
        ("trace", "a"),
        ("__dlq.errors.topic", "jobs"),
        ("__dlq.errors.partition", "4"),
        ("__dlq.errors.offset", "7"),
        ("__dlq.errors.group", "workers"),
    ];

    fn replay<'l>(line: &'l str, target: &str) -> Result<Record<'l>, String> {
        replayed(Record::parse(line.as_bytes()).expect("valid"), target, |_| Ok(None))
    }

    #[test]
    fn a_letter_with_a_copy_becomes_its_record() {
        let letter = line("dlq.jobs", json!(""), &HEADERS);
        let record = replay(&letter, "jobs").expect("it has a copy");
        assert_eq!((record.partition, record.key.as_deref()), (Some(4), Some(&b"k"[..])));
        assert_eq!(record.headers, [(b"trace"[..].into(), Some(b"a"[..].into()))]);
        assert!(replay(&letter, "mails").expect_err("another topic").contains("a dead letter of topic jobs"));
    }

    #[test]
    fn a_letter_with_only_a_key_is_refused() {
        let why = replay(&line("dlq.jobs", Value::Null, &HEADERS), "jobs").expect_err("it has no copy");
        assert!(why.contains("consume jobs --partition 4 --offset 7 --until-offset 8 --json"), "{why}");
    }

    #[test]
    fn other_records_with_such_headers_are_not_changed() {
        for line in [line("jobs", Value::Null, &HEADERS), line("dlq.jobs", Value::Null, &HEADERS[..3])] {
            assert_eq!(replay(&line, "copy"), Record::parse(line.as_bytes()));
        }
    }
}
