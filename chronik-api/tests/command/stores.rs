//! The owner of an object store, and the commands that check, restore and adopt one.

use crate::executable::{Broker, Run, TIMEOUT, program};
use chronik_kit::broker::Process;
use chronik_kit::ports::free_port;
use chronik_kit::wait::Wait;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};
use tempfile::TempDir;

/// Several times what an upload, a sweep and an upload of the state take.
const SETTLED: Duration = Duration::from_secs(4);
const WAIT: Wait = Wait::at_most(TIMEOUT).pause_ms(200);

/// The directories of brokers and stores.
struct Home(TempDir);

/// A broker, or its directories.
struct Site<'a> {
    home: &'a Home,
    settings: Vec<String>,
    broker: Option<Broker>,
    address: String,
}

fn lines(offsets: Range<u32>) -> String {
    offsets.map(|offset| format!("{offset:01000}\n")).collect()
}

/// The files below a folder, with their contents.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let read = |path: PathBuf| match fs::read(&path) {
        Ok(content) => [(path, content)].into(),
        Err(_) => files(&path),
    };
    paths.flat_map(read).collect()
}

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn site(&self, data: &str, store: &str) -> Site<'_> {
        fs::create_dir_all(self.path(store)).expect("created");
        let fixed = "storage.engine=segment remote.delete_delay_ms=500 remote.state_interval_ms=1000 \
                     remote.memory_bytes=1048576 topics.retention_check_interval_ms=300 groups.offsets_partitions=1";
        let own = [format!("node.data_dir={data}"), format!("remote.url=file://{}", self.path(store).display())];
        Site {
            home: self,
            settings: fixed.split_whitespace().map(String::from).chain(own).collect(),
            broker: None,
            address: String::new(),
        }
    }

    fn copy(&self, from: &str, to: &str) {
        assert!(Command::new("cp").arg("-a").args([self.path(from), self.path(to)]).status().expect("cp").success());
    }

    /// The objects in `store` whose keys contain this, without unfinished writes.
    fn objects(&self, part: &str) -> Vec<PathBuf> {
        let matches = |path: &str| path.contains(part) && !path.contains('#');
        files(&self.path("store")).into_keys().filter(|path| matches(&path.to_string_lossy())).collect()
    }

    fn state_has(&self, text: &str) -> bool {
        let has = |state: Vec<u8>| state.windows(text.len()).any(|part| part == text.as_bytes());
        self.objects("/state/metadata").iter().any(|path| fs::read(path).is_ok_and(has))
    }
}

