//! `chronik client list`, the view of the page, and the gauge of connections.

use crate::any_broker;
use crate::broker::{NAMED_PRODUCE, batch, produce_to, sealed};
use crate::disks::Cluster;
use crate::executable::{Broker, Connection, Ran, TIMEOUT, header, run};
use chronik_kit::http::Request;
use chronik_kit::ports::free_port;
use chronik_kit::wait::Wait;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::encode_request;
use serde_json::{Value, json};
use std::net::TcpStream;
use std::path::Path;

/// Clears a terminal in two ways, begins a line, and reverses the direction of text.
const HOSTILE: &str = "evil\x1b[2J\u{9b}2J\n\u{202e}";
const ESCAPED: &str = r"evil\u{1b}[2J\u{9b}2J\n\u{202e}";

/// Runs commands in a directory, with the options that connect and log in.
struct Commands<'a> {
    dir: &'a Path,
    options: String,
}

impl<'a> Commands<'a> {
    fn new(dir: &'a Path, broker: &Broker, login: &str) -> Self {
        Self { dir, options: format!("--bootstrap {} {login}", broker.address).trim_end().to_owned() }
    }

    fn run(&self, line: &str) -> Ran {
        run(self.dir, &[], &format!("{line} --timeout 60 {}", self.options))
    }

    /// Waits until the list has this number of rows.
    #[track_caller]
    fn rows(&self, flags: &str, count: usize) -> Vec<Value> {
        Wait::at_most(TIMEOUT).until(flags, || {
            let out = self.run(&format!("client list --json {flags}")).ok().out;
            let rows: Vec<Value> = serde_json::from_str(&out).expect("JSON");
            if rows.len() == count { Ok(rows) } else { Err(out) }
        })
    }

    #[track_caller]
    fn row(&self, flags: &str) -> Value {
        self.rows(flags, 1).remove(0)
    }
}

/// Sends ApiVersions. Returns the sizes of the request and of the response.
fn introduce(connection: &mut Connection, client_id: &str, version: &str) -> (usize, usize) {
    let (client_software_name, client_software_version) = ("old-client".into(), version.into());
    let request = ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
    let frame = encode_request(&request, 3, 1, Some(client_id)).concat();
    connection.raw(&frame);
    (frame.len(), 4 + connection.answer().expect("an answer").len())
}

fn connect(address: impl std::net::ToSocketAddrs, client_id: &str, version: &str) -> Connection {
    let mut connection = Connection(TcpStream::connect(address).expect("it listens"));
    introduce(&mut connection, client_id, version);
    connection
}

fn fields<const N: usize>(row: &Value, names: [&str; N]) -> Value {
    names.iter().map(|name| row[*name].clone()).collect()
}

#[track_caller]
fn assert_reason(row: &Value, part: &str) {
    assert!(row["reason"].as_str().is_some_and(|reason| reason.contains(part)), "{part:?} in {row}");
}

/// Starts a broker with an admin endpoint. Returns its address, too.
fn with_admin(dir: &Path, settings: &[&str]) -> (Broker, String) {
    let admin = format!("127.0.0.1:{}", free_port().expect("a free port"));
    let listen = format!("admin.listen={admin}");
    (Broker::start(dir, &[&["admin.enabled=true", listen.as_str()][..], settings].concat()), admin)
}

#[test]
fn connections_are_grouped_filtered_sorted_and_limited() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(dir.path(), &[]);
    let commands = Commands::new(dir.path(), &broker, "");
    let _twins = [connect(broker.address, "billing", "1.0"), connect(broker.address, "billing", "1.0")];
    let mut busy = broker.connect();
    let (received, sent) = [(); 5].map(|()| introduce(&mut busy, "orders", "2.0"))[0];

    let groups = commands.rows("--software old-client", 2);
    let who = ["client_id", "version", "connections", "user", "mechanism", "listener", "addresses"];
    assert_eq!(fields(&groups[0], who), json!(["billing", "1.0", 2, "ANONYMOUS", "none", "kafka", ["127.0.0.1"]]));
    commands.rows("--connections --software old-client", 3);
    // The broker counts a response after it has sent it.
    let single = Wait::at_most(TIMEOUT).until("all responses are counted", || {
        let row = commands.row("--connections --client-id rder");
        (row["sent_bytes"] == 5 * sent).then_some(row)
    });
    let address = busy.0.local_addr().expect("it is connected").to_string();
    assert_eq!(fields(&single, ["requests", "received_bytes", "addresses"]), json!([5, 5 * received, [address]]));
    commands.run("client list --listener other").fails_with("The listeners are: kafka");
    commands.run("client list --login kerberos").fails_with("GSSAPI");
    for filter in ["--principal alice", "--login PLAIN", "--address 10.0.0.1", "--old-password"] {
        commands.rows(filter, 0);
    }
    commands.rows("--software old-client --listener kafka --principal User:ANONYMOUS --address 127.0.0.1", 2);

    let said = commands.run("client list --software old-client --sort requests --limit 1").ok();
    assert!(said.out.contains("old-client 2.0") && !said.out.contains("billing"), "{said:?}");
    assert!(said.err.contains("Left out: 1 row with 2 connections."), "{said:?}");
    commands.run("client list --node 9").fails_with("the cluster has no node 9");

    drop(busy);
    assert_reason(&commands.row("--closed --client-id orders"), "the client closed the connection");
    commands.rows("--client-id orders", 0);
    let mut invalid = broker.connect();
    invalid.send(&header(9_999, 0));
    assert!(invalid.is_closed());
    assert_reason(&commands.row("--closed --client-id x"), "API key 9999 is not served");
}

