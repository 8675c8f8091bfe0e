//! Commands leave nothing in the configurations that tools copy.

use crate::broker::*;
use crate::records_by_command::chronik;
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};

const REQUEST: &str = "chronik.compact.request";

/// The configurations that are set for the topic itself.
async fn own(client: &mut Client, name: Option<&str>) -> Vec<(String, String)> {
    let configuration_keys = name.map(|name| vec![name.into()]);
    let resource = DescribeConfigsResource { resource_type: 2, resource_name: "t".into(), configuration_keys };
    let mut answer = client.ask(DescribeConfigsRequest { resources: vec![resource], ..Default::default() }).await;
    let own = answer.results.remove(0).configs.into_iter().filter(|it| it.config_source == 1);
    own.map(|it| (it.name.to_string(), it.value.unwrap_or_default().to_string())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_to_compact_is_only_listed_by_name() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("cleanup.policy", "compact")]).await;
    let before = own(&mut client, None).await;
    let mut requests = Vec::new();
    for _ in 0..2 {
        chronik(&broker, &["topic", "compact", "t"], b"").ok();
        assert_eq!(own(&mut client, None).await, before);
        requests.extend(own(&mut client, Some(REQUEST)).await);
    }
    assert!(matches!(&requests[..], [first, second] if first.0 == REQUEST && first != second), "{requests:?}");
    broker.stop().await;
}
