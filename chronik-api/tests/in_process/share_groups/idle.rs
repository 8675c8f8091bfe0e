//! A share fetch does not read its idle partitions. Each change must still reach the next one.

use super::*;
use chronik_api::config::Principals;
use chronik_core::security::Principal;
use chronik_proto_kafka::api::create_acls::{AclCreation, CreateAclsRequest};

impl Worker {
    /// Does not wait. Returns the partitions with records or errors, and their error codes.
    async fn poll(&mut self) -> Vec<(i32, i16)> {
        let response = self.client.ask(ShareFetchRequest { max_wait_ms: 0, ..self.request.clone() }).await;
        self.request.share_session_epoch += 1;
        assert_eq!(response.error_code, 0);
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let with_result = partitions.filter(|it| it.error_code != 0 || !it.acquired_records.is_empty());
        with_result.map(|it| (it.partition_index, it.error_code)).collect()
    }
}

#[tokio::test]
async fn records_releases_new_partitions_and_revoked_rights_arrive_at_once() {
    let broker = broker::start(|config| {
        small(config);
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal { kind: "User".into(), name: "admin".into() }]);
        config.authorization.allow_everyone_if_no_acl_found = true;
    })
    .await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST]).await;
    grow(&mut client, 3).await;
    join_and_leave(&mut client, 3).await;
    let (mut a, mut b) = (Worker::new(&broker, topic, "a").await, Worker::new(&broker, topic, "b").await);
    let partition = |partition_index| AcknowledgePartition { partition_index, ..Default::default() };
    // Loads each partition.
    for index in [2, 1, 0] {
        produce_in(&mut client, index).await;
        b.request.topics[0].partitions = vec![partition(index)];
        assert_eq!(b.fetch().await, [(0, 0, 1)]);
    }
    (a.request.topics[0].partitions, a.request.max_records) = (vec![partition(0), partition(2)], 1);
    assert_eq!(a.poll().await, []);
    assert_eq!(b.acknowledge(0, &[RELEASE]).await, ErrorCode::NONE);
    assert_eq!([a.poll().await, a.poll().await], [vec![(0, 0)], vec![]]);

    for index in 0..3 {
        produce_in(&mut client, index).await;
    }
    assert_eq!([a.poll().await, a.poll().await, a.poll().await], [vec![(2, 0)], vec![(0, 0)], vec![]], "one has room");
    a.request.topics[0].partitions.push(partition(1));
    assert_eq!([a.poll().await, a.poll().await], [vec![(1, 0)], vec![]]);

    let only_writing = AclCreation {
        resource_type: 2,
        resource_name: "t".into(),
        resource_pattern_type: 3,
        principal: "User:*".into(),
        host: "*".into(),
        operation: 4,
        permission_type: 3,
    };
    assert_eq!(client.ask(CreateAclsRequest { creations: vec![only_writing] }).await.results[0].error_code, 0);
    assert_eq!(a.poll().await, [0, 1, 2].map(|index| (index, ErrorCode::TOPIC_AUTHORIZATION_FAILED.0)));
}
