//! The differences that `verify`, `status` and the plans name.

use super::extras::with_topic;
use super::*;

const SWITCH: &str = "switch t --producers-are-stopped";
const PLAN: &str = "switch t --producers-are-stopped --dry-run";

/// Runs the commands in a message that remove rules, in their order.
fn remove_rules(side: &Side, ran: &Ran) {
    let commands =
        ran.err.split('`').filter_map(|it| it.strip_prefix("chronik ")).filter(|it| it.starts_with("acl remove"));
    for (at, command) in commands.enumerate() {
        assert_eq!(command.contains("--deny"), at == 0, "{ran:?}");
        side.run(&command.replace('\'', "")).ok();
    }
}

#[test]
fn all_commands_name_records_that_the_source_has_restored() {
    let pair = with_topic(&[], &[]);
    let starts_at = |start| {
        until("the source's start moves", || {
            let mut client = pair.source.client();
            client
                .topic("t", false)
                .and_then(|it| client.offsets(&it, chronik_client::EARLIEST))
                .ok()
                .filter(|it| it[&0] == start)
        })
    };
    pair.copy("t");
    pair.source.run("topic configure t retention.ms=1").ok();
    starts_at(5);
    pair.copy("t");
    pair.source.run("topic restore t").ok();
    starts_at(0);
    pair.target.run("topic restore t").ends(0, "restored only the former retention").ends(0, "records at the source");
    let named = "starts at offset 5 here, and at 0 there";
    until("the report is stored", || {
        pair.mirror("run t --once").ends(1, named);
        pair.target.run("mirror status").out.contains(named).then_some(())
    });
    pair.mirror("verify").ends(3, named);
    pair.mirror("status").ends(0, named);
    let plan = pair.target.run("mirror failover t --dry-run").ends(0, named);
    assert!(!plan.err.contains("topic delete"), "{plan:?}");
    pair.mirror(SWITCH).ends(1, named);
    pair.mirror(&format!("{PLAN} --allow-missing-records")).ends(0, named);
    pair.target.run("topic delete t").ok();
    pair.copy("t");
    assert_eq!(pair.mirror("verify --json").ok().json()[0]["equal"], 5);

    pair.target.run("mirror failover t").ok();
    [&pair.source, &pair.target].iter().for_each(|side| drop(side.produce("t", "later\n").ok()));
    pair.mirror("verify").ends(3, "offset 5: the source has further records");
}

#[test]
fn the_plan_of_a_switch_names_groups_that_would_skip_records_and_limits_of_brokers() {
    let pair = Pair::with(&["transactions.max_timeout_ms=3600000"], &[]);
    pair.source.produce("t --timestamp 9d", "a\nb\nc\n").ok();
    pair.source.produce("t", "d\ne\n").ok();
    for (group, offset) in [("slow", 1), ("fast", 3), ("tried", 3), ("deleted", 3)] {
        pair.source.commit(group, offset, "");
    }
    pair.copy("t");
    pair.target.commit("tried", 5, "");
    let plan = pair
        .mirror(PLAN)
        .ends(0, "Group slow has not read the offsets from 1 up to about 3")
        .ends(0, "Group tried has offset 5");
    assert!(!plan.err.contains("fast"), "{plan:?}");
    plan.ends(0, "set transactions.max_timeout_ms");
    pair.target.run("topic configure t retention.bytes=1").ok();
    pair.target.run("mirror failover t --dry-run").ends(0, "Group fast has not read");

    pair.source.run("group delete deleted").ok();
    pair.mirror(SWITCH).ends(1, "Group deleted has an offset");
    pair.mirror(&format!("{PLAN} --ignore-group deleted")).ok();
    pair.source.run("group delete tried").ok();
    pair.copy("t");
    assert_eq!(["deleted", "tried"].map(|group| pair.target.offset(group)), [None, Some(5)]);
    pair.mirror(PLAN).ok();
}

#[test]
fn a_group_that_the_user_may_not_read_refuses_the_plan() {
    let pair = with_topic(&WITH_ACLS, &[]);
    pair.source.commit("secret", 1, "");
    pair.copy("t");
    pair.source.run("acl add --principal other -o all --group secret").ok();
    pair.mirror(PLAN).ends(1, "--ignore-group");
    pair.mirror(&format!("{SWITCH} --ignore-group secret")).ok();
}

#[test]
fn a_return_that_would_delete_records_needs_an_option() {
    let pair = with_topic(&[], &[]);
    pair.copy("t");
    pair.mirror(SWITCH).ok();
    pair.target.run("topic configure t retention.ms=365d").ok();
    for line in ["return t", "return t --prepare"] {
        pair.mirror(line).ends(1, "retention.ms is 604800000 there");
    }
    pair.source.run("topic configure t retention.ms=365d cleanup.policy=compact,delete").ok();
    pair.mirror("return t").ends(1, "min.compaction.lag.ms is 0 there");
    pair.source.run_all(&["topic configure t cleanup.policy=delete", "topic delete-records t --before-offset 2"]);
    pair.mirror("return t").ends(1, "has deleted the offsets from 0 up to 2");
    pair.becomes("t", State::Switched);
    pair.mirror("return t --allow-shorter-retention").ok();
}

#[test]
fn a_return_keeps_progress_made_at_the_source() {
    let pair = with_topic(&[], &[]);
    let groups = [("nightly", ""), ("stateful", "state"), ("reset", "")];
    groups.iter().for_each(|(group, metadata)| pair.source.commit(group, 2, metadata));
    pair.copy("t");
    pair.mirror(SWITCH).ok();
    groups[..2].iter().for_each(|(group, metadata)| pair.source.commit(group, 5, metadata));
    pair.target.commit("reset", 0, "");
    pair.mirror("return t").ends(1, "sets group stateful back from offset 5 to 2");
    pair.target.run("group delete stateful").ok();
    pair.mirror("return t").ends(0, "sets group reset back").ends(0, "delete-offsets stateful --topic t -b");
    assert_eq!(groups.map(|(group, _)| pair.source.offset(group)), [5, 5, 0].map(Some));
}

