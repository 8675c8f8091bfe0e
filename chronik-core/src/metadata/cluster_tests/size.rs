//! A change costs in proportion to what it changes.

use super::*;
use crate::metadata::ConfigResource;
use crate::metadata::snapshot::config_record;
use crate::metadata::topics::VISITS;
use crate::metadata::undo::UNDO;
use crate::time::Timestamp;
use std::sync::Arc;

/// Unlike [`Cluster::carry_out`], this checks no partitions.
fn after<R>(image: &Image, decision: Decision<R>) -> Image {
    assert!(!decision.records.is_empty());
    let mut next = image.clone();
    let outcome = next.apply_entry(image.position().next, LeaderEpoch(1), &decision.records, &mut Delta::default());
    assert_eq!(outcome, Ok(Entry::Applied));
    next
}

fn create(image: &Image, number: u128) -> Image {
    let configs = vec![("retention.ms".into(), Some("5000".into()))];
    let topic = NewTopic { replication_factor: 3, configs, ..NewTopic::with_defaults(format!("shop.{number}")) };
    after(image, create_topics(image, &[topic], || TopicId((1_000 + number).to_be_bytes())))
}

fn delete(image: &Image, number: u128) -> Image {
    let named = TopicRef { name: Some(format!("shop.{number}")), id: TopicId::NONE };
    after(image, soft_delete_topics(image, delete_topics(image, &[named]), Timestamp(1)))
}

/// An image with this many topics, and as many deleted ones.
fn beside(count: u128) -> Image {
    let mut image = Cluster::of(&[1, 2, 3]).image;
    Arc::make_mut(&mut image.features).insert(UNDO.into(), 1);
    let latest = *supported_features()["metadata.version"].end();
    Arc::make_mut(&mut image.features).insert("metadata.version".into(), latest);
    let image = (1..=2 * count).fold(image, |image, number| create(&image, number));
    (1..=count).fold(image, |image, number| delete(&image, number))
}

#[test]
fn changes_and_periodic_work_visit_no_other_topics() {
    let visits = |count| {
        let image = beside(count);
        assert_eq!(image.soft_deleted_topics().count(), image.topics_count());
        VISITS.set(0);
        let image = create(&image, 0);
        let resource = AlterResource { kind: 2, name: "shop.0".into() };
        let configs = vec![("retention.ms".into(), AlterOp::Set(Some("1".into())))];
        let altered = alter_configs(&image, &[ResourceAlteration { resource, configs }], SuperUsers::Any);
        let image = delete(&after(&image, soft_delete_removed_records(&image, altered, Timestamp(1))), 0);
        let rate = config_record(&ConfigResource::AllBrokers, "chronik.move.rate", Some("1000000".into()));
        let image = after(&image, Decision::new(vec![rate], ()));
        assert_eq!(plan_moves(&image, &[]).records, []);
        assert_eq!(balance_leaders(&image, LEADER_MOVES_PER_ROUND).records, []);
        assert_eq!(erase_expired(&image, Timestamp(1)).records, []);
        assert!(!image.has_moves() && !image.needs_cluster_space() && image.mirrors().next().is_none());
        VISITS.get()
    };
    assert_eq!(visits(5), visits(50));
}

#[test]
fn images_share_the_entries_that_did_not_change() {
    let before = beside(50);
    let _later = delete(&create(&before, 0), 0);
    // A copy of a map would have references of its own.
    assert!(before.topics().chain(before.soft_deleted_topics()).all(|topic| Arc::strong_count(topic) == 1));
    assert!(before.configs.values().all(|configs| Arc::strong_count(configs) == 1));
}

#[test]
fn the_limit_of_partitions_follows_the_brokers() {
    let left = |ids: &[i32]| {
        let mut image = Cluster::of(ids).image;
        let defaults = Arc::make_mut(&mut image.defaults);
        (defaults.partitions_max, defaults.partitions_per_broker) = (10, 4);
        image.partitions_left()
    };
    assert_eq!([left(&[1]), left(&[1, 2, 3]), left(&[1, 2, 3, 4])], [10, 12, 16]);
}
