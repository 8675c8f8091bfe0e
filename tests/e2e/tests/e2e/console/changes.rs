//! Changes of topics and groups. The steps in Chromium are in `clients/node/browser_changes.js`.

use super::{ADMIN, Site, Visitor, WAIT, WITH_CERTIFICATES};
use chronik_e2e::client::is_missing;
use serde_json::{Value, json};

#[track_caller]
fn is_refused(visitor: &Visitor, change: &Value, status: u16, said: &str) {
    let answer = visitor.post("change", change);
    assert!(answer.status == status && answer.body.contains(said), "{change}: {answer}");
}

fn with(mut change: Value, name: &str, value: impl Into<Value>) -> Value {
    change[name] = value.into();
    change
}

fn preview(visitor: &Visitor, change: &Value) -> Value {
    visitor.change(&with(change.clone(), "preview", true))
}

fn printed(site: &Site, words: &str) -> Value {
    let words: Vec<&str> = words.split(' ').chain(["--json"]).collect();
    serde_json::from_str(&site.admin(&words)).expect("JSON")
}

#[test]
fn each_change_has_one_event_under_the_name_of_its_person() {
    let site = Site::start(&[]);
    site.add_user("ann");
    site.admin(&["acl", "add", "--principal", "ann", "--operation", "all", "--topic", "orders"]);
    let ann = site.log_in("ann");
    let create = |topic| json!({ "change": "create_topic", "topic": topic });
    let submitted = with(create("orders"), "submission", json!([1, 2, 3, 4]));
    ann.change(&submitted);
    is_refused(&ann, &submitted, 504, "has arrived before");
    is_refused(&ann, &create("orders"), 409, "already exists");
    is_refused(&ann, &create("other"), 403, "TOPIC_AUTHORIZATION_FAILED");
    let configure = json!({ "change": "configure_topic", "topic": "orders", "set": ["segment.ms=1d"] });
    preview(&ann, &configure);
    // A request names no addresses and no files.
    is_refused(&ann, &with(configure.clone(), "bootstrap", site.bootstrap()), 400, "unknown field `bootstrap`");
    ann.change(&configure);

    let events = WAIT.until("the last change is in the audit log", || {
        let events: Vec<Value> = site.audit().into_iter().filter(|event| event["api"] == "POST /page/change").collect();
        events.iter().any(|event| event["action"] == "configure_topic").then_some(events)
    });
    let fields = ["principal", "listener", "action", "target", "outcome", "result"];
    let lines = events.iter().map(|event| fields.map(|field| event[field].as_str().unwrap_or("?")).join(" | "));
    let expected = [
        "User:ann | console | create_topic | orders | allowed | done",
        "User:ann | console | create_topic | orders | allowed | failed",
        "User:ann | console | create_topic | other | denied | failed",
        "User:ann | console | configure_topic | orders: segment.ms | allowed | done",
    ];
    assert_eq!(Vec::from_iter(lines), expected);
}

#[test]
fn what_destroys_records_needs_the_typed_name_and_the_topic_that_was_shown() {
    let site = Site::start(&[]);
    site.admin(&["topic", "create", "orders", "--config", "retention.ms=30d"]);
    let admin = site.log_in(ADMIN);
    let has_retention = || site.admin(&["topic", "describe", "orders", "--json"]).contains("2592000000");

    // The default is shorter.
    let configure = json!({ "change": "configure_topic", "topic": "orders", "reset": ["retention.ms"] });
    assert_eq!(preview(&admin, &configure)["warnings"], json!(["This deletes the records that are older than 7d."]));
    is_refused(&admin, &configure, 400, "type the name orders");
    is_refused(&admin, &with(configure.clone(), "typed_name", "Orders"), 400, "type the name orders");
    assert!(has_retention());
    admin.change(&with(configure, "typed_name", "orders"));
    assert!(!has_retention());
    let id = printed(&site, "topic list --deleted")[0]["id"].clone();
    admin.change(&json!({ "change": "restore_topic", "topic": "orders", "id": id }));
    assert!(has_retention());

    let delete = json!({ "change": "delete_topic", "topic": "orders" });
    let delete = with(delete.clone(), "id", preview(&admin, &delete)["id"].clone());
    is_refused(&admin, &delete, 400, "type the name orders");
    site.admin(&["topic", "delete", "orders"]);
    let second = printed(&site, "topic create orders --partitions 2")["id"].clone();
    is_refused(&admin, &with(delete.clone(), "typed_name", "orders"), 409, "created again");

    let restore = json!({ "change": "restore_topic", "topic": "orders", "id": delete["id"] });
    assert_eq!(preview(&admin, &restore)["replaces"], second);
    is_refused(&admin, &restore, 409, "orders");
    let restore = with(restore, "replaces", second.clone());
    is_refused(&admin, &restore, 400, "type the name orders");
    admin.change(&with(restore, "typed_name", "orders"));
    assert_eq!(printed(&site, "topic list --deleted")[0]["id"], second);
}

