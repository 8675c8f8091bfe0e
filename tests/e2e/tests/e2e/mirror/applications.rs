//! Applications in Java, C and Go. They run in one cluster for a turn, and then restart with the address of the other one.
//!
//! | Program | Work |
//! |---|---|
//! | Java, franz-go | write numbered values to `t`, and read them in a group each |
//! | confluent-kafka | reads them in a group |
//! | librdkafka | copies them to `copies` in transactions with their offsets, and aborts some |
//! | franz-go, confluent-kafka | write compressed transactions with headers to `events` |
//! | Kafka Streams | counts the words of `lines` exactly once |

use super::{Record, chronik, connect, create, ends, librdkafka, read, wait};
use chronik_client::{groups, offsets};
use chronik_e2e::client::{self, Client, Running};
use chronik_e2e::workload::client_writers::ClientWriter;
use chronik_e2e::workload::{self, PARTITIONS, TOPIC, Written};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tempfile::TempDir;

pub const TOPICS: [&str; 7] =
    [TOPIC, "copies", "events", "lines", "counts", "words-counts-repartition", "words-counts-changelog"];
/// Each of the first three is named after the program of its member.
pub const GROUPS: [&str; 5] = ["java", "franz-go", "confluent-kafka", "copy", "words"];
/// The names of the writers in each turn.
const WRITERS: [[&str; 2]; 4] = [["java0", "go0"], ["java1", "go1"], ["java2", "go2"], ["java3", "go3"]];
/// After ten values.
const WRITER_PAUSE: Duration = Duration::from_millis(200);
const WORDS: usize = 20;
/// Each has all words once. Kafka Streams reports its progress after 100 words.
const LINES: usize = 10;

/// How programs reach a cluster.
#[derive(Clone)]
pub struct Access {
    /// A listener without a login, for the test itself and for librdkafka, which is built without TLS.
    pub plain: String,
    pub bootstrap: String,
    pub login: Vec<(&'static str, String)>,
}

impl Access {
    pub fn plain(bootstrap: String) -> Self {
        Self { plain: bootstrap.clone(), bootstrap, login: Vec::new() }
    }

    fn with<'a>(&'a self, options: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        self.login.iter().map(|(name, value)| (*name, value.as_str())).chain(options.iter().copied()).collect()
    }
}

/// What the applications have done in all turns.
pub struct Applications {
    /// That of Java's group. With "consumer", Kafka Streams uses a streams group.
    protocol: &'static str,
    turns: usize,
    lines: usize,
    written: Vec<Written>,
    /// The partitions and offsets that each group has read.
    read: BTreeMap<&'static str, BTreeSet<(i64, i64)>>,
    state: TempDir,
}

/// The programs of one turn.
pub struct Turn {
    at: Access,
    writers: Vec<ClientWriter>,
    /// By group, with the offsets that the group had before.
    readers: Vec<(&'static str, Committed, Running)>,
    /// librdkafka and Kafka Streams.
    processors: Vec<Running>,
}

type Committed = BTreeMap<(String, i32), i64>;

pub fn committed(bootstrap: &str, group: &str) -> Committed {
    wait(group, || offsets::committed(&mut connect(bootstrap), group).ok())
}

fn program(name: &'static str) -> Client {
    client::client(name).expect("the part needs it")
}

fn count(events: &[Value], kind: &str) -> usize {
    events.iter().filter(|event| event["event"] == kind).count()
}

impl Applications {
    pub fn new(bootstrap: &str, protocol: &'static str) -> Self {
        for (topic, partitions) in TOPICS.into_iter().zip([PARTITIONS, PARTITIONS, 2, 2, 2]) {
            create(bootstrap, topic, &format!("--partitions {partitions}"));
        }
        let state = tempfile::tempdir().expect("a directory");
        Self { protocol, turns: 0, lines: 0, written: Vec::new(), read: BTreeMap::new(), state }
    }

    /// Starts all programs, and waits until each has done some work.
    pub fn start(&mut self, at: &Access) -> Turn {
        let state = self.state.path().display().to_string();
        let mut counting = vec![("from", "lines"), ("to", "counts"), ("group", "words"), ("state", &*state)];
        // From the third turn on, the counts are restored from the changelog that was written in both clusters.
        counting.extend((self.turns >= 2).then_some(("clean", "true")));
        counting.extend((self.protocol == "consumer").then_some(("protocol", "streams")));
        let copying = [("from", TOPIC), ("to", "copies"), ("group", "copy"), ("transaction", "copy")];
        let copying = [&copying[..], &[("size", "100"), ("abort-every", "4")]].concat();
        let processors = vec![
            program("librdkafka").start("copy", &at.plain, &copying),
            program("java").start("count", &at.bootstrap, &at.with(&counting)),
        ];
        let reader = |group: &'static str| {
            let protocol = if group == "java" { self.protocol } else { "classic" };
            let options = at.with(&[("group", group), ("topics", TOPIC), ("protocol", protocol)]);
            (group, committed(&at.plain, group), program(group).start("group", &at.bootstrap, &options))
        };
        let readers = GROUPS[..3].iter().copied().map(reader).collect();
        let options = at.with(&[("idempotent", "true"), ("codec", "lz4")]);
        let writers = ["java", "franz-go"].into_iter().zip(WRITERS[self.turns]);
        let writers =
            writers.map(|(it, name)| ClientWriter::start(&program(it), name, &at.bootstrap, WRITER_PAUSE, &options));
        let turn = Turn { at: at.clone(), writers: writers.collect(), readers, processors };
        turn.writers.iter().for_each(ClientWriter::wait_for_each_partition);

