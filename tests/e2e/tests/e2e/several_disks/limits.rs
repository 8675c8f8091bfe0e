//! How long clients pause when one disk of one node fails. The nodes and the clients have their default time-outs.
//!
//! These tests check times, so they run alone.

use super::faults::PULLED;
use super::{Site, WAIT, must, partitions_on};
use chronik_e2e::workload::PARTITIONS;
use chronik_e2e::workload::clients::Clients;
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};
use rdkafka::{ClientConfig, ClientContext};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// For all clients and all partitions.
const CONTINUE_WITHIN: Duration = Duration::from_secs(15);
/// For a producer that writes only to partitions without a replica on the disk.
const UNAFFECTED_PAUSE_MAX: Duration = Duration::from_secs(1);
const PLAIN_TOPIC: &str = "plain";
const WRITE_EVERY: Duration = Duration::from_millis(20);
const NODE: usize = 2;

/// The time and the partition of each acknowledgement.
#[derive(Default)]
struct Acknowledgements(Mutex<Vec<(Instant, i32)>>);

impl ClientContext for Acknowledgements {}

impl ProducerContext for Acknowledgements {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Ok(message) = result {
            self.0.lock().expect("no panic").push((Instant::now(), message.partition()));
        }
    }
}

/// Ends the producer, also after a panic.
struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Writes to these partitions with `acks=all` during `fault`. Returns the longest time in which one had no acknowledgement.
fn longest_plain_pause(bootstrap: &str, partitions: &BTreeSet<i32>, fault: impl FnOnce()) -> Duration {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("acks", "all");
    let producer: BaseProducer<Acknowledgements> =
        config.create_with_context(Acknowledgements::default()).expect("a producer");
    let await_each_after = |from: Instant| {
        WAIT.until("each partition acknowledges", || {
            let events = producer.context().0.lock().expect("no panic");
            BTreeSet::from_iter(events.iter().filter(|(at, _)| *at > from).map(|(_, one)| *one)) == *partitions
        });
    };
    let is_over = AtomicBool::new(false);
    let began = std::thread::scope(|scope| {
        let _end = EndOnDrop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                for partition in partitions {
                    let record = BaseRecord::<(), str>::to(PLAIN_TOPIC).payload("value").partition(*partition);
                    producer.send(record).expect("the queue has room");
                }
                let next = Instant::now() + WRITE_EVERY;
                while Instant::now() < next {
                    producer.poll(Duration::from_millis(2));
                }
            }
        });
        await_each_after(Instant::now());
        let began = Instant::now();
        fault();
        await_each_after(Instant::now());
        began
    });
    let events = producer.context().0.lock().expect("no panic").clone();
    chronik_e2e::workload::gaps(began, events).into_values().max().unwrap_or_default()
}

/// `fault` begins the fault of a disk, and waits until the node has found it. What it returns is kept while the fault lasts.
fn check_pauses<T>(what: &str, fault: impl FnOnce(&mut Site, usize) -> T) {
    let Some(mut site) = Site::start(&["cluster.rebalance=off"]) else { return };
    must(&site.cluster, 1, &format!("topic create {PLAIN_TOPIC} --partitions {PARTITIONS} --replication-factor 3"));
    let clients = Clients::start_with_defaults(&site.cluster);
    let disk = site.leading_disk(NODE);
    let affected = partitions_on(&site.cluster.bootstrap_of(NODE), site.disk(NODE, disk).path(), PLAIN_TOPIC);
    assert_eq!(affected.len(), PARTITIONS as usize / 3);
    let unaffected = &BTreeSet::from_iter(0..PARTITIONS) - &affected;

    let mut lasting = None;
    let mut pause = Duration::MAX;
    let plain_pause = longest_plain_pause(&site.cluster.bootstrap(), &unaffected, || {
        let began = Instant::now();
        lasting = Some(fault(&mut site, disk));
        pause = clients.longest_pause(what, began);
    });
    eprintln!("longest pause of a producer of the other disks' partitions {what}: {} ms", plain_pause.as_millis());
    clients.finish(&site.cluster);
    drop(lasting);
    assert!(pause < CONTINUE_WITHIN, "a client has paused for {pause:?}");
    assert!(plain_pause < UNAFFECTED_PAUSE_MAX, "a partition of another disk has paused for {plain_pause:?}");
}

#[test]
#[ignore = "run by tests/run"]
fn clients_continue_in_time_when_a_disk_is_pulled() {
    check_pauses("with a pulled disk", |site, disk| {
        drop(site.disk_mut(NODE, disk).pull());
        site.await_state(NODE, disk, PULLED);
    });
}

#[test]
#[ignore = "run by tests/run"]
fn clients_continue_in_time_when_a_disk_hangs() {
    check_pauses("with a disk that hangs", |site, disk| {
        let hang = site.disk(NODE, disk).hang();
        site.await_state(NODE, disk, &["failed"]);
        hang
    });
}

#[test]
#[ignore = "run by tests/run"]
fn clients_continue_in_time_when_a_disk_fills() {
    check_pauses("with a full disk", |site, disk| {
        let filler = site.disk(NODE, disk).fill();
        site.await_problem("disk_full", NODE, disk);
        filler
    });
}

#[test]
#[ignore = "run by tests/run"]
fn clients_continue_in_time_when_disks_are_swapped_return_old_and_are_drained() {
    let Some(mut site) = Site::start(&[]) else { return };
    let clients = Clients::start_with_defaults(&site.cluster);
    let snapshot = site.disk(NODE, 2).snapshot();
    let began = Instant::now();
    site.restart(NODE, |site| {
        let [first, second, _third] = [0, 1, 2].map(|disk| site.disk_mut(NODE, disk).unmount());
        site.disk_mut(NODE, 0).mount(second);
        site.disk_mut(NODE, 1).mount(first);
        site.disk_mut(NODE, 2).mount(snapshot);
    });
    site.await_state(NODE, 2, &["older_copy"]);
    must(&site.cluster, NODE, &format!("disk replace {NODE} {}", site.disk(NODE, 2).name()));
    site.await_whole();
    let drain = format!("disk drain {NODE} {}", site.disk(NODE, 0).name());
    must(&site.cluster, NODE, &format!("{drain} --no-wait"));
    site.cluster.kill(NODE);
    clients.go_on("without the node");
    site.cluster.restart(NODE);
    site.await_whole();
    must(&site.cluster, NODE, &drain);
    let pause = clients.longest_pause("with swapped, old and drained disks", began);
    site.finish(clients);
    assert!(pause < CONTINUE_WITHIN, "a client has paused for {pause:?}");
}