impl Site<'_> {
    fn start(mut self) -> Self {
        let settings: Vec<_> = self.settings.iter().map(String::as_str).collect();
        let broker = Broker::start(self.home.0.path(), &settings);
        (self.address, self.broker) = (broker.address.to_string(), Some(broker));
        self
    }

    fn stop(mut self) -> Self {
        self.broker.take().expect("it runs").stop();
        self
    }

    /// Returns the standard output, or both outputs as the error.
    fn try_with(&self, line: &str, input: &str) -> Result<String, String> {
        let mut command = program();
        command.current_dir(self.home.0.path()).args(line.split(' '));
        let offline = ["remote verify", "remote states", "remote restore", "cluster recover"];
        let is_offline = offline.iter().any(|offline| line.starts_with(offline));
        if is_offline || line.starts_with("remote adopt") {
            command.args(self.settings.iter().flat_map(|setting| ["--set", setting]));
        }
        if !is_offline {
            command.args(["--bootstrap", &self.address, "--timeout", "30"]);
        }
        let ran = command.pipe(input);
        if ran.is_ok() { Ok(ran.out) } else { Err(ran.all()) }
    }

    fn run(&self, line: &str) -> String {
        self.try_with(line, "").expect(line)
    }

    fn fails(&self, line: &str, with: &str) {
        let said = self.try_with(line, "").expect_err(line);
        assert!(said.contains(with), "{line}: {said}");
    }

    fn create(&self, topic: &str) {
        self.run(&format!("topic create {topic} --config remote.storage.enable=true --config local.retention.bytes=0"));
    }

    fn write(&self, topic: &str, offsets: Range<u32>) {
        self.try_with(&format!("produce {topic}"), &lines(offsets)).expect("written");
    }

    fn offset(&self, topic: &str, field: &str) -> Option<u64> {
        self.offset_of(topic, 0, field)
    }

    fn offset_of(&self, topic: &str, partition: usize, field: &str) -> Option<u64> {
        let said = self.try_with(&format!("remote status {topic} --json"), "").unwrap_or_else(|said| said);
        let status: Value = serde_json::Deserializer::from_str(&said).into_iter().next()?.ok()?;
        status["partitions"][partition][field].as_u64()
    }

    fn until_trimmed(&self, topic: &str, end: u32) {
        WAIT.until("the records are only in the store", || self.offset(topic, "local_start") == Some(end.into()));
    }

    fn upload(&self, topic: &str, offsets: Range<u32>) {
        self.write(topic, offsets.clone());
        self.until_trimmed(topic, offsets.end);
    }

    fn serves(&self, topic: &str, offsets: Range<u32>) {
        let read = self.run(&format!("consume {topic} --from-beginning --exit-at-end"));
        assert!(read == lines(offsets.clone()), "{topic} has {} records, not {offsets:?}", read.lines().count());
    }

    fn until_reports(&self, text: &str) {
        WAIT.until(text, || self.try_with("remote status", "").is_err_and(|said| said.contains(text)));
    }

    /// Checks that records of topic `t` stay on the disk, and that this store does not change.
    fn spares(&self, store: &str, offsets: Range<u32>) {
        let mut before = BTreeMap::new();
        WAIT.until("the writes that have begun have ended", || {
            thread::sleep(SETTLED / 4);
            std::mem::replace(&mut before, files(&self.home.path(store))) == before
        });
        self.write("t", offsets.clone());
        thread::sleep(SETTLED);
        assert!(files(&self.home.path(store)) == before, "the store has changed");
        assert_eq!(self.offset("t", "local_start"), Some(offsets.start.into()));
    }
}

/// A running broker with the records 0..100 of topic `t` in its store.
fn with_records(home: &Home) -> Site<'_> {
    let site = home.site("data", "store").start();
    site.create("t");
    site.upload("t", 0..100);
    WAIT.until("the state is uploaded", || !home.objects("/earlier/").is_empty());
    site
}

#[test]
fn a_restore_beside_the_running_cluster_takes_the_store_until_it_is_adopted_again() {
    let home = Home::new();
    let old = with_records(&home);
    old.fails("remote restore --old-cluster-is-gone", "cannot restore to");
    old.fails("remote adopt", "does not refuse its store");
    old.upload("t", 100..200);
    let new = home.site("new", "store");
    new.run("remote restore --old-cluster-is-gone");
    old.until_reports("another cluster owns the store: generation 1");
    old.spares("store", 200..300);
    let new = new.start();
    new.upload("t", 200..250);
    thread::sleep(SETTLED);
    let old = old.stop().start();
    old.serves("t", 0..300);
    new.serves("t", 0..250);

    old.until_reports("another cluster owns the store");
    old.fails("remote adopt", "--old-cluster-is-gone");
    assert!(old.run("remote adopt --old-cluster-is-gone").contains("in generation 2"));
    old.until_trimmed("t", 300);
    new.until_reports("another cluster owns the store");
    thread::sleep(SETTLED);
    old.stop().start().serves("t", 0..300);
    new.stop().start().serves("t", 0..250);
    assert!(home.site("third", "store").run("remote restore --read-only --json").contains("\"generation\": 3"));
}

