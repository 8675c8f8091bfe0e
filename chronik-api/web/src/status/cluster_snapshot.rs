//! A snapshot of the cluster: the offsets and sizes of partitions, and the offsets of groups.
//!
//! The data of this broker is in memory. The data of the other brokers is requested from all of them at the same time,
//! with Kafka requests that pass between the nodes.

use super::brokers::Brokers;
use super::findings::Answers;
use chronik_client::leaders::{Led, partitions_of};
use chronik_client::offsets::{BY_NAME, Offsets, Progress, ProgressByPartition, offsets_in};
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, To, check};
use chronik_config::ListenAddress;
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::metadata::{self, Image};
use chronik_kafka::broker::Broker;
use chronik_kafka::operations::share_samples;
use chronik_node::cluster::moves::storage_moves;
use chronik_proto_kafka::api::describe_log_dirs::DescribeLogDirsRequest;
use chronik_proto_kafka::api::list_groups::ListGroupsRequest;
use chronik_proto_kafka::api::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use chronik_runtime::metrics::ShareSample;
use chronik_wire::operations::DescribeSecondLogs;
use chronik_wire::operations::reports::SecondLogs;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout for one broker. The page is updated every two seconds, and a broker that hangs must not delay it for
/// long.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of groups per broker. Their offsets stay in memory until the next snapshot.
const GROUPS_MAX: usize = 2_000;
/// The number of groups in one OffsetFetch request. It keeps both the number of requests and the size of a response
/// low.
const GROUPS_PER_REQUEST: usize = 200;
/// The maximum number of share groups per broker whose lag is requested. Each needs a request of its own.
const SHARE_GROUPS_MAX: usize = 200;
/// The timeout for the values of share groups, which a broker has in memory.
const SHARES_TIMEOUT: Duration = Duration::from_secs(1);

/// What a snapshot contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// For the page.
    All,
    /// For the status and the history: devices, groups, and the ends of the logs that groups read. Starts and sizes are 0.
    Lags,
}

/// The log of a partition on its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Log {
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    pub bytes: i64,
}

/// A group on its coordinator.
#[derive(Clone, Debug)]
pub struct Group {
    pub name: String,
    /// Kafka's name of its type.
    pub kind: String,
    pub state: String,
    pub progress: ProgressByPartition,
    /// It has members, but has committed no offset. They may hang, and its lag is not known.
    pub has_no_commit: bool,
}

impl Group {
    fn new([name, kind, protocol_type, state]: [String; 4], progress: ProgressByPartition) -> Self {
        // For example, the workers of Kafka Connect are a classic group that reads nothing.
        let commits = Offsets::of(&kind) == Offsets::Committed && (kind != "classic" || protocol_type == "consumer");
        let has_no_commit = commits && progress.is_empty() && !matches!(state.as_str(), "Empty" | "Dead");
        Self { name, kind, state, progress, has_no_commit }
    }

    pub fn is_share(&self) -> bool {
        Offsets::of(&self.kind) == Offsets::Start
    }
}

/// The data of one broker.
#[derive(Clone, Debug, Default)]
pub struct BrokerData {
    /// The logs of the partitions that it leads.
    pub logs: BTreeMap<LogId, Log>,
    /// The bytes of the replicas that are being copied to it.
    pub copied: BTreeMap<LogId, i64>,
    /// Its part of the moves to another storage engine, if it has told it.
    pub storage_moves: BTreeMap<TopicId, SecondLogs>,
    /// The groups that it coordinates.
    pub groups: Vec<Group>,
    /// The values of share groups in the partitions that it leads, if it has told them.
    pub shares: Option<Vec<ShareSample>>,
    /// The total and the free bytes of its device, if it has one.
    pub device: Option<(u64, u64)>,
}

/// One broker, with its data or the reason why its data is missing.
#[derive(Clone, Debug)]
pub struct Node {
    pub address: String,
    pub data: Result<BrokerData, String>,
}

