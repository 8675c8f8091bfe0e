//! One look at the cluster: where the replicas are, and how much is left to copy.

use chronik_admin::failure::Failure;
use chronik_client::{Client, ClientError, To, check};
use chronik_core::ids::TopicId;
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResult,
};
use chronik_proto_kafka::api::list_partition_reassignments::ListPartitionReassignmentsRequest;
use chronik_proto_kafka::api::metadata::MetadataRequest;
use chronik_wire::operations::DescribeMoves;
use chronik_wire::operations::reports::Moves;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The time that a replica takes besides its bytes: the controller begins a few moves per node in each round.
const SECONDS_PER_REPLICA: f64 = 0.05;

pub struct PartitionState {
    pub topic: Str,
    pub topic_id: TopicId,
    pub number: i32,
    pub leader: i32,
    /// Includes `adding`.
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub in_sync: Vec<i32>,
}

/// The cluster as the controller sees it.
pub struct Look {
    pub moves: Moves,
    pub running: BTreeSet<i32>,
    /// Only those of the topics that the user may describe.
    pub partitions: Vec<PartitionState>,
}

/// What is left to copy.
#[derive(Clone, Copy, Debug, Default)]
pub struct Left {
    pub replicas: usize,
    pub bytes: u64,
    /// The number of nodes that send, or that receive, whichever is lower.
    pub lanes: usize,
    /// The bytes that the receiving nodes can take together, up to their limit. `None` if that is not known.
    pub usable_space: Option<u64>,
}

/// What the nodes report of their disks.
#[derive(Default)]
struct Disks {
    /// The bytes of each replica, by topic, partition and node.
    sizes: BTreeMap<(Str, i32, i32), u64>,
    /// The bytes up to the limit, for each node that has a device.
    usable_spaces: BTreeMap<i32, u64>,
}

impl Left {
    /// The seconds that this takes at a rate per node.
    pub fn time(&self, rate: u64) -> f64 {
        (self.bytes as f64 / rate.max(1) as f64 + self.replicas as f64 * SECONDS_PER_REPLICA) / self.lanes.max(1) as f64
    }

    pub fn to_json(self, rate: u64) -> Value {
        json!({ "replicas": self.replicas, "bytes": self.bytes, "seconds": self.time(rate).ceil() as u64 })
    }
}

impl Look {
    /// Tries for the client's time-out, because the controller may change or stop.
    pub fn take(client: &mut Client) -> Result<Self, Failure> {
        Ok(client.retry_anywhere(Self::ask)?)
    }

    fn ask(client: &mut Client) -> Result<Self, ClientError> {
        let doing = "asking for the moves of replicas";
        // One node answers all requests, so later answers are not older.
        let to = client.confirmed_controller()?;
        let metadata = client.ask(to, &MetadataRequest { topics: None, ..Default::default() })?;
        let moving = client.ask(to, &ListPartitionReassignmentsRequest { topics: None, ..Default::default() })?;
        check(moving.error_code, moving.error_message.as_ref(), || doing.into())?;
        let moves = client.operate_at(to, &DescribeMoves {}, doing)?;
        let mut adding = BTreeMap::new();
        for topic in moving.topics {
            let of = topic.partitions.into_iter();
            adding.extend(of.map(|it| ((topic.name.clone(), it.partition_index), it.adding_replicas)));
        }
        let mut partitions = Vec::new();
        for topic in metadata.topics {
            let name = topic.name.unwrap_or_default();
            partitions.extend(topic.partitions.into_iter().map(|it| PartitionState {
                adding: adding.remove(&(name.clone(), it.partition_index)).unwrap_or_default(),
                topic: name.clone(),
                topic_id: TopicId(topic.topic_id.0),
                number: it.partition_index,
                leader: it.leader_id,
                replicas: it.replica_nodes,
                in_sync: it.isr_nodes,
            }));
        }
        Ok(Self { moves, running: metadata.brokers.iter().map(|broker| broker.node_id).collect(), partitions })
    }

