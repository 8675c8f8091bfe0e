//! What `chronik mirror check` has found. In JSON, what is unknown is null.

use crate::mirror::{states, topics};
use crate::output::{self, Table};
use chronik_admin::failure::Failure;
use chronik_admin::text::{self, counted, or_dash};
use chronik_client::ClientError;
use chronik_proto_kafka::api::metadata::MetadataResponseTopic;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The move fails until this is changed.
    Problem,
    /// The operator should know this, or do something before clients move.
    Note,
    /// It could not be checked.
    Unknown,
}

impl Level {
    /// Each with its field in JSON, and its heading.
    const ALL: [(Self, &str, &str); 3] = [
        (Self::Problem, "problems", "Does not work:"),
        (Self::Note, "notes", "To know before the move:"),
        (Self::Unknown, "unknown", "Could not be seen:"),
    ];
}

pub struct Broker {
    pub node: i32,
    pub address: String,
    /// `None` if it cannot be reached.
    pub release: Option<String>,
}

/// A topic, and whether each step will work for it.
pub struct Topic {
    pub name: String,
    partitions: usize,
    replicas: usize,
    pub offsets: Option<u64>,
    /// Of one replica, without an object store.
    pub bytes: Option<u64>,
    pub copy: Option<bool>,
    pub lock: Option<bool>,
    pub way_back: Option<bool>,
}

impl Topic {
    pub fn new(name: &str, topic: &MetadataResponseTopic) -> Self {
        let (name, partitions, replicas) = (name.to_owned(), topic.partitions.len(), topics::replicas(topic));
        Self { name, partitions, replicas, offsets: None, bytes: None, copy: None, lock: None, way_back: None }
    }
}

#[derive(Default)]
pub struct Report {
    pub cluster_id: String,
    pub address: String,
    pub brokers: Vec<Broker>,
    /// By name.
    pub topics: Vec<Topic>,
    /// The groups with offsets in the topics.
    pub groups: Option<usize>,
    pub acls: Option<usize>,
    pub quotas: Option<usize>,
    /// Each with the names of the topics, groups or users to which it applies.
    pub findings: BTreeMap<(Level, String), BTreeSet<String>>,
}

impl Report {
    /// `name` is empty for a finding about the whole cluster.
    pub fn add(&mut self, level: Level, text: &str, name: &str) {
        let names = self.findings.entry((level, text.replace("\n ", ""))).or_default();
        names.extend((!name.is_empty()).then(|| name.to_owned()));
    }

    /// Reports a failure as unknown. `what` is like "the sizes".
    pub fn seen<T>(&mut self, what: &str, name: &str, result: Result<T, &ClientError>) -> Option<T> {
        // Without the name in the error, many topics share one line.
        let cause = |why: &ClientError| why.code().map_or_else(|| why.to_string(), |code| code.to_string());
        result.inspect_err(|why| self.add(Level::Unknown, &format!("{what} ({})", cause(why)), name)).ok()
    }

    fn has(&self, level: Level) -> bool {
        self.findings.keys().any(|(other, _)| *other == level)
    }

    /// `None` if one of the values is unknown.
    fn sum(&self, of: fn(&Topic) -> Option<u64>) -> Option<u64> {
        self.topics.iter().try_fold(0u64, |sum, topic| Some(sum.saturating_add(of(topic)?)))
    }

    fn partitions(&self) -> usize {
        self.topics.iter().map(|topic| topic.partitions).sum()
    }

    /// Fails with [`Failure::No`] if there is a problem.
    pub fn print(&self, json: bool) -> Result<(), Failure> {
        let can_move = if self.has(Level::Problem) { Some(false) } else { (!self.has(Level::Unknown)).then_some(true) };
        if json { output::json(self.to_json(can_move)) } else { self.print_text(can_move) }?;
        if can_move == Some(false) { Err(Failure::No) } else { Ok(()) }
    }

    fn to_json(&self, can_move: Option<bool>) -> Value {
        let broker = |it: &Broker| json!({ "node": it.node, "address": it.address, "release": it.release });
        let topic = |it: &Topic| {
            json!({
                "topic": it.name,
                "partitions": it.partitions,
                "replicas": it.replicas,
                "offsets": it.offsets,
                "bytes": it.bytes,
                "copy": it.copy,
                "lock": it.lock,
                "way_back": it.way_back,
            })
        };
        let mut object = json!({
            "can_move": can_move,
            "cluster_id": self.cluster_id,
            "brokers": self.brokers.iter().map(broker).collect::<Value>(),
            "topics": self.topics.iter().map(topic).collect::<Value>(),
            "partitions": self.partitions(),
            "offsets": self.sum(|topic| topic.offsets),
            "bytes": self.sum(|topic| topic.bytes),
            "groups": self.groups,
            "acls": self.acls,
            "quotas": self.quotas,
        });
        for (level, field, _) in Level::ALL {
            let findings = self.findings.iter().filter(|((other, _), _)| *other == level);
            object[field] = findings.map(|((_, text), names)| json!({ "text": text, "names": names })).collect();
        }
        object
    }

    fn print_text(&self, can_move: Option<bool>) -> Result<(), Failure> {
        let releases =
            BTreeSet::from_iter(self.brokers.iter().map(|it| it.release.as_deref().unwrap_or("unknown releases")));
        let (brokers, releases) = (counted(self.brokers.len(), "broker"), Vec::from_iter(releases).join(" and "));
        output::line(&format!("Cluster {} at {}: {brokers} of {releases}", self.cluster_id, self.address))?;
        if !self.topics.is_empty() {
            let mut table =
                Table::new(&["TOPIC", "#PARTITIONS", "#REPLICAS", "#OFFSETS", "#SIZE", "COPY", "LOCK", "WAY BACK"]);
            for topic in &self.topics {
                let word = |works: Option<bool>| works.map_or("unknown", |works| if works { "yes" } else { "no" });
                let [copy, lock, back] = [topic.copy, topic.lock, topic.way_back].map(word);
                let (offsets, size) = (or_dash(topic.offsets), or_dash(topic.bytes.map(text::size)));
                table.row([&topic.name, &topic.partitions, &topic.replicas, &offsets, &size, &copy, &lock, &back]);
            }
            output::line("")?;
            table.show()?;
        }
        let amounts = [
            Some(counted(self.topics.len(), "topic")),
            Some(counted(self.partitions(), "partition")),
            self.sum(|topic| topic.offsets).map(|offsets| counted(offsets as usize, "offset")),
            self.sum(|topic| topic.bytes).map(text::size),
            self.groups.map(|groups| counted(groups, "group")),
            self.acls.map(|acls| counted(acls, "ACL")),
            self.quotas.map(|quotas| counted(quotas, "quota")),
        ];
        output::line("")?;
        output::line(&format!("To copy: {}.", Vec::from_iter(amounts.into_iter().flatten()).join(", ")))?;
        for (level, _, heading) in Level::ALL.into_iter().filter(|(level, ..)| self.has(*level)) {
            output::line("")?;
            output::line(heading)?;
            for ((_, text), names) in self.findings.iter().filter(|((other, _), _)| *other == level) {
                let colon = if names.is_empty() { "" } else { ": " };
                output::line(&format!("  - {}{colon}{text}", states::listed(&Vec::from_iter(names))))?;
            }
        }
        output::line("")?;
        output::line(match can_move {
            Some(true) => "The cluster can move. `chronik mirror run` begins to copy it.",
            Some(false) => "The cluster cannot move as it is.",
            None => "Nothing that could be seen prevents the move.",
        })
    }
}