#[test]
fn texts_of_clients_stay_short_and_harmless() {
    let dir = tempfile::tempdir().expect("a directory");
    let (broker, admin) = with_admin(dir.path(), &[]);
    let commands = Commands::new(dir.path(), &broker, "");
    let _long = connect(broker.address, &"a".repeat(30_000), &"7".repeat(30_000));
    let _hostile = [connect(broker.address, HOSTILE, "1.0"), connect(broker.address, HOSTILE, "1.0")];
    assert_eq!(commands.row("--client-id evil")["client_id"], ESCAPED);
    let get = |path: &str| Request::get(path).send(&admin).expect("an answer").body;
    let printed = ["client list", "client list --json"].map(|line| commands.run(line).ok().out);
    assert!(printed[0].contains(ESCAPED), "{}", printed[0]);
    let metrics = get("/metrics");
    let series = r#"chronik_client_connections{listener="kafka",software="old-client",version="1.0"} 2"#;
    assert!(metrics.lines().any(|line| line == series), "{metrics}");
    for text in printed.into_iter().chain([get("/page/clients"), metrics]) {
        assert!(!text.contains(['\x1b', '\u{9b}', '\u{202e}']), "{text:?}");
        assert!(text.contains(&format!("{}…", "7".repeat(300))) && !text.contains(&"7".repeat(301)), "{text}");
        assert!(!text.contains(&"a".repeat(301)), "{text}");
    }
}

#[test]
fn the_pauses_of_a_quota_are_shown() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(dir.path(), &[]);
    let commands = Commands::new(dir.path(), &broker, "");
    commands.run("topic create t").ok();
    commands.run("quota set client-id=noisy --produce 1KiB").ok();
    let request = produce_to("t", 1, sealed(batch(&["v".repeat(200_000).as_str()])));
    let _connections = ["calm", "noisy"].map(|client_id| {
        let mut connection = connect(broker.address, client_id, "1.0");
        connection.raw(&encode_request(&request, NAMED_PRODUCE, 2, Some(client_id)).concat());
        connection.answer().expect("an answer");
        connection
    });
    let rows = commands.rows("--software old-client --sort throttled", 2);
    assert!(rows[0]["client_id"] == "noisy" && rows[0]["throttled_ms"].as_u64() > Some(10_000), "{rows:?}");
    assert_eq!(fields(&rows[1], ["client_id", "throttled_ms"]), json!(["calm", 0]));
}

#[test]
fn logins_and_their_failures_are_shown_to_those_who_may_describe_the_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    for password in ["old", "new", "wrong"] {
        std::fs::write(dir.join(password), password).expect("written");
    }
    let broker = Broker::start(dir, &["storage.engine=segment"]);
    let setup = Commands::new(dir, &broker, "");
    setup.run("user create admin --super --new-password-file new").ok();
    setup.run("user create app --new-password-file old").ok();
    setup.run("user rotate app --for 1h --new-password-file new").ok();
    drop(broker);
    let secure = ["storage.engine=segment", "authorization.enabled=true", "kafka.sasl.mechanisms=SCRAM-SHA-512"];
    let (broker, page) = with_admin(dir, &secure);
    let login = |user: &str, file: &str| Commands::new(dir, &broker, &format!("--user {user} --password-file {file}"));
    let (admin, app) = (login("admin", "new"), login("app", "old"));

    app.run("client list").fails_with("needs the right DESCRIBE");
    admin.run("acl add --principal app --cluster --operation Describe").ok();
    let own = app.row("--old-password");
    assert_eq!(fields(&own, ["user", "mechanism", "software"]), json!(["app", "SCRAM-SHA-512", "chronik-cli"]));
    admin.rows("--principal admin --old-password", 0);
    assert!(admin.run("client list --old-password").ok().err.contains("Add --closed"));
    assert_eq!(admin.row("--old-password --closed --limit 1")["user"], "app");

    login("mallory", "wrong").run("topic list").fails_with("refused the login");
    assert_reason(&admin.row("--closed --principal mallory"), "authentication failed: the user does not exist");
    let mut without_login = connect(broker.address, "forgetful", "1.0");
    assert_eq!(fields(&admin.row("--client-id forgetful"), ["user", "mechanism"]), json!([null, null]));
    without_login.send(&header(3, 0));
    assert_reason(&admin.row("--closed --software old-client"), "the listener needs SASL");

    let refused = Request::get("/page/clients").send(&page).expect("an answer");
    assert!(refused.status == 401 && !refused.body.contains("mallory"), "{refused}");
}

