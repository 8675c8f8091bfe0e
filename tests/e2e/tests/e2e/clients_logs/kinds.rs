//! The kinds of log. Each function builds one, and asserts that it is of its kind. Those for a [`Server`] also work on Kafka.

use super::ledger::Ledger;
use super::log::{Log, Producer, WAIT};
use crate::mirror::kafka::Kafka;
use chronik_core::batch::{Batch, Compression};
use chronik_e2e::broker::{Broker, binary};
use chronik_e2e::client;
use serde_json::Value;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

pub trait Server {
    fn address(&self) -> String;

    fn stop_and_start(&mut self);

    /// Whether its logs have empty batches in the place of all removed ones.
    fn has_fillers(&self) -> bool;

    /// The configurations that [`Server::begin_compaction`] needs from the first record on.
    fn configs_for_compaction(&self) -> &'static str;

    /// Includes at least all batches before the last one.
    fn begin_compaction(&self, log: &Log);
}

impl Server for Broker {
    fn address(&self) -> String {
        self.bootstrap()
    }

    fn stop_and_start(&mut self) {
        assert!(self.terminate().success());
        self.restart();
    }

    fn has_fillers(&self) -> bool {
        true
    }

    fn configs_for_compaction(&self) -> &'static str {
        "cleanup.policy=compact"
    }

    fn begin_compaction(&self, log: &Log) {
        log.run(&format!("topic compact {}", log.topic));
    }
}

impl Server for Kafka {
    fn address(&self) -> String {
        self.bootstrap()
    }

    fn stop_and_start(&mut self) {
        self.kill(1);
        self.restart(1);
    }

    fn has_fillers(&self) -> bool {
        false
    }

    /// Kafka never compacts the active segment, so each batch begins one. A compaction joins them.
    fn configs_for_compaction(&self) -> &'static str {
        "segment.ms=1 min.cleanable.dirty.ratio=0"
    }

    fn begin_compaction(&self, log: &Log) {
        log.configure("cleanup.policy=compact");
    }
}

fn create(server: &dyn Server, topic: &'static str, configs: &str) -> Log {
    let log = Log { bootstrap: server.address(), topic, ledger: Ledger::default() };
    let options: Vec<_> = configs.split_whitespace().map(|config| format!("--config {config}")).collect();
    log.run(&format!("topic create {topic} --partitions 1 {}", options.join(" ")));
    log
}

fn create_compacted(server: &dyn Server, topic: &'static str, configs: &str) -> Log {
    create(server, topic, &format!("{} {configs}", server.configs_for_compaction()))
}

/// Appends a record with a new key, and compacts all before it.
fn compact(server: &dyn Server, log: &mut Log) {
    log.write(&mut Producer::default(), &format!("last-{}", log.ledger.end));
    log.ledger.compact();
    server.begin_compaction(log);
    log.wait_until_as_in_ledger();
}

fn is_empty(batch: &Batch) -> bool {
    batch.header.records_count == 0
}

fn assert_empty_batches_in_a_row(log: &Log) {
    let has_them = log.stored_batches().windows(2).any(|pair| pair.iter().all(is_empty));
    assert!(has_them, "{} has no two empty batches in a row", log.topic);
}

fn assert_empty_batch_before(log: &Log, bytes: usize) {
    let has_it = log.stored_batches().windows(2).any(|pair| is_empty(&pair[0]) && pair[1].records.len() > bytes);
    assert!(has_it, "{} has no empty batch before one of {bytes} bytes", log.topic);
}

/// Three runs of a job write the same keys. Batches lose their first, middle and last records, or all of them.
pub fn compacted(server: &mut dyn Server) -> Log {
    let mut log = create_compacted(server, "compacted", "");
    log.write(&mut log.producer(None), "once a b, a, b, c");
    log.write(&mut log.producer(None), "a second b run c, a b, c");
    server.stop_and_start();
    log.write(&mut log.producer(None), "a, b, c, a b, c");
    compact(server, &mut log);
    if server.has_fillers() {
        assert_empty_batches_in_a_row(&log);
    }
    log
}

/// A batch of each codec loses its first and middle records. A further one loses its last record.
pub fn compressed(server: &mut dyn Server) -> Log {
    let mut log = create_compacted(server, "compressed", "");
    let mut producer = Producer::default();
    for codec in [Compression::Snappy, Compression::Lz4, Compression::Zstd, Compression::Gzip] {
        producer.codec = codec;
        log.write(&mut producer, &format!("a {codec:?}-1 a {codec:?}-2"));
    }
    log.write(&mut producer, "kept a, a, a");
    compact(server, &mut log);
    let is_compressed = |batch: &Batch| batch.header.attributes.compression() != Some(Compression::None);
    assert!(log.stored_batches()[..5].iter().all(is_compressed));
    log
}

