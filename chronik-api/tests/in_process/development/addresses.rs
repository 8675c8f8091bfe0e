//! A listener for both IPv6 and IPv4, as the image has.

use super::{config, join};
use crate::broker::{Client, try_run};
use chronik_proto_kafka::api::describe_groups::DescribeGroupsRequest;

#[tokio::test]
async fn a_client_of_ipv4_keeps_its_address_on_a_socket_of_ipv6() {
    const LOOPBACK: &str = "::ffff:127.0.0.1";
    if std::net::TcpListener::bind((LOOPBACK, 0)).is_err() {
        return eprintln!("NOT RUN: this machine has no IPv6");
    }
    let mut config = config();
    config.kafka.listen.host = LOOPBACK.into();
    let broker = try_run(config, false).await.expect("it starts");
    let mut client = Client::to(&broker).await;
    join(&mut client).await;
    let request = DescribeGroupsRequest { groups: vec![crate::group_test::GROUP.into()], ..Default::default() };
    assert_eq!(&*client.ask(request).await.groups[0].members[0].client_host, "/127.0.0.1");
    broker.stop().await;
}
