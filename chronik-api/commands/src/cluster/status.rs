//! `chronik cluster status`: the cluster's status as one node sees it, from its admin port.

use super::admin::AdminArgs;
use crate::output::{Failure, Table, print_json, printable};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};

/// The maximum number of partitions in the table. The JSON output contains all.
const SHOWN_MAX: usize = 50;

pub(super) fn run(args: &AdminArgs) -> Result<(), Failure> {
    let status = args.endpoint().get("/cluster")?;
    let mut out = io::stdout().lock();
    if args.json {
        return Ok(print_json(&mut out, &status)?);
    }
    Ok(show(&status, &mut out)?)
}

fn show(status: &Value, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "cluster {}, as node {} sees it\n", text(&status["cluster_id"]), text(&status["node"]))?;
    if status["alone"] == true {
        writeln!(out, "It is alone: there is no other node.")?;
        return show_problems(status, out);
    }
    let list = |key: &str| status[key].as_array().cloned().unwrap_or_default();
    let quorum = &status["quorum"];
    let trouble = quorum["trouble"].as_str();
    if let Some(trouble) = trouble {
        let seconds = quorum["without_controller_ms"].as_u64().unwrap_or(0) / 1_000;
        writeln!(out, "{}\nThis node has heard no controller for {seconds} s.\n", printable(trouble))?;
    }
    let mut nodes = Table::new(&["NODE", "STATE", "RAFT", "#LAG", "RACK", "TRANSPORTS", "ROUND TRIPS", "TROUBLE"]);
    let peers = |key: &str, node: &Value| list(key).into_iter().find(|peer| peer["node"] == *node);
    for node in list("nodes") {
        let id = &node["node"];
        let state = match (&node["fenced"], &node["stopping"]) {
            // Without a controller, this node's information is outdated.
            _ if trouble.is_some() => "not known",
            (Value::Bool(true), _) => "fenced",
            (_, Value::Bool(true)) => "stopping",
            _ if node["drained"] == true => "drains",
            // Other nodes lead its partitions if they can.
            _ if node["obstacles"].as_array().is_some_and(|obstacles| !obstacles.is_empty()) => "follows",
            _ => "serves",
        };
        // A node with a new data directory starts as a learner, while the vote of its former directory still counts for
        // the majority.
        let (former, present): (Vec<Value>, Vec<Value>) = list("raft")
            .into_iter()
            .filter(|member| member["node"] == *id)
            .partition(|member| member["former_disk"] == true);
        let member = present.first();
        let mut role = member.map_or("-".into(), |member| text(&member["role"]));
        if former.iter().any(|member| member["role"] != "learner") {
            role.push_str(", its former disk votes");
        }
        let lag = member.map_or("-".into(), |member| text(&member["lag"]));
        let (raft, replication) = (peers("raft_peers", id), peers("replication_peers", id));
        let both = |show: &dyn Fn(&Value) -> String| match (&raft, &replication) {
            (None, None) => "this node".to_owned(),
            (raft, replication) => {
                let one = |peer: &Option<Value>| peer.as_ref().map_or("-".into(), show);
                format!("{} / {}", one(raft), one(replication))
            }
        };
        let transports = both(&|peer| text(&peer["transport"]));
        let round_trips = both(&|peer| match (&peer["up"], peer["round_trip_us"].as_u64()) {
            (Value::Bool(true), Some(us)) => format!("{:.2} ms", us as f64 / 1_000.0),
            (Value::Bool(true), None) => "up".into(),
            _ => "down".into(),
        });
        let trouble = [&raft, &replication].into_iter().flatten().find_map(|peer| peer["trouble"].as_str());
        let (rack, trouble) = (text(&node["rack"]), trouble.unwrap_or_default().to_owned());
        nodes.row([&text(id), &state, &role, &lag, &rack, &transports, &round_trips, &trouble]);
    }
    if !list("nodes").is_empty() {
        nodes.print(out)?;
        writeln!(out)?;
        match trouble {
            Some(_) => writeln!(out, "Which replicas are in sync is not known without a controller.")?,
            None => show_in_sync(status, out)?,
        }
    }
    if let Some([voter]) = quorum["voters"].as_array().map(Vec::as_slice) {
        writeln!(out, "\nNode {voter} votes alone: if it fails, the cluster stops. Three voters can lose one.")?;
    }
    let older = older_releases(status);
    if !older.is_empty() {
        writeln!(out, "\nOlder releases run on these nodes: {}.", older.join(", "))?;
    }
    show_problems(status, out)
}