#[test]
fn the_pause_of_a_quota_outlasts_the_change_that_has_caused_it() {
    let site = Site::start(&[]);
    site.admin(&["quota", "set", "user=admin", "--mutations", "0.01"]);
    let admin = site.log_in(ADMIN);
    admin.change(&json!({ "change": "create_topic", "topic": "first", "partitions": 5 }));
    let second = json!({ "change": "create_topic", "topic": "second" });
    // The broker's refusal names the pause. The next change is not sent at all.
    is_refused(&admin, &second, 409, "THROTTLING_QUOTA_EXCEEDED");
    is_refused(&admin, &second, 503, "exceeded a quota");
    assert!(!site.admin(&["topic", "list"]).contains("second"));
}

#[test]
fn a_reset_applies_its_preview_unless_the_group_has_changed() {
    let site = Site::start(&[]);
    let produce = |lines| assert!(site.command(ADMIN, &["produce", "orders"], lines).ok);
    site.admin(&["topic", "create", "orders"]);
    produce("a\nb\nc\n");
    site.admin(&["group", "reset-offsets", "billing", "--topic", "orders", "--to-start"]);
    let admin = site.log_in(ADMIN);
    let planned = |to, value| {
        let plan = preview(&admin, &json!({ "change": "reset_group", "group": "billing", "to": to, "value": value }));
        json!({ "change": "reset_group", "group": "billing", "plan": plan["plan"] })
    };
    let committed = || {
        printed(&site, "group reset-offsets billing --to-end --dry-run")["partitions"][0]["committed_before"].clone()
    };

    let (to_end, outdated) = (planned("end", ""), planned("offset", "1"));
    produce("d\n");
    admin.change(&to_end);
    assert_eq!(committed(), 3, "the record after the preview is not skipped");
    is_refused(&admin, &outdated, 409, "has changed since the preview");
    assert_eq!(committed(), 3);
    for (to, value, offset) in
        [("back", "2", 1), ("forward", "1", 2), ("forward", "9", 4), ("time", "1h", 0), ("offset", "2", 2)]
    {
        admin.change(&planned(to, value));
        assert_eq!(committed(), offset, "{to} {value}");
    }
    is_refused(&admin, &json!({ "change": "reset_group", "group": "billing", "to": "end" }), 400, "needs the plan");
}

#[test]
fn a_reset_is_refused_for_a_topic_that_was_created_again() {
    let site = Site::start(&[]);
    site.admin(&["topic", "create", "orders", "other"]);
    assert!(site.command(ADMIN, &["produce", "orders"], "a\nb\n").ok);
    // The group has no offset in the topic of the reset.
    site.admin(&["group", "reset-offsets", "billing", "--topic", "other", "--to-start"]);
    let admin = site.log_in(ADMIN);
    let reset = json!({ "change": "reset_group", "group": "billing", "topics": ["orders"], "to": "end" });
    let planned = || with(reset.clone(), "plan", preview(&admin, &reset)["plan"].clone());
    let outdated = planned();
    site.admin(&["topic", "delete", "orders"]);
    site.admin(&["topic", "create", "orders"]);
    is_refused(&admin, &outdated, 409, "created again");
    assert_eq!(preview(&admin, &reset)["partitions"][0]["before"], Value::Null);
    admin.change(&planned());
}

