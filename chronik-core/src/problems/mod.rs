//! The problems of the cluster, as one node sees them, each with a recommended action.
//!
//! [`find`] decides once for all who show them: the page, `/cluster`, and `chronik cluster status`. [`Kind::alert`] names the
//! alert rule for the same problem, and the constants here are the limits of these rules.
//!
//! To report another problem, add a [`Kind`], what it is found from to [`Facts`], and a function that [`find`] calls.

#[doc(hidden)]
pub mod findings;
mod kind;
mod logs;
mod mirrors;
mod partitions;
mod remote;
pub(crate) mod retained;
#[cfg(test)]
mod tests;
mod transports;
mod upgrade;
pub(crate) mod words;

pub use kind::Kind;
#[doc(hidden)]
pub use logs::MAINTENANCE_FAILING_MAX;
pub use logs::{LogFacts, MissingPlugin};
pub use mirrors::{COPIER_SILENT_MAX, MIRROR_BEHIND_MAX, MirrorFacts, WRITES_PAUSED_MAX, of_mirrors};
pub use remote::{REMOTE_FAILING_MAX, RemoteFacts, UPLOAD_LAG_MAX};
pub use transports::OtherTransport;
pub use upgrade::{UNFINALIZED_MAX, upgrade_summary};

use crate::ids::NodeId;
use crate::metadata::Image;
use crate::metadata::obstacles::{BrokerObstacles, Obstacle, Obstacles};
use crate::time::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use words::{named, nodes, shell_quoted};

/// The maximum number of groups that are reported, since one cause often affects many groups.
const GROUPS_MAX: usize = 5;
/// The maximum number of users whose logins are reported.
const LOGINS_MAX: usize = 5;
/// A smaller lag is not reported.
const LAG_MIN: i64 = 1_000;
/// The minimum time for which a group must have fallen behind.
const BEHIND_FOR_MS: i64 = 5 * 60_000;
/// Less free space than this share of the device is reported.
pub const FREE_SHARE_MIN: f64 = 0.1;
/// More open file descriptors than this share of the limit are reported.
pub const DESCRIPTORS_SHARE_MAX: f64 = 0.8;
/// The number of days before the expiry of a certificate at which it is reported.
pub const CERTIFICATE_DAYS_MIN: i64 = 30;

/// A log that has been due for compaction for longer is reported.
pub const COMPACTION_DUE_MAX: Duration = Duration::from_secs(3_600);

/// A problem with a recommended action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: Kind,
    /// Clients are affected now.
    pub urgent: bool,
    pub what: String,
    pub todo: String,
    /// A command that shows more.
    pub command: Option<String>,
}

impl Problem {
    fn new(kind: Kind, urgent: bool, what: String, todo: impl Into<String>) -> Self {
        Self { kind, urgent, what, todo: todo.into(), command: None }
    }

    fn with_command(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }
}

/// The voters, and those that this node can reach.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    pub voters: BTreeSet<NodeId>,
    /// Those that this node is connected to, and itself, if they run with the data directory that has the vote.
    pub reachable: BTreeSet<NodeId>,
    pub controller: Option<NodeId>,
    /// How long there has been no controller.
    pub without_controller: Duration,
    /// Nodes with a new data directory that has no vote yet. That of the former one still counts for the majority.
    pub without_new_vote: BTreeSet<NodeId>,
}

impl Quorum {
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// How many reachable voters may fail without loss of the majority.
    pub fn to_spare(&self) -> usize {
        self.reachable.len().saturating_sub(self.majority())
    }

    /// Whether so many voters run with other data directories that the remaining ones are no majority.
    pub fn is_lost(&self) -> bool {
        let replaced = self.without_new_vote.difference(&self.reachable).count();
        self.controller.is_none() && replaced > 0 && self.voters.len().saturating_sub(replaced) < self.majority()
    }

    fn missing(&self) -> BTreeSet<NodeId> {
        self.voters.difference(&self.reachable).copied().collect()
    }
}

/// A broker, as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFacts {
    /// The address for clients.
    pub address: String,
    /// Why it does not answer, if so.
    pub silent: Option<String>,
    /// The total and the free bytes of its device, if known.
    pub device: Option<(u64, u64)>,
}

/// A node that this one has no connection to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unconnected {
    pub node: NodeId,
    /// What the connection is for: `raft` or `replication`.
    pub plane: &'static str,
    pub transport: &'static str,
    pub address: String,
    pub why: Option<String>,
}

