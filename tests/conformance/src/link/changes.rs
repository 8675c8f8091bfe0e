//! Rules for links that change their transport. The second transport is the tested one again, with another name and other ports.

use super::replication::{LOG, Replica, progress, replica};
use super::sessions::with_long_time_out;
use super::{Setup, listener, within_limit};
use async_trait::async_trait;
use chronik_core::ids::NodeId;
use chronik_core::replication::{Event, ReplicationChannel};
use chronik_link::hub::{LinkState, Preferences, Transports};
use chronik_link::replication::settings;
use chronik_link::session::Settings;
use chronik_link::tls::Credentials;
use chronik_link::{Endpoint, Incoming, Lane, LaneClass, Link, LinkError};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

const SECOND: &str = "second";
/// After this many attempts to dial, the pause between them has its maximum length.
const MANY_ATTEMPTS: usize = 6;

/// The state that all nodes share.
#[derive(Default)]
struct Shared {
    wanted: Option<&'static str>,
    /// The ports of the second transport.
    ports: BTreeMap<NodeId, u16>,
    /// The second transport does not reach this node, and it reaches no other.
    blocked: Option<NodeId>,
    /// The attempts to dial over the first transport that have failed while the peer was down. `None`: it runs.
    failed_attempts: Option<usize>,
    /// On a busy machine both nodes of a link dial, and the later session replaces the first at any time.
    only_lower_ids_dial: bool,
    /// The lanes of the second transport, in the order in which they were dialled.
    dialled: Vec<(i32, i32)>,
}

#[derive(Default)]
struct Network(Mutex<Shared>);

impl Network {
    fn state(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().expect("no rule panics in here")
    }

    /// Whether this attempt to dial fails. The peer starts when a probe begins, just as an attempt of the first transport fails.
    async fn is_down(&self, transport: &str) -> bool {
        let Some(failed) = self.state().failed_attempts else { return false };
        if transport == SECOND {
            return self.state().failed_attempts.take_if(|failed| *failed >= MANY_ATTEMPTS).is_none();
        }
        self.state().failed_attempts = Some(failed + 1);
        while self.state().failed_attempts >= Some(MANY_ATTEMPTS) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        true
    }
}

impl Preferences for Network {
    fn transport(&self, _: NodeId, _: NodeId) -> Option<&'static str> {
        self.state().wanted
    }

    fn controller(&self) -> Option<NodeId> {
        Some(NodeId(1))
    }

    fn is_member(&self, _: NodeId) -> bool {
        true
    }
}

/// The tested transport, under its own name or as the second one.
struct Named {
    name: &'static str,
    node: NodeId,
    link: Arc<dyn Link>,
    network: Arc<Network>,
}

#[async_trait]
impl Link for Named {
    fn name(&self) -> &'static str {
        self.name
    }

    async fn listen(&self, at: SocketAddr) -> Result<Box<dyn Incoming>, LinkError> {
        Ok(Box::new(SecondIncoming(self.link.listen(at).await?)))
    }

    async fn dial(&self, to: &Endpoint, class: LaneClass) -> Result<Lane, LinkError> {
        let is_held_back = self.node > to.node && self.network.state().only_lower_ids_dial;
        if is_held_back || self.network.is_down(self.name).await {
            return Err(LinkError::Layer("down".into()));
        }
        if self.name != SECOND {
            return self.link.dial(to, class).await;
        }
        let port = {
            let mut state = self.network.state();
            state.dialled.push((self.node.0, to.node.0));
            state.ports.get(&to.node).copied().filter(|_| ![Some(self.node), Some(to.node)].contains(&state.blocked))
        };
        let port = port.ok_or_else(|| LinkError::Layer("blocked".into()))?;
        Ok(Lane { transport: SECOND, ..self.link.dial(&Endpoint { port, ..to.clone() }, class).await? })
    }

    fn credentials(&self) -> Option<&Credentials> {
        self.link.credentials()
    }
}

struct SecondIncoming(Box<dyn Incoming>);

#[async_trait]
impl Incoming for SecondIncoming {
    fn local_address(&self) -> Result<SocketAddr, LinkError> {
        self.0.local_address()
    }

    async fn accept(&mut self) -> Result<Lane, LinkError> {
        Ok(Lane { transport: SECOND, ..self.0.accept().await? })
    }
}

async fn node(setup: &Setup, id: i32, network: &Arc<Network>) -> Replica {
    node_with(setup, id, network, settings(2)).await
}

async fn node_with(setup: &Setup, id: i32, network: &Arc<Network>, settings: Settings) -> Replica {
    let node = replica(setup, id, with_long_time_out(settings)).await;
    let (incoming, at) = listener(setup, id).await;
    network.state().ports.insert(at.node, at.port);
    let (names, hub) = ([(setup.node)(id).name(), SECOND], node.lanes.hub());
    let link = |name| Arc::new(Named { name, node: at.node, link: (setup.node)(id), network: network.clone() }) as _;
    hub.set_transports(Transports { accepted: names.into(), links: names.map(link).into(), ends_plaintext: false });
    hub.listen(Box::new(SecondIncoming(incoming)));
    hub.set_preferences(network.clone());
    node
}

