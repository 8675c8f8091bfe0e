//! A rebalance for a new node, `topic replicas --reduce`, and a drained node that starts again.

use crate::executable::{TIMEOUT, run, start_node};
use chronik_kit::broker::Process;
use chronik_kit::ports::free_port;
use chronik_kit::wait::Wait;
use serde_json::Value;

#[test]
fn a_node_gets_replicas_is_drained_restarts_and_is_replaced() {
    let home = tempfile::tempdir().expect("a directory");
    let dir = home.path();
    let ports = [(); 3].map(|()| [(); 3].map(|()| free_port().expect("a port")));
    let start = |node: usize| {
        let [kafka, raft, replication] = ports[node - 1];
        let config = format!(
            "node = {{ id = {node}, data_dir = 'data-{node}' }}\nadmin.enabled = false\nkafka.listen = '127.0.0.1:{kafka}'\n\
             raft.listen = '127.0.0.1:{raft}'\nreplication.listen = '127.0.0.1:{replication}'\n\
             cluster = {{ voters = ['1@127.0.0.1:{}'], session_timeout_ms = 30000 }}\ntopics.default_replication_factor = 1\n",
            ports[0][1]
        );
        start_node(dir, node, &config, if node == 1 { &["--bootstrap"] } else { &[] })
    };
    let by = |line: &str| run(dir, &[], &format!("{line} --timeout 60 --bootstrap 127.0.0.1:{}", ports[0][0]));
    let counts = || {
        let topic: Value = by("topic describe t --json").ok().json();
        let all = || topic["partitions"].as_array().into_iter().flatten().filter_map(|it| it["replicas"].as_array());
        [1, 2, 3].map(|node| all().filter(|replicas| replicas.contains(&node.into())).count())
    };
    let stop = |process: Process| {
        assert!(process.terminate(TIMEOUT).is_some());
        let has_left = || by("cluster drain 3 --check").ok().out.contains("not in the cluster");
        Wait::at_most(TIMEOUT).pause_ms(100).until("node 3 leaves", has_left);
    };
    let _first = [1, 2].map(start);
    let lines: String = (0..600).map(|number| format!("{number}:{number}\n")).collect();
    std::fs::write(dir.join("lines"), lines).expect("written");
    by("topic create t --partitions 6 --replication-factor 2").ok();
    by("produce t --file lines -k :").ok();
    let third = start(3);
    // On a busy machine, a node may report its load too late.
    let rebalance = |line: &str| {
        let mut attempts = std::iter::repeat_with(|| by(line)).take(10);
        attempts.find(|said| !said.err.contains("is not known")).expect("the nodes report their loads").ok()
    };
    assert!(rebalance("cluster rebalance").out.contains("counts"));
    rebalance("cluster rebalance --execute");
    assert_eq!(counts(), [4, 4, 4]);
    assert!(rebalance("cluster rebalance").out.contains("nothing to move"));

    by("topic replicas t 3").ok();
    by("topic replicas t 2").ok();
    by("topic configure t min.insync.replicas=2").ok();
    by("topic replicas --all 1 --reduce").fails_with("min.insync.replicas, which is 2");
    assert!(by("topic replicas t 2 --reduce --dry-run").ok().out.contains("6 replicas to remove"));
    by("broker configure chronik.min.replication.factor=3").ok();
    assert!(by("topic replicas t 2 --reduce --dry-run").ok().err.contains("2 is below chronik.min.replication.factor"));
    by("broker configure chronik.min.replication.factor=1").ok();
    by("cluster drain 3").fails_with("--reduce");
    assert_eq!(counts(), [6, 6, 6]);
    assert!(by("topic replicas --all 2 --reduce").ok().out.contains("Each partition has 2 replicas"));
    assert_eq!(counts().iter().sum::<usize>(), 12);

    by("cluster drain 3 --check").fails_with("must not be removed: it has");
    by("cluster drain 3").ok();
    stop(third);
    let third = start(3);
    assert!(by("cluster drain 3 --check").ok().out.contains("drained and empty"));
    stop(third);
    assert!(by("cluster drain 3 --cancel").ok().out.contains("joins again when it starts"));
    by("cluster drain 3 --cancel").fails_with("nothing to take back");
    let third = start(3);
    by("cluster drain 3 --check").fails_with("it is not drained");

    by("cluster drain 3").ok();
    stop(third);
    std::fs::remove_dir_all(dir.join("data-3")).expect("removed");
    let _third = start(3);
    by("cluster drain 3 --check").fails_with("it is not drained");
    assert_eq!(by("consume t --from-beginning --exit-at-end").ok().out.lines().count(), 600);
}
