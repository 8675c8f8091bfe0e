//! Certificates and logins.

use super::*;
use crate::broker::Client;
use crate::executable::{Run, program};
use chronik_kit::authority::Authority;
use chronik_kit::ports::free_port;
use chronik_proto_kafka::Secret;
use chronik_proto_kafka::api::sasl_authenticate::SaslAuthenticateRequest;
use chronik_proto_kafka::api::sasl_handshake::SaslHandshakeRequest;
use futures_util::future::join_all;
use rustix::process::Signal;
use std::net::UdpSocket;

/// Runs `chronik cluster certs` for a folder in the directory of node 1.
fn certify(nodes: &Nodes, folder: &str, options: &[&str]) {
    program().args(["cluster", "certs"]).arg(nodes.path(1, folder)).args(options).run().ok();
}

/// A [`Nodes::pair`] with TLS between the nodes. The certificates are in `certs`.
fn with_tls(keys: &str) -> Nodes {
    let nodes = Nodes::pair(keys);
    add_tls(&nodes);
    nodes
}

pub(super) fn add_tls(nodes: &Nodes) {
    certify(nodes, "certs", &["--nodes", "1,2"]);
    for node in nodes.ids() {
        let file = |name: &str| nodes.path(1, "certs").join(name);
        let cert = file(&format!("node-{node}.pem"));
        let key = cert.with_extension("key");
        let tls = format!("cluster = {{ tls = {{ cert = {cert:?}, key = {key:?}, ca = {:?} }},", file("ca.pem"));
        nodes.edit(node, "cluster = {", &tls);
    }
}

#[test]
fn a_certificate_that_expires_is_named_by_all_nodes_until_it_is_renewed() {
    let mut nodes = with_tls("");
    certify(&nodes, "certs", &["--nodes", "1", "--renew", "--days", "10"]);
    nodes.start_first();
    nodes.join(OTHER);
    let problem = nodes.shows(OTHER, Kind::CertificateExpires, "Create new certificates");
    assert!(problem["what"].to_string().contains("of node 1 expires in"), "{problem}");
    nodes.agree();
    certify(&nodes, "certs", &[]);
    nodes.process(1).signal(Signal::HUP);
    nodes.ends(Kind::CertificateExpires);
}

#[test]
fn a_node_with_a_certificate_of_another_authority_is_not_said_to_be_stopped() {
    let mut nodes = with_tls("");
    nodes.start_first();
    nodes.join(OTHER);
    nodes.stop(OTHER);
    certify(&nodes, "foreign", &["--nodes", "2"]);
    nodes.edit(OTHER, "/certs/", "/foreign/");
    nodes.start_without_bootstrap(OTHER, &[]);
    nodes.shows(1, Kind::NodeDown, "Compare cluster.tls of the nodes.");
    nodes.edit(OTHER, "/foreign/", "/certs/");
    nodes.restart(OTHER, &[]);
    nodes.ends(Kind::NodeDown);
}

#[test]
fn a_link_that_cannot_change_its_transport_is_named_until_its_port_is_free() {
    let mut nodes = with_tls("");
    nodes.start_first();
    let taken = UdpSocket::bind(nodes.address(OTHER, 3)).expect("the port is this test's");
    nodes.join(OTHER);
    assert!(nodes.try_run("cluster transport replication quic", "").is_err());
    nodes.shows(1, Kind::OtherTransport, "The link changes by itself when the cause is removed.");
    nodes.agree();
    drop(taken);
    nodes.restart(OTHER, &[]);
    nodes.wait("the link has changed", || nodes.report(1)["replication_peers"][0]["transport"] == "quic");
    nodes.ends(Kind::OtherTransport);
}

/// Gives node 1 a second listener with these keys. Returns its address.
fn add_listener(nodes: &Nodes, keys: &str) -> String {
    let first = nodes.address(1, 0);
    let second = format!("127.0.0.1:{}", free_port().expect("a free port"));
    let both = format!(
        "kafka.listeners = [{{ name = 'first', listen = '{first}' }}, {{ name = 'second', listen = '{second}', {keys} }}]"
    );
    nodes.edit(1, &format!("kafka.listen = '{first}'"), &both);
    let other = nodes.address(OTHER, 0);
    let same_name = format!("kafka.listeners = [{{ name = 'first', listen = '{other}' }}]");
    nodes.edit(OTHER, &format!("kafka.listen = '{other}'"), &same_name);
    second
}