/// The state of the cluster at one time.
pub struct ClusterSnapshot {
    pub at: Instant,
    pub image: Arc<Image>,
    pub nodes: BTreeMap<NodeId, Node>,
    /// Only with [`Scope::All`].
    pub answers: Answers,
}

/// The lag of a group.
pub struct Lag<'a> {
    pub group: &'a Group,
    pub coordinator: NodeId,
    /// The sum over all partitions whose end is known.
    pub records: i64,
    /// The number of partitions whose end is unknown, since their leader does not answer.
    pub unknown: usize,
}

impl Lag<'_> {
    /// The sum, or `None` if the group has no offsets. Then it is not known what the group will read.
    pub fn total(&self) -> Option<i64> {
        (!self.group.progress.is_empty()).then_some(self.records)
    }
}

impl ClusterSnapshot {
    /// Requests the data of all brokers, at their addresses for the listener `listener`.
    pub async fn take(broker: &Broker, brokers: &Brokers, listener: &str, scope: Scope) -> Self {
        let image = broker.metadata.image();
        let requests = image.brokers().iter().map(|(&id, known)| {
            let (address, image) = (address(known, listener), image.clone());
            async move {
                let data = match id == broker.node {
                    true => Ok(data_of_this_broker(broker, scope)),
                    false => {
                        brokers.ask(id, &address, TIMEOUT, move |client| fetch_data(client, &image, id, scope)).await
                    }
                };
                (id, Node { address, data })
            }
        });
        let nodes = BTreeMap::from_iter(join_all(requests).await);
        brokers.retain(&nodes.values().map(|node| node.address.clone()).collect::<Vec<_>>());
        Self { at: Instant::now(), image, nodes, answers: Answers::default() }
    }

    /// Adds the offsets and the values of share groups. `brokers` has connections of its own: a coordinator asks other nodes for
    /// these offsets, and must not count as silent if one of them hangs.
    pub(crate) async fn add_shares(&mut self, broker: &Arc<Broker>, brokers: &Brokers) {
        let is_used = self.image.topic(chronik_core::names::SHARE_GROUP_STATE).is_some();
        let mut requests = Vec::new();
        for (&id, Node { address, data }) in &mut self.nodes {
            let Ok(data) = data else { continue };
            if !is_used {
                data.shares = Some(Vec::new());
                continue;
            }
            let names = data.groups.iter().filter(|group| group.is_share()).map(|group| group.name.clone());
            let names: Vec<String> = names.take(SHARE_GROUPS_MAX).collect();
            let starts = brokers.ask(id, address, TIMEOUT, move |client| start_offsets(client, names));
            requests.push(async move {
                let (starts, samples) = tokio::join!(starts, share_samples(broker, id, SHARES_TIMEOUT));
                data.shares = samples;
                let mut starts = starts.unwrap_or_default();
                for group in data.groups.iter_mut().filter(|group| group.is_share()) {
                    group.progress = starts.remove(&group.name).unwrap_or_default();
                }
            });
        }
        join_all(requests).await;
        brokers.retain(&self.nodes.values().map(|node| node.address.clone()).collect::<Vec<_>>());
    }

