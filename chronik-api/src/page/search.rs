//! A request for records: one step of a search, at all leaders.
//!
//! The browser keeps the state of a search, and asks until it is complete or cancelled. So the visitor's rights are checked for
//! each step, and nothing continues after the browser has gone. Filters are compiled and records are read in the few threads of
//! `Sampler::readers`, never in those of the runtime.

use super::decoding::{self, Decoding};
use super::records::{self, Step};
use super::schemas::Registry;
use super::shown::Reading;
use super::{Page, found, no_topic};
use crate::http::{Answer, Error, refuse};
use chronik_client::schemas::decoder::Part;
use chronik_client::{Client, Topic};
use chronik_commands::consume::filter::{self, Filter, Hint, Types};
use chronik_commands::java_types::JavaType;
use chronik_core::ids::NodeId;
use chronik_host::kafka::broker::Broker;
use chronik_proto_kafka::Uuid;
use futures_util::future::join_all;
use hyper::StatusCode;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// The timeout for the records of one broker, including the time in its queue.
pub(super) const RECORDS_TIMEOUT: Duration = Duration::from_secs(10);
/// The partitions of one step. The browser names the others in further steps.
const PARTITIONS_MAX: usize = 64;
/// Each condition may read the whole record.
const CONDITIONS_MAX: usize = 8;
/// The length of a condition, a text or an expression. The time to compile or compare it grows with it.
const CONDITION_BYTES_MAX: usize = 1_000;

/// The parameters of a request.
#[derive(Clone, Default)]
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
        for (name, value) in form_urlencoded::parse(query.as_bytes()).filter(|(_, value)| !value.is_empty()) {
            let wrong = |right: &str| format!("`{name}` is {value:?}, but must be {right}");
            match &*name {
                "partition" => asked.partition = Some(value.parse().map_err(|_| wrong("a number"))?),
                // Negative times have other meanings for brokers.
                "until" => asked.step.until_ms = Some(value.parse::<i64>().map_err(|_| wrong("a number"))?.max(0)),
                "before" | "from" => {
                    asked.step.offsets = offsets(&value).ok_or_else(|| wrong("a list of PARTITION:OFFSET"))?;
                    asked.step.is_forwards = name == "from";
                }
                "where" | "grep" | "text" if value.len() > CONDITION_BYTES_MAX => {
                    return Err(format!("a field has more than {CONDITION_BYTES_MAX} bytes. Use `chronik consume`"));
                }
                "where" if asked.conditions.len() == CONDITIONS_MAX => {
                    return Err(format!("it has more than {CONDITIONS_MAX} conditions. Use `chronik consume`"));
                }
                "where" => asked.conditions.push(value.to_string()),
                "grep" => asked.expression = Some(value.to_string()),
                "text" => asked.text = value.to_string(),
                "key_type" | "value_type" => {
                    let part = if name == "key_type" { Part::Key } else { Part::Value };
                    let named = JavaType::named(&value).ok_or_else(|| wrong("long, integer, double or uuid"))?;
                    asked.types[part as usize] = Some(named);
                }
                _ => {}
            }
        }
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
    for (place, hint) in of_leader.into_iter().enumerate() {
        match all.get_mut(place) {
            Some(best) if hint.rank < best.rank => *best = hint,
            Some(_) => {}
            None => all.push(hint),
        }
    }
}

fn invalid(why: String) -> Error {
    Error(StatusCode::BAD_REQUEST, format!("This search is not possible: {why}."))
}

impl Page {
    pub(super) async fn records(&self, broker: &Broker, registry: &Registry, name: &str, query: &str) -> Answer {
        let image = broker.metadata.image();
        let Some(topic) = image.topic(name) else { return no_topic(name) };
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
        let decoded = decoding::qualified(&image, topic).map(|topic| (registry.clone(), topic));
        let mut readings = Vec::new();
        for (leader, leaders) in leaders {
            let Some(address) = self.address(broker, &image, leader) else { continue };
            let of_leader = Topic { name: name.to_owned(), id: Uuid(topic.id.0), leaders };
            let (asked, decoded) = (asked.clone(), decoded.clone());
            let read = move |client: &mut Client| {
                let filter = match Filter::new(&asked.conditions, asked.expression.as_slice(), asked.types) {
                    Ok(filter) => filter.containing(&asked.text),
                    Err(why) => return Ok(Err(why)),
                };
                let decoding = decoded.map(|(registry, topic)| Decoding::new(registry, topic));
                let mut reading = Reading::new(filter, decoding);
                let read = records::read(client, &of_leader, &asked.step, &mut reading)?;
                Ok(Ok((read, reading.hindrance(), reading.filter.hints(type_field))))
            };
            readings.push(async move {
                let read = self.sampler.readers.ask(leader, &address, RECORDS_TIMEOUT, read).await;
                read.map_err(|why| format!("Node {leader} at {address} was not read: {why}"))
            });
        }
        let mut reads = Vec::new();
        let mut hints = Vec::new();
        for read in join_all(readings).await {
            match read {
                Ok(read) => {
                    let (read, hindrance, of_leader) = read.map_err(invalid)?;
                    reads.extend(read);
                    missing.extend(hindrance);
                    merge_hints(&mut hints, of_leader);
                }
                Err(why) => missing.push(why),
            }
        }
        let mut step = records::merge(reads, missing);
        step["hints"] = json!(hints);
        step["doubts"] = asked.conditions.iter().filter_map(|condition| filter::doubt(condition)).collect();
        found(step)
    }
}
