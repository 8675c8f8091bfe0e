//! The partitions that cannot be read.

use super::super::output::{Failure, printable};
use chronik_client::ClientError;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

/// The pause before a partition is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A partition that fails at present, and may recover.
#[derive(Debug)]
struct Trouble {
    since: Instant,
    last: Instant,
    is_reported: bool,
}

/// The partitions that cannot be read.
#[derive(Debug)]
pub(super) struct Troubles {
    /// How long a partition may fail before it is given up or reported.
    patience: Duration,
    /// Whether the command ends by itself, so that it cannot wait for a partition without end.
    is_finite: bool,
    present: BTreeMap<i32, Trouble>,
    /// Partition → the message for the end of the command.
    given_up: BTreeMap<i32, String>,
}

impl Troubles {
    pub fn new(patience: Duration, is_finite: bool) -> Self {
        Self { patience, is_finite, present: BTreeMap::new(), given_up: BTreeMap::new() }
    }

    /// Whether no partition fails at present.
    pub fn is_empty(&self) -> bool {
        self.present.is_empty()
    }

    pub fn has_given_up(&self) -> bool {
        !self.given_up.is_empty()
    }

    /// Whether it is time to try the partition, which may be in order.
    pub fn may_try(&self, partition: i32) -> bool {
        self.present.get(&partition).is_none_or(|trouble| trouble.last.elapsed() >= RETRY_PAUSE)
    }

    /// Forgets everything, since other partitions are read from now on.
    pub fn forget(&mut self) {
        self.present.clear();
        self.given_up.clear();
    }

    /// An attempt to read the partition has failed. Returns the reason to give it up, if it has to be.
    pub fn begin(&mut self, topic: &str, partition: i32, why: &ClientError) -> io::Result<Option<String>> {
        let now = Instant::now();
        let trouble = self.present.entry(partition).or_insert(Trouble { since: now, last: now, is_reported: false });
        trouble.last = now;
        let is_lasting = now.duration_since(trouble.since) >= self.patience;
        // Errors of the broker name the partition, and those of connections do not.
        let why_of_partition = || match why.code() {
            Some(_) => why.to_string(),
            None => format!("{} partition {partition}: {why}", printable(topic)),
        };
        if !why.is_transient() || is_lasting && self.is_finite {
            return Ok(Some(why_of_partition()));
        }
        if is_lasting && !trouble.is_reported {
            trouble.is_reported = true;
            writeln!(
                io::stderr(),
                "chronik: {}\n  The partition is read as soon as that is over.",
                why_of_partition()
            )?;
        }
        Ok(None)
    }

    /// The partition was read.
    pub fn end(&mut self, topic: &str, partition: i32) -> io::Result<()> {
        match self.present.remove(&partition) {
            Some(Trouble { is_reported: true, .. }) => {
                writeln!(io::stderr(), "chronik: {} partition {partition} can be read again", printable(topic))
            }
            _ => Ok(()),
        }
    }

    /// Gives up a partition. `others`: whether there are partitions that are still read.
    pub fn give_up(&mut self, partition: i32, why: String, others: bool) -> io::Result<()> {
        self.present.remove(&partition);
        if others && !self.is_finite {
            // The end of the command, which reports it otherwise, may be far away.
            writeln!(io::stderr(), "chronik: {why}\n  The other partitions are still read.")?;
            self.given_up.insert(partition, format!("partition {partition} was given up"));
        } else {
            self.given_up.insert(partition, why);
        }
        Ok(())
    }

    /// Fails if partitions were given up.
    pub fn result(&self) -> Result<(), Failure> {
        let all: Vec<&str> = self.given_up.values().map(String::as_str).collect();
        if all.is_empty() { Ok(()) } else { Err(Failure::failed(all.join("\n"))) }
    }
}
