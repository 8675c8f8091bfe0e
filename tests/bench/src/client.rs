//! librdkafka with settings for maximum speed, and a count of delivered records.

use crate::load::NO_UNDO;
use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::message::DeliveryResult;
use rdkafka::metadata::MetadataBroker;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, DefaultProducerContext, Producer, ProducerContext};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientContext, Message};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// Counts deliveries and calls a function for each, with the number that its sender has assigned.
pub struct Deliveries<F: Fn(usize) + Send + Sync + 'static> {
    pub delivered: AtomicU64,
    pub failed: AtomicU64,
    /// Set when the remaining deliveries no longer matter.
    pub ended: AtomicBool,
    heard: F,
}

impl<F: Fn(usize) + Send + Sync + 'static> ClientContext for Deliveries<F> {}

impl<F: Fn(usize) + Send + Sync + 'static> ProducerContext for Deliveries<F> {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        match result {
            Ok(_) => {
                self.delivered.fetch_add(1, Ordering::Relaxed);
                (self.heard)(number);
            }
            Err(_) if self.ended.load(Ordering::Relaxed) => {}
            Err((failure, message)) => {
                // One message is enough to see the cause.
                if self.failed.fetch_add(1, Ordering::Relaxed) == 0 {
                    eprintln!("a record for partition {} was not delivered: {failure}", message.partition());
                }
            }
        }
    }
}

/// Handles all deliveries that have arrived. librdkafka reports one batch per poll. With one poll for a fixed number of
/// sent records, the count would lag, more so with small batches.
pub fn poll_deliveries<F: Fn(usize) + Send + Sync + 'static>(producer: &BaseProducer<Deliveries<F>>) {
    let Deliveries { delivered, failed, .. } = &**producer.context();
    let heard = || delivered.load(Ordering::Relaxed) + failed.load(Ordering::Relaxed);
    loop {
        let before = heard();
        producer.poll(Duration::ZERO);
        if heard() == before {
            return;
        }
    }
}

/// The settings of a producer.
#[derive(Clone, Copy, Debug)]
pub struct Producing {
    pub acks: &'static str,
    pub linger_ms: &'static str,
}

/// librdkafka's mock broker in this process: the upper limit of what the client can achieve.
pub struct Mock(MockCluster<'static, DefaultProducerContext>);

impl Mock {
    pub fn with_topic(name: &str, partitions: i32) -> Result<Self, KafkaError> {
        let mock = MockCluster::new(1)?;
        mock.create_topic(name, partitions, 1)?;
        Ok(Self(mock))
    }

    pub fn bootstrap(&self) -> String {
        self.0.bootstrap_servers()
    }
}

/// A client setting with librdkafka's name.
pub type Setting<'a> = (&'a str, &'a str);

fn config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    config
}

pub fn producer<F: Fn(usize) + Send + Sync + 'static>(
    bootstrap: &str,
    producing: Producing,
    heard: F,
) -> Result<BaseProducer<Deliveries<F>>, KafkaError> {
    with_settings(bootstrap, producing, &[], heard)
}

/// A producer with additional settings.
pub fn with_settings<F: Fn(usize) + Send + Sync + 'static>(
    bootstrap: &str,
    producing: Producing,
    settings: &[Setting<'_>],
    heard: F,
) -> Result<BaseProducer<Deliveries<F>>, KafkaError> {
    let mut config = config(bootstrap);
    config
        .set("acks", producing.acks)
        .set("linger.ms", producing.linger_ms)
        .set("queue.buffering.max.messages", "2000000")
        .set("queue.buffering.max.kbytes", "1048576")
        .set("batch.num.messages", "100000");
    for (key, value) in settings {
        config.set(*key, *value);
    }
    config.create_with_context(Deliveries {
        delivered: AtomicU64::new(0),
        failed: AtomicU64::new(0),
        ended: AtomicBool::new(false),
        heard,
    })
}

/// A consumer for new records: its fetches wait at the end of the log, and records are delivered immediately.
pub fn consumer(bootstrap: &str) -> Result<rdkafka::consumer::BaseConsumer, KafkaError> {
    consuming(bootstrap).create()
}

/// A consumer that reads a topic repeatedly and as fast as possible. A librdkafka client has one fetch per broker at a
/// time, so a consumer that starts again must wait for a pending fetch at the end of the log. If its queue is full, it
/// pauses for a second. With a fetch wait of 100 ms and this pause, up to half of the time was spent waiting, with any
/// broker.
pub fn reader(bootstrap: &str) -> Result<rdkafka::consumer::BaseConsumer, KafkaError> {
    consuming(bootstrap).set("fetch.wait.max.ms", "5").set("fetch.queue.backoff.ms", "1").create()
}

fn consuming(bootstrap: &str) -> ClientConfig {
    let mut config = config(bootstrap);
    config
        .set("group.id", "chronik-bench")
        .set("enable.auto.commit", "false")
        .set("fetch.wait.max.ms", "100")
        .set("queued.min.messages", "1000000");
    config
}

