//! A topic whose durability changes from `replicated` to `fsync`.

use crate::clients::connection::Client;
use crate::rt::SIMULATION;
use crate::script::{self, TOPIC};
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, ResourceAlteration, SuperUsers};
use std::time::Duration;

const DURABILITY: &str = "chronik.durability";

#[test]
fn all_replicas_sync_after_a_change_to_fsync_and_the_leader_reports_it() {
    for is_idle in [false, true] {
        script::run(async move |simulation| {
            let pause = || simulation.sim.sleep(SIMULATION, Duration::from_millis(1));
            let topic = simulation.create_kept(TOPIC, 1, &[(DURABILITY, "replicated")]).await;
            simulation.until_all_nodes_have(true).await;
            let (log, client) = (LogId { topic, partition: 0 }, Client::new(simulation.clone()));
            let nodes = simulation.running();
            let states = || nodes.iter().filter_map(|node| node.image()?.partition(topic, 0).cloned());
            let logs = || {
                nodes.iter().filter_map(|node| Some(node.broker()?.replicas.partitions.get(topic, 0)?.log().state()))
            };
            let durable_ends = || logs().map(|it| it.durable_end).collect::<Vec<_>>();
            let leader = states().find_map(|it| it.leader).expect("all nodes run");
            let mut end = Offset::ZERO;
            let store = async |end: &mut Offset| {
                assert!(simulation.store_one(&client, leader, log, end.since(Offset::ZERO), -1).await);
                *end = *end + 1;
            };
            while logs().count() < 3 {
                pause().await;
            }
            while durable_ends().contains(&end) {
                store(&mut end).await;
            }

            let resource = AlterResource { kind: 2, name: TOPIC.into() };
            let configs = vec![(DURABILITY.into(), AlterOp::Set(Some("fsync".into())))];
            let change = [ResourceAlteration { resource, configs }];
            let node = simulation.controller().expect("all nodes run");
            simulation.decide(&node, move |image| controller::alter_configs(image, &change, SuperUsers::Any), |_| {});
            while !states().all(|it| it.unsynced) {
                pause().await;
            }
            while states().any(|it| it.unsynced) {
                if !is_idle {
                    store(&mut end).await;
                    assert_eq!(durable_ends(), [end; 3], "before the report");
                }
                pause().await;
            }
            assert_eq!(durable_ends(), [end; 3], "at the report");
            store(&mut end).await;
            assert_eq!(durable_ends(), [end; 3], "after the report");
        });
    }
}
