//! Clusters of `chronik dev`, with the command line as their client.

use crate::command_line::{chronik, directory, only_log_with, out};
use crate::executable::Run;
use chronik_kit::http::Request;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};

/// `chronik dev` with free ports and its files in `trial`.
struct Trial {
    dev: Child,
    /// The output up to the events.
    printed: Vec<String>,
}

impl Trial {
    fn start(dir: &Path, nodes: &str, more: &[&str]) -> Self {
        let port = chronik_kit::ports::free_block().expect("some are free").start.to_string();
        let dev = ["dev", "--nodes", nodes, "--port", &port, "--dir", "trial"];
        let mut dev = chronik(dir, &[&dev, more].concat()).stdout(Stdio::piped()).spawn().expect("it starts");
        let mut lines = BufReader::new(dev.stdout.take().expect("piped")).lines().map_while(Result::ok);
        let printed = lines.by_ref().take_while(|line| !line.starts_with("Ctrl-C")).collect();
        std::thread::spawn(move || lines.for_each(drop));
        Self { dev, printed }
    }

    /// The rest of the line with this text.
    fn after(&self, text: &str) -> String {
        let line = self.printed.iter().find_map(|line| line.split_once(text));
        line.unwrap_or_else(|| panic!("{text} in {:#?}", self.printed)).1.trim().to_owned()
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        // It stops its nodes.
        let _ = kill_process(Pid::from_child(&self.dev), Signal::TERM);
        let _ = self.dev.wait();
    }
}

#[test]
fn the_page_of_a_secure_trial_cluster_shows_records() {
    let dir = directory();
    let trial = Trial::start(dir.path(), "1", &["--secure"]);
    let token = std::fs::read_to_string(trial.after("the password in ")).expect("a token");
    let page = trial.after("browser ");
    let address = page.strip_prefix("http://").expect("a link").trim_end_matches('/');
    let properties = dir.path().join("trial/admin.properties").display().to_string();
    let there = ["--bootstrap", &trial.after("bootstrap "), "--command-config", &properties];
    out(dir.path(), &[&["topic", "create", "t"], &there[..]].concat());
    let headers = format!("host: {address}\nauthorization: Bearer {}", token.trim());
    let answer = Request::get("/page/records?name=t").headers(&headers).send(address).expect("a response");
    assert!(answer.status == 200 && answer.body.contains("\"records\":[]"), "{answer}");
    let status = trial.after("chronik cluster status ");
    out(dir.path(), &[&["cluster", "status"], &*status.split(' ').collect::<Vec<_>>()].concat());
}

#[test]
fn one_option_gives_each_node_the_registry() {
    let dir = directory();
    let trial = Trial::start(dir.path(), "3", &["--registry"]);
    std::fs::write(dir.path().join("a.avsc"), "\"int\"").expect("written");
    out(dir.path(), &["schema", "register", "a", "a.avsc", "--bootstrap", &trial.after("bootstrap ")]);
    let urls = trial.after("registry ");
    let found = urls.split(',').map(|url| out(dir.path(), &["schema", "get", "a", "--registry", url]));
    assert_eq!(found.collect::<Vec<_>>(), ["\"int\"\n"; 3]);
}

#[test]
fn the_registry_of_a_secure_trial_cluster_has_its_users_and_rights() {
    let dir = directory();
    let trial = Trial::start(dir.path(), "1", &["--secure", "--registry"]);
    std::fs::write(dir.path().join("a.avsc"), "\"int\"").expect("written");
    let url = trial.after("registry ");
    assert!(trial.after("schemas ").ends_with(&format!("{url}/subjects")));
    let login = "--ca trial/certs/ca.pem --user app --password-file trial/app.password";
    out(dir.path(), &["cluster", "certs", "other", "--nodes", "1"]);
    for (subject, options, code, part) in [
        ("app-a-value", login, 0, "registered"),
        ("other-value", login, 1, "needs the right"),
        ("app-a-value", "--ca trial/certs/ca.pem", 1, "--registry-user"),
        ("app-a-value", "--ca other/ca.pem", 1, "Name the authority of its certificate with --registry-ca FILE."),
    ] {
        let mut register = chronik(dir.path(), &["schema", "register", subject, "a.avsc", "--registry", &url]);
        register.args(options.split(' ')).run().ends(code, part);
    }
    let mut without_login = chronik(dir.path(), &["schema", "list", "--ca", "trial/certs/ca.pem", "--bootstrap"]);
    let why = without_login.arg(trial.after("bootstrap ")).run().err;
    assert!(why.contains("may expect a login"), "{why}");
    let listed = out(dir.path(), &["schema", "list", "--command-config", "trial/app.properties"]);
    assert!(listed.contains("app-a-value"), "{listed}");
}