#[test]
fn a_certificate_for_another_host_is_named_until_it_is_replaced() {
    let mut nodes = Nodes::pair("");
    let authority = Authority::new();
    let files = authority.issue(&nodes.path(1, ""), "broker", &["other.example"]);
    add_listener(&nodes, &format!("tls = {{ cert = {:?}, key = {:?} }}", files.cert, files.key));
    nodes.start_first();
    nodes.join(OTHER);
    nodes.shows(OTHER, Kind::CertificateForOtherHost, "Install a certificate for the advertised host");
    authority.issue(&nodes.path(1, ""), "broker", &["127.0.0.1"]);
    nodes.process(1).signal(Signal::HUP);
    nodes.ends(Kind::CertificateForOtherHost);
}

#[test]
fn a_broken_list_of_clients_is_named_until_it_is_repaired() {
    let mut nodes = Nodes::pair("");
    let authority = Authority::new();
    let files = authority.issue(&nodes.path(1, ""), "broker", &["127.0.0.1"]);
    let list = authority.issue(&nodes.path(1, ""), "client", &[]).cert;
    let clients = format!("client_auth = 'required', client_certificates = {list:?}");
    add_listener(&nodes, &format!("tls = {{ cert = {:?}, key = {:?}, {clients} }}", files.cert, files.key));
    nodes.start_first();
    nodes.join(OTHER);
    fs::write(&list, "-----BEGIN CERTIFICATE-----\nAAAA\n").expect("written");
    nodes.process(1).signal(Signal::HUP);
    let problem = nodes.shows(OTHER, Kind::SecurityFilesUnusable, "Repair the file that is named.");
    assert!(problem["what"].to_string().contains("has no line -----END CERTIFICATE-----"), "{problem}");
    authority.issue(&nodes.path(1, ""), "client", &[]);
    nodes.process(1).signal(Signal::HUP);
    nodes.ends(Kind::SecurityFilesUnusable);
}

#[test]
fn the_check_the_start_and_each_reload_warn_of_a_skipped_certificate() {
    let mut nodes = with_tls("");
    let authority = Authority::new();
    let home = nodes.path(1, "");
    let files = authority.issue(&home, "broker", &["127.0.0.1"]);
    let [alice, bob] = ["alice", "bob"].map(|name| authority.issue(&home, name, &[]).cert);
    let list = nodes.path(1, "clients.pem");
    fs::copy(&alice, &list).expect("copied");
    let clients = format!("client_auth = 'required', client_certificates = {list:?}");
    add_listener(&nodes, &format!("tls = {{ cert = {:?}, key = {:?}, {clients} }}", files.cert, files.key));
    // Joins bob's certificate to a file without a line end, and returns the warning.
    let join = |path: &std::path::Path| {
        let before = fs::read_to_string(path).expect("it exists");
        fs::write(path, before.trim_end().to_owned() + &fs::read_to_string(&bob).expect("it exists")).expect("written");
        format!("{}, line {}: a certificate is skipped", path.display(), before.trim_end().lines().count())
    };
    let warnings = [
        format!("tls.client_certificates {}", join(&list)),
        format!("tls.cert {}", join(&files.cert)),
        format!("cluster.tls.ca {}", join(&home.join("certs/ca.pem"))),
    ];

    let check = |client: &std::path::Path| {
        let mut command = program();
        command.args(["config", "check", "--config"]).arg(nodes.path(1, "chronik.toml"));
        command.arg("--client-certificate").arg(client).run()
    };
    let said = check(&alice).ok().all();
    assert!(warnings.iter().all(|warning| said.contains(warning)), "{said}");
    assert!(!check(&bob).is_ok(), "it stays untrusted");

    nodes.start_first();
    let counts = || warnings.each_ref().map(|it| read_log(&nodes.path(1, "log"), usize::MAX).matches(it).count());
    nodes.wait("the start has warned", || counts() == [1; 3]);
    nodes.process(1).signal(Signal::HUP);
    nodes.wait("the reload has warned", || counts() == [2; 3]);
    fs::write(&list, fs::read_to_string(&list).expect("it exists") + "# a comment\n").expect("written");
    nodes.wait("the change of a file has warned", || counts()[0] == 3);
}

