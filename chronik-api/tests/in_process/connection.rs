//! Tests of the order and the limits of one connection, with requests that the test answers itself, and of waiting
//! requests whose client disconnects.

mod closing;

use crate::broker::*;
use bytes::Bytes;
use chronik_admin::tls as client;
use chronik_api::config::{Config, Millis, ServerTls};
use chronik_kafka::answer::{Answer, Close, Dispatch, Encoded};
use chronik_kafka::connection::{Ended, Limits, serve};
use chronik_kafka::tls::TlsStream;
use chronik_kit::authority::Authority;
use chronik_node::tls::credentials::ServerCredentials;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{InFile, Part};
use chronik_runtime::memory_budget::MemoryBudget;
use chronik_runtime::metrics::Metrics;
use std::fs::File;
use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// The first byte of a frame selects how it is answered.
const AT_ONCE: u8 = b'n';
const LATER: u8 = b'l';
const ALONE: u8 = b'x';
const ALONE_AND_NOT_AT_ALL: u8 = b'y';
const NOT_AT_ALL: u8 = b'0';
const REFUSED: u8 = b'!';

/// A dispatched request. Dropping it fails the request.
struct Seen {
    frame: Bytes,
    answer: Option<oneshot::Sender<()>>,
}

impl Seen {
    fn give(&mut self) {
        let _ = self.answer.take().expect("given once").send(());
    }

    /// Whether the connection still waits for the response.
    fn is_awaited(&self) -> bool {
        self.answer.as_ref().is_some_and(|answer| !answer.is_closed())
    }
}

/// Answers each frame with its own content.
struct Echo(mpsc::UnboundedSender<Seen>);

impl Dispatch for Echo {
    fn dispatch(&mut self, frame: Bytes) -> Result<Answer, Close> {
        let kind = frame[0];
        let mut encoded = Encoded::new();
        encoded.push(Bytes::copy_from_slice(&(frame.len() as i32).to_be_bytes()).into());
        encoded.push(frame.clone().into());
        let (answer, given) = oneshot::channel();
        let _ = self.0.send(Seen { frame, answer: Some(answer) });
        let working = Box::pin(async move {
            match given.await {
                Ok(()) => Ok((kind != ALONE_AND_NOT_AT_ALL).then_some(encoded)),
                Err(_) => Err(Close("the story is over".to_owned())),
            }
        });
        Ok(match kind {
            LATER => Answer::Later(working),
            ALONE | ALONE_AND_NOT_AT_ALL => Answer::Exclusive(working),
            NOT_AT_ALL => Answer::Nothing,
            REFUSED => return Err(Close("refused".to_owned())),
            _ => {
                let mut encoded = Encoded::new();
                encoded.push(Bytes::from_static(&[0, 0, 0, 1, AT_ONCE]).into());
                Answer::Ready(encoded)
            }
        })
    }
}

/// Answers each frame with its own content, then with bytes of a file, then with its content again.
struct FromFile {
    file: Arc<File>,
    bytes: usize,
}

impl Dispatch for FromFile {
    fn dispatch(&mut self, frame: Bytes) -> Result<Answer, Close> {
        let length = (2 * frame.len() + self.bytes) as i32;
        let mut encoded = Encoded::new();
        encoded.push(Bytes::copy_from_slice(&length.to_be_bytes()).into());
        encoded.push(frame.clone().into());
        // In two parts, like two runs of a log.
        let half = self.bytes / 2;
        for (position, bytes) in [(0, half), (half, self.bytes - half)] {
            encoded.push(Part::InFile(InFile { file: self.file.clone(), position: position as u64, bytes }));
        }
        encoded.push(frame.into());
        Ok(Answer::Ready(encoded))
    }
}

/// Both ends of a connection.
struct Harness {
    client: TcpStream,
    seen: mpsc::UnboundedReceiver<Seen>,
    ended: JoinHandle<Ended>,
}

async fn harness(adjust: impl FnOnce(&mut Limits)) -> Harness {
    let (echo, seen) = mpsc::unbounded_channel();
    let (client, ended, _) = connect(Echo(echo), adjust).await;
    Harness { client, seen, ended }
}

