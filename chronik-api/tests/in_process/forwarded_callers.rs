//! Requests that a node sends to another one in the name of a caller.

use chronik_api::config::{Sources, load_text};
use chronik_api::server;
use chronik_core::security::Principal;
use chronik_kafka::callers::{Caller, CallerRequests};
use chronik_kit::ports::free_port;
use chronik_kit::wait::Wait;
use chronik_node::cluster::StartOptions;
use chronik_proto_kafka::api::create_topics::{CreatableTopic, CreateTopicsRequest};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use serde_json::Value;
use std::time::Duration;
use tokio::sync::oneshot;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_request_for_the_controller_reaches_it_with_the_listener_and_port_of_its_caller() {
    let directory = tempfile::tempdir().expect("a directory");
    let home = directory.path().display();
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    let [one, two, three] = [(); 3].map(|()| free_port().expect("a port"));
    let nodes = [(1, one), (2, two), (3, three)].map(|(id, raft)| {
        let text = format!(
            "node = {{ id = {id}, data_dir = '{home}/{id}' }}
             kafka.listen = '127.0.0.1:0'
             admin.enabled = false
             audit.file = '{home}/audit-{id}'
             cluster.voters = ['1@127.0.0.1:{one}', '2@127.0.0.1:{two}', '3@127.0.0.1:{three}']
             raft.listen = '127.0.0.1:{raft}'
             replication.listen = '127.0.0.1:0'
             limits.shutdown_ms = 100"
        );
        let config = load_text("f", &text, &Sources::default()).expect("valid").config;
        // Only a broker for tests gives access to its state.
        let options = StartOptions { bootstrap: true, faults: Some(Default::default()), ..Default::default() };
        let (stop, stopped) = oneshot::channel::<()>();
        let (announce, up) = oneshot::channel();
        let running = runtime.spawn(server::run(config, options, async { drop(stopped.await) }, |_, up| {
            let _ = announce.send(up.control.as_ref().map(|control| control.broker().clone()));
        }));
        (up, (stop, running))
    });
    let (ups, (stops, running)): (Vec<_>, (Vec<_>, Vec<_>)) = nodes.into_iter().unzip();
    for (port, up) in (4711..).zip(ups) {
        let broker = up.blocking_recv().ok().flatten().expect("the node serves");
        let identity = Identity { principal: Principal::user("alice"), method: AuthenticationMethod::Plain };
        let peer = ([192, 0, 2, 1], port).into();
        let caller = Caller { identity: identity.into(), peer, listener: "console".into(), client_id: None };
        let requests = CallerRequests::new(broker.clone(), caller, &broker.config.listeners()[0].name);
        let name = format!("topic-{port}");
        let topic = CreatableTopic {
            name: name.as_str().into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
        // The session with the controller may begin later.
        let created = Wait::at_most(TIMEOUT)
            .until("a response", || runtime.block_on(requests.send(broker.node, &request, 7, TIMEOUT)));
        assert_eq!(created.topics[0].error_code, 0, "{created:?}");
        let controller = broker.controller(&broker.metadata.image()).expect("a controller");
        let is_its_event = |line: &str| {
            let event: Value = serde_json::from_str(line).unwrap_or_default();
            event["principal"] == "User:alice" && event["listener"] == "console" && event["port"] == port
        };
        Wait::at_most(TIMEOUT).until("the controller audits the caller", || {
            std::fs::read_to_string(format!("{home}/audit-{controller}")).is_ok_and(|it| it.lines().any(is_its_event))
        });
    }
    drop(stops);
    running.into_iter().for_each(|node| drop(runtime.block_on(node)));
}