/// The election after a topic's creation takes less than this.
const SERVED_WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Creates a topic if it does not exist, and waits until all partitions have a leader that accepts requests. A new
/// leader may need a moment, and requests before that would fail permanently. Returns the leaders' ids.
pub fn create_topic(bootstrap: &str, name: &str, partitions: i32, replicas: i32) -> Result<Vec<i32>, KafkaError> {
    let admin: AdminClient<DefaultClientContext> = config(bootstrap).create()?;
    let topic = NewTopic::new(name, partitions, TopicReplication::Fixed(replicas));
    let options = AdminOptions::new().operation_timeout(Some(Duration::from_secs(30)));
    let results = wait(admin.create_topics(&[topic], &options))?;
    for result in results {
        match result {
            Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists)) => {}
            Err((_, code)) => return Err(KafkaError::AdminOp(code)),
        }
    }
    let leaders = leaders_of(bootstrap, name, partitions)?;
    let client: rdkafka::consumer::BaseConsumer = config(bootstrap).create()?;
    let began = Instant::now();
    for partition in 0..partitions {
        while let Err(why) = client.fetch_watermarks(name, partition, SERVED_WITHIN) {
            if began.elapsed() > SERVED_WITHIN {
                return Err(why);
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }
    Ok(leaders)
}

/// Deletes a topic.
pub fn delete_topic(bootstrap: &str, name: &str) -> Result<(), KafkaError> {
    let admin: AdminClient<DefaultClientContext> = config(bootstrap).create()?;
    let options = AdminOptions::new().operation_timeout(Some(Duration::from_secs(30)));
    let no_undo = AlterConfig::new(ResourceSpecifier::Topic(name)).set(NO_UNDO.0, NO_UNDO.1);
    let _may_be_refused = wait(admin.alter_configs([&no_undo], &options));
    for result in wait(admin.delete_topics(&[name], &options))? {
        result.map_err(|(_, code)| KafkaError::AdminOp(code))?;
    }
    Ok(())
}

/// Returns the ids of the partitions' leaders, once all partitions have one. Metadata of a new topic may be incomplete
/// on some nodes.
fn leaders_of(bootstrap: &str, topic: &str, partitions: i32) -> Result<Vec<i32>, KafkaError> {
    let began = Instant::now();
    let client: rdkafka::consumer::BaseConsumer = config(bootstrap).create()?;
    loop {
        // A missing leader may be reported as an error of the whole request.
        let metadata = match client.fetch_metadata(Some(topic), SERVED_WITHIN) {
            Err(why) if began.elapsed() > SERVED_WITHIN => return Err(why),
            metadata => metadata.ok(),
        };
        let found = metadata.as_ref().and_then(|all| all.topics().iter().find(|found| found.name() == topic));
        let mut led: Vec<(i32, i32)> = found
            .map(|found| found.partitions().iter().map(|partition| (partition.id(), partition.leader())).collect())
            .unwrap_or_default();
        led.retain(|(_, leader)| *leader >= 0);
        led.sort_unstable();
        if i32::try_from(led.len()).is_ok_and(|count| count >= partitions) {
            return Ok(led.into_iter().map(|(_, leader)| leader).collect());
        }
        if began.elapsed() > SERVED_WITHIN {
            return Err(KafkaError::MetadataFetch(RDKafkaErrorCode::LeaderNotAvailable));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// The addresses of all brokers of a cluster by their ids.
pub fn broker_addresses(bootstrap: &str) -> Result<BTreeMap<i32, String>, KafkaError> {
    let client: rdkafka::consumer::BaseConsumer = config(bootstrap).create()?;
    let metadata = client.fetch_metadata(None, SERVED_WITHIN)?;
    let address = |broker: &MetadataBroker| (broker.id(), format!("{}:{}", broker.host(), broker.port()));
    Ok(metadata.brokers().iter().map(address).collect())
}

/// Blocks until a future of librdkafka completes. Its own threads complete it, so no runtime is needed.
fn wait<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rdkafka::producer::BaseRecord;

    #[test]
    fn all_deliveries_are_handled_with_small_batches() {
        const PARTITIONS: i32 = 64;
        let mock = Mock::with_topic("many", PARTITIONS).expect("a mock");
        let producing = Producing { acks: "1", linger_ms: "0" };
        let producer = producer(&mock.bootstrap(), producing, |_| {}).expect("a producer");
        for partition in 0..PARTITIONS {
            let record = BaseRecord::<(), [u8], usize>::with_opaque_to("many", 0).payload(b"x");
            producer.send(record.partition(partition)).map_err(|(why, _)| why).expect("there is room");
        }
        let there = |partition| {
            let ends = producer.client().fetch_watermarks("many", partition, SERVED_WITHIN).expect("a log's ends");
            ends.1 > 0
        };
        while !(0..PARTITIONS).all(there) {
            std::thread::sleep(LOOK_EVERY);
        }
        // The last responses may still be missing. Each poll handles all that have arrived.
        let looks = (1..).find(|_| {
            std::thread::sleep(LOOK_EVERY);
            poll_deliveries(&producer);
            producer.context().delivered.load(Ordering::Relaxed) == PARTITIONS as u64
        });
        assert!(looks < Some(PARTITIONS), "each poll handled only one batch");
    }
}
