//! What the metadata makes of the logs that a node finds.

use super::*;
use crate::metadata::history::branch;
use crate::metadata::log_identity::{LogIdentity, Stray, Verdict as Log};

const NODE: NodeId = NodeId(2);

/// A cluster with the topic `t0` on nodes 1 and 2.
fn cluster_with_log() -> (Cluster, LogId) {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let log = cluster.one(&[1, 2], &[]);
    (cluster, log)
}

impl Cluster {
    fn log_identity(&self, log: LogId) -> LogIdentity {
        LogIdentity::from_bytes(&self.image.log_identity(NODE, log).expect("a replica").to_bytes()).expect("it is read")
    }

    fn judge(&self, log: LogId, identity: Option<&LogIdentity>) -> Log {
        self.image.judge_log(NODE, log, identity, false)
    }
}

#[test]
fn a_log_never_becomes_a_new_replica() {
    let (mut cluster, log) = cluster_with_log();
    let first = cluster.log_identity(log);
    assert_eq!([cluster.judge(log, Some(&first)), cluster.judge(log, None)], [Log::Own, Log::Own]);
    for replicas in [&[1][..], &[1, 2]] {
        cluster.reassign("t0", Some(replicas)).expect("accepted");
        assert_eq!(cluster.judge(log, Some(&first)), Log::Removed);
        assert_eq!(cluster.judge(log, None), Log::Stray(Stray::NoIdentity));
        assert_eq!(cluster.image.judge_log(NODE, log, None, true), Log::Removed);
    }
    // A copy continues after a restart and with another target, but not after it was cancelled.
    let second = cluster.log_identity(log);
    cluster.up(2, CRASHED);
    cluster.reassign("t0", Some(&[1, 2, 3])).expect("accepted");
    assert_eq!(cluster.judge(log, Some(&second)), Log::Own);
    cluster.check_replay(Some((&cluster.image, cluster.entries.len())));
    cluster.reassign("t0", None).expect("cancelled");
    cluster.reassign("t0", Some(&[1, 2])).expect("accepted");
    assert_eq!(cluster.judge(log, Some(&second)), Log::Removed);
    let third = cluster.log_identity(log);
    cluster.in_sync(log, &[1, 2]);
    assert!(cluster.state(log).adding_since.is_empty() && third.is_as_good_as(&cluster.log_identity(log)));
}

#[test]
fn older_metadata_proves_no_deletion() {
    let (mut cluster, _) = cluster_with_log();
    let (before, log) = (cluster.image.clone(), cluster.one(&[2], &[]));
    let identity = cluster.log_identity(log);
    cluster.image = before;
    assert_eq!(cluster.judge(log, Some(&identity)), Log::Stray(Stray::Newer));
    cluster.up(2, CLEAN);
    assert!(cluster.image.position().next > identity.metadata_position.position);
    assert_eq!(cluster.judge(log, Some(&identity)), Log::Stray(Stray::Newer), "the start has passed the position");
    cluster.up(2, CLEAN);
    let mut noted = identity;
    noted.was_newer = true;
    assert_eq!(cluster.judge(log, Some(&noted)), Log::Stray(Stray::Newer));
}

#[test]
fn logs_of_other_nodes_histories_and_clusters_are_kept() {
    let (mut cluster, log) = cluster_with_log();
    let (known, before) = (cluster.log_identity(log), cluster.image.clone());
    cluster.up(3, CLEAN);
    let former = cluster.log_identity(log);
    let mut branched = |id| {
        cluster.image = before.clone();
        cluster.carry_out(branch(&before, [id; 16]));
        cluster.log_identity(log)
    };
    let (rival, present) = (branched(1), branched(2));
    let (mut foreign, mut other) = (present.clone(), present.clone());
    (foreign.metadata_position.cluster_id, other.node) = ("other".into(), NodeId(1));
    assert!(!known.is_as_good_as(&present) && !other.is_as_good_as(&present));
    let verdicts =
        |cluster: &Cluster| [&known, &former, &other, &rival, &foreign].map(|it| cluster.judge(log, Some(it)));
    let [rival, foreign] = [Stray::Rival, Stray::Foreign("other".into())].map(Log::Stray);
    assert_eq!(verdicts(&cluster), [Log::Own, Log::Own, Log::Own, rival.clone(), foreign.clone()]);
    cluster.reassign("t0", Some(&[1])).expect("accepted");
    let [former, other] = [Stray::Former, Stray::OtherNode(NodeId(1))].map(Log::Stray);
    assert_eq!(verdicts(&cluster), [Log::Removed, former, other, rival, foreign]);
}

#[test]
fn the_stored_form_stays_readable() {
    let stored = [
        &b"\x0a\x1b\x0a\x01c\x12\x14\x08\x01\x12\x10"[..],
        &[7; 16],
        b"\x18\x09\x10\x02\x1a\x10",
        &[3; 16],
        b"\x20\x05\x28\x01",
    ];
    let identity = LogIdentity::from_bytes(&stored.concat()).expect("it is read");
    assert_eq!((identity.node, identity.metadata_position.position, identity.was_newer), (NODE, Offset(9), true));
    assert_eq!(identity.to_bytes(), stored.concat());
}
