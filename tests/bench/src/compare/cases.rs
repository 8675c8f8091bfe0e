//! The work for each broker, and the measured values of a turn.

use super::peer::Peer;
use crate::ack_stages::Stages;
use crate::load::flow::{Flow, Flowing};
use crate::load::pace::Pacing;
use crate::load::{OneTopic, callers};
use crate::machine::memory;
use crate::machine::quiet::FreeSpace;
use crate::runner::{CaseGroup, Figure, Observation};
use crate::{Acks, BenchError};
use clap::ValueEnum;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

const RECORDS: Figure = Figure::higher("throughput", "records/s");
const MEGABYTES: Figure = Figure::higher("bytes", "MB/s");
const CPU: Figure = Figure::lower("broker CPU", "s/GB");
const CPU_RECORDS: Figure = Figure::lower("broker CPU, per million records", "s");
const SWITCHES: Figure = Figure::lower("broker context switches", "1/MB");
const PEAK: Figure = Figure::lower("broker memory at its peak", "MB");

/// The client produces no more than this number of bytes in a second.
const PRODUCED_PER_SECOND_MAX: f64 = 8e8;
/// Time for the client to connect and to fill its queues.
const WARM_UP_SECONDS: f64 = 0.5;
/// Amount of data for consumers: more than a broker caches itself, less than the page cache of a small machine.
const READABLE_BYTES: u64 = 256 << 20;
const READABLE_RECORDS_MAX: u64 = 2_000_000;
/// Record size in cases that do not measure throughput.
pub const SIZE: usize = 1024;
/// Linger time under load: enough to fill a batch, and short enough for latency-sensitive clients.
const LOAD_LINGER_MS: &str = "1";

/// A kind of work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// One producer with batches.
    Produce,
    /// One consumer from the beginning.
    Consume,
    /// Many callers without batches.
    Callers,
    /// Single records at a fixed rate.
    Latency,
    /// Batched records at a fixed rate, by default half of what the slowest broker can handle.
    Load,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    Produce { size: usize, acks: Acks },
    Consume { size: usize },
    Callers { acks: Acks },
    Latency { acks: Acks },
    Load { acks: Acks, per_second: u32 },
}

/// The parameters of the work.
#[derive(Clone, Debug)]
pub struct Turns {
    pub kinds: Vec<Kind>,
    pub sizes: Vec<usize>,
    pub acks: Vec<Acks>,
    pub partitions: i32,
    pub replicas: i32,
    pub callers: usize,
    pub per_second: f64,
    pub seconds: f64,
}

/// The topics for consumers with their number of records, by candidate and record size.
#[derive(Default)]
pub struct Readable(BTreeMap<(usize, usize), (OneTopic, u64)>);

impl Readable {
    pub fn clear(self) -> Result<(), BenchError> {
        self.0.into_values().try_for_each(|(topic, _)| topic.delete())
    }
}

impl Turns {
    /// The list of cases; `load` is the rate for [`Kind::Load`] in records per second.
    pub fn groups(&self, load: u32) -> Vec<(CaseGroup, Work)> {
        let mut groups = Vec::new();
        for kind in &self.kinds {
            match kind {
                Kind::Produce => {
                    for (&size, &acks) in
                        self.sizes.iter().flat_map(|size| self.acks.iter().map(move |acks| (size, acks)))
                    {
                        let about = format!("One producer, batched records of {size} B, acks={acks}, linger 5 ms.");
                        groups.push((
                            CaseGroup::of(format!("produce {size} B, acks={acks}"), about),
                            Work::Produce { size, acks },
                        ));
                    }
                }
                Kind::Consume => {
                    for &size in &self.sizes {
                        let about =
                            format!("One consumer, records of {size} B from the beginning, which were read before.");
                        groups.push((CaseGroup::of(format!("consume {size} B"), about), Work::Consume { size }));
                    }
                }
                Kind::Callers => {
                    for &acks in &self.acks {
                        let about = format!(
                            "{} callers of one client, each of which waits for its record of {SIZE} B before it sends the next, acks={acks}.",
                            self.callers
                        );
                        groups.push((CaseGroup::of(format!("unbatched, acks={acks}"), about), Work::Callers { acks }));
                    }
                }
                Kind::Latency => {
                    for &acks in &self.acks {
                        let about = format!(
                            "Single records of {SIZE} B at {} a second, acks={acks}, to the acknowledgement and to a consumer; from \
                             when each was meant to be sent.",
                            self.per_second
                        );
                        groups.push((CaseGroup::of(format!("latency, acks={acks}"), about), Work::Latency { acks }));
                    }
                }
                Kind::Load => {
                    for &acks in &self.acks {
                        let about = format!(
                            "Batched records of {SIZE} B at {load} a second, acks={acks}, linger {LOAD_LINGER_MS} ms, to the \
                             acknowledgement; from when each was meant to be sent."
                        );
                        let work = Work::Load { acks, per_second: load };
                        groups.push((CaseGroup::of(format!("under load, acks={acks}"), about), work));
                    }
                }
            }
        }
        groups
    }

    fn topic(&self, peer: &Peer, what: &str, partitions: i32) -> Result<OneTopic, BenchError> {
        let name = format!("bench-{what}-{}-{}", std::process::id(), crate::load::number());
        OneTopic::create(&peer.bootstrap, name, partitions, self.replicas)
    }

