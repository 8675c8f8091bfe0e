//! The state of a topic's shadow or move, from all brokers that have a replica.

use crate::configs::{self, Owner};
use crate::output::{Table, printable, size};
use chronik_client::{Client, ClientError, To};
use chronik_core::metadata::engines::{BUILT_IN, STORAGE};
use chronik_core::metadata::second_engine::{MOVE, REPORT, SHADOW, SecondEngine};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};

/// What one broker reports.
struct Node {
    replicas: u64,
    report: Result<Value, String>,
}

pub(super) struct Report {
    topic: String,
    /// The topic's engine.
    pub storage: String,
    pub second: Option<SecondEngine>,
    nodes: BTreeMap<i32, Node>,
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

impl Report {
    pub fn of(client: &mut Client, topic: &str) -> Result<Self, ClientError> {
        let described = client.retry_anywhere(|client| client.describe_topic(topic, false))?;
        let doing = || format!("asking for the storage of topic {topic}");
        let values = client.retry_anywhere(|client| {
            // The controller knows a change first.
            let (to, names) = (client.controller()?, [STORAGE, MOVE, SHADOW].map(Into::into).to_vec());
            configs::describe(client, to, Owner::Topic(topic), Some(names), doing)
        })?;
        let value = |name: &str| values.iter().find(|it| *it.name == *name).and_then(|it| it.value.as_deref());
        let (moves, shadow) = (value(MOVE).unwrap_or_default(), value(SHADOW).unwrap_or_default());
        let second = SecondEngine::parse(moves, shadow);
        let mut replicas: BTreeMap<i32, u64> = BTreeMap::new();
        let all = described.partitions.iter().flat_map(|partition| &partition.replica_nodes);
        all.filter(|_| second.is_some()).for_each(|node| *replicas.entry(*node).or_default() += 1);
        let ask = |(node, replicas): (i32, u64)| {
            let answer =
                configs::describe(client, To::Node(node), Owner::Topic(topic), Some(vec![REPORT.into()]), doing);
            let report = answer.map_err(|why| why.to_string()).and_then(|entries| {
                let text = entries.first().and_then(|entry| entry.value.as_deref()).unwrap_or_default();
                let report: Value = serde_json::from_str(text).map_err(|_| "its release has no second engines")?;
                let is_current = report["of"].as_str() == second.as_ref().map(ToString::to_string).as_deref();
                if is_current { Ok(report) } else { Err("it has not begun".into()) }
            });
            (node, Node { replicas, report })
        };
        let nodes = replicas.into_iter().map(ask).collect();
        Ok(Self { topic: topic.to_owned(), storage: value(STORAGE).unwrap_or(BUILT_IN).to_owned(), second, nodes })
    }

    fn reports(&self) -> impl Iterator<Item = (i32, &Value)> {
        self.nodes.iter().filter_map(|(id, node)| Some((*id, node.report.as_ref().ok()?)))
    }

    fn sum(&self, of: impl Fn(&Value) -> &Value) -> u64 {
        self.reports().map(|(_, report)| number(of(report))).sum()
    }

    fn replicas(&self) -> u64 {
        self.nodes.values().map(|node| node.replicas).sum()
    }

    /// Whether the second logs of all replicas are complete and were compared.
    pub fn is_equal(&self) -> bool {
        self.sum(|report| &report["phases"]["equal"]) == self.replicas()
    }

    /// Whether the topic's engine serves all replicas.
    pub fn is_served_by_its_engine(&self) -> bool {
        self.sum(|report| &report["serving"][&self.storage]) == self.replicas()
    }

    /// What has failed, with the broker and the partition.
    pub fn failures(&self) -> Vec<String> {
        let of = |(node, report): (i32, &Value)| {
            let failures = report["failures"].as_array().cloned().unwrap_or_default();
            failures.into_iter().map(move |failure| {
                let why = printable(failure["why"].as_str().unwrap_or_default());
                format!("broker {node}, partition {}: {why}", failure["partition"])
            })
        };
        self.reports().flat_map(of).collect()
    }

    /// One line about what is left, with the first obstacle.
    pub fn progress(&self) -> String {
        let silent =
            self.nodes.iter().find_map(|(id, node)| Some(format!("broker {id}: {}", node.report.as_ref().err()?)));
        let obstacle = self.failures().into_iter().chain(silent).next().map(|why| format!("; {why}"));
        format!(
            "{} of {} replicas are equal, {} are served by {}, {} offsets are left{}",
            self.sum(|report| &report["phases"]["equal"]),
            self.replicas(),
            self.sum(|report| &report["serving"][&self.storage]),
            self.storage,
            self.sum(|report| &report["offsets_left"]),
            obstacle.unwrap_or_default()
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
                    let phases = report["phases"].as_object().into_iter().flatten().filter(|(_, it)| number(it) > 0);
                    let state = phases.map(|(phase, count)| format!("{count} {phase}")).collect::<Vec<_>>().join(", ");
                    let compared = size(number(&report["compared_bytes"]));
                    table.row([id, replicas, &printable(&state), &number(&report["offsets_left"]), &compared]);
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
            let [append, sync, read] = ["append", "sync", "read"].map(|call| {
                let all = || self.reports().map(|(_, report)| &report[call][log]).filter(|it| number(&it["calls"]) > 0);
                let ms = |it: &Value, key: &str| it[key].as_f64().unwrap_or(f64::INFINITY);
                let calls = all().map(|it| number(&it["calls"])).sum::<u64>() as f64;
                let mean = all().map(|it| ms(it, "mean_ms") * number(&it["calls"]) as f64).sum::<f64>() / calls;
                let p99 = all().map(|it| ms(it, "p99_below_ms")).reduce(f64::max);
                p99.map_or_else(|| "-".to_owned(), |p99| format!("{mean:.2} / {p99:.2}"))
            });
            table.row([name, &append, &sync, &read, &size(self.sum(|report| &report["bytes"][log]))]);
        }
        table.print(out)?;
        writeln!(
            out,
            "Times in ms: the mean, and a bound for 99 % of the calls. The shadow's include the way to its process."
        )
    }
}
