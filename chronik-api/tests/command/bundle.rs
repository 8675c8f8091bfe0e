//! `chronik cluster bundle` has the parts of all nodes that answer, and none of the secrets that the test plants.

use crate::executable::{Ran, Run, TIMEOUT, bare, run};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_client::security::{Login, Secret, Security};
use chronik_client::{Client, To};
use chronik_kit::broker::Process;
use chronik_kit::http::Request;
use chronik_kit::ports::free_port;
use chronik_kit::wait::Wait;
use chronik_proto_kafka::api::create_delegation_token::CreateDelegationTokenRequest;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Each secret that the test chooses has this word.
const PLANTED: &str = "planted";

/// An object store and a provider of tokens that refuses each request, and quotes the id of its key. Returns its address.
fn refusing_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let _ = socket.set_read_timeout(Some(Duration::from_secs(1)));
            let lines = BufReader::new(&socket).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let quoted: String = lines.filter(|line| line.contains("planted-key-id")).collect();
            let body = format!("<Error><Code>AccessDenied</Code><Message>refused {quoted}</Message></Error>");
            let _ = write!(
                socket,
                "HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    address
}

/// The files of an archive, by their paths.
fn unpack(dir: &Path, archive: &str) -> BTreeMap<String, String> {
    let tar = |args: &[&str]| {
        let ran = Command::new("tar").args(args).current_dir(dir).run().text().ok();
        assert!(ran.err.is_empty(), "{ran:?}");
        ran.out
    };
    let file = |path: &str| (path.trim_start_matches("chronik-bundle/").to_owned(), tar(&["-xzOf", archive, path]));
    tar(&["-tzf", archive]).lines().map(file).collect()
}

/// Creates a delegation token, and returns its secret.
fn delegation_token(kafka: &str) -> String {
    let password = Secret::new("planted-password");
    let login = Login::Password { user: "admin".into(), password, mechanism: None, is_delegation_token: false };
    let mut client = Client::connect_with(kafka, TIMEOUT, Security { login: Some(login), ..Security::default() });
    let token =
        client.as_mut().expect("a client").ask(To::Any, &CreateDelegationTokenRequest::default()).expect("an answer");
    assert_eq!(token.error_code, 0);
    BASE64_STANDARD.encode(&*token.hmac)
}