/// A consumer group with a lag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFacts {
    pub name: String,
    pub has_members: bool,
    /// The number of records that it has not read.
    pub lag: i64,
    /// Earlier lags with their times, in milliseconds since 1970; `None` where it was not known.
    pub history: Vec<(i64, Option<i64>)>,
}

/// A compacted log of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionFacts {
    /// The topic and the number of the partition, as in `orders-3`.
    pub partition: String,
    /// How long it has been due.
    pub due_for: Duration,
    /// It cannot be compacted.
    pub is_blocked: bool,
}

/// A certificate of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateFacts {
    /// The configuration key of its file.
    pub key: String,
    /// It is shown to clients, not to other nodes.
    pub for_clients: bool,
    /// Negative after the expiry.
    pub days_left: i64,
    /// What happens after the expiry.
    pub consequence: &'static str,
}

/// What a node knows about its cluster at one time.
#[derive(Debug)]
pub struct Facts<'a> {
    pub node: NodeId,
    pub now_ms: i64,
    pub image: &'a Image,
    /// Why this node does not serve clients, if so.
    pub not_ready: Option<String>,
    /// `None` for a single broker without a cluster.
    pub quorum: Option<Quorum>,
    pub nodes: BTreeMap<NodeId, NodeFacts>,
    pub unconnected: Vec<Unconnected>,
    pub other_transports: Vec<OtherTransport>,
    /// The transport of this node's replication links, or "mixed".
    pub replication_transport: &'static str,
    /// Why brokers should not lead.
    pub obstacles: Arc<Obstacles>,
    pub logs: LogFacts,
    pub groups: Vec<GroupFacts>,
    pub compactions: Vec<CompactionFacts>,
    pub remote: RemoteFacts,
    pub certificates: Vec<CertificateFacts>,
    /// The age of the oldest open transaction that this node coordinates, and the longest that one may take.
    pub oldest_transaction: Duration,
    pub transaction_max: Duration,
    /// The addresses and users whose logins wait on this node, because many passwords were wrong. No user: all at the address.
    pub waiting_logins: Vec<(IpAddr, Option<String>)>,
    /// How long this node has supported levels of features that are not finalized.
    pub unfinalized_for: Duration,
    /// The open file descriptors of this process, and its limit.
    pub descriptors: Option<(u64, u64)>,
    /// With less free space, a broker refuses writes.
    pub free_bytes_min: u64,
    /// The command that shows the state of the cluster.
    pub status_command: String,
}

/// The problem that this node does not serve. Before the broker has started, no other problem can be found.
pub fn not_ready(why: &str, quorum: Option<&Quorum>, status_command: &str) -> Problem {
    let lacks = quorum.map_or(0, |quorum| quorum.majority().saturating_sub(quorum.reachable.len()));
    let kind = match quorum {
        Some(quorum) if quorum.controller.is_none() => Kind::NoController,
        _ => Kind::NotReady,
    };
    let todo = match quorum {
        Some(quorum) if quorum.is_lost() => format!(
            "Waiting does not help. Start {} with the former data directories. If these are lost, stop the nodes, and run \
             `chronik cluster recover` on the one that has kept the newest data.",
            nodes(&quorum.without_new_vote)
        ),
        Some(quorum) if lacks > 0 => {
            let missing = quorum.missing();
            let missing: Vec<String> = missing.difference(&quorum.without_new_vote).map(NodeId::to_string).collect();
            format!(
                "Start at least {lacks} of the voters that are not reachable (node {}), or repair the network to them. The \
                 nodes continue automatically as soon as a majority is connected. If their disks are lost, see `chronik cluster \
                 recover --help`.",
                missing.join(", ")
            )
        }
        _ => "Wait if the broker is starting or stopping. Otherwise its log says more.".to_owned(),
    };
    Problem::new(kind, true, format!("This broker does not serve: {why}"), todo).with_command(status_command)
}

/// All problems, urgent ones first.
pub fn find(facts: &Facts<'_>) -> Vec<Problem> {
    let mut found = Vec::new();
    if let Some(why) = &facts.not_ready {
        found.push(not_ready(why, facts.quorum.as_ref(), &facts.status_command));
    }
    // Without a controller, the metadata about replicas and brokers may be out of date.
    if facts.quorum.as_ref().is_none_or(|quorum| quorum.controller.is_some()) {
        let down = facts.image.brokers().values().filter(|broker| broker.fenced).map(|broker| broker.id).collect();
        partitions::find(facts, &down, &mut found);
        brokers(facts, &down, &mut found);
        obstacles(facts, &mut found);
        found.extend(of_mirrors(&MirrorFacts::all(facts.image), Timestamp(facts.now_ms)));
    }
    transports::find(facts, &mut found);
    logs::find(facts, &mut found);
    devices(facts, &mut found);
    quorum(facts, &mut found);
    groups(facts, &mut found);
    compactions(facts, &mut found);
    remote::find(facts, &mut found);
    process(facts, &mut found);
    certificates(facts, &mut found);
    logins(facts, &mut found);
    upgrade::find(facts, &mut found);
    found.sort_by_key(|problem| !problem.urgent);
    found
}