#[test]
fn the_plans_of_a_return_and_of_finish_name_what_may_be_lost() {
    let pair = Pair::start();
    pair.source.run("topic create t --partitions 1").ok();
    pair.source.commit("slow", 0, "");
    pair.copy("t");
    pair.mirror(SWITCH).ok();
    pair.target.produce("t --timestamp 9d", "a\nb\n").ok();
    pair.mirror("return t --dry-run").ends(0, "Group slow has not read the offsets from 0 up to about 2");
    pair.target.run("mirror finish t").ends(0, "No copier watches the source of topic t");
}

#[test]
fn what_the_copy_lacks_is_named() {
    let pair = with_topic(&[], &[]);
    pair.copy("t");
    pair.source.run(&format!("mirror run t --once --from {}", pair.target.address)).ends(1, "the original is here");
    pair.mirror("run nope* --once").ends(1, "no topic was copied for nope*");
    pair.source.run_all(&["topic create t2", "topic add-partitions t --total 3"]);
    pair.mirror("verify t*").ends(0, "not compared: topic t2");
    pair.mirror("status").ends(0, "3 partitions at the source, and 1 here");
    pair.target.commit("early", 10, "");
    pair.target.run("mirror failover t").ends(0, "Group early has offset 10 of t partition 0, but the copy ends at 5");
}

#[test]
fn old_offset_tags_are_recognised_and_replaced() {
    let pair = with_topic(&[], &[]);
    let tagged = |offset| Some((offset, -1, format!("chronik/mirror/00000000000000000000{offset}")));
    pair.copy("t");
    pair.source.commit("reset", 1, "");
    pair.target.commit("reset", 3, "chronik.mirror=3");
    until("the reset is followed", || {
        pair.copy("t");
        (pair.target.committed("reset") == tagged(1)).then_some(())
    });
    pair.target.commit("left", 3, "chronik.mirror=3");
    pair.target.run("mirror failover t").ok();
    assert_eq!(pair.target.committed("left"), tagged(3));
}

#[test]
fn locks_that_stay_are_named_with_the_commands_that_remove_them() {
    let pair = with_topic(&[WITH_ACLS[0], WITH_ACLS[1], SUPER_USER[1]], &[]);
    pair.copy("t");
    pair.mirror("switch t").ok();
    let named = format!("-o write --deny -b {}`, and then", pair.source.address);
    pair.target.run("mirror finish t").ends(0, &named);
    pair.target.run("topic delete t --dry-run").ends(0, &named);

    let back = Pair { source: pair.target, target: pair.source };
    back.target.run("topic delete t").ok();
    back.copy("t");
    back.target.run("mirror failover t --dry-run").ends(0, "This cluster denies everyone");
    remove_rules(&back.target, &back.mirror(SWITCH).ends(1, "This cluster denies everyone"));
    assert_eq!(back.target.acls(), [""; 0]);
    back.mirror(SWITCH).ok();
}

#[test]
fn a_lock_that_the_metadata_lacks_refuses_a_return() {
    let pair = with_topic(&SUPER_USER, &[]);
    pair.copy("t");
    pair.source.run("acl add --principal * -o write --topic t --deny").ok();
    for line in ["switch t", "switch t --one-way", SWITCH] {
        pair.mirror(line).ends(1, "the lock of another mirror");
    }
    pair.mirror("switch t --allow-locked-source").ok();
    remove_rules(&pair.target, &pair.mirror("return t").ends(1, "no return removes that rule"));
    pair.mirror("return t").ends(0, "Start all clients");
}

#[test]
fn a_switch_is_refused_while_the_source_follows_a_third_cluster() {
    let first = with_topic(&[], &[]);
    first.copy("t");
    let second = Pair { source: first.target, target: Side::start(&[]) };
    second.copy("t");
    second.mirror(&format!("{SWITCH} --one-way")).ends(1, "is itself a mirror");
    second.source.run("mirror failover t").ok();
    second.mirror(PLAN).ok();
}

#[test]
fn a_return_is_refused_while_a_third_cluster_has_locked_the_topic() {
    let pair = with_topic(&[], &SUPER_USER);
    pair.copy("t");
    pair.mirror(SWITCH).ok();
    pair.target.run("acl add --principal * -o write --topic t --deny").ok();
    pair.mirror("return t").ends(1, "must return first");
}

#[test]
fn the_lock_of_another_mirror_is_named() {
    let pair = with_topic(&WITH_ACLS, &[]);
    pair.copy("t");
    pair.source.run_all(&["acl add --principal * -o all --topic t", "acl add --principal * -o write --topic t --deny"]);
    let refused = pair.mirror("switch t --dry-run").ends(1, "the lock of another mirror").ends(1, "chronik acl remove");
    assert!(!refused.err.contains("--one-way"), "{refused:?}");
}

#[test]
fn a_retention_that_cannot_be_copied_refuses_the_switch() {
    let store = tempfile::tempdir().expect("a directory");
    let pair = with_topic(&[], &[&format!("remote.url=file://{}", store.path().display())]);
    pair.copy("t");
    pair.target.run("topic configure t remote.storage.enable=true").ok();
    pair.source.run("topic configure t cleanup.policy=compact").ok();
    for line in ["run t --once", PLAN, SWITCH] {
        pair.mirror(line).ends(1, "cannot get the retention of the source");
    }
    pair.becomes("t", State::Following);
}
