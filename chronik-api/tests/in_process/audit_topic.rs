//! The audit log in a topic of the same broker.

use crate::broker::*;
use crate::cluster::{configs, free_address, loopback, start_all};
use chronik_api::config::{AdvertisedAddress, AuditEvents, Engine, Listener, Millis};
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread")]
async fn events_are_written_to_a_topic_and_cause_no_further_ones() {
    let broker = start(|config| {
        config.audit.topic = Some("audit-log".into());
        config.audit.events = AuditEvents::All;
    })
    .await;
    let mut client = Client::to(&broker).await;
    client.create_topic("orders", 1, &[]).await;
    assert_eq!(client.produce("orders", 1, sealed(batch(&["1"]))).await.error_code, 0);

    let until = Instant::now() + Duration::from_secs(30);
    let written = loop {
        let read = client.fetch("audit-log", 0, 100).await;
        let text = read.records.map(|records| String::from_utf8_lossy(&records.to_bytes()).into_owned());
        let text = text.unwrap_or_default();
        if text.contains(r#""api":"CreateTopics""#) && text.contains(r#""api":"Produce""#) {
            break text;
        }
        assert!(Instant::now() < until, "{text}");
    };
    assert!(written.contains(r#""resource":"orders""#) && !written.contains("Node:"), "{written}");

    // Writing the events above is no event: a question that was asked after them is in the log, and no write to the log is.
    client.offset_at(7, "audit-log", -1).await;
    let written = loop {
        let read = client.fetch("audit-log", 0, 100).await;
        let text = String::from_utf8_lossy(&read.records.expect("the log has records").to_bytes()).into_owned();
        if text.contains(r#""api":"ListOffsets""#) {
            break text;
        }
        assert!(Instant::now() < until, "{text}");
    };
    assert!(written.matches(r#""api":"Produce""#).count() == 1 && !written.contains("Node:"), "{written}");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_reach_the_leader_also_if_they_advertise_the_same_address() {
    let home = tempfile::tempdir().expect("a directory");
    let advertise = Some(AdvertisedAddress { host: "127.0.0.1".into(), port: Some(free_address().port) });
    let configs = configs(home.path(), 3, |config| {
        (config.storage.engine, config.limits.shutdown_ms) = (Engine::Memory, Millis::seconds(1));
        let advertise = advertise.clone();
        config.kafka.listeners =
            vec![Listener { name: "local".into(), listen: loopback(0), advertise, ..Listener::default() }];
        (config.audit.topic, config.audit.events) = (Some("audit-log".into()), AuditEvents::All);
    });
    let brokers = start_all(configs).await;
    // Each fetch is an event of its node. The topic has one partition.
    let has_all_nodes = async || {
        let mut text = String::new();
        for broker in &brokers {
            let records = Client::to(broker).await.fetch("audit-log", 0, 0).await.records;
            text.extend(records.map(|records| String::from_utf8_lossy(&records.to_bytes()).into_owned()));
        }
        (1..=3).all(|node| text.contains(&format!(r#""node":{node},"#)))
    };
    until("the topic has events of all nodes", has_all_nodes).await;
    for broker in brokers {
        broker.stop().await;
    }
}
