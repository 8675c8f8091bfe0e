//! How long a broker takes to load many schemas.

use crate::executable::{Broker, TIMEOUT};
use chronik_client::Client;
use chronik_wire::schemas::{Answer, LATEST, Request, Schema, Source};
use serde_json::json;
use std::time::Instant;

const SUBJECTS: usize = 10_000;
const VERSIONS: usize = 10;
const WRITERS: usize = 8;

fn connect(broker: &Broker) -> Client {
    Client::connect(&broker.address.to_string(), TIMEOUT).expect("it listens")
}

/// A record with 10 to 19 fields.
fn registration(subject: usize, version: usize) -> Request {
    let fields = (0..10 + version).map(|field| json!({"name": format!("field_{field}"), "type": "long", "default": 0}));
    let schema = json!({"type": "record", "name": format!("R{subject}"), "fields": Vec::from_iter(fields)}).to_string();
    let (subject, schema) = (format!("topic-{subject}-value"), Schema { schema, ..Schema::default() });
    Request::Register { subject, schema, normalize: false, serialized: false, force: false }
}

#[test]
#[ignore = "a measurement: ./tests/run measurements"]
fn the_time_to_load_100_000_versions() {
    // Each registration waits for a sync, which takes no time in memory. The log is loaded from the page cache in any case.
    let home = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory");
    let start = || Broker::start_optimised(home.path(), &["storage.engine=segment", "registry.listen=127.0.0.1:0"]);
    let (broker, began) = (start(), Instant::now());
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let mut client = connect(&broker);
            let all =
                (writer..SUBJECTS).step_by(WRITERS).flat_map(|it| (0..VERSIONS).map(move |nth| registration(it, nth)));
            scope.spawn(move || {
                all.for_each(|request| drop(client.ask_registry(&request).expect("sent").expect("registered")))
            });
        }
    });
    println!("{} registrations took {:.1?}", SUBJECTS * VERSIONS, began.elapsed());
    broker.stop();
    for _ in 0..3 {
        let began = Instant::now();
        let broker = start();
        let request =
            Request::Version { subject: "topic-0-value".into(), version: LATEST, deleted: false, serialized: false };
        let answer = Source::ask(&mut connect(&broker), &request);
        assert!(matches!(&answer, Ok(Answer::Schema(it)) if it.version == Some(VERSIONS as i32)), "{answer:?}");
        println!(
            "from the start to the first answer: {:.0?}, with {} MiB",
            began.elapsed(),
            broker.resident_bytes() >> 20
        );
        broker.stop();
    }
}
