//! Random sequences of accidents and commands. After each step, consumers must get what the model has. Between
//! the steps, schemas are registered and deleted. With an even seed, one topic is mirrored from a second broker.
//!
//! | Variable | Meaning | Default |
//! |---|---|---|
//! | `CHRONIK_SEQUENCE_SEED` | the seed of the first sequence; the next ones count up | drawn |
//! | `CHRONIK_SEQUENCES` | the number of sequences | 24 |
//! | `CHRONIK_SEQUENCES_AT_ONCE` | how many run at the same time | 8 |
//!
//! A seed chooses the steps. How far an upload has come at a loss depends on timing, so later steps may differ between runs.

use super::mirrors;
use super::steps::{STEPS, Sequence};
use crate::broker::now_ms;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Instant;

const STEPS_PER_SEQUENCE: usize = 30;

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is not a number")))
}

fn run_one(seed: u64) {
    let (mut sequence, began) = (Sequence::begin(seed), Instant::now());
    let of_mirror = mirrors::STEPS.iter().filter(|_| sequence.source.is_some());
    let steps: Vec<_> =
        STEPS.iter().chain(of_mirror).flat_map(|(weight, step)| std::iter::repeat_n(step, *weight)).collect();
    let mut done = 0;
    while done < STEPS_PER_SEQUENCE {
        let said = match STEPS_PER_SEQUENCE - done {
            2 => sequence.back_up(),
            1 => sequence.restore_last_backup(),
            _ => steps[sequence.rng.index(steps.len())](&mut sequence),
        };
        let Some(said) = said else { continue };
        done += 1;
        eprintln!("seed {seed}, step {done}, {:.1} s: {said}", began.elapsed().as_secs_f32());
        if let Some(said) = sequence.author.act(&sequence.site, &mut sequence.model.schemas) {
            eprintln!("seed {seed}, after step {done}: {said}");
        }
        sequence.model.compare(&sequence.site);
    }
    // The last step is a restore.
    sequence.author.register(&sequence.site, &mut sequence.model.schemas);
}

fn run(seeds: Range<u64>) {
    eprintln!("the seeds are {seeds:?}");
    let (left, failed) = (Mutex::new(seeds), Mutex::new(Vec::new()));
    let next = || left.lock().expect("no thread fails with it").next();
    std::thread::scope(|scope| {
        for _ in 0..variable("CHRONIK_SEQUENCES_AT_ONCE").unwrap_or(8) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    // The message of a failure has the name of its thread.
                    let thread = std::thread::Builder::new().name(format!("seed {seed}")).spawn(move || run_one(seed));
                    if thread.expect("a thread").join().is_err() {
                        failed.lock().expect("no thread fails with it").push(seed);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().expect("no thread fails with it");
    assert!(
        failed.is_empty(),
        "these seeds fail: {failed:?}. Repeat one with CHRONIK_SEQUENCE_SEED and CHRONIK_SEQUENCES=1"
    );
}

#[test]
#[ignore = "run by tests/run"]
fn fixed_sequences_match_the_model() {
    run(1..5);
}

#[test]
#[ignore = "run by tests/run"]
fn drawn_sequences_match_the_model() {
    let first = variable("CHRONIK_SEQUENCE_SEED").unwrap_or_else(|| now_ms().unsigned_abs() * 1_000);
    run(first..first + variable("CHRONIK_SEQUENCES").unwrap_or(24));
}