#[test]
fn one_option_gives_each_node_a_port_for_records() {
    let dir = directory();
    let trial = Trial::start(dir.path(), "3", &["--http"]);
    let bootstrap = trial.after("bootstrap ");
    out(dir.path(), &["topic", "create", "hello", "--bootstrap", &bootstrap]);
    let urls = trial.after("http  ");
    let port = |address: &str| address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    for (url, kafka) in urls.split(',').zip(bootstrap.split(',')) {
        assert_eq!(port(url), port(kafka).map(|port| port + 5));
        let request = Request::new("POST /topics/hello/records").body("text");
        let answer = request.send(url.trim_start_matches("http://")).expect("a response");
        assert_eq!(answer.status, 200, "{answer}");
    }
    let first = urls.split(',').next().expect("three");
    assert_eq!(trial.after("curl --data '\"hello, world\"' "), format!("{first}/topics/hello/records"));
    assert_eq!(
        out(dir.path(), &["consume", "hello", "-o", "beginning", "-e", "--bootstrap", &bootstrap]),
        "text\n".repeat(3)
    );
}

#[test]
fn a_tls_client_on_a_plaintext_port_of_a_node_is_named_in_the_log() {
    for transport in ["tcp", "grpc"] {
        let dir = directory();
        let _trial = Trial::start(dir.path(), "1", &["--transport", transport]);
        let config = std::fs::read_to_string(dir.path().join("trial/node-1.toml")).expect("a configuration");
        let config: toml::Table = config.parse().expect("TOML");
        for plane in ["raft", "replication"] {
            let address = config[plane]["listen"].as_str().expect("an address");
            let mut stream = TcpStream::connect(address).expect("it listens");
            // The beginning of a client hello.
            let hello = [&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3][..], &[7; 100]].concat();
            stream.write_all(&hello).expect("sent");
            let from = stream.local_addr().expect("an address").to_string();
            let is_named = |line: &str| line.contains("a TLS client on a plaintext port") && line.contains(&from);
            let began = std::time::Instant::now();
            loop {
                let log = std::fs::read_to_string(dir.path().join("trial/node-1.log")).expect("a log");
                if log.lines().any(is_named) {
                    break;
                }
                assert!(began.elapsed().as_secs() < 60, "{transport}, {plane}: {log}");
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
        }
    }
}

/// A write needs all three replicas, so its acknowledgement shows that both planes work over this transport.
fn three_nodes_replicate(transport: &str) {
    let dir = directory();
    let dir = dir.path();
    let trial = Trial::start(dir, "3", &["--transport", transport, "--set", "topics.min_insync_replicas=3"]);
    assert!(trial.after("transport ").starts_with(transport));
    assert_eq!(trial.printed.concat().contains("not for measurements"), cfg!(debug_assertions));
    let bootstrap = trial.after("bootstrap ");
    let command = |words: &[&str]| out(dir, &[words, &["--bootstrap", &bootstrap]].concat());
    let lines: String = (0..1_000).map(|number| format!("record {number}\n")).collect();
    std::fs::write(dir.join("lines"), &lines).expect("written");
    command(&["topic", "create", "t", "--partitions", "1"]);
    command(&["produce", "t", "--file", "lines"]);
    assert_eq!(command(&["consume", "t", "--from-beginning", "-e"]), lines);
    drop(trial);
    for node in 1..=3 {
        only_log_with(dir, &format!("trial/node-{node}"), "record 999");
    }
}

#[test]
fn three_nodes_replicate_over_tcp() {
    three_nodes_replicate("tcp");
}

#[test]
fn three_nodes_replicate_over_grpc() {
    three_nodes_replicate("grpc");
}

#[test]
fn three_nodes_replicate_over_quic() {
    three_nodes_replicate("quic");
}
