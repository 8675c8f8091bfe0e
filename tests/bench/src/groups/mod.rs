//! `groups`: how fast a large consumer group of the new protocol (KIP-848) is stable after a member has left, and how much
//! processor time idle members cost.
//!
//! - [`members`]: members that only send heartbeats, so that thousands of them need little processor time.

mod members;

use crate::BenchError;
use crate::compare::brokers::BrokersArgs;
use crate::compare::peer::Peer;
use crate::comparison::Fact;
use crate::comparison::decision::Decision;
use crate::comparison::options::{Comparing, Ending, Subject};
use crate::load::number;
use crate::machine::window::{Used, Window};
use crate::requests::topics::{Cluster, Topic};
use crate::runner::{CaseGroup, Figure, Observation};
use clap::Args;
use members::Members;
use std::io;

const STABLE: Figure = Figure::lower("left to stable", "s");
const CPU: Figure = Figure::lower("broker CPU until then", "ms");
const SPREAD_CPU: Figure = Figure::lower("broker CPU, heartbeats spread evenly", "%");
const BURSTS_CPU: Figure = Figure::lower("broker CPU, each group's heartbeats at once", "%");
const PEAK: Figure = Figure::lower("broker memory at its peak", "MB");

/// The members and partitions of a quick run are this many times fewer.
const QUICK_DIVISOR: u32 = 10;
/// Connections of the started broker besides those of members.
const OTHER_CONNECTIONS: u32 = 1_000;

#[derive(Args, Clone, Debug)]
pub struct GroupsArgs {
    #[command(flatten)]
    comparing: Comparing,
    #[command(flatten)]
    brokers: BrokersArgs,
    /// Number of members in a group.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(2..=10_000))]
    members: u32,
    /// Number of partitions of the topic that all members subscribe to.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    partitions: u32,
    /// Number of groups whose members are idle.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    idle_groups: u32,
}

#[derive(Clone, Copy, Debug)]
enum Work {
    OneLeaves,
    Idle,
}

const WORKS: [Work; 2] = [Work::OneLeaves, Work::Idle];

pub fn run(args: &GroupsArgs) -> Result<(), BenchError> {
    let mut args = args.clone();
    if args.comparing.quick {
        args.members = (args.members / QUICK_DIVISOR).max(2);
        args.partitions = args.partitions.div_ceil(QUICK_DIVISOR);
    }
    // Each member has a connection. If this fails, the first connection beyond the limit reports it.
    crate::machine::process::allow_all_open_files();
    let connections = (args.members * args.idle_groups).saturating_add(OTHER_CONNECTIONS);
    let limits = ["limits.connections", "limits.connections_per_ip"].map(|key| format!("{key}={connections}"));
    let run = args.comparing.begin(Ending::AfterTheTurn)?;
    let brokers = args.brokers.with_defaults(limits).start(None)?;
    let peers = &brokers.peers;
    let mut conditions = brokers.conditions();
    conditions.push(Fact::new("members", "one connection each, heartbeats at the broker's interval"));
    let subject = Subject {
        benchmark: "groups",
        candidates: peers.iter().map(|peer| peer.name.clone()).collect(),
        groups: WORKS.iter().map(|work| args.group(*work)).collect(),
        conditions,
        notes: vec![
            "A group is stable when every member has sent a heartbeat, so the broker's interval determines most of the time."
                .to_owned(),
        ],
    };
    let mut topics = Vec::new();
    let compared =
        peers.iter().try_for_each(|peer| run.unless_stopped(|| args.prepare(peer, &mut topics))).and_then(|()| {
            run.compare(subject, &Decision::default(), |group, candidate| {
                let shown = args.turn(WORKS[group], &peers[candidate], &topics[candidate]);
                Ok(vec![shown.map_err(BenchError::Requests)?])
            })
        });
    // The topics are deleted after a failure too. The first failure is reported.
    let deleted = peers.iter().zip(topics).try_for_each(|(peer, topic)| cluster(peer).delete(topic));
    compared.and(deleted.map_err(BenchError::Requests))
}

fn cluster(peer: &Peer) -> Cluster<'_> {
    Cluster { bootstrap: &peer.bootstrap, tls: None }
}

impl GroupsArgs {
    fn group(&self, work: Work) -> CaseGroup {
        let Self { members, partitions, idle_groups, .. } = self;
        match work {
            Work::OneLeaves => CaseGroup::of(
                format!("1 of {members} leaves"),
                format!(
                    "One of {members} members leaves, until the others have all {partitions} partitions in the new epoch."
                ),
            ),
            Work::Idle => CaseGroup::of(
                format!("{} idle members", members * idle_groups),
                format!(
                    "{idle_groups} stable groups of {members} members, for one interval of their heartbeats. CPU is in percent of one processor."
                ),
            ),
        }
    }

    /// Creates the topic, and warms the broker up with a turn that is not counted.
    fn prepare(&self, peer: &Peer, topics: &mut Vec<Topic>) -> Result<(), BenchError> {
        let name = format!("bench-groups-{}-{}", std::process::id(), number());
        let created = cluster(peer).create(name, self.partitions.cast_signed(), self.brokers.replicas);
        let topic = topics.push_mut(created.map_err(BenchError::Requests)?);
        if !self.comparing.quick {
            eprintln!("warming {}", peer.name);
            self.turn(Work::Idle, peer, topic).map_err(BenchError::Requests)?;
        }
        Ok(())
    }

    fn turn(&self, work: Work, peer: &Peer, topic: &Topic) -> io::Result<Observation> {
        let join = |groups| Members::join(cluster(peer), &topic.name, self.partitions, groups, self.members);
        let measure = |members: &mut Members, work: fn(&mut Members) -> io::Result<()>| {
            let window = Window::open(&peer.pids);
            work(members).map(|()| window.close())
        };
        let (members, shown) = match work {
            Work::OneLeaves => {
                let mut members = join(1)?;
                let used = measure(&mut members, Members::rebalance_without_one)?;
                let cpu_ms = used.together().map(|spent| spent.cpu_seconds * 1e3);
                (members, used.busy(Observation::default().figure(STABLE, used.seconds).figure_if_known(CPU, cpu_ms)))
            }
            Work::Idle => {
                let mut members = join(self.idle_groups)?;
                let bursts = measure(&mut members, Members::idle_in_bursts)?;
                let spread = measure(&mut members, Members::idle)?;
                let percent = |used: &Used| used.together().map(|spent| spent.cpu_seconds / used.seconds * 100.0);
                let shown = Observation::default()
                    .figure_if_known(SPREAD_CPU, percent(&spread))
                    .figure_if_known(BURSTS_CPU, percent(&bursts))
                    .figure_if_known(PEAK, spread.together().map(|spent| spent.peak_bytes as f64 / 1e6));
                (members, spread.busy(shown))
            }
        };
        members.leave()?;
        Ok(shown)
    }
}
