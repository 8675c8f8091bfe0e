//! Searches, downloads and the writing of records on the console. The steps in Chromium are in `clients/node/browser_records.js`.

use super::{ADMIN, Site, Visitor, WAIT};
use chronik_e2e::client::{TIMEOUT, is_missing};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{Header, Headers, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};

/// Markup that would run a script if it were not escaped, and words that a shell would run.
const HOSTILE: &str = "<img src=x onerror=\"window.ran=1\">'$(exit 1)' `exit 1` \\n!";

#[derive(Clone, Debug, Default, PartialEq)]
struct Record {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

fn some(bytes: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    Some(bytes.as_ref().to_vec())
}

fn record(key: Option<Vec<u8>>, value: Option<Vec<u8>>, headers: &[(&str, Option<Vec<u8>>)]) -> Record {
    Record { key, value, headers: headers.iter().map(|(name, value)| (name.to_string(), value.clone())).collect() }
}

fn write(site: &Site, topic: &str, partition: i32, records: &[Record]) {
    let producer: BaseProducer = site.kafka(ADMIN).create().expect("a producer");
    for Record { key, value, headers } in records {
        let add = |all: OwnedHeaders, (key, value): &(String, Option<Vec<u8>>)| {
            all.insert(Header { key, value: value.as_ref() })
        };
        let headers = Some(headers.iter().fold(OwnedHeaders::new(), add));
        let destination = BaseRecord::to(topic).partition(partition);
        let record = BaseRecord { key: key.as_ref(), payload: value.as_ref(), headers, ..destination };
        producer.send(record).map_err(|(why, _)| why).expect("there is room");
    }
    producer.flush(TIMEOUT).expect("all is acknowledged");
}

/// All records of a partition, as librdkafka reads them.
fn read(site: &Site, topic: &str, partition: i32) -> Vec<Record> {
    let consumer: BaseConsumer = site.kafka(ADMIN).set("group.id", "check").create().expect("a consumer");
    let (start, end) = consumer.fetch_watermarks(topic, partition, TIMEOUT).expect("the offsets");
    let mut assigned = TopicPartitionList::new();
    assigned.add_partition_offset(topic, partition, Offset::Offset(start)).expect("valid");
    consumer.assign(&assigned).expect("assigned");
    let next = |_| {
        let message = consumer.poll(TIMEOUT).expect("a record").expect("no error");
        let headers = message.headers().into_iter().flat_map(Headers::iter);
        Record {
            key: message.key().map(Vec::from),
            value: message.payload().map(Vec::from),
            headers: headers.map(|header| (header.key.to_owned(), header.value.map(Vec::from))).collect(),
        }
    };
    (start..end).map(next).collect()
}

fn admin(site: &Site, words: &str) {
    site.admin(&Vec::from_iter(words.split(' ')));
}

/// Each record is written by the shown command, and then by the dialog.
fn twice(records: &[Record]) -> Vec<Record> {
    records.iter().flat_map(|record| [record.clone(), record.clone()]).collect()
}

#[test]
#[ignore = "run by tests/run"]
fn records_that_are_sent_again_have_equal_bytes() {
    if is_missing("browser") {
        return;
    }
    let site = Site::start(&[]);
    admin(&site, "topic create odd copies --partitions 2");
    let repeated = [("a", some("1")), ("a", None), (HOSTILE, some(HOSTILE)), ("a", some("")), ("b", some(b"\xff\0"))];
    let many = Vec::from_iter((0..60).map(|_| ("many", some("x"))));
    let whole = [
        record(some(HOSTILE), some(r#"{"id":9007199254740993,"price":1.10}"#), &repeated),
        record(some(b"\0\xff\n"), some(b"\xc3\x28\0\r\n"), &[]),
        record(some(""), None, &[("line", some("a\nb"))]),
        record(None, some("\u{feff}a\r\nb\u{202e}\n"), &[]),
        record(some("a\nb"), some(""), &[]),
    ];
    let cut = [
        record(some("long"), some("ä".repeat(100_000)), &[]),
        record(some("binary"), some([0xff; 513]), &[]),
        record(some("headers"), some("x"), &many),
    ];
    let all = [&whole[..], &cut].concat();
    write(&site, "odd", 1, &all);
    site.browse("browser_records.js", "again");
    assert!(read(&site, "copies", 0) == twice(&all), "a copy differs");
    assert_eq!(read(&site, "copies", 1), twice(&whole), "they went through the fields for editing");
    assert!(read(&site, "odd", 1) == [all, twice(&whole[..1])].concat(), "a record stays in its partition");
}

#[test]
#[ignore = "run by tests/run"]
fn records_are_written_with_headers_null_and_schemas() {
    if is_missing("browser") {
        return;
    }
    let site = Site::start(&[]);
    site.browse("browser_records.js", "write");
    let large = 9_007_199_254_740_993_i64;
    let plain = [
        record(
            some("--help"),
            some(HOSTILE),
            &[("-a", some("1")), (HOSTILE, some(HOSTILE)), ("-a", some("")), ("none", None)],
        ),
        record(some(large.to_be_bytes()), None, &[("a=b", None), ("bytes", some(b"\0\xff"))]),
    ];
    assert_eq!(read(&site, "plain", 0), twice(&plain));

    // Schema 1 is Avro. Its long is a zigzag varint.
    let avro = |note: &str| {
        [b"\0\0\0\0\x01\x82\x80\x80\x80\x80\x80\x80\x20", &[2 * note.len() as u8][..], note.as_bytes()].concat()
    };
    let payments = [record(None, some(avro("first")), &[]), record(None, some(avro("edited")), &[])];
    assert_eq!(read(&site, "payments", 0), twice(&payments));

    // An edited record keeps the second message of its Protobuf schema, and the id in its header.
    let [first, edited @ ..] = &read(&site, "events", 0)[..] else { panic!("there is no record") };
    assert_eq!((&first.value, first.headers.len()), (&some(b"\x0a\x01a"), 1));
    assert_eq!(edited, twice(&[Record { value: some(b"\x0a\x01b"), ..first.clone() }]));
}

#[test]
#[ignore = "run by tests/run"]
fn an_edit_changes_only_what_was_edited_and_a_link_keeps_its_time() {
    if !is_missing("browser") {
        Site::start(&[]).browse("browser_records.js", "edits");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn dead_letters_are_returned() {
    if is_missing("browser") {
        return;
    }
    let site = Site::start(&["groups.share.state_partitions=1", "groups.offsets_partitions=1"]);
    admin(&site, "topic create jobs");
    let job = record(
        some("job-17"),
        some(r#"{"task":"send invoice","order":9007199254740993}"#),
        &[("trace", some(HOSTILE))],
    );
    write(&site, "jobs", 0, std::slice::from_ref(&job));
    site.browse("browser_records.js", "letters");
    assert_eq!(read(&site, "jobs", 0), [job.clone(), job.clone(), job]);
    assert_eq!(read(&site, "old", 0), twice(&[record(some("job-3"), some(HOSTILE), &[])]));
}

#[test]
#[ignore = "run by tests/run"]
fn very_many_hidden_characters_do_not_become_elements() {
    if is_missing("browser") {
        return;
    }
    Site::start(&[]).browse("browser_records.js", "hidden");
}

#[test]
#[ignore = "run by tests/run"]
fn a_search_and_a_download_have_one_event_each_and_the_tail_has_none() {
    if is_missing("browser") {
        return;
    }
    let site = Site::start(&[]);
    site.add_user("ann");
    admin(&site, "topic create orders unread --partitions 2");
    admin(&site, "acl add --principal ann --operation read --topic orders");
    admin(&site, "acl add --principal ann --operation describe --topic unread");
    site.browse("browser_records.js", "tail");
    // Events are written in order, so this is the last one.
    assert_eq!(site.log_in("ann").get("records?name=secret&text=a-secret").status, 404);
    let events = WAIT.until("the refusal is in the log", || {
        let is_of_records = |event: &Value| event["principal"] == "User:ann" && event["resource"].is_string();
        let events = Vec::from_iter(site.audit().into_iter().filter(is_of_records));
        events.last().is_some_and(|event| event["target"] == "secret").then_some(events)
    });
    let brief = |event: &Value| json!([event["action"], event["target"], event["result"], event["outcome"]]);
    let done = |action| json!([action, "orders", "done", "allowed"]);
    let expected = [done("search"), done("search"), done("download"), json!(["search", "secret", "failed", "denied"])];
    assert_eq!(Vec::from_iter(events.iter().map(brief)), expected, "{events:#?}");
}

/// The position of the record at an offset of partition 0, as the browser sends it.
pub fn position(visitor: &Visitor, topic: &str, offset: i64) -> Value {
    let found = visitor.data(&format!("records?name={topic}&before=0:{}", offset + 1));
    json!({ "topic": topic, "partition": 0, "offset": offset, "timestamp": found["records"][0]["timestamp"] })
}

#[test]
fn a_person_reads_at_all_leaders_with_their_own_rights() {
    let site = Site::cluster(&["audit.events=all"]);
    site.add_user("ann");
    admin(&site, "topic create orders hidden --partitions 3");
    admin(&site, "acl add --principal ann --operation read --topic orders");
    for partition in 0..3 {
        write(&site, "orders", partition, &[record(None, some(format!("in {partition}")), &[])]);
    }
    let ann = site.log_in("ann");
    WAIT.until("all partitions are read", || {
        let answer = ann.get("records?name=orders");
        (0..3).all(|partition| answer.body.contains(&format!("in {partition}")))
    });
    for partition in 0..3 {
        let answer = ann.get(&format!("download?name=orders&partition={partition}&offsets=0"));
        assert!(answer.body.contains(&format!("in {partition}")), "{answer}");
    }
    WAIT.until("each leader has served a fetch of the person", || {
        let is_fetch = |event: &&Value| event["api"] == "Fetch" && event["principal"] == "User:ann";
        site.audit().iter().filter(is_fetch).filter(|event| event["listener"] == "console").count() >= 6
    });
    for route in ["records", "download"] {
        let refusal = |topic: &str| {
            let answer = ann.get(&format!("{route}?name={topic}&offsets=0"));
            (answer.status, answer.body.replace(topic, "NAME"))
        };
        assert_eq!(refusal("hidden"), refusal("absent"));
    }
}

#[test]
fn nothing_is_sent_but_what_the_person_has_seen() {
    let site = Site::start(&[]);
    admin(&site, "topic create jobs letters payments");
    let letter = |value, offset: &str| {
        let origin = [("topic", "jobs"), ("partition", "0"), ("offset", offset)];
        let headers = origin.map(|(name, text)| (format!("__dlq.errors.{name}"), some(text)));
        Record { key: some("key"), value, headers: headers.into() }
    };
    let job = record(some("key"), some("a-secret"), &[]);
    write(&site, "jobs", 0, std::slice::from_ref(&job));
    let letters = [letter(some("a-secret"), "0"), letter(some("another"), "0"), letter(None, "7"), job.clone()];
    write(&site, "letters", 0, &letters);
    site.add_user("ann");
    admin(&site, "acl add --principal ann --operation read --topic letters");
    admin(&site, "acl add --principal ann --operation write --topic jobs");
    let (root, ann) = (site.log_in(ADMIN), site.log_in("ann"));
    let returning = |offset, topic: &str, is_original: bool| {
        let letter = position(&root, "letters", offset);
        json!({ "change": "return_letter", "letter": letter, "topic": topic, "is_original": is_original })
    };
    let mut of_earlier_topic = position(&root, "jobs", 0);
    of_earlier_topic["timestamp"] = 5.into();
    let sending = |record: Value, topic| json!({ "change": "send_record", "record": record, "topic": topic });
    let mistyped = json!({ "change": "write_record", "topic": "jobs", "line": r#"{"value":"a-secret"}"#, "value": { "type": "long" } });
    let refused = [
        (&root, returning(0, "payments", true), 409, "does not name topic payments"),
        (&root, returning(1, "jobs", true), 409, "not that of the preview"),
        (&ann, returning(0, "jobs", true), 409, "not that of the preview"),
        (&root, returning(2, "jobs", false), 409, "no copy of its value"),
        (&root, returning(3, "jobs", false), 409, "is no dead letter"),
        (&root, sending(of_earlier_topic, "jobs"), 409, "has been deleted"),
        (&root, sending(position(&root, "jobs", 0), "mistyped"), 409, "mistyped"),
        (&ann, sending(position(&root, "jobs", 0), "jobs"), 403, "jobs"),
        (&ann, sending(position(&root, "letters", 0), "payments"), 403, "payments"),
        (
            &root,
            json!({ "change": "write_record", "topic": "jobs", "line": r#"{"key":"a"}"# }),
            400,
            "lacks the field value",
        ),
        (&root, mistyped, 400, "a-secret"),
    ];
    for (visitor, change, status, words) in &refused {
        let answer = visitor.post("change", change);
        assert!(answer.status == *status && answer.body.contains(words), "{change}: {answer}");
    }
    // Without the right to read the original, the copy is sent.
    ann.change(&returning(0, "jobs", false));
    assert_eq!(read(&site, "jobs", 0), [job.clone(), job], "the copy lacks the letter's headers");
    assert_eq!(read(&site, "payments", 0), []);

    let events = WAIT.until("the last change is in the log", || {
        let events = Vec::from_iter(site.audit().into_iter().filter(|event| event["api"] == "POST /page/change"));
        events.last().is_some_and(|event| event["result"] == "done").then_some(events)
    });
    assert_eq!(events.len(), refused.len() + 1);
    assert_eq!(events[refused.len()]["target"], "the copy of letters 0:0 to jobs");
    assert!(!json!(site.audit()).to_string().contains("a-secret"));
}

#[test]
fn no_record_of_an_aborted_or_open_transaction_is_sent_again() {
    let site = Site::start(&["transactions.state_partitions=1"]);
    admin(&site, "topic create jobs letters copies");
    let producer: BaseProducer = site.kafka(ADMIN).set("transactional.id", "shop").create().expect("a producer");
    producer.init_transactions(TIMEOUT).expect("it has an id");
    producer.begin_transaction().expect("none is open");
    producer.send(BaseRecord::<str, str>::to("jobs").payload("job")).map_err(|(why, _)| why).expect("there is room");
    producer.flush(TIMEOUT).expect("it is acknowledged");
    let origin = [("topic", "jobs"), ("partition", "0"), ("offset", "0")];
    let headers = origin.map(|(name, text)| (format!("__dlq.errors.{name}"), some(text)));
    write(&site, "letters", 0, &[Record { key: None, value: some("job"), headers: headers.into() }]);
    let root = site.log_in(ADMIN);
    let changes = [
        json!({ "change": "send_record", "record": position(&root, "jobs", 0), "topic": "copies" }),
        json!({ "change": "return_letter", "letter": position(&root, "letters", 0), "topic": "jobs", "is_original": true }),
    ];
    let are_refused = |words: &str| {
        for change in &changes {
            let answer = root.post("change", change);
            assert!(answer.status == 409 && answer.body.contains(words), "{change}: {answer}");
        }
    };
    are_refused("is open");
    producer.abort_transaction(TIMEOUT).expect("it is open");
    WAIT.until("the marker is written", || root.data("records?name=jobs")["records"][0]["transaction"] == "aborted");
    are_refused("was aborted");
    assert_eq!(read(&site, "copies", 0), []);
}

#[test]
fn a_letter_without_a_copy_warns_and_returns_no_record_that_was_stored_later() {
    let site = Site::start(&[]);
    admin(&site, "topic create jobs letters");
    let produce = |topic, lines: &[Value]| {
        let lines: String = lines.iter().map(|line| format!("{line}\n")).collect();
        assert!(site.command(ADMIN, &["produce", topic, "--input", "json", "--keep-dead-letters"], &lines).ok);
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64;
    let job = |value: Option<&str>, time: i64| json!({ "key": "key", "value": value, "timestamp_ms": time });
    produce("jobs", &[job(Some("earlier"), now - 1), job(None, now), job(Some("later"), now + 1)]);
    let letter = |offset| {
        let origin = [("topic", "jobs"), ("partition", "0"), ("offset", offset)];
        let headers = origin.map(|(name, text)| json!({ "key": format!("__dlq.errors.{name}"), "value": text }));
        json!({ "value": null, "headers": headers, "timestamp_ms": now })
    };
    produce("letters", &["0", "1", "2", "3"].map(letter));
    // Only the records from here on have the broker's time.
    admin(&site, "topic configure jobs message.timestamp.type=LogAppendTime");
    produce("jobs", &[job(Some("stored later"), now - 1)]);
    let root = site.log_in(ADMIN);
    let [earlier, null, ahead, later] = [0, 1, 2, 3].map(|offset| {
        let letter = position(&root, "letters", offset);
        root.post("change", &json!({ "change": "return_letter", "preview": true, "letter": letter, "topic": "jobs" }))
    });
    assert!(earlier.body.contains("may be another record") && !earlier.body.contains("is null"), "{earlier}");
    assert!(null.status == 200 && null.body.contains("deletes the records of its key"), "{null}");
    assert!(
        ahead.status == 200 && ahead.body.contains("clock was ahead") && !earlier.body.contains("clock"),
        "{ahead}"
    );
    assert!(later.status == 409 && later.body.contains("later than the letter"), "{later}");
}

#[test]
fn a_write_to_an_internal_topic_has_no_hint_about_names() {
    let site = Site::start(&[]);
    admin(&site, "topic create jobs");
    admin(&site, "group reset-offsets billing --topic jobs --to-start");
    let change = json!({ "change": "write_record", "topic": "__consumer_offsets", "line": r#"{"value":"a"}"# });
    let answer = site.log_in(ADMIN).post("change", &change);
    assert!(answer.body.contains("only the broker itself") && !answer.body.contains("characters"), "{answer}");
}
