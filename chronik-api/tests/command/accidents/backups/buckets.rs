//! Backups in a bucket, and what they share with directories: joined files and first runs that continue.

use super::{T, files_with, manifest, states, values, write};
use crate::accidents::requests::Producer;
use crate::accidents::s3::S3;
use crate::accidents::site::{Site, ensure, files, until};
use crate::broker::unpack;
use crate::executable::Ran;
use serde_json::Value;
use std::fs;
use std::io::Write;
use std::process::{Child, Stdio};

/// The directories `data-1` and `backup`, and the objects of `s3://b/x` in `bucket`. Topic `t` has the values 0 to 5, and state N
/// has the first N of them. `unfinished` is a first run that has copied them all.
const FORMAT_3: &[u8] = include_bytes!("format_3.zst");
const BUCKET: &str = "s3://b/x --config s3.toml";

/// A command in the background.
struct Running(Child);

impl Running {
    fn start(site: &Site, line: &str) -> Self {
        Self(site.command_of(line).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts"))
    }

    fn create(site: &Site) -> Self {
        Self::start(site, &format!("backup create {BUCKET} --timeout 60"))
    }

    /// Waits for its end. Returns what it has said if it has failed.
    fn failure(mut self) -> Option<String> {
        let said = std::io::read_to_string(self.0.stderr.take().expect("a pipe")).expect("text");
        (!self.0.wait().expect("it ends").success()).then_some(said)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Topic `t` has the value 0.
fn started() -> (Site, S3) {
    let site = Site::started();
    let s3 = S3::start(&site);
    site.admin("topic create t");
    write(&site, T, 0..1);
    (site, s3)
}

fn create(site: &Site, words: &str) -> Value {
    serde_json::from_str(&site.admin(&format!("backup create {words} --json"))).expect("JSON")
}

#[test]
fn runs_leave_no_file_for_each_partition_and_all_states_can_be_restored() {
    let mut site = Site::started();
    let s3 = S3::start(&site);
    site.admin("topic create t --partitions 5");
    for run in 0..13 {
        (0..5).for_each(|partition| write(&site, ("t", partition), run..run + 1));
        for destination in ["backup", BUCKET] {
            create(&site, &format!("{destination} --keep 100"));
        }
    }
    assert_eq!(files(&site.path("backup/records")).len(), 5 * 3, "each partition has 8, 4 and 1 records");
    assert!(manifest(&site).starts_with("chronik-backup 3 "));
    // Nothing is deleted yet. Each run has written its records, its metadata and the previous state.
    assert!(s3.keys("x/data/").len() <= 13 * 3, "{:?}", s3.keys("x/data/"));
    s3.bucket().day += 2;
    create(&site, BUCKET);
    s3.bucket().day += 2;
    create(&site, BUCKET);
    assert!(s3.keys("x/data/").len() <= 13 * 2 + 4, "{:?}", s3.keys("x/data/"));
    for destination in ["backup", BUCKET] {
        assert!(site.run(&format!("backup verify {destination}")).contains("Earlier states checked: 12."));
        for state in [2, 9, 13] {
            site.restore_backup(&format!("{destination} --state {state}"));
            assert_eq!([values(&site, T), values(&site, ("t", 4))], [(); 2].map(|()| Vec::from_iter(0..state)));
        }
    }
}

#[test]
fn of_two_runs_at_once_one_publishes() {
    let (mut site, s3) = started();
    // Both are first runs, and then both are later ones.
    for (request, value) in [("PUT /b/x/manifests/", 1), ("PUT /b/x/data/", 2)] {
        let slow = s3.pause(request, || Running::create(&site));
        write(&site, T, value..value + 1);
        create(&site, BUCKET);
        s3.release();
        assert!(slow.failure().is_some_and(|said| said.contains("another `chronik backup create`")));
    }
    site.run(&format!("backup verify {BUCKET}"));
    site.restore_backup(BUCKET);
    assert_eq!(values(&site, T), [0, 1, 2]);
}

#[test]
fn a_paused_run_fails_after_others_have_deleted_its_objects_and_its_number() {
    let (mut site, s3) = started();
    create(&site, BUCKET);
    write(&site, T, 1..2);
    let before = s3.keys("x/data/");
    let paused = s3.pause("PUT /b/x/manifests/", || Running::create(&site));
    let uploaded = &s3.keys("x/data/") - &before;
    for value in 2..5 {
        write(&site, T, value..value + 1);
        create(&site, BUCKET);
        s3.bucket().day += 2;
    }
    assert!(!uploaded.is_empty() && uploaded.is_disjoint(&s3.keys("")));
    s3.release();
    assert!(paused.failure().is_some_and(|said| said.contains("another `chronik backup create`")));
    assert_eq!(s3.keys("x/manifests/").len(), 3, "its number was free");
    site.run(&format!("backup verify {BUCKET}"));
    create(&site, BUCKET);
    site.restore_backup(BUCKET);
    assert_eq!(values(&site, T), [0, 1, 2, 3, 4]);
}

#[test]
fn a_run_whose_prefix_is_emptied_fails_and_leaves_nothing_in_the_way() {
    let (mut site, s3) = started();
    create(&site, BUCKET);
    write(&site, T, 1..2);
    let uploading = s3.pause("PUT /b/x/data/", || Running::create(&site));
    s3.bucket().objects.clear();
    s3.release();
    assert!(uploading.failure().is_some_and(|said| said.contains("was deleted meanwhile")));
    assert_eq!(s3.keys("").first(), None, "a failed run deletes its objects");

    // A new backup reaches the number of the base while the manifest is under way.
    create(&site, BUCKET);
    write(&site, T, 2..3);
    let publishing = s3.pause("PUT /b/x/manifests/", || Running::create(&site));
    s3.bucket().objects.clear();
    create(&site, BUCKET);
    let manifests = s3.keys("x/manifests/");
    s3.release();
    assert!(publishing.failure().is_some_and(|said| said.contains("meanwhile")));
    assert_eq!(s3.keys("x/manifests/"), manifests);
    site.restore_backup(BUCKET);
    assert_eq!(values(&site, T), [0, 1, 2]);
}

#[test]
fn a_listing_that_lags_loses_no_state() {
    let (mut site, s3) = started();
    create(&site, BUCKET);
    write(&site, T, 1..2);
    create(&site, BUCKET);
    let keys = s3.keys("x/data/");
    s3.bucket().unlisted = keys;
    assert_eq!(create(&site, BUCKET)["copied_bytes"], 0);
    s3.bucket().unlisted.clear();
    create(&site, &format!("{BUCKET} --delete-after 0s"));
    site.restore_backup(&format!("{BUCKET} --state 1"));
    assert_eq!(values(&site, T), [0]);
}

#[test]
fn a_damaged_small_file_is_named_and_stops_no_run() {
    let mut site = Site::started();
    site.admin("topic create t --partitions 2");
    let write_both = |value: u64| (0..2).for_each(|partition| write(&site, ("t", partition), value..value + 1));
    for value in 0..3 {
        write_both(value);
        create(&site, "backup");
    }
    let id = chronik_core::ids::TopicId(site.topics()["t"].topic_id.0);
    let damaged = files_with(&site, "backup/records", &format!("{id}-0")).remove(0);
    let mut bytes = fs::read(&damaged).expect("read");
    *bytes.last_mut().expect("a byte") ^= 1;
    fs::write(&damaged, bytes).expect("written");
    write_both(3);
    let name = damaged.strip_prefix(site.path("")).expect("below it").display();
    site.refused("backup create backup --timeout 60", &format!("{name} is damaged"));
    assert_eq!(states(&site).len(), 4);
    let others = files_with(&site, "backup/records", &format!("{id}-1"));
    let mut sizes: Vec<_> = others.iter().map(|path| fs::metadata(path).expect("a file").len()).collect();
    sizes.sort();
    assert_eq!(sizes, [1, 1, 1, 4].map(|records| records * sizes[0]), "the other partition is joined");
    fs::remove_file(&damaged).expect("removed");
    create(&site, "backup");
    site.restore_backup("backup");
    assert_eq!([values(&site, T), values(&site, ("t", 1))], [[0, 1, 2, 3]; 2]);
}

#[test]
fn a_damaged_manifest_names_the_way_to_the_previous_state() {
    let (mut site, s3) = started();
    for value in 1..3 {
        write(&site, T, value..value + 1);
        for destination in ["backup", BUCKET] {
            create(&site, destination);
        }
    }
    let latest = s3.keys("x/manifests/").pop_last().expect("a manifest");
    s3.bucket().objects.insert(latest.clone(), (b"junk".to_vec(), 0));
    site.refused(&format!("backup list {BUCKET}"), "move this object out of the prefix");
    s3.bucket().objects.remove(&latest);
    fs::write(site.path("backup/manifest"), "junk").expect("damaged");
    site.refused("backup list backup", "replace `manifest` in the copy");
    fs::copy(files(&site.path("backup/states")).remove(0), site.path("backup/manifest")).expect("copied");
    for destination in ["backup", BUCKET] {
        site.restore_backup(destination);
        assert_eq!(values(&site, T), [0, 1], "{destination}");
    }
}

#[test]
fn a_backup_without_manifests_is_not_begun_anew() {
    let (mut site, s3) = started();
    for destination in ["backup", BUCKET] {
        create(&site, destination);
    }
    let manifests = Vec::from_iter(s3.bucket().objects.extract_if(.., |key, _| key.starts_with("x/manifests/")));
    fs::rename(site.path("backup/manifest"), site.path("aside")).expect("moved");
    let before = (s3.keys(""), files(&site.path("backup")));
    site.admin("topic delete t --now");
    for command in ["create", "verify"] {
        site.refused(&format!("backup {command} {BUCKET}"), "all manifests are missing");
        site.refused(&format!("backup {command} backup"), "it is missing. Put it back");
    }
    assert_eq!((s3.keys(""), files(&site.path("backup"))), before);
    s3.bucket().objects.extend(manifests);
    fs::rename(site.path("aside"), site.path("backup/manifest")).expect("moved");
    for destination in ["backup", BUCKET] {
        site.restore_backup(destination);
        assert_eq!(values(&site, T), [0], "{destination}");
    }
}

#[test]
fn the_object_of_a_folder_hides_no_other_one() {
    let (site, s3) = started();
    s3.bucket().objects.extend(["x/", "x/photo"].map(|key| (key.to_owned(), (Vec::new(), 0))));
    site.refused(&format!("backup create {BUCKET}"), "has other objects, such as photo");
    s3.bucket().objects.remove("x/photo");
    create(&site, BUCKET);
}

#[test]
fn a_group_that_gets_a_member_during_the_restore_of_a_topic_gets_no_offsets() {
    let (site, s3) = started();
    // The records are in an object of the first run, and the group is in one of the second.
    create(&site, BUCKET);
    site.commit_offset(T, 1, "");
    create(&site, BUCKET);
    let line = format!("backup restore-topic {BUCKET} t --as copy --group readers --timeout 60");
    let restore = s3.pause("GET /b/x/data/1-", || Running::start(&site, &line));
    let _member = Running::start(&site, "consume t --group readers");
    until(|| ensure(site.admin("group describe readers").contains("Stable"), || "it has not joined".into()));
    s3.release();
    let said = restore.failure().expect("it fails");
    assert!(
        said.contains("group readers cannot get its offsets") && said.contains("cannot use topic copy yet"),
        "{said}"
    );
    assert_eq!(site.committed_offset(("copy", 0)), -1);
}

#[test]
fn deleted_records_are_erased_after_the_delay_and_only_then() {
    let (mut site, s3) = started();
    site.admin("topic create secret");
    write(&site, T, 1..4);
    write(&site, ("secret", 0), 777_777..777_778);
    let has_secret = || s3.bucket().objects.values().any(|(bytes, _)| bytes.windows(6).any(|it| it == b"777777"));
    create(&site, &format!("{BUCKET} --keep 0 --delete-after 3d"));
    let foreign = ["x/data/0-notes.bin", "x/manifests/1", "x/notes", "xy/data/0-00000000000000000000000000000000.bin"];
    s3.bucket().objects.extend(foreign.map(|key| (key.to_owned(), (Vec::new(), 0))));
    site.admin("topic delete secret --now");
    let restore = format!("backup restore {BUCKET} --data-dir restored");
    let slow = s3.pause("GET /b/x/data/", || Running::start(&site, &restore));
    for _ in 0..3 {
        create(&site, BUCKET);
        s3.bucket().day += 1;
    }
    s3.release();
    assert_eq!((slow.failure(), has_secret()), (None, true));
    create(&site, BUCKET);
    assert!(!has_secret() && foreign.iter().all(|key| s3.keys("").contains(*key)));

    let too_slow = s3.pause("GET /b/x/data/", || Running::start(&site, &format!("backup verify {BUCKET}")));
    create(&site, &format!("{BUCKET} --delete-after 0s"));
    s3.release();
    assert!(too_slow.failure().is_some_and(|said| said.contains("--delete-after")));
    site.restore_backup(BUCKET);
    assert_eq!(values(&site, T), [0, 1, 2, 3]);
}

#[test]
fn a_run_recognises_its_own_writes_and_replaces_lost_objects() {
    let (mut site, s3) = started();
    s3.bucket().loses_responses = true;
    create(&site, BUCKET);
    let records = s3.keys("x/data/1-").pop_first().expect("the first response was stored at once");
    s3.bucket().objects.remove(&records);
    let said = site.refused(&format!("backup verify {BUCKET}"), &format!("s3://b/{records} is damaged: it is missing"));
    assert!(said.contains("first restore what you need"), "{said}");
    create(&site, BUCKET);
    site.restore_backup(BUCKET);
    assert_eq!(values(&site, T), [0]);
}

#[test]
fn verify_names_a_missing_object_once() {
    let (site, s3) = started();
    site.admin("topic create many --partitions 5");
    (0..5).for_each(|partition| write(&site, ("many", partition), 777_777..777_778));
    create(&site, BUCKET);
    let copies = |bytes: &[u8]| bytes.windows(6).filter(|it| it == b"777777").count();
    let shared = s3.bucket().objects.iter().find(|(_, (bytes, _))| copies(bytes) >= 5).map(|(key, _)| key.clone());
    let shared = shared.expect("the files of all partitions share an object");
    s3.bucket().objects.remove(&shared);
    let said = site.refused(&format!("backup verify {BUCKET}"), "it is missing");
    assert_eq!(said.matches(&shared).count(), 1, "{said}");
}

#[test]
fn a_backup_that_has_lost_its_oldest_objects_is_continued() {
    let (mut site, s3) = started();
    create(&site, BUCKET);
    let oldest = s3.keys("");
    write(&site, T, 1..2);
    create(&site, BUCKET);
    s3.bucket().objects.retain(|key, _| !oldest.contains(key));
    create(&site, BUCKET);
    site.restore_backup(BUCKET);
    assert_eq!(values(&site, T), [0, 1]);
}

#[test]
fn a_run_warns_of_a_bucket_that_keeps_versions() {
    let (site, s3) = started();
    for keeps_versions in [false, true] {
        s3.bucket().keeps_versions = keeps_versions;
        let Ran { code, err: said, .. } = site.try_run(&format!("backup create {BUCKET} --keep 0 --timeout 60"));
        assert_eq!((code, said.contains("keeps versions")), (Some(0), keeps_versions), "{said}");
    }
}

#[test]
fn destinations_that_cannot_keep_a_backup_are_refused() {
    let (site, s3) = started();
    s3.bucket().ignores_conditions = true;
    site.refused(&format!("backup create {BUCKET}"), "ignores the condition");
    s3.bucket().ignores_conditions = false;
    s3.bucket().lacks_conditions = true;
    site.refused(
        &format!("backup create {BUCKET} --set remote.request_timeout_ms=2000"),
        "Use a store with conditional writes",
    );
    s3.bucket().lacks_conditions = false;
    s3.bucket().objects.insert("x/data/photo".into(), (vec![1], 0));
    for url in ["s3://b/x", "s3://b"] {
        site.refused(&format!("backup create {url} --config s3.toml"), "is not a backup and has other objects");
    }
    site.refused(&format!("backup verify {BUCKET}"), "has no complete backup");
    assert_eq!(Vec::from_iter(s3.keys("")), ["x/data/photo"]);
    for (words, why) in [
        ("s3://b/x", "remote.credentials_file"),
        ("ftp://b/x --config s3.toml", "is not the address of a bucket"),
        ("S3://b/x --config s3.toml", "in lower case"),
        ("s3:/b/x", "is no URL"),
        ("backup --delete-after 1d", "is for buckets"),
        ("backup --set remote.region=r", "has no effect"),
    ] {
        site.try_run(&format!("backup create {words}")).exits(2).fails_with(why);
    }
    let in_tier = |folder: &str| site.path(&site.store).join(folder).display().to_string();
    for folder in ["ID/state/backup", "ID/stream", "other/../ID/topics/backup"] {
        let folder = folder.replace("ID", "7duUv4ekxgyn5Myk1ic8-g");
        site.refused(&format!("backup create {}", in_tier(&folder)), "where the cluster deletes objects");
    }
    create(&site, &in_tier("backups/topics"));
    assert!(["s3:", "ftp:", "backup"].iter().all(|name| !site.path(name).exists()));
    create(&site, "./s3://b/x");
    site.run(&format!("backup verify file://{}", site.path("s3:/b/x").display()));
}

#[test]
fn an_interrupted_first_run_continues_and_no_deleted_key_returns() {
    const TABLE: (&str, i32) = ("table", 0);
    let (mut site, s3) = started();
    site.admin("topic create table --config cleanup.policy=compact --config delete.retention.ms=0");
    write(&site, T, 1..20);
    let mut producer = Producer::new(&site, None);
    producer.write(&site, TABLE, &[(1, Some(1)), (2, Some(2))], 100);
    // One run is killed when it has stored its progress. The other one cannot write its metadata.
    drop(s3.pause("PUT /b/x/data/2-", || Running::create(&site)));
    s3.release();
    fs::create_dir(site.path("backup")).expect("created");
    fs::write(site.path("backup/chronik-backup.lock"), "").expect("written");
    std::os::unix::fs::symlink("nowhere", site.path("backup/metadata")).expect("linked");
    site.refused("backup create backup --keep 3 --timeout 60", "when the directory can be written");
    fs::remove_file(site.path("backup/metadata")).expect("removed");
    for path in files(&site.path("backup/records")) {
        fs::File::options().append(true).open(path).and_then(|mut file| file.write_all(b"torn")).expect("written");
    }

    producer.write(&site, TABLE, &[(1, None)], 100);
    producer.write(&site, TABLE, &[(3, Some(3))], 100);
    until(|| {
        site.admin("topic compact table");
        ensure(site.read(TABLE, 4).len() == 2, || "the tombstone is still there".into())
    });
    for destination in ["backup", BUCKET] {
        site.refused(&format!("backup verify {destination}"), "has no complete backup");
        let created = create(&site, destination);
        assert!(created["copied_bytes"].as_u64() < created["bytes"].as_u64() && created["state"] == 1, "{created}");
    }
    assert!(manifest(&site).contains("\"keep\":3") && !site.path("backup/manifest.next").exists());
    for destination in ["backup", BUCKET] {
        site.restore_backup(destination);
        assert_eq!((values(&site, T), values(&site, TABLE)), (Vec::from_iter(0..20), vec![2, 3]), "{destination}");
    }
}

#[test]
fn backups_of_format_3_are_restored_and_continued() {
    let mut site = Site::new();
    let s3 = S3::start(&site);
    unpack(FORMAT_3, &site.path(""));
    for path in files(&site.path("bucket")) {
        let key = path.strip_prefix(site.path("bucket")).expect("below it").display().to_string();
        s3.bucket().objects.insert(key, (fs::read(&path).expect("read"), 0));
    }
    assert!(manifest(&site).starts_with("chronik-backup 3 "));
    site.start(&[1], &[]);
    for destination in ["backup", BUCKET, "unfinished"] {
        assert_eq!(create(&site, destination)["copied_bytes"], 0, "{destination}");
        site.run(&format!("backup verify {destination}"));
    }
    for (destination, state, count) in [("backup", 2, 2), (BUCKET, 3, 3), ("unfinished", 1, 6)] {
        site.restore_backup(&format!("{destination} --state {state}"));
        assert_eq!(values(&site, T), Vec::from_iter(0..count), "{destination}");
    }
}
