//! `chronik cluster status`: the cluster's status as one node sees it.

use super::source::LookArgs;
use crate::output::{Table, print_json};
use chronik_admin::failure::Failure;
use chronik_admin::text::or_dash;
use chronik_wire::printable;
use chronik_wire::status::{Cluster, Member, NotAsked, NotInSync, Peer, Problem, Status};
use std::io::{self, Write};

/// The maximum number of partitions in the table. The JSON output contains all.
const SHOWN_MAX: usize = 50;

pub(super) fn run(args: &LookArgs) -> Result<(), Failure> {
    let (mut source, mut out) = (args.open()?, io::stdout().lock());
    Ok(match args.source.client.json {
        // With the fields of the node's release.
        true => print_json(&mut out, &source.status()?),
        false => show(&source.status()?, &mut out),
    }?)
}

fn show(status: &Status, out: &mut dyn Write) -> io::Result<()> {
    let (id, cluster) = (printable(status.cluster_id.as_deref().unwrap_or("-")), &status.cluster);
    writeln!(out, "cluster {id}, as node {} sees it\n", status.node)?;
    if status.alone {
        writeln!(out, "It is alone: there is no other node.")?;
        show_disks(status, out)?;
        return show_problems(status, out);
    }
    let quorum = status.quorum.clone().unwrap_or_default();
    if let Some(trouble) = &quorum.trouble {
        let seconds = quorum.without_controller_ms / 1_000;
        writeln!(out, "{}\nThis node has heard no controller for {seconds} s.\n", printable(trouble))?;
    }
    let mut nodes = Table::new(&["NODE", "STATE", "RAFT", "#LAG", "RACK", "TRANSPORTS", "ROUND TRIPS", "TROUBLE"]);
    for node in &cluster.nodes {
        let state = match node {
            // Without a controller, this node's information is outdated.
            _ if quorum.trouble.is_some() => "not known",
            _ if node.fenced => "fenced",
            _ if node.stopping => "stopping",
            _ if node.drained => "drains",
            // Other nodes lead its partitions if they can.
            _ if !node.obstacles.is_empty() => "follows",
            _ => "serves",
        };
        // A node with a new data directory starts as a learner, while the vote of its former directory still counts for
        // the majority.
        let (former, present): (Vec<&Member>, Vec<_>) =
            cluster.raft.iter().filter(|member| member.node == node.node).partition(|member| member.former_disk);
        let mut role = present.first().map_or("-".into(), |member| member.role.clone());
        if former.iter().any(|member| member.role != "learner") {
            role.push_str(", its former disk votes");
        }
        let lag = or_dash(present.first().and_then(|member| member.lag));
        let planes = [&cluster.raft_peers, &cluster.replication_peers];
        let peers = planes.map(|peers| peers.iter().find(|peer| peer.node == node.node));
        let both = |show: fn(&Peer) -> String| match peers {
            [None, None] => "this node".to_owned(),
            _ => peers.map(|peer| peer.map_or("-".into(), show)).join(" / "),
        };
        let transports = both(|peer| peer.transport.clone());
        let round_trips =
            both(|peer| if peer.up { peer.round_trip_us.map_or("up".into(), milliseconds) } else { "down".into() });
        let trouble = peers.iter().flatten().find_map(|peer| peer.trouble.as_deref()).unwrap_or_default();
        let rack = node.rack.as_deref().unwrap_or("-");
        nodes.row([&node.node, &state, &role, &lag, &rack, &transports, &round_trips, &trouble]);
    }
    if !cluster.nodes.is_empty() {
        nodes.print(out)?;
        if cluster.nodes.len() > 1 {
            writeln!(out, "Transports and round trips are shown as raft / replication.")?;
        }
        writeln!(out)?;
        match quorum.trouble {
            Some(_) => writeln!(out, "Which replicas are in sync is not known without a controller.")?,
            None => show_in_sync(cluster, out)?,
        }
    }
    if let [voter] = quorum.voters[..] {
        writeln!(out, "\nNode {voter} votes alone: if it fails, the cluster stops. Three voters can lose one.")?;
    }
    show_disks(status, out)?;
    show_unreplicated(cluster, out)?;
    super::transport::show_choice_without_effect(cluster, out)?;
    let older = older_releases(status);
    if !older.is_empty() {
        writeln!(out, "\nOlder releases run on these nodes: {}.", joined(&older, ", "))?;
    }
    show_problems(status, out)
}

pub(super) fn milliseconds(microseconds: u64) -> String {
    format!("{:.2} ms", microseconds as f64 / 1e3)
}

pub(super) fn joined<'a>(nodes: impl IntoIterator<Item = &'a i32>, separator: &str) -> String {
    nodes.into_iter().map(i32::to_string).collect::<Vec<_>>().join(separator)
}

/// Prints nothing unless a node has several disks.
fn show_disks(status: &Status, out: &mut dyn Write) -> io::Result<()> {
    if status.disks.iter().all(|disk| disk.is_data_dir) {
        return Ok(());
    }
    writeln!(out)?;
    crate::disk::table(&status.disks).print(out)
}

