//! Tests of the admin endpoint over a socket, with a mock broker.

use super::*;
use crate::http::router::{Request, Route, Service, Takes};
use crate::http::server::{HEAD_BYTES_MAX, HEADERS_MAX};
use crate::http::{Error, Response};
use crate::metrics::exposition::Names;
use chronik_core::security::Principal;
use chronik_runtime::audit::NoAudit;
use chronik_runtime::identity::Identity;
use chronik_runtime::metrics::{
    GroupSample, Metrics, MetricsSource, PartitionLag, PartitionSample, Snapshot, ThrottleSample,
};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

/// One topic with two partitions, and a group whose name tries to break out of its label.
struct MockBroker;

#[async_trait::async_trait]
impl MetricsSource for MockBroker {
    async fn snapshot(&self) -> Snapshot {
        let partition = |partition, log_end| PartitionSample {
            topic: "orders".into(),
            partition,
            log_end,
            high_watermark: log_end,
            under_min_isr: partition == 1,
            leads: true,
            under_replicated: partition == 1,
            ..PartitionSample::default()
        };
        let lag = PartitionLag { topic: "orders".into(), partition: 0, committed: 40, lag: 2 };
        Snapshot {
            partitions: vec![partition(0, 42), partition(1, 7)],
            groups: vec![GroupSample {
                kind: "classic",
                protocol_type: "consumer".into(),
                group: "bil\"l\ning\\".into(),
                state: "Stable".into(),
                members: 3,
                partitions: vec![lag],
            }],
            throttles: vec![
                ThrottleSample { side: "leader", rate: Some(1_000), bytes: 70, waits: 3 },
                ThrottleSample { side: "follower", rate: None, bytes: 0, waits: 0 },
            ],
            ..Snapshot::default()
        }
    }
}

struct Running {
    address: SocketAddr,
    readiness: Readiness,
    metrics: Arc<Metrics>,
    stop: oneshot::Sender<()>,
    task: tokio::task::JoinHandle<()>,
}

async fn start(connections: u32) -> Running {
    let mut config = chronik_config::Admin { connections, ..Default::default() };
    config.listen.port = 0;
    let admin = Admin::bind(&config, None).await.expect("a free port").expect("enabled");
    let address = admin.local_address().expect("bound");
    let (readiness, metrics) = (Readiness::not_yet("logs are being opened"), Arc::new(Metrics::default()));
    let access = Access::new(&config, Arc::new(NoAudit)).expect("no token");
    let names = Names { api: |key| format!("Api{key}"), ..Names::default() };
    let exposition = Exposition::new(metrics.clone(), Arc::new(MockBroker), names);
    let state = Arc::new(AdminState::new(readiness.clone(), exposition, access));
    let (stop, stopped) = oneshot::channel::<()>();
    let task = tokio::spawn(admin.serve(state, async move {
        let _ = stopped.await;
    }));
    Running { address, readiness, metrics, stop, task }
}

/// The complete response to a request that closes its connection.
async fn ask(address: SocketAddr, head: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream.write_all(format!("{head}\r\nHost: x\r\nConnection: close\r\n\r\n").as_bytes()).await.expect("sent");
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8(answer).expect("text")
}

#[tokio::test]
async fn readyz_returns_503_with_the_reason_until_the_broker_is_ready() {
    let admin = start(4).await;
    assert!(ask(admin.address, "GET /healthz HTTP/1.1").await.starts_with("HTTP/1.1 200"));
    let before = ask(admin.address, "GET /readyz HTTP/1.1").await;
    assert!(before.starts_with("HTTP/1.1 503") && before.contains("logs are being opened"), "{before}");
    admin.readiness.set_ready();
    assert!(ask(admin.address, "GET /readyz HTTP/1.1").await.starts_with("HTTP/1.1 200"));
    admin.readiness.set_not_ready("the broker is stopping");
    assert!(ask(admin.address, "GET /readyz HTTP/1.1").await.contains("stopping"));
}

#[tokio::test]
async fn a_scrape_contains_counters_and_collected_values() {
    let admin = start(4).await;
    admin.metrics.api(3).requests.add(5);
    admin.metrics.api(3).latency.observe(Duration::from_millis(1));
    admin.metrics.api(3).error(3);
    admin.metrics.topic("orders").produced_records.add(42);
    let scrape = ask(admin.address, "GET /metrics HTTP/1.1").await;
    for line in [
        "chronik_requests_total{api=\"Api3\"} 5",
        "chronik_request_errors_total{api=\"Api3\",error=\"3\"} 1",
        "chronik_request_duration_seconds_count{api=\"Api3\"} 1",
        "chronik_topic_produced_records_total{topic=\"orders\"} 42",
        "chronik_partition_high_watermark{topic=\"orders\",partition=\"0\"} 42",
        "chronik_under_min_isr_partitions 1",
        "chronik_under_replicated_partitions 1",
        "chronik_group_members{group=\"bil\\\"l\\ning\\\\\",state=\"Stable\"} 3",
        "chronik_group_lag{group=\"bil\\\"l\\ning\\\\\",topic=\"orders\",partition=\"0\"} 2",
        "chronik_replication_throttle_rate_bytes{side=\"leader\"} 1000",
        "chronik_replication_throttled_bytes_total{side=\"leader\"} 70",
        "chronik_replication_throttle_waits_total{side=\"follower\"} 0",
        "chronik_ready 0",
        "# EOF",
    ] {
        assert!(scrape.lines().any(|found| found == line), "{line} in {scrape}");
    }
    assert!(!scrape.contains("throttle_rate_bytes{side=\"follower\"}"), "there is no limit to be shown");
    for name in [
        "process_cpu_seconds_total ",
        #[cfg(any(target_os = "macos", not(feature = "portable")))]
        "process_resident_memory_bytes ",
        "chronik_build_info{version=",
    ] {
        assert!(scrape.lines().any(|line| line.starts_with(name)), "{name} in {scrape}");
    }
}

