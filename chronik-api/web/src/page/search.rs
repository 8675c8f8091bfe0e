//! A request for records: one step of a search, at all leaders.
//!
//! The browser keeps the state of a search, and asks until it is complete or cancelled. So the visitor's rights are checked for
//! each step, and nothing continues after the browser has gone. Filters are compiled and records are read in a few threads
//! that may block. A person reads with their own rights, and a visitor of the admin endpoint with those of the node.

use super::changes::{Use, Work};
use super::decoding::{self, Decoding};
use super::records::{self, PartitionRecords, READ_FOR, Step};
use super::schemas::Registry;
use super::shown::Reading;
use super::{Asker, Page, found, no_topic, query};
use crate::http::{Answer, Error, refuse};
use chronik_admin::filter::{self, Filter, Hint, Types};
use chronik_client::{Client, ClientError, Topic};
use chronik_core::ids::NodeId;
use chronik_kafka::broker::Broker;
use chronik_proto_kafka::Uuid;
use chronik_wire::schemas::decoder::Part;
use futures_util::future::join_all;
use hyper::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout for the records of one broker, including the time in its queue.
pub(super) const RECORDS_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time, a person's step begins no further leader. One that does not answer has taken five seconds.
const LAST_READ_AFTER: Duration = Duration::from_secs(7);
/// The partitions of one step. The browser names the others in further steps.
const PARTITIONS_MAX: usize = 64;
/// Each condition may read the whole record.
const CONDITIONS_MAX: usize = 8;
/// The length of a condition, a text or an expression. The time to compile or compare it grows with it.
const CONDITION_BYTES_MAX: usize = 1_000;

/// The parameters of a request.
#[derive(Default)]
struct Asked {
    partition: Option<i32>,
    step: Step,
    conditions: Vec<String>,
    expression: Option<String>,
    text: String,
    types: Types,
}

impl Asked {
    fn parse(query: &str) -> Result<Self, String> {
        let mut asked = Self::default();
        asked.types = query::read(query, |parameter| {
            let value = parameter.value;
            match parameter.name {
                "partition" => asked.partition = Some(parameter.parse("a number")?),
                // Negative times have other meanings for brokers.
                "until" => asked.step.until_ms = Some(parameter.parse::<i64>("a number")?.max(0)),
                "before" | "from" => {
                    asked.step.offsets = offsets(value).ok_or_else(|| parameter.wrong("a list of PARTITION:OFFSET"))?;
                    asked.step.is_forwards = parameter.name == "from";
                }
                "where" | "grep" | "text" if value.len() > CONDITION_BYTES_MAX => {
                    return Err(format!("a field has more than {CONDITION_BYTES_MAX} bytes. Use `chronik consume`"));
                }
                "where" if asked.conditions.len() == CONDITIONS_MAX => {
                    return Err(format!("it has more than {CONDITIONS_MAX} conditions. Use `chronik consume`"));
                }
                "where" => asked.conditions.push(value.to_owned()),
                "grep" => asked.expression = Some(value.to_owned()),
                "text" => asked.text = value.to_owned(),
                _ => {}
            }
            Ok(())
        })?;
        Ok(asked)
    }
}

fn offsets(list: &str) -> Option<BTreeMap<i32, i64>> {
    let parse = |pair: &str| {
        let (partition, offset) = pair.split_once(':')?;
        Some((partition.parse::<i32>().ok()?, offset.parse::<i64>().ok()?))
    };
    list.split(',').map(parse).collect()
}

/// The field of the form in which the type of a part is chosen.
fn type_field(part: Part) -> &'static str {
    match part {
        Part::Key => "\"Type of keys\"",
        Part::Value => "\"Type of values\"",
    }
}

/// Keeps the hint with the lowest rank for each condition.
fn merge_hints(all: &mut Vec<Hint>, of_leader: Vec<Hint>) {
    for (index, hint) in of_leader.into_iter().enumerate() {
        match all.get_mut(index) {
            Some(best) if hint.rank < best.rank => *best = hint,
            Some(_) => {}
            None => all.push(hint),
        }
    }
}

fn invalid(why: String) -> Error {
    query::impossible("search", why)
}

/// One step, for the threads that read.
struct Search {
    asked: Asked,
    registry: Registry,
    /// See [`decoding::qualified`].
    qualified: Option<String>,
}

/// What the partitions of one leader have given.
struct OfLeader {
    reads: Vec<PartitionRecords>,
    blocker: Option<String>,
    hints: Vec<Hint>,
}

/// The outer error says why the leader was not read, and the inner one why the filter is wrong.
type Searched<E = String> = Result<Result<OfLeader, String>, E>;

