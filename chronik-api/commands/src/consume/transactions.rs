//! What `consume` says about transactions.

use chronik_admin::failure;
use chronik_admin::text::counted;
use chronik_client::reader::Reader;
use chronik_client::uncommitted::Uncommitted;
use std::time::{Duration, Instant};

/// A producer that commits once a minute would otherwise fill the terminal.
const SAY_EVERY: Duration = Duration::from_secs(60);
/// The partitions that a message names.
const NAMES_MAX: usize = 5;
const REMEDY: &str =
    "`chronik transaction list` shows open transactions. --isolation-level read_uncommitted reads past them.";

/// Says that the command waits behind open transactions.
#[derive(Default)]
pub(super) struct Waiting {
    /// The offsets that were named last, and when.
    said: Option<(String, Instant)>,
}

impl Waiting {
    /// A message, if the reader waits at other offsets than the last message has named.
    pub fn news(&mut self, reader: &Reader) -> Option<String> {
        if self.said.as_ref().is_some_and(|(_, at)| at.elapsed() < SAY_EVERY) {
            return None;
        }
        let positions = positions(reader).filter(|now| self.said.as_ref().is_none_or(|(said, _)| said != now))?;
        let message = format!("waiting behind an open transaction at {positions}.\n  {REMEDY}");
        self.said = Some((positions, Instant::now()));
        Some(message)
    }
}

/// A message, if a finite reader has ended before open transactions.
pub(super) fn ended_early(reader: &Reader) -> Option<String> {
    let positions = positions(reader)?;
    Some(format!(
        "warning: reading has ended before an open transaction at {positions}. Later records were not read.\n  {REMEDY}"
    ))
}

fn positions(reader: &Reader) -> Option<String> {
    let mut blocked = reader.blocked();
    let named =
        Vec::from_iter(blocked.by_ref().take(NAMES_MAX).map(|(led, offset)| format!("offset {offset} of {led}")));
    let others = match blocked.count() {
        0 => String::new(),
        count => format!(", and in {}", counted(count, "other partition")),
    };
    (!named.is_empty()).then(|| named.join(", ") + &others)
}

/// For the first uncommitted record that a share group delivers.
pub(super) fn warn_of_delivery(group: &str, state: Uncommitted) {
    failure::note(&format!(
        "chronik: warning: share group {group} has delivered a record whose transaction is {}. --json marks such records.\n  \
         To leave them out, run `chronik group configure {group} share.isolation.level=read_committed`.",
        state.name()
    ));
}
