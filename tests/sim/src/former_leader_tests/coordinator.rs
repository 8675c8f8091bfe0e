//! The answers of a transaction coordinator that may have been replaced.

use super::*;
use chronik_core::txn::Identity;
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::add_partitions_to_txn::*;
use chronik_proto_kafka::api::end_txn::EndTxnRequest;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;

const ID: &str = "id";
const TRANSACTION: i8 = 1;

impl Cluster {
    async fn ask<R: Request>(&self, node: NodeId, version: i16, request: &R) -> R::Response
    where
        R::Response: 'static,
    {
        Client::new(self.simulation.clone()).call(node, version, request, PATIENCE).await.expect("it answers")
    }

    async fn initialise(&self, node: NodeId, sent: Identity) -> Result<Identity, ErrorCode> {
        let request = InitProducerIdRequest {
            transactional_id: Some(ID.into()),
            transaction_timeout_ms: 60_000,
            producer_id: sent.producer.0,
            producer_epoch: sent.epoch,
            ..Default::default()
        };
        let given = self.ask(node, 4, &request).await;
        match ErrorCode(given.error_code) {
            ErrorCode::NONE => Ok(Identity { producer: ProducerId(given.producer_id), epoch: given.producer_epoch }),
            code => Err(code),
        }
    }

    fn topics(&self) -> Vec<AddPartitionsToTxnTopic> {
        vec![AddPartitionsToTxnTopic { name: TOPIC.into(), partitions: vec![self.partition] }]
    }

    async fn add(&self, node: NodeId, sent: Identity) -> ErrorCode {
        let request = AddPartitionsToTxnRequest {
            transactional_id: ID.into(),
            producer_id: sent.producer.0,
            producer_epoch: sent.epoch,
            topics: self.topics(),
            ..Default::default()
        };
        ErrorCode(self.ask(node, 3, &request).await.results_by_topic[0].results_by_partition[0].partition_error_code)
    }

    /// Asks as the leader of a partition does.
    async fn verify(&self, node: NodeId, sent: Identity) -> ErrorCode {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: ID.into(),
            producer_id: sent.producer.0,
            producer_epoch: sent.epoch,
            verify_only: true,
            topics: self.topics(),
            ..Default::default()
        };
        let request = AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
        let result = self.ask(node, 5, &request).await.results_by_transaction.remove(0);
        ErrorCode(result.topic_results[0].results_by_partition[0].partition_error_code)
    }

    async fn write(&self, node: NodeId, sent: Identity) -> ErrorCode {
        let builder = Builder::new(Timestamp(1)).idempotent(sent.producer, sent.epoch, 0).transactional();
        let request = ProduceRequest { transactional_id: Some(ID.into()), ..self.request(builder) };
        ErrorCode(self.ask(node, 13, &request).await.responses[0].partition_responses[0].error_code)
    }

    async fn end(&self, node: NodeId, sent: Identity, committed: bool) -> ErrorCode {
        let (producer_id, producer_epoch) = (sent.producer.0, sent.epoch);
        let request = EndTxnRequest { transactional_id: ID.into(), producer_id, producer_epoch, committed };
        ErrorCode(self.ask(node, 3, &request).await.error_code)
    }

    /// The answers to a commit and an abort, and to requests with the next epoch.
    async fn answers(&self, node: NodeId, producer: Identity) -> [ErrorCode; 7] {
        let next = Identity { epoch: producer.epoch + 1, ..producer };
        [
            self.end(node, producer, true).await,
            self.end(node, producer, false).await,
            self.end(node, next, true).await,
            self.add(node, next).await,
            self.verify(node, next).await,
            self.initialise(node, next).await.err().unwrap_or_default(),
            self.write(node, next).await,
        ]
    }
}

/// Its log ends with a commit, so the commit of the next transaction looks like a retry.
#[test]
fn a_replaced_coordinator_confirms_no_commit_and_ends_no_producer() {
    run(3, 3, false, async |mut cluster| {
        let client = Client::new(cluster.simulation.clone());
        let (former, producer) = loop {
            if let Some(node) = cluster.simulation.coordinator_of(&client, TRANSACTION, ID.into()).await
                && let Ok(producer) = cluster.initialise(node, Identity::NONE).await
            {
                break (node, producer);
            }
            cluster.wait(100).await;
        };
        let image = cluster.simulation.image().expect("all nodes run");
        let replicas_of = |partition| image.partition(TOPIC_ID, partition).expect("created").replicas.to_vec();
        cluster.partition = (0..3).find(|index| replicas_of(*index)[0] == former).expect("each node leads one");
        cluster.replicas = replicas_of(cluster.partition);
        assert_eq!(cluster.add(former, producer).await, ErrorCode::NONE);
        assert_eq!(cluster.end(former, producer, true).await, ErrorCode::NONE);
        cluster.wait(1_000).await;
        let mut confirmed = [ErrorCode::PRODUCER_FENCED; 7];
        confirmed[..2].copy_from_slice(&[ErrorCode::NONE, ErrorCode::INVALID_TXN_STATE]);
        confirmed[6] = ErrorCode::INVALID_PRODUCER_EPOCH;
        assert_eq!(cluster.answers(former, producer).await, confirmed);

        cluster.set_paused(former, true);
        let mut others = cluster.replicas[1..].iter().cycle();
        let successor = loop {
            let node = *others.next().expect("there are two");
            if cluster.add(node, producer).await == ErrorCode::NONE {
                break node;
            }
            cluster.wait(100).await;
        };
        cluster.cut_off_leader();
        cluster.set_paused(former, false);
        let mut doubted = [ErrorCode::NOT_COORDINATOR; 7];
        doubted[6] = ErrorCode::NOT_ENOUGH_REPLICAS;
        assert_eq!(cluster.answers(former, producer).await, doubted);
        assert_eq!(cluster.end(successor, producer, true).await, ErrorCode::NONE);
        cluster.simulation.net.mend_all();
    });
}
