//! The ways to read a log, and a client that reads in them. A client that crashes or stops fails only that read.

use super::ledger::{Entry, Ledger};
use super::log::Log;
use chronik_e2e::client::{self, Client, Running, TIMEOUT};
use serde_json::{Value, json};
use std::process::Command;
use std::time::{Duration, Instant};

/// A read takes less than a second on an idle machine. The start of a program does not count.
const READ_LIMIT: Duration = Duration::from_secs(30);
/// Most clients do not tell that they have passed a gap at the end of a log. They must deliver nothing more for this time, which
/// covers several fetches.
const QUIET_AT_END: Duration = Duration::from_secs(4);
/// A fetch budget for an empty batch, but not for one with a value.
const TINY_FETCH_BYTES: u32 = 100;
/// A fetch budget for a few ordinary batches.
const SMALL_FETCH_BYTES: u32 = 1_000;

#[derive(Clone, Copy, Debug)]
pub enum Start {
    Beginning,
    Offset(i64),
    /// The time at which this offset was written.
    TimeOf(i64),
}

#[derive(Clone, Copy, Debug)]
pub struct Way {
    pub start: Start,
    pub fetch_bytes: Option<u32>,
    pub only_committed: bool,
}

impl Way {
    pub fn all(ledger: &Ledger) -> Vec<Self> {
        let gaps = ledger.gaps();
        let longest = gaps.iter().max_by_key(|gap| gap.len()).expect("the log has a gap");
        let in_longest = longest[longest.len() / 2].offset;
        // In several logs, this offset is after the last record of its batch.
        let in_first = gaps[0][0].offset;
        let only_committed = !ledger.markers.is_empty();
        let way = |start, fetch_bytes| Self { start, fetch_bytes, only_committed };
        if ledger.ends_in_gap() {
            return vec![way(Start::Beginning, None)];
        }
        let mut ways = vec![
            way(Start::Beginning, None),
            way(Start::Offset(in_first), None),
            way(Start::Offset(in_longest), None),
            way(Start::TimeOf(in_longest), None),
            way(Start::Beginning, Some(SMALL_FETCH_BYTES)),
            way(Start::Beginning, Some(TINY_FETCH_BYTES)),
        ];
        if ledger.start > 0 {
            ways.push(way(Start::TimeOf(ledger.start - 1), None));
        }
        if only_committed {
            ways.push(Self { only_committed: false, ..ways[0] });
        }
        ways
    }

    fn expected(self, ledger: &Ledger) -> Vec<&Entry> {
        let first = match self.start {
            Start::Beginning => ledger.start,
            Start::Offset(offset) | Start::TimeOf(offset) => offset,
        };
        ledger.visible(self.only_committed).filter(|entry| entry.offset >= first).collect()
    }

    /// A line for the command `read`.
    fn line(self, log: &Log) -> String {
        let mut line = format!("--topic {} --last {}", log.topic, log.ledger.end - 1);
        match self.start {
            Start::Beginning => {}
            Start::Offset(offset) => line += &format!(" --offset {offset}"),
            Start::TimeOf(offset) => line += &format!(" --time {}", time_of(log, offset)),
        }
        if let Some(bytes) = self.fetch_bytes {
            line += &format!(" --fetch-bytes {bytes}");
        }
        if self.only_committed {
            line += " --committed true";
        }
        line
    }

    /// kcat uses the system's librdkafka. It has a process for each read, which ends at the end of the log.
    fn start_kcat(self, log: &Log) -> Running {
        let start = match self.start {
            Start::Beginning => "beginning".to_owned(),
            Start::Offset(offset) => offset.to_string(),
            Start::TimeOf(offset) => format!("s@{}", time_of(log, offset)),
        };
        let mut kcat = Command::new("kcat");
        // Cargo's path has the librdkafka of these tests.
        kcat.env_remove("LD_LIBRARY_PATH");
        kcat.args(["-C", "-e", "-J", "-b", &log.bootstrap, "-t", log.topic, "-o", &start, "-Xfetch.wait.max.ms=50"]);
        kcat.args(self.fetch_bytes.map(|bytes| format!("-Xmax.partition.fetch.bytes={bytes}")));
        if !self.only_committed {
            kcat.arg("-Xisolation.level=read_uncommitted");
        }
        Running::start("kcat".into(), kcat, |record| {
            json!({
                "event": "record",
                "offset": record["offset"],
                "timestamp": record["ts"],
                "key": record["key"],
                "value": record["payload"],
                "headers": [record["headers"]],
            })
        })
    }
}

