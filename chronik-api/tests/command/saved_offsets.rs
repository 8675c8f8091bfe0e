//! Tests that saving and setting the offsets of a group change nothing else.

use crate::broker::{Running, start};
use crate::command_line::chronik;
use crate::executable::{Ran, run};
use chronik_api::config::Principals;
use chronik_core::security::Principal;
use std::fs::{self, File};
use std::path::Path;

fn command(broker: &Running, line: &str) -> Ran {
    run(Path::new("."), &[], &format!("{line} --timeout 1m --bootstrap {}", broker.address))
}

#[tokio::test(flavor = "multi_thread")]
async fn no_offset_is_set_if_the_user_may_not_read_one_of_the_topics() {
    let broker = start(|config| {
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal { kind: "User".into(), name: "admin".into() }]);
        config.authorization.allow_everyone_if_no_acl_found = true;
    })
    .await;
    command(&broker, "topic create a b").ok();
    command(&broker, "acl add --principal ANONYMOUS --operation describe --topic b").ok();
    let reset = "group reset-offsets g -t a -t b --to-start";
    let plan = command(&broker, &format!("{reset} --dry-run")).ok();
    assert!(plan.err.contains("warning: this user may not read topic b, so the reset would be refused"), "{plan:?}");
    assert!(plan.out.lines().any(|line| line.starts_with("b ")), "{plan:?}");
    command(&broker, reset).fails_with("may not read topic b");
    command(&broker, "group export-offsets g").fails_with("GROUP_ID_NOT_FOUND");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_to_which_standard_output_is_redirected_is_not_replaced() {
    let broker = start(|_| {}).await;
    let home = tempfile::tempdir().expect("a directory");
    let path = home.path().join("log");
    fs::write(&path, "earlier\n").expect("written");
    command(&broker, "topic create a").ok();
    command(&broker, "group reset-offsets g -t a --to-start").ok();
    let address = broker.address.to_string();
    let mut export =
        chronik(home.path(), &["group", "export-offsets", "g", "-f", "/dev/stdout", "--bootstrap", &address]);
    export.stdout(File::options().append(true).open(&path).expect("it exists"));
    assert!(export.status().expect("it runs").success());
    assert_eq!(fs::read_to_string(&path).expect("text"), "earlier\na,0,0\n");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_description_of_another_group_is_used_with_a_warning() {
    let broker = start(|_| {}).await;
    let home = tempfile::tempdir().expect("a directory");
    let path = home.path().join("described");
    command(&broker, "topic create a").ok();
    command(&broker, "group reset-offsets old -t a --to-start").ok();
    fs::write(&path, command(&broker, "group describe old").ok().out).expect("written");
    let reset = |group| command(&broker, &format!("group reset-offsets {group} --to-file {}", path.display())).ok().err;
    assert!(!reset("old").contains("warning"));
    assert!(reset("new").contains("has the offsets of group old, not of group new"));
    assert_eq!(command(&broker, "group export-offsets new").ok().out, "a,0,0\n");
    broker.stop().await;
}
