//! A consumer group of client programs that reads what the writers write.
//!
//! **Checks** ([`Readers::finish`]): the group has read every acknowledged value. Each member has read a partition in order and
//! without gaps for as long as it had the partition.

use super::{TOPIC, Written};
use crate::client::{self, Running, TIMEOUT};
use crate::cluster::Cluster;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// `kafka-verifiable-consumer`, as the name of a client.
pub const VERIFIABLE: &str = "verifiable";

/// The clients that use librdkafka. It pauses all partitions for a rebalance, and resumes after the last record that
/// `poll` has tracked. A record that `poll` is returning at that moment is not tracked yet, so it is delivered again.
const MAY_REPEAT_A_RECORD: [&str; 2] = ["librdkafka", "confluent-kafka"];

/// The value of `group.protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// With this assignment strategy.
    Classic(&'static str),
    Consumer,
}

/// The members of a group, by the names of their clients.
pub struct Readers {
    group: &'static str,
    bootstrap: String,
    members: BTreeMap<&'static str, Running>,
    /// The names and events of former members.
    ended: Vec<(&'static str, Vec<Value>)>,
}

impl Readers {
    pub fn new(cluster: &Cluster, group: &'static str) -> Self {
        Self { group, bootstrap: cluster.bootstrap(), members: BTreeMap::new(), ended: Vec::new() }
    }

    /// Starts a member, unless this machine lacks its client.
    pub fn join(&mut self, name: &'static str, protocol: Protocol) {
        let mut options = vec![("group", self.group), ("topics", TOPIC)];
        options.push(match protocol {
            Protocol::Classic(strategy) => ("strategy", strategy),
            Protocol::Consumer => ("protocol", "consumer"),
        });
        let member = match name {
            VERIFIABLE => self.start_verifiable(),
            _ => client::client(name).map(|client| client.start("group", &self.bootstrap, &options)),
        };
        self.members.extend(member.map(|member| (name, member)));
    }

    fn start_verifiable(&self) -> Option<Running> {
        if client::is_missing("java") {
            return None;
        }
        let mut words = client::java("org.apache.kafka.tools.VerifiableConsumer");
        let options = ["--bootstrap-server", &self.bootstrap, "--topic", TOPIC, "--group-id", self.group];
        words.extend(options.into_iter().chain(["--group-protocol", "consumer", "--verbose"]).map(String::from));
        let mut command = std::process::Command::new(&words[0]);
        command.args(&words[1..]);
        Some(Running::start(VERIFIABLE.into(), command, of_verifiable()))
    }

    pub fn leave(&mut self, name: &'static str) {
        let Some(member) = self.members.remove(name) else { return };
        if name == VERIFIABLE {
            member.signal(Signal::TERM);
        }
        self.ended.push((name, member.leave()));
    }

    pub fn kill(&mut self, name: &'static str) {
        self.ended.extend(self.members.remove(name).map(|member| (name, member.kill())));
    }

    /// The processes of all members.
    pub fn members(&self) -> impl Iterator<Item = &Running> {
        self.members.values()
    }