#[test]
fn a_bundle_has_all_nodes_and_no_secret_also_without_a_controller() {
    let (home, server) = (tempfile::tempdir().expect("a directory"), refusing_server());
    let dir = home.path();
    let write = |name: &str, text: &str| std::fs::write(dir.join(name), text).expect("written");
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).expect("it exists");
    write("password", "planted-password");
    write("wrong", "planted-wrong-password");
    write("token", "planted-token-of-the-admin-port");
    write("scrapers", "planted-token-for-metrics");
    write(
        "store",
        "AWS_ACCESS_KEY_ID=planted-key-id\nAWS_SECRET_ACCESS_KEY=planted-key\nAWS_SESSION_TOKEN=session.planted\n",
    );
    write("records", "planted-record-key:planted-record-value\n");
    run(dir, &[], "user create admin --super --verifier admin.json --new-password-file password").ok();
    run(dir, &[], "cluster certs certs --nodes 1,2,3").ok();
    let library = chronik_kit::built::plugin("fjall");
    let addresses = [(); 3].map(|()| [(); 4].map(|()| format!("127.0.0.1:{}", free_port().expect("a port"))));
    let spawn = |node: usize| {
        let [kafka, admin, raft, replication] = &addresses[node - 1];
        // With a login, the store's message would not reach the log.
        let proxy_login = if node == 3 { "user:planted-for-a-proxy@" } else { "" };
        let config = format!(
            "node = {{ id = {node}, data_dir = 'data-{node}' }}\nauthorization.enabled = true\nlog.level = 'debug'\n\
             admin = {{ listen = '{admin}', token_file = 'token', metrics_token_file = 'scrapers' }}\n\
             raft.listen = '{raft}'\nreplication.listen = '{replication}'\ntopics.default_replication_factor = 1\n\
             delegation_tokens.enabled = true\n\
             [kafka]\nlisten = '{kafka}'\n\
             sasl = {{ mechanisms = ['SCRAM-SHA-512', 'OAUTHBEARER'], unsafe_plain_without_tls = true, oauthbearer = {{ \
             jwks = 'https://{server}/planted-path?key=planted-parameter', jwks_ca = 'certs/ca.pem', audience = ['a'], \
             jwks_proxy = 'http://user:planted-for-a-tunnel@{server}', \
             issuer = 'https://user:planted-in-a-url@{server}' }} }}\n\
             [cluster]\nvoters = ['1@{}']\n\
             tls = {{ ca = 'certs/ca.pem', cert = 'certs/node-{node}.pem', key = 'certs/node-{node}.key' }}\n\
             [remote]\nurl = 's3://bucket/planted-prefix'\nendpoint = 'http://{server}'\nencryption = 'aws:kms'\n\
             credentials_file = 'store'\nproxy = 'http://{proxy_login}{server}'\nstate_interval_ms = 1000\n\
             [[storage.plugins]]\nname = 'other'\npath = '{}'\nrequired = false\noptions = '{{\"planted-option\": 1}}'\n",
            addresses[0][2],
            library.display()
        );
        write(&format!("{node}.toml"), &config);
        let mut command = bare(dir, ["serve", "--config", &format!("{node}.toml")]);
        command.env("ANY_VARIABLE", "planted-variable");
        match node {
            1 => command.args(["--bootstrap", "--first-user", "admin.json", "--set", "remote.kms_key=planted-by-set"]),
            _ => command.env("CHRONIK_REMOTE__KMS_KEY", "planted-by-variable"),
        };
        let log = std::fs::File::create(dir.join(format!("{node}.log"))).expect("a file");
        Process::spawn(command.stdout(Stdio::piped()).stderr(log)).expect("it starts")
    };
    let [first, second, third] = [1, 2, 3].map(|node| {
        let process = spawn(node);
        let ready = process.read_until(|line| line.contains(" is ready"));
        assert!(ready.is_ok(), "{}", read(&format!("{node}.log")));
        process
    });
    let until = |what: &str, is_so: &dyn Fn() -> bool| Wait::at_most(TIMEOUT).pause_ms(100).until(what, is_so);
    let [kafka, admin, ..] = &addresses[1];
    let at_admin = [("CHRONIK_ADMIN", admin.as_str())];
    let login =
        |user: &str, file: &str| format!("--user {user} --password-file {file} --bootstrap {kafka} --timeout 60");
    let by = |user: &str, line: &str| run(dir, &at_admin, &format!("{line} {}", login(user, "password")));

    by("admin", "topic create t --partitions 1 --config retention.ms=123456789").ok();
    by("admin", "produce t --file records -k :").ok();
    assert!(by("admin", "consume t --from-beginning --exit-at-end").ok().out.contains(PLANTED));
    assert!(!by("admin", "broker configure ssl.key.password=planted-configuration").is_ok());
    assert!(!run(dir, &[], &format!("topic list {}", login("admin", "wrong"))).is_ok());
    write("2.toml", "storage.plugin.options = 'planted-in-a-broken-file\nplanted-key = 1\n");
    second.signal(rustix::process::Signal::HUP);
    for line in ["nothing was changed", "planted-option", "planted-key-id", "no connection through the proxy"] {
        until(&format!("the node's own log has {line}"), &|| {
            read("1.log").contains(line) || read("2.log").contains(line)
        });
    }
    // The nodes go on with the former credentials.
    write("store", "AWS_ACCESS_KEY_ID=renewed-id\nAWS_SECRET_ACCESS_KEY=renewed-key\n");
    let mut secrets = vec![PLANTED.to_owned(), delegation_token(kafka)];
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/".contains(c);
    for file in ["admin.json", "certs/node-1.key", "certs/node-2.key"] {
        let text = read(file);
        let keys = Vec::from_iter(text.split(|c| !is_base64(c)).filter(|it| it.len() >= 20).map(str::to_owned));
        assert!(!keys.is_empty(), "{file}");
        secrets.extend(keys);
    }
    let check = |said: Ran, archive: &str, nodes: &[i32]| {
        let (said, files) = (said.ok(), unpack(dir, archive));
        for (path, text) in &files {
            let found = text.lines().find(|line| secrets.iter().any(|secret| line.contains(secret)));
            assert_eq!(found, None, "{path}");
        }
        let summary: Value = serde_json::from_str(&files["summary.json"]).expect("JSON");
        assert_eq!(summary["nodes"], serde_json::json!(nodes), "{said:?}");
        for node in nodes {
            let file = |name: &str| &files[&format!("node-{node}/{name}")];
            assert!(file("version.json").contains(chronik_core::RELEASE) && file("metrics.txt").contains("chronik_"));
            assert_eq!(serde_json::from_str::<Value>(file("status.json")).expect("JSON")["node"], *node);
            let configuration = file("configuration.toml");
            assert!(configuration.contains(&format!("node.data_dir = \"data-{node}\"")), "{configuration}");
            assert!(configuration.contains(&format!("issuer = \"https://(hidden)@{server}\"")), "{configuration}");
            assert!(file("log.txt").contains("there is no option (hidden)"), "{}", file("log.txt"));
        }
        files
    };

    let files = check(by("admin", "cluster bundle all.tar.gz"), "all.tar.gz", &[1, 2, 3]);
    assert!(files["node-3/dynamic-configurations.json"].contains("123456789"));
    by("admin", "cluster bundle all.tar.gz").fails_with("exists already");
    by("admin", "user create ops --new-password-file password").ok();
    for (operation, why) in [("describe", "the right ALTER"), ("alter", "DESCRIBE on all")] {
        by("admin", &format!("acl add --principal ops --cluster --operation {operation}")).ok();
        until(why, &|| by("ops", "cluster bundle refused.tar.gz").err.contains(why));
    }
    for (path, token) in [("/bundle", "wrong"), ("/bundle", "scrapers"), ("/bundle/1", "scrapers")] {
        let request = Request::get(path).headers(&format!("Authorization: Bearer {}", read(token)));
        assert_eq!(request.send(admin).expect("an answer").status, 401, "{path}");
    }
    assert!(!dir.join("refused.tar.gz").exists());

    // Node 1 is the only voter. Without it, node 3 does not join again.
    first.kill();
    let bundle = |more: &str| run(dir, &at_admin, &format!("cluster bundle --token-file token --timeout 60 {more}"));
    until("node 2 has no controller", &|| !chronik_kit::broker::is_ready(admin));
    let files = check(bundle("two.tar.gz"), "two.tar.gz", &[2, 3]);
    assert!(files["summary.json"].contains("node 1: it does not answer node 2"), "{}", files["summary.json"]);
    check(by("admin", "cluster bundle login.tar.gz"), "login.tar.gz", &[2, 3]);
    third.kill();
    until("node 3 has ended", &|| third.has_ended());
    let (_third, other) = (spawn(3), &addresses[2][1]);
    until("node 3 has started", &|| read("3.log").contains("planted-option"));
    check(bundle(&format!("waiting.tar.gz --also {other}")), "waiting.tar.gz", &[2, 3]);
}
