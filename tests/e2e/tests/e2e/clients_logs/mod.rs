//! Each client reads each kind of log in several ways, and must get the records of the writer's ledger.
//!
//! The logs are also built on Kafka, and a read that fails is repeated there. If it works there, the fault is chronik's.
//! `CHRONIK_READERS` selects clients by their names, separated by commas.

mod kinds;
mod ledger;
mod limits;
mod log;
mod reader;

use crate::changing_engines::fjall_plugin;
use crate::mirror::kafka::Kafka;
use chronik_e2e::broker::Broker;
use chronik_e2e::client;
use kinds::Server;
use limits::{LIMITS, STOPS};
use log::Log;
use reader::{Reader, Way, compare};
use std::collections::BTreeSet;
use std::thread;
use std::time::Instant;

const SETTINGS: &[&str] = &["groups.initial_rebalance_delay_ms=0", "groups.offsets_partitions=1"];

/// The kinds that Kafka has, too.
const COMMON_KINDS: [fn(&mut dyn Server) -> Log; 8] = [
    kinds::compacted,
    kinds::compressed,
    kinds::tombstones,
    kinds::transactions,
    kinds::compacted_transactions,
    kinds::expired,
    kinds::cut,
    kinds::large,
];

/// A log of chronik, and the log of Kafka with the same records.
type Column<'a> = (Log, Option<&'a Log>);

/// Returns the limits of the client that the read has shown.
fn check(reader: &mut Reader, log: &Log, way: Way) -> Result<BTreeSet<&'static str>, String> {
    let mut records = reader.read(log, way)?;
    let mut shown = BTreeSet::new();
    for limit in LIMITS.iter().filter(|limit| limit.client == reader.name) {
        let delivered = records.clone();
        (limit.correct)(&mut records, &log.ledger, way);
        if records != delivered {
            shown.insert(limit.what);
        }
    }
    compare(&records, &log.ledger, way).map(|()| shown)
}

/// Returns the number of failures, and prints each at once.
fn check_row(mut reader: Reader, columns: &[Column<'_>]) -> usize {
    let began = Instant::now();
    let mut failures = 0;
    let mut confirmed = BTreeSet::new();
    for (log, on_kafka) in columns {
        for way in Way::all(&log.ledger) {
            let here = check(&mut reader, log, way);
            if here.as_ref().is_ok_and(|shown| shown.is_subset(&confirmed)) {
                continue;
            }
            match (here, on_kafka.map(|log| check(&mut reader, log, way))) {
                (Ok(shown), Some(Ok(there))) if shown.is_subset(&there) => confirmed.extend(shown),
                (Err(here), Some(Err(there))) if here == there && STOPS.contains(&(reader.name, log.topic)) => {
                    println!("as on Kafka: {}, {}, {way:?}: {here}", reader.name, log.topic);
                }
                (here, there) => {
                    println!(
                        "FAILED: {}, {}, {way:?}\n  chronik: {here:?}\n  Kafka: {there:?}",
                        reader.name, log.topic
                    );
                    failures += 1;
                }
            }
        }
    }
    println!("{}: {failures} failures in {:.0?}; limits as on Kafka: {confirmed:?}", reader.name, began.elapsed());
    failures
}

/// The clients run at the same time, since they mostly wait.
fn check_table(clients: &[&'static str], columns: &[Column<'_>]) {
    for log in columns.iter().flat_map(|(log, on_kafka)| [Some(log), *on_kafka]).flatten() {
        log.wait_for_coordinator();
        log.wait_until_as_in_ledger();
    }
    let selection = std::env::var("CHRONIK_READERS").unwrap_or_else(|_| clients.join(","));
    let known =
        |name| *clients.iter().find(|it| **it == name).unwrap_or_else(|| panic!("{name} is not in {clients:?}"));
    let readers = selection.split(',').map(known).filter_map(Reader::new);
    let failures: usize = thread::scope(|scope| {
        let rows: Vec<_> = readers.map(|reader| scope.spawn(|| check_row(reader, columns))).collect();
        rows.into_iter().map(|row| row.join().expect("the row is complete")).sum()
    });
    assert_eq!(failures, 0, "reads have failed");
}

#[test]
#[ignore = "run by tests/run"]
fn sample_of_two_clients_and_two_logs() {
    let mut broker = Broker::with(SETTINGS);
    let logs = [kinds::compacted(&mut broker), kinds::large(&mut broker)];
    check_table(&["kafka-go", "kafkajs"], &logs.map(|log| (log, None)));
}

#[test]
#[ignore = "run by tests/run"]
fn every_client_reads_every_kind_of_log() {
    let store = tempfile::tempdir().expect("a directory");
    let remote = format!("remote.url=file://{}", store.path().display());
    let plugin = fjall_plugin();
    let mut broker = Broker::with(&[SETTINGS, &[&remote, &plugin, "topics.retention_check_interval_ms=500"]].concat());
    let mut restored_broker = Broker::with(SETTINGS);
    let mut columns = vec![(kinds::given_up(&mut broker), None), (kinds::ending_in_gap(&mut broker), None)];
    let common = COMMON_KINDS.map(|build| build(&mut broker));
    let mixed = [kinds::tiered(&broker), kinds::in_plugin(&broker), kinds::restored(&mut restored_broker)];

    let mut kafka = Kafka::start(1, "--light --set offsets.topic.num.partitions=1");
    let common_on_kafka = COMMON_KINDS.map(|build| build(&mut kafka));
    let mixed_on_kafka = kinds::mixed(&kafka, "mirrored");

    columns.extend(common.into_iter().zip(common_on_kafka.iter().map(Some)));
    columns.push((kinds::mirrored(&mixed_on_kafka, &broker), Some(&mixed_on_kafka)));
    columns.extend(mixed.map(|log| (log, Some(&mixed_on_kafka))));
    check_table(&[&client::ALL[..], &client::READERS, &["kcat"]].concat(), &columns);
}
