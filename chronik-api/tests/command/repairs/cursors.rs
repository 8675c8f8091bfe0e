//! The cursors of HTTP readers while nodes are lost or behind.

use super::removed::kill;
use crate::isolation::nodes::Nodes;
use chronik_kit::http::Request;
use chronik_kit::ports::free_port;
use chronik_proto_kafka::api::create_topics::CreateTopicsRequest;
use chronik_proto_kafka::api::metadata::MetadataRequest;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Three nodes with the listener for HTTP, which notice a killed one soon.
struct Site {
    nodes: Nodes,
    addresses: [String; 3],
}

impl Site {
    fn started() -> Self {
        let mut nodes = Nodes::new(3);
        let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port().expect("a port")));
        nodes.configure("groups.offsets_partitions = 1", None);
        for (node, address) in nodes.ids().zip(&addresses) {
            let path = nodes.path(node, "chronik.toml");
            let text = fs::read_to_string(&path).expect("written").replace("timeout_ms = 30000", "timeout_ms = 6000");
            let text = text.replace("insync_replicas = 2", "insync_replicas = 1");
            fs::write(path, format!("{text}http.listen = '{address}'\n")).expect("written");
        }
        nodes.start_all();
        Self { nodes, addresses }
    }

    /// Creates `t` with these replicas of each partition.
    async fn create(&self, replicas: &[&[i32]]) {
        let topic = crate::broker::assigned("t", replicas, &[]);
        let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        assert_eq!(self.nodes.client(1).await.ask(create).await.topics[0].error_code, 0);
        self.wait_for_leader(1, 0, replicas[0][0]);
    }

    /// `path` follows the topic's.
    fn get(&self, node: usize, path: &str) -> (u16, Value) {
        let response = Request::get(&format!("/topics/t/{path}")).send(&self.addresses[node - 1]).expect("a response");
        (response.status, serde_json::from_str(&response.body).expect("JSON"))
    }

    /// The first answer other than 503.
    fn read(&self, node: usize, from: &str) -> (u16, Value) {
        let began = Instant::now();
        loop {
            let (status, body) = self.get(node, &format!("records?from={from}"));
            if status != 503 {
                return (status, body);
            }
            self.nodes.check_time(began, &body.to_string());
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// The sorted values up to the end, and the cursor after them.
    fn read_all(&self, node: usize, from: &str) -> (Vec<i64>, String) {
        let began = Instant::now();
        let mut all = Vec::new();
        let mut from = from.to_owned();
        loop {
            let (status, page) = self.read(node, &from);
            assert_eq!(status, 200, "{page}");
            all.extend(values(&page));
            from = cursor(&page);
            if page["more"] == false {
                all.sort_unstable();
                return (all, from);
            }
            self.nodes.check_time(began, "the end is reached");
        }
    }

    fn write(&self, node: usize, partition: i32, values: &[i64]) {
        self.nodes.wait("the node knows the topic", || self.get(node, "partitions").0 == 200);
        for value in values {
            let request =
                Request::new(&format!("POST /topics/t/records?partition={partition}")).json(&value.to_string());
            // After an unclean election, the log lacks the last batches of the node's producer.
            self.nodes.wait("it is stored", || {
                let response = request.send(&self.addresses[node - 1]).expect("a response");
                assert!(response.status == 200 || response.body.contains(r#""result":"refused""#), "{response}");
                response.status == 200
            });
        }
    }

    fn wait_for_leader(&self, node: usize, partition: i32, leader: i32) {
        self.nodes
            .wait("the leader changes", || self.get(node, &format!("partitions/{partition}")).1["leader"] == leader);
    }
}

fn values(page: &Value) -> Vec<i64> {
    page["records"].as_array().expect("a list").iter().filter_map(|record| record["value"].as_i64()).collect()
}

fn cursor(page: &Value) -> String {
    page["cursor"].as_str().expect("a cursor").to_owned()
}

#[tokio::test]
async fn a_reader_begins_without_a_partition_that_has_no_leader_and_reads_it_later() {
    let mut site = Site::started();
    site.create(&[&[1], &[3]]).await;
    site.write(1, 0, &[1]);
    site.write(1, 1, &[2]);
    kill(&site.nodes, 3);
    site.wait_for_leader(1, 1, -1);
    let mut cursors = Vec::new();
    for (from, expected) in [("earliest", &[1][..]), ("1h", &[1]), ("latest", &[])] {
        let (status, page) = site.get(1, &format!("records?from={from}"));
        assert_eq!((status, &page["more"]), (200, &json!(true)), "{from}: {page}");
        assert_eq!(values(&page), expected, "{from}");
        cursors.push(cursor(&page));
    }
    for path in [format!("records?from={}", cursors[0]), "partitions/1/offsets".into()] {
        let (status, refusal) = site.get(1, &path);
        assert!(status == 503 && refusal.to_string().contains("Partition 1 "), "{refusal}");
    }
    let mut socket = TcpStream::connect(&site.addresses[0]).expect("it listens");
    socket.set_read_timeout(Some(crate::executable::TIMEOUT)).expect("a socket");
    write!(socket, "GET /topics/t/records?from=latest HTTP/1.0\r\naccept: text/event-stream\r\n\r\n").expect("sent");
    let mut lines = BufReader::new(socket).lines().map(|line| line.expect("a line"));
    assert!(lines.next().expect("a status").contains(" 200 "));
    let mut next_record = || lines.by_ref().find(|line| line.starts_with("data: {")).expect("a record");

    site.write(1, 0, &[3]);
    assert!(next_record().contains(r#""value":3,"#));
    site.nodes.start(3);
    site.wait_for_leader(1, 1, 3);
    site.write(1, 1, &[4]);
    assert!(next_record().contains(r#""value":4,"#));
    for (cursor, expected) in cursors.iter().zip([&[2, 3, 4][..], &[2, 3, 4], &[3, 4]]) {
        assert_eq!(site.read_all(2, cursor).0, expected);
    }
}

#[tokio::test]
async fn a_cursor_after_records_that_an_unclean_election_has_removed_is_refused() {
    let mut site = Site::started();
    site.create(&[&[1, 2]]).await;
    site.nodes.run("topic configure t unclean.leader.election.enable=true", "");
    site.write(3, 0, &[1]);
    let common = site.read_all(3, "earliest").1;
    kill(&site.nodes, 2);
    site.nodes.wait("node 2 is not in sync", || site.get(3, "partitions/0").1["replicas"][1]["in_sync"] == false);
    site.write(3, 0, &[2, 3]);
    let (read, after_lost) = site.read_all(3, &common);
    assert_eq!(read, [2, 3]);
    let latest = site.read_all(3, "latest").1;
    kill(&site.nodes, 1);
    site.nodes.start(2);
    site.wait_for_leader(3, 0, 2);
    // The new log is longer than the one that was read.
    site.write(3, 0, &[4, 5, 6]);
    for from in [after_lost, latest] {
        let (status, refusal) = site.read(3, &from);
        assert!(status == 416 && refusal.to_string().contains("from 1 on"), "{refusal}");
        let remedy = refusal["message"].as_str().and_then(|message| message.split_once("from=")).expect("a cursor").1;
        assert_eq!(site.read_all(3, remedy).0, [4, 5, 6]);
    }
    assert_eq!(site.read_all(3, &common).0, [4, 5, 6]);
}

#[tokio::test]
async fn a_cursor_at_an_epoch_without_records_continues_at_the_next_leader() {
    let mut site = Site::started();
    site.create(&[&[1, 2]]).await;
    site.write(3, 0, &[1]);
    kill(&site.nodes, 1);
    site.wait_for_leader(3, 0, 2);
    let latest = site.read_all(3, "latest").1;
    site.nodes.start(1);
    site.nodes.wait("node 1 is in sync", || site.get(3, "partitions/0").1["replicas"][0]["in_sync"] == true);
    kill(&site.nodes, 2);
    site.wait_for_leader(3, 0, 1);
    site.write(3, 0, &[2]);
    assert_eq!(site.read_all(3, &latest).0, [2]);
}

#[tokio::test]
async fn a_node_that_is_behind_does_not_take_a_new_topic_for_a_deleted_one() {
    let site = Site::started();
    let controller = site.nodes.client(1).await.ask(MetadataRequest::default()).await.controller_id;
    let behind = if controller == 3 { 2 } else { 3 };
    site.nodes.process(behind).signal(Signal::STOP);
    site.create(&[&[1]]).await;
    let from = site.read_all(1, "earliest").1;
    let mut socket = TcpStream::connect(&site.addresses[behind - 1]).expect("it listens");
    write!(socket, "GET /topics/t/records?from={from} HTTP/1.0\r\n\r\n").expect("sent");
    site.nodes.process(behind).signal(Signal::CONT);
    let status = BufReader::new(socket).lines().next().expect("a response").expect("a line");
    assert!(status.contains(" 200 ") || status.contains(" 503 "), "{status}");

    site.nodes.run("topic delete t --now", "");
    site.nodes.wait("all nodes refuse the cursor", || site.nodes.ids().all(|node| site.read(node, &from).0 == 416));
}