    /// Adds the ends of the logs in which groups have offsets.
    pub(crate) async fn add_ends(&mut self, broker: &Broker, brokers: &Brokers) {
        let groups = self.nodes.values().flat_map(|node| &node.data).flat_map(|data| &data.groups);
        let read: BTreeSet<&(String, i32)> = groups.flat_map(|group| group.progress.keys()).collect();
        let mut by_leader: BTreeMap<NodeId, Vec<Led>> = BTreeMap::new();
        for (name, partition) in read {
            let Some(topic) = self.image.topic(name) else { continue };
            let Some(leader) = topic.partition(*partition).and_then(|it| it.leader) else { continue };
            let (id, topic) = (LogId { topic: topic.id, partition: *partition }, topic.name.clone());
            by_leader.entry(leader).or_default().push(Led { id, topic, leader: leader.0, epoch: -1 });
        }
        let own_end = |led: &Led| {
            let status = broker.replicas.partitions.get(led.id.topic, led.id.partition)?.status();
            status.leads.then_some((led.id, status.high_watermark.0))
        };
        let mut requests = Vec::new();
        for (&id, Node { address, data }) in &mut self.nodes {
            let (Ok(data), Some(led)) = (data, by_leader.remove(&id)) else { continue };
            requests.push(async move {
                let ends = match id == broker.node {
                    true => Ok(led.iter().filter_map(own_end).collect()),
                    false => brokers.ask(id, address, TIMEOUT, move |client| offsets(client, &led, LATEST)).await,
                };
                data.logs = ends.into_iter().flatten().map(|(id, end)| (id, Log { start: 0, end, bytes: 0 })).collect();
            });
        }
        join_all(requests).await;
    }

    /// Adds the progress of the moves to another storage engine. The requests of `brokers` pass between the nodes.
    pub(crate) async fn add_storage_moves(&mut self, broker: &Broker, brokers: &Brokers) {
        let topics = Vec::from_iter(storage_moves(&self.image).map(|(topic, _)| (topic.id, topic.name.to_string())));
        let mut requests = Vec::new();
        for (&id, Node { address, data }) in self.nodes.iter_mut().filter(|_| !topics.is_empty()) {
            let Ok(data) = data else { continue };
            if id == broker.node {
                let own =
                    topics.iter().map(|(topic, _)| (*topic, broker.replicas.partitions.describe_future_logs(*topic)));
                data.storage_moves = own.collect();
            } else {
                let topics = topics.clone();
                let reports = brokers.ask(id, address, TIMEOUT, move |client| future_logs(client, topics));
                requests.push(async move { data.storage_moves = reports.await.unwrap_or_default() });
            }
        }
        join_all(requests).await;
    }

    /// A snapshot without the data of the other brokers.
    pub(crate) fn of_this_broker(broker: &Broker, listener: &str) -> Self {
        let image = broker.metadata.image();
        let address = image.broker(broker.node).map_or_else(String::new, |known| address(known, listener));
        let nodes = [(broker.node, Node { address, data: Ok(data_of_this_broker(broker, Scope::All)) })].into();
        Self { at: Instant::now(), image, nodes, answers: Answers::default() }
    }

    pub(crate) fn data_of(&self, node: NodeId) -> Option<&BrokerData> {
        self.nodes.get(&node)?.data.as_ref().ok()
    }

    /// The log of a partition on its leader. `None` if there is no leader or it does not answer.
    pub fn log(&self, id: LogId) -> Option<&Log> {
        self.data_of(self.image.partition(id.topic, id.partition)?.leader?)?.logs.get(&id)
    }

    /// The end of a partition: `Some(None)` if it is unknown, `None` if the partition does not exist.
    pub fn end(&self, topic: &str, partition: i32) -> Option<Option<i64>> {
        let topic = self.image.topic(topic)?;
        topic.partition(partition)?;
        Some(self.log(LogId { topic: topic.id, partition }).map(|log| log.end))
    }

    /// The part of a lag that was deleted before the group read it. A share group's lag has no such part.
    pub fn deleted_unread(&self, (topic, partition): &(String, i32), progress: &Progress) -> i64 {
        let log = self.image.topic(topic).and_then(|it| self.log(LogId { topic: it.id, partition: *partition }));
        log.filter(|_| progress.lag.is_none()).map_or(0, |log| progress.lag_to(log.start))
    }

    /// All groups whose coordinators answer, each with its coordinator.
    pub fn groups(&self) -> impl Iterator<Item = (NodeId, &Group)> {
        let answered = self.nodes.iter().filter_map(|(id, node)| Some((*id, node.data.as_ref().ok()?)));
        answered.flat_map(|(id, data)| data.groups.iter().map(move |group| (id, group)))
    }

