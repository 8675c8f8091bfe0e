//! What persons see of the samples that all share.

use super::{ADMIN, Site, Visitor, WAIT};
use chronik_client::{Role, check};
use chronik_e2e::client::is_missing;
use chronik_kit::http::Request;
use chronik_proto_kafka::api::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, Subtopology, TopicInfo, Topology,
};
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::{Value, json};
use std::time::Duration;

fn admin(site: &Site, command: &str) {
    site.admin(&Vec::from_iter(command.split(' ')));
}

/// Each of these users may read the topics and groups whose names begin with theirs.
fn add_teams(site: &Site, users: &[(&str, usize)]) {
    for (user, records) in users {
        site.add_user(user);
        admin(site, &format!("acl add --principal {user} --consumer --prefixed --topic {user}- --group {user}-"));
        admin(site, &format!("topic create {user}-orders {user}-old"));
        admin(site, &format!("topic delete {user}-old"));
        assert!(site.command(ADMIN, &["produce", &format!("{user}-orders")], &"{\"id\":1}\n".repeat(*records)).ok);
        admin(site, &format!("group reset-offsets {user}-billing --topic {user}-orders --to-start"));
    }
}

fn names<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    list.as_array().expect("a list").iter().map(|it| it[field].as_str().expect("a name")).collect()
}

/// A member of a group, once it has a partition of each topic.
fn join(site: &Site, group: &str, protocol: &str, topics: &[&str]) -> BaseConsumer {
    let mut config = site.kafka(ADMIN);
    config.set("group.id", group).set("group.protocol", protocol).set("enable.auto.commit", "false");
    let member: BaseConsumer = config.create().expect("a consumer");
    member.subscribe(topics).expect("subscribed");
    WAIT.until("the member has its partitions", || {
        member.poll(Duration::from_millis(20));
        member.assignment().is_ok_and(|assigned| assigned.count() == topics.len())
    });
    member
}

