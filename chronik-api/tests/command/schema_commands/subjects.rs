//! `chronik schema list|get|register|check|delete|configure`.

use super::other::Other;
use super::{SIZE, Site, chronik, order};
use crate::command_line::directory;
use crate::executable::{Broker, Ran, Run};
use serde_json::json;

/// Runs a test through the Kafka listener, and over HTTP. It gets a function that runs `chronik schema`.
fn both_ways(test: impl Fn(&Site, &dyn Fn(&str) -> Ran)) {
    for is_http in [false, true] {
        let site = Site::start();
        let option = if is_http { format!(" --registry {}", site.http) } else { String::new() };
        site.write("1.avsc", order(""));
        site.write("2.avsc", order(r#",{"name":"note","type":"string","default":""}"#));
        site.write("breaking.avsc", order(r#",{"name":"price","type":"int"}"#));
        test(&site, &|line| site.run(&format!("schema {line}{option}")));
    }
}

#[test]
fn schemas_are_registered_listed_printed_and_deleted() {
    both_ways(|site, schema| {
        schema("list").ends(0, "There are no subjects");
        schema("register a/b-value 1.avsc").ends(0, "version 1 of subject a/b-value registered, id 1");
        assert_eq!(schema("register a/b-value 2.avsc --json").ok().json()["created"], true);
        schema("register a/b-value 1.avsc").ends(0, "version 1 of subject a/b-value exists already, id 1");
        schema("register a/b-value breaking.avsc").ends(1, "field price");
        site.write("size.json", SIZE);
        site.write("sized.avsc", order(r#",{"name":"size","type":"Size"}"#));
        schema("register :.shop:size size.json").ends(0, "id 1");
        schema("register :.shop:sized sized.avsc --reference Size=size").ends(0, "id 2");

        let table = "SUBJECT       VERSION  ID  FORMAT\n\
                     :.shop:size         1   1  AVRO\n\
                     :.shop:sized        1   2  AVRO\n\
                     a/b-value           2   2  AVRO\n";
        assert_eq!(schema("list").ok().out, table);
        assert_eq!(schema("get a/b-value --version 1").ok().out, order("") + "\n");
        schema("get --id 2 --context shop").ends(0, "--reference Size=size@1");
        let guid = schema("get :.shop:size --json").ok().json()["guid"].clone();
        assert_eq!(schema(&format!("get --guid {}", guid.as_str().expect("a guid"))).ok().out.trim(), SIZE);
        schema("get missing").ends(1, "chronik schema list");

        schema("delete :.shop:size").ends(1, "refers to");
        schema("delete a/b-value --dry-run").ends(0, "would delete subject a/b-value with 2 versions");
        schema("delete a/b-value --version latest").ends(0, "version 2 of subject a/b-value deleted");
        schema("delete a/b-value --version 2").ends(1, "--permanent");
        let versions = schema("list a/b-value --deleted --json").ok().json();
        assert_eq!([&versions[0]["deleted"], &versions[1]["deleted"]], [false, true]);
        assert_eq!(schema("list a/b-value --json").ok().json(), json!([versions[0]]));
        assert_eq!(schema("delete a/b-value --permanent --json").ok().json()["versions"], json!([1, 2]));
        assert_eq!(site.get("/schemas/ids/1")["error_code"], 40403);
        schema("delete a/b-value").ends(1, "does not exist");
        schema("delete a/b-value --if-exists").ok();
    });
}

#[test]
fn a_check_has_an_exit_code_for_each_answer_and_changes_nothing() {
    both_ways(|site, schema| {
        site.write("invalid.avsc", order(r#",{"name":"size","type":"Size"}"#));
        site.write("unclear.json", r#"{"type":"string"}"#);
        schema("check s 1.avsc").ends(0, "would be the first version");
        schema("check s invalid.avsc").ends(3, "Size");
        assert_eq!(site.get("/subjects"), json!([]));
        schema("register s 1.avsc").ok();
        for (file, code, result) in
            [("1", 0, "registered"), ("2", 0, "compatible"), ("breaking", 3, "incompatible"), ("invalid", 3, "invalid")]
        {
            let report = schema(&format!("check s {file}.avsc --json")).exits(code).json();
            assert_eq!((&report["result"], &report["accepted"]), (&json!(result), &json!(code == 0)));
        }
        schema("check s breaking.avsc").ends(3, "field price");
        schema("check s 2.avsc --version 7").ends(1, "Version 7");
        schema("check s missing.avsc").ends(2, "cannot read");
        schema("check s unclear.json").ends(2, "--format");
        assert_eq!(site.get("/subjects/s/versions"), json!([1]));
    });
}

#[test]
fn a_check_never_passes_without_a_registry() {
    let (site, port) = (Site::start(), chronik_kit::ports::free_port().expect("a free port"));
    let check = |option: String| site.pipe(&format!("schema check s - {option}"), SIZE);
    check(format!("--registry 127.0.0.1:{port}")).ends(1, "cannot ask");
    check(format!("--registry {}/wrong", site.http)).ends(1, "");
    check(format!("--registry {}", site.broker.address)).ends(1, "cannot ask");
    check(format!("--registry 127.0.0.1:{port},{}", site.http)).ends(0, "first version");
    let without = Broker::start(site.home.path(), &[]);
    check(format!("--bootstrap {}", without.address)).ends(1, "registry.listen");
    check(format!("--bootstrap {} --registry {}", without.address, site.http)).ends(2, "Leave out one");
}

#[test]
fn settings_are_changed_and_shown_with_their_sources() {
    both_ways(|site, schema| {
        let shown = |line: &str| {
            let settings = schema(&format!("{line} --json")).ok().json();
            let text =
                |name: &str| ["value", "source"].map(|field| settings[name][field].as_str().expect("text")).join(" ");
            format!("{}, {}", text("compatibility"), text("mode"))
        };
        assert_eq!(shown("configure"), "BACKWARD global, READWRITE global");
        assert_eq!(shown("configure :.x: --compatibility full"), "FULL context, READWRITE global");
        assert_eq!(shown("configure :.x:s --compatibility none --mode readonly"), "NONE subject, READONLY subject");
        schema("register :.x:s 1.avsc").ends(1, "READONLY");
        assert_eq!(schema("check :.x:s 1.avsc --json").exits(3).json()["result"], "read_only");
        assert_eq!(shown("configure :.x:s --reset mode --reset compatibility"), "FULL context, READWRITE global");
        schema("register :.x:s 1.avsc").ok();
        schema("configure :.x:s --mode import").ends(1, "force");
        assert_eq!(shown("configure :.x:s --mode import --force"), "FULL context, IMPORT subject");

        site.ask("PUT /config/s", json!({ "compatibility": "NONE", "normalize": true }));
        schema("configure s --reset compatibility --reset mode").ok();
        assert_eq!(site.get("/config/s"), json!({ "compatibilityLevel": "BACKWARD", "normalize": true }));
    });
    let site = Site::start();
    assert_eq!(site.run("schema configure --reserve-ids 500 --json").ok().json()["highest_id"], 500);
    assert_eq!(site.register("s", SIZE), 501);
}

#[test]
fn files_are_read_as_editors_save_them() {
    let site = Site::start();
    for (name, text) in [
        ("a.avsc", "{\n  \"type\": \"enum\", \"name\": \"A\",\n  \"doc\": \"Größe\", \"symbols\": [\"S\"]\n}"),
        ("b.proto", "syntax = \"proto3\";\n// Größe\nmessage B {\n\tstring size = 1;\n}"),
        ("c.json", "{\n  \"type\": \"object\",\n  \"title\": \"Größe\"\n}"),
    ] {
        let windows = format!("\u{feff}{}\r\n\r\n", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        site.write(name, text);
        site.run(&format!("schema register {name} {name}")).ends(0, "registered");
        for variant in [windows.as_bytes(), &utf16] {
            site.pipe(&format!("schema register {name} -"), variant).ends(0, "exists already");
        }
        let latin1: Vec<u8> = text.chars().map(|c| c as u8).collect();
        site.pipe(&format!("schema register {name} -"), latin1).ends(2, "save the file as UTF-8");
        site.pipe(&format!("schema register {name} -"), "\u{feff}\r\n").ends(2, "it is empty");
    }
}

#[test]
fn a_registry_of_another_product_gets_only_its_own_login() {
    let (other, home) = (Other::start(), directory());
    std::fs::write(home.path().join("password"), "secret\r\n").expect("written");
    other.state().login = Some("Basic YWxpY2U6c2VjcmV0");
    let run = |line: &str, input: &str| {
        let mut command = chronik(home.path(), &format!("schema {line} --registry {}", other.url));
        command.env("CHRONIK_USER", "alice").env("CHRONIK_PASSWORD_FILE", "password").offer(input)
    };
    run("list", "").ends(1, "--registry-user");
    run("list --registry-user alice", "").ends(2, "--registry-password-file");
    for subject in ["a", "b", "c"] {
        let registered = run(&format!("register {subject} - --user alice --password-file password"), SIZE);
        registered.ends(0, &format!("version 1 of subject {subject} registered, id 1"));
    }
    let login = "--registry-user alice --registry-password-file password";
    assert_eq!(run(&format!("list {login}"), "").ok().out.lines().count(), 1 + 3);
    run(&format!("check a - {login}"), &order("")).ends(3, "incompatible");
}