    pub fn lags(&self) -> impl Iterator<Item = Lag<'_>> {
        self.groups().map(|(coordinator, group)| self.lag(coordinator, group))
    }

    pub fn lag<'a>(&self, coordinator: NodeId, group: &'a Group) -> Lag<'a> {
        let (mut records, mut unknown) = (0i64, 0);
        for ((topic, partition), progress) in &group.progress {
            match self.end(topic, *partition) {
                Some(Some(end)) => records = records.saturating_add(progress.lag_to(end)),
                Some(None) => unknown += 1,
                None => {}
            }
        }
        Lag { group, coordinator, records, unknown }
    }
}

/// The address of a broker for the listener of this name. Without such a listener, that of its first one.
pub fn address(broker: &metadata::Broker, listener: &str) -> String {
    let same = broker.listeners.iter().find(|other| other.name == listener);
    let Some(found) = same.or(broker.listeners.first()) else { return String::new() };
    ListenAddress { host: found.host.clone(), port: found.port }.to_string()
}

fn is_copied_to(image: &Image, id: LogId, node: NodeId) -> bool {
    image.partition(id.topic, id.partition).is_some_and(|partition| partition.adding.contains(&node))
}

fn data_of_this_broker(broker: &Broker, scope: Scope) -> BrokerData {
    let replicas = if scope == Scope::All { broker.replicas.partitions.all() } else { Vec::new() };
    let led = replicas.iter().filter_map(|partition| {
        let status = partition.status();
        let bytes = i64::try_from(partition.log_state().bytes).unwrap_or(i64::MAX);
        let log = Log { start: status.log_start.0, end: status.high_watermark.0, bytes };
        status.leads.then(|| (partition.id(), log))
    });
    let groups = broker.coordinators.groups.committed().into_iter().map(|group| {
        let offsets = group.partitions.into_iter();
        let progress = offsets.map(|at| ((at.topic, at.partition), Progress::committed(at.committed))).collect();
        Group::new([group.group, group.kind.to_owned(), group.protocol_type, group.state], progress)
    });
    let image = broker.metadata.image();
    let incoming = replicas.iter().filter(|it| is_copied_to(&image, it.id(), broker.node));
    let usage = broker.replicas.partitions.engines().usage();
    BrokerData {
        logs: led.collect(),
        copied: incoming.map(|it| (it.id(), i64::try_from(it.log_state().bytes).unwrap_or(i64::MAX))).collect(),
        storage_moves: BTreeMap::new(),
        groups: groups.collect(),
        shares: None,
        device: usage.device_total_bytes.zip(usage.device_free_bytes),
    }
}

/// Requests the data of another broker.
fn fetch_data(client: &mut Client, image: &Image, node: NodeId, scope: Scope) -> Result<BrokerData, ClientError> {
    let mut data = BrokerData::default();
    if scope == Scope::All {
        let led = partitions_of(image).filter(|led| led.leader == node.0);
        let led = Vec::from_iter(led.map(|led| Led { epoch: -1, ..led }));
        let starts = offsets(client, &led, EARLIEST)?;
        for (id, end) in offsets(client, &led, LATEST)? {
            data.logs.insert(id, Log { start: starts.get(&id).copied().unwrap_or(0), end, bytes: 0 });
        }
    }
    let topics = (scope == Scope::Lags).then(Vec::new);
    let directories = client.ask(To::Any, &DescribeLogDirsRequest { topics })?;
    for directory in &directories.results {
        let device = u64::try_from(directory.total_bytes).ok().zip(u64::try_from(directory.usable_bytes).ok());
        data.device = data.device.or(device);
        for topic in &directory.topics {
            let Some(known) = image.topic(&topic.name) else { continue };
            for partition in topic.partitions.iter().filter(|it| !it.is_future_key) {
                let id = LogId { topic: known.id, partition: partition.partition_index };
                if let Some(log) = data.logs.get_mut(&id) {
                    log.bytes = partition.partition_size;
                }
                if is_copied_to(image, id, node) {
                    data.copied.insert(id, partition.partition_size);
                }
            }
        }
    }
    data.groups = groups(client)?;
    Ok(data)
}

