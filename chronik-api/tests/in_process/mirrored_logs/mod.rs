//! The logs of mirrored topics. The tests send the batches of a source themselves, as the copier does.
//!
//! Its client blocks, so the tests need a runtime with workers for their brokers.

mod cluster;
mod features;
mod gaps;
mod states;

use crate::broker::*;
use chronik_api::config::{Config, Engine, Millis};
use chronik_client::leaders::{Led, partitions_in};
use chronik_client::mirrored::{Append, Appended, Ends};
use chronik_client::{ClientError, Isolation};
use chronik_core::batch::{Batch, Builder, EndMarker, RecordOut};
use chronik_core::compaction::gaps::filler;
use chronik_core::ids::{LeaderEpoch, Offset, ProducerId};
use chronik_core::metadata::mirror::{BASE_EPOCH_DISTANCE, Mirrored, NewMirror, Source};
use chronik_core::partition::mirrored::State;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Uuid};
use std::path::Path;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const SOURCE_EPOCH: i32 = 3;
const BASE_EPOCH: i32 = SOURCE_EPOCH + BASE_EPOCH_DISTANCE;

fn on_disk(home: &Path) -> impl FnOnce(&mut Config) {
    move |config| {
        (config.storage.engine, config.node.data_dir) = (Engine::Segment, home.join("data"));
        config.topics.retention_check_interval_ms = Millis(50);
        config.transactions.state_partitions = 1;
        (config.groups.offsets_partitions, config.groups.share.state_partitions) = (1, 1);
    }
}

/// The source's batch at this offset.
fn at(offset: i64, mut batch: Batch) -> Batch {
    (batch.header.base_offset, batch.header.leader_epoch) = (Offset(offset), LeaderEpoch(SOURCE_EPOCH));
    batch.header.crc = batch.header.checksum(&batch.records);
    batch
}

fn gap(from: i64, upto: i64) -> Batch {
    filler(Offset(from), Offset(upto), LeaderEpoch(SOURCE_EPOCH))
}

fn in_transaction(producer: i64, sequence: i32, value: &str) -> Batch {
    let mut batch = idempotent(producer, 0, sequence, &[value]);
    batch.header.attributes = batch.header.attributes.with_transactional();
    batch
}

fn marker(producer: i64, commits: bool) -> Batch {
    EndMarker { commits, coordinator_epoch: 0 }.to_batch(ProducerId(producer), 0, Timestamp(now_ms()))
}

fn keyed(key: &str, value: &str) -> Batch {
    let mut builder = Builder::new(Timestamp(now_ms()));
    builder.push(&RecordOut { key: Some(key.as_bytes()), value: Some(value.as_bytes()), ..RecordOut::default() });
    builder.build()
}

/// Numbers batches from `first` on.
fn from(first: i64, batches: impl IntoIterator<Item = Batch>) -> Vec<Batch> {
    let rebase = |next: &mut i64, batch| {
        let batch = at(*next, batch);
        *next = batch.header.next_offset().0;
        Some(batch)
    };
    batches.into_iter().scan(first, rebase).collect()
}

/// A mirrored topic with one partition, and the client that copies to it.
struct Mirror {
    client: chronik_client::Client,
    name: &'static str,
}

impl Mirror {
    fn of(broker: &Running, name: &'static str) -> Self {
        Self {
            client: chronik_client::Client::connect(&broker.address.to_string(), TIMEOUT).expect("it listens"),
            name,
        }
    }

    /// Each broker gets a replica.
    fn create(broker: &Running, name: &'static str, configs: &[(&str, &str)]) -> Self {
        let mut mirror = Self::of(broker, name);
        let brokers = mirror.client.metadata(Some(&[]), false).expect("answered").brokers.len();
        let new = NewMirror {
            name: name.into(),
            source: Source { cluster_id: "source".into(), ..Source::default() },
            leader_epochs: vec![LeaderEpoch(SOURCE_EPOCH)],
            replication_factor: brokers as i16,
            configs: configs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        };
        mirror.client.create_mirrors(vec![new]).expect("answered").remove(0).expect("created");
        mirror.ends();
        mirror
    }

    fn described(&mut self) -> Mirrored {
        let all = self.client.describe_mirrors().expect("described");
        all.into_iter().find(|it| it.name == self.name).expect("it is mirrored")
    }

