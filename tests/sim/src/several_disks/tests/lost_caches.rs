//! A disk returns to its running node without the records that it had not synced.

use super::*;
use chronik_core::metadata::controller::{AlterOp, AlterResource, ResourceAlteration, SuperUsers};

const OTHER: NodeId = OTHERS[0];

fn never_refill(scenario: &mut Scenario) {
    scenario.node.several_disks.refill_after = Millis(3_600_000);
}

impl Script {
    /// Pulls the disk of a partition that needs both its replicas, and does not sync its records. [`OTHER`] then leads.
    async fn lose_cache(&self) -> LogId {
        let log = self.create_on(0, "unsynced", &[NODE, OTHER]).await;
        let resource = AlterResource { kind: 2, name: "unsynced".into() };
        let configs = vec![("chronik.durability".into(), AlterOp::Set(Some("replicated".into())))];
        let change = [ResourceAlteration { resource, configs }];
        let node = self.simulation.controller().expect("all nodes run");
        self.simulation.decide(&node, move |image| controller::alter_configs(image, &change, SuperUsers::Any), drop);
        let is_unsynced =
            |image: &Image| image.topic("unsynced").is_some_and(|it| it.partitions[0].is_unsynced(&it.config));
        self.until("the topic is not synced", || self.simulation.image().is_some_and(|image| is_unsynced(&image)))
            .await;
        let lacks_sync = || {
            let state = self.simulation.node(NODE)?.broker()?.replicas.partitions.get(log.topic, 0)?.log().state();
            Some(state.durable_end < state.end)
        };
        while lacks_sync() != Some(true) {
            self.write(log, 1).await;
        }
        self.simulation.mount_point(NODE, 0).pull(|disk| disk.if_power_cut(None));
        self.until("the replica is eligible", || self.state(log).elr == [NODE]).await;
        log
    }
}

#[test]
fn the_replica_rejoins_and_a_crashed_one_leads() {
    for has_other_crashed in [false, true] {
        run_with(never_refill, async move |script| {
            let log = script.lose_cache().await;
            if has_other_crashed {
                script.simulation.end(OTHER, false, false, false);
                script.until("there is no leader", || script.state(log).leader.is_none()).await;
                script.simulation.start(OTHER);
            }
            script.simulation.mount_point(NODE, 0).put_back();
            script.until_in_sync(log).await;
            assert_eq!(script.state(log).leader, Some(OTHER));
            script.write(log, 1).await;
        });
    }
}
