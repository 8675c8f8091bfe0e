//! The connections of a node in a cluster, for monitoring and shutdown, and the rules for their transports.

use super::quorum_monitor::QuorumMonitor;
use super::replication::Replication;
use super::status::{numbers, path};
use chronik_cluster::quorum::node::QuorumStatus;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_core::metadata::transport_rules::{RAFT_TRANSPORT, REPLICATION_TRANSPORT, ignored_choice};
use chronik_core::problems::{OtherTransport, Quorum, Unconnected};
use chronik_kafka::broker::Broker;
use chronik_link::hub::{Hub, LinkState, Preferences};
use chronik_link::raft::RaftLanes;
use chronik_link::session::PeerStatus;
use chronik_replicas::metadata::MetadataLog;
use chronik_runtime::metrics::{ClusterSample, LinkSample};
use chronik_runtime::tasks::Tasks;
use chronik_runtime::watch;
use chronik_wire::status::{Link, Probe, Probes};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The names of the planes, in metrics and messages.
const RAFT: &str = "raft";
const REPLICATION: &str = "replication";

/// The connections to other nodes, and what observes them.
#[derive(Clone)]
pub struct ClusterLinks {
    pub raft: Arc<RaftLanes>,
    pub replication: Arc<Replication>,
    pub quorum_monitor: Arc<QuorumMonitor>,
}

/// Makes the panics of a plane's tasks problems of this node.
pub(super) fn report_panics(hub: &Hub, tasks: Tasks) {
    hub.on_panic(move |name, payload| {
        let caught = tasks.named(name).call::<()>(|| std::panic::resume_unwind(payload));
        caught.err().map(|panicked| panicked.pause).unwrap_or_default()
    });
}

/// The rules of a plane in the metadata.
struct Rules {
    name: &'static str,
    metadata: MetadataLog,
    status: watch::Receiver<QuorumStatus>,
}

impl Preferences for Rules {
    fn transport(&self, one: NodeId, other: NodeId) -> Option<&'static str> {
        self.metadata.image().transport_between(self.name, one, other)
    }

    fn controller(&self) -> Option<NodeId> {
        self.status.borrow().role.leader
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.metadata.image().broker(node).is_some()
    }
}

impl ClusterLinks {
    /// The name of each plane, that of its rules, and its sessions.
    fn planes(&self) -> [(&'static str, &'static str, &Arc<Hub>); 2] {
        [(RAFT, RAFT_TRANSPORT, self.raft.hub()), (REPLICATION, REPLICATION_TRANSPORT, self.replication.hub())]
    }

    /// Lets the links change their transports. The metadata must be up to date.
    pub fn follow_rules(&self, metadata: &MetadataLog, status: &watch::Receiver<QuorumStatus>) {
        for (_, name, hub) in self.planes() {
            hub.set_preferences(Arc::new(Rules { name, metadata: metadata.clone(), status: status.clone() }));
        }
    }

    /// The links between all nodes that this one is connected to, with their planes.
    fn links(&self, image: &Image) -> impl Iterator<Item = (&'static str, LinkState)> {
        let of_plane = |(plane, rules, hub): (&'static str, &'static str, &Arc<Hub>)| {
            let up_to_date =
                |link: LinkState| match image.transport_between(rules, NodeId(link.lower), NodeId(link.higher)) {
                    // The node that has reported it may not know the rules yet.
                    Some(wanted) if wanted != link.wanted => {
                        LinkState { wanted: wanted.into(), why: String::new(), ..link }
                    }
                    _ => link,
                };
            hub.links().into_iter().map(|link| (plane, up_to_date(link))).collect::<Vec<_>>()
        };
        self.planes().map(of_plane).into_iter().flatten()
    }

    /// The links as JSON, for `/cluster` and the page.
    pub fn listed(&self, image: &Image) -> Value {
        json!(self.report(image))
    }

    pub fn report(&self, image: &Image) -> Vec<Link> {
        let one = |(plane, link): (&str, LinkState)| {
            let lower = NodeId(link.lower);
            let higher = NodeId(link.higher);
            let rules = if plane == RAFT { RAFT_TRANSPORT } else { REPLICATION_TRANSPORT };
            let rule = image.transport_between(rules, lower, higher);
            let ignored = ignored_choice(rule, (lower, &link.in_file_of_lower), (higher, &link.in_file_of_higher));
            // Otherwise the link may use just that transport.
            let ignored = ignored.filter(|_| link.transport == link.wanted);
            let LinkState { transport, is_encrypted: encrypted, wanted, why, is_changing: changing, .. } = link;
            let why = Some(why).filter(|why| !why.is_empty());
            Link {
                plane: plane.into(),
                nodes: [lower.0, higher.0],
                transport,
                encrypted,
                wanted,
                why,
                changing,
                ignored,
            }
        };
        self.links(image).map(one).collect()
    }

    /// The rules of each plane, as JSON.
    pub fn rules(&self, image: &Image) -> Value {
        json!(self.rules_by_plane(image))
    }

    pub(crate) fn rules_by_plane(&self, image: &Image) -> BTreeMap<String, Option<String>> {
        self.planes().map(|(plane, name, _)| (plane.into(), image.transport_rules(name).map(Into::into))).into()
    }

