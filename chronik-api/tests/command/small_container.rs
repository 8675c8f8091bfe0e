//! A broker in a control group with little memory. With the built-in defaults, the load would exceed its limit.

use crate::broker::{Client, NAMED_FETCH, fetch_from};
use bytes::Bytes;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::fetch::FetchRequest;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const LIMIT_BYTES: usize = 192 << 20;
const CLIENTS: usize = 16;
/// The number of requests of each client.
const ROUNDS: usize = 4;
/// The requests of all clients together exceed the memory for requests.
const BATCH_BYTES: usize = 4 << 20;

/// A child of the control group of this process.
pub struct Group(pub PathBuf);

impl Group {
    /// `None` if this machine or this user cannot create one.
    pub fn named(name: &str) -> Option<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let of = |kind: &str| groups.lines().find_map(|line| line.split_once(kind).map(|(_, path)| path.to_owned()));
        let (parent, limit) = match of(":memory:") {
            Some(path) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
            None => (format!("/sys/fs/cgroup{}", of("0::")?), "memory.max"),
        };
        let group = Self(PathBuf::from(parent).join(format!("chronik-test-{name}-{}", std::process::id())));
        fs::create_dir(&group.0).ok()?;
        fs::write(group.0.join(limit), LIMIT_BYTES.to_string()).ok()?;
        Some(group)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // Its processes have ended, but the kernel may remove them from the group with a delay.
        for _ in 0..100 {
            if fs::remove_dir(&self.0).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

fn batch() -> Bytes {
    let mut builder = Builder::new(Timestamp(crate::broker::now_ms()));
    builder.push(&RecordOut { value: Some(&vec![7; BATCH_BYTES]), ..RecordOut::default() });
    builder.build().to_payload().to_bytes()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_requests_of_many_clients_do_not_exceed_the_limit_of_the_container() {
    let Some(group) = Group::named("records") else {
        eprintln!("NOT RUN: no control group with a memory limit can be created here");
        return;
    };
    let home = tempfile::tempdir().expect("a directory");
    let settings = ["storage.engine=segment"];
    let running = crate::executable::Broker::start_in_group(home.path(), &settings, &group.0.join("cgroup.procs"));
    let mut client = Client::at(running.address).await;
    client.create_topic("large", 4, &[("max.message.bytes", "104857600")]).await;

    let records = batch();
    let mut clients = tokio::task::JoinSet::new();
    for _ in 0..CLIENTS {
        let (records, address) = (records.clone(), running.address);
        clients.spawn(async move {
            let mut client = Client::at(address).await;
            for _ in 0..ROUNDS {
                let written = client.produce("large", 1, records.clone()).await;
                assert_eq!(written.error_code, 0, "{:?}", written.error_message);
                let mut request = fetch_from("large", written.base_offset, 60_000);
                request.max_bytes = i32::MAX;
                request.topics[0].partitions[0].partition_max_bytes = i32::MAX;
                let read = client.ask_in::<FetchRequest>(NAMED_FETCH, request).await;
                let records = read.responses[0].partitions[0].records.as_ref().expect("there are some");
                assert!(records.to_bytes().len() > BATCH_BYTES);
            }
        });
    }
    while let Some(done) = clients.join_next().await {
        done.expect("the broker answers");
    }
    running.serves();
    eprintln!("peak: {} MiB of {} MiB", running.peak_bytes() >> 20, LIMIT_BYTES >> 20);
    drop(running);
}