/// One replica may be intended, so this is a note and no problem.
fn show_unreplicated(cluster: &Cluster, out: &mut dyn Write) -> io::Result<()> {
    let (count, examples) = (cluster.unreplicated_topics, &cluster.unreplicated_examples);
    if count == 0 || cluster.nodes.len() < 2 {
        return Ok(());
    }
    let more = if count > examples.len() { format!(" and {} more", count - examples.len()) } else { String::new() };
    writeln!(out, "\nTopics with one replica: {}{more}.", printable(&examples.join(", ")))?;
    writeln!(out, "They lose records if one disk fails. `chronik topic replicas` adds replicas.")
}

/// The problems that the node has found.
fn show_problems(status: &Status, out: &mut dyn Write) -> io::Result<()> {
    let problems = status.problems.clone().unwrap_or_default();
    if !problems.is_empty() {
        writeln!(out, "\nProblems:")?;
    }
    for Problem { what, todo, command, .. } in problems {
        writeln!(out, "- {}\n  {}", printable(&what), printable(&todo))?;
        // The reader has just run the command for the status.
        if let Some(command) = command.filter(|line| !line.contains("cluster status") || line.ends_with("--json")) {
            writeln!(out, "  {}", printable(&command))?;
        }
    }
    if !status.not_asked.is_empty() {
        writeln!(out, "\nProblems that only these nodes know are missing:")?;
    }
    for NotAsked { node, why } in &status.not_asked {
        writeln!(out, "- node {node}: {}", printable(why))?;
    }
    Ok(())
}

/// The nodes that know less of the protocol between nodes than the asked one, or have a lower version than another node.
fn older_releases(Status { cluster, upgrade, .. }: &Status) -> Vec<i32> {
    let is_older = |peer: &&Peer| peer.protocol_revision.is_some_and(|revision| revision < cluster.protocol_revision);
    let mut older: Vec<i32> = cluster.raft_peers.iter().filter(is_older).map(|peer| peer.node).collect();
    let nodes = upgrade.iter().flat_map(|upgrade| &upgrade.nodes);
    let versions: Vec<_> =
        nodes.filter_map(|it| Some((it.node, chronik_core::release_numbers(it.release.as_deref()?)?))).collect();
    let latest = versions.iter().map(|(_, version)| version).max();
    older.extend(versions.iter().filter(|(_, version)| Some(version) < latest).map(|(node, _)| *node));
    older.sort_unstable();
    older.dedup();
    older
}

