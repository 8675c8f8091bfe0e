//! Runs one turn on a link, whose two ends are parts of this program.

use super::layer::Layer;
use super::work::{Near, Order, Seen, Work};
use crate::BenchError;
use crate::machine::sockets::Sockets;
use crate::machine::window::{Used, Window};
use crate::network::meter::{Meter, Traffic};
use crate::network::{Disturbance, Ends};
use crate::part::{PATIENCE, Part, PartMessage};
use std::path::Path;
use std::time::Duration;

/// The hidden subcommand of an end's process.
pub const COMMAND: &str = "link-end";

/// The results of a turn.
pub struct Measured {
    pub seen: Seen,
    /// The dialling end first.
    pub used: Used,
    pub sockets: [Sockets; 2],
    pub traffic: Traffic,
}

/// What all turns have in common.
#[derive(Clone, Copy)]
pub struct Turns<'a> {
    pub certs: &'a Path,
    pub ends: Ends,
    pub warm_up_seconds: f64,
    pub seconds: f64,
}

/// Runs a turn. A disturbance begins with the measurement, and lasts for the given time.
pub fn measure(
    layer: Layer,
    work: &Work,
    turns: Turns<'_>,
    disturbance: Option<(Disturbance, Duration)>,
) -> Result<Measured, BenchError> {
    let Turns { certs, ends, warm_up_seconds, seconds } = turns;
    let order = |near| Order { layer, certs: certs.to_owned(), ends, near };
    let mut far = Part::start("the end that listens", COMMAND, &order(None))?;
    let PartMessage::<Seen>::Listens(port) = far.next_message(PATIENCE)? else {
        return Err(far.failed("it does not listen"));
    };
    let near = Near { port, work: work.clone(), warm_up_seconds, seconds };
    let mut near = Part::start("the end that dials", COMMAND, &order(Some(near)))?;
    let PartMessage::<Seen>::Begun = near.next_message(PATIENCE + Duration::from_secs_f64(warm_up_seconds))? else {
        return Err(near.failed("it has not begun"));
    };
    let (window, meter) = (Window::open(&[near.pid(), far.pid()]), Meter::open());
    if let Some((disturbance, time)) = disturbance {
        let _disturbed = disturbance.begin();
        std::thread::sleep(time);
    }
    let ended = near.next_message(PATIENCE + Duration::from_secs_f64(seconds))?;
    let (traffic, used) = (meter.close(), window.close());
    let sockets = [Sockets::of(near.pid()), Sockets::of(far.pid())];
    let (PartMessage::Ended(seen), PartMessage::Ended(Seen { carried, .. })) = (ended, near.next_message(PATIENCE)?)
    else {
        return Err(near.failed("it has not ended"));
    };
    Ok(Measured { seen: Seen { carried, ..seen }, used, sockets, traffic })
}
