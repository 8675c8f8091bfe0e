//! Each route refuses the same callers in the same way, on the leader of its topic and on another node.

use super::*;
use crate::broker::assigned;
use crate::cluster::{configs, loopback, start_all};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_api::config::{Listener, Mechanisms, Millis, Principals, Sasl, SaslMechanism};
use chronik_cluster::sasl::scram::salt_password;
use chronik_core::security::{Operation, Principal, ScramMechanism};
use chronik_proto_kafka::Secret;
use chronik_proto_kafka::api::alter_user_scram_credentials::*;
use chronik_proto_kafka::api::create_acls::{AclCreation, CreateAclsRequest};
use chronik_proto_kafka::api::metadata::MetadataRequest;
use std::io::BufReader;
use std::net::TcpStream;
use std::path::Path;

/// The routes, with the right that each needs on its topic.
const ROUTES: [(&str, Option<Operation>); 12] = [
    ("POST /topics/TOPIC", Some(Operation::Write)),
    ("POST /topics/TOPIC/partitions/0", Some(Operation::Write)),
    ("POST /topics/TOPIC/records", Some(Operation::Write)),
    ("GET /topics/TOPIC/records?from=earliest&wait=0", Some(Operation::Read)),
    (STREAM, Some(Operation::Read)),
    ("GET /topics/TOPIC", Some(Operation::DescribeConfigs)),
    ("GET /topics/TOPIC/partitions", Some(Operation::Describe)),
    ("GET /topics/TOPIC/partitions/0", Some(Operation::Describe)),
    ("GET /topics/TOPIC/partitions/0/offsets", Some(Operation::Describe)),
    ("GET /topics", None),
    ("GET /openapi.json", None),
    ("POST /consumers/group", None),
];
const STREAM: &str = "GET /topics/TOPIC/records?from=latest";

/// Each has the right of its name on the topics that begin with `t`, and then also Describe.
const USERS: [(&str, Option<Operation>); 5] = [
    ("configs", Some(Operation::DescribeConfigs)),
    ("write", Some(Operation::Write)),
    ("read", Some(Operation::Read)),
    ("describe", Some(Operation::Describe)),
    ("nothing", None),
];

/// Two nodes. The first has the only replica of the topic `t`. The first Kafka listener needs no login.
async fn cluster(home: &Path, needs_login: bool) -> Vec<Running> {
    let configs = configs(home, 2, |config| {
        switch_on(config);
        (config.limits.shutdown_ms, config.cluster.session_timeout_ms) = (Millis::seconds(1), Millis::minutes(1));
        let open = Listener { name: "open".into(), listen: loopback(0), ..Listener::default() };
        let sasl = Sasl { mechanisms: Mechanisms(vec![SaslMechanism::ScramSha256]), ..Sasl::default() };
        config.kafka.listeners = vec![open.clone(), Listener { name: "users".into(), sasl, ..open }];
        config.http.listener = (!needs_login).then(|| "open".into());
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal::anonymous()]);
    });
    let nodes = start_all(configs).await;
    let mut admin = Client::to(&nodes[0]).await;
    for (user, operation) in USERS.into_iter().filter(|_| needs_login) {
        let (mechanism, salt, iterations) = (ScramMechanism::Sha256, &b"a salt that is long enough"[..], 4_096);
        let upsertions = vec![ScramCredentialUpsertion {
            name: user.into(),
            mechanism: mechanism.number(),
            iterations,
            salt: salt.into(),
            salted_password: Secret(salt_password(mechanism, b"secret", salt, iterations as u32).into()),
            keep_old_ms: 0,
        }];
        let set = admin.ask(AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await;
        assert_eq!(set.results[0].error_code, 0);
        let Some(operation) = operation else { continue };
        let allow = |operation: Operation| AclCreation {
            resource_type: 2,
            resource_name: "t".into(),
            resource_pattern_type: 4,
            principal: (&*format!("User:{user}")).into(),
            host: "127.0.0.1".into(),
            operation: operation.number(),
            permission_type: 3,
        };
        // Write and Read imply Describe.
        let describe = (operation == Operation::DescribeConfigs).then_some(Operation::Describe);
        let creations = describe.into_iter().chain([operation]).map(allow).collect();
        assert_eq!(admin.ask(CreateAclsRequest { creations }).await.results[0].error_code, 0);
    }
    admin.create(assigned("t", &[&[1]], &[])).await;
    for node in &nodes {
        let mut client = Client::to(node).await;
        until("the node knows the topic", async || topics(&mut client).await == ["t"]).await;
    }
    nodes
}

