//! The opening of an only copy while the small files of its node are damaged, missing or outdated.

use super::*;
use crate::engines::state_files::{self, CREATED_LOGS, IDENTIFIED_LOGS, LOST_ENDS, StateFileStore};
use chronik_core::causes::with_causes;
use chronik_core::ids::{ProducerId, TopicId};
use chronik_core::metadata::engines::{BUILT_IN, STORAGE};
use chronik_core::metadata::records::{
    ConfigRecord, FeatureLevelRecord, METADATA_VERSION, METADATA_VERSION_LATEST, PartitionRecord, TopicRecord,
};
use chronik_core::metadata::{Delta, Image, Record};
use chronik_core::pending::{Done, Pending};
use chronik_core::wal::Run;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::{fs, io};

const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 0 };
const PLUGIN: &str = "cold";

#[derive(Default)]
struct MemoryStateFiles(Mutex<BTreeMap<String, Vec<u8>>>);

impl StateFileStore for MemoryStateFiles {
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        lock(&self.0).get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        lock(&self.0).insert(name.to_owned(), content.to_vec());
        Ok(())
    }
}

struct Node {
    home: tempfile::TempDir,
    state_files: Arc<MemoryStateFiles>,
    /// The engine of the topic.
    storage: &'static str,
}

impl Node {
    fn without_log() -> Self {
        Self { home: tempfile::tempdir().expect("a directory"), state_files: Arc::default(), storage: BUILT_IN }
    }

    /// Its log has two records of an open transaction.
    async fn with_log() -> Self {
        let node = Self::without_log();
        let engine = node.engine(BUILT_IN);
        let options = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
        let log = engine.open(LOG, options).await.expect("a new log");
        for sequence in 0..2 {
            let mut builder = Builder::new(Timestamp(1)).idempotent(ProducerId(7), 0, sequence).transactional();
            builder.push(&RecordOut { value: Some(b"open"), ..RecordOut::default() });
            let mut batch = builder.build();
            batch.header.base_offset = log.state().end;
            batch.header.leader_epoch = LeaderEpoch(0);
            let run = Run { bytes: batch.to_payload(), ..batch.to_run(log.state().end) };
            log.append(run, Done::ignored()).expect("there is room");
        }
        Pending::start(|done| log.sync(Offset(2), done)).await.expect("synced");
        engine.close().await.expect("closed");
        node
    }

    fn engine(&self, name: &str) -> Arc<dyn WalEngine> {
        Arc::new(SegmentEngine::start(self.home.path().join(name), SegmentOptions::default()).expect("it starts"))
    }

    fn image(&self) -> Arc<Image> {
        let topic_id = LOG.topic.0.to_vec();
        let records = [
            Record::FeatureLevel(FeatureLevelRecord {
                name: METADATA_VERSION.into(),
                level: METADATA_VERSION_LATEST.into(),
                ..Default::default()
            }),
            Record::Topic(TopicRecord { topic_id: topic_id.clone(), name: "t".into() }),
            Record::Partition(PartitionRecord {
                topic_id,
                replicas: vec![1],
                isr: vec![1],
                leader: 1,
                ..Default::default()
            }),
            Record::Config(ConfigRecord {
                resource_type: 2,
                resource_name: "t".into(),
                name: STORAGE.into(),
                value: Some(self.storage.into()),
            }),
        ];
        let mut image = Image::empty(Default::default());
        image.apply_entry(Offset::ZERO, LeaderEpoch(0), &records, &mut Delta::default()).expect("consistent");
        Arc::new(image)
    }

