//! What the producers send in a step.
//!
//! They number *units*. At a fixed rate a unit is one record. Otherwise it is a whole batch, so that the check needs little memory.

use super::records::PRODUCERS;
use crate::load::Timetable;
use chronik_core::batch::Compression;
use std::ops::Range;
use std::time::{Duration, Instant};

/// With their headers, these records fit into 1 MiB. That is the default limit of Kafka for a request, a batch and a partition's fetch.
pub const REQUEST_RECORDS_MAX: usize = 1_000;
/// These fit into 16 KiB, the Java producer's default for a batch.
const LINGERING_RECORDS_MAX: usize = 15;
/// Further small batches would only wait in the producer.
const UNACKNOWLEDGED_BATCHES_MAX: usize = 64;
/// Slow acknowledgements need more batches. So that limit rises to one batch for so many unacknowledged records.
const RECORDS_FOR_A_BATCH: usize = 16;
/// A step begins with a warm-up of half its span, and at most this.
const WARM_UP_SECONDS_MAX: f64 = 1.0;

#[derive(Clone, Copy, Debug)]
pub enum Load {
    /// An open loop: each record has its planned time.
    Rate(Timetable),
    /// A closed loop: a producer makes a batch whenever one is acknowledged.
    Batches { batches: Batches, began: Instant, seconds: f64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batches {
    /// In each batch.
    pub records: usize,
    pub codec: Compression,
    /// The number of unacknowledged batches of each producer.
    pub window: usize,
}

impl Batches {
    /// `unacknowledged` counts the records of all producers.
    pub fn new(kib: u16, codec: Compression, unacknowledged: u32) -> Self {
        let records = usize::from(kib).min(REQUEST_RECORDS_MAX);
        let of_producer = unacknowledged as usize / PRODUCERS as usize;
        let window_max = UNACKNOWLEDGED_BATCHES_MAX.max(of_producer / RECORDS_FOR_A_BATCH);
        Self { records, codec, window: (of_producer / records).clamp(1, window_max) }
    }
}

fn warm_up_seconds(seconds: f64) -> f64 {
    (seconds / 2.0).min(WARM_UP_SECONDS_MAX)
}

impl Load {
    /// A warm-up, and a span of these seconds.
    pub fn at_rate(rate: u32, seconds: f64) -> Self {
        Self::Rate(Timetable::new(Instant::now(), rate.into(), warm_up_seconds(seconds), seconds))
    }

    pub fn of_batches(batches: Batches, seconds: f64) -> Self {
        Self::Batches { batches, began: Instant::now(), seconds }
    }

    pub fn beginning_at(self, began: Instant) -> Self {
        match self {
            Self::Rate(timetable) => Self::Rate(Timetable { began, ..timetable }),
            Self::Batches { batches, seconds, .. } => Self::Batches { batches, began, seconds },
        }
    }

    /// The time after the warm-up.
    pub fn span(&self) -> Range<Instant> {
        match *self {
            Self::Rate(timetable) => timetable.due(timetable.first)..timetable.due(timetable.total),
            Self::Batches { began, seconds, .. } => {
                let start = began + Duration::from_secs_f64(warm_up_seconds(seconds));
                start..start + Duration::from_secs_f64(seconds)
            }
        }
    }

    /// The planned records per second; 0 in a closed loop.
    pub fn rate(&self) -> u32 {
        match self {
            Self::Rate(timetable) => timetable.per_second as u32,
            Self::Batches { .. } => 0,
        }
    }

    pub fn unit_records(&self) -> usize {
        match self {
            Self::Rate(_) => 1,
            Self::Batches { batches, .. } => batches.records,
        }
    }

    pub fn batch_units_max(&self) -> usize {
        match self {
            Self::Rate(_) => LINGERING_RECORDS_MAX,
            Self::Batches { .. } => 1,
        }
    }

    /// The beginning of a sentence about the step.
    pub fn words(&self) -> String {
        match self {
            Self::Rate(_) => format!("at {} records a second", self.rate()),
            Self::Batches { batches, .. } => format!("with batches of {} records", batches.records),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_producers_divide_the_unacknowledged_records() {
        let divided = |kib, unacknowledged| {
            let Batches { records, window, .. } = Batches::new(kib, Compression::None, unacknowledged);
            (records, window)
        };
        assert_eq!(divided(64, 16_384), (64, 16));
        assert_eq!(divided(1, 16_384), (1, UNACKNOWLEDGED_BATCHES_MAX));
        assert_eq!(divided(1, 131_072), (1, 512));
        assert_eq!(divided(1_024, 16), (REQUEST_RECORDS_MAX, 1));
    }
}
