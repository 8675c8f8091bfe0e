//! Measures what a broker stores a second on one drive and on three, if all drives have the same limited bandwidth.
//!
//! The limit is far below what the machine can do, so the drives set the rate. It covers all writes, also those of the file system.

use super::client::Client;
use super::volume::{FileSystem, Volume};
use crate::executable::{Broker, optimised};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const DRIVE_BYTES_PER_SECOND: u64 = 10_000_000;
/// Each has a producer with one request in flight.
const PARTITIONS: i32 = 24;
/// The first size goes through the journal of syncs, and the second does not.
const RECORD_BYTES: [usize; 2] = [16 << 10, 256 << 10];
const WARM_UP: Duration = Duration::from_secs(5);
const MEASURED: Duration = Duration::from_secs(15);

/// The first volume has the data directory. The last one must see all others.
fn start(volumes: &[&Volume]) -> Broker {
    let directories = Vec::from_iter(volumes.iter().map(|volume| volume.root().join("chronik").display().to_string()));
    let data_dir = format!("node.data_dir={}", directories[0]);
    let disks = format!("storage.disks={}", directories.join(","));
    let mut settings = vec!["storage.engine=segment", &data_dir];
    if volumes.len() > 1 {
        settings.push(&disks);
    }
    let last = volumes.last().expect("there is a volume");
    Broker::start_with_flags(last.command(optimised()), last.home(), &settings, &[])
}

/// The acknowledged bytes of values, in MB a second.
fn stored_rate(volumes: &[&Volume], record_bytes: usize) -> f64 {
    let broker = start(volumes);
    Client::of(&broker).create_topic(PARTITIONS);
    for volume in volumes {
        volume.drive().bytes_per_second = Some(DRIVE_BYTES_PER_SECOND);
    }
    let records = &AtomicUsize::new(0);
    let is_over = &AtomicBool::new(false);
    let rate = std::thread::scope(|scope| {
        for partition in 0..PARTITIONS {
            let mut client = Client::of(&broker);
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    let stored = client.produce(partition..partition + 1, record_bytes).expect("the broker runs");
                    records.fetch_add(stored.len(), Ordering::Relaxed);
                }
            });
        }
        std::thread::sleep(WARM_UP);
        let before = records.load(Ordering::Relaxed);
        let began = Instant::now();
        std::thread::sleep(MEASURED);
        let bytes = (records.load(Ordering::Relaxed) - before) * record_bytes;
        is_over.store(true, Ordering::Relaxed);
        bytes as f64 / began.elapsed().as_secs_f64() / 1e6
    });
    broker.stop();
    rate
}

#[test]
#[ignore = "a measurement"]
fn the_stored_rate_with_one_drive_and_with_three() {
    let limit = DRIVE_BYTES_PER_SECOND as f64 / 1e6;
    println!("ext4 on drives of {limit} MB/s, {PARTITIONS} partitions, acks=all with fsync:");
    for record_bytes in RECORD_BYTES {
        let one = stored_rate(&[&Volume::new(FileSystem::Ext4)], record_bytes);
        assert!(one > 0.0 && one < 1.1 * limit, "one drive has stored {one} MB/s");
        let first = Volume::new(FileSystem::Ext4);
        let second = first.and_another();
        let third = second.and_another();
        let three = stored_rate(&[&first, &second, &third], record_bytes);
        println!(
            "  batches of {:>3} KiB: {one:.1} MB/s on one drive, {three:.1} MB/s on three, {:.2} times as much",
            record_bytes >> 10,
            three / one
        );
    }
}
