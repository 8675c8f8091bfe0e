//! The commands of earlier releases with the present broker.

use super::backups::back_up_across_lost_markers;
use super::requests::Producer;
use super::site::{Site, TIMEOUT, ensure, files, until};
use crate::broker::unpack;
use chronik_client::Client;
use chronik_client::fetcher::{Fetcher, Position, batches};
use chronik_client::leaders::partitions_in;
use chronik_core::batch::Header;
use std::env;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The program that `tests/e2e/prepare releases` has built.
pub fn release(commit: &str) -> PathBuf {
    let default = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/e2e/.cache");
    let cache = PathBuf::from(env::var_os("CHRONIK_E2E_CACHE").unwrap_or(default.into()));
    cache.join("releases").join(commit).join("chronik")
}

pub fn is_unprepared() -> bool {
    let lacks = env::var("CHRONIK_E2E_WITHOUT").is_ok_and(|tools| tools.split(' ').any(|tool| tool == "releases"));
    if lacks {
        println!("NOT RUN: the earlier releases are not built");
    }
    lacks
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
    if is_unprepared() {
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

#[test]
#[ignore = "run by tests/run"]
fn the_commands_of_0_3_refuse_backups_of_later_formats_untouched() {
    if is_unprepared() {
        return;
    }
    let site = Site::upgraded_from(&release("d2f03bd"));
    let sets: [(u8, &[u8]); 2] = [(3, include_bytes!("backups/format_3.zst")), (4, include_bytes!("topics_0_4.zst"))];
    for (format, set) in sets {
        let home = site.path(&format!("format-{format}"));
        fs::create_dir(&home).expect("created");
        unpack(set, &home);
        let contents = || {
            Vec::from_iter(files(&home.join("backup")).into_iter().map(|path| (fs::read(&path).expect("read"), path)))
        };
        let before = contents();
        for line in ["verify backup", "restore backup --data-dir restored", "create backup --timeout 60"] {
            let mut command = Command::new(release("d2f03bd"));
            command.current_dir(&home).env("CHRONIK_BOOTSTRAP", site.address(1));
            let output = command.arg("backup").args(line.split(' ')).output().expect("the release is built");
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && said.contains(&format!("format {format}")), "{line}: {said}");
            assert!(contents() == before, "{line} has changed the backup of format {format}");
        }
    }
}