    /// Starts and stops the node. Returns the end of the log, or why it stays offline.
    async fn open(&self) -> Result<Offset, String> {
        let mut engines = Engines::only(BUILT_IN, self.engine(BUILT_IN));
        engines.registry.add(PLUGIN, PLUGIN.into(), self.engine(PLUGIN));
        engines.state_files.keep_in(self.state_files.clone());
        let table = Arc::new(PartitionTable::new(Arc::new(engines), context(Clock::start())));
        table.engines().read_created().await.expect("readable");
        table.engines().expect_replicas(ME, &self.image());
        table.engines().owner.follow(ME, &self.image());
        let failures = table.assign(vec![Assignment { id: LOG, storage: self.storage.into(), ..assignment() }]).await;
        let end = table.get(LOG.topic, 0).map(|partition| partition.log_state().end);
        table.shut_down().await.expect("closed");
        end.ok_or_else(|| with_causes(&failures[0]))
    }

    /// The second start must be as cautious as the first.
    async fn assert_stays_offline(&self, reason: &str) {
        for _ in 0..2 {
            let why = self.open().await.expect_err("it is offline");
            assert!(why.contains(reason), "{why}");
        }
    }
}

#[tokio::test]
async fn a_missing_log_is_not_created_if_the_list_of_logs_is_damaged_or_lost() {
    assert_eq!(Node::without_log().open().await, Ok(Offset::ZERO));
    for (name, content) in [(CREATED_LOGS, ""), (IDENTIFIED_LOGS, r#"{"format":1,"content":[]}"#)] {
        let node = Node::without_log();
        node.state_files.write(name, content.as_bytes()).expect("written");
        node.assert_stays_offline("the log with its records is missing").await;
    }
}

#[tokio::test]
async fn a_listed_log_that_its_plugin_lacks_is_found_in_the_built_in_engine() {
    let node = Node { storage: PLUGIN, ..Node::with_log().await };
    state_files::write(&*node.state_files, CREATED_LOGS, BTreeMap::from([(LOG.topic.to_string(), [0])]))
        .expect("written");
    assert_eq!(node.open().await, Ok(Offset(2)));
}

#[tokio::test]
async fn an_open_transaction_is_not_served_while_the_list_of_lost_ends_is_damaged() {
    let node = Node::with_log().await;
    node.state_files.write(LOST_ENDS, b"").expect("written");
    node.assert_stays_offline("lost-ends.json is damaged").await;
}

#[tokio::test]
async fn a_lost_end_gets_a_marker_only_if_no_record_follows_it() {
    for (truncated_at, end) in [(1, 2), (2, 3)] {
        let node = Node::with_log().await;
        state_files::write(&*node.state_files, LOST_ENDS, [LOG.to_string(), format!("{LOG}@{truncated_at}")])
            .expect("written");
        assert_eq!(node.open().await, Ok(Offset(end)));
    }
}

#[tokio::test]
async fn the_list_of_lost_ends_permits_no_truncation() {
    let node = Node::with_log().await;
    let segment = node.home.path().join(format!("{BUILT_IN}/{LOG}/{:020}.log", 0));
    let bytes = fs::read(&segment).expect("it exists");
    let last_value = bytes.windows(4).rposition(|it| it == b"open").expect("it was written");
    fs::write(&segment, &bytes[..last_value]).expect("written");
    state_files::write(&*node.state_files, LOST_ENDS, [LOG.to_string()]).expect("written");
    node.assert_stays_offline("`--serve-copy t` gives it up").await;
}

#[tokio::test]
async fn a_damaged_list_of_identified_logs_is_noticed_and_written_again() {
    let node = Node::without_log();
    node.state_files.write(IDENTIFIED_LOGS, b"").expect("written");
    let engines = Engines::only(BUILT_IN, node.engine(BUILT_IN));
    engines.state_files.keep_in(node.state_files.clone());
    let table = PartitionTable::new(Arc::new(engines), context(Clock::start()));
    table.engines().read_created().await.expect("readable");
    assert!(table.engines().state_files.is_damaged(IDENTIFIED_LOGS));
    table.engines().record_identified().await.expect("written");
    let identified: Option<Vec<String>> = table.engines().state_files.read(IDENTIFIED_LOGS).await.expect("readable");
    assert_eq!(identified, Some(Vec::new()));
}