fn limits() -> Limits {
    Limits {
        request_bytes_max: 1 << 20,
        pending_requests_max: 64,
        pending_bytes_max: 1 << 20,
        idle: Duration::from_secs(600),
        frame_within: Duration::from_secs(600),
        receive_bytes_per_second: 1,
        send_stall: Duration::from_secs(600),
    }
}

async fn connect(
    dispatch: impl Dispatch,
    adjust: impl FnOnce(&mut Limits),
) -> (TcpStream, JoinHandle<Ended>, Arc<Metrics>) {
    let mut limits = limits();
    adjust(&mut limits);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("it listens");
    let (stream, _) = listener.accept().await.expect("it comes");
    let metrics = Arc::new(Metrics::default());
    let counted = metrics.clone();
    let ended = tokio::spawn(async move {
        serve(stream, dispatch, limits, MemoryBudget::new(1 << 24), &counted, std::future::pending()).await
    });
    (client, ended, metrics)
}

impl Harness {
    async fn send(&mut self, frames: &[&[u8]]) {
        let mut bytes = Vec::new();
        for frame in frames {
            bytes.extend_from_slice(&(frame.len() as i32).to_be_bytes());
            bytes.extend_from_slice(frame);
        }
        self.client.write_all(&bytes).await.expect("sent");
    }

    async fn seen(&mut self) -> Seen {
        self.seen.recv().await.expect("it is dispatched")
    }

    async fn answer(&mut self) -> Vec<u8> {
        let length = self.client.read_i32().await.expect("an answer");
        let mut body = vec![0; usize::try_from(length).expect("a length")];
        self.client.read_exact(&mut body).await.expect("all of it");
        body
    }

