//! Server-sent events.

use super::*;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_api::config::{Listener, Mechanisms, Principals, Sasl, SaslMechanism};
use chronik_cluster::sasl::scram::salt_password;
use chronik_core::batch::Compression;
use chronik_core::security::{Operation, Principal, ScramMechanism};
use chronik_proto_kafka::Secret;
use chronik_proto_kafka::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use chronik_proto_kafka::api::create_acls::{AclCreation, CreateAclsRequest};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::{TcpSocket, TcpStream};

struct Events(Lines<BufReader<TcpStream>>);

impl Events {
    /// `headers` are whole lines. HTTP/1.0 has no chunks.
    async fn open(broker: &Running, query: &str, headers: &str) -> Self {
        let mut socket = TcpStream::connect(broker.http.expect("it is on")).await.expect("it listens");
        let request = format!(
            "GET /topics/t/records?{query} HTTP/1.0\r\nhost: localhost\r\naccept: text/event-stream\r\n{headers}\r\n"
        );
        socket.write_all(request.as_bytes()).await.expect("sent");
        let mut events = Self(BufReader::new(socket).lines());
        let head = events.block().await.expect("a head");
        assert_eq!(head["content-type"], "text/event-stream", "{head:?}");
        events
    }

    /// The fields up to an empty line. `None` at the end.
    async fn block(&mut self) -> Option<BTreeMap<String, String>> {
        let mut fields = BTreeMap::new();
        loop {
            let line = tokio::time::timeout(Duration::from_secs(60), self.0.next_line()).await.expect("a line comes");
            match line.ok()?? {
                line if line.is_empty() => return Some(fields),
                line => fields.extend(line.split_once(": ").map(|(name, value)| (name.into(), value.into()))),
            }
        }
    }

    /// The name, the id and the data of the next event.
    async fn next(&mut self) -> Option<[String; 3]> {
        loop {
            let mut fields = self.block().await?;
            if fields.contains_key("data") {
                return Some(["event", "id", "data"].map(|name| fields.remove(name).unwrap_or_default()));
            }
        }
    }

    /// The value and the id of the next record.
    async fn record(&mut self) -> (Value, String) {
        loop {
            let [name, id, data] = self.next().await.expect("an event");
            if name != "cursor" {
                assert_eq!(name, "", "{data}");
                return (serde_json::from_str::<Value>(&data).expect("JSON")["value"].take(), id);
            }
        }
    }

    /// The code of the error with which the stream ends.
    async fn error(&mut self) -> Value {
        loop {
            let [name, _, data] = self.next().await.expect("an event");
            if name != "cursor" {
                assert_eq!((name.as_str(), self.next().await), ("error", None), "{data}");
                return serde_json::from_str::<Value>(&data).expect("JSON")["error_code"].take();
            }
        }
    }
}

#[tokio::test]
async fn a_stream_continues_after_each_event_and_follows_its_topic() {
    let (broker, mut client) = broker_with(1).await;
    write(&mut client, 0, &["0"]).await;
    let mut events = Events::open(&broker, "from=latest", "").await;
    let [name, start, _] = events.next().await.expect("an event");
    assert_eq!(name, "cursor");
    write(&mut client, 0, &["1", "[\n\n2]"]).await;
    let (first, inside) = events.record().await;
    assert_eq!((first, events.record().await.0), (json!(1), json!([2])));
    for (id, next) in [(start, json!(1)), (inside, json!([2]))] {
        assert_eq!(
            Events::open(&broker, "from=latest", &format!("last-event-id: {id}\r\n")).await.record().await.0,
            next
        );
    }
    grow(&mut client, 2).await;
    write(&mut client, 1, &["3"]).await;
    assert_eq!(events.record().await.0, 3);
    delete_topic(&mut client).await;
    assert_eq!(events.error().await, 41601);
}