/// Waits until all nodes report this of the links 1-2, 1-3 and 2-3: the transport, and whether there is a reason against a change.
async fn until_links(nodes: &[Replica], expected: [(&str, bool); 3]) {
    let fits = |(link, (transport, is_held)): (&LinkState, (&str, bool))| {
        link.transport == transport && link.why.contains("blocked") == is_held && !link.is_changing
    };
    let knows = |node: &Replica| node.lanes.hub().links().iter().zip(expected).filter(|pair| fits(*pair)).count() == 3;
    let look = async {
        while !nodes.iter().all(knows) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    within_limit(&format!("the links are {expected:?}"), look).await;
}

pub async fn of_the_transport_take_turns_and_need_a_probe(setup: &Setup) {
    let (network, first) = (Arc::<Network>::default(), (setup.node)(1).name());
    let nodes = [node(setup, 1, &network).await, node(setup, 2, &network).await, node(setup, 3, &network).await];
    network.state().only_lower_ids_dial = true;
    for node in &nodes {
        node.lanes.set_peers(nodes.iter().map(|peer| peer.at.clone()).collect());
    }
    until_links(&nodes, [(first, false); 3]).await;
    let ends =
        |node: usize| nodes[node].events.all().iter().filter(|event| matches!(event, Event::Down { .. })).count();
    let before = [0, 1, 2].map(ends);

    {
        let mut state = network.state();
        (state.wanted, state.blocked, state.dialled) = (Some(SECOND), Some(NodeId(3)), Vec::new());
    }
    until_links(&nodes, [(SECOND, false), (first, true), (first, true)]).await;
    let dialled = network.state().dialled.clone();
    assert_eq!(
        dialled[..5],
        [(2, 3), (1, 2), (1, 2), (1, 2), (1, 3)],
        "a probe before two lanes, the controller's links last"
    );
    assert_eq!([0, 1, 2].map(ends), [before[0] + 1, before[1] + 1, before[2]], "a failed change ends no session");
    nodes[0].lanes.send(NodeId(2), LOG, progress(7));
    let heard = Event::Message { from: NodeId(1), log: LOG, message: progress(7) };
    nodes[1].events.until("a message over the new session", |all| all.contains(&heard)).await;
    network.state().only_lower_ids_dial = false;
    let (probes, silent) = nodes[1].lanes.hub().check_links().await;
    let failed =
        probes.iter().filter(|probe| !probe.failure.is_empty()).map(|probe| (probe.from, probe.to, &*probe.transport));
    assert_eq!(failed.collect::<Vec<_>>(), [(1, 3, SECOND), (2, 3, SECOND), (3, 1, SECOND), (3, 2, SECOND)]);
    assert_eq!((probes.len(), silent), (12, Vec::new()));

    network.state().blocked = None;
    until_links(&nodes, [(SECOND, false); 3]).await;

    // The transport in use fails.
    network.state().blocked = Some(NodeId(2));
    [1, 3].into_iter().filter_map(|peer| nodes[1].lanes.hub().session(NodeId(peer))).for_each(|session| session.end());
    until_links(&nodes, [(first, true), (SECOND, false), (first, true)]).await;
    nodes.iter().for_each(|node| node.lanes.stop());
}

/// A probe over another transport may be the first to reach a node that has just started. That is no reason to use that transport.
pub async fn of_the_transport_do_not_follow_from_a_late_start(setup: &Setup) {
    /// A busy machine may delay a session until another transport is chosen.
    const ROUNDS_MAX: usize = 3;
    for _ in 0..ROUNDS_MAX {
        let network = Arc::<Network>::default();
        network.state().failed_attempts = Some(0);
        let nodes = [node(setup, 1, &network).await, node(setup, 2, &network).await];
        nodes[0].lanes.set_peers(vec![nodes[1].at.clone()]);
        nodes[0].events.until("a session", |all| all.iter().any(|event| matches!(event, Event::Up { .. }))).await;
        nodes.iter().for_each(|node| node.lanes.stop());
        if network.state().dialled == [(1, 2)] {
            return;
        }
    }
    panic!("the second transport was used for more than one probe");
}

/// Without the fallback, a link stays down while its transport is blocked, and follows another choice.
pub async fn of_the_transport_need_a_choice_if_the_fallback_is_forbidden(setup: &Setup) {
    let network = Arc::<Network>::default();
    let strict = Settings { falls_back: false, ..settings(2) };
    let nodes = [node_with(setup, 1, &network, strict).await, node_with(setup, 2, &network, strict).await];
    let hub = nodes[0].lanes.hub();
    let in_use = || hub.session(NodeId(2)).map(|session| session.transport);
    network.state().wanted = Some(SECOND);
    network.state().only_lower_ids_dial = true;
    nodes.iter().for_each(|node| node.lanes.set_peers(nodes.iter().map(|peer| peer.at.clone()).collect()));
    until("the link follows the rule", || in_use() == Some(SECOND)).await;

    network.state().blocked = Some(NodeId(2));
    network.state().dialled.clear();
    hub.session(NodeId(2)).expect("it is up").end();
    let first = (setup.node)(1).name();
    // With the fallback, the first transport takes over after about five attempts.
    until("many attempts", || in_use() == Some(first) || network.state().dialled.len() > MANY_ATTEMPTS).await;
    assert_eq!(in_use(), None);

    network.state().wanted = None;
    until("the link follows the file", || in_use() == Some(first)).await;
    nodes.iter().for_each(|node| node.lanes.stop());
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    let look = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    within_limit(what, look).await;
}
