//! The commands of earlier releases with the present broker.

use super::backups::back_up_across_lost_markers;
use super::requests::Producer;
use super::site::{Site, TIMEOUT, ensure, until};
use chronik_client::Client;
use chronik_client::fetcher::{Fetcher, Position, batches};
use chronik_client::leaders::partitions_in;
use chronik_core::batch::Header;
use std::env;
use std::path::PathBuf;
use std::process::Command;

/// The program that `tests/e2e/prepare releases` has built.
fn release(commit: &str) -> PathBuf {
    let default = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/e2e/.cache");
    let cache = PathBuf::from(env::var_os("CHRONIK_E2E_CACHE").unwrap_or(default.into()));
    cache.join("releases").join(commit).join("chronik")
}

/// The first batch of a topic, with or without records.
fn first_batch(site: &Site, topic: &str) -> Option<Header> {
    let mut client = Client::connect(&site.address(1), TIMEOUT).ok()?;
    let partition = &partitions_in(topic, &client.describe_topic(topic, false).ok()?).pop()?;
    let position = Position { partition, offset: 0, last_epoch: -1 };
    let data = Fetcher::up_to(1).fetch(&mut client, &[position]).ok()?.pop()?;
    Some(batches(data.records.as_ref()).next()?.ok()?.header)
}

#[test]
#[ignore = "run by tests/run"]
fn the_backup_of_0_3_gets_empty_batches_and_finds_lost_markers() {
    if env::var("CHRONIK_E2E_WITHOUT").is_ok_and(|tools| tools.split(' ').any(|tool| tool == "releases")) {
        println!("NOT RUN: the earlier releases are not built");
        return;
    }
    // The earlier command refuses the metadata of a finalized upgrade.
    let mut site = Site::upgraded_from(&release("d2f03bd"));
    site.admin("topic create table --config cleanup.policy=compact");
    for value in 0..2 {
        Producer::new(&site, None).write(&site, ("table", 0), &[(0, Some(value))], 100);
    }
    site.admin("topic compact table");
    // A backup that did not get this batch would write one without a producer in its place.
    let until_emptied = |site: &Site| {
        until(|| {
            let first = first_batch(site, "table");
            ensure(first.is_some_and(|it| it.records_count == 0 && it.is_idempotent()), || format!("{first:?}"))
        });
    };
    until_emptied(&site);
    back_up_across_lost_markers(&mut site, |site, line| {
        let mut command = Command::new(release("d2f03bd"));
        command.current_dir(site.path("")).env("CHRONIK_BOOTSTRAP", site.address(1));
        let output = command.args(line.split(' ')).args(["--timeout", "60"]).output().expect("the release is built");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    });
    until_emptied(&site);
}