fn brokers(facts: &Facts<'_>, down: &BTreeSet<NodeId>, found: &mut Vec<Problem>) {
    for (id, broker) in facts.image.brokers() {
        let known = facts.nodes.get(id);
        let address = known.map_or(String::new(), |node| format!(" at {}", node.address));
        if down.contains(id) {
            let what = format!("Node {id}{address} is down, or the controller does not receive its heartbeats.");
            let todo = "Start it. If it runs, its log contains the reason. If its disk is lost, start it with an empty data \
                        directory. If it will not return, `chronik cluster drain` replaces its replicas.";
            found.push(Problem::new(Kind::NodeDown, false, what, todo));
            continue;
        }
        if let Some(why) = known.and_then(|node| node.silent.as_ref()) {
            let what = format!("Node {id} does not answer this one{address}: {why}");
            let todo = "The data of the partitions that it leads is missing on the page. Check the node, the network, and the \
                        address that it advertises (kafka.advertise).";
            found.push(Problem::new(Kind::NodeSilent, false, what, todo));
        }
        logs::find_offline(facts, *id, broker, found);
    }
    for Unconnected { node, plane, transport, address, why } in &facts.unconnected {
        if down.contains(node) {
            continue;
        }
        let why = why.as_deref().unwrap_or("not connected yet");
        let what =
            format!("Node {} has no {plane} connection to node {node} at {address} ({transport}): {why}", facts.node);
        let todo = "Check the network and the firewalls between these nodes.";
        found.push(Problem::new(Kind::NotConnected, false, what, todo).with_command(&*facts.status_command));
    }
}

/// What an operator can do about an obstacle.
pub fn remedy(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::NoRoom => MAKE_ROOM,
        Obstacle::Certificate => {
            "Install a certificate for the advertised host, or correct kafka.advertise. A new certificate is used without a restart."
        }
        Obstacle::Clock => {
            "Correct the clock of that machine, and check its time service. Until then the node uses the time of the voters."
        }
        Obstacle::SlowStorage => {
            "Check that disk or plug-in, and the kernel's log. The partitions return when it has recovered."
        }
        Obstacle::LargePackets => {
            "Check the MTU of that machine and of the path to it. `chronik cluster check-links` tests all links."
        }
        Obstacle::ClientPort => "Check the firewall of that machine, and the address that the listener advertises.",
        Obstacle::ReadErrors => {
            "Check the kernel's log. If the disk is failing, replace it, and start the node with an empty data directory."
        }
    }
}

/// Like [`remedy`], with regard to the topics of a cluster.
pub fn remedy_in(image: &Image, obstacle: Obstacle) -> &'static str {
    let has_tiers = || image.has_remote_topics() || image.topics().any(|topic| image.is_remote(topic));
    let keeps_way_back = || image.mirrors().any(|(_, mirror)| mirror.state.keeps_way_back());
    match obstacle {
        Obstacle::NoRoom if keeps_way_back() => MAKE_ROOM_WITH_WAY_BACK,
        Obstacle::NoRoom if has_tiers() => MAKE_ROOM_WITH_TIERS,
        _ => remedy(obstacle),
    }
}

