//! Many aborted transactions in a partition, and many transactional ids.
//!
//! This prints how memory and the time of a fetch grow:
//!
//! ```text
//! cargo test --release -p chronik --test in_process many_transactions -- --ignored --nocapture
//! ```

use crate::broker::*;
use crate::group_test::{at_once, on_disk};
use crate::producer::*;
use chronik_api::config::Durability;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::fetch::{FetchRequest, PartitionData};
use std::time::{Duration, Instant};

/// Much less than the partition has, so that a consumer needs many fetches.
const FETCH_BYTES: i32 = 4 << 10;

async fn fetch(client: &mut Client, topic: &str, from: i64) -> PartitionData {
    let mut request = FetchRequest { isolation_level: 1, max_bytes: FETCH_BYTES, ..fetch_from(topic, from, 0) };
    request.topics[0].partitions[0].partition_max_bytes = FETCH_BYTES;
    let data = client.ask_in(NAMED_FETCH, request).await.responses.remove(0).partitions.remove(0);
    assert_eq!(data.error_code, 0);
    data
}

/// The number of batches in the records, and the offset after them.
fn batches(data: PartitionData) -> (usize, i64) {
    let records = data.records.map(|records| records.to_bytes()).unwrap_or_default();
    let (mut rest, mut count, mut next) = (&records[..], 0, 0);
    while let [header, ..] = rest.as_chunks::<27>().0 {
        let number = |at: usize| i32::from_be_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
        // The base offset, the size after it, and the last offset's distance.
        next = i64::from(number(4)) + i64::from(number(23)) + 1;
        let Some(others) = rest.get(12 + number(8) as usize..) else { break };
        (rest, count) = (others, count + 1);
    }
    (count, next)
}

#[tokio::test]
async fn a_fetch_gets_only_the_aborted_transactions_in_its_range() {
    let broker = start(at_once).await;
    let mut reader = Client::to(&broker).await;
    reader.create_topic("t", 1, &[]).await;
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    let (aborted, committed) = (1_000, 100);
    for nth in 0..aborted + committed {
        producer.write("t", &["a"]).await;
        assert_eq!(producer.end(nth % 11 == 0).await, ErrorCode::NONE);
    }
    let end = 2 * (aborted + committed);
    assert_eq!(all_ended(&mut reader, "t", end).await.len() as i64, aborted);
    let (mut from, mut fetches, mut named) = (0, 0, 0);
    while from < end {
        let data = fetch(&mut reader, "t", from).await;
        let transactions = data.aborted_transactions.as_ref().map_or(0, Vec::len);
        let (batches, next) = batches(data);
        assert!(next > from && transactions <= batches, "{transactions} transactions for {batches} batches at {from}");
        (from, fetches, named) = (next, fetches + 1, named + transactions as i64);
    }
    // A transaction can be in two ranges: its record in one, its marker in the next.
    assert!(
        fetches > 20 && (aborted..=aborted + fetches).contains(&named),
        "{named} transactions in {fetches} fetches"
    );
    broker.stop().await;
}

/// The resident memory of this process, which is that of the broker and a client.
fn resident_kib() -> i64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux has it");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("it has this line");
    line.split_whitespace().nth(1).and_then(|kib| kib.parse().ok()).expect("a number")
}

/// The average time of a fetch from this offset.
async fn fetch_time(reader: &mut Client, from: i64) -> Duration {
    const FETCHES: u32 = 500;
    let began = Instant::now();
    for _ in 0..FETCHES {
        fetch(reader, "t", from).await;
    }
    began.elapsed() / FETCHES
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: cargo test --release -p chronik --test in_process many_transactions -- --ignored --nocapture"]
async fn memory_and_the_time_of_a_fetch_by_the_number_of_transactions() {
    for one_id in [false, true] {
        let home = tempfile::tempdir().expect("a temporary directory");
        let on_disk = on_disk(home.path());
        let broker = start(|config| {
            on_disk(config);
            // Syncs would take most of the time.
            config.topics.durability = Durability::Replicated;
        });
        let broker = broker.await;
        let mut reader = Client::to(&broker).await;
        reader.create_topic("t", 1, &[]).await;
        let mut producer = Producer::new(&broker, Protocol::V2).await;
        println!(
            "\n{} aborted in one partition",
            if one_id { "transactions of one id" } else { "one transaction of each id" }
        );
        println!(
            "{:>12} {:>12} {:>16} {:>14} {:>14}",
            "transactions", "memory", "per transaction", "first fetch", "last fetch"
        );
        let (mut count, mut end) = (0, 0);
        let before = resident_kib();
        for goal in [1_000, 2_000, 5_000, 10_000, 20_000] {
            let (began, first) = (Instant::now(), count);
            while count < goal {
                if !one_id {
                    producer.become_producer(&format!("id-{count}")).await;
                }
                producer.write("t", &["a"]).await;
                assert_eq!(producer.end(false).await, ErrorCode::NONE);
                (count, end) = (count + 1, end + 2);
            }
            let each = began.elapsed() / (count - first);
            while fetch(&mut reader, "t", 0).await.last_stable_offset < end {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            let memory = resident_kib() - before;
            let [at_first, at_last] = [fetch_time(&mut reader, 0).await, fetch_time(&mut reader, end - 60).await];
            println!("{count:>12} {memory:>8} KiB {each:>16.1?} {at_first:>14.1?} {at_last:>14.1?}");
        }
        broker.stop().await;
    }
}
