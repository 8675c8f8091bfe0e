//! The state of a topic's shadow or move, from all brokers that have a replica.

use crate::output::Table;
use chronik_admin::configs::{self, Owner};
use chronik_admin::hints::explained;
use chronik_admin::text::size;
use chronik_client::{Client, ClientError, To};
use chronik_core::metadata::engines::{BUILT_IN, STORAGE};
use chronik_core::metadata::second_engine::{MOVE, SHADOW, SecondEngine};
use chronik_wire::operations::DescribeSecondLogs;
use chronik_wire::operations::reports::SecondLogs;
use chronik_wire::printable;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};

pub(super) const DURABILITY: &str = "chronik.durability";

/// What one broker reports.
struct Node {
    replicas: u64,
    report: Result<SecondLogs, String>,
}

pub(super) struct Report {
    topic: String,
    /// The topic's engine.
    pub storage: String,
    pub second: Option<SecondEngine>,
    /// Records are acknowledged without a sync.
    pub is_unsynced: bool,
    nodes: BTreeMap<i32, Node>,
}

impl Report {
    pub fn of(client: &mut Client, topic: &str) -> Result<Self, ClientError> {
        let doing = format!("asking for the storage of topic {topic}");
        // Another node may not know the latest change. This also makes the client leave a node that is cut off.
        client.retry_anywhere(Client::confirmed_controller)?;
        let described = client.retry_anywhere(|client| client.describe_topic(topic, false))?;
        let values = client.retry_at_confirmed_controller(|client, to| {
            configs::describe(client, to, Owner::Topic(topic), &[STORAGE, MOVE, SHADOW, DURABILITY], &doing)
        })?;
        let value = |name: &str| values.iter().find(|it| *it.name == *name).and_then(|it| it.value.as_deref());
        let (moves, shadow) = (value(MOVE).unwrap_or_default(), value(SHADOW).unwrap_or_default());
        let second = SecondEngine::parse(moves, shadow);
        let mut replicas: BTreeMap<i32, u64> = BTreeMap::new();
        let all = described.partitions.iter().flat_map(|partition| &partition.replica_nodes);
        all.filter(|_| second.is_some()).for_each(|node| *replicas.entry(*node).or_default() += 1);
        let ask = |(node, replicas): (i32, u64)| {
            let answer = client.operate_at(To::Node(node), &DescribeSecondLogs { topic: topic.into() }, &doing);
            let current = |report: SecondLogs| match report.of == second.as_ref().map(ToString::to_string) {
                true => Ok(report),
                false => Err("it has not begun".into()),
            };
            let report = answer.map_err(|why| explained(&why)).and_then(current);
            (node, Node { replicas, report })
        };
        let nodes = replicas.into_iter().map(ask).collect();
        let storage = value(STORAGE).unwrap_or(BUILT_IN).to_owned();
        let is_unsynced = value(DURABILITY) == Some("replicated");
        Ok(Self { topic: topic.to_owned(), storage, second, is_unsynced, nodes })
    }

    fn reports(&self) -> impl Iterator<Item = (i32, &SecondLogs)> {
        self.nodes.iter().filter_map(|(id, node)| Some((*id, node.report.as_ref().ok()?)))
    }

    fn sum(&self, of: impl Fn(&SecondLogs) -> Option<&u64>) -> u64 {
        self.reports().filter_map(|(_, report)| of(report)).sum()
    }

    fn replicas(&self) -> u64 {
        self.nodes.values().map(|node| node.replicas).sum()
    }

    /// Whether the future logs of all replicas are complete and were compared.
    pub fn is_equal(&self) -> bool {
        self.sum(|report| report.phases.get("equal")) == self.replicas()
    }

    /// Whether the topic's engine serves all replicas.
    pub fn is_served_by_its_engine(&self) -> bool {
        self.sum(|report| report.serving.get(&self.storage)) == self.replicas()
    }

