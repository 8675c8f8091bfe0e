//! Schemas in growth, backups, restores and recovery: they are kept, or their ids are not used again
//! (`chronik-api/docs/schemas.md`).

use super::schemas::text;
use super::site::{Site, ensure, files, until};
use crate::broker::unpack;
use crate::executable::Run;
use chronik_core::ids::TopicId;
use chronik_core::metadata::schema_ids::{SCHEMA_IDS_SKIPPED, SCHEMA_IDS_SKIPPED_MAX};
use chronik_core::names::SCHEMAS;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// The directories `data-1` and `store` of a broker with each kind of the registry's records. It was restored from the store
/// once, and had another schema then. `schemas.json` has answers of its registry, by their requests.
const DATA_SET: &[u8] = include_bytes!("schemas.zst");
const TIERED: &str = "topic create t --config remote.storage.enable=true";
const SKIPPED: i64 = SCHEMA_IDS_SKIPPED as i64;

/// The number of ids that a command has said are skipped.
#[track_caller]
fn skipped(said: &str) -> i64 {
    let number =
        said.split_once("The schema registry skips ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    let number = number.unwrap_or_else(|| panic!("{said}"));
    assert!((SKIPPED..=SCHEMA_IDS_SKIPPED_MAX.into()).contains(&number), "{said}");
    number
}

fn json_of(printed: &str) -> Value {
    serde_json::from_str(printed).expect("JSON")
}

fn copy(site: &Site, from: &str, to: &str) {
    assert!(Command::new("cp").arg("-R").args([from, to].map(|it| site.path(it))).status().expect("cp").success());
}

fn grow(site: &mut Site) {
    site.grow();
    until(|| {
        let replicas = site.topics()[SCHEMAS].partitions[0].replica_nodes.clone();
        ensure(replicas.len() == 3, || format!("the schemas are on {replicas:?}"))
    });
}

#[test]
fn the_schemas_of_a_grown_broker_outlast_its_disk_and_no_ids_are_skipped() {
    let mut site = Site::started();
    assert_eq!(site.register("a", "alone"), 1);
    grow(&mut site);
    site.lose_disk(1);
    assert_eq!((site.schema("a", 1), site.register("a", "without node 1")), (Some(text("alone")), 2));
    site.start(&[1], &[]);
    assert_eq!((site.schema("a", 2), site.register("a", "with a new disk")), (Some(text("without node 1")), 3));
}

#[test]
fn each_restore_of_a_backup_skips_other_ids_in_all_contexts() {
    let mut site = Site::started();
    site.admin("backup create backup");
    assert_eq!([site.register("a", "kept"), site.register("b", "erased"), site.register(":.old:a", "old")], [1, 2, 1]);
    for permanent in [false, true] {
        site.registry(&format!("DELETE /subjects/b?permanent={permanent}"), None);
    }
    site.registry("PUT /config/a", Some(json!({ "compatibility": "FULL" })));
    assert_eq!(json_of(&site.admin("backup create backup --json"))["topics"], 0, "the registry's topic is internal");
    assert_eq!([site.register("a", "lost"), site.register(":.new:a", "lost")], [3, 1]);

    let mut all = Vec::new();
    for word in ["first", "second"] {
        let said = site.restore_backup("backup");
        assert!(!said.contains("Left out"), "{said}");
        let count = skipped(&said);
        assert_eq!([1, 3].map(|id| site.schema("a", id)), [Some(text("kept")), None]);
        assert_eq!(site.registry("GET /config/a", None)["compatibilityLevel"], "FULL");
        assert_eq!(["a", ":.old:a", ":.new:a"].map(|it| site.register(it, word) - count), [3, 2, 1]);
        assert_eq!((site.register("a", "kept"), site.register("a", "next")), (1, count + 4));
        all.push(count);
    }
    assert_ne!(all[0], all[1]);

    // A lost schema gets its id back.
    site.registry("PUT /mode/a?force=true", Some(json!({ "mode": "IMPORT" })));
    site.registry("POST /subjects/a/versions", Some(json!({ "schema": text("lost"), "id": 3, "version": 9 })));
    assert_eq!((site.schema("a", 3), site.register("b", "after the import")), (Some(text("lost")), all[1] + 5));

    site.admin("backup create later");
    let count = json_of(&site.restore_backup("later --json"))["schema_ids_skipped"].as_i64().expect("a number");
    assert_eq!(["b", ":.unused:a"].map(|it| site.register(it, "third") - all[1] - count), [6, 1]);

    let count = skipped(&site.restore_backup("backup --state 1"));
    assert_eq!((site.schema("a", 1), site.register("a", "without a topic")), (None, count + 1));
}

#[test]
fn the_store_has_the_schemas_and_so_do_its_earlier_states() {
    let mut site = Site::started();
    site.admin(TIERED);
    site.until_stored("state/metadata", "remote.storage.enable");
    assert_eq!([site.register("a", "first"), site.register("a", "second")], [1, 2]);
    site.until_stored("state/schemas", "second");
    site.until_stored("state/metadata", SCHEMAS);
    site.run("remote verify --config 1.toml");

    let count = skipped(&site.restore_store());
    assert_eq!([1, 2].map(|id| site.schema("a", id)), [Some(text("first")), Some(text("second"))]);
    assert_eq!(["a", ":.new:a"].map(|it| site.register(it, "third") - count), [3, 1]);
    site.until_stored("state/schemas", "third");
    site.until_stored("state/metadata", &count.to_string());
    site.kill(1);

    let object =
        files(&site.path("store")).into_iter().find(|path| path.ends_with("state/schemas")).expect("it is there");
    fs::write(&object, "damaged").expect("written");
    site.refused("remote verify --config 1.toml", "the schemas of the registry");
    fs::remove_file(object).expect("removed");
    fs::remove_dir_all(site.path("data-1")).expect("removed");
    let said = site.restore("remote restore --read-only --config 1.toml");
    assert!(said.contains("not readable: the schemas of the registry"), "{said}");
    assert_eq!((site.schema("a", 1), site.register("a", "fourth")), (None, count + skipped(&said) + 1));

    // The first restore has kept the state that it found.
    let states = json_of(&site.run("remote states --config 1.toml --json"));
    let last = states["states"].as_array().into_iter().flatten().rfind(|it| it["generation"] == 0).expect("a state");
    let state = last["state"].as_str().expect("a name");
    let again =
        skipped(&site.restore(&format!("remote restore --old-cluster-is-gone --config 1.toml --state {state}")));
    assert_eq!((site.schema("a", 2), site.schema("a", count + 3)), (Some(text("second")), None));
    assert_eq!(site.register("a", "fifth"), again + 3);
}

#[test]
fn a_recovered_node_skips_the_ids_that_it_has_not_seen() {
    let mut site = Site::started();
    assert_eq!(site.register("a", "kept"), 1);
    grow(&mut site);
    site.kill(3);
    assert_eq!([site.register("a", "lost"), site.register(":.new:a", "lost")], [2, 1]);
    [1, 2].into_iter().for_each(|node| site.lose_disk(node));
    let said = site.run("cluster recover --config 3.toml");
    assert!(said.contains("Schema ids jump by a number from 1000000 to 5000000"), "{said}");
    let directory = said.split_whitespace().next_back().expect("the id of the directory");
    let said = site.run(&format!("cluster recover --config 3.toml --confirm {directory}"));
    assert!(said.contains("further disks away.\nKeep them: they may have the only copy"), "{said}");
    let count = skipped(&said);
    site.start(&[3], &[]);
    assert_eq!([1, 2].map(|id| site.schema("a", id)), [Some(text("kept")), None]);
    assert_eq!(["a", ":.new:a"].map(|it| site.register(it, "new") - count), [2, 1]);
}

#[test]
fn the_only_replica_skips_ids_once_after_its_log_was_removed() {
    for voters in [0, 1] {
        let mut site = Site::started();
        assert_eq!(site.register("a", "lost"), 1);
        let id = TopicId(site.topics()[SCHEMAS].topic_id.0);
        site.kill(1);
        site.voters = voters;
        site.start(&[1], &[]);
        assert_eq!(site.register("a", "after a restart"), 2);
        site.kill(1);
        fs::remove_dir_all(site.path(&format!("data-1/logs/{id}-0"))).expect("removed");
        site.start(&[1], &[]);
        assert_eq!(site.schema("a", 1), None);
        site.kill(1);
        site.start(&[1], &[]);
        assert_eq!(site.register("a", "new"), SKIPPED + 1, "{voters} voters");
    }
}

#[test]
fn the_only_replica_skips_ids_when_it_continues_with_an_older_copy_of_a_further_disk() {
    for voters in [0, 1] {
        let mut site = Site::new();
        let disk = site.path("disk").display().to_string();
        let flags = ["--set", &format!("storage.disks={disk}")];
        let restart = |site: &mut Site| {
            site.kill(1);
            site.start(&[1], &flags);
        };
        restart(&mut site);
        assert_eq!(site.register("a", "kept"), 1);
        site.kill(1);
        site.voters = voters;
        copy(&site, "disk", "snapshot");
        restart(&mut site);
        assert_eq!(site.register("a", "lost"), 2);
        site.kill(1);
        fs::remove_dir_all(&disk).expect("removed");
        fs::rename(site.path("snapshot"), &disk).expect("moved");
        restart(&mut site);
        site.admin(&format!("disk replace 1 {disk} --give-up --no-wait"));
        restart(&mut site);
        assert_eq!([1, 2].map(|id| site.schema("a", id)), [Some(text("kept")), None]);
        assert_eq!(site.register("a", "new"), SKIPPED + 2, "{voters} voters");
    }
}

#[test]
fn an_older_disk_skips_ids_when_it_adopts_the_store() {
    let mut site = Site::started();
    site.admin(TIERED);
    assert_eq!(site.register("a", "kept"), 1);
    site.until_stored("state/schemas", "kept");
    site.kill(1);
    copy(&site, "data-1", "old");
    let claims = |site: &Site| {
        Vec::from_iter(files(&site.path("store")).into_iter().filter(|it| it.to_string_lossy().contains("/owners/0-")))
    };
    let before = claims(&site);
    site.start(&[1], &[]);
    assert_eq!(site.register("a", "lost"), 2);
    // Two claims later, the store has one that the copy has not even planned.
    let mut seen = before;
    for number in 0..2 {
        site.admin(&format!("topic create t{number}"));
        seen = until(|| Some(claims(&site)).filter(|now| now.len() == 1 && *now != seen).ok_or("no new claim".into()));
    }
    site.lose_disk(1);
    fs::rename(site.path("old"), site.path("data-1")).expect("moved");
    site.start(&[1], &[]);
    until(|| ensure(site.try_run("remote status").err.contains("an older copy"), || "the store is not refused".into()));
    site.admin("remote adopt --old-cluster-is-gone --config 1.toml");
    assert_eq!([1, 2].map(|id| site.schema("a", id)), [Some(text("kept")), None]);
    assert!(site.register("a", "new") > SKIPPED + 1);
}

#[test]
fn a_bundle_has_no_text_of_a_schema() {
    let site = Site::started();
    site.register("a", "planted");
    let incompatible = r#"{"type":"record","name":"R","fields":[{"name":"planted","type":"int"}]}"#;
    for (schema, status) in [(incompatible, 409), (r#"{"type":"planted"}"#, 422)] {
        assert_eq!(site.registry_at(1, "POST /subjects/a/versions", Some(json!({ "schema": schema }))).0, status);
    }
    site.admin("cluster bundle all.tar.gz");
    let all = Command::new("tar").arg("-xzOf").arg(site.path("all.tar.gz")).run().out;
    assert!(all.contains(SCHEMAS));
    assert_eq!(all.lines().find(|line| line.contains("planted")), None);
}

#[test]
fn the_data_set_is_read_from_its_disk_and_from_its_store() {
    let mut site = Site::new();
    unpack(DATA_SET, &site.path(""));
    let expected = json_of(&fs::read_to_string(site.path("schemas.json")).expect("it is there"));
    let check = |site: &Site, skipped: i64| {
        for (request, answer) in expected["answers"].as_object().expect("an object") {
            assert_eq!(site.registry(request, None), *answer, "{request}");
        }
        for (subject, id) in expected["next_ids"].as_object().expect("an object") {
            assert_eq!(site.register(subject, "new") - skipped, *id, "{subject}");
        }
    };
    copy(&site, "store", "unchanged");
    site.start(&[1], &[]);
    check(&site, 0);
    site.store = "unchanged".into();
    let count = skipped(&site.restore_store());
    check(&site, count);
}
