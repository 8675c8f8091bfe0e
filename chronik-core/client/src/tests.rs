//! Tests of the client with mock brokers.

use super::*;
use chronik_proto_kafka::api::api_versions::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use chronik_proto_kafka::api::list_offsets::ListOffsetsRequest;
use chronik_proto_kafka::api::metadata::{MetadataResponseBroker, MetadataResponsePartition};
use chronik_proto_kafka::api::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use chronik_proto_kafka::api::sasl_handshake::SaslHandshakeRequest;
use chronik_proto_kafka::{Decoder, RequestHeader, decode_request, encode_response, in_memory};
use chronik_wire::error;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The response of a mock broker to one request; `None` closes the connection.
type Answer = Box<dyn FnMut(RequestHeader, Decoder) -> Option<Vec<u8>> + Send>;

/// Serves connections one after the other, until the test ends.
fn broker(mut answer: Answer) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { return };
            let mut length = [0; 4];
            while stream.read_exact(&mut length).is_ok() {
                let mut frame = vec![0; u32::from_be_bytes(length) as usize];
                stream.read_exact(&mut frame).expect("a whole request");
                let mut input = Decoder::new(frame.into());
                let header = RequestHeader::decode(&mut input).expect("a header");
                match answer(header, input) {
                    Some(bytes) => stream.write_all(&bytes).expect("the client reads"),
                    None => break,
                }
            }
        }
    });
    address
}

fn framed<R: Request>(header: &RequestHeader, response: &R::Response) -> Option<Vec<u8>> {
    Some(in_memory(encode_response::<R>(header.correlation_id, header.api_version, response))?.concat())
}

/// The versions of the mock broker: ApiVersions, the login, and Metadata up to `metadata_max`.
fn versions(metadata_max: i16) -> ApiVersionsResponse {
    let range = |api_key, max_version| ApiVersion { api_key, min_version: 0, max_version };
    ApiVersionsResponse {
        api_keys: vec![range(18, 3), range(17, 1), range(36, 2), range(MetadataRequest::KEY, metadata_max)],
        ..Default::default()
    }
}

fn topic(error: ErrorCode, partition_error: ErrorCode) -> MetadataResponseTopic {
    let partition = MetadataResponsePartition { error_code: partition_error.0, leader_id: 1, ..Default::default() };
    MetadataResponseTopic {
        error_code: error.0,
        name: Some("orders".into()),
        partitions: vec![partition],
        ..Default::default()
    }
}

/// A mock broker whose Metadata responses come from `metadata`, which gets the number of earlier requests.
fn with_metadata(
    mut metadata: impl FnMut(usize, &RequestHeader, MetadataRequest) -> MetadataResponse + Send + 'static,
) -> SocketAddr {
    let mut asked = 0;
    broker(Box::new(move |header, mut input| {
        if header.api_key == ApiVersionsRequest::KEY {
            return framed::<ApiVersionsRequest>(&header, &versions(5));
        }
        let request = decode_request::<MetadataRequest>(&mut input, header.api_version).expect("metadata");
        asked += 1;
        framed::<MetadataRequest>(&header, &metadata(asked - 1, &header, request))
    }))
}

fn closed_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], chronik_kit::ports::free_port().expect("a free port")))
}

fn node(node_id: i32, at: SocketAddr) -> MetadataResponseBroker {
    MetadataResponseBroker { node_id, host: "127.0.0.1".into(), port: at.port().into(), rack: None }
}

fn client(address: SocketAddr) -> Client {
    Client::connect(&address.to_string(), TIMEOUT).expect("it listens")
}

#[test]
fn the_latest_common_version_is_used() {
    let (seen, versions) = mpsc::channel();
    let address = with_metadata(move |_, header, _| {
        seen.send(header.api_version).expect("the test listens");
        MetadataResponse::default()
    });
    client(address).metadata(None, false).expect("answered");
    assert_eq!(versions.recv(), Ok(5));
}