    /// Waits until the connection has no more work.
    async fn settle(&self) {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn pipelined_requests_are_dispatched_immediately_and_answered_in_order() {
    let mut harness = harness(|_| {}).await;
    harness.send(&[b"l0", b"l1", b"n", b"l3", b"l4"]).await;
    let mut seen = Vec::new();
    for _ in 0..5 {
        // All are dispatched before the first is answered, so that produce requests share a sync.
        seen.push(harness.seen().await);
    }
    assert_eq!(seen.iter().map(|it| &it.frame[..]).collect::<Vec<_>>(), [&b"l0"[..], b"l1", b"n", b"l3", b"l4"]);
    for late_first in [4, 3, 1] {
        seen[late_first].give();
    }
    harness.settle().await;
    assert_eq!(harness.client.try_read(&mut [0; 1]).ok(), None, "later responses wait for the first");
    seen[0].give();
    for expected in [&b"l0"[..], b"l1", b"n", b"l3", b"l4"] {
        assert_eq!(harness.answer().await, expected);
    }
}

/// Bytes without repeated sections.
fn pattern(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes()[7]).collect()
}

#[tokio::test]
async fn file_ranges_are_sent_in_order_to_a_slow_client() {
    let mut file = tempfile::tempfile().expect("a file");
    // More than the kernel's socket buffers hold.
    let inside = pattern(24 << 20);
    file.write_all(&inside).expect("written");
    let dispatch = FromFile { file: Arc::new(file), bytes: inside.len() };
    let (mut client, _ended, metrics) = connect(dispatch, |_| {}).await;
    client.write_all(b"\0\0\0\x02ab\0\0\0\x02cd").await.expect("sent");
    for context in [b"ab", b"cd"] {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let length = client.read_i32().await.expect("an answer");
        let mut body = vec![0; usize::try_from(length).expect("a length")];
        client.read_exact(&mut body).await.expect("all of it");
        assert!(
            body == [&context[..], &inside, context].concat(),
            "the answer to {context:?} is not what it was made of"
        );
    }
    // The bytes are counted after the response was sent, which the client may receive earlier.
    while metrics.sent_from_files_bytes.get() < 2 * inside.len() as u64 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(metrics.sent_bytes.get(), 2 * (inside.len() as u64 + 8));
    assert_eq!(metrics.sent_from_files_bytes.get(), 2 * inside.len() as u64);
}

/// The kernel cannot encrypt what it sends from a file, so the broker reads it.
#[tokio::test(flavor = "multi_thread")]
async fn file_ranges_are_sent_in_order_to_a_client_with_tls() {
    let home = tempfile::tempdir().expect("a directory");
    let authority = Authority::new();
    let files = authority.issue(home.path(), "broker", &["localhost"]);
    let tls = ServerTls { cert: Some(files.cert), key: Some(files.key), ..ServerTls::default() };
    let credentials = ServerCredentials::load(&tls, "kafka.tls", "test").expect("valid").expect("there are some");
    // More than is encrypted at once, and no multiple of it.
    let content = pattern(1_234_567);
    let mut file = tempfile::tempfile().expect("a file");
    file.write_all(&content).expect("written");
    let dispatch = FromFile { file: Arc::new(file), bytes: content.len() };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let ca = authority.write(&home.path().join("ca.pem"));
    let reader = tokio::task::spawn_blocking(move || {
        let config = client::config(Some(&ca), None).expect("valid");
        let socket = std::net::TcpStream::connect(address).expect("it listens");
        let mut stream = client::connect(socket, "localhost", config).expect("a session");
        // Two requests at once, so that the second response follows the first one directly.
        let frames = [&[0, 0, 0, 3][..], b"abc", &[0, 0, 0, 2], b"de"].concat();
        stream.write_all(&frames).expect("sent");
        [3, 2].map(|frame| {
            let mut answer = vec![0; 4 + 2 * frame + 1_234_567];
            stream.read_exact(&mut answer).expect("a response");
            answer.split_off(4)
        })
    });
    let (socket, _) = listener.accept().await.expect("it comes");
    let stream = TlsStream::accept(socket, credentials.config()).await.expect("a session");
    let metrics = Metrics::default();
    let ended = serve(stream, dispatch, limits(), MemoryBudget::new(1 << 24), &metrics, std::future::pending()).await;
    assert!(matches!(ended, Ended::ByClient), "{ended}");
    let [first, second] = reader.await.expect("no panic");
    assert!(first == [b"abc", &content[..], b"abc"].concat(), "the first response differs");
    assert!(second == [b"de", &content[..], b"de"].concat(), "the second response differs");
    assert_eq!(metrics.sent_from_files_bytes.get(), 0);
}

#[tokio::test]
async fn a_truncated_file_closes_the_connection() {
    let mut file = tempfile::tempfile().expect("a file");
    file.write_all(&pattern(1000)).expect("written");
    let (mut client, ended, _) = connect(FromFile { file: Arc::new(file), bytes: 1001 }, |_| {}).await;
    client.write_all(b"\0\0\0\x02ab").await.expect("sent");
    let mut taken = Vec::new();
    client.read_to_end(&mut taken).await.expect("it ends");
    assert!(taken.len() <= 4 + 2 + 1000, "missing bytes are not replaced");
    let ended = ended.await.expect("it does not panic");
    assert!(ended.to_string().contains("a log was cut"), "{ended}");
}

#[tokio::test]
async fn pending_requests_are_limited_in_number_and_bytes() {
    let mut few = harness(|limits| limits.pending_requests_max = 2).await;
    few.send(&[b"l0", b"l1", b"l2"]).await;
    let mut first = few.seen().await;
    let _second = few.seen().await;
    few.settle().await;
    assert!(few.seen.try_recv().is_err(), "the third exceeds the limit");
    first.give();
    assert_eq!(few.answer().await, b"l0");
    assert_eq!(few.seen().await.frame, &b"l2"[..]);

    let mut small = harness(|limits| limits.pending_bytes_max = 1000).await;
    let large = [&b"l"[..], &[b'.'; 1999]].concat();
    small.send(&[&large, b"l1"]).await;
    let mut first = small.seen().await;
    small.settle().await;
    assert!(small.seen.try_recv().is_err(), "a request above the limit is processed alone");
    first.give();
    assert_eq!(small.answer().await, large);
    assert_eq!(small.seen().await.frame, &b"l1"[..]);
}

#[tokio::test]
async fn exclusive_requests_block_later_ones() {
    let mut harness = harness(|_| {}).await;
    harness.send(&[b"l0", b"x1", b"l2"]).await;
    let mut first = harness.seen().await;
    let mut alone = harness.seen().await;
    first.give();
    assert_eq!(harness.answer().await, b"l0");
    harness.settle().await;
    assert!(harness.seen.try_recv().is_err());
    alone.give();
    assert_eq!(harness.answer().await, b"x1");
    assert_eq!(harness.seen().await.frame, &b"l2"[..]);
}

#[tokio::test]
async fn requests_without_a_response_do_not_block_others() {
    let mut harness = harness(|limits| limits.pending_requests_max = 2).await;
    harness.send(&[b"l0", b"0", b"0", b"0", b"n"]).await;
    let mut first = harness.seen().await;
    for _ in 0..4 {
        harness.seen().await;
    }
    first.give();
    assert_eq!((harness.answer().await, harness.answer().await), (b"l0".to_vec(), b"n".to_vec()));
    // A refused request closes the connection, even if others are waiting.
    harness.send(&[b"l5", b"!"]).await;
    harness.seen().await;
    assert!(matches!(harness.ended.await, Ok(Ended::Refused(_))));
    assert_eq!(harness.client.read(&mut [0; 1]).await.ok(), Some(0));
}

#[tokio::test]
async fn buffered_requests_continue_after_an_exclusive_one_without_a_response() {
    let mut harness = harness(|limits| limits.pending_requests_max = 2).await;
    harness.send(&[b"l0", b"y1", b"n", b"l3"]).await;
    let (mut first, mut silent) = (harness.seen().await, harness.seen().await);
    // Both are complete when the connection polls them: the first is sent, the second has no response.
    silent.give();
    first.give();
    assert_eq!((harness.answer().await, harness.answer().await), (b"l0".to_vec(), b"n".to_vec()));
    assert_eq!(harness.seen().await.frame, &b"n"[..]);
    let mut last = harness.seen().await;
    last.give();
    assert_eq!(harness.answer().await, b"l3");
    // The same without another request before it.
    harness.send(&[b"y4", b"n"]).await;
    harness.seen().await.give();
    assert_eq!(harness.answer().await, b"n");
}

#[tokio::test]
async fn earlier_responses_are_sent_before_a_failure_closes_the_connection() {
    let mut harness = harness(|_| {}).await;
    harness.send(&[b"l0", b"l1", b"l2", b"l3"]).await;
    let (mut first, mut second) = (harness.seen().await, harness.seen().await);
    let (failing, behind) = (harness.seen().await, harness.seen().await);
    // At the next poll, two requests are complete and the third has failed.
    drop(failing);
    second.give();
    first.give();
    assert_eq!((harness.answer().await, harness.answer().await), (b"l0".to_vec(), b"l1".to_vec()));
    assert!(matches!(harness.ended.await, Ok(Ended::Refused(_))));
    assert_eq!(harness.client.read(&mut [0; 1]).await.ok(), Some(0));
    assert!(!behind.is_awaited());
}

#[tokio::test]
async fn pending_requests_are_dropped_when_the_client_disconnects() {
    for full in [false, true] {
        // Also if the limit is reached, so that the connection does not read from the socket.
        let mut harness = harness(|limits| limits.pending_requests_max = if full { 2 } else { 64 }).await;
        harness.send(&[b"l0", b"l1"]).await;
        let (first, second) = (harness.seen().await, harness.seen().await);
        assert!(first.is_awaited() && second.is_awaited());
        drop(harness.client);
        assert!(matches!(harness.ended.await, Ok(Ended::ByClient)), "full: {full}");
        assert!(!first.is_awaited() && !second.is_awaited(), "full: {full}");
    }
}

/// With a limit of one connection, the next client is served only after the first has been removed.
fn one_at_a_time(config: &mut Config) {
    config.limits.connections = 1;
    config.groups.initial_rebalance_delay_ms = Millis::minutes(5);
}

/// Connects repeatedly until the client is served.
async fn next_in(broker: &Running) -> Client {
    loop {
        let mut client = Client::to(broker).await;
        let request = api_versions::ApiVersionsRequest {
            client_software_name: "s".into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        client.send(3, 1, &request).await;
        if client.frame().await.is_some() {
            return client;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn waiting_fetches_and_joins_end_when_their_client_disconnects() {
    let broker = start(one_at_a_time).await;
    let mut client = next_in(&broker).await;
    client.create_topic("t", 1, &[]).await;
    client.send(NAMED_FETCH, 1, &fetch_from("t", 0, 300_000)).await;
    drop(client);
    let mut client = next_in(&broker).await;
    let join = join_group::JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![join_group::JoinGroupRequestProtocol { name: "range".into(), metadata: Bytes::new() }],
        ..Default::default()
    };
    // The coordinator is available when its partition has been created and loaded.
    let find = find_coordinator::FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    client.ask(find).await;
    loop {
        client.send(3, 7, &join).await;
        // A waiting join gets no response; a refused one is retried.
        match tokio::time::timeout(Duration::from_millis(300), client.frame()).await {
            Ok(Some(_)) => continue,
            Ok(None) => panic!("closed"),
            Err(_) => break,
        }
    }
    drop(client);
    let mut client = next_in(&broker).await;
    assert_eq!(client.produce("t", 1, sealed(batch(&["served"]))).await.error_code, 0);
    broker.stop().await;
}

/// A client with a waiting fetch of topic "t" and a produce request behind it, and a second client.
async fn with_waiting_fetch(broker: &Running) -> (Client, Client) {
    let mut parked = Client::to(broker).await;
    parked.create_topic("t", 1, &[]).await;
    parked.create_topic("other", 1, &[]).await;
    parked.send(NAMED_FETCH, 1, &fetch_from("t", 0, 300_000)).await;
    parked.send(NAMED_PRODUCE, 2, &produce_to("other", -1, sealed(batch(&["behind it"])))).await;
    // The next request has taken effect, which another connection can see without a delay.
    let mut other = Client::to(broker).await;
    assert_eq!(other.fetch("other", 0, 60_000).await.high_watermark, 1);
    (parked, other)
}

#[tokio::test]
async fn a_waiting_fetch_delays_only_its_own_connection() {
    let broker = start(|_| {}).await;
    let (mut parked, mut other) = with_waiting_fetch(&broker).await;
    assert_eq!(parked.0.try_read(&mut [0; 1]).ok(), None, "its response waits for that of the fetch");
    assert_eq!(other.produce("t", -1, sealed(batch(&["news"]))).await.error_code, 0);
    assert_eq!(parked.receive::<fetch::FetchRequest>(NAMED_FETCH).await.0, 1);
    assert_eq!(parked.receive::<produce::ProduceRequest>(NAMED_PRODUCE).await.0, 2);
    broker.stop().await;
}

#[tokio::test]
async fn a_stopping_broker_answers_waiting_fetches() {
    let broker = start(|_| {}).await;
    let (mut parked, _) = with_waiting_fetch(&broker).await;
    broker.stop().await;
    let answered = tokio::time::timeout(Duration::from_secs(60), parked.receive::<fetch::FetchRequest>(NAMED_FETCH));
    let (id, answer) = answered.await.expect("the fetch does not wait for records");
    assert_eq!((id, answer.responses[0].partitions[0].error_code), (1, 0));
    assert_eq!(parked.receive::<produce::ProduceRequest>(NAMED_PRODUCE).await.0, 2);
}

/// Checks the memory budget directly.
#[tokio::test]
async fn memory_is_reserved_as_bytes_arrive_and_released_at_the_end() {
    let budget = MemoryBudget::new(4 << 20);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("it listens");
    let (stream, _) = listener.accept().await.expect("it comes");
    let (echo, _seen) = mpsc::unbounded_channel();
    let limits = Limits {
        request_bytes_max: 8 << 20,
        pending_requests_max: 1,
        pending_bytes_max: 1,
        idle: Duration::from_secs(600),
        frame_within: Duration::from_secs(600),
        receive_bytes_per_second: 1,
        send_stall: Duration::from_secs(600),
    };
    let serving = tokio::spawn({
        let budget = budget.clone();
        async move { serve(stream, Echo(echo), limits, budget, &Metrics::default(), std::future::pending()).await }
    });
    client.write_all(&(3i32 << 20).to_be_bytes()).await.expect("sent");
    client.write_all(&[0; 1000]).await.expect("sent");
    tokio::time::sleep(Duration::from_millis(50)).await;
    // A length of three megabytes with only a thousand bytes reserves very little.
    assert!(budget.try_take(3 << 20).is_some());
    client.write_all(&vec![0; 2 << 20]).await.expect("sent");
    // Memory for the two received megabytes is reserved.
    while budget.try_take(3 << 20).is_some() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    drop(client);
    serving.await.expect("it ends");
    assert!(budget.try_take(4 << 20).is_some(), "all memory is released");
}

/// Requests that each hold a part of the memory and need more of it must not block each other. Their wait is not the
/// clients' delay.
#[tokio::test]
async fn requests_that_exceed_the_memory_together_are_read_one_after_the_other() {
    const CLIENTS: usize = 8;
    const FRAME_BYTES: usize = 512 << 10;
    const FIRST_BYTES: usize = 300 << 10;
    let budget = MemoryBudget::new(1 << 20);
    let limits = Limits {
        request_bytes_max: FRAME_BYTES,
        pending_requests_max: 1,
        pending_bytes_max: 1,
        idle: Duration::from_secs(600),
        frame_within: Duration::from_secs(2),
        receive_bytes_per_second: u64::MAX,
        send_stall: Duration::from_secs(600),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        let (stream, _) = listener.accept().await.expect("accepted");
        let (budget, limits) = (budget.clone(), limits.clone());
        let (echo, _) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            serve(stream, Echo(echo), limits, budget, &Metrics::default(), std::future::pending()).await
        });
        client.write_all(&(FRAME_BYTES as i32).to_be_bytes()).await.expect("sent");
        client.write_all(&vec![AT_ONCE; FIRST_BYTES]).await.expect("sent");
        clients.push(client);
    }
    while budget.try_take(128 << 10).is_some() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let answers = clients.into_iter().map(|mut client| {
        tokio::spawn(async move {
            client.write_all(&vec![AT_ONCE; FRAME_BYTES - FIRST_BYTES]).await?;
            client.read_exact(&mut [0; 5]).await
        })
    });
    for answer in answers.collect::<Vec<_>>() {
        assert_eq!(answer.await.expect("no panic").expect("the request is answered"), 5);
    }
    assert!(budget.try_take(1 << 20).is_some(), "all memory is released");
}

#[tokio::test]
async fn a_client_that_is_faster_than_the_broker_lets_other_tasks_run() {
    const FRAME_BYTES: usize = 64 << 10;
    struct Slow(mpsc::UnboundedSender<()>);

    impl Dispatch for Slow {
        fn dispatch(&mut self, _: Bytes) -> Result<Answer, Close> {
            std::thread::sleep(Duration::from_millis(1));
            self.0.send(()).expect("the test waits");
            Ok(Answer::Nothing)
        }
    }

    let (report, mut dispatched) = mpsc::unbounded_channel();
    let mut client = connect(Slow(report), |_| {}).await.0.into_std().expect("a socket");
    client.set_nonblocking(false).expect("a socket");
    let frame = [&(FRAME_BYTES as i32).to_be_bytes()[..], &[0; FRAME_BYTES]].concat();
    std::thread::spawn(move || client.write_all(&frame.repeat(400)));
    let other = tokio::spawn(async move {
        let mut all = Vec::new();
        while let frames @ 1.. = dispatched.recv_many(&mut all, 400).await {
            assert!(frames <= 20, "{frames} frames without a pause");
        }
        all.len()
    });
    assert_eq!(other.await.expect("it had its turns"), 400);
}
