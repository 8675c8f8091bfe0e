//! A retention that falls on one node, by its file or by its defaults.

use super::*;
use crate::metadata::features::{RELEASE, RELEASE_0_6};
use crate::metadata::undo::{Command, Limits, Restore};
use crate::time::Timestamp;
use std::sync::Arc;

const DAY: i64 = 24 * 3_600_000;
const YEAR: &[(&str, &str)] = &[("retention.ms", "31536000000")];

fn file(node: i32, settings: &[(&str, &str)]) -> ClusterDefaults {
    let mut defaults = ClusterDefaults::default();
    defaults.node = Some(NodeId(node));
    settings.iter().for_each(|(name, value)| defaults.set(name, value).expect("valid"));
    defaults
}

impl Cluster {
    /// Nodes 1 and 2 have stored these settings. Node 3 is new.
    fn with_files(settings: &[(&str, &str)]) -> Self {
        let mut cluster = Cluster::of(&[1, 2, 3]);
        assert_eq!(cluster.store(&file(1, settings), 0), 0);
        assert!(cluster.image.retentions.is_empty(), "earlier releases do not know the record");
        cluster.set_level(RELEASE, RELEASE_0_6, UpdateKind::Upgrade).expect("supported");
        assert_eq!([1, 2].map(|node| cluster.store(&file(node, settings), 0)), [0, 0]);
        cluster
    }

    fn store(&mut self, file: &ClusterDefaults, at: i64) -> usize {
        let node = file.node.expect("the file of a node");
        self.carry_out_and_compare(store_retention(&self.image, node, file.retention(), Timestamp(at)))
    }

    /// The image of a node with this file.
    fn seen_with(&self, file: &ClusterDefaults) -> Image {
        let mut image = Image::empty(file.clone());
        image
            .apply_entry(Offset::ZERO, LeaderEpoch(1), &self.image.to_records(), &mut Delta::default())
            .expect("consistent");
        image
    }
}

#[test]
fn a_lower_file_of_any_node_deletes_nothing_until_it_can_be_undone() {
    for (node, setting) in
        [(1, YEAR[0]), (2, ("retention.bytes", "-1")), (3, YEAR[0]), (2, ("cleanup.policy", "compact"))]
    {
        let mut cluster = Cluster::with_files(&[setting]);
        let id = cluster.topic("t", &[&[1]], &[]);
        let own = [("retention.ms", "5"), ("retention.bytes", "5"), ("cleanup.policy", "delete")];
        cluster.topic("own", &[&[1]], &own);
        let slip = file(node, if setting.0 == "retention.bytes" { &[("retention.bytes", "9")] } else { &[] });
        let waiting = |cluster: &Cluster| {
            let image = cluster.seen_with(&slip);
            let topics = image
                .topics()
                .filter(|topic| Limits::of(&topic.config).remove_more_than(&image.limits_in_effect(topic)));
            (Vec::from_iter(topics.map(|topic| topic.name.clone())), image.unstored_retention().is_some())
        };
        assert_eq!(waiting(&cluster), (vec![Arc::from("t")], true), "{setting:?}");
        assert_eq!([1, 2].map(|at| cluster.store(&slip, at)), [1, 0]);
        assert_eq!((waiting(&cluster), cluster.restorable()), ((vec![], false), [id].into()));
        assert_eq!(cluster.command("t", Command::RestoreRecords(id)), Ok(()));
        assert_eq!(cluster.own_configs("t"), [format!("{}={}", setting.0, setting.1)], "the file is still too low");
    }
}

#[test]
fn a_restore_after_the_correction_of_the_file_sets_nothing() {
    let mut cluster = Cluster::with_files(&[]);
    let [id, deleted] = ["t", "deleted"].map(|name| cluster.topic(name, &[&[1]], &[]));
    cluster.delete("deleted", 0);
    assert_eq!(cluster.store(&file(2, &[("retention.ms", "1")]), 0), 2);
    assert_eq!(cluster.command("deleted", Command::Restore(deleted, Restore::default())), Ok(()));
    assert_eq!(cluster.store(&file(2, &[]), 0), 0);
    for (name, id) in [("t", id), ("deleted", deleted)] {
        assert_eq!(cluster.command(name, Command::RestoreRecords(id)), Ok(()));
        assert!(cluster.own_configs(name).is_empty());
    }
}

#[test]
fn a_lower_default_of_one_broker_is_undone_also_before_the_upgrade() {
    for mut cluster in [Cluster::of(&[1, 2]), Cluster::with_files(&[])] {
        let id = cluster.topic("t", &[&[1]], &[]);
        let configs = vec![("log.retention.ms".into(), AlterOp::Set(Some("1".into())))];
        let alteration = ResourceAlteration { resource: AlterResource { kind: 4, name: "2".into() }, configs };
        let decision = alter_configs(&cluster.image, &[alteration], SuperUsers::Any);
        assert_eq!(
            cluster.carry_out_and_compare(soft_delete_removed_records(&cluster.image, decision, Timestamp(0)))[0].1,
            Ok(())
        );
        assert_eq!(cluster.command("t", Command::RestoreRecords(id)), Ok(()));
        assert_eq!(cluster.own_configs("t"), ["retention.ms=604800000"]);
    }
}

#[test]
fn a_lower_retention_of_offsets_waits_for_the_time_of_an_undo() {
    let mut cluster = Cluster::with_files(&[]);
    let with_days = |days: i64| {
        let mut file = file(2, &[]);
        file.offsets_retention_ms = days * DAY;
        file
    };
    let more_days =
        |cluster: &Cluster, days, now| cluster.seen_with(&with_days(days)).offsets_kept_longer_ms(Timestamp(now)) / DAY;
    assert_eq!(more_days(&cluster, 3, 9 * DAY), 4, "it is not stored yet");
    cluster.store(&with_days(3), 10);
    cluster.store(&with_days(1), 20);
    assert_eq!([DAY + 19, DAY + 20].map(|now| more_days(&cluster, 1, now)), [6, 0]);
    cluster.store(&with_days(7), 30);
    assert_eq!(more_days(&cluster, 7, 30), 0);
}