#[test]
fn api_versions_is_retried_with_the_version_of_an_old_broker() {
    let address = broker(Box::new(|header, _| {
        let mut answer = versions(1);
        if header.api_version > 0 {
            answer.error_code = ErrorCode::UNSUPPORTED_VERSION.0;
        }
        Some(in_memory(encode_response::<ApiVersionsRequest>(header.correlation_id, 0, &answer))?.concat())
    }));
    client(address);
}

#[test]
fn an_unsupported_api_is_named_in_the_error() {
    let address = with_metadata(|_, _, _| MetadataResponse::default());
    let message = client(address).ask(To::Any, &ListOffsetsRequest::default()).expect_err("not spoken").to_string();
    assert!(message.contains("does not serve ListOffsets"), "{message}");
}

#[test]
fn an_unknown_topic_is_reported_immediately() {
    let address = with_metadata(|asked, _, request| {
        assert_eq!((asked, request.allow_auto_topic_creation), (0, false));
        let topics = vec![topic(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::NONE)];
        MetadataResponse { topics, ..Default::default() }
    });
    let message = client(address).topic("orders", false).expect_err("unknown").to_string();
    assert!(message.contains("topic orders: UNKNOWN_TOPIC_OR_PARTITION"), "{message}");
}

#[test]
fn the_client_waits_for_a_topic_that_is_being_created() {
    let address = with_metadata(|asked, _, _| {
        let topics = vec![match asked {
            0 => topic(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::NONE),
            1 => topic(ErrorCode::NONE, ErrorCode::LEADER_NOT_AVAILABLE),
            _ => topic(ErrorCode::NONE, ErrorCode::NONE),
        }];
        MetadataResponse { topics, ..Default::default() }
    });
    let found = client(address).topic("orders", true).expect("it comes");
    assert_eq!(found.leaders, BTreeMap::from([(0, 1)]));
}

#[test]
fn no_other_broker_answers_for_a_node_that_is_down() {
    let address = with_metadata(|_, _, _| MetadataResponse::default());
    let why = client(address).ask(To::Node(2), &MetadataRequest::default()).expect_err("it is not listed");
    assert!(why.is_transient() && why.to_string().contains("node 2 is down"), "{why}");
    let mut of_one = Client::connect(&address.to_string(), TIMEOUT).expect("it listens").pinned();
    of_one.ask(To::Node(2), &MetadataRequest::default()).expect("the caller has chosen the broker");
}

#[test]
fn an_advertised_address_that_does_not_answer_is_explained() {
    let gone = closed_port();
    let address = with_metadata(move |_, _, _| MetadataResponse {
        brokers: vec![node(1, gone)],
        topics: vec![topic(ErrorCode::NONE, ErrorCode::NONE)],
        ..Default::default()
    });
    let mut client = client(address);
    client.metadata(None, false).expect("answered");
    let message = client.ask(To::Node(1), &MetadataRequest::default()).expect_err("nobody is there").to_string();
    assert!(message.contains("says that node 1 is") && message.contains("kafka.advertise"), "{message}");
}

#[test]
fn servers_other_than_kafka_brokers_are_detected() {
    let address = broker(Box::new(|_, _| Some(b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec())));
    let message = Client::connect(&address.to_string(), TIMEOUT).err().expect("no broker").to_string();
    assert!(message.contains("Is a Kafka broker listening there"), "{message}");
}

#[test]
fn timeouts_and_closed_connections_are_distinguished() {
    let silent = broker(Box::new(|_, _| Some(Vec::new())));
    let why = Client::connect(&silent.to_string(), Duration::from_millis(50)).err().expect("no answer");
    assert!(matches!(why, ClientError::TimedOut { .. }), "{why}");
    let rude = broker(Box::new(|_, _| None));
    let why = Client::connect(&rude.to_string(), TIMEOUT).err().expect("no answer");
    assert!(matches!(why, ClientError::Closed { .. }), "{why}");
}

#[test]
fn the_next_bootstrap_address_is_tried() {
    let address = with_metadata(|_, _, _| MetadataResponse::default());
    let gone = closed_port();
    assert!(Client::connect(&format!("{gone}, {address}"), TIMEOUT).is_ok());
    let why = Client::connect(&gone.to_string(), TIMEOUT).err().expect("nobody is there");
    assert!(matches!(why, ClientError::Unreachable { .. }), "{why}");
}