#[test]
fn an_older_disk_spares_the_store_however_far_its_metadata_advances() {
    let home = Home::new();
    let site = with_records(&home).stop();
    home.copy("data", "snapshot");
    let site = site.start();
    site.upload("t", 100..200);
    site.create("later");
    site.upload("later", 0..100);
    WAIT.until("the state has the topic", || home.state_has("later"));
    WAIT.until("the manifest of the snapshot is deleted", || {
        home.objects("/manifests/").len() == 2 && home.objects("/manifests/00000000000000000200").len() == 1
    });
    site.stop();
    let old = home.site("snapshot", "store").start();
    old.run("topic create many --partitions 200");
    let old = old.stop().start();
    old.until_reports("its data directory is an older copy");
    old.spares("store", 100..150);
    old.serves("t", 0..150);
    let restored = home.site("restored", "store");
    restored.run("remote restore --read-only");
    restored.start().serves("later", 0..100);

    let unknown = home.objects("/records/");
    old.run("remote adopt --old-cluster-is-gone");
    old.until_trimmed("t", 150);
    thread::sleep(SETTLED);
    assert!(unknown.iter().all(|object| object.exists()), "an object of the later state is deleted");
    old.stop().start().serves("t", 0..150);
}

#[test]
fn another_store_and_an_older_copy_are_refused_and_a_whole_copy_is_used() {
    let home = Home::new();
    let site = with_records(&home).stop();
    home.copy("store", "older");
    let site = site.start();
    site.upload("t", 100..200);
    site.stop();
    let mistyped = home.site("data", "typo").start();
    mistyped.until_reports("is not the one that this cluster has written to");
    mistyped.spares("typo", 200..250);
    assert_eq!(files(&home.path("typo")).len(), 0);
    mistyped.fails("remote adopt", "--allow-loss");
    mistyped.stop();
    let older = home.site("data", "older").start();
    older.until_reports("an older copy of this cluster's store");
    older.fails("remote adopt", "the store lacks objects");
    older.stop();
    home.copy("store", "whole");
    let whole = home.site("data", "whole").start();
    whole.until_trimmed("t", 250);
    whole.serves("t", 0..250);
    whole.stop();

    let new = home.site("data", "new").start();
    new.until_reports("is not the one");
    new.fails("remote adopt", "  lost          offsets 0 to 249\n");
    new.run("remote adopt --allow-loss --dry-run");
    assert_eq!(files(&home.path("new")).len(), 0);
    assert!(new.run("remote adopt --allow-loss").contains("not readable: t-0"));
    new.run("topic delete-records t --before-offset 250");
    new.upload("t", 250..300);
    new.serves("t", 250..300);
}

#[test]
fn records_on_the_disk_are_uploaded_again_after_the_store_is_lost() {
    let home = Home::new();
    let site = with_records(&home);
    site.run("topic configure t local.retention.bytes=-2 segment.ms=1000");
    site.write("t", 100..200);
    WAIT.until("the records are uploaded", || site.offset("t", "remote_end") == Some(200));
    site.stop();
    let site = home.site("data", "new").start();
    site.until_reports("is not the one");
    assert!(site.run("remote adopt --allow-loss").contains("only the lost ones below LOCAL START"));
    site.run("topic configure t local.retention.bytes=0");
    site.until_reports("delete-records t --partition 0 --before-offset 100`. That deletes offsets 0 to 99 for good");
    assert_eq!(["start", "local_start"].map(|field| site.offset("t", field)), [Some(0), Some(100)]);
    site.run("topic delete-records t --before-offset 100");
    site.upload("t", 200..250);
    WAIT.until("the status has no failure", || site.try_with("remote status", "").is_ok());
    site.stop().start().serves("t", 100..250);
}

/// Adopts a copy with the records 0..100. The store had them up to 300, and the disk has them from `local_start` on.
fn with_older_copy(home: &Home, local_start: u32) -> (Site<'_>, String) {
    let site = with_records(home).stop();
    home.copy("store", "older");
    let site = site.start();
    if local_start > 100 {
        site.upload("t", 100..local_start);
    }
    site.run("topic configure t local.retention.bytes=-2 segment.ms=1000");
    site.write("t", local_start..300);
    WAIT.until("the records are uploaded", || site.offset("t", "remote_end") == Some(300));
    site.stop();
    let site = home.site("data", "older").start();
    site.until_reports("an older copy of this cluster's store");
    let refusal = site.try_with("remote adopt", "").expect_err("it lacks objects");
    assert!(site.run("remote adopt --allow-loss").contains("`trim-missed`"));
    site.run("topic configure t local.retention.bytes=0");
    site.until_trimmed("t", 300);
    (site, refusal)
}

