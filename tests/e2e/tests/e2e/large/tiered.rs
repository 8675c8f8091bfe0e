//! Many partitions upload small segments at once, are searched and read from a slow store, and expire at once.
//!
//! `CHRONIK_LARGE_TIERED` is their number. The time of a new topic is printed and not checked.

use super::{WAIT, Watch, must};
use crate::tiers::store::Store;
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::{self, number};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::Value;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

const TOPIC: &str = "tiered";
const PARTITIONS: u64 = 1_000;
/// Of each partition. Each has one record.
const SEGMENTS: i64 = 3;
const STORE_DELAY: Duration = Duration::from_millis(50);
/// For each 1,000 partitions. A broker gives a request as long.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// A lower retention removes records at once.
const SETTINGS: [&str; 2] = ["topics.retention_check_interval_ms=2000", "topics.undo_ms=0"];

struct Topic<'a> {
    cluster: &'a Cluster,
    partitions: i32,
    /// The timestamp of the first records. It grows by one with each offset.
    first_ms: i64,
}

fn value(partition: i32, offset: i64) -> String {
    format!("{partition}:{offset} ").repeat(100)
}

impl Topic<'_> {
    fn write(&self, offset: i64) {
        let mut config = workload::client(self.cluster);
        let producer: BaseProducer = config.set("enable.idempotence", "true").create().expect("a producer");
        for partition in 0..self.partitions {
            let value = value(partition, offset);
            let record = BaseRecord::<(), _>::to(TOPIC).partition(partition).payload(&value);
            producer.send(record.timestamp(self.first_ms + offset)).map_err(|(why, _)| why).expect("queued");
        }
        producer.flush(TIMEOUT).expect("all records are acknowledged");
    }

    /// Waits until this field of `chronik remote status` is the offset in all partitions.
    fn until_all(&self, field: &str, offset: i64) {
        WAIT.until(field, || {
            let words = ["remote", "status", TOPIC, "--json", "--bootstrap", &self.cluster.bootstrap()];
            let said = self.cluster.run(&words).1;
            let status = serde_json::Deserializer::from_str(&said).into_iter::<Value>().next().and_then(Result::ok);
            let all = status.as_ref().and_then(|status| status["partitions"].as_array());
            let count = all.map_or(0, |all| all.iter().filter(|partition| partition[field] == offset).count());
            if count == self.partitions as usize { Ok(()) } else { Err(format!("it is {offset} in {count}")) }
        });
    }

    fn consumer(&self, at: i64) -> (BaseConsumer, TopicPartitionList) {
        let mut list = TopicPartitionList::new();
        for partition in 0..self.partitions {
            list.add_partition_offset(TOPIC, partition, Offset::Offset(at)).expect("an offset");
        }
        let mut config = workload::client(self.cluster);
        config.set("group.id", "unused").set("enable.auto.commit", "false").set("auto.offset.reset", "error");
        (config.set("socket.timeout.ms", "60000").create().expect("a consumer"), list)
    }

    fn look_up_by_time(&self) {
        let (consumer, times) = self.consumer(self.first_ms + 1);
        let timeout = LOOKUP_TIMEOUT * self.partitions.cast_unsigned().div_ceil(1_000);
        let found = consumer.offsets_for_times(times, timeout).expect("an answer");
        let right = found.elements().iter().filter(|it| it.error().is_ok() && it.offset() == Offset::Offset(1)).count();
        assert_eq!(right, self.partitions as usize);
    }

    fn read(&self) {
        let (consumer, starts) = self.consumer(0);
        consumer.assign(&starts).expect("assigned");
        let mut next = vec![0; self.partitions as usize];
        for _ in 0..i64::from(self.partitions) * SEGMENTS {
            let record = consumer.poll(TIMEOUT).expect("a record in time").expect("no error");
            let offset = &mut next[record.partition() as usize];
            assert_eq!(record.offset(), *offset);
            assert_eq!(record.payload(), Some(value(record.partition(), *offset).as_bytes()));
            *offset += 1;
        }
    }

    /// Creates at least five topics while `act` runs, and prints how long they take.
    fn time_new_topics(&self, when: &str, act: impl FnOnce()) {
        let (running, ended) = mpsc::channel::<()>();
        let (bootstrap, prefix) = (self.cluster.bootstrap(), when.replace(' ', "-"));
        let creator = thread::spawn(move || {
            let mut times = Vec::new();
            while ended.recv_timeout(Duration::from_millis(500)) == Err(mpsc::RecvTimeoutError::Timeout)
                || times.len() < 5
            {
                let (name, began) = (format!("{prefix}-{}", times.len()), Instant::now());
                chronik_e2e::client::chronik(&bootstrap, &["topic", "create", &name, "--timeout", "60"], "");
                times.push(began.elapsed().as_millis());
            }
            times
        });
        act();
        drop(running);
        let mut times = creator.join().expect("all are created");
        times.sort_unstable();
        let count = times.len();
        eprintln!("new topic {when}: median {} ms, longest {} ms, of {count}", times[count / 2], times[count - 1]);
    }
}

#[test]
#[ignore = "run by tests/run"]
fn many_tiered_partitions_spare_the_controller() {
    let Some((store, proxy)) = Store::s3_behind_proxy() else { return };
    let partitions = number("CHRONIK_LARGE_TIERED", PARTITIONS) as i32;
    let mut watch = Watch { step_began: Instant::now(), checked_lines: [0; 4] };
    let cluster = Cluster::start(3, &Vec::from_iter(store.settings.iter().map(String::as_str).chain(SETTINGS)));
    let first_ms = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64;
    let topic = Topic { cluster: &cluster, partitions, first_ms };
    topic.time_new_topics("without tiered partitions", || {});
    must(&cluster, &format!("topic create {TOPIC} --partitions {partitions} --replication-factor 3"));
    topic.write(0);
    watch.done(&cluster, &format!("create and fill {partitions} partitions"));

    topic.time_new_topics("during uploads", || {
        must(&cluster, &format!("topic configure {TOPIC} remote.storage.enable=true local.retention.bytes=0"));
        topic.until_all("local_start", 1);
        for offset in 1..SEGMENTS {
            topic.write(offset);
            topic.until_all("local_start", offset + 1);
        }
    });
    watch.done(&cluster, &format!("upload {SEGMENTS} segments of each"));
    topic.time_new_topics("with tiered partitions", || {});
    watch.done(&cluster, "create topics");

    proxy.delay(STORE_DELAY);
    topic.look_up_by_time();
    watch.done(&cluster, "look up a time in all partitions");
    topic.read();
    watch.done(&cluster, "read all records from the store");

    topic.time_new_topics("during expiry", || {
        must(&cluster, &format!("topic configure {TOPIC} retention.ms=1"));
        topic.until_all("objects", 0);
    });
    watch.done(&cluster, "expire all records");
}