#[test]
fn the_deletion_of_the_audit_topic_has_a_warning() {
    let site = Site::start(&["audit.file=", "audit.topic=audit"]);
    site.admin(&["topic", "create", "orders"]);
    let admin = site.log_in(ADMIN);
    let warns = |topic| {
        let answer = admin.post("change", &json!({ "change": "delete_topic", "topic": topic, "preview": true }));
        (answer.status == 200).then(|| answer.body.contains("is the audit log"))
    };
    assert!(WAIT.until("the audit topic exists", || warns("audit")));
    assert_eq!(warns("orders"), Some(false));
}

#[test]
#[ignore = "run by tests/run"]
fn changes_work_on_every_node_and_claim_nothing_without_a_majority() {
    let mut site = Site::cluster(&[]);
    let admin = site.log_in(ADMIN);
    for node in 1..=3 {
        let (visitor, topic) = (admin.at(node), format!("of-{node}"));
        let create = json!({ "change": "create_topic", "topic": topic, "partitions": 3, "replicas": 3 });
        assert_eq!(visitor.change(&create), json!({ "done": format!("Topic {topic} was created.") }));
        assert_eq!(visitor.data(&format!("topic?name={topic}"))["summary"]["replicas"], 3);
        visitor.change(&json!({ "change": "add_partitions", "topic": topic, "total": 4 }));
        visitor.change(&json!({ "change": "configure_topic", "topic": topic, "set": ["retention.ms=30d"] }));
        site.admin(&["group", "reset-offsets", "billing", "--topic", &topic, "--to-start"]);
        let reset = json!({ "change": "reset_group", "group": "billing", "topics": [topic], "to": "end" });
        visitor.change(&with(reset.clone(), "plan", preview(&visitor, &reset)["plan"].clone()));
        let id = preview(&visitor, &json!({ "change": "delete_topic", "topic": topic }))["id"].clone();
        visitor.change(&json!({ "change": "delete_topic", "topic": topic, "id": id, "typed_name": topic }));
        visitor.change(&json!({ "change": "restore_topic", "topic": topic, "id": id }));
        assert_eq!(visitor.data(&format!("topic?name={topic}"))["summary"]["partitions"], 4);
    }

    let nodes = admin.data("state")["nodes"].clone();
    let controller = (1..=3).find(|node| nodes[node - 1]["controller"] == true).expect("a controller");
    let others = || (1..=3).filter(|node| *node != controller);
    others().for_each(|node| site.nodes().pause(node));
    let answer =
        admin.at(controller).post("change", &json!({ "change": "create_topic", "topic": "late", "replicas": 1 }));
    others().for_each(|node| site.nodes().resume(node));
    WAIT.until("the cluster has a controller", || {
        site.command(ADMIN, &["topic", "create", "later", "--if-not-exists"], "").ok.then_some(())
    });
    // The controller may have resigned before the request was sent. Only then is the result known.
    match answer.status {
        503 => assert!(!site.admin(&["topic", "list"]).split_whitespace().any(|word| word == "late"), "{answer}"),
        _ => assert!(answer.status == 504 && answer.body.contains("result is not known"), "{answer}"),
    }
}

fn browse(scenario: &str, settings: &[&str]) {
    if is_missing("browser") {
        return;
    }
    let site = Site::start(settings);
    site.browse("browser_changes.js", scenario);
}

#[test]
#[ignore = "run by tests/run"]
fn topics_are_created_configured_deleted_and_restored_in_the_browser() {
    browse("topics", &[]);
}

#[test]
#[ignore = "run by tests/run"]
fn offsets_are_reset_after_a_preview_in_the_browser() {
    browse("offsets", &[]);
}

#[test]
#[ignore = "run by tests/run"]
fn a_typed_name_does_not_confirm_the_deletion_of_a_later_topic() {
    browse("recreated", &[]);
}

#[test]
#[ignore = "run by tests/run"]
fn an_edited_quota_keeps_the_limits_that_others_have_changed() {
    browse("quotas", &[]);
}

#[test]
#[ignore = "run by tests/run"]
fn a_disabled_button_names_the_missing_right() {
    browse("rights", &[]);
}

#[test]
#[ignore = "run by tests/run"]
fn shown_commands_pass_hostile_words_through_bash_and_log_in_over_tls() {
    browse("commands", &WITH_CERTIFICATES);
}