#[test]
fn an_older_copy_and_the_disk_together_keep_all_records() {
    let home = Home::new();
    let (site, refusal) = with_older_copy(&home, 100);
    assert!(
        refusal.contains("t-0, offsets 100 to 299: cannot read") && !refusal.contains("offsets 0 to 99"),
        "{refusal}"
    );
    let site = site.stop().start();
    site.serves("t", 0..300);
    site.run("remote verify");
}

#[test]
fn an_older_copy_loses_only_the_records_that_the_disk_lacks_too() {
    let home = Home::new();
    let (site, refusal) = with_older_copy(&home, 200);
    assert!(refusal.contains("  lost          offsets 100 to 199\n"), "{refusal}");
    let said = site.try_with("remote verify", "").expect_err("records are lost");
    assert!(said.contains("offsets 100 to 199") && said.contains("Missing or damaged: 1."), "{said}");
    assert!(site.run("consume t --from-beginning --max-messages 100") == lines(0..100));
    site.run("topic delete-records t --before-offset 200");
    site.upload("t", 300..310);
    site.serves("t", 200..310);
}

#[test]
fn the_advice_to_delete_records_ends_when_their_object_is_back() {
    let home = Home::new();
    let site = with_records(&home);
    let object = home.objects("/records/").remove(0);
    fs::rename(&object, home.path("away")).expect("moved");
    let mut consume = program();
    consume.args(["consume", "t", "--from-beginning", "--bootstrap", &site.address]);
    let waiting = Process::spawn_with_log(&mut consume, &home.path("consumer")).expect("it starts");
    site.until_reports("may have the records. Only otherwise run `chronik topic delete-records t");
    site.fails("remote status t", "`trim-missed`");
    drop(waiting);
    thread::sleep(SETTLED / 2);
    fs::rename(home.path("away"), &object).expect("moved");
    let soon = Wait::at_most(Duration::from_secs(30)).pause_ms(200);
    soon.until("the status has no failure", || site.try_with("remote status t", "").is_ok());
}

#[test]
fn an_object_of_another_partition_with_the_same_offsets_and_size_is_noticed() {
    let home = Home::new();
    let site = home.site("data", "store").start();
    site.run("topic create t --partitions 6 --config remote.storage.enable=true --config segment.ms=1000");
    let record = |partition: usize| format!("{partition}\n");
    for partition in 0..6 {
        site.try_with(&format!("produce t --partition {partition}"), &record(partition)).expect("written");
    }
    WAIT.until("all is uploaded", || site.try_with("remote verify t", "").is_ok_and(|it| it.contains("6 objects")));
    // The sizes of footers vary by a few bytes.
    let objects = home.objects("/records/");
    let size = |partition: usize| fs::metadata(&objects[partition]).expect("an object").len();
    let mut pairs = (0..6).flat_map(|one| (0..one).map(move |other| (one, other)));
    let (own, foreign) = pairs.find(|(one, other)| size(*one) == size(*other)).expect("two objects of one size");
    fs::copy(&objects[foreign], &objects[own]).expect("copied");
    site.fails("remote verify", "does not match its name or its manifest");
    site.run("topic configure t local.retention.bytes=0");
    WAIT.until("the record is only in the store", || site.offset_of("t", own, "local_start") == Some(1));
    assert_eq!(site.run(&format!("consume t --partition {own} --from-beginning --exit-at-end")), record(own));
}

#[test]
fn lost_offsets_of_groups_are_written_again_although_they_have_not_changed() {
    let home = Home::new();
    let site = with_records(&home);
    site.run("consume t --group g --from-beginning --exit-at-end");
    thread::sleep(SETTLED * 2);
    let object = home.objects("/state/offsets/").remove(0);
    fs::remove_file(&object).expect("removed");
    Wait::at_most(Duration::from_secs(90)).pause_ms(200).until("the offsets are written", || object.exists());
}