/// Reports why brokers should not lead, although they run.
fn obstacles(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    const EFFECT: &str = "In-sync replicas on other nodes lead its partitions.";
    for (node, obstacles) in &facts.obstacles.brokers {
        for (obstacle, text) in obstacles {
            let kind = match obstacle {
                Obstacle::NoRoom => Kind::DiskFull,
                Obstacle::Certificate => Kind::CertificateForOtherHost,
                Obstacle::Clock => Kind::WrongClock,
                Obstacle::SlowStorage => Kind::SlowStorage,
                Obstacle::LargePackets => Kind::LargePacketsLost,
                Obstacle::ClientPort => Kind::ClientPortUnreachable,
                Obstacle::ReadErrors => Kind::ReadErrors,
            };
            let todo = remedy_in(facts.image, *obstacle);
            found.push(Problem::new(kind, true, format!("Node {node}: {text}. {EFFECT}"), todo));
        }
    }
    let transport = facts.replication_transport;
    let protocol = match transport {
        "quic" => "UDP",
        "mixed" => "TCP or UDP",
        _ => "TCP",
    };
    // One message for each node that explains the most of the remaining links.
    let mut links = facts.obstacles.cut_links.clone();
    let is_lossy = |node: &NodeId| facts.obstacles.has(*node, |it| it == Obstacle::LargePackets);
    links.retain(|(one, other)| !is_lossy(one) && !is_lossy(other));
    while let Some(node) = most_cut(&links) {
        let (of_node, others) = links.into_iter().partition(|(one, other)| [*one, *other].contains(&node));
        links = others;
        let of_node: BTreeSet<(NodeId, NodeId)> = of_node;
        let peers = of_node.into_iter().map(|(one, other)| if one == node { other } else { one }).collect();
        let what = format!("Node {node} has no replication connection to {}, although all run.", nodes(&peers));
        let todo = format!(
            "A firewall is a likely cause: the transport is {transport}, so open the port of replication.listen for \
             {protocol}. In-sync replicas that the others can reach take over until then. \
             `chronik cluster check-links` also finds paths that lose large packets."
        );
        found.push(Problem::new(Kind::ReplicationCut, true, what, todo).with_command(&*facts.status_command));
    }
}

/// The node with the most cut links.
fn most_cut(links: &BTreeSet<(NodeId, NodeId)>) -> Option<NodeId> {
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in links.iter().flat_map(|(one, other)| [one, other]) {
        *counts.entry(*node).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(node, count)| (*count, std::cmp::Reverse(*node))).map(|(node, _)| node)
}

const MAKE_ROOM: &str = "Make room: lower retention.bytes of large topics, run `chronik topic delete-records`, delete topics, or enlarge the disk.";
const MAKE_ROOM_WITH_WAY_BACK: &str = "Make room: enlarge the disk, or lower retention.bytes of large topics; with a remote tier, \
    local.retention.bytes. Switched topics keep all records since their switch until `chronik mirror finish`: `chronik mirror \
    status` shows how many.";
const MAKE_ROOM_WITH_TIERS: &str = "Make room: enlarge the disk, or lower local.retention.bytes of topics with a remote tier. That \
    loses nothing, and frees what is uploaded: see `chronik remote status`. For other topics, lower retention.bytes, run `chronik \
    topic delete-records`, or delete them. With a remote tier, these also delete the records in the object store.";

fn devices(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    for (id, node) in &facts.nodes {
        let Some((total, free)) = node.device else { continue };
        let todo = remedy_in(facts.image, Obstacle::NoRoom);
        let is_full = |obstacles: &BrokerObstacles| obstacles.contains_key(&Obstacle::NoRoom);
        if facts.obstacles.brokers.get(id).is_some_and(is_full) {
            // It has reported more.
        } else if free < facts.free_bytes_min {
            let what = format!("The disk of node {id} is full: writes are refused.");
            found.push(Problem::new(Kind::DiskFull, true, what, todo));
        } else if (free as f64) < total as f64 * FREE_SHARE_MIN {
            let what = format!("Less than a tenth of the disk of node {id} is free.");
            found.push(Problem::new(Kind::DiskNearlyFull, false, what, todo));
        }
    }
}

fn quorum(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let Some(quorum) = facts.quorum.as_ref().filter(|_| facts.not_ready.is_none()) else { return };
    let without = &quorum.without_new_vote;
    if !without.is_empty() {
        let what = format!("The new disk of {} has no vote yet.", nodes(without));
        let todo = format!("Wait until {} is a follower before you stop another node.", nodes(without));
        found.push(Problem::new(Kind::NewDiskWithoutVote, false, what, todo).with_command(&*facts.status_command));
    } else if !quorum.missing().is_empty() && quorum.to_spare() == 0 {
        let what = "If one more voter fails, no topic, configuration or leader can change.".to_owned();
        let todo = format!("Do not stop another node before {} is back.", nodes(&quorum.missing()));
        found.push(Problem::new(Kind::NoVoterToSpare, false, what, todo).with_command(&*facts.status_command));
    }
}

