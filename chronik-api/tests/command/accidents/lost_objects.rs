//! A cluster whose store has lost objects.

use super::model::TIERED;
use super::requests::{EARLIEST_LOCAL, LATEST, Producer};
use super::site::{Site, ensure, files, until};
use crate::executable::Ran;
use chronik_kit::wait::Wait;
use chronik_proto_kafka::api::elect_leaders::ElectLeadersRequest;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

#[test]
fn a_follower_that_is_behind_keeps_the_records_of_a_lost_object_aside() {
    let (mut site, target) = (Site::started(), ("t", 0));
    site.grow();
    site.admin(&format!("topic create t --partitions 1 --replication-factor 3 --config {TIERED}"));
    let write = |site: &Site| {
        let mut producer = Producer::new(site, None);
        // Each batch fills a segment.
        (0..3).for_each(|value| drop(producer.write(site, target, &[(0, Some(value))], 900)));
    };
    write(&site);
    site.kill(3);
    write(&site);
    site.admin("topic configure t local.retention.bytes=0");
    until(|| ensure(site.offset(target, EARLIEST_LOCAL) == site.offset(target, LATEST), || "not trimmed".into()));
    let second =
        files(&site.path("store")).into_iter().filter(|path| path.to_string_lossy().contains("/records/")).nth(1);
    fs::remove_file(second.expect("six objects")).expect("removed");
    site.start(&[3], &[]);
    until(|| {
        let kept = files(&site.path("data-3/removed-records"));
        let is_second = matches!(&kept[..], [file] if file.to_string_lossy().ends_with("_1_1.kept"));
        ensure(is_second, || format!("{kept:?}"))
    });
    until(|| ensure(site.topics()["t"].partitions[0].isr_nodes.len() == 3, || "node 3 is not in sync".into()));
}

/// Node 3 is down, and has the only copy of offset 1 of topic `t`.
fn with_last_copy_away() -> Site {
    let (mut site, target) = (Site::started(), ("t", 0));
    site.grow();
    site.admin(&format!("topic create t --partitions 1 --replication-factor 3 --config {TIERED}"));
    site.admin("topic configure t local.retention.bytes=-2 min.insync.replicas=3");
    let mut producer = Producer::new(&site, None);
    (0..3).for_each(|value| drop(producer.write(&site, target, &[(0, Some(value))], 900)));
    site.kill(3);
    site.admin("topic configure t local.retention.bytes=0 min.insync.replicas=2");
    until(|| ensure(site.offset(target, EARLIEST_LOCAL) == 3, || "not trimmed".into()));
    let second =
        files(&site.path("store")).into_iter().filter(|path| path.to_string_lossy().contains("/records/")).nth(1);
    fs::remove_file(second.expect("three objects")).expect("removed");
    site
}

fn with_missed_trim() -> Site {
    let mut site = with_last_copy_away();
    site.start(&[3], &[]);
    until(|| {
        let Ran { out, err, .. } = site.try_run("remote status");
        let said = out + &err;
        ensure(said.contains("node 3, trim-missed") && said.contains("kafka-leader-election.sh"), || said)
    });
    site
}

fn until_quarantine_is_reported(site: &Site) {
    until(|| {
        let Ran { out, err, .. } = site.try_run("cluster status");
        let said = out + &err;
        ensure(said.contains("data-3/logs/") && said.contains("chronik log discard"), || said)
    });
    let is_quarantined = |path: &PathBuf| path.parent().is_some_and(|it| it.to_string_lossy().ends_with(".damaged"));
    let segment = files(&site.path("data-3/logs")).into_iter().find(is_quarantined).expect("remains");
    let folder = segment.parent().expect("a folder").display();
    let dump = site.run(&format!("log dump {folder} --from 1 --max-batches 1 --json"));
    let batch: Value = serde_json::from_str(&dump).expect("one batch");
    assert_eq!(batch["base_offset"], 1, "{dump}");
}

#[test]
fn a_removed_follower_quarantines_the_last_copy() {
    let site = with_missed_trim();
    site.reassign(("t", 0), &[1, 2]);
    until_quarantine_is_reported(&site);
}

#[test]
fn a_follower_that_is_removed_while_it_is_away_quarantines_the_last_copy() {
    let mut site = with_last_copy_away();
    site.reassign(("t", 0), &[1, 2]);
    until(|| ensure(site.topics()["t"].partitions[0].replica_nodes.len() == 2, || "not removed".into()));
    site.start(&[3], &[]);
    until_quarantine_is_reported(&site);
}

#[test]
fn a_follower_that_was_away_keeps_the_last_copy_and_uploads_it_when_it_leads() {
    let (site, target) = (with_missed_trim(), ("t", 0));
    site.reassign(target, &[3, 1, 2]);
    until(|| {
        site.ask(1, 1, &ElectLeadersRequest { topic_partitions: None, ..Default::default() })?;
        ensure(site.topics()["t"].partitions[0].leader_id == 3, || "node 3 does not lead".into())
    });
    until(|| ensure(site.offset(target, EARLIEST_LOCAL) == 3, || "not trimmed".into()));
    assert_eq!(site.read(target, 3).len(), 3);
    let soon = Wait::at_most(Duration::from_secs(45)).pause_ms(200);
    soon.until("the status has no failure", || site.try_run("remote status t").is_ok());
}