#[test]
fn no_deletion_is_advised_for_the_objects_of_a_store_that_is_not_mounted() {
    let home = Home::new();
    let site = with_records(&home).stop();
    // A node that runs when its store disappears still knows the manifest.
    for object in [home.objects("/owners/"), home.objects("/records/")].concat() {
        fs::remove_file(object).expect("removed");
    }
    let site = site.start();
    site.until_reports("is not the one");
    let mut consume = program();
    consume.args(["consume", "t", "--from-beginning", "--bootstrap", &site.address]);
    let _waiting = Process::spawn_with_log(&mut consume, &home.path("consumer")).expect("it starts");
    site.until_reports("node 1, read, for ");
    let said = site.try_with("remote status t", "").expect_err("it fails");
    assert!(!said.contains("delete-records t"), "{said}");
}

#[test]
fn an_adopted_copy_gets_the_objects_that_it_lacks_from_the_disk_at_once() {
    let home = Home::new();
    let site = with_records(&home);
    site.run("topic configure t local.retention.bytes=-2 segment.ms=1000");
    site.write("t", 100..200);
    WAIT.until("the records are uploaded", || site.offset("t", "remote_end") == Some(200));
    let site = site.stop();
    let lost = [home.objects("/owners/"), Vec::from_iter(home.objects("/records/").pop())].concat();
    lost.iter().for_each(|object| fs::remove_file(object).expect("removed"));
    let site = site.start();
    site.until_reports("is not the one");
    assert!(site.run("remote adopt --allow-loss").contains(" to 199: cannot read"));
    WAIT.until("the store has all records", || site.try_with("remote verify", "").is_ok());
    site.run("topic configure t local.retention.bytes=0");
    site.until_trimmed("t", 200);
    site.serves("t", 0..200);
}

#[test]
fn a_former_owner_keeps_its_local_copies_of_uploaded_records() {
    let home = Home::new();
    let old = with_records(&home);
    old.run("topic configure t local.retention.bytes=-2 segment.ms=1000");
    old.write("t", 100..200);
    WAIT.until("the records are uploaded", || old.offset("t", "remote_end") == Some(200));
    home.site("new", "store").run("remote restore --old-cluster-is-gone");
    old.until_reports("another cluster owns the store");
    old.run("topic configure t local.retention.bytes=0");
    thread::sleep(SETTLED);
    assert_eq!(old.offset("t", "local_start"), Some(100));
}

#[test]
fn the_status_names_a_trim_that_waits_and_the_operator_can_end_it() {
    let home = Home::new();
    let site = with_records(&home);
    site.run("topic configure t local.retention.bytes=-2 segment.ms=1000");
    site.write("t", 100..200);
    WAIT.until("the records are uploaded", || site.offset("t", "remote_end") == Some(200));
    let object = home.objects("/records/").pop().expect("objects");
    // Each read of it fails.
    fs::remove_file(&object).expect("removed");
    std::os::unix::fs::symlink(&object, &object).expect("a link to itself");
    site.run("topic configure t local.retention.bytes=0");
    site.until_reports("The local records stay on the disk");
    site.fails("remote status", "node 1, trim, for ");
    assert!(site.offset("t", "local_start").is_some_and(|start| start < 200));
    site.serves("t", 0..200);
    fs::remove_file(&object).expect("removed");
    site.run("topic delete-records t --before-offset 200");
    site.until_trimmed("t", 200);
    WAIT.until("the status has no failure", || site.try_with("remote status", "").is_ok());
}