        let now = chronik_wire::now().0.to_string();
        for (name, codec, end) in [
            ("franz-go", "zstd", "commit"),
            ("confluent-kafka", "gzip", "abort"),
            ("confluent-kafka", "snappy", "commit"),
        ] {
            let options = [("topic", "events"), ("prefix", name), ("count", "60"), ("first-timestamp", &*now)];
            let options = [&options[..], &[("codec", codec), ("transaction", name), (end, "true")]].concat();
            program(name).run("produce", &at.bootstrap, &at.with(&options));
        }
        self.turns += 1;
        self.go_on(&turn);
        turn
    }

    /// Writes lines, and waits until each program has done more work.
    pub fn go_on(&mut self, turn: &Turn) {
        let writers = turn.writers.iter().map(|writer| (writer.running(), "acknowledged"));
        let readers = turn.readers.iter().map(|(_, _, reader)| (reader, "record"));
        let all = writers.chain(readers).chain(turn.processors.iter().zip(["copied", "counted"]));
        let before: Vec<_> = all.map(|(it, kind)| (it, kind, it.read_events(|events| count(events, kind)))).collect();
        self.write_lines(&turn.at);
        for (running, kind, before) in before {
            running.wait_for(kind, |events| (count(events, kind) > before).then_some(()));
        }
    }

    fn write_lines(&mut self, at: &Access) {
        let line = (0..WORDS).map(|word| format!("word-{word}")).collect::<Vec<_>>().join(" ") + "\n";
        chronik(&at.plain, "produce lines", &line.repeat(LINES));
        self.lines += LINES;
    }

    /// Stops all programs but the writers, and waits until their groups are empty. Each group is then behind its topics.
    pub fn stop_groups(&mut self, turn: &mut Turn) {
        turn.processors.drain(..).for_each(|processor| drop(processor.leave()));
        for (group, before, reader) in turn.readers.drain(..) {
            let mut begun = BTreeSet::new();
            for event in reader.leave().iter().filter(|event| event["event"] == "record") {
                let [partition, offset] = ["partition", "offset"].map(|name| event[name].as_i64().expect("a number"));
                if begun.insert(partition) {
                    let expected = before.get(&(TOPIC.to_owned(), partition as i32)).copied().unwrap_or(0);
                    assert_eq!(offset, expected, "the first offset that {group} reads from partition {partition}");
                }
                self.read.entry(group).or_default().insert((partition, offset));
            }
        }
        self.write_lines(&turn.at);
        let mut client = connect(&turn.at.plain);
        for group in GROUPS {
            wait(&format!("{group} to be empty"), || {
                groups::find(&mut client, group).ok().filter(|it| it.members.is_empty())
            });
        }
    }

    /// Kills the writers, whose records the cluster refuses by now.
    pub fn kill_writers(&mut self, turn: Turn) {
        self.written.extend(turn.writers.into_iter().map(ClientWriter::kill));
    }

    /// Lets the programs process everything, and checks the results of all turns.
    pub fn finish(mut self, mut turn: Turn) {
        let at = turn.at.plain.clone();
        self.written.extend(turn.writers.drain(..).map(ClientWriter::finish));
        let ends: Committed = ends(&at, TOPIC).into_iter().map(|(it, end)| ((TOPIC.to_owned(), it), end)).collect();
        for group in &GROUPS[..4] {
            wait(&format!("{group} to reach the end"), || (committed(&at, group) == ends).then_some(()));
        }
        let lines = self.lines;
        let counts = wait("all counts", || Some(read(&at, "counts").concat()).filter(|it| it.len() >= lines * WORDS));
        self.stop_groups(&mut turn);

        workload::check_with_config(librdkafka(&at), &self.written);
        let (records, copies) = (read(&at, TOPIC), read(&at, "copies"));
        for (partition, (records, copies)) in (0..).zip(records.iter().zip(&copies)) {
            let values = |records: &[Record]| records.iter().map(|it| it.value.clone()).collect::<Vec<_>>();
            assert_eq!(values(copies), values(records), "the copies of partition {partition}");
            for (group, read) in &self.read {
                let skipped = records.iter().find(|it| !read.contains(&(partition, it.offset)));
                assert_eq!(skipped, None, "{group} has skipped a record of partition {partition}");
            }
        }
        assert_eq!(read(&at, "events").concat().len(), self.turns * 2 * 60, "the committed events");
        let mut last = BTreeMap::new();
        for record in counts {
            let count: &mut usize = last.entry(record.key.clone()).or_default();
            *count += 1;
            assert_eq!(record.value, Some(count.to_string()), "the next count: {record:?}");
        }
        assert_eq!(Vec::from_iter(last.into_values()), [lines; WORDS]);
    }
}