#[tokio::test]
async fn other_pages_methods_and_endless_heads_are_refused() {
    let admin = start(4).await;
    assert!(ask(admin.address, "GET /etc/passwd HTTP/1.1").await.starts_with("HTTP/1.1 404"));
    assert!(ask(admin.address, "POST /metrics HTTP/1.1").await.starts_with("HTTP/1.1 405"));
    let long = format!("GET /healthz HTTP/1.1\r\nX: {}", "a".repeat(HEAD_BYTES_MAX));
    assert!(!ask(admin.address, &long).await.starts_with("HTTP/1.1 200"));
    let many: String = (0..=HEADERS_MAX).map(|index| format!("\r\nX-{index}: 1")).collect();
    assert!(!ask(admin.address, &format!("GET /healthz HTTP/1.1{many}")).await.starts_with("HTTP/1.1 200"));
    assert!(ask(admin.address, "GET / HTTP/1.1").await.contains("/readyz"));
}

#[tokio::test]
async fn connections_above_the_limit_are_closed_and_slots_released() {
    let admin = start(1).await;
    let mut first = TcpStream::connect(admin.address).await.expect("it listens");
    first.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("sent");
    let mut head = [0; 12];
    first.read_exact(&mut head).await.expect("served");
    assert_eq!(ask(admin.address, "GET /healthz HTTP/1.1").await, "");
    drop(first);
    while ask(admin.address, "GET /healthz HTTP/1.1").await.is_empty() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn it_stops_with_an_idle_connection() {
    let admin = start(4).await;
    let _idle = TcpStream::connect(admin.address).await.expect("it listens");
    admin.stop.send(()).expect("it runs");
    admin.task.await.expect("it ended by itself");
    assert!(TcpStream::connect(admin.address).await.is_err());
}

/// A port whose only route sends the name of the client and its body back, in two parts.
struct Echo;

impl Service for Echo {
    type Callers = ();

    async fn admit(&self, (): (), _: &Request) -> Result<Identity, Error> {
        Ok(Identity { principal: Principal::user("alice"), ..Identity::anonymous() })
    }

    fn error(_: &str, error: Error) -> Response {
        error.into_text()
    }
}

#[tokio::test]
async fn a_route_gets_the_identity_and_a_checked_body_and_may_stream() {
    let echo = Route::new(&["PUT"], "/echo", (), |_, request: Request| async move {
        let parts = [request.visitor.identity.principal.to_string().into(), request.body];
        let frames = parts.map(|part| Ok::<_, std::io::Error>(hyper::body::Frame::data(part)));
        Ok(Response::new(http_body_util::StreamBody::new(futures_util::stream::iter(frames))))
    });
    let routes = vec![echo.takes(Takes { media_types: &["a/b", "c/d"], bytes_max: 3, ..Takes::JSON })];
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let (address, router) =
        (listener.local_addr().expect("bound"), Arc::new(Router { service: Arc::new(Echo), routes }));
    tokio::spawn(async move { server::accept("a test", &listener, 64, None, router, std::future::pending()).await });
    for (line, kind, body, status, part) in [
        ("PUT /echo", "C/D; charset=utf-8", "abc", 200, "\r\nUser:alice\r\n3\r\nabc\r\n"),
        ("PUT /echo", "a/b", "abcd", 400, "at most 3 bytes"),
        ("PUT /echo", "text/plain", "abc", 415, "a/b or c/d"),
        ("GET /echo", "a/b", "", 405, "allow: PUT"),
        ("PUT /other", "a/b", "", 404, "no such page"),
    ] {
        let request = chronik_kit::http::Request::new(line).headers(&format!("content-type: {kind}")).body(body);
        let response = tokio::task::spawn_blocking(move || request.send(address)).await.expect("it ends");
        let response = response.expect("a response");
        assert!(response.status == status && response.to_string().contains(part), "{line}: {response}");
    }
}

/// The image listens on all addresses, so this test starts no broker.
#[tokio::test]
async fn the_image_for_development_has_no_console_and_no_route_for_changes() {
    let text = include_str!("../../../packaging/image/dev/chronik.toml");
    let config = chronik_config::load_text("image", text, &Default::default()).expect("valid").config;
    let options = chronik_node::cluster::StartOptions { faults: Some(Default::default()), ..Default::default() };
    let takes_changes = |config: &chronik_config::Config| {
        let observed = crate::observed::Observed::new(config.node.id, None);
        let (readiness, address) = (observed.readiness(), SocketAddr::from(([127, 0, 0, 1], 0)));
        let page = Page::new(config, &options, observed, readiness, Arc::default(), address, address);
        routes::all(page.allows_changes).iter().any(|route| route.callers == routes::Callers::Developers)
    };
    assert_eq!(config.console_listener(), None);
    assert!(!takes_changes(&config));
    assert!(takes_changes(&chronik_config::Config::default()), "a broker for tests on loopback takes them");
}