#[test]
fn an_idle_connection_that_was_closed_is_reopened_once() {
    let mut asked = 0;
    let address = broker(Box::new(move |header, _| {
        if header.api_key == ApiVersionsRequest::KEY {
            return framed::<ApiVersionsRequest>(&header, &versions(5));
        }
        asked += 1;
        // The broker closes the connection at the second request, and at the fourth and its retry.
        if [2, 4, 5].contains(&asked) { None } else { framed::<MetadataRequest>(&header, &MetadataResponse::default()) }
    }));
    let mut client = client(address);
    assert!(client.metadata(None, false).is_ok());
    assert!(client.metadata(None, false).is_ok(), "the third request is the retry of the second");
    assert!(matches!(client.metadata(None, false), Err(ClientError::Closed { .. })));
}

#[test]
fn too_few_replicas_are_blamed_only_if_the_broker_names_no_cause() {
    let said = |message| error::explain(ErrorCode::NOT_ENOUGH_REPLICAS, message);
    assert!(said(None).contains("min.insync.replicas"));
    assert_eq!(said(Some("the schema registry does not answer")), ": the schema registry does not answer");
}

#[test]
fn the_hint_for_too_many_replicas_holds_for_any_number_of_nodes() {
    let hint = error::explain(ErrorCode::INVALID_REPLICATION_FACTOR, None);
    assert_eq!(hint.trim(), "Ask for at most one replica per node, or leave it to the broker.");
}

#[test]
fn a_request_for_a_dead_controller_goes_to_its_successor() {
    let successor = with_metadata(|_, _, _| MetadataResponse { controller_id: 7, ..Default::default() });
    let dead = closed_port();
    let address = with_metadata(move |earlier, _, _| {
        let brokers = vec![node(1, dead), node(2, successor)];
        MetadataResponse { brokers, controller_id: if earlier < 2 { 1 } else { 2 }, ..Default::default() }
    });
    let mut client = Client::connect(&address.to_string(), TIMEOUT).expect("connected");
    let answer = client.retry(|client| {
        let to = client.controller()?;
        client.ask(to, &MetadataRequest::default())
    });
    assert_eq!(answer.expect("the successor answers").controller_id, 7);
}

#[test]
fn a_slow_broker_does_not_delay_the_responses_of_another() {
    let (go, gate) = mpsc::channel();
    let slow = with_metadata(move |earlier, _, _| {
        gate.recv().expect("the test goes on");
        MetadataResponse { controller_id: earlier as i32, ..Default::default() }
    });
    let mut client =
        client(with_metadata(move |_, _, _| MetadataResponse { brokers: vec![node(1, slow)], ..Default::default() }));
    let send = |to| client.send(to, &MetadataRequest::default(), i16::MAX, TIMEOUT).expect("sent");
    let pending = [To::Node(1), To::Node(1), To::Node(1), To::Any].map(send);
    let [first, dropped, third, other] = pending;
    client.receive(other).expect("answered while the slow broker waits");
    drop(dropped);
    (0..3).for_each(|_| go.send(()).expect("the broker waits"));
    assert_eq!([third, first].map(|one| client.receive(one).expect("answered").controller_id), [2, 0]);
}

#[test]
fn a_connection_that_the_broker_has_closed_gets_no_request() {
    let (seen, requests) = mpsc::channel();
    let address = broker(Box::new(move |header, _| match header.api_key {
        ApiVersionsRequest::KEY => framed::<ApiVersionsRequest>(&header, &versions(5)),
        _ => seen.send(()).ok().and(None),
    }));
    let mut client = client(address);
    for _ in 0..2 {
        client.tell(To::Any, &MetadataRequest::default()).expect("sent");
        requests.recv_timeout(TIMEOUT).expect("it arrives");
        assert!(client.connections.values_mut().any(|open| open.stream.is_readable(TIMEOUT).expect("it ends")));
    }
}