#[test]
fn skipped_authorities_of_the_store_and_of_a_provider_are_logged_only_at_the_start_and_at_reloads() {
    let mut nodes = with_tls("");
    let ca = Authority::new().write(&nodes.path(1, "servers.pem"));
    let pem = fs::read_to_string(&ca).expect("it exists");
    fs::write(&ca, format!("{pem}  {pem}")).expect("written");
    // The port is this test's, and closes each connection.
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("https://{}", server.local_addr().expect("an address"));
    std::thread::spawn(move || server.incoming().for_each(drop));
    let provider = format!("jwks = '{url}/keys', jwks_ca = {ca:?}, issuer = 'i', audience = ['a']");
    add_listener(&nodes, &format!("sasl = {{ mechanisms = ['OAUTHBEARER'], oauthbearer = {{ {provider} }} }}"));
    let credentials = nodes.path(1, "credentials");
    fs::write(&credentials, "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n").expect("written");
    let remote = format!(
        "remote = {{ url = 's3://bucket', region = 'r', endpoint = '{url}', ca = {ca:?}, credentials = 'file', \
         credentials_file = {credentials:?} }}\nkafka.listeners ="
    );
    nodes.edit(1, "kafka.listeners =", &remote);
    let skipped = format!("{}, line {}: a certificate is skipped", ca.display(), pem.lines().count() + 1);
    let keys = ["kafka.listeners[1].sasl.oauthbearer.jwks_ca", "remote.ca"];

    let mut check = program();
    check.args(["config", "check", "--json", "--config"]).arg(nodes.path(1, "chronik.toml"));
    let ran = check.run().ok();
    assert!(ran.err.is_empty(), "{ran:?}");
    let report = ran.json();
    let warnings = Vec::from_iter(report["warnings"].as_array().expect("a list").iter().map(ToString::to_string));
    for key in keys {
        assert_eq!(warnings.iter().filter(|it| it.contains(key) && it.contains(&skipped)).count(), 1, "{report}");
    }

    nodes.start_first();
    let count = |text: &str| read_log(&nodes.path(1, "log"), usize::MAX).matches(text).count();
    let counts = || keys.map(|key| count(&format!("{key} {skipped}")));
    nodes.wait("the keys were read twice", || count("the keys for OAUTHBEARER cannot be read") >= 2);
    assert_eq!((counts(), count(&skipped)), ([1, 1], 2));
    nodes.process(1).signal(Signal::HUP);
    nodes.wait("the reload has warned", || counts() == [2, 2]);
}

#[tokio::test]
async fn wrong_passwords_are_named_until_their_client_stops() {
    let mut nodes = with_tls("");
    let listener = add_listener(&nodes, "sasl = { mechanisms = ['PLAIN'] }");
    nodes.start_first();
    nodes.join(OTHER);
    let log_in = async || {
        let mut client = Client::at(listener.parse().expect("an address")).await;
        client.ask(SaslHandshakeRequest { mechanism: "PLAIN".into() }).await;
        let auth_bytes = Secret(b"\0app\0wrong"[..].into());
        assert_ne!(client.ask(SaslAuthenticateRequest { auth_bytes }).await.error_code, 0);
    };
    // Further wrong passwords would have to wait.
    for _ in 0..10 {
        join_all((0..5).map(|_| log_in())).await;
    }
    let problem = nodes.shows(OTHER, Kind::LoginsWait, "Find the clients at this address");
    assert!(problem["what"].to_string().contains("user app from 127.0.0.1 wait on node 1"), "{problem}");
    nodes.ends(Kind::LoginsWait);
}