    /// What has failed, with the broker and the partition.
    pub fn failures(&self) -> Vec<String> {
        let all = self.reports().flat_map(|(node, report)| report.failures.iter().map(move |it| (node, it)));
        all.map(|(node, it)| format!("broker {node}, partition {}: {}", it.partition, printable(&it.why))).collect()
    }

    /// One line about what is left, with the first blocker.
    pub fn progress(&self) -> String {
        let silent =
            self.nodes.iter().find_map(|(id, node)| Some(format!("broker {id}: {}", node.report.as_ref().err()?)));
        let blocker = self.failures().into_iter().chain(silent).next().map(|why| format!("; {why}"));
        format!(
            "{} of {} replicas are equal, {} are served by {}, {} offsets are left{}",
            self.sum(|report| report.phases.get("equal")),
            self.replicas(),
            self.sum(|report| report.serving.get(&self.storage)),
            self.storage,
            self.sum(|report| Some(&report.offsets_left)),
            blocker.unwrap_or_default()
        )
    }

    pub fn to_json(&self) -> Value {
        let node = |(id, node): (&i32, &Node)| {
            let (report, error) = (node.report.as_ref().ok(), node.report.as_ref().err());
            json!({ "broker": id, "replicas": node.replicas, "report": report, "error": error })
        };
        let (shadow, moves) = match &self.second {
            Some(SecondEngine::Shadow(shadow)) => (Some(&shadow.engine), None),
            Some(SecondEngine::Move(moves)) => (None, Some(json!({ "from": moves.from, "to": moves.to }))),
            None => (None, None),
        };
        json!({
            "topic": self.topic,
            "storage": self.storage,
            "shadow": shadow,
            "move": moves,
            "equal": self.second.is_some() && self.is_equal(),
            "failures": self.failures(),
            "brokers": self.nodes.iter().map(node).collect::<Vec<_>>(),
        })
    }

    /// Prints the state of each broker's replicas, and what has failed.
    pub fn print_replicas(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut table = Table::new(&["#BROKER", "#REPLICAS", "STATE", "#OFFSETS LEFT", "#COMPARED"]);
        for (id, Node { replicas, report }) in &self.nodes {
            match report {
                Ok(report) => {
                    let phases = report.phases.iter().filter(|(_, count)| **count > 0);
                    let state = phases.map(|(phase, count)| format!("{count} {phase}")).collect::<Vec<_>>().join(", ");
                    let compared = size(report.compared_bytes);
                    table.row([id, replicas, &printable(&state), &report.offsets_left, &compared]);
                }
                Err(why) => table.row([id, replicas, &printable(why), &"-", &"-"]),
            }
        }
        table.print(out)?;
        self.failures().iter().try_for_each(|failure| writeln!(out, "{failure}"))
    }

    /// Prints the latencies and the space of the topic's engine and of its shadow.
    pub fn print_engines(&self, shadow: &str, out: &mut dyn Write) -> io::Result<()> {
        let mut table = Table::new(&["ENGINE", "#APPEND", "#SYNC", "#READ", "#SPACE"]);
        for (log, name) in [self.storage.clone(), format!("{shadow} (shadow)")].iter().enumerate() {
            let [append, sync, read] = [0, 1, 2].map(|call| {
                let all = self.reports().map(|(_, it)| &[&it.append, &it.sync, &it.read][call][log]);
                let all: Vec<_> = all.filter(|it| it.calls > 0).collect();
                let calls = all.iter().map(|it| it.calls).sum::<u64>() as f64;
                let mean = all.iter().map(|it| it.mean_ms * it.calls as f64).sum::<f64>() / calls;
                let p99 = all.iter().map(|it| it.p99_below_ms.unwrap_or(f64::INFINITY)).reduce(f64::max);
                p99.map_or_else(|| "-".to_owned(), |p99| format!("{mean:.2} / {p99:.2}"))
            });
            table.row([name, &append, &sync, &read, &size(self.sum(|report| report.bytes.get(log)))]);
        }
        table.print(out)?;
        writeln!(
            out,
            "Times in ms: the mean, and a bound for 99 % of the calls. The shadow's include the way to its process."
        )
    }
}