#[test]
fn the_client_pauses_as_long_as_the_broker_throttles_it() {
    let throttled = |throttle_time_ms| MetadataResponse { throttle_time_ms, ..Default::default() };
    let mut client = client(with_metadata(move |earlier, _, _| throttled([300, 100_000][earlier])));
    let began = Instant::now();
    (0..2).for_each(|_| drop(client.metadata(None, false).expect("answered")));
    assert!(began.elapsed() >= Duration::from_millis(300));
    assert!(client.connections.values().all(|open| open.paused_until > Instant::now()));
}

#[test]
fn the_client_logs_in_again_on_the_same_connection_before_its_session_ends() {
    let ((seen, keys), mut lifetimes) = (mpsc::channel(), [100, 3_600_000].into_iter());
    let address = broker(Box::new(move |header, _| {
        seen.send(header.api_key).expect("the test listens");
        match header.api_key {
            ApiVersionsRequest::KEY => framed::<ApiVersionsRequest>(&header, &versions(5)),
            SaslHandshakeRequest::KEY => framed::<SaslHandshakeRequest>(&header, &Default::default()),
            SaslAuthenticateRequest::KEY => {
                let answer = SaslAuthenticateResponse { session_lifetime_ms: lifetimes.next()?, ..Default::default() };
                framed::<SaslAuthenticateRequest>(&header, &answer)
            }
            _ => framed::<MetadataRequest>(&header, &MetadataResponse::default()),
        }
    }));
    let (user, password, mechanism) = ("a".into(), security::Secret::new("b"), Some(security::Mechanism::Plain));
    let login = Some(security::Login::Password { user, password, mechanism, is_delegation_token: false });
    let security = Security { login, ..Security::default() };
    let mut client = Client::connect_with(&address.to_string(), TIMEOUT, security).expect("logged in");
    std::thread::sleep(Duration::from_millis(85));
    (0..2).for_each(|_| drop(client.metadata(None, false).expect("answered")));
    let (handshake, token, metadata) = (SaslHandshakeRequest::KEY, SaslAuthenticateRequest::KEY, MetadataRequest::KEY);
    let expected = [ApiVersionsRequest::KEY, handshake, token, handshake, token, metadata, metadata];
    assert_eq!(keys.try_iter().collect::<Vec<_>>(), expected);
}

#[test]
fn a_handshake_without_an_answer_is_transient_once_the_cluster_has_answered() {
    /// Only its first connection succeeds.
    struct Failing(std::cell::Cell<bool>);
    impl Connector for Failing {
        fn address(&self, node: &MetadataResponseBroker) -> String {
            Sockets(None).address(node)
        }
        fn connect(&self, address: &str, timeout: Duration) -> Result<Box<dyn Stream>, ClientError> {
            match self.0.replace(true) {
                true => Err(ClientError::Tls { address: address.into(), why: TlsFault::Closed }),
                false => Sockets(None).connect(address, timeout),
            }
        }
    }
    let other = closed_port();
    let address =
        with_metadata(move |_, _, _| MetadataResponse { brokers: vec![node(1, other)], ..Default::default() });
    let connect =
        |fails| Client::over(Failing(std::cell::Cell::new(fails)), &address.to_string(), TIMEOUT, Security::default());
    assert!(connect(true).is_err_and(|why| !why.is_transient()));
    let why = connect(false).expect("it listens").ask(To::Node(1), &MetadataRequest::default()).expect_err("it fails");
    assert!(why.is_transient() && why.to_string().contains("during the TLS handshake"), "{why}");
}

#[test]
fn the_successor_of_a_paused_controller_is_found() {
    // The kernel accepts its connections, but nothing answers.
    let paused = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let brokers =
        vec![node(1, paused.local_addr().expect("bound")), node(2, with_metadata(|_, _, _| Default::default()))];
    let address = with_metadata(move |asked, _, _| MetadataResponse {
        brokers: brokers.clone(),
        controller_id: if asked == 0 { 1 } else { 2 },
        ..Default::default()
    });
    assert_eq!(client(address).controller().expect("answered"), To::Node(2));
}