fn write_tombstones(log: &mut Log) {
    log.write(&mut Producer::default(), "a b, c, d kept e, f, a=null, b=null new c=null, d=null, e=null, d, f=null");
}

/// It begins with a gap.
pub fn tombstones(server: &mut dyn Server) -> Log {
    let mut log = create_compacted(server, "tombstones", "");
    write_tombstones(&mut log);
    compact(server, &mut log);
    assert_eq!(log.ledger.visible(true).filter(|entry| entry.value.is_none()).count(), 5);
    log
}

/// The transactions of two producers overlap. Each commits after an abort, and one ends with an abort.
fn write_transactions(log: &mut Log) {
    let mut one = log.producer(Some("one"));
    let mut other = log.producer(Some("other"));
    log.write(&mut one, "committed p q");
    log.write(&mut other, "p q, r");
    log.commit(&mut one);
    log.write(&mut Producer::default(), "between");
    log.write(&mut one, "committed, p, q r");
    log.abort(&mut other);
    log.write(&mut other, "p, q");
    log.abort(&mut one);
    log.commit(&mut other);
    log.write(&mut one, "p, q r");
    log.commit(&mut one);
    log.write(&mut other, "p, r");
    log.abort(&mut other);
}

/// The markers that still have their record.
fn stored_markers(log: &Log) -> usize {
    log.stored_batches().iter().filter(|batch| batch.header.attributes.is_control() && !is_empty(batch)).count()
}

pub fn transactions(server: &mut dyn Server) -> Log {
    let mut log = create(server, "transactions", "");
    write_transactions(&mut log);
    log.write(&mut Producer::default(), "last");
    assert_eq!(stored_markers(&log), 6);
    log
}

pub fn compacted_transactions(server: &mut dyn Server) -> Log {
    let mut log = create_compacted(server, "compacted-transactions", "");
    write_transactions(&mut log);
    compact(server, &mut log);
    assert_eq!(stored_markers(&log), 6);
    log
}

/// Tombstones were removed, and so were the markers of transactions without records, except for a producer's last one.
pub fn expired(server: &mut dyn Server) -> Log {
    let mut log = create_compacted(server, "expired", "delete.retention.ms=0");
    write_tombstones(&mut log);
    write_transactions(&mut log);
    // That takes several compactions, and each needs a new record.
    WAIT.pause_ms(300).until("three markers are removed", || {
        log.write(&mut Producer::default(), &format!("pass-{}", log.ledger.end));
        server.begin_compaction(&log);
        stored_markers(&log) <= 3
    });
    log.ledger.compact();
    log.ledger.remove(|entry| entry.value.is_none());
    compact(server, &mut log);
    log
}

/// It begins inside a batch.
pub fn cut(server: &mut dyn Server) -> Log {
    let mut log = create_compacted(server, "cut", "");
    log.write(&mut Producer::default(), "a b, c d e f g, g, g, g h");
    compact(server, &mut log);
    log.configure("cleanup.policy=delete");
    log.run("topic delete-records cut --before-offset 4");
    log.ledger.start = 4;
    log.ledger.remove(|entry| entry.offset < 4);
    assert_eq!(log.stored_batches()[0].header.base_offset.0, 2);
    log
}

/// A gap of several segments is followed by a record above the default fetch limit of most clients.
pub fn large(server: &mut dyn Server) -> Log {
    let mut log = create_compacted(server, "large", "max.message.bytes=1200000 segment.bytes=1200000");
    log.write(&mut Producer::default(), "first, a, a, a=20000, b=700000, b=700000, b=700000, b=1100000");
    compact(server, &mut log);
    if server.has_fillers() {
        assert_empty_batch_before(&log, 1 << 20);
    }
    log
}

/// The content of the logs that differ in where they are stored: gaps, tombstones, a large record, and transactions before and
/// after the compaction. It is not compacted again.
pub fn mixed(server: &dyn Server, topic: &'static str) -> Log {
    let mut log = create_compacted(server, topic, "");
    log.write(&mut log.producer(None), "once x y, x, y, x y");
    log.write(&mut Producer::default(), "x, x=20000, y");
    write_tombstones(&mut log);
    write_transactions(&mut log);
    compact(server, &mut log);
    log.configure("cleanup.policy=delete");
    write_transactions(&mut log);
    log.write(&mut Producer::default(), "last");
    log
}

fn assert_mixed(log: &Log) {
    assert_empty_batches_in_a_row(log);
    assert_empty_batch_before(log, 20_000);
    assert_eq!(stored_markers(log), 12, "{}", log.topic);
}

