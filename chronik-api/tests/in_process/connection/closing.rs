//! The requests of a client that disconnects while its connection is paused still take effect.

use super::*;
use chronik_kafka::context::{ConnectionContext, ListenerContext};
use tokio::time::{sleep, timeout};

/// Longer than a paused connection needs to notice that its client has gone.
const NOTICED: Duration = Duration::from_millis(1_200);
const PATIENCE: Duration = Duration::from_secs(20);

/// Like [`Echo`], with a quota that the first request exceeds for a day.
struct Throttled(Echo, Duration);

impl Dispatch for Throttled {
    fn dispatch(&mut self, frame: Bytes) -> Result<Answer, Close> {
        self.1 = Duration::from_secs(86_400);
        self.0.dispatch(frame)
    }

    fn pause(&self) -> Duration {
        self.1
    }
}

async fn throttled() -> Harness {
    let (echo, seen) = mpsc::unbounded_channel();
    let (client, ended, _) = connect(Throttled(Echo(echo), Duration::ZERO), |_| {}).await;
    Harness { client, seen, ended }
}

/// The frames that are dispatched until the connection ends.
async fn remaining(ended: JoinHandle<Ended>, mut seen: mpsc::UnboundedReceiver<Seen>) -> Vec<Bytes> {
    timeout(PATIENCE, ended).await.expect("it ends").expect("no panic");
    std::iter::from_fn(|| seen.try_recv().ok()).map(|seen| seen.frame).collect()
}

#[tokio::test]
async fn a_quota_drops_only_an_incomplete_request() {
    let mut harness = throttled().await;
    harness.client.write_all(b"\0\0\0\x020a\0\0\0\x020b\0\0\0\x020c\0\0\0\x020").await.expect("sent");
    drop(harness.client);
    assert_eq!(remaining(harness.ended, harness.seen).await, ["0a", "0b", "0c"]);
}

/// Other systems discard the received bytes at a reset.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn requests_in_the_socket_outlast_the_reset_that_an_unread_response_causes() {
    let mut harness = throttled().await;
    harness.send(&[b"n"]).await;
    harness.client.peek(&mut [0]).await.expect("a response");
    harness.send(&[b"0a", b"n", b"0b"]).await;
    drop(harness.client);
    assert_eq!(remaining(harness.ended, harness.seen).await, ["n", "0a", "n", "0b"]);
}

#[tokio::test]
async fn a_response_that_cannot_be_sent_drops_no_request() {
    let mut harness = harness(|limits| limits.pending_requests_max = 1).await;
    harness.send(&[b"n", b"n", b"n", b"0a"]).await;
    drop(harness.client);
    assert_eq!(remaining(harness.ended, harness.seen).await, ["n", "n", "n", "0a"]);
}

#[tokio::test]
async fn the_limit_of_pending_requests_drops_none() {
    let mut harness = harness(|limits| limits.pending_requests_max = 1).await;
    harness.send(&[b"l0", b"l1", b"0a"]).await;
    drop(harness.client);
    assert_eq!(remaining(harness.ended, harness.seen).await, ["l0", "l1", "0a"]);
}

#[tokio::test]
async fn an_exclusive_request_is_completed_before_the_following_ones() {
    let mut harness = harness(|_| {}).await;
    harness.send(&[b"l0", b"y1", b"0a"]).await;
    let (waiting, mut exclusive) = (harness.seen().await, harness.seen().await);
    drop(harness.client);
    until("the waiting request is dropped", async || !waiting.is_awaited()).await;
    assert!(exclusive.is_awaited() && harness.seen.is_empty());
    exclusive.give();
    assert_eq!(remaining(harness.ended, harness.seen).await, ["0a"]);
}

/// Like [`Echo`], with the context that handlers get.
struct WithContext(Echo, Arc<ConnectionContext>);

impl Dispatch for WithContext {
    fn dispatch(&mut self, frame: Bytes) -> Result<Answer, Close> {
        self.0.dispatch(frame)
    }

    fn connection(&self) -> Option<&Arc<ConnectionContext>> {
        Some(&self.1)
    }
}

/// A transactional batch that waits for its engine or its schema must not enter its producer's next transaction.
#[tokio::test]
async fn an_exclusive_request_learns_that_its_client_has_disconnected() {
    let listener = ListenerContext { config: Default::default(), advertised_host: String::new(), advertised_port: 0 };
    let context = Arc::new(ConnectionContext::new(Arc::new(listener), ([127, 0, 0, 1], 1).into(), 0));
    let (echo, seen) = mpsc::unbounded_channel();
    let (client, ended, _) = connect(WithContext(Echo(echo), context.clone()), |_| {}).await;
    let mut harness = Harness { client, seen, ended };
    harness.send(&[b"l0", b"y1"]).await;
    let (waiting, exclusive) = (harness.seen().await, harness.seen().await);
    assert!(!context.is_closed());
    drop(harness.client);
    until("the waiting request is dropped", async || !waiting.is_awaited()).await;
    assert!(exclusive.is_awaited() && context.is_closed());
}

#[tokio::test]
async fn an_exclusive_request_keeps_the_connection_for_a_limited_time() {
    let mut harness = harness(|_| {}).await;
    harness.send(&[b"y0"]).await;
    let exclusive = harness.seen().await;
    drop(harness.client);
    sleep(NOTICED).await;
    assert!(exclusive.is_awaited());
    tokio::time::pause();
    sleep(Duration::from_secs(31)).await;
    assert!(harness.ended.is_finished() && !exclusive.is_awaited());
}

/// TLS reads ahead, so the socket ends before the request does.
#[tokio::test]
async fn a_request_in_the_buffers_of_tls_waits_for_memory() {
    let home = tempfile::tempdir().expect("a directory");
    let authority = Authority::new();
    let files = authority.issue(home.path(), "broker", &["localhost"]);
    let tls = ServerTls { cert: Some(files.cert), key: Some(files.key), ..ServerTls::default() };
    let credentials = ServerCredentials::load(&tls, "kafka.tls", "test").expect("valid").expect("there are some");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let socket = std::net::TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
    let config = client::config(Some(&authority.write(&home.path().join("ca.pem"))), None).expect("valid");
    let frame = [NOT_AT_ALL; 17_000];
    let writer = tokio::task::spawn_blocking(move || {
        let mut stream =
            client::connect(socket.try_clone().expect("a socket"), "localhost", config).expect("a session");
        stream.write_all(&(frame.len() as i32).to_be_bytes()).expect("sent");
        stream.write_all(&frame).expect("sent");
        stream.flush().expect("sent");
        socket.shutdown(std::net::Shutdown::Write).expect("it is connected");
        socket
    });
    let (socket, _) = listener.accept().await.expect("it comes");
    let stream = TlsStream::accept(socket, credentials.config()).await.expect("a session");
    let _half_closed = writer.await.expect("no panic");
    let budget = MemoryBudget::new(1 << 20);
    let all_memory = budget.try_take(1 << 20).expect("it is free");
    let (echo, seen) = mpsc::unbounded_channel();
    let ended = tokio::spawn(async move {
        serve(stream, Echo(echo), limits(), budget, &Metrics::default(), std::future::pending()).await
    });
    sleep(NOTICED).await;
    assert!(seen.is_empty());
    drop(all_memory);
    assert!(remaining(ended, seen).await == [&frame[..]]);
}
