//! Kafka's requests on a broker with two disks besides its data directory.

use crate::broker::{Client, Running, batch, sealed, start, until};
use chronik_api::config::Engine;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::alter_replica_log_dirs::*;
use chronik_proto_kafka::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use chronik_proto_kafka::api::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResult};
use chronik_proto_kafka::api::incremental_alter_configs::*;
use tempfile::TempDir;

const CORDONED: &str = "cordoned.log.dirs";
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

struct TwoDisks {
    broker: Running,
    client: Client,
    paths: [String; 2],
    _home: TempDir,
}

impl TwoDisks {
    async fn start() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let paths = ["a", "b"].map(|name| home.path().join(name));
        let broker = start(|config| {
            config.storage.engine = Engine::Segment;
            config.node.data_dir = home.path().join("data");
            config.storage.disks.0 = paths.to_vec();
            config.admin.enabled = true;
            config.admin.listen.port = 0;
        })
        .await;
        let client = Client::to(&broker).await;
        let mut test = Self { broker, client, paths: paths.map(|path| path.display().to_string()), _home: home };
        until("both disks are online", async || test.describe().await.iter().all(|dir| dir.error_code == 0)).await;
        test
    }

    async fn describe(&mut self) -> Vec<DescribeLogDirsResult> {
        self.client.ask(DescribeLogDirsRequest { topics: None }).await.results
    }

    /// The logs of the topic `t` on each disk. A future log is written like `0*`.
    async fn logs(&mut self) -> Vec<String> {
        let of_disk = |dir: &DescribeLogDirsResult| {
            let logs = dir.topics.iter().filter(|topic| topic.name == "t").flat_map(|topic| &topic.partitions);
            let names = logs.map(|log| format!("{}{}", log.partition_index, if log.is_future_key { "*" } else { "" }));
            Vec::from_iter(names).join(" ")
        };
        self.describe().await.iter().map(of_disk).collect()
    }

    async fn move_to(&mut self, disk: usize) -> ErrorCode {
        let topics = vec![AlterReplicaLogDirTopic { name: "t".into(), partitions: vec![0] }];
        let dirs = vec![AlterReplicaLogDir { path: self.paths[disk].as_str().into(), topics }];
        ErrorCode(self.client.ask(AlterReplicaLogDirsRequest { dirs }).await.results[0].partitions[0].error_code)
    }

    /// Sets or removes a configuration of the broker.
    async fn configure(&mut self, name: &str, value: Option<&str>) -> Result<(), (ErrorCode, String)> {
        let config_operation = value.is_none().into();
        let configs = vec![AlterableConfig { name: name.into(), config_operation, value: value.map(Into::into) }];
        let resources = vec![AlterConfigsResource { resource_type: 4, resource_name: "1".into(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let answer = self.client.ask(request).await.responses.remove(0);
        let why = answer.error_message.unwrap_or_default().to_string();
        if answer.error_code == 0 { Ok(()) } else { Err((ErrorCode(answer.error_code), why)) }
    }

    async fn cordon(&mut self, disk: usize) {
        let path = self.paths[disk].clone();
        self.configure(CORDONED, Some(&path)).await.expect("it is a disk");
    }
}

#[tokio::test]
async fn a_throttled_move_has_a_future_log_until_it_is_cancelled_or_complete() {
    const RECORDS: i64 = 40;
    let mut test = TwoDisks::start().await;
    test.cordon(1).await;
    test.client.create_topic("t", 1, &[]).await;
    let value = "v".repeat(500_000);
    for _ in 0..RECORDS {
        assert_eq!(test.client.produce("t", -1, sealed(batch(&[&value]))).await.error_code, 0);
    }
    test.configure(RATE, Some("100000")).await.expect("a rate");
    test.configure(CORDONED, None).await.expect("it is removed");
    assert_eq!(test.logs().await, ["0", ""]);

    assert_eq!(test.move_to(1).await, ErrorCode::NONE);
    assert_eq!(test.logs().await, ["0", "0*"]);
    assert!(test.describe().await[1].topics[0].partitions[0].offset_lag > 0);
    assert_eq!(test.move_to(0).await, ErrorCode::NONE);
    until("the move is cancelled", async || test.logs().await == ["0", ""]).await;

    test.configure(RATE, None).await.expect("it is removed");
    assert_eq!(test.move_to(1).await, ErrorCode::NONE);
    until("the move is complete", async || test.logs().await == ["", "0"]).await;
    assert_eq!(test.client.consume("t", RECORDS).await.len(), RECORDS as usize);
    test.broker.stop().await;
}

#[tokio::test]
async fn a_cordoned_disk_gets_no_replicas() {
    let mut test = TwoDisks::start().await;
    let (code, message) = test.configure(CORDONED, Some("/elsewhere")).await.expect_err("it is no disk");
    assert!(code == ErrorCode::INVALID_REQUEST && message.contains("is not in log.dirs"), "{code:?} {message}");
    let both = test.paths.join(",");
    test.configure(CORDONED, Some(&both)).await.expect("they are disks");
    let topic = CreatableTopic { name: "t".into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    let created = test.client.ask(CreateTopicsRequest { topics: vec![topic], ..Default::default() }).await;
    assert_eq!(ErrorCode(created.topics[0].error_code), ErrorCode::INVALID_REPLICATION_FACTOR);

    test.cordon(0).await;
    let described = Vec::from_iter(test.describe().await.iter().map(|dir| (dir.log_dir.to_string(), dir.is_cordoned)));
    assert_eq!(described, [(test.paths[0].clone(), true), (test.paths[1].clone(), false)]);
    test.client.create_topic("t", 3, &[]).await;
    until("all logs are on the other disk", async || test.logs().await == ["", "0 1 2"]).await;
    assert_eq!(test.move_to(0).await, ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    let series = format!("chronik_disk_cordoned{{disk=\"{}\"}} 1\n", test.paths[0]);
    assert!(test.broker.metrics().await.contains(&series), "{series}");
    test.broker.stop().await;
}