#[test]
fn nodes_with_separate_stores_report_it_and_keep_their_records() {
    let home = Home::new();
    let address = || format!("127.0.0.1:{}", free_port().expect("a port"));
    let raft = [address(), address()];
    let start = |node: usize| {
        let mut site = home.site(&format!("data-{node}"), &format!("store-{node}"));
        site.address = address();
        let of_cluster = format!(
            "node.id={node} kafka.listen={} admin.enabled=false raft.listen={} replication.listen={} cluster.voters=1@{},2@{}",
            site.address,
            raft[node - 1],
            address(),
            raft[0],
            raft[1]
        );
        let settings = site.settings.iter().map(String::as_str).chain(of_cluster.split(' '));
        let mut command = program();
        command.current_dir(home.0.path()).args(["serve", "--bootstrap"]).args(settings.flat_map(|it| ["--set", it]));
        (Process::spawn_with_log(&mut command, &home.path("log")).expect("it starts"), site)
    };
    let [(_first, site), _second] = [1, 2].map(start);
    let create = "topic create t --partitions 2 --replication-factor 2 --config remote.storage.enable=true --config segment.ms=1000";
    WAIT.until("the topic is created", || site.try_with(create, "").is_ok());
    site.run("topic configure t local.retention.bytes=0");
    for partition in 0..2 {
        site.try_with(&format!("produce t --partition {partition}"), &lines(0..100)).expect("written");
    }
    site.until_reports("is not the one that this cluster has written to");
    let offsets = |field| [0, 1].map(|partition| site.offset_of("t", partition, field));
    WAIT.until("the node with the claimed store uploads", || offsets("remote_end").contains(&Some(100)));
    thread::sleep(SETTLED);
    assert_eq!(offsets("local_start"), [Some(0); 2]);
    assert_eq!(["store-1", "store-2"].iter().filter(|store| files(&home.path(store)).is_empty()).count(), 1);
}

#[test]
fn a_recovered_cluster_takes_the_store_and_finds_the_uploads_that_its_metadata_lacks() {
    let home = Home::new();
    let mut site = home.site("data", "store");
    let [raft, replication] = [0; 2].map(|_| format!("127.0.0.1:{}", free_port().expect("a port")));
    let of_cluster = format!("raft.listen={raft} replication.listen={replication} cluster.voters=1@{raft}");
    // A single broker becomes a cluster of one.
    with_records(&home).stop();
    site.settings.extend(of_cluster.split(' ').map(String::from));
    let site = site.start().stop();
    home.copy("data/metadata", "lagging");
    let site = site.start();
    site.upload("t", 100..200);
    site.create("later");
    site.upload("later", 0..100);
    let site = site.stop();
    fs::remove_dir_all(home.path("data/metadata")).expect("removed");
    home.copy("lagging", "data/metadata");
    let uploaded = home.objects("/records/");
    let said = site.try_with("cluster recover", "").unwrap_or_else(|said| said);
    let id = said.split_once("--confirm ").and_then(|(_, rest)| rest.split_whitespace().next()).expect(&said);
    site.run(&format!("cluster recover --confirm {}", id.trim_end_matches(['`', '.'])));
    let site = site.start();
    site.upload("t", 200..250);
    thread::sleep(SETTLED);
    site.serves("t", 0..250);
    assert!(uploaded.iter().all(|object| object.exists()), "an object of the former history is deleted");
    assert!(site.run("remote status --json").contains("\"generation\": 2"));
}

#[test]
fn a_read_only_copy_reads_beside_the_owner_and_never_writes() {
    let home = Home::new();
    let owner = with_records(&home);
    let copy = home.site("copy", "store");
    copy.run("remote restore --read-only");
    owner.upload("t", 100..200);
    WAIT.until("the copy's manifest is deleted", || home.objects("/manifests/00000000000000000100").is_empty());
    let owner = owner.stop();
    let before = files(&home.path("store"));
    let copy = copy.start();
    copy.create("own");
    copy.write("own", 0..100);
    copy.spares("store", 100..150);
    copy.serves("t", 0..150);
    assert!(copy.run("remote status").contains("read-only copy"));
    copy.run("topic delete t --now");
    thread::sleep(SETTLED);
    assert!(files(&home.path("store")) == before, "the store has changed");
    owner.start().upload("t", 200..210);
}

