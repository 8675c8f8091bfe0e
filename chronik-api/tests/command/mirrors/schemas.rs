//! Two registries that are both in use.

use super::extras::{register_type, with_registries, with_topic};
use super::*;

fn url(side: &Side) -> String {
    format!("http://{}", side.settings.iter().find_map(|it| it.strip_prefix("registry.listen=")).expect("a registry"))
}

fn new_id(side: &Side, subject: &str, name: &str) -> Value {
    register_type(side, subject, name);
    side.run(&format!("schema get {subject} --json")).ok().json()["id"].clone()
}

#[test]
fn a_failover_skips_the_ids_that_the_source_may_have_given_out() {
    let pair = with_registries();
    ["t-value", ":.x:t-value"].iter().for_each(|subject| register_type(&pair.source, subject, "int"));
    pair.copy("t --schemas");
    pair.target.run("schema configure t-value --mode import --force").ok();
    pair.target.run("mirror failover t --dry-run").ends(0, "skip 500000 schema ids");
    pair.target.run("mirror failover t").ends(0, "t-value is in the mode IMPORT");
    assert_eq!(["t-key", ":.x:t-key"].map(|subject| new_id(&pair.target, subject, "long")), [500_002; 2]);
}

#[test]
fn a_failover_that_cannot_skip_ids_warns() {
    let listen = format!("registry.listen=127.0.0.1:{}", chronik_kit::ports::free_port().expect("a free port"));
    let pair = with_topic(&[], &[&listen]);
    pair.copy("t");
    pair.target.run("schema configure .x --reserve-ids 2000000000").ends(0, "in the default context");
    pair.target.run("mirror failover t --allow-schema-id-reuse --dry-run").ends(0, "--reserve-ids");
    pair.target.run("mirror failover t").ends(0, "too few ids left").ends(0, "--reserve-ids");
    pair.becomes("t", State::FailedOver);
}

#[test]
fn after_a_switch_each_registry_keeps_its_ids_settings_and_versions() {
    let pair = with_registries();
    let Pair { source, target } = &pair;
    ["t-value", "p-value"].iter().for_each(|subject| register_type(source, subject, "int"));
    pair.mirror("run t --once").ok();
    pair.mirror("switch t --producers-are-stopped --schemas").ok();
    assert_eq!(new_id(target, "t-key", "long"), 500_002);

    source.run_all(&["schema delete t-value", "schema configure --compatibility full"]);
    pair.copy("t --schemas").ends(0, "the deletion of version 1 of t-value is not copied");
    target.run_all(&["schema get t-value", "schema delete p-value"]);
    pair.mirror("verify t --schemas").ends(0, "soft-deleted only here: version 1 of p-value");

    target.run(&format!("schema export --to {}", url(source))).ends(0, "copied 1 version, 0 settings and 0 deletions");
    assert_eq!([source, target].map(|side| new_id(side, "new", "string")), [500_003, 1_000_003]);
}

#[test]
fn a_switch_refuses_a_wrong_url_for_the_registry() {
    let pair = with_registries();
    register_type(&pair.target, "other-value", "int");
    pair.copy("t");
    let switch = |url: String| pair.mirror(&format!("switch t --producers-are-stopped --from-registry {url}"));
    switch(url(&pair.source) + "/contexts/.x").ends(1, "Leave out /contexts/NAME");
    switch(url(&pair.target)).ends(1, "names the registry of this cluster");
    pair.becomes("t", State::Following);
}

#[test]
fn an_export_goes_on_past_a_locked_subject() {
    let [there, here] = [(); 2]
        .map(|()| format!("registry.listen=127.0.0.1:{}", chronik_kit::ports::free_port().expect("a free port")));
    let Pair { source, target } = Pair::with(&[&WITH_ACLS[..], &[there.as_str()]].concat(), &[&here]);
    source.run_all(&["acl add --principal * -o all --topic h", "acl add --principal * -o write --topic h --deny"]);
    register_type(&target, "h-value", "int");
    register_type(&target, "v-value", "long");
    let export = target.run(&format!("schema export --to {}", url(&source)));
    export.ends(1, "refuses version 1 of h-value").ends(1, "copied 1 version");
    assert_eq!(source.run("schema get v-value --json").ok().json()["id"], 2);
}

#[test]
fn verify_fails_if_records_name_a_schema_that_the_source_hides() {
    let [source, target] = [(); 2]
        .map(|()| format!("registry.listen=127.0.0.1:{}", chronik_kit::ports::free_port().expect("a free port")));
    let pair = with_topic(&[&WITH_ACLS[..], &[source.as_str()]].concat(), &[&target]);
    assert_eq!(new_id(&pair.source, "com.example.Order", "int"), 1);
    // The second record only looks as if it named a schema.
    pair.source.produce("t", "\0\0\0\0\u{1}\u{2}\n\0\0\0\0\u{7}x\n").ok();
    let rule = "--principal bob -o describe --topic com.example.Order";
    pair.source.run(&format!("acl add {rule}")).ok();
    pair.copy("t --schemas");
    pair.mirror("verify t --schemas").ends(3, "neither copied nor compared: 1 in topic t. ");

    pair.source.run(&format!("acl remove {rule}")).ok();
    pair.copy("t --schemas");
    pair.mirror("verify t --schemas").ok();
}