#[tokio::test]
async fn an_idle_stream_has_comments_and_ends_with_its_broker() {
    let (broker, _) = broker_with(1).await;
    let mut events = Events::open(&broker, "", "").await;
    events.next().await.expect("the cursor");
    assert_eq!(events.block().await.expect("a comment")[""], "idle");
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(15)).await;
    tokio::time::resume();
    assert_eq!(events.block().await.expect("a comment")[""], "idle");
    broker.stop().await;
    assert_eq!(events.next().await, None);
}

#[tokio::test]
async fn a_stream_that_is_cut_within_an_event_does_not_end_like_a_whole_one() {
    /// More than the buffers of the sockets hold.
    const BYTES: usize = 7 << 20;
    let (broker, mut client) = broker_with(1).await;
    assert_eq!(try_write(&mut client, 0, polls::compressed(Compression::Zstd, &[&"x".repeat(BYTES)])).await, 0);
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_recv_buffer_size(64 << 10).expect("set");
    let mut socket = socket.connect(broker.http.expect("it is on")).await.expect("it listens");
    let headers = "host: localhost\r\naccept: text/event-stream\r\nconnection: close";
    let request = format!("GET /topics/t/records?format=text HTTP/1.1\r\n{headers}\r\n\r\n");
    socket.write_all(request.as_bytes()).await.expect("sent");
    socket.read_u8().await.expect("the answer begins");
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(11)).await;
        tokio::time::resume();
    }
    let mut answer = Vec::new();
    let _ = tokio::time::timeout(Duration::from_secs(60), socket.read_to_end(&mut answer)).await.expect("it ends");
    assert!((1_000..BYTES).contains(&answer.len()), "{} bytes", answer.len());
    assert!(!answer.ends_with(b"\r\n0\r\n\r\n"), "it has the last chunk");
}

async fn set_password(admin: &mut Client, user: &str, password: &str) {
    let mechanism = ScramMechanism::Sha256;
    let salt = &b"a salt that is long enough"[..];
    let upsertions = vec![ScramCredentialUpsertion {
        name: user.into(),
        mechanism: mechanism.number(),
        iterations: 4_096,
        salt: salt.into(),
        salted_password: Secret(salt_password(mechanism, password.as_bytes(), salt, 4_096).into()),
        keep_old_ms: 0,
    }];
    assert_eq!(
        admin.ask(AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await.results[0].error_code,
        0
    );
}

async fn add_acl(admin: &mut Client, user: &str, is_allowed: bool) {
    let creations = vec![AclCreation {
        resource_type: 2,
        resource_name: "t".into(),
        resource_pattern_type: 3,
        principal: (&*format!("User:{user}")).into(),
        host: "*".into(),
        operation: Operation::Read.number(),
        permission_type: if is_allowed { 3 } else { 2 },
    }];
    assert_eq!(admin.ask(CreateAclsRequest { creations }).await.results[0].error_code, 0);
}

#[tokio::test]
async fn a_stream_gets_no_record_after_its_password_or_its_right_has_ended() {
    let broker = start(|config| {
        with_http(config);
        let open = Listener { name: "open".into(), listen: config.kafka.listen.clone(), ..Listener::default() };
        let sasl = Sasl { mechanisms: Mechanisms(vec![SaslMechanism::ScramSha256]), ..Sasl::default() };
        config.kafka.listeners = vec![open.clone(), Listener { name: "users".into(), sasl, ..open }];
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal::anonymous()]);
    })
    .await;
    let mut admin = Client::to(&broker).await;
    admin.create_topic("t", 1, &[]).await;
    write(&mut admin, 0, &["1"]).await;
    let mut streams = Vec::new();
    for user in ["alice", "bob"] {
        set_password(&mut admin, user, "secret").await;
        add_acl(&mut admin, user, true).await;
        let login = format!("authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("{user}:secret")));
        let mut events = Events::open(&broker, "", &login).await;
        assert_eq!(events.record().await.0, 1);
        streams.push(events);
    }
    set_password(&mut admin, "alice", "another").await;
    add_acl(&mut admin, "bob", false).await;
    write(&mut admin, 0, &["2"]).await;
    assert_eq!([streams[0].error().await, streams[1].error().await], [40101, 40301]);
}