    /// Runs `work` with a new topic, and waits until the topic's data is deleted from the disk, because the next turn
    /// belongs to another broker.
    fn over_a_topic(
        &self,
        peer: &Peer,
        what: &str,
        partitions: i32,
        work: impl FnOnce(&str) -> Result<Observation, BenchError>,
    ) -> Result<Observation, BenchError> {
        let free_space = FreeSpace::now(&peer.pids);
        let topic = self.topic(peer, what, partitions)?;
        let shown = work(&topic.name)?;
        topic.delete()?;
        free_space.iter().for_each(FreeSpace::wait_until_back);
        Ok(shown)
    }

    fn flowing<'a>(&self, peer: &'a Peer, topic: &'a str) -> Flowing<'a> {
        Flowing {
            bootstrap: &peer.bootstrap,
            topic,
            partitions: self.partitions,
            warm_up_seconds: WARM_UP_SECONDS,
            seconds: self.seconds,
            pids: &peer.pids,
        }
    }

    /// Runs one turn of a candidate.
    pub fn turn(
        &self,
        work: Work,
        candidate: usize,
        peer: &Peer,
        readable: &mut Readable,
    ) -> Result<Observation, BenchError> {
        let (shown, stages) = Stages::during(&peer.admins, || self.done(work, candidate, peer, readable))?;
        Ok(Observation { stages, ..shown })
    }

    fn done(
        &self,
        work: Work,
        candidate: usize,
        peer: &Peer,
        readable: &mut Readable,
    ) -> Result<Observation, BenchError> {
        match work {
            Work::Produce { size, acks } => self.over_a_topic(peer, "produce", self.partitions, |topic| {
                let produced = (WARM_UP_SECONDS + self.seconds) * PRODUCED_PER_SECOND_MAX;
                memory::use_once(produced as u64)?;
                Ok(observed(&self.flowing(peer, topic).produce(acks.as_str(), size)?))
            }),
            Work::Consume { size } => {
                let (topic, records) = match readable.0.entry((candidate, size)) {
                    Entry::Occupied(there) => there.into_mut(),
                    Entry::Vacant(vacant) => {
                        let topic = self.topic(peer, "consume", self.partitions)?;
                        let records = (READABLE_BYTES / size as u64).clamp(1, READABLE_RECORDS_MAX);
                        self.flowing(peer, &topic.name).fill(size, records)?;
                        vacant.insert((topic, records))
                    }
                };
                Ok(observed(&self.flowing(peer, &topic.name).consume(*records)?))
            }
            Work::Callers { acks } => self.over_a_topic(peer, "callers", self.partitions, |topic| {
                let (at, acks) = (&peer.bootstrap, acks.as_str());
                callers::observe(at, topic, acks, SIZE, self.callers, self.seconds, &peer.pids)
            }),
            Work::Latency { acks } => self.over_a_topic(peer, "latency", 1, |topic| {
                Pacing { consumed: true, ..self.paced(peer, topic, acks) }.observe()
            }),
            Work::Load { acks, per_second } => {
                let (partitions, linger_ms, per_second) = (self.partitions, LOAD_LINGER_MS, per_second.into());
                self.over_a_topic(peer, "load", partitions, |topic| {
                    Pacing { partitions, linger_ms, per_second, ..self.paced(peer, topic, acks) }.observe()
                })
            }
        }
    }

    fn paced<'a>(&self, peer: &'a Peer, topic: &'a str, acks: Acks) -> Pacing<'a> {
        Pacing {
            bootstrap: &peer.bootstrap,
            topic,
            partitions: 1,
            acks: acks.as_str(),
            linger_ms: "0",
            size: SIZE,
            per_second: self.per_second,
            warm_up_seconds: WARM_UP_SECONDS,
            seconds: self.seconds,
            consumed: false,
            pids: &peer.pids,
        }
    }
}

fn observed(flow: &Flow) -> Observation {
    let spent = flow.used.together().filter(|_| flow.records > 0);
    let (megabytes, millions) = (flow.bytes as f64 / 1e6, flow.records as f64 / 1e6);
    let shown = Observation::default()
        .figure(RECORDS, flow.records_per_second())
        .figure(MEGABYTES, flow.megabytes_per_second())
        .figure_if_known(CPU, spent.map(|spent| spent.cpu_seconds * 1e3 / megabytes))
        .figure_if_known(CPU_RECORDS, spent.map(|spent| spent.cpu_seconds / millions))
        .figure_if_known(SWITCHES, spent.map(|spent| spent.context_switches as f64 / megabytes))
        .figure_if_known(PEAK, spent.map(|spent| spent.peak_bytes as f64 / 1e6));
    flow.used.busy(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_all_its_cases() {
        let turns = Turns {
            kinds: vec![Kind::Produce, Kind::Consume, Kind::Callers, Kind::Latency, Kind::Load],
            sizes: vec![100, 1024],
            acks: vec![Acks::One, Acks::All],
            partitions: 1,
            replicas: 1,
            callers: 4,
            per_second: 10.0,
            seconds: 1.0,
        };
        let groups = turns.groups(1_000);
        assert_eq!(groups.len(), 4 + 2 + 2 + 2 + 2);
        let names: std::collections::BTreeSet<_> =
            groups.iter().map(|(group, _)| group.cases[0].name.clone()).collect();
        assert_eq!(names.len(), groups.len());
    }
}
