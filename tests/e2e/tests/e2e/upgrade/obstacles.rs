//! Release 0.2.0 refuses heartbeats and answers with an obstacle that it does not know. It must get none.

use crate::impaired::{Impairable, controller};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{check, create_topic};
use std::time::Duration;

/// Several sessions.
const WATCHED_FOR: Duration = Duration::from_secs(6);

#[test]
#[ignore = "run by tests/run"]
fn a_new_obstacle_fences_no_node_whichever_release_is_the_controller() {
    let broker = Impairable::build();
    let mut cluster = Cluster::start_release(4, &super::release("ed27464"));
    create_topic(&cluster);
    let restart = |cluster: &mut Cluster, id| {
        cluster.terminate(id);
        cluster.restart(id);
        cluster.wait("the node is back and in sync", Cluster::is_whole);
    };
    let earlier = controller(&cluster, 1).expect("a controller");
    for id in cluster.ids().filter(|id| *id != earlier) {
        cluster.install(id, &broker.program());
        restart(&mut cluster, id);
    }
    let (wrong, writer) = (earlier % 4 + 1, Writer::start_with_pause(&cluster, Duration::from_millis(50)));
    broker.set(&cluster, wrong, "slow", true);
    cluster.wait("the node has an obstacle", |cluster| cluster.log(wrong).contains("hands over its partitions"));
    for is_controller in [true, false] {
        if !is_controller {
            cluster.terminate(earlier);
            cluster.restart(earlier);
            cluster.wait("the earlier release serves", |cluster| cluster.is_ready(earlier));
        }
        std::thread::sleep(WATCHED_FOR);
        writer.goes_on("with the obstacle");
        let status = cluster.status(earlier).expect("it runs");
        assert_eq!(status["controller"] == earlier, is_controller);
        assert!(status["nodes"].as_array().is_some_and(|all| all.iter().all(|it| it["fenced"] == false)), "{status}");
    }
    broker.set(&cluster, wrong, "slow", false);
    cluster.wait("all replicas are in sync", Cluster::is_whole);
    check(&cluster, &[writer.finish()]);
}
