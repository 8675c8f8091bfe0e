//! The rate for the cases under load: half of what the slowest broker can handle. It is the same for all brokers, and
//! none of them is at its limit, so that their latencies can be compared.

use super::cases::{Readable, SIZE, Turns, Work};
use super::peer::Peer;
use crate::comparison::Fact;
use crate::comparison::options::Run;
use crate::{Acks, BenchError};

/// Number of turns for each broker. The median counts.
const TURNS: usize = 3;

/// Returns the rate in records per second, and a description with the slowest broker.
pub fn of_slowest(run: &Run<'_>, peers: &[Peer], turns: &Turns) -> Result<(u32, Fact), BenchError> {
    let mut slowest = (f64::MAX, "");
    for (candidate, peer) in peers.iter().enumerate() {
        let mut taken = [0.0; TURNS];
        for taken in &mut taken {
            let work = Work::Produce { size: SIZE, acks: Acks::All };
            let produced = run.unless_stopped(|| turns.turn(work, candidate, peer, &mut Readable::default()))?;
            *taken = produced.figures.first().map_or(0.0, |figure| figure.1);
        }
        taken.sort_unstable_by(f64::total_cmp);
        if taken[TURNS / 2] < slowest.0 {
            slowest = (taken[TURNS / 2], &peer.name);
        }
    }
    let (half, name) = ((slowest.0 / 2.0).max(1.0) as u32, slowest.1);
    Ok((half, Fact::new("load", format!("{half} records/s of {SIZE} B, half of what {name} takes, the slowest"))))
}