/// The copy of a [`mixed`] log of Kafka, which has offsets without a batch.
pub fn mirrored(source: &Log, broker: &Broker) -> Log {
    let batches = source.stored_batches();
    assert!(batches.windows(2).any(|pair| pair[0].header.next_offset() < pair[1].header.base_offset));
    let log = Log { bootstrap: broker.bootstrap(), ..source.clone() };
    log.run(&format!("mirror run {} --once --from {}", log.topic, source.bootstrap));
    assert_mixed(&log);
    log
}

/// All records but the last are only in the object store.
pub fn tiered(broker: &Broker) -> Log {
    let mut log = mixed(broker, "tiered");
    log.configure("remote.storage.enable=true local.retention.ms=1");
    WAIT.pause_ms(200).until("the records have left the disk", || {
        let status: Value = serde_json::from_str(&log.run("remote status tiered --json")).expect("JSON");
        if status["partitions"][0]["local_start"] == log.ledger.end { Ok(()) } else { Err(status) }
    });
    log.configure("local.retention.ms=1d");
    log.write(&mut Producer::default(), "local");
    assert_mixed(&log);
    log
}

/// The plug-in cannot compact, so the log moves there with its gaps.
pub fn in_plugin(broker: &Broker) -> Log {
    let log = mixed(broker, "in-plugin");
    let is_built_in = || find(&broker.data().join("logs"), "in-plugin@0.").is_some();
    assert!(is_built_in());
    log.run("topic move-storage in-plugin fjall --without-shadow");
    log.run("topic move-storage in-plugin --confirm");
    assert!(log.run("topic describe in-plugin").contains("fjall"));
    WAIT.until("only the plug-in has the log", || !is_built_in());
    assert_mixed(&log);
    log
}

/// Replaces the data directory of the broker with a backup of it.
pub fn restored(broker: &mut Broker) -> Log {
    let log = mixed(broker, "restored");
    let home = tempfile::tempdir().expect("a directory");
    let backup = home.path().join("backup").display().to_string();
    log.run(&format!("backup create {backup}"));
    broker.kill();
    std::fs::remove_dir_all(broker.data()).expect("removed");
    let program = binary().display().to_string();
    let data = broker.data().display().to_string();
    let done =
        client::run(&[program.as_str(), "backup", "restore", &backup, "--data-dir", &data].map(String::from), b"");
    assert!(done.ok, "{}", done.stderr);
    broker.restart();
    assert_mixed(&log);
    log
}

/// Its last records were damaged and given up. Compaction leaves no such log, because it keeps the last record.
pub fn ending_in_gap(broker: &mut Broker) -> Log {
    let mut log = create(broker, "ending-in-gap", "");
    log.write(&mut log.producer(None), "a, b, c, lost");
    // Each leader epoch gets its own empty batch.
    broker.stop_and_start();
    log.write(&mut Producer::default(), "lost");
    give_up_lost(broker, &mut log);
    assert!(log.stored_batches()[3..].iter().all(is_empty));
    assert_empty_batches_in_a_row(&log);
    log
}

/// The batches with the key `lost` were damaged and given up.
pub fn given_up(broker: &mut Broker) -> Log {
    let mut log = create(broker, "given-up", "");
    log.write(&mut log.producer(None), "a b, lost lost, c, lost, lost lost, lost, d=20000, e");
    give_up_lost(broker, &mut log);
    assert_empty_batch_before(&log, 20_000);
    log
}

/// Damages the batches with the key `lost`, and gives them up.
fn give_up_lost(broker: &mut Broker, log: &mut Log) {
    // Afterwards, no copy is in memory.
    broker.stop_and_start();
    log.ledger.remove(|entry| entry.key == "lost");
    for entry in log.ledger.gaps().concat() {
        let found = find(&broker.data().join("logs"), &format!("{}@{}.", log.topic, entry.offset));
        let (path, at) = found.expect("a segment has the record");
        let file = std::fs::File::options().write(true).open(path).expect("it exists");
        file.write_all_at(b"?", at).expect("written");
    }
    log.run(&format!("cluster scrub {} --give-up", log.topic));
}

/// A file at or below the path that has this text, and the text's position.
fn find(path: &Path, text: &str) -> Option<(PathBuf, u64)> {
    if path.is_dir() {
        return path.read_dir().ok()?.flatten().find_map(|entry| find(&entry.path(), text));
    }
    let at = std::fs::read(path).ok()?.windows(text.len()).position(|bytes| bytes == text.as_bytes())?;
    Some((path.to_owned(), at as u64))
}