#[test]
fn an_earlier_state_is_restored_when_the_last_one_is_damaged() {
    let home = Home::new();
    let site = with_records(&home);
    site.upload("t", 100..200);
    site.stop();
    fs::write(home.objects("/state/metadata").remove(0), "damaged").expect("written");
    let new = home.site("new", "store");
    new.fails("remote restore --old-cluster-is-gone", "chronik remote states");
    let states: Value = serde_json::from_str(&new.run("remote states --json")).expect("JSON");
    let state = states["states"][0]["state"].as_str().expect("a state");
    new.run(&format!("remote verify --state {state}"));
    let said = new.run(&format!("remote restore --old-cluster-is-gone --state {state}"));
    assert!(said.contains("may lack the progress of some share groups"), "they may have begun later: {said}");
    new.start().serves("t", 0..200);
}

#[test]
fn a_missing_object_of_the_last_upload_is_named_and_the_others_stay() {
    let home = Home::new();
    let site = with_records(&home);
    let state = home.objects("/state/metadata").remove(0);
    let before = fs::read(&state).expect("the state");
    site.run("topic configure t local.retention.bytes=-2 remote.log.copy.disable=true");
    (1..4).for_each(|part| site.write("t", part * 100..part * 100 + 100));
    site.run("topic configure t local.retention.bytes=0 remote.log.copy.disable=false");
    site.until_trimmed("t", 400);
    let site = site.stop();
    fs::write(state, before).expect("written");
    fs::remove_file(home.objects("/records/").pop().expect("objects")).expect("removed");
    let intact = home.objects("/records/");
    site.fails("remote verify", " to 399: cannot read");
    let new = home.site("new", "store");
    assert!(new.run("remote restore --old-cluster-is-gone").contains(" to 399: cannot read"));
    let new = new.start();
    thread::sleep(SETTLED);
    assert_eq!((home.objects("/records/"), new.offset("t", "end")), (intact, Some(400)));
}

#[test]
fn a_restore_keeps_removed_records_hidden_and_deleted_topics_restorable() {
    let home = Home::new();
    let site = with_records(&home);
    site.create("orders");
    site.upload("orders", 0..100);
    site.run("topic configure t retention.ms=1");
    WAIT.until("the records are hidden", || site.offset("t", "start") == Some(100));
    site.run("topic delete orders");
    site.run("topic configure t retention.ms=604800123");
    WAIT.until("the state is uploaded", || home.state_has("604800123"));
    site.stop();
    let new = home.site("new", "store");
    assert!(new.run("remote restore --old-cluster-is-gone").contains("from now: orders."));
    let new = new.start();
    new.upload("t", 100..110);
    new.serves("t", 100..110);
    thread::sleep(SETTLED);
    new.run("topic restore orders");
    new.upload("orders", 100..110);
    new.serves("orders", 0..110);
}

#[test]
fn a_state_with_the_same_checksum_as_the_last_one_is_uploaded() {
    use chronik_core::crc32c::{crc32c, crc32c_append};
    let home = Home::new();
    let site = with_records(&home);
    site.run("topic configure t retention.ms=1000000000");
    WAIT.until("the state is uploaded", || home.state_has("1000000000"));
    thread::sleep(SETTLED);
    let state = fs::read(home.objects("/state/metadata").remove(0)).expect("the state");
    let at = state.windows(10).position(|part| part == b"1000000000").expect("the value");
    let (before, after) = (crc32c(&state[..at]), &state[at + 10..state.len() - 4]);
    let checksum = |value: &u64| {
        let of_body = crc32c_append(crc32c_append(before, value.to_string().as_bytes()), after);
        crc32c_append(of_body, &of_body.to_be_bytes())
    };
    let same = crc32c(&state);
    let value = (1_000_000_001..1_100_000_000).find(|value| checksum(value) == same).expect("one value in 65,536");
    site.run(&format!("topic configure t retention.ms={value}"));
    WAIT.until("the change is uploaded", || home.state_has(&value.to_string()));
}