async fn topics(client: &mut Client) -> Vec<String> {
    let all = client.ask(MetadataRequest { topics: None, ..Default::default() }).await.topics;
    all.into_iter().filter(|topic| !topic.is_internal).map(|topic| topic.name.unwrap_or_default().to_string()).collect()
}

fn request(route: &str, topic: &str, headers: &str) -> Request {
    let request = Request::new(&route.replace("TOPIC", topic)).headers(headers);
    match route {
        STREAM => request.headers("accept: text/event-stream"),
        _ if route.starts_with("GET") => request,
        _ => request.headers("content-type: application/vnd.kafka.json.v2+json").body(r#"{"records":[{"value":1}]}"#),
    }
}

fn login(user: &str, password: &str) -> String {
    format!("authorization: Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

/// A connection to each node. A connection remembers its login, which saves time.
struct Connections(Vec<BufReader<TcpStream>>);

impl Connections {
    fn to(nodes: &[Running]) -> Self {
        let connect = |node: &Running| BufReader::new(TcpStream::connect(node.http.expect("on")).expect("it listens"));
        Self(nodes.iter().map(connect).collect())
    }

    fn send(&mut self, request: &Request) -> [Response; 2] {
        [0, 1].map(|node| request.send_and_keep_open(&mut self.0[node]).expect("a complete response"))
    }

    /// Asserts that both nodes refuse the request with this code and the same body.
    #[track_caller]
    fn refuse(&mut self, route: &str, topic: &str, headers: &str, code: u32) -> Response {
        let [leader, other] = self.send(&request(route, topic, headers));
        let case = format!("{route} for {topic} with {headers}: {leader}\n{other}");
        assert_eq!((leader.status, &leader.body), (other.status, &other.body), "{case}");
        let body: Value = serde_json::from_str(&leader.body).expect(&case);
        assert_eq!((u32::from(leader.status), &body["error_code"]), (code / 100, &json!(code)), "{case}");
        leader
    }
}

const OTHER_SITES: [&str; 3] = ["origin: https://example.org", "origin: null", "sec-fetch-site: cross-site"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_route_needs_a_login_its_right_and_its_topic() {
    let home = tempfile::tempdir().expect("a directory");
    let nodes = cluster(home.path(), true).await;
    let mut both = Connections::to(&nodes);
    for (route, _) in ROUTES {
        for headers in ["", "cookie: a=b", "host: example.org"] {
            assert!(both.refuse(route, "t", headers, 40101).head.contains("www-authenticate: Basic"));
        }
    }
    both.refuse(ROUTES[0].0, "t", &login("write", "wrong"), 40101);
    for (user, right) in USERS {
        let login = login(user, "secret");
        for (route, needed) in ROUTES {
            for site in OTHER_SITES {
                both.refuse(route, "t", &format!("{login}\n{site}"), 40301);
            }
            let Some(needed) = needed else { continue };
            both.refuse(route, "t-missing", &login, if right.is_some() { 40401 } else { 40301 });
            let hidden = both.refuse(route, "other", &login, 40301);
            if right.is_none() {
                let existing = both.refuse(route, "t", &login, 40301).body;
                assert_eq!(
                    existing,
                    hidden.body.replace("other", "t"),
                    "the answer does not tell that the topic exists"
                );
            } else if right != Some(needed) && needed != Operation::Describe {
                both.refuse(route, "t", &login, 40301);
            } else if route != STREAM {
                let answers = both.send(&request(route, "t", &login));
                assert_eq!(answers.each_ref().map(|answer| answer.status), [200; 2], "{user} {route}: {answers:?}");
                assert!(route.starts_with("POST") || answers[0].body == answers[1].body, "{route}: {answers:?}");
            }
        }
        let listed = both.send(&request("GET /topics", "", &login)).map(|answer| body(&answer, 200));
        assert_eq!(listed, [0, 1].map(|_| json!(Vec::from_iter(right.map(|_| "t")))));
    }
    let too_large =
        |user| Request::new("POST /topics/t/records").headers(&login(user, "secret")).body(&"x".repeat(1_100_000));
    assert_refused(&send(&nodes[1], too_large("write")), 413, 41301, "max.message.bytes");
    assert_refused(&send(&nodes[1], too_large("describe")), 403, 40301, "lacks a right");
    let mut admin = Client::to(&nodes[0]).await;
    assert_eq!(stored(&mut admin, "t", 0).await.len(), 6, "only the writer has written: by three routes, on two nodes");
    assert_eq!(topics(&mut admin).await, ["t"], "no route creates a topic");
    drop(both);
    futures_util::future::join_all(nodes.into_iter().map(Running::stop)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_of_a_caller_who_may_only_describe_is_audited_as_denied() {
    let home = tempfile::tempdir().expect("a directory");
    let log = home.path().join("audit.log");
    let broker = start(|config| {
        switch_on(config);
        config.audit.file = Some(log.clone());
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal::user("admin")]);
        config.authorization.allow_everyone_if_no_acl_found = true;
    })
    .await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("cleanup.policy", "compact")]).await;
    let creations = vec![AclCreation {
        resource_type: 2,
        resource_name: "t".into(),
        resource_pattern_type: 3,
        principal: "User:*".into(),
        host: "*".into(),
        operation: Operation::Describe.number(),
        permission_type: 3,
    }];
    assert_eq!(client.ask(CreateAclsRequest { creations }).await.results[0].error_code, 0);
    assert_refused(&send(&broker, Request::new("POST /topics/t/records")), 403, 40301, "lacks a right");
    broker.stop().await;
    let audited = std::fs::read_to_string(log).expect("it exists");
    let is_denial = |line: &&str| ["\"denied\"", "\"http\"", "Produce"].iter().all(|part| line.contains(part));
    assert_eq!(audited.lines().filter(is_denial).count(), 1, "{audited}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_login_each_route_refuses_other_sites_and_foreign_hosts() {
    let home = tempfile::tempdir().expect("a directory");
    let nodes = cluster(home.path(), false).await;
    let mut both = Connections::to(&nodes);
    for (route, needed) in ROUTES {
        for site in OTHER_SITES {
            assert!(both.refuse(route, "t", site, 40301).body.contains("Web pages may not"));
        }
        assert!(both.refuse(route, "t", "host: example.org:8082", 40301).body.contains("http.hosts"));
        if needed.is_some() {
            both.refuse(route, "t-missing", "", 40401);
        }
    }
    let mut admin = Client::to(&nodes[0]).await;
    assert_eq!((stored(&mut admin, "t", 0).await, topics(&mut admin).await), (vec![], vec!["t".to_owned()]));
    for host in ["host: 127.0.0.1:8082", "host: chronik.default.svc"] {
        assert_eq!(both.send(&request(ROUTES[0].0, "t", host)).map(|answer| answer.status), [200; 2]);
    }

    let described = both.send(&request("GET /openapi.json", "", "")).map(|answer| body(&answer, 200));
    for (path, methods) in described[0]["paths"].as_object().expect("paths") {
        let path = path.replace("{topic}", "TOPIC").replace("{partition}", "0");
        for method in ["get", "post", "put", "delete"].into_iter().filter(|method| methods.get(method).is_some()) {
            let line = format!("{} {path}", method.to_uppercase());
            let is_tried = ROUTES.iter().any(|(route, _)| route.split('?').next() == Some(&line));
            // Webhooks have no logins, and tests of their own.
            assert!(
                is_tried || path.starts_with("/consumers") || path.starts_with("/webhooks"),
                "the table lacks {line}"
            );
        }
    }
    drop(both);
    futures_util::future::join_all(nodes.into_iter().map(Running::stop)).await;
}
