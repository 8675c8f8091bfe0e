//! Adds partitions to a topic.

use chronik_client::{Client, ClientError, Role, check, fetcher};
use chronik_proto_kafka::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};

/// Adds partitions until the topic has `total`.
pub fn apply_partitions(client: &mut Client, name: &str, total: i32, validate_only: bool) -> Result<(), ClientError> {
    let topics = vec![CreatePartitionsTopic { name: name.into(), count: total, assignments: None }];
    let request = CreatePartitionsRequest { topics, timeout_ms: fetcher::millis(client.timeout()), validate_only };
    client.call(Role::Controller, &request, |answer| {
        let result = answer.results.into_iter().next().unwrap_or_default();
        check(result.error_code, result.error_message.as_ref(), || format!("adding partitions to {name}"))
    })
}

/// Waits until all partitions have leaders, so that scripts can use them immediately.
pub fn wait_for_partitions(client: &mut Client, name: &str, total: i32) -> Result<(), ClientError> {
    client.retry(|client| match client.topic(name, false)?.leaders.len() {
        now if now < usize::try_from(total).unwrap_or_default() => Err(ClientError::not_yet("creating the partitions")),
        _ => Ok(()),
    })
}