    /// Stops the processes of these members until the others have all partitions.
    pub fn pause_until_replaced(&mut self, names: &[&'static str], partitions: usize) {
        let paused: Vec<_> = names.iter().filter_map(|name| self.members.remove_entry(name)).collect();
        paused.iter().for_each(|(_, member)| member.signal(Signal::STOP));
        self.go_on("without the paused members", partitions);
        paused.iter().for_each(|(_, member)| member.signal(Signal::CONT));
        self.members.extend(paused);
    }

    /// Waits until each of so many partitions has one member, the members have equal shares, and each has read further records.
    pub fn go_on(&self, what: &str, partitions: usize) {
        let before: Vec<usize> = self.members().map(|member| member.read_events(<[Value]>::len)).collect();
        let has_read = |(member, before): (&Running, &usize)| {
            member.read_events(|events| records(&events[*before..]).next().is_some())
        };
        let began = Instant::now();
        while !self.members.is_empty() {
            let held: Vec<_> = self.members().map(Running::partitions).collect();
            let is_distributed = held.iter().flatten().collect::<BTreeSet<_>>().len() == partitions
                && held.iter().map(BTreeSet::len).sum::<usize>() == partitions
                && held.iter().all(|one| one.len() >= partitions / held.len());
            if is_distributed && self.members().zip(&before).all(has_read) {
                return eprintln!("{}, {what}: reads after {:.1?}", self.group, began.elapsed());
            }
            let names = self.members.keys();
            assert!(began.elapsed() < TIMEOUT, "{what}: the members {names:?} do not all read; they have {held:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Performs the checks in the description of this module, and ends all members. Returns the warnings of the clients.
    pub fn finish(mut self, writers: &[Written]) -> Vec<Value> {
        let values = writers.iter().flat_map(|of| of.acknowledged.keys().map(|number| format!("{}:{number}", of.name)));
        let mut missing: BTreeSet<String> = values.collect();
        let mut record_events = |events: &[Value]| {
            records(events).for_each(|record| _ = missing.remove(record["value"].as_str().unwrap_or_default()));
            missing.first().cloned()
        };
        self.ended.iter().for_each(|(_, events)| _ = record_events(events));
        let began = Instant::now();
        let mut recorded = vec![0; self.members.len()];
        let mut record_new = |(member, recorded): (&Running, &mut usize)| {
            member.read_events(|events| record_events(&events[std::mem::replace(recorded, events.len())..]))
        };
        while let Some(value) = self.members().zip(&mut recorded).map(&mut record_new).last().flatten() {
            assert!(began.elapsed() < TIMEOUT, "the group {} has not read {value}", self.group);
            std::thread::sleep(Duration::from_millis(200));
        }
        let names: Vec<_> = self.members.keys().copied().collect();
        names.into_iter().for_each(|name| self.leave(name));
        self.ended.iter().for_each(|(name, events)| check_order(name, events));
        let all = || self.ended.iter().flat_map(|(_, events)| records(events)).map(position_of);
        let (read, different) = (all().count(), all().collect::<BTreeSet<_>>().len());
        eprintln!("{}: {different} records, {} read again", self.group, read - different);
        self.ended.into_iter().flat_map(|(_, events)| events).filter(|event| event["event"] == "warning").collect()
    }
}

fn records(events: &[Value]) -> impl Iterator<Item = &Value> {
    events.iter().filter(|event| event["event"] == "record")
}

fn position_of(record: &Value) -> (i64, i64) {
    (record["partition"].as_i64().expect("a partition"), record["offset"].as_i64().expect("an offset"))
}

fn check_order(name: &str, events: &[Value]) {
    // The partitions that the member has, with their last offsets.
    let mut held: BTreeMap<i64, Option<i64>> = BTreeMap::new();
    // The partitions that have had no record since the last rebalance.
    let mut resumed = BTreeSet::new();
    for event in events {
        let named = event["partitions"].as_array().into_iter().flatten().filter_map(|pair| pair[1].as_i64());
        if event["partitions"].is_array() && MAY_REPEAT_A_RECORD.contains(&name) {
            resumed = held.keys().copied().collect();
        }
        match event["event"].as_str() {
            Some("assigned") => held = named.map(|one| (one, held.get(&one).copied().flatten())).collect(),
            Some("revoked") => named.for_each(|one| _ = held.remove(&one)),
            Some("record") => {
                let (partition, offset) = position_of(event);
                // franz-go calls its listeners from another thread, so records of a revoked partition may still follow.
                let last = held.get_mut(&partition).and_then(|last| last.replace(offset));
                let is_repeated = resumed.remove(&partition) && last == Some(offset);
                assert!(
                    is_repeated || last.is_none_or(|last| offset == last + 1),
                    "{name}: {event} after offset {last:?}"
                );
            }
            _ => {}
        }
    }
}

/// Translates the events of `kafka-verifiable-consumer` to those of the other client programs.
fn of_verifiable() -> impl FnMut(Value) -> Value + Send + 'static {
    let mut held = BTreeSet::new();
    move |mut event| {
        let named = event["partitions"].as_array().into_iter().flatten();
        let named: Vec<_> = named.filter_map(|one| Some((TOPIC, one["partition"].as_i64()?))).collect();
        match event["name"].as_str() {
            Some("record_data") => event["event"] = "record".into(),
            Some("shutdown_complete") => event["event"] = "left".into(),
            Some("partitions_assigned") => {
                held.extend(named);
                event = json!({"event": "assigned", "partitions": held});
            }
            Some("partitions_revoked") => {
                held.retain(|one| !named.contains(one));
                event = json!({"event": "revoked", "partitions": named});
            }
            _ => {}
        }
        event
    }
}