#[test]
fn refusals_of_tls_outlast_a_flood_of_probes() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    run(dir, &[], "cluster certs certs --nodes 1,2").ok();
    let settings = [
        "kafka.tls.cert=certs/node-1.pem",
        "kafka.tls.key=certs/node-1.key",
        "kafka.tls.client_auth=required",
        "kafka.tls.ca=certs/ca.pem",
    ];
    let broker = Broker::start(dir, &settings);
    Commands::new(dir, &broker, "").run("topic list").fails_with("uses TLS");
    Commands::new(dir, &broker, "--ca certs/ca.pem").run("topic list").fails_with("requires a certificate");
    for _ in 0..300 {
        let mut probe = broker.connect();
        probe.0.shutdown(std::net::Shutdown::Write).expect("it is connected");
        assert!(probe.is_closed());
    }
    let commands = Commands::new(dir, &broker, "--ca certs/ca.pem --cert certs/node-2.pem --key certs/node-2.key");
    assert_ne!(commands.row("--login certificate")["user"], "ANONYMOUS");
    Wait::at_most(TIMEOUT).until("all reasons are listed", || {
        let out = commands.run("client list --closed").ok().out;
        let reasons = ["it does not use TLS", "no certificate", "no TLS handshake"];
        if reasons.iter().all(|reason| out.contains(reason)) { Ok(()) } else { Err(out) }
    });
}

#[test]
fn all_nodes_are_asked_and_one_that_is_away_is_named() {
    let mut cluster = Cluster::start();
    let commands = Commands { dir: Path::new("."), options: format!("--bootstrap {}", cluster.address(1, 0)) };
    let _connections = [1, 2, 3].map(|node| connect(cluster.address(node, 0), "app", "1.0"));
    // The nodes of the client, and those that are missing.
    let on_page = |cluster: &Cluster| {
        let page: Value = serde_json::from_str(&cluster.get(2, "/page/clients")).unwrap_or_default();
        let app = page["rows"].as_array().into_iter().flatten().find(|row| row["client_id"] == "app");
        json!([app.map(|row| &row["nodes"]), page["missing"]])
    };
    cluster.wait("the page has all nodes", |it| on_page(it) == json!([[1, 2, 3], []]));
    assert_eq!(fields(&commands.row("--client-id app"), ["nodes", "connections"]), json!([[1, 2, 3], 3]));
    assert_eq!(commands.row("--client-id app --node 2")["nodes"], json!([2]));

    cluster.stop(3);
    let without = json!([[1, 2], [{ "node": 3, "why": "it is fenced" }]]);
    cluster.wait("the page names node 3", |it| on_page(it) == without);
    let said = commands.run("client list --json --client-id app").fails_with("the connections of node 3 are missing");
    let rows: Value = serde_json::from_str(&said.out).expect("JSON");
    assert_eq!(rows[0]["nodes"], json!([1, 2]));

    cluster.rename_listener(3, "other");
    cluster.launch(3, &[]);
    cluster.wait("node 3 is back with another listener", |_| {
        commands.run("client list").err.contains("node 3 are missing: it lacks the listener of this command")
    });
    commands.run("client list --node 3").fails_with("node 3 lacks the listener of this command");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_says_that_kafka_has_no_such_list() {
    let broker = any_broker::start().await;
    let said = run(Path::new("."), &[], &format!("client list --timeout 60 --bootstrap {}", broker.address));
    if any_broker::is_kafka() {
        said.fails_with("Apache Kafka has no API for it");
    } else {
        assert!(said.ok().out.contains("chronik-cli"));
    }
}
