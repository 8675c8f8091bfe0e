//! Elections with replicas whose stored high watermarks lie beyond their logs, for a partition with three replicas.

use super::*;
use chronik_core::metadata::Partition;

/// The third replica has stopped with 3 records. The other two have committed 5, and have then lost power.
fn after_a_crash(script: impl AsyncFnOnce(Cluster, [NodeId; 3]) + 'static) {
    run_with_replicas(3, RELEASE_0_6, &[("min.insync.replicas", "2")], async move |cluster| {
        let [first, second] = cluster.replicas;
        let third = cluster.state(first).replicas[2];
        cluster.produce(first, 3).await;
        cluster.seconds(5).await;
        cluster.cut_power(third);
        cluster.seconds(5).await;
        cluster.produce(first, 2).await;
        cluster.seconds(5).await;
        cluster.cut_power(first);
        cluster.cut_power(second);
        cluster.simulation.rules.borrow_mut().ignore_logs();
        script(cluster, [first, second, third]).await;
    });
}

impl Cluster {
    fn state(&self, node: NodeId) -> Partition {
        let image = self.simulation.node(node).and_then(|it| it.image()).expect("it runs");
        image.partition(LOG.topic, 0).expect("it exists").clone()
    }

    fn empty_segment(&self, node: NodeId) {
        self.disk(node).put_file(Path::new(&format!("{LOG}/{:020}.log", 0)), Vec::new());
    }

    /// Whether the node's file has this offset for the partition, in any epoch.
    fn stores(&self, node: NodeId, offset: i64) -> bool {
        let content = String::from_utf8(self.read(node, WATERMARKS).expect("it was written")).expect("JSON");
        let entry = content.split_once(&LOG.topic.to_string()).and_then(|(_, rest)| rest.split_once("]]"));
        entry.is_some_and(|(entry, _)| entry.ends_with(&format!(",{offset}")))
    }

    async fn start_and_wait(&self, nodes: &[NodeId]) {
        nodes.iter().for_each(|node| self.simulation.start(*node));
        self.seconds(18).await;
    }
}

#[test]
fn a_replica_that_lacks_records_waits_for_the_intact_one_also_after_a_second_restart() {
    after_a_crash(async |cluster, [first, second, third]| {
        cluster.empty_segment(first);
        cluster.start_and_wait(&[first, third]).await;
        assert_eq!(cluster.state(third).comparison.lacking, [first].into());
        assert_eq!(cluster.state(third).leader, None);
        assert!(cluster.stores(first, 5));

        cluster.cut_power(first);
        cluster.start_and_wait(&[first]).await;
        assert_eq!(cluster.state(third).leader, None);
        assert!(cluster.stores(first, 5));

        cluster.simulation.start(second);
        for node in [first, third] {
            cluster.until(node, |status| status.high_watermark == Offset(5)).await;
        }
        cluster.seconds(3).await;
        let state = cluster.state(third);
        assert_eq!((state.isr.len(), state.unclean_epoch, state.comparison), (3, None, Default::default()));
    });
}

#[test]
fn the_best_log_leads_if_two_replicas_lack_records_and_their_values_end_with_that() {
    after_a_crash(async |cluster, [first, second, third]| {
        cluster.empty_segment(first);
        cluster.empty_segment(second);
        let outdated = cluster.read(first, WATERMARKS).expect("it names offset 5");
        cluster.start_and_wait(&[first, third]).await;
        assert_eq!(cluster.state(third).leader, None);

        cluster.simulation.start(second);
        assert_eq!(cluster.until(third, |status| status.leads).await.log_end, Offset(3));
        cluster.seconds(6).await;
        assert_eq!(cluster.state(third).isr.len(), 3);
        assert!(cluster.state(third).unclean_epoch.is_some());
        assert!(cluster.stores(first, 3) && cluster.stores(second, 3));

        // The same crash again, with the file from before the loss.
        cluster.cut_power(third);
        cluster.seconds(5).await;
        cluster.cut_power(first);
        cluster.cut_power(second);
        disk::replace(&cluster.disk(first), Path::new(""), WATERMARKS, &outdated, Durable::Now).expect("written");
        cluster.start_and_wait(&[first, third]).await;
        assert_eq!(cluster.state(third).comparison.lacking, [].into());
        assert_eq!(cluster.state(third).isr.len(), 2);
    });
}

#[test]
fn a_value_beyond_the_log_ends_when_the_replica_is_in_sync() {
    after_a_crash(async |cluster, [first, second, third]| {
        // No eligible replica knows of the loss, so the election is clean.
        [first, second, third].into_iter().for_each(|node| cluster.empty_segment(node));
        for node in [first, second] {
            cluster.disk(node).remove_file(Path::new(WATERMARKS)).expect("it was written");
        }
        cluster.start_and_wait(&[first, second]).await;
        assert!(cluster.stores(third, 3));
        cluster.start_and_wait(&[third]).await;
        assert_eq!((cluster.state(third).isr.len(), cluster.state(third).unclean_epoch), (3, None));
        assert!(!cluster.stores(third, 3));
    });
}