    fn id(&mut self) -> Uuid {
        Uuid(self.described().id.0)
    }

    fn led(client: &mut chronik_client::Client, name: &str) -> Result<Led, ClientError> {
        let topic = client.describe_topic(name, false)?;
        Ok(partitions_in(name, &topic).remove(0))
    }

    fn attempt(&mut self, changes: u64, batches: &[Batch], log_start: i64) -> Result<Appended, ClientError> {
        let partition = &Self::led(&mut self.client, self.name)?;
        let sent = self.client.send_copies(&[Append { partition, changes, batches, log_start }])?;
        self.client.receive_copies(sent)?.remove(0)
    }

    /// Repeats the request until a leader with the latest state answers.
    fn send(&mut self, batches: &[Batch], log_start: i64) -> Result<Appended, ClientError> {
        let (changes, mut retries) = (self.described().mirror.version, chronik_client::Retries::within(TIMEOUT));
        loop {
            match self.attempt(changes, batches, log_start) {
                Err(why) if why.is_transient() && retries.pause() => {}
                answer => return answer,
            }
        }
    }

    #[track_caller]
    fn copy(&mut self, batches: &[Batch], log_start: i64) -> Ends {
        let appended = self.send(batches, log_start).expect("appended");
        assert!(!appended.is_misplaced, "{appended:?}");
        appended.ends
    }

    #[track_caller]
    fn refusal(&mut self, batches: &[Batch], log_start: i64) -> Option<ErrorCode> {
        self.send(batches, log_start).expect_err("refused").code()
    }

    fn ends(&mut self) -> Ends {
        self.copy(&[], 0)
    }

    /// Goes through these states.
    fn change(&mut self, states: &[State]) {
        for state in states {
            let was = self.described();
            let mut change = was.change_to(*state);
            change.reason = "a test".into();
            if state.accepts_writes() && was.mirror.state.is_before_switch() {
                change.switch_offsets = vec![Offset(self.ends().log_end)];
            }
            self.client.change_mirrors(vec![change]).expect("changed");
        }
        self.ends();
    }

    fn switch(&mut self) {
        self.change(&[State::Switching, State::Switched]);
    }

    fn fail_over(&mut self) {
        self.change(&[State::Stopped, State::FailedOver]);
    }

    async fn until_stable(&mut self, end: i64) {
        until("no transaction is open", async || self.ends().last_stable == end).await;
    }
}

/// The values that a consumer of committed records gets from this offset on.
async fn committed_values(client: &mut Client, topic: &str, mut next: i64) -> Vec<String> {
    let mut found = Vec::new();
    loop {
        let isolation_level = Isolation::ReadCommitted as i8;
        let request = fetch::FetchRequest { isolation_level, ..fetch_from(topic, next, 0) };
        let data = client.ask_in(NAMED_FETCH, request).await.responses.remove(0).partitions.remove(0);
        assert_eq!(data.error_code, 0, "at offset {next}");
        if next >= data.last_stable_offset {
            return found;
        }
        let mut aborted = data.aborted_transactions.unwrap_or_default();
        for batch in chronik_client::fetcher::batches(data.records.as_ref()) {
            let Batch { header, records } = batch.expect("intact");
            let is_its = |it: &fetch::AbortedTransaction| {
                it.producer_id == header.producer_id.0 && it.first_offset <= header.base_offset.0
            };
            if header.attributes.is_control() {
                aborted.retain(|it| !is_its(it));
            } else if !aborted.iter().any(is_its) {
                let values = chronik_core::batch::Records::new(&records).map(|it| it.expect("valid").value);
                found.extend(values.map(|value| String::from_utf8_lossy(value.unwrap_or_default()).into_owned()));
            }
            next = header.next_offset().0;
        }
    }
}

/// What OffsetForLeaderEpoch answers.
async fn end_of_epoch(client: &mut Client, leader_epoch: i32) -> (i32, i64) {
    use offset_for_leader_epoch::*;
    let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: "t".into(), partitions }];
    let end =
        client.ask(OffsetForLeaderEpochRequest { replica_id: -1, topics }).await.topics.remove(0).partitions.remove(0);
    (end.leader_epoch, end.end_offset)
}