/// The problems that the node has found.
fn show_problems(status: &Value, out: &mut dyn Write) -> io::Result<()> {
    let problems = status["problems"].as_array().cloned().unwrap_or_else(|| problems_of_older_release(status));
    if problems.is_empty() {
        return Ok(());
    }
    writeln!(out, "\nProblems:")?;
    for problem in &problems {
        writeln!(out, "- {}", printable(&text(&problem["what"])))?;
        writeln!(out, "  {}", printable(&text(&problem["todo"])))?;
        // The reader has just run the command for the status.
        let is_other = |line: &&str| !line.contains("cluster status") || line.ends_with("--json");
        if let Some(command) = problem["command"].as_str().filter(is_other) {
            writeln!(out, "  {}", printable(command))?;
        }
    }
    Ok(())
}

/// Nodes of older releases do not report problems, only what they can be seen from.
fn problems_of_older_release(status: &Value) -> Vec<Value> {
    let fenced = status["nodes"].as_array().into_iter().flatten().filter(|node| node["fenced"] == true);
    let fenced: Vec<String> = fenced.map(|node| node["node"].to_string()).collect();
    let mut found = Vec::new();
    if let Some(trouble) = status["quorum"]["trouble"].as_str() {
        found.push((trouble.to_owned(), "Start the voters that are not reachable, or repair the network to them."));
    } else if !fenced.is_empty() {
        found.push((format!("These nodes are down: {}.", fenced.join(", ")), "Start them, or read their logs."));
    } else if status["not_in_sync"].as_array().is_some_and(|behind| !behind.is_empty()) {
        let todo = "Wait. If their number does not fall, `not_following` in --json says why.";
        found.push(("Some replicas are not in sync.".to_owned(), todo));
    }
    found.into_iter().map(|(what, todo)| json!({ "what": what, "todo": todo })).collect()
}

/// The nodes that do not know all of the protocol between nodes that the asked one knows.
fn older_releases(status: &Value) -> Vec<String> {
    let own = status["protocol_revision"].as_u64().unwrap_or(0);
    let peers = status["raft_peers"].as_array().into_iter().flatten();
    let older = peers.filter(|peer| peer["protocol_revision"].as_u64().is_some_and(|revision| revision < own));
    older.map(|peer| peer["node"].to_string()).collect()
}

pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn show_in_sync(status: &Value, out: &mut dyn Write) -> io::Result<()> {
    let behind = status["not_in_sync"].as_array().cloned().unwrap_or_default();
    let partitions = status["partitions"].as_u64().unwrap_or(0);
    if behind.is_empty() {
        return writeln!(out, "All replicas of all {partitions} partitions are in sync.");
    }
    writeln!(out, "{} of {partitions} partitions are not fully in sync:\n", behind.len())?;
    let mut table = Table::new(&["TOPIC", "#PARTITION", "LEADER", "REPLICAS", "IN SYNC", "ELIGIBLE"]);
    let numbers = |value: &Value| {
        let all = value.as_array().cloned().unwrap_or_default();
        all.iter().map(Value::to_string).collect::<Vec<_>>().join(",")
    };
    // Older releases do not say which topics are internal.
    let is_internal = |partition: &&Value| {
        let name = || partition["topic"].as_str().is_some_and(|topic| topic.starts_with("__"));
        partition["internal"].as_bool().unwrap_or_else(name)
    };
    let (internal, own): (Vec<&Value>, Vec<&Value>) = behind.iter().partition(is_internal);
    for partition in own.iter().take(SHOWN_MAX) {
        table.row([
            &text(&partition["topic"]),
            &text(&partition["partition"]),
            &partition["leader"].as_i64().map_or("none".into(), |leader| leader.to_string()),
            &numbers(&partition["replicas"]),
            &numbers(&partition["in_sync"]),
            &numbers(&partition["eligible"]),
        ]);
    }
    if !own.is_empty() {
        table.print(out)?;
    }
    if own.len() > SHOWN_MAX {
        writeln!(out, "… and {} more; --json shows all", own.len() - SHOWN_MAX)?;
    }
    // The number of partitions, and of those without a leader.
    let mut topics: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    for partition in internal {
        let (count, leaderless) = topics.entry(text(&partition["topic"])).or_default();
        *count += 1;
        *leaderless += usize::from(partition["leader"].is_null());
    }
    for (topic, (count, leaderless)) in topics {
        writeln!(out, "internal topic {}: {count} partitions, {leaderless} without a leader", printable(&topic))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_table_shows_problems() {
        let peer = |node: i32, up: bool, trouble: Option<&str>| json!({ "node": node, "transport": "tcp", "up": up, "round_trip_us": 150, "trouble": trouble });
        let status = json!({
            "cluster_id": "c", "node": 1, "alone": false, "partitions": 12,
            "nodes": [{ "node": 1, "fenced": false }, { "node": 2, "fenced": true, "rack": "b" }, { "node": 3, "fenced": false }],
            "raft": [
                { "node": 1, "role": "leader", "lag": 0 },
                { "node": 2, "role": "follower", "lag": 7 },
                { "node": 3, "role": "follower", "lag": 900, "former_disk": true },
                { "node": 3, "role": "learner", "lag": 42, "former_disk": false },
            ],
            "raft_peers": [peer(2, true, None)],
            "replication_peers": [peer(2, false, Some("connection failed"))],
            "not_in_sync": [{ "topic": "t", "partition": 3, "leader": null, "replicas": [1, 2], "in_sync": [2], "eligible": [] }],
        });
        let mut out = Vec::new();
        show(&status, &mut out).expect("memory takes it");
        let text = String::from_utf8(out).expect("text");
        for part in [
            "this node",
            "fenced",
            "0.15 ms / down",
            "connection failed",
            "1 of 12 partitions",
            "none",
            "learner, its former disk votes",
            "42",
        ] {
            assert!(text.contains(part), "{part:?} in\n{text}");
        }
        assert!(!text.contains("900"), "the lag of a former directory is not shown:\n{text}");
    }

    #[test]
    fn nodes_of_older_releases_are_named() {
        let peer = |node: i32, revision: Option<u32>| json!({ "node": node, "protocol_revision": revision });
        let peers = [peer(2, Some(0)), peer(3, Some(1)), peer(4, Some(2)), peer(5, None)];
        let mut status = json!({ "protocol_revision": 1, "raft_peers": peers });
        assert_eq!(older_releases(&status), ["2"]);
        status["protocol_revision"] = Value::Null;
        assert!(older_releases(&status).is_empty(), "the asked node is of the first release");
    }

    #[test]
    fn without_a_controller_outdated_states_are_not_shown() {
        let status = json!({
            "cluster_id": "c", "node": 3, "alone": false, "partitions": 12, "not_in_sync": [],
            "quorum": {
                "trouble": "no majority: 1 of 3 voters reachable", "voters": [1, 2, 3], "voters_reachable": [3],
                "voters_to_spare": 0, "without_controller_ms": 12_345,
            },
            "nodes": [{ "node": 1, "fenced": false }, { "node": 3, "fenced": false }],
        });
        let mut out = Vec::new();
        show(&status, &mut out).expect("memory takes it");
        let text = String::from_utf8(out).expect("text");
        for part in
            ["no majority: 1 of 3 voters reachable", "for 12 s", "not known", "Problems:", "Start the voters that"]
        {
            assert!(text.contains(part), "{part:?} in\n{text}");
        }
        assert!(!text.contains("serves") && !text.contains("All replicas"), "{text}");
    }

    #[test]
    fn own_topics_are_listed_and_internal_ones_counted() {
        let partition = |topic: &str, number: i32, leader: Option<i32>| json!({ "topic": topic, "partition": number, "leader": leader, "internal": topic != "own" });
        let internal = (0..60).map(|number| partition("__consumer_offsets", number, (number > 2).then_some(1)));
        let behind: Vec<Value> = internal.chain([partition("own", 7, Some(1))]).collect();
        let mut out = Vec::new();
        show_in_sync(&json!({ "partitions": 80, "not_in_sync": behind }), &mut out).expect("memory takes it");
        let text = String::from_utf8(out).expect("text");
        assert!(text.contains("61 of 80 partitions"), "{text}");
        assert!(text.contains("internal topic __consumer_offsets: 60 partitions, 3 without a leader"), "{text}");
        assert!(text.find("own") < text.find("__consumer_offsets") && text.lines().count() == 5, "{text}");
    }

    #[test]
    fn problems_are_shown_as_the_node_found_them() {
        let problem = |command: &str| json!({ "what": "Disk full.", "todo": "Make room.", "command": command });
        let problems = [problem("chronik cluster status --admin a:1"), problem("chronik transaction list")];
        let mut out = Vec::new();
        show_problems(&json!({ "problems": problems, "not_in_sync": [{}] }), &mut out).expect("memory takes it");
        let text = String::from_utf8(out).expect("text");
        let one = "- Disk full.\n  Make room.\n";
        assert_eq!(text, format!("\nProblems:\n{one}{one}  chronik transaction list\n"));
    }
}
