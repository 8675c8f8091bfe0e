//! The arguments and the run of `compare`.

use super::brokers::BrokersArgs;
use super::cases::{self, Kind, Readable, Turns, Work};
use super::peer::Peer;
use super::{half, warm};
use crate::comparison::Fact;
use crate::comparison::decision::Decision;
use crate::comparison::options::{Comparing, Ending, Run, Subject};
use crate::{Acks, BenchError, memory};
use clap::Args;

#[derive(Args, Clone, Debug)]
#[command(mut_arg("against", |against| against.required(true)))]
pub struct CompareArgs {
    #[command(flatten)]
    comparing: Comparing,
    #[command(flatten)]
    brokers: BrokersArgs,
    #[command(flatten)]
    warm_up: warm::WarmUpArgs,
    /// The cases to measure; several may be given.
    #[arg(long, value_enum, ignore_case = true, value_delimiter = ',', default_values_t = [Kind::Produce, Kind::Consume, Kind::Callers, Kind::Latency, Kind::Load])]
    cases: Vec<Kind>,
    /// Record sizes for throughput, in bytes of payload; several may be given.
    #[arg(long, value_delimiter = ',', default_values_t = [100, 1024], value_parser = payload)]
    size: Vec<usize>,
    /// The acks settings of producers; several may be given.
    #[arg(long, value_delimiter = ',', default_values_t = [Acks::One, Acks::All])]
    acks: Vec<Acks>,
    /// Number of partitions of the topics for throughput.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    partitions: i32,
    /// Number of callers that each wait for their record.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    callers: u16,
    /// Records per second for latencies, the same for all brokers.
    #[arg(long, default_value_t = 1000.0, value_parser = crate::transports::rate)]
    rate: f64,
    /// Records per second under load, the same for all brokers; by default half of what the slowest can handle.
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..))]
    load: Option<u32>,
}

fn payload(text: &str) -> Result<usize, String> {
    /// A broker's default limit is one megabyte including the batch's framing.
    const MAX: usize = 900_000;
    let bytes = text.parse().ok().filter(|bytes| (8..=MAX).contains(bytes));
    bytes.ok_or_else(|| format!("a whole number from 8 to {MAX}"))
}

pub fn run(args: &CompareArgs) -> Result<(), BenchError> {
    let run = args.comparing.begin(Ending::AfterTheTurn)?;
    let brokers = args.brokers.start(None)?;
    let peers = &brokers.peers;
    let seconds = args.comparing.seconds();
    let turns = Turns {
        sizes: if args.comparing.quick { args.size.iter().take(1).copied().collect() } else { args.size.clone() },
        acks: args.acks.clone(),
        kinds: args.cases.clone(),
        partitions: args.partitions,
        replicas: args.brokers.replicas,
        callers: args.callers.into(),
        per_second: args.rate,
        seconds,
    };
    warm_up(&run, peers, &turns, args.warm_up.limit(args.comparing.quick, 1))?;
    let mut conditions = brokers.conditions();
    let load = match args.load {
        None if args.cases.contains(&Kind::Load) => {
            let (half, fact) = half::of_slowest(&run, peers, &turns)?;
            conditions.push(fact);
            half
        }
        given => given.unwrap_or_default(),
    };
    conditions.push(Fact::new("clients", "librdkafka, on the same machine, not encrypted"));
    conditions
        .push(Fact::new("topics", format!("{} partitions of {} replicas", args.partitions, args.brokers.replicas)));
    let groups = turns.groups(load);
    let subject = Subject {
        benchmark: "compare",
        candidates: peers.iter().map(|peer| peer.name.clone()).collect(),
        groups: groups.iter().map(|(group, _)| group.clone()).collect(),
        conditions,
        notes: vec![
            "Each broker has its own durability settings: compare brokers with the same guarantees (see their descriptions)."
                .to_owned(),
        ],
    };
    let mut readable = Readable::default();
    let done = run.compare(subject, &Decision::default(), |group, candidate| {
        memory::touch(0);
        Ok(vec![turns.turn(groups[group].1, candidate, &peers[candidate], &mut readable)?])
    });
    // The topics are deleted after a failure too. The first failure is reported.
    let cleared = readable.clear();
    done.and(cleared)
}

/// Warms up all brokers with a producer, a consumer and single records. The producer's rate must become steady.
fn warm_up(run: &Run<'_>, peers: &[Peer], turns: &Turns, limit: warm::Limit) -> Result<(), BenchError> {
    let size = turns.sizes.first().copied().unwrap_or(cases::SIZE);
    peers.iter().enumerate().try_for_each(|(candidate, peer)| {
        let mut readable = Readable::default();
        let mut turn = |work| run.unless_stopped(|| turns.turn(work, candidate, peer, &mut readable));
        let warmed = warm::until_steady(run, &peer.name, "records/s", limit, || {
            let produced = turn(Work::Produce { size, acks: Acks::All })?;
            turn(Work::Consume { size })?;
            turn(Work::Latency { acks: Acks::All })?;
            Ok(produced.figures.first().map_or(0.0, |figure| figure.1))
        });
        // The topics are deleted after a failure too. The first failure is reported.
        warmed.and(readable.clear())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::CompareError;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: CompareArgs,
    }

    fn args(words: &[&str]) -> CompareArgs {
        let words = std::iter::once("compare").chain(words.iter().copied());
        Line::try_parse_from(words).unwrap_or_else(|why| panic!("{why}")).args
    }

    #[test]
    fn invalid_arguments_are_refused_with_a_reason() {
        let about = args(&["--against", "kafka=127.0.0.1:1", "--about", "kafak=a slip"]);
        assert!(matches!(about.brokers.running(None), Err(CompareError::NobodysAbout(name)) if name == "kafak"));
        let alone = args(&["--against", "kafka=127.0.0.1:1", "--replicas", "3"]);
        assert!(matches!(alone.brokers.running(None), Err(CompareError::Alone(3))));
        assert!(payload("7").is_err() && payload("900001").is_err() && payload("1024") == Ok(1024));
    }
}