fn wait_for_members(visitor: &Visitor, group: &str) {
    WAIT.until("the samples have the members", || {
        visitor.get(&format!("group?name={group}")).body.contains(r#""partitions":["anna-orders-0","#)
    });
}

#[test]
fn two_users_who_poll_together_never_get_each_others_names() {
    let site = Site::start(&[]);
    add_teams(&site, &[("anna", 2), ("boris", 5)]);
    // Groups also read the other's topic: with offsets, and with members of both protocols.
    admin(&site, "group reset-offsets anna-billing --topic boris-orders --to-start");
    admin(&site, "group reset-offsets boris-billing --topic anna-orders --to-start");
    let _members =
        ["classic", "consumer"].map(|it| join(&site, &format!("anna-{it}"), it, &["anna-orders", "boris-orders"]));
    // The status has more fields, so one of the two may see it.
    admin(&site, "acl add --principal boris --operation alter --cluster");
    admin(&site, "acl add --principal boris --operation describe --cluster --deny");
    let [all, anna, boris] = [ADMIN, "anna", "boris"].map(|user| site.log_in(user));
    wait_for_members(&all, "anna-classic");
    WAIT.until("the samples have all groups", || all.get("group?name=anna-consumer").body.contains("boris-orders-0"));

    let groups =
        ["anna-billing", "anna-classic", "anna-consumer", "boris-billing"].map(|it| format!("group?name={it}"));
    let others = ["state", "topic?name=anna-orders", "topic?name=boris-orders"].map(String::from);
    let addresses = [&groups[..], &others].concat();
    std::thread::scope(|threads| {
        for (visitor, own, other) in [(&anna, "anna-", "boris"), (&boris, "boris-", "anna"), (&all, "", "")] {
            let addresses = &addresses;
            threads.spawn(move || {
                for address in addresses.iter().cycle().take(5 * addresses.len()) {
                    let answer = visitor.get(address);
                    if other.is_empty() || !address.contains(other) {
                        assert!(answer.status == 200 && answer.body.contains(own), "{address}: {answer}");
                        assert!(other.is_empty() || !answer.body.contains(other), "{address}: {answer}");
                    } else {
                        // It is refused like a name that does not exist.
                        let missing = visitor.get(&address.replace(other, "nobody"));
                        assert_eq!((answer.status, answer.body), (404, missing.body.replace("nobody", other)));
                    }
                }
            });
        }
    });

    for address in
        ["topic?name=?-orders", "group?name=?-billing", "records?name=?-orders", "download?offsets=0&name=?-orders"]
    {
        let ask = |team: &str| {
            let answer = anna.get(&address.replace("=?", &format!("={team}")));
            (answer.status, answer.body.replace(team, "?"))
        };
        assert_eq!(ask("boris"), ask("anna-missing"), "a forbidden name, and an allowed one that does not exist");
    }

    let state = anna.data("state");
    assert_eq!(
        (names(&state["topics"], "topic"), names(&state["deleted"], "topic")),
        (vec!["anna-orders"], vec!["anna-old"])
    );
    let counts =
        ["/topics_count", "/partitions", "/internal/topics", "/deleted_count", "/groups_count", "/groups/2/lag"];
    assert_eq!(counts.map(|at| state.pointer(at).and_then(Value::as_i64)), [1, 1, 0, 1, 3, 2].map(Some));
    // A new field needs a decision about its right.
    let fields = Vec::from_iter(state.as_object().expect("an object").keys().map(String::as_str)).join(" ");
    let expected = "changes changes_need_development cluster_id deleted deleted_count deleted_topics_count groups groups_count \
                    history_since in_sync_known internal node nodes not_in_sync not_in_sync_count now partitions person \
                    problems stored topics topics_count version writes";
    let sorted = |text: &str| std::collections::BTreeSet::from_iter(text.split(' ').map(str::to_owned));
    assert_eq!(sorted(&fields), sorted(expected));
    assert_eq!((&state["stored"]["bytes"], &state["topics"][0]["bytes"]), (&Value::Null, &Value::Null));
    let of_all = all.data("state");
    let billing = of_all["groups"].as_array().expect("a list").iter().find(|group| group["group"] == "anna-billing");
    assert_eq!((of_all["topics"][0]["bytes"].is_i64(), &billing.expect("the group")["lag"]), (true, &json!(7)));
    let person = ["name", "rights", "creates_topics"].map(|field| &state["person"][field]);
    assert_eq!(json!(person), json!(["User:anna", [], false]));
    assert_eq!(anna.data("topic?name=anna-orders")["rights"], json!(["Read", "Describe"]));
    assert_eq!(boris.data("state")["person"]["rights"], json!(["Alter"]));

    let (part, whole) = (anna.data("group?name=anna-billing"), all.data("group?name=anna-billing"));
    assert_eq!((&part["lag"], &part["history"], &part["is_partial"]), (&json!(2), &json!([]), &json!(true)));
    assert_eq!((&whole["lag"], &whole["is_partial"]), (&json!(7), &Value::Null));
    assert_eq!(anna.data("group?name=anna-classic")["members"][0]["partitions"], json!(["anna-orders-0"]));
    assert!(!site.command("anna", &["group", "describe", "anna-consumer"], "").ok);
    assert_eq!(anna.data("group?name=anna-consumer")["members"], Value::Null);
}

#[test]
fn members_need_the_right_on_topics_that_are_not_assigned_too() {
    let site = Site::start(&[]);
    add_teams(&site, &[("anna", 1)]);
    let mut client = site.client(ADMIN);
    for (group, changelog) in [("anna-open", "anna-changelog"), ("anna-closed", "secret-changelog")] {
        let part = Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec!["anna-orders".into()],
            state_changelog_topics: vec![TopicInfo { name: changelog.into(), ..Default::default() }],
            ..Default::default()
        };
        let request = StreamsGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: "the-member".into(),
            process_id: Some("the-process".into()),
            rebalance_timeout_ms: 60_000,
            topology: Some(Topology { epoch: 0, subtopologies: vec![part] }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        };
        let joined = client
            .call(Role::Group(group), &request, |it| check(it.error_code, it.error_message.as_ref(), String::new));
        joined.expect("the member has joined");
    }
    let anna = site.log_in("anna");
    for (group, is_shown) in [("anna-open", true), ("anna-closed", false)] {
        let address = format!("group?name={group}");
        WAIT.until("the samples have the group", || anna.get(&address).status == 200);
        let by_command = site.command("anna", &["group", "describe", group], "").stdout.contains("the-member");
        assert_eq!((anna.get(&address).body.contains("the-member"), by_command), (is_shown, is_shown), "{group}");
    }
}

#[test]
fn polling_leaves_no_audit_event_and_the_admin_endpoint_tells_no_rights() {
    let site = Site::start(&[]);
    add_teams(&site, &[("anna", 1), ("boris", 1)]);
    let anna = site.log_in("anna");
    WAIT.until("the samples have the group", || anna.get("group?name=anna-billing").status == 200);
    let topics = ["topic?name=anna-orders", "topic?name=boris-orders"];
    let groups = ["group?name=anna-billing", "group?name=boris-billing"];
    let polled = [&["state", "clients", "subjects"][..], &topics, &groups].concat();
    let all = site.log_in(ADMIN);
    for address in polled {
        anna.get(address);
        assert_eq!(all.get(address).status, 200, "{address}");
    }
    // Events are written in order, and this is the last.
    admin(&site, "topic create the-end");
    WAIT.until("the last event is written", || site.audit().iter().any(|it| it.to_string().contains("the-end")));
    let events = site.audit().into_iter().filter(|event| event["listener"] == "console");
    let events = Vec::from_iter(events.filter(|event| !event["api"].to_string().contains("Http")));
    assert!(events.is_empty(), "{events:?}");
    assert!(!site.log(1).contains("User:anna"), "{}", site.log(1));

    let key = site.key(1);
    let get = |what: &str| {
        let request = Request::get(&format!("/page/{what}")).headers(&format!("x-chronik-key: {key}"));
        request.send(site.admin_endpoint(1)).expect("it answers")
    };
    assert_eq!(["acls", "users", "quotas"].map(|what| get(what).status), [404; 3]);
    for address in ["state", "topic?name=boris-orders", "group?name=boris-billing"] {
        let body = get(address).body;
        assert!(
            body.contains("boris-orders") && !body.contains("\"rights\"") && !body.contains("\"person\""),
            "{body}"
        );
    }
}