/// The offset for `timestamp` of these partitions of one leader. Partitions that return an error are omitted, for
/// example after a change of the leader.
fn offsets(client: &mut Client, led: &[Led], timestamp: i64) -> Result<BTreeMap<LogId, i64>, ClientError> {
    let found = client.offsets_at(&Vec::from_iter(led), timestamp, Isolation::ReadUncommitted)?;
    Ok(led.iter().zip(found).filter_map(|(led, offset)| Some((led.id, offset.ok()?))).collect())
}

fn groups(client: &mut Client) -> Result<Vec<Group>, ClientError> {
    let listed = client.ask(To::Any, &ListGroupsRequest::default())?;
    // The response is partial while a coordinator is loading. Its error code is ignored, and the groups that it
    // contains are shown.
    let listed = listed.groups.into_iter().take(GROUPS_MAX).map(|listed| {
        let names = [listed.group_id, listed.group_type, listed.protocol_type, listed.group_state];
        Group::new(names.map(|it| it.to_string()), BTreeMap::new())
    });
    let (mut groups, committing): (Vec<_>, Vec<_>) = listed.partition(Group::is_share);
    for some in committing.chunks(GROUPS_PER_REQUEST) {
        let of_group =
            |group: &Group| OffsetFetchRequestGroup { group_id: group.name.as_str().into(), ..Default::default() };
        let request = OffsetFetchRequest { groups: some.iter().map(of_group).collect(), ..Default::default() };
        let answer = client.ask_waiting(To::Any, &request, BY_NAME, Duration::ZERO)?;
        check(answer.error_code, None, || "asking for the offsets of groups".into())?;
        for group in answer.groups.iter().filter(|group| group.error_code == 0) {
            let Some(listed) = some.iter().find(|listed| listed.name == group.group_id.as_str()) else { continue };
            let offsets = group.topics.iter().flat_map(|topic| offsets_in(&topic.name, &topic.partitions));
            let progress = BTreeMap::from_iter(offsets.map(|(at, offset)| (at, Progress::committed(offset))));
            let has_no_commit = listed.has_no_commit && progress.is_empty();
            groups.push(Group { progress, has_no_commit, ..listed.clone() });
        }
    }
    Ok(groups)
}

/// The start offsets of share groups. Groups that return an error are omitted, for example while their state is being loaded.
fn start_offsets(
    client: &mut Client,
    groups: Vec<String>,
) -> Result<BTreeMap<String, ProgressByPartition>, ClientError> {
    let mut all = BTreeMap::new();
    for group in groups {
        match chronik_client::shares::starts(client, To::Any, &group) {
            Ok(starts) => drop(all.insert(group, starts)),
            Err(why) if why.code().is_some() => {}
            Err(why) => return Err(why),
        }
    }
    Ok(all)
}

/// The future and shadow logs of these topics. Topics that return an error are omitted, for example after their
/// deletion.
fn future_logs(
    client: &mut Client,
    topics: Vec<(TopicId, String)>,
) -> Result<BTreeMap<TopicId, SecondLogs>, ClientError> {
    let mut all = BTreeMap::new();
    for (id, topic) in topics {
        match client.operate_at(To::Any, &DescribeSecondLogs { topic }, "asking for the storage of a topic") {
            Ok(report) => drop(all.insert(id, report)),
            Err(why) if why.code().is_some() => {}
            Err(why) => return Err(why),
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_groups_of_consumers_are_expected_to_commit() {
        let lacks_commit = |kind, protocol_type| {
            Group::new(["g", kind, protocol_type, "Stable"].map(str::to_owned), BTreeMap::new()).has_no_commit
        };
        assert!(lacks_commit("classic", "consumer") && lacks_commit("streams", ""));
        assert!(!lacks_commit("classic", "connect") && !lacks_commit("share", "share"));
    }
}