/// A mock node that names itself as the controller in its metadata, and says whether it is that.
fn claiming(is_controller: bool, id: i32, others: Vec<MetadataResponseBroker>) -> SocketAddr {
    following(id, id, is_controller, others)
}

/// Like [`claiming`], but it names `controller_id`.
fn following(id: i32, controller_id: i32, is_controller: bool, others: Vec<MetadataResponseBroker>) -> SocketAddr {
    use chronik_proto_kafka::api::api_versions::SupportedFeatureKey;
    use chronik_proto_kafka::api::chronik_operation::{ChronikOperationRequest, ChronikOperationResponse};
    let own = std::sync::Arc::new(std::sync::OnceLock::new());
    let known = own.clone();
    let address = broker(Box::new(move |header, _| match header.api_key {
        ApiVersionsRequest::KEY => {
            let mut versions = versions(5);
            versions.api_keys.push(ApiVersion { api_key: ChronikOperationRequest::KEY, ..Default::default() });
            let name = chronik_core::metadata::features::OPERATIONS.into();
            versions.supported_features.push(SupportedFeatureKey { name, min_version: 1, max_version: 1 });
            framed::<ApiVersionsRequest>(&header, &versions)
        }
        MetadataRequest::KEY => {
            let brokers = others.iter().cloned().chain([node(id, *known.get()?)]).collect();
            framed::<MetadataRequest>(&header, &MetadataResponse { brokers, controller_id, ..Default::default() })
        }
        _ => {
            let response = ChronikOperationResponse { report: is_controller.to_string().into(), ..Default::default() };
            framed::<ChronikOperationRequest>(&header, &response)
        }
    }));
    *own.get_or_init(|| address)
}

#[test]
fn a_node_that_is_cut_off_does_not_count_as_the_controller() {
    let cut_off = |is_any_controller| {
        let others = vec![node(2, closed_port()), node(3, claiming(is_any_controller, 3, Vec::new()))];
        client(claiming(false, 1, others))
    };
    let mut client = cut_off(true);
    assert_eq!(client.controller().expect("answered"), To::Node(3));
    assert_eq!(client.metadata(None, false).expect("answered").controller_id, 3, "the outdated node is left");
    assert_eq!(cut_off(true).confirmed_controller().expect("answered"), To::Node(3));

    let mut client = cut_off(false);
    assert_eq!(client.controller().expect("answered"), To::Node(1), "it forwards when there is a controller again");
    let why = client.confirmed_controller().expect_err("there is none");
    assert!(why.is_transient() && why.to_string().contains("no node is the controller"), "{why}");
}

#[test]
fn the_client_leaves_a_node_that_is_cut_off() {
    let is_at = |client: &Client, address: SocketAddr| client.bootstrapped_at() == address.to_string();
    let controller = claiming(true, 3, Vec::new());
    for leave in [Client::move_to_controller, Client::leave_cut_off_node] {
        let mut client = client(claiming(false, 1, vec![node(2, closed_port()), node(3, controller)]));
        leave(&mut client).expect("node 3 is the controller");
        assert!(is_at(&client, controller));
    }
    let why = client(claiming(false, 1, vec![node(2, closed_port())])).leave_cut_off_node().expect_err("there is none");
    assert_eq!(why.code(), Some(ErrorCode::NOT_CONTROLLER));
}

#[test]
fn a_node_that_still_names_the_controller_is_left_only_for_the_latest_metadata() {
    let is_at = |client: &Client, address: SocketAddr| client.bootstrapped_at() == address.to_string();
    let controller = claiming(true, 3, Vec::new());
    let follower = following(1, 3, false, vec![node(3, controller)]);
    let mut at_follower = client(follower);
    at_follower.leave_cut_off_node().expect("it has a controller");
    assert!(is_at(&at_follower, follower));
    at_follower.move_to_controller().expect("it has a controller");
    assert!(is_at(&at_follower, controller));

    // Only this client cannot reach the controller.
    let follower = following(1, 3, false, vec![node(3, closed_port())]);
    let mut at_follower = client(follower);
    at_follower.move_to_controller().expect("its node has a controller");
    assert!(is_at(&at_follower, follower));
}
