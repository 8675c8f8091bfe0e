//! `chronik schema import|export`.

use super::other::Other;
use super::{SIZE, Site, chronik, order};
use crate::executable::{Run, TIMEOUT};
use chronik_kit::broker::Process;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// A registry with ids up to 5, of which 1 and 5 are removed.
fn filled() -> Site {
    let site = Site::start();
    site.register("removed", "\"float\"");
    site.register("z-size", SIZE);
    for _ in 0..2 {
        site.register("a-value --reference Size=z-size", &order(r#",{"name":"size","type":"Size"}"#));
        site.run("schema delete a-value").ok();
    }
    site.register("a-value --reference Size=z-size", &order(r#",{"name":"size","type":"Size"}"#));
    site.register("b-value", "\"long\"");
    site.register("removed", "\"double\"");
    site.run("schema delete removed --permanent").ok();
    site.run("schema configure b-value --compatibility full --mode readonly").ok();
    site
}

fn versions(site: &Site) -> Value {
    site.get("/schemas?subjectPrefix=:*:&deleted=true")
}

fn counts(report: &Value) -> [i64; 4] {
    ["copied", "present", "deleted", "settings"].map(|field| report[field].as_i64().expect("a number"))
}

#[test]
fn a_copy_between_brokers_has_the_same_ids_guids_deletions_and_settings() {
    let source = filled();
    source.ask(
        "POST /subjects/:.x:a%2Fb/versions",
        json!({ "schema": "\"int\"", "metadata": { "properties": { "a": "b" } } }),
    );
    source.run("schema configure :.x: --compatibility none").ok();
    source.run("schema configure --compatibility forward --mode readonly").ok();
    source.run("schema configure b-value --reset mode").ok();
    for way in ["--from", "--from-bootstrap", "--to"] {
        let target = Site::start();
        target.run("schema configure a-value --mode readonly").ok();
        let copy = |more: &str| match way {
            "--from" => target.run(&format!("schema import --from {} {more}", source.http)),
            "--to" => source.run(&format!("schema export --to http://{} {more}", target.http)),
            _ => target.run(&format!("schema import --from-bootstrap {} {more}", source.broker.address)),
        };
        assert_eq!(counts(&copy("--dry-run --json").ok().json()), [6, 0, 0, 3]);
        assert_eq!(versions(&target), json!([]));
        let report = copy("--json").ok().json();
        assert_eq!((counts(&report), &report["changed_guids"]), ([6, 0, 0, 3], &json!([])), "{way}");
        assert_eq!(versions(&target), versions(&source));
        for path in ["/config", "/config/:.x:", "/config/b-value"] {
            assert_eq!(target.get(path), source.get(path));
        }
        let modes = ["/mode", "/mode/a-value", "/mode/z-size"].map(|path| target.get(path)["mode"].clone());
        assert_eq!(modes, [json!("READWRITE"), json!("READONLY"), Value::Null]);
        assert_eq!(counts(&copy("--json").ok().json()), [0, 6, 0, 0]);
        match way {
            "--to" => assert!(report["warnings"].to_string().contains("the ids up to 5"), "{report}"),
            _ => assert_eq!(target.register("new", "\"bytes\""), 6, "no id of a removed schema"),
        }
    }
}

#[test]
fn a_repeated_import_brings_new_versions_and_deletions() {
    let (source, target) = (filled(), Site::start());
    let import = format!("schema import --from {}", source.http);
    target.run(&import).ends(0, "copied 5 versions, 2 settings");
    assert_eq!(target.get("/mode/b-value"), json!({ "mode": "READONLY" }));
    source.run("schema delete a-value").ok();
    source.run("schema delete z-size").ok();
    source.register("c", "\"int\"");
    assert_eq!(counts(&target.run(&format!("{import} --json")).ok().json()), [1, 5, 2, 0]);
    assert_eq!(versions(&target), versions(&source));
}

#[test]
fn no_id_and_no_version_gets_a_second_content() {
    let (source, target) = (filled(), Site::start());
    target.register("b-value", "\"int\"");
    target.register("own", "\"string\"");
    let (import, before) = (format!("schema import --from {}", source.http), versions(&target));
    let refused = target.run(&import);
    refused
        .ends(1, "version 1 of z-size is not copied: its id 2 has another content in the target")
        .ends(1, "version 3 of a-value is not copied: it refers to version 1 of z-size");
    assert_eq!((versions(&target), &target.get("/mode/b-value")["mode"]), (before, &Value::Null));

    for copied in [1, 0] {
        assert_eq!(target.run(&format!("{import} --partial --json")).ok().json()["copied"], copied);
    }
    let texts = ["/schemas/ids/2", "/schemas/ids/4", "/subjects/b-value/versions/latest"];
    assert_eq!(texts.map(|path| target.get(path)["schema"].clone()), ["\"string\"", "\"long\"", "\"int\""]);

    source.run("schema configure --compatibility none").ok();
    target.run(&format!("{import} --partial")).ends(0, "would apply to other subjects");
    target.run(&format!("{import} --context old")).ends(0, "copied 5 versions");
    assert_eq!(target.get("/schemas/ids/2?subject=:.old:")["schema"], SIZE);
    assert_eq!(
        ["/config", "/config/:.old:"].map(|path| target.get(path)["compatibilityLevel"].clone()),
        ["BACKWARD", "NONE"]
    );
    source.pipe("produce a --schema", r#"{"id":1,"size":"L"}"#).ok();
    let read = source.run(&format!("consume a -o beginning -e --decode --context old --registry {}", target.http));
    assert_eq!(read.ok().out, "{\"id\":1,\"size\":\"L\"}\n");
}

#[test]
fn the_topic_of_another_registry_is_imported() {
    const GUID: &str = "01234567-89ab-cdef-0123-456789abcdef";
    let key = |subject: &str, version: i32| {
        format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#)
    };
    let value = |id: i32, text: &str| json!({ "id": id, "schema": text, "deleted": false });
    let mut referring = value(11, &order(r#",{"name":"size","type":"Size"}"#));
    referring["references"] = json!([{ "name": "Size", "subject": "size", "version": 1 }]);
    referring["guid"] = GUID.into();
    let records = [
        (r#"{"keytype":"NOOP","magic":0}"#.into(), Value::Null),
        (key("orders-value", 4), referring),
        (key("size", 1), value(10, SIZE)),
        (key("unparsable", 1), value(12, "{\"type\": ")),
        (key("soft", 1), value(13, "\"int\"")),
        (
            r#"{"keytype":"DELETE_SUBJECT","subject":"soft","magic":0}"#.into(),
            json!({ "subject": "soft", "version": 1 }),
        ),
        (key("hard", 1), value(40, "\"long\"")),
        (r#"{"magic":1, "version":1, "subject":"hard", "keytype":"SCHEMA"}"#.into(), Value::Null),
        (r#"{"keytype":"CONFIG","subject":null,"magic":0}"#.into(), json!({ "compatibilityLevel": "FULL" })),
        (r#"{"keytype":"CONFIG","subject":"old","magic":0}"#.into(), json!({ "alias": "size" })),
        (r#"{"keytype":"MODE","subject":null,"magic":0}"#.into(), json!({ "mode": "READONLY" })),
        (r#"{"keytype":"CONTEXT","tenant":"default","context":".x","magic":0}"#.into(), json!({ "context": ".x" })),
        (key(":.x:size", 1), value(10, "\"bytes\"")),
    ];
    let site = Site::start();
    let produce = |records: &[(String, Value)]| {
        let line = |(key, value): &(String, Value)| {
            format!("{}\n", json!({ "key": key, "value": (!value.is_null()).then(|| value.to_string()) }))
        };
        site.pipe("produce _schemas --input json", records.iter().map(line).collect::<String>()).ok();
    };
    produce(&records);
    site.run("schema import --from-topic").ends(0, "aliases are not copied");
    let shown =
        |it: &Value| format!("{} {} {} {}", it["subject"], it["version"], it["id"], it["deleted"]).replace('"', "");
    let all: Vec<String> = versions(&site).as_array().expect("a list").iter().map(shown).collect();
    assert_eq!(
        all,
        [":.x:size 1 10 null", "orders-value 4 11 null", "size 1 10 null", "soft 1 13 true", "unparsable 1 12 null"]
    );
    assert_eq!(site.get(&format!("/schemas/guids/{GUID}"))["id"], 11);
    assert_eq!(site.get("/schemas/ids/12")["schema"], "{\"type\": ");
    assert_eq!(site.get("/config")["compatibilityLevel"], "FULL");
    assert_eq!(site.register("new", "\"float\""), 41);

    produce(&[
        (key("twice", 1), value(13, "\"string\"")),
        ("text".into(), json!(1)),
        (key("broken", 1), json!({ "id": "a" })),
    ]);
    let (other, from) =
        (Site::start(), format!("schema import --from-topic _schemas --from-bootstrap {}", site.broker.address));
    let problems = other.run(&format!("{from} --json")).exits(1).json()["problems"].to_string();
    for part in
        ["offset 14 cannot be read", "offset 15 cannot be read", "soft is not copied: its id 13 has two contents"]
    {
        assert!(problems.contains(part), "{problems}");
    }
    assert_eq!(versions(&other), json!([]));
    other.run(&format!("{from} --partial")).ok();
    assert_eq!(other.get("/schemas/ids/13")["schema"], "\"string\"");

    site.pipe("produce orders", "text").ok();
    site.run("schema import --from-topic orders").ends(1, "no records of a schema registry");
}

#[test]
fn schemas_go_to_another_product_and_come_back() {
    let (site, other) = (filled(), Other::start());
    site.register("y-size", &SIZE.replace('L', "M"));
    site.register("old --reference Size=y-size", &order(r#",{"name":"size","type":"Size"}"#));
    site.run("schema delete old").ok();
    site.run("schema delete y-size").ok();
    let export = format!("schema export --to {}", other.url);
    let report = site.run(&format!("{export} --json")).ok().json();
    assert_eq!((counts(&report), &report["problems"]), ([7, 0, 0, 2], &json!([])));
    let changed = json!({
        "subject": "z-size", "version": 1, "id": 2,
        "from": site.get("/schemas/ids/2")["guid"], "to": "00000000-0000-0000-0000-000000000002",
    });
    assert_eq!((&report["changed_guids"][0], report["changed_guids"].as_array().map(Vec::len)), (&changed, Some(7)));
    let settings: Vec<String> =
        other.state().settings.iter().map(|(key, value)| format!("{} {value}", key.1)).collect();
    assert_eq!(settings, [r#"b-value {"compatibility":"FULL"}"#, r#"b-value {"mode":"READONLY"}"#]);
    site.run(&export).ends(0, "copied 0 versions, 0 settings and 0 deletions; 7 in the target already");

    let back = Site::start();
    back.run(&format!("schema import --from {}", other.url)).ok();
    let numbers = |site: &Site| -> Vec<_> {
        let fields = |it: &Value| ["subject", "version", "id", "deleted", "references"].map(|field| it[field].clone());
        versions(site).as_array().expect("a list").iter().map(fields).collect()
    };
    assert_eq!(numbers(&back), numbers(&site));
    assert_eq!(back.register("b-value", "\"long\""), 4, "a serializer finds the imported text");
}

#[test]
fn an_export_stops_where_the_target_would_not_keep_the_ids() {
    let (site, other) = (filled(), Other::start());
    let export = format!("schema export --to {}", other.url);
    other.state().refuses_modes = true;
    site.run(&export).ends(1, "mode.mutability");
    assert!(other.state().versions.is_empty());

    *other.state() = super::other::State { ignores_ids: true, ..Default::default() };
    site.run(&export).ends(1, "the id 1 instead of 2");
    assert!(other.state().versions.len() == 1 && other.state().settings.is_empty());
    site.run(&export).ends(1, "nothing was changed");
    assert_eq!(other.state().versions.len(), 1);
}

#[test]
fn an_interrupted_copy_is_completed_by_the_next_and_leaves_no_mode() {
    const VERSIONS: i64 = 300;
    let (source, target, home) = (Other::start(), Other::start(), crate::command_line::directory());
    for id in 1..=VERSIONS {
        let schema = format!(r#"{{"type":"fixed","name":"F","size":{id}}}"#);
        source.state().versions.insert(("s".into(), id), json!({ "id": id, "schema": schema, "deleted": false }));
    }
    let line = format!("schema import --from {} --registry {}", source.url, target.url);
    target.state().pause = Duration::from_millis(200);
    for (signal, modes_left) in [(Signal::INT, 0), (Signal::KILL, 1)] {
        let before = target.state().versions.len();
        let (process, began) = (Process::spawn(&mut chronik(home.path(), &line)).expect("it starts"), Instant::now());
        let mut is_signalled = false;
        while !process.has_ended() {
            if !is_signalled && target.state().versions.len() > before {
                process.signal(signal);
                is_signalled = true;
            }
            assert!(began.elapsed() < 2 * TIMEOUT, "it ends");
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(is_signalled && process.status().is_some_and(|status| !status.success()));
        assert_eq!(target.state().settings.len(), modes_left);
    }
    target.state().pause = Duration::ZERO;
    chronik(home.path(), &line).offer("").ok();
    let state = target.state();
    assert!(state.settings.is_empty() && state.versions.len() as i64 == VERSIONS);
    assert!(state.versions.iter().all(|((_, version), it)| it["id"] == *version));
}