fn time_of(log: &Log, offset: i64) -> i64 {
    log.ledger.entries.iter().find(|entry| entry.offset == offset).expect("a record had this offset").timestamp
}

pub struct Reader {
    pub name: &'static str,
    /// `None` for kcat.
    client: Option<Client>,
    /// The process of the last read, if that has ended in good order, and its broker.
    idle: Option<(Running, String)>,
}

impl Reader {
    /// `None` if the client could not be prepared.
    pub fn new(name: &'static str) -> Option<Self> {
        if client::is_missing(name) {
            return None;
        }
        let client = if name == "kcat" { None } else { client::client(name) };
        Some(Self { name, client, idle: None })
    }

    /// Returns the records that the client has delivered. The error says why it has not reached the end.
    pub fn read(&mut self, log: &Log, way: Way) -> Result<Vec<Value>, String> {
        let mut program = match (&self.client, self.idle.take()) {
            (None, _) => way.start_kcat(log),
            (Some(_), Some((program, bootstrap))) if bootstrap == log.bootstrap && !program.has_ended() => program,
            (Some(client), _) => client.start("read", &log.bootstrap, &[]),
        };
        let mut seen = 0;
        if self.client.is_some() {
            seen = program.read_events(<[Value]>::len);
            program.send(&way.line(log));
        }
        let began = Instant::now();
        let mut records = Vec::new();
        let mut running_since = None;
        let mut complete_since = None;
        let why = loop {
            let has_ended = program.has_ended();
            program.read_events(|events| records.extend_from_slice(&events[seen + records.len()..]));
            let kcat_is_done = has_ended && self.client.is_none() && program.succeeds();
            if records.pop_if(|event| event["event"] == "end").is_some() || kcat_is_done {
                self.idle = Some((program, log.bootstrap.clone()));
                return Ok(records);
            }
            if has_ended {
                break "it crashes";
            }
            if let Some(at) = offsets(&records).windows(2).position(|pair| pair[0] >= pair[1]) {
                records.truncate(at + 2);
                break "it repeats records";
            }
            if log.ledger.ends_in_gap()
                && records.len() >= way.expected(&log.ledger).len()
                && complete_since.get_or_insert_with(Instant::now).elapsed() > QUIET_AT_END
            {
                return Ok(records);
            }
            if seen + records.len() > 0 {
                running_since.get_or_insert_with(Instant::now);
            }
            if running_since.is_some_and(|since| since.elapsed() > READ_LIMIT) || began.elapsed() > TIMEOUT {
                break "it stops";
            }
            std::thread::sleep(Duration::from_millis(10));
        };
        Err(format!("{why} after the offsets {:?} {:.600}", offsets(&records), program.into_messages()))
    }
}

fn offsets(records: &[Value]) -> Vec<i64> {
    records.iter().filter_map(|record| record["offset"].as_i64()).collect()
}

/// Compares the records of a read with the ledger.
pub fn compare(records: &[Value], ledger: &Ledger, way: Way) -> Result<(), String> {
    let expected = way.expected(ledger);
    let expected_offsets: Vec<i64> = expected.iter().map(|entry| entry.offset).collect();
    if offsets(records) != expected_offsets {
        return Err(format!("it reads the offsets {:?} instead of {expected_offsets:?}", offsets(records)));
    }
    match expected.iter().zip(records).find(|(entry, record)| !entry.matches(record)) {
        Some((entry, record)) => {
            Err(format!("it reads {:.300} instead of {:.300}", record.to_string(), format!("{entry:?}")))
        }
        None => Ok(()),
    }
}