/// Reports groups whose lag has grown. A group whose lag was never lower is probably no longer in use.
fn groups(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let mut behind: Vec<_> = facts.groups.iter().filter(|group| group.lag >= LAG_MIN).collect();
    behind.sort_by_key(|group| std::cmp::Reverse(group.lag));
    let reported = behind.iter().filter_map(|group| {
        let GroupFacts { name, has_members, lag, history } = group;
        let before = falls_behind(history, *lag, facts.now_ms)?;
        let waits = facts.image.share_group_config(name).limits.waits;
        let (what, todo) = match has_members {
            _ if waits.is_paused => ("is paused", "Resume it when its workers can continue."),
            true if !waits.delay.is_zero() => {
                ("has a delay", "Delayed records count as lag. If the lag is much higher than their number, start more workers.")
            }
            false => ("has no members", "Start its consumers, or look into their logs."),
            true => (
                "reads more slowly than producers write",
                "Look at what its consumers wait for, or start more of them. A consumer group uses up to one for each partition.",
            ),
        };
        let what = format!("Group {name} {what}: its lag has grown from {before} to {lag} records.");
        let command = format!("chronik group describe {}", shell_quoted(name));
        Some(Problem::new(Kind::GroupFallsBehind, false, what, todo).with_command(command))
    });
    found.extend(reported.take(GROUPS_MAX));
}

/// The lowest known lag, if the present lag is more than twice as large and that was at least five minutes ago.
fn falls_behind(points: &[(i64, Option<i64>)], now: i64, now_ms: i64) -> Option<i64> {
    let known = points.iter().filter_map(|(time, lag)| Some((*time, (*lag)?)));
    let (time, lowest) = known.min_by_key(|(time, lag)| (*lag, -time))?;
    let is_behind = lowest.saturating_mul(2) < now && now_ms.saturating_sub(time) >= BEHIND_FOR_MS;
    is_behind.then_some(lowest)
}

fn compactions(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let names = |which: fn(&CompactionFacts) -> bool| -> Vec<String> {
        facts.compactions.iter().filter(|log| which(log)).map(|log| log.partition.clone()).collect()
    };
    let blocked = names(|log| log.is_blocked);
    if !blocked.is_empty() {
        let what = format!("Node {} cannot compact, so the log grows: {}.", facts.node, named(&blocked));
        let todo = "Its log names the reason. See the manual's page on compaction.";
        found.push(Problem::new(Kind::CompactionBlocked, false, what, todo));
    }
    let late = names(|log| !log.is_blocked && log.due_for > COMPACTION_DUE_MAX);
    if !late.is_empty() {
        let what = format!("Node {} is late with compaction by more than an hour: {}.", facts.node, named(&late));
        let todo = "Raise limits.compaction_bytes_per_second and limits.compaction_memory_bytes, or look at the load of its disk.";
        found.push(Problem::new(Kind::CompactionLate, false, what, todo));
    }
}

fn process(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    if facts.oldest_transaction > facts.transaction_max {
        let what = format!(
            "A transaction has been open for {} s: consumers of committed records stand still in its partitions.",
            facts.oldest_transaction.as_secs()
        );
        let todo = "See which one it is, and abort it if its producer is gone.";
        found.push(Problem::new(Kind::TransactionStaysOpen, true, what, todo).with_command("chronik transaction list"));
    }
    if let Some((open, max)) = facts.descriptors
        && open as f64 > max as f64 * DESCRIPTORS_SHARE_MAX
    {
        let what = format!("Node {} has opened {open} of at most {max} file descriptors.", facts.node);
        let todo = "Raise the hard limit (LimitNOFILE in a systemd unit), and restart the node.";
        found.push(Problem::new(Kind::FewDescriptorsLeft, false, what, todo));
    }
}

fn certificates(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    for certificate in facts.certificates.iter().filter(|left| left.days_left < CERTIFICATE_DAYS_MIN) {
        let CertificateFacts { key, for_clients, days_left, consequence } = certificate;
        let of = format!("The certificate in {key} of node {}", facts.node);
        let what = match days_left {
            0.. => format!("{of} expires in {days_left} days."),
            _ => format!("{of} has expired: {consequence}."),
        };
        let problem = |todo: &str| Problem::new(Kind::CertificateExpires, *days_left < 0, what, todo);
        found.push(match for_clients {
            true => problem("Install a new certificate. It is used without a restart."),
            false => problem("Create new certificates, and install them on every node.")
                .with_command("chronik cluster certs --help"),
        });
    }
}

fn logins(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let waiting = facts.waiting_logins.iter().map(|(address, user)| {
        let whose = user.as_ref().map_or("all users".to_owned(), |user| format!("user {user}"));
        let what = format!("Logins of {whose} from {address} wait on node {}: many passwords were wrong.", facts.node);
        let todo = "Find the clients at this address that use a wrong password. The node's log names them.";
        Problem::new(Kind::LoginsWait, false, what, todo)
    });
    found.extend(waiting.take(LOGINS_MAX));
}