impl Search {
    /// `topic` has the partitions of one leader.
    fn read(&self, client: &mut Client, topic: &Topic, read_for: Duration) -> Searched<ClientError> {
        let Asked { step, conditions, expression, text, types, .. } = &self.asked;
        let filter = match Filter::new(conditions, expression.as_slice(), *types) {
            Ok(filter) => filter.containing(text),
            Err(why) => return Ok(Err(why)),
        };
        let decoding = self.qualified.clone().map(|topic| Decoding::new(self.registry.clone(), topic));
        let mut reading = Reading::new(filter, decoding);
        let reads = records::read(client, topic, step, &mut reading, read_for)?;
        Ok(Ok(OfLeader { reads, blocker: reading.blocker(), hints: reading.filter.hints(type_field) }))
    }

    /// A person has few threads. So one thread reads all leaders, each for its share of the time.
    fn read_in_turn(&self, client: &mut Client, leaders: &[(NodeId, Topic)]) -> Vec<Searched> {
        let began = Instant::now();
        let share = READ_FOR / leaders.len().max(1) as u32;
        let read = |(leader, topic): &(NodeId, Topic)| {
            if began.elapsed() >= LAST_READ_AFTER {
                return Err(format!("Node {leader} was not read: the nodes before it took too long."));
            }
            self.read(client, topic, share).map_err(|why| format!("Node {leader} was not read: {why}"))
        };
        leaders.iter().map(read).collect()
    }
}

impl Page {
    pub(super) async fn records(&self, broker: &Arc<Broker>, asker: Asker<'_>, name: &str, query: &str) -> Answer {
        let image = broker.metadata.image();
        let Some(topic) = image.topic(name) else { return no_topic(name, matches!(asker, Asker::Person(_))) };
        let asked = Asked::parse(query).map_err(invalid)?;
        let chosen = Vec::from_iter((0..).zip(&topic.partitions).filter(|(partition, _)| {
            asked.partition.is_none_or(|only| only == *partition)
                && (asked.step.offsets.is_empty() || asked.step.offsets.contains_key(partition))
        }));
        if chosen.is_empty() {
            return refuse(StatusCode::NOT_FOUND, format!("Topic {name} has no such partition."));
        }
        let (mut leaders, mut missing) = (BTreeMap::<NodeId, BTreeMap<i32, i32>>::new(), Vec::new());
        for (partition, facts) in chosen.iter().take(PARTITIONS_MAX) {
            match facts.leader {
                Some(leader) => drop(leaders.entry(leader).or_default().insert(*partition, leader.0)),
                None => missing.push(format!("Partition {partition} has no leader.")),
            }
        }
        if chosen.len() > PARTITIONS_MAX {
            missing.push(format!("Only the first {PARTITIONS_MAX} of {} partitions are read.", chosen.len()));
        }
        let doubts: Value = asked.conditions.iter().filter_map(|condition| filter::doubt(condition)).collect();
        let qualified = decoding::qualified(&image, topic);
        let search = Search { asked, registry: Registry::of(broker, asker), qualified };
        let of_leader = |(leader, leaders)| (leader, Topic { name: name.to_owned(), id: Uuid(topic.id.0), leaders });
        let leaders = Vec::from_iter(leaders.into_iter().map(of_leader));
        let searched = match asker {
            Asker::Admin(_) => self.read_as_node(broker, search, leaders).await,
            Asker::Person(_) => {
                let read = move |work: &mut Work| Ok(search.read_in_turn(work.client()?, &leaders));
                self.work(broker, asker, Use::Search, read).await?
            }
        };
        let mut reads = Vec::new();
        let mut hints = Vec::new();
        for of_leader in searched {
            match of_leader {
                Ok(of_leader) => {
                    let of_leader = of_leader.map_err(invalid)?;
                    reads.extend(of_leader.reads);
                    missing.extend(of_leader.blocker);
                    merge_hints(&mut hints, of_leader.hints);
                }
                Err(why) => missing.push(why),
            }
        }
        let mut step = records::merge(reads, missing);
        step["hints"] = json!(hints);
        step["doubts"] = doubts;
        found(step)
    }

    /// Reads all leaders at once, with the rights of this node.
    async fn read_as_node(&self, broker: &Broker, search: Search, leaders: Vec<(NodeId, Topic)>) -> Vec<Searched> {
        let (image, search) = (broker.metadata.image(), Arc::new(search));
        let mut readings = Vec::new();
        for (leader, topic) in leaders {
            let Some(address) = self.address(broker, &image, leader) else { continue };
            let search = search.clone();
            readings.push(async move {
                let read = move |client: &mut Client| search.read(client, &topic, READ_FOR);
                let read = self.sampler.readers.ask(leader, &address, RECORDS_TIMEOUT, read).await;
                read.map_err(|why| format!("Node {leader} at {address} was not read: {why}"))
            });
        }
        join_all(readings).await
    }
}