fn show_in_sync(Cluster { not_in_sync, partitions, .. }: &Cluster, out: &mut dyn Write) -> io::Result<()> {
    let lacks = |it: &NotInSync| it.replicas.iter().any(|node| !it.adding.contains(node) && !it.in_sync.contains(node));
    let (behind, moving): (Vec<_>, Vec<_>) =
        not_in_sync.iter().partition(|it| it.adding.is_empty() || it.leader.is_none() || lacks(it));
    if !moving.is_empty() {
        writeln!(out, "Replicas are being added to {} of {partitions} partitions.", moving.len())?;
    }
    if behind.is_empty() {
        let others = if moving.is_empty() { "" } else { "other " };
        return writeln!(out, "All {others}replicas of all {partitions} partitions are in sync.");
    }
    writeln!(out, "{} of {partitions} partitions are not fully in sync:\n", behind.len())?;
    let mut table = Table::new(&["TOPIC", "#PARTITION", "LEADER", "REPLICAS", "IN SYNC", "ELIGIBLE"]);
    // Older releases do not say which topics are internal.
    let (internal, own): (Vec<&NotInSync>, Vec<_>) =
        behind.into_iter().partition(|it| it.internal.unwrap_or(it.topic.starts_with("__")));
    for it in own.iter().take(SHOWN_MAX) {
        let leader = it.leader.map_or("none".into(), |leader| leader.to_string());
        let [replicas, in_sync, eligible] = [&it.replicas, &it.in_sync, &it.eligible].map(|nodes| joined(nodes, ","));
        table.row([&it.topic, &it.partition, &leader, &replicas, &in_sync, &eligible]);
    }
    if !own.is_empty() {
        table.print(out)?;
    }
    if own.len() > SHOWN_MAX {
        writeln!(out, "… and {} more; --json shows all", own.len() - SHOWN_MAX)?;
    }
    // A node lists the partitions of a topic together.
    for of_topic in internal.chunk_by(|one, other| one.topic == other.topic) {
        let (topic, leaderless) = (printable(&of_topic[0].topic), of_topic.iter().filter(|it| it.leader.is_none()));
        writeln!(
            out,
            "internal topic {topic}: {} partitions, {} without a leader",
            of_topic.len(),
            leaderless.count()
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// What `show` prints for this JSON.
    fn shown<T: serde::de::DeserializeOwned>(show: fn(&T, &mut dyn Write) -> io::Result<()>, json: Value) -> String {
        let mut out = Vec::new();
        show(&serde_json::from_value(json).expect("a report"), &mut out).expect("memory takes it");
        String::from_utf8(out).expect("text")
    }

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
        let text = shown(show, status);
        for part in [
            "this node",
            "fenced",
            "0.15 ms / down",
            "shown as raft / replication",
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
    fn a_replica_that_is_being_added_is_not_behind() {
        let row = |in_sync: &[i32]| json!({ "topic": "t", "leader": 1, "replicas": [1, 2, 3], "adding": [3], "in_sync": in_sync });
        let text = |rows: &[Value]| shown(show_in_sync, json!({ "partitions": 9, "not_in_sync": rows }));
        assert_eq!(
            text(&[row(&[1, 2])]),
            "Replicas are being added to 1 of 9 partitions.\nAll other replicas of all 9 partitions are in sync.\n"
        );
        assert!(text(&[row(&[1, 2]), row(&[1, 3])]).contains("\n1 of 9 partitions are not fully in sync"));
    }

    #[test]
    fn topics_with_one_replica_are_noted_among_several_nodes() {
        let text = |nodes: usize, count: usize| {
            let nodes = vec![json!({}); nodes];
            shown(show, json!({ "nodes": nodes, "unreplicated_topics": count, "unreplicated_examples": ["a", "b"] }))
        };
        assert!(text(2, 2).contains("Topics with one replica: a, b.\n"));
        assert!(text(3, 9).contains("a, b and 7 more.") && !text(3, 9).contains("Problems"));
        assert!(!text(1, 2).contains("one replica") && !text(3, 0).contains("one replica"));
    }

    #[test]
    fn disks_are_shown_if_a_node_has_several() {
        let first = json!({ "node": 1, "path": "/a", "state": "online", "is_data_dir": true });
        let second = json!({ "node": 1, "path": "/b", "state": "absent", "why": "it is empty", "replicas": 7 });
        assert_eq!(shown(show_disks, json!({ "disks": [first] })), "");
        let text = shown(show_disks, json!({ "disks": [first, second] }));
        let last = Vec::from_iter(text.lines().last().expect("a row").split_whitespace());
        assert_eq!(last.join(" "), "1 /b absent 7 0 B - - it is empty");
    }

    #[test]
    fn nodes_of_older_releases_are_named() {
        let peer = |node: i32, revision: Option<u32>| json!({ "node": node, "protocol_revision": revision });
        let peers = [peer(2, Some(0)), peer(3, Some(1)), peer(4, Some(2)), peer(5, None)];
        let older = |json| older_releases(&serde_json::from_value(json).expect("a status"));
        assert_eq!(older(json!({ "protocol_revision": 1, "raft_peers": peers })), [2]);
        assert!(older(json!({ "raft_peers": peers })).is_empty(), "the asked node is of the first release");
        let releases = [(1, "0.9.0"), (2, "0.9.0"), (3, "0.10.0"), (4, "0.10.0-rc.1"), (5, "unknown")];
        let nodes = releases.map(|(node, release)| json!({ "node": node, "release": release }));
        let status = json!({ "protocol_revision": 1, "raft_peers": peers, "upgrade": { "nodes": nodes } });
        assert_eq!(older(status), [1, 2], "node 1 knows the whole protocol, but has a lower version");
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
        let text = shown(show, status);
        for part in ["no majority: 1 of 3 voters reachable", "for 12 s", "not known"] {
            assert!(text.contains(part), "{part:?} in\n{text}");
        }
        assert!(!text.contains("serves") && !text.contains("All replicas"), "{text}");
    }

    #[test]
    fn own_topics_are_listed_and_internal_ones_counted() {
        let partition = |topic: &str, number: i32, leader: Option<i32>| json!({ "topic": topic, "partition": number, "leader": leader, "internal": topic != "own" });
        let internal = (0..60).map(|number| partition("__consumer_offsets", number, (number > 2).then_some(1)));
        let behind: Vec<Value> = internal.chain([partition("own", 7, Some(1))]).collect();
        let text = shown(show_in_sync, json!({ "partitions": 80, "not_in_sync": behind }));
        assert!(text.contains("61 of 80 partitions"), "{text}");
        assert!(text.contains("internal topic __consumer_offsets: 60 partitions, 3 without a leader"), "{text}");
        assert!(text.find("own") < text.find("__consumer_offsets") && text.lines().count() == 5, "{text}");
    }

    #[test]
    fn nodes_that_were_not_asked_are_named() {
        let text = shown(show_problems, json!({ "problems": [], "not_asked": [{ "node": 3, "why": "it is down" }] }));
        assert_eq!(text, "\nProblems that only these nodes know are missing:\n- node 3: it is down\n");
    }

    #[test]
    fn problems_are_shown_as_the_node_found_them() {
        let problem = |command: &str| json!({ "what": "Disk full.", "todo": "Make room.", "command": command });
        let problems = [problem("chronik cluster status --admin a:1"), problem("chronik transaction list")];
        let text = shown(show_problems, json!({ "problems": problems, "not_in_sync": [{}] }));
        let one = "- Disk full.\n  Make room.\n";
        assert_eq!(text, format!("\nProblems:\n{one}{one}  chronik transaction list\n"));
    }
}