#[test]
fn a_removed_acl_applies_on_every_node_and_problems_name_no_hidden_topic() {
    let mut site = Site::cluster(&[]);
    add_teams(&site, &[("anna", 1)]);
    admin(&site, "topic create secret --replication-factor 3");
    let anna = site.log_in("anna");
    let addresses = ["topic?name=anna-orders", "group?name=anna-billing", "records?name=anna-orders"];
    let statuses = |node| addresses.map(|address| anna.at(node).get(address).status);
    WAIT.until("all nodes show the topic and the group", || (1..=3).all(|node| statuses(node) == [200; 3]));
    admin(&site, "acl remove --principal anna");
    for node in 1..=3 {
        assert_eq!(statuses(node), [404; 3], "node {node}");
        assert!(!anna.at(node).get("state").body.contains("anna-"), "node {node}");
    }

    admin(&site, "acl add --principal anna --operation alter --cluster");
    let all = site.log_in(ADMIN);
    site.nodes().terminate(3);
    WAIT.until("the topic lacks a replica", || all.data("state")["not_in_sync"].to_string().contains("secret"));
    let state = anna.data("state");
    assert!(!state.to_string().contains("secret"), "{state}");
    assert_eq!(state["not_in_sync"][0]["topic"], "(hidden)");
    assert!(names(&state["problems"], "what").iter().all(|what| what.starts_with("The cluster has the problem")));
    assert_ne!(state["problems"], json!([]));
}

#[test]
#[ignore = "run by tests/run"]
fn charts_and_queues_count_only_visible_topics() {
    let site = Site::start(&[]);
    add_teams(&site, &[("anna", 2), ("boris", 5)]);
    admin(&site, "group reset-offsets anna-queue --share --topic anna-orders --topic boris-orders --to-start");
    admin(&site, "consume anna-orders boris-orders --share-group anna-queue --max-messages 7");
    let [all, anna] = [ADMIN, "anna"].map(|user| site.log_in(user));
    let accepted = |visitor: &Visitor| {
        let state = visitor.data("state");
        let queue = state["groups"].as_array()?.iter().find(|it| it["group"] == "anna-queue")?;
        queue["share"]["records"]["accepted"].as_i64()
    };
    WAIT.until("all records are accepted", || accepted(&all) == Some(7));
    assert_eq!(accepted(&anna), Some(2));
    assert_eq!(anna.data("group?name=anna-queue")["share"]["records"]["accepted"], 2);

    admin(&site, "group reset-offsets anna-billing --topic boris-orders --to-start");
    let lags = |visitor: &Visitor| {
        let group = visitor.data("group?name=anna-billing");
        Vec::from_iter(group["history"].as_array().expect("a list").iter().filter_map(|point| point[1].as_i64()))
    };
    WAIT.pause_ms(200).until("the chart counts both topics", || lags(&all).contains(&7));
    admin(&site, "group delete-offsets anna-billing --topic boris-orders");
    WAIT.pause_ms(200).until("the chart begins again", || {
        let (state, own) = (anna.data("state"), lags(&anna));
        let row = state["groups"].as_array().expect("a list").iter().find(|it| it["group"] == "anna-billing");
        assert!(!own.contains(&7) && !row.expect("it is listed")["history"].to_string().contains('7'), "{state}");
        own == [2]
    });

    let last_rate = |state: &Value| state["writes"]["history"].as_array()?.last()?[1].as_f64();
    let writes_are_hidden = || {
        assert!(site.command(ADMIN, &["produce", "boris-orders"], "more").ok);
        let (whole, part) = (all.data("state"), anna.data("state"));
        let is_written = last_rate(&whole) > Some(0.0) && whole["writes"]["records_per_second"].as_f64() > Some(0.0);
        is_written && last_rate(&part) == Some(0.0) && part["writes"]["records_per_second"] == 0.0
    };
    WAIT.pause_ms(500).until("only the super user sees the writes to the other topic", writes_are_hidden);
}

#[test]
#[ignore = "run by tests/run"]
fn persons_with_few_rights_get_useful_views() {
    if is_missing("browser") {
        return;
    }
    let site = Site::start(&[]);
    add_teams(&site, &[("shop", 1_240), ("bank", 5)]);
    site.add_user("newcomer");
    admin(&site, "topic create shop-payments shop-returns --partitions 6");
    admin(&site, "group reset-offsets shop-reports --topic shop-orders --topic bank-orders --to-start");
    site.browse("browser_views.js", "rights");
}