    pub fn other_transports(&self, image: &Image) -> Vec<OtherTransport> {
        let one = |(plane, link): (&'static str, LinkState)| OtherTransport {
            plane,
            nodes: (NodeId(link.lower), NodeId(link.higher)),
            wanted: if link.wanted == link.transport { format!("{} with TLS", link.wanted) } else { link.wanted },
            transport: link.transport,
            why: link.why,
        };
        self.links(image).filter(|(_, link)| !link.why.is_empty()).map(one).collect()
    }

    /// Tests all transports between all nodes. Takes some seconds if one is blocked.
    pub async fn check(&self) -> Value {
        json!(self.probe().await)
    }

    pub async fn probe(&self) -> Vec<Probes> {
        let [raft, replication] = self.planes().map(async |(plane, _, hub)| {
            let (probes, silent) = hub.check_links().await;
            let probes = probes.into_iter().map(|probe| Probe {
                from: probe.from,
                to: probe.to,
                transport: probe.transport,
                round_trip_us: probe.failure.is_empty().then_some(probe.round_trip_us),
                mtu_bytes: Some(probe.mtu_bytes).filter(|bytes| *bytes > 0),
                failure: Some(probe.failure).filter(|failure| !failure.is_empty()),
            });
            Probes { plane: plane.into(), probes: probes.collect(), not_checked_from: numbers(&silent) }
        });
        <[Probes; 2]>::from(tokio::join!(raft, replication)).into()
    }

    /// This node's sessions.
    fn link_samples(&self, image: &Image) -> Vec<LinkSample> {
        let others = self.other_transports(image);
        let own = self.raft.identity().node;
        let peers =
            self.planes().into_iter().flat_map(|(plane, _, hub)| hub.status().into_iter().map(move |it| (plane, it)));
        let sample = |(plane, peer): (&'static str, PeerStatus)| LinkSample {
            plane,
            peer: peer.node.to_string(),
            transport: peer.transport,
            is_encrypted: peer.is_encrypted,
            path: peer.path.map(path),
            is_held_back: others
                .iter()
                .any(|it| it.plane == plane && it.nodes == (own.min(peer.node), own.max(peer.node))),
        };
        peers.filter(|(_, peer)| peer.is_up).map(sample).collect()
    }

    /// The transport of all replication links of this node, also of those that are down.
    pub fn replication_transport(&self, broker: &Broker) -> &'static str {
        let transports = self.replication.status().into_iter().map(|peer| peer.transport);
        let common = transports.reduce(|one, other| if one == other { one } else { "mixed" });
        common.unwrap_or(crate::assemble::transport_name(broker.config.replication.transport))
    }

    /// The state of the cluster for metrics.
    pub fn sample(&self, broker: &Broker) -> ClusterSample {
        let image = broker.metadata.image();
        let quorum = self.quorum_monitor.quorum();
        let unconnected = self.unconnected(&image, &quorum);
        let down = |plane| (plane, unconnected.iter().filter(|peer| peer.plane == plane).count());
        let is_known = quorum.controller.is_some();
        let partitions = image.topics().flat_map(|topic| &topic.partitions);
        ClusterSample {
            controller_known: is_known,
            voters: quorum.voters.len(),
            voters_reachable: quorum.reachable.len(),
            voters_to_spare: quorum.to_spare(),
            brokers: image.brokers().len(),
            brokers_fenced: image.brokers().values().filter(|broker| broker.fenced).count(),
            partitions_without_leader: partitions.filter(|partition| is_known && partition.leader.is_none()).count(),
            demotion_reasons: own_demotion_reasons(broker, &image),
            sessions_down: vec![down(RAFT), down(REPLICATION)],
            links: self.link_samples(&image),
            replication_transport: self.replication_transport(broker),
        }
    }

    /// The nodes of the cluster that this one has no connection to. Nodes that were removed from the cluster do not count,
    /// although configurations may still name them.
    pub fn unconnected(&self, image: &Image, quorum: &Quorum) -> Vec<Unconnected> {
        let planes = [(RAFT, self.raft.status()), (REPLICATION, self.replication.status())];
        let all = planes.into_iter().flat_map(|(plane, peers)| peers.into_iter().map(move |peer| (plane, peer)));
        let counts = |peer: &PeerStatus| {
            !peer.is_up && (image.broker(peer.node).is_some() || quorum.voters.contains(&peer.node))
        };
        let unconnected = |(plane, peer): (&'static str, PeerStatus)| Unconnected {
            node: peer.node,
            plane,
            transport: peer.transport,
            address: peer.address,
            why: peer.trouble,
            is_of_tls: peer.is_trouble_of_tls,
        };
        all.filter(|(_, peer)| counts(peer)).map(unconnected).collect()
    }
}

/// Each reason why a broker should not lead, and whether it applies to this one.
fn own_demotion_reasons(broker: &Broker, image: &Image) -> Vec<(&'static str, bool)> {
    let all = broker.cluster.as_ref().map(|cluster| cluster.controller_client.demotion_reasons()).unwrap_or_default();
    let active: Vec<NodeId> = image.brokers().keys().copied().filter(|node| image.is_active(*node)).collect();
    let has = |reason| all.brokers.get(&broker.node).is_some_and(|own| own.contains_key(&reason));
    let found = DemotionReason::ALL.into_iter().map(|reason| (reason.word(), has(reason)));
    found.chain([("replication_links", all.is_cut_off(broker.node, &active))]).collect()
}