    /// What is left in total and by topic, if each partition needs `copies` more replicas. `leaving`: a node that sends only
    /// what no other has.
    pub fn left(
        &self,
        client: &mut Client,
        leaving: Option<i32>,
        copies: impl Fn(&PartitionState) -> usize,
    ) -> (Left, BTreeMap<Str, Left>) {
        let lacking: Vec<&PartitionState> = self.partitions.iter().filter(|partition| copies(partition) > 0).collect();
        let Disks { sizes, usable_spaces } = self.disks(client, &lacking);
        let (mut total, mut topics) = (Left::default(), BTreeMap::<Str, Left>::new());
        let (mut senders, mut complete) = (BTreeSet::new(), BTreeMap::<i32, usize>::new());
        for partition in &lacking {
            let size =
                |node: &i32| sizes.get(&(partition.topic.clone(), partition.number, *node)).copied().unwrap_or(0);
            let whole = partition.replicas.iter().map(size).max().unwrap_or(0);
            let copied = partition.adding.iter().map(size).fold(0, u64::saturating_add);
            let bytes = whole.saturating_mul(copies(partition) as u64).saturating_sub(copied);
            for left in [&mut total, topics.entry(partition.topic.clone()).or_default()] {
                left.replicas += copies(partition);
                left.bytes = left.bytes.saturating_add(bytes);
            }
            let successor = partition.in_sync.iter().find(|node| Some(**node) != leaving);
            senders.insert(*successor.filter(|_| Some(partition.leader) == leaving).unwrap_or(&partition.leader));
            for node in partition.replicas.iter().filter(|node| !partition.adding.contains(node)) {
                *complete.entry(*node).or_default() += 1;
            }
        }
        let receives = |node: &&i32| complete.get(node).copied().unwrap_or(0) < lacking.len();
        let receivers: Vec<&i32> = self.running.difference(&self.moves.drained).filter(receives).collect();
        total.lanes = senders.len().min(receivers.len());
        let usable_space =
            receivers.iter().try_fold(0u64, |sum, node| Some(sum.saturating_add(*usable_spaces.get(node)?)));
        total.usable_space = usable_space.filter(|_| !receivers.is_empty());
        (total, topics)
    }

    /// The disks of the running nodes, with the replicas of these partitions. Nodes that do not answer are left out.
    fn disks(&self, client: &mut Client, partitions: &[&PartitionState]) -> Disks {
        let mut by_node: BTreeMap<i32, BTreeMap<Str, Vec<i32>>> =
            self.running.iter().map(|node| (*node, BTreeMap::new())).collect();
        for partition in partitions {
            for node in partition.replicas.iter().filter(|node| self.running.contains(node)) {
                by_node.entry(*node).or_default().entry(partition.topic.clone()).or_default().push(partition.number);
            }
        }
        let mut disks = Disks::default();
        for (node, topics) in by_node {
            let topics = topics.into_iter().map(|(topic, partitions)| DescribableLogDirTopic { topic, partitions });
            let request = DescribeLogDirsRequest { topics: Some(topics.collect()) };
            let Ok(answer) = client.ask(To::Node(node), &request) else { continue };
            let usable_spaces =
                answer.results.iter().filter_map(|directory| usable_space(directory, self.moves.disk_percent));
            disks
                .usable_spaces
                .extend(usable_spaces.reduce(u64::saturating_add).map(|usable_space| (node, usable_space)));
            for topic in answer.results.into_iter().flat_map(|directory| directory.topics) {
                for log in topic.partitions.iter().filter(|log| !log.is_future_key) {
                    let bytes = u64::try_from(log.partition_size).unwrap_or(0);
                    disks.sizes.insert((topic.name.clone(), log.partition_index, node), bytes);
                }
            }
        }
        disks
    }
}

fn usable_space(directory: &DescribeLogDirsResult, percent: u64) -> Option<u64> {
    let (total, free) = (u64::try_from(directory.total_bytes).ok()?, u64::try_from(directory.usable_bytes).ok()?);
    Some(free.saturating_sub(total / 100 * 100u64.saturating_sub(percent)))
}
