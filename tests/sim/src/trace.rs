//! The trace of a run: a hash of all events, and optionally its last lines as text.
//!
//! **Invariant:** the hash depends only on the events, so the same seed gives the same hash whether or not text is
//! produced. Text is only created on request, because nearly all runs end without a violation, and the others can be
//! repeated.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::time::Duration;

/// Number of lines that are kept.
const TAIL_LINES: usize = 400;

/// What happens with the text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TraceOutput {
    #[default]
    Silent,
    /// Keep the last lines.
    KeepTail,
    /// Also print every line immediately, and every observation that contains this text.
    Print { about: Option<String> },
}

/// Maximum number of printed characters of an observation; some contain the whole metadata.
const FACT_CHARACTERS_MAX: usize = 400;

#[derive(Debug, Default)]
pub struct Trace {
    hash: u64,
    lines: u64,
    tail: VecDeque<String>,
    trace_output: TraceOutput,
}

impl Trace {
    pub fn new(trace_output: TraceOutput) -> Self {
        Self { trace_output, ..Self::default() }
    }

    pub fn hash(&self) -> u64 {
        self.hash
    }

    pub fn mix_in(&mut self, what: u64) {
        // Uses FNV's prime with words: the order matters, and no input is lost.
        self.hash = (self.hash ^ what).wrapping_mul(0x0100_0000_01b3).rotate_left(23);
    }

    pub fn log(&mut self, at: Duration, line: impl FnOnce() -> String) {
        self.lines += 1;
        self.mix_in(u64::try_from(at.as_micros()).unwrap_or(u64::MAX) ^ self.lines << 40);
        if self.trace_output == TraceOutput::Silent {
            return;
        }
        let line = format!("{:>10.3} ms  {}", at.as_secs_f64() * 1_000.0, line());
        if matches!(self.trace_output, TraceOutput::Print { .. }) {
            println!("{line}");
        }
        if self.tail.len() == TAIL_LINES {
            self.tail.pop_front();
        }
        self.tail.push_back(line);
    }

    /// Prints an observation if requested. It does not change the hash.
    pub fn observe(&self, at: Duration, fact: &impl Debug) {
        if let TraceOutput::Print { about: Some(about) } = &self.trace_output {
            let words = format!("{fact:?}");
            if words.contains(about.as_str()) {
                let words: String = words.chars().take(FACT_CHARACTERS_MAX).collect();
                println!("{:>10.3} ms    {words}", at.as_secs_f64() * 1_000.0);
            }
        }
    }

    pub fn tail(&self) -> impl Iterator<Item = &str> {
        self.tail.iter().map(String::as_str)
    }
}
