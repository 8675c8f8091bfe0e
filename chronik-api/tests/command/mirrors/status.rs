//! `chronik mirror status`, and the same report in `/cluster`, on the page and in the metrics.

use super::*;
use chronik_core::ids::Offset;
use chronik_core::metadata::mirror::{Ends, MirrorChange, Seen};
use chronik_kit::http::Request;
use serde_json::json;

/// Reports these ends of the source and of the copy for topic `t`, until they are stored.
fn report(target: &Side, (source, copied): (i64, i64), groups: &[&str]) {
    let ends = vec![Ends { source: Offset(source), copied: Offset(copied), caught_up: None }];
    let groups_on_both_sides = Vec::from_iter(groups.iter().map(ToString::to_string));
    until("the report is stored", || {
        let topic = target.mirrored("t").expect("it is mirrored");
        let (version, groups_on_both_sides) = (topic.mirror.version, groups_on_both_sides.clone());
        let seen = Seen { version, ends: ends.clone(), groups_on_both_sides, ..Seen::default() };
        target.client().report_mirrors(vec![(topic.id, seen)]).expect("reported");
        topic.seen.filter(|it| (it.ends[0].source.0, it.ends[0].copied.0) == (source, copied))
    });
}

#[test]
fn the_last_report_survives_a_restart_and_is_shown_everywhere() {
    let admin = SocketAddr::from(([127, 0, 0, 1], chronik_kit::ports::free_port().expect("a free port")));
    let mut pair = Pair::with(&[], &["admin.enabled=true", &format!("admin.listen={admin}")]);
    pair.target.run("mirror status").ends(0, "No topic is mirrored");
    pair.source.produce("t", "a\nb\nc\n").ok();
    pair.copy("t");
    pair.target.run("mirror status u*").ends(1, "has no mirrored topic u*");
    report(&pair.target, (10, 3), &["billing"]);
    pair.target.restart();

    let shown = pair.target.run("mirror status --json").ok().json();
    let topic = &shown["topics"][0];
    assert_eq!(
        json!([topic["state"], topic["lag"], topic["partitions"][0]["source_end"]]),
        json!(["following", 7, 10])
    );
    assert_eq!(topic["source"], pair.source.address.to_string());
    assert_eq!(shown["problems"][0]["problem"], "group_on_both_sides");
    pair.target.run("mirror status t").ends(0, "may process records twice: billing.");

    let get = |path| Request::get(path).send(admin).expect("it answers").body;
    for path in ["/cluster", "/page/state"] {
        let shown: Value = serde_json::from_str(&get(path)).expect("JSON");
        assert_eq!(json!([shown["mirrors"][0]["topic"], shown["mirrors"][0]["lag"]]), json!(["t", 7]), "{path}");
        let problems = shown["problems"].as_array().expect("problems");
        assert!(problems.iter().any(|it| it["alert"] == "ChronikMirrorGroupOnBothSides"), "{path}: {problems:?}");
    }
    let metrics = get("/metrics");
    for line in
        [r#"_state{topic="t",state="following"} 1"#, r#"_lag{topic="t"} 7"#, r#"_groups_on_both_sides{topic="t"} 1"#]
    {
        assert!(metrics.contains(&format!("\nchronik_mirror{line}\n")), "{line} is not in {metrics}");
    }
}

#[test]
fn the_status_names_unfinished_steps_and_the_cost_of_the_way_back() {
    let pair = Pair::start();
    pair.source.produce("t", "a\nb\nc\n").ok();
    pair.copy("t");
    let change = |state, reason: &str, switch_offsets| {
        let topic = pair.target.mirrored("t").expect("it is mirrored");
        let change = MirrorChange { reason: reason.into(), switch_offsets, ..topic.change_to(state) };
        pair.target.client().change_mirrors(vec![change]).expect("changed");
    };
    change(State::Stopped, "it was truncated", Vec::new());
    let shown = pair.target.run("mirror status").ends(0, "for topic t: it was truncated").ends(0, "mirror resume");
    assert_eq!(shown.out.matches("truncated").count(), 1, "{shown:?}");
    change(State::Following, "", Vec::new());
    change(State::Switching, "", Vec::new());
    pair.target.run("mirror status").ends(0, "repeat `chronik mirror switch t`");
    pair.target.run("topic delete t --dry-run").ends(1, "Complete or cancel it first");
    pair.target.run("topic delete t").ends(1, "Complete or cancel it first");

    change(State::Switched, "", vec![Offset(3)]);
    pair.target.produce("t", "d\ne\n").ok();
    report(&pair.target, (4, 5), &[]);
    let shown = pair.target.run("mirror status --json").ok().json();
    let topic = &shown["topics"][0];
    assert_eq!(json!([topic["lag"], topic["kept_offsets"], topic["written_at_source"]]), json!([null, 2, 1]));
    assert!(topic["kept_bytes"].as_u64() > Some(0), "{topic}");
    pair.target.run("mirror status").ends(0, "2 offsets, about").ends(0, "The source has got records after the switch");
    let rows = pair.target.run("mirror status --partitions").ok().out;
    let row = Vec::from_iter(rows.lines().nth(1).expect("a row").split_whitespace());
    assert_eq!(row, ["t", "0", "switched", "4", "5", "3", "2"]);
}
