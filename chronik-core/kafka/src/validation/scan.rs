//! Reads the records of one batch and validates their keys and values, without waiting for anything.
//!
//! The records arrive in pieces, as a decompressor yields them. Only a record that spans two pieces is copied. A valid record
//! costs no allocation and no lock. If a schema was not in the cache, the batch is read again after the leader's answer.

use super::Sources;
use super::flaw::{Flaw, Part};
use super::subjects::{Asked, Failure, Subjects};
use crate::recode;
use chronik_core::batch::{Batch, Compression, Record, Records, Rejection};
use chronik_core::metadata::topic_config::{SchemaLevel, SchemaRule, SchemaRules, SubjectStrategy};
use chronik_schema::framing::{Framed, SchemaId};
use chronik_wire::compression::with_decompressor;
use std::io::BufRead;
use std::sync::Arc;

/// While payloads are checked, the clock is read after this many bytes. A smaller record counts as an eighth of that.
const BYTES_BETWEEN_CLOCKS: usize = 4 << 10;
/// Checking a payload takes about this many times as long as decompressing it.
const PAYLOAD_COST: usize = 2;

/// The records of a batch by their result.
#[derive(Clone, Copy, Debug)]
pub struct Counts {
    pub valid: usize,
    pub invalid: usize,
    pub unchecked: usize,
}

/// The result of validating a batch.
#[derive(Debug)]
pub enum Verdict {
    Accepted,
    Refused(Rejection),
    /// It must send the batch again.
    Undecided(String),
}

/// The state of one pass over the batch.
#[derive(Default)]
struct Pass {
    read: usize,
    valid: usize,
    invalid: usize,
    /// The first invalid records, with their indexes.
    flaws: Vec<(usize, Part, Flaw)>,
    /// The beginning of a record that continues in the next piece.
    partial: Vec<u8>,
    /// For keys and for values, an id that needs no further check.
    accepted: [Option<SchemaId>; 2],
    bytes_since_clock: usize,
    /// The rest of the batch is not read.
    is_stopped: bool,
}

/// The validation of one batch.
pub struct Scan {
    topic: Arc<str>,
    rules: Arc<SchemaRules>,
    /// The number of records that the batch's header counts.
    records: usize,
    /// How many invalid records the response names.
    named_max: usize,
    pass: Pass,
    /// For payloads whose beginning is in a header.
    joined: Vec<u8>,
    pub(super) subjects: Subjects,
}

impl Scan {
    pub fn new(topic: Arc<str>, rules: Arc<SchemaRules>, records: usize, named_max: usize) -> Self {
        let named_max = if rules.only_counts { 1 } else { named_max.max(1) };
        Self {
            topic,
            rules,
            records,
            named_max,
            pass: Pass::default(),
            joined: Vec::new(),
            subjects: Subjects::default(),
        }
    }

    pub fn only_counts(&self) -> bool {
        self.rules.only_counts
    }

    pub(crate) fn checks_payloads(&self) -> bool {
        [self.rules.key, self.rules.value].into_iter().flatten().any(|rule| rule.level == SchemaLevel::Full)
    }

    pub fn has_begun(&self) -> bool {
        self.pass.read > 0 || self.pass.is_stopped
    }

    pub(crate) fn has_read_all(&self) -> bool {
        self.pass.read >= self.records
    }

    /// Whether the verdict needs neither another pass nor the registry's leader.
    pub fn is_complete(&self) -> bool {
        self.has_read_all() && !self.subjects.has_wanted()
    }

    pub fn restart(&mut self) {
        self.pass = Pass::default();
        self.subjects.restart();
    }

    /// Reads the batch if that is fast enough for the task of a connection. See [`crate::recode::AT_ONCE_BYTES`].
    pub(crate) fn read_at_once(&mut self, batch: &Batch, at_once_bytes: &mut usize, sources: &Sources<'_>) {
        if batch.header.attributes.compression() != Some(Compression::None) {
            if let Some(limit) = recode::at_once_limit(batch, *at_once_bytes) {
                let read = self.read_compressed(batch, limit, sources);
                *at_once_bytes = at_once_bytes.saturating_sub(read);
            }
            return;
        }
        // Ids alone are faster to check than the batch's structure, which this task has checked.
        let cost = if self.checks_payloads() { PAYLOAD_COST * batch.records.len() } else { 0 };
        if let Some(left) = at_once_bytes.checked_sub(cost) {
            *at_once_bytes = left;
            self.read(&batch.records, sources);
        }
    }

    /// Reads the batch from its beginning.
    pub fn read_again(&mut self, batch: &Batch, sources: &Sources<'_>) {
        self.restart();
        self.read_compressed(batch, usize::MAX, sources);
    }

    /// Returns the number of decompressed bytes. Records that do not decompress stay unchecked.
    fn read_compressed(&mut self, batch: &Batch, max_bytes: usize, sources: &Sources<'_>) -> usize {
        let codec = batch.header.attributes.compression().unwrap_or_default();
        with_decompressor(|decompressor| {
            let mut records = decompressor.open(codec, &batch.records, max_bytes);
            while let Ok(piece @ [_, ..]) = records.fill_buf() {
                let bytes = piece.len();
                self.read(piece, sources);
                if self.pass.is_stopped || self.has_read_all() || sources.is_late() {
                    break;
                }
                records.consume(bytes);
            }
            if records.is_too_large() { max_bytes } else { records.produced() }
        })
    }

    /// Reads the next piece of the uncompressed records.
    pub fn read(&mut self, mut piece: &[u8], sources: &Sources<'_>) {
        let (topic, rules) = (self.topic.clone(), self.rules.clone());
        let record_bytes_max = sources.broker.config.limits.inflated_batch_bytes.as_usize();
        while !piece.is_empty() && !self.pass.is_stopped {
            if self.pass.partial.is_empty() {
                piece = self.read_whole_records(piece, &topic, &rules, sources);
            }
            if piece.is_empty() || self.pass.is_stopped {
                return;
            }
            let mut partial = std::mem::take(&mut self.pass.partial);
            match complete(&mut partial, &mut piece, record_bytes_max) {
                Completion::Partial => {}
                Completion::Whole => {
                    // A malformed record is refused by the check of the batch's structure.
                    self.pass.is_stopped |= !self.read_whole_records(&partial, &topic, &rules, sources).is_empty();
                    partial.clear();
                }
                Completion::Malformed => self.pass.is_stopped = true,
                Completion::TooLarge => {
                    let part = if rules.value.is_some() { Part::Value } else { Part::Key };
                    self.record_flaw(part, Flaw::TooLarge(record_bytes_max));
                    self.pass.is_stopped = true;
                }
            }
            self.pass.partial = partial;
        }
    }

    /// Returns the rest of the piece.
    fn read_whole_records<'p>(
        &mut self,
        piece: &'p [u8],
        topic: &str,
        rules: &SchemaRules,
        sources: &Sources<'_>,
    ) -> &'p [u8] {
        let (mut records, mut rest, checks_payloads) = (Records::new(piece), piece.len(), self.checks_payloads());
        while let Some(Ok(record)) = records.next() {
            if checks_payloads && !self.may_check(rest - records.remaining(), sources) {
                self.pass.is_stopped = true;
                break;
            }
            let key = self.check(&record, Part::Key, topic, rules, sources);
            let value = self.check(&record, Part::Value, topic, rules, sources);
            match (key, value) {
                (Ok(()), Ok(())) => self.pass.valid += 1,
                (Err(Failure::Invalid(flaw)), _) => self.record_flaw(Part::Key, flaw.in_record(&record, Part::Key)),
                (_, Err(Failure::Invalid(flaw))) => self.record_flaw(Part::Value, flaw.in_record(&record, Part::Value)),
                _ => {}
            }
            self.pass.read += 1;
            rest = records.remaining();
        }
        &piece[piece.len() - rest..]
    }

    /// Whether this thread has the time for the payloads of a record.
    fn may_check(&mut self, record_bytes: usize, sources: &Sources<'_>) -> bool {
        // Each batch of a request reads the clock, however small it is.
        let is_due = self.pass.read == 0 || self.pass.bytes_since_clock >= BYTES_BETWEEN_CLOCKS;
        let before = if is_due { 0 } else { self.pass.bytes_since_clock };
        self.pass.bytes_since_clock = before + record_bytes.max(BYTES_BETWEEN_CLOCKS / 8);
        record_bytes <= sources.record_bytes_max && !(is_due && sources.is_late())
    }

    #[inline(always)]
    fn check(
        &mut self,
        record: &Record<'_>,
        part: Part,
        topic: &str,
        rules: &SchemaRules,
        sources: &Sources<'_>,
    ) -> Result<(), Failure> {
        let (rule, bytes) = if part == Part::Key { (rules.key, record.key) } else { (rules.value, record.value) };
        let (Some(rule), Some(bytes)) = (rule, bytes) else { return Ok(()) };
        let header = record.headers().filter(|header| header.key == part.header()).last();
        let framed = Framed::new(header.and_then(|header| header.value), bytes).map_err(Flaw::Framing)?;
        if self.pass.accepted[part as usize] == Some(framed.id) {
            return Ok(());
        }
        self.check_schema(Asked { topic, rules, rule, part, id: framed.id }, &framed, sources)
    }

    fn check_schema(&mut self, asked: Asked<'_>, framed: &Framed<'_>, sources: &Sources<'_>) -> Result<(), Failure> {
        let needs_only_id = asked.rule == SchemaRule { level: SchemaLevel::Id, strategy: SubjectStrategy::Topic };
        let payload = if needs_only_id { &[] } else { framed.payload_in(&mut self.joined) };
        self.subjects.check(asked, payload, sources)?;
        if needs_only_id {
            self.pass.accepted[asked.part as usize] = Some(asked.id);
        }
        Ok(())
    }

    #[cold]
    fn record_flaw(&mut self, part: Part, flaw: Flaw) {
        self.pass.invalid += 1;
        if self.pass.flaws.len() < self.named_max {
            self.pass.flaws.push((self.pass.read, part, flaw));
        }
    }

    pub fn counts(&self) -> Counts {
        let Pass { valid, invalid, .. } = self.pass;
        Counts { valid, invalid, unchecked: self.records.saturating_sub(valid + invalid) }
    }

    pub fn verdict(&self) -> Verdict {
        let Counts { invalid, unchecked, .. } = self.counts();
        if self.rules.only_counts || invalid + unchecked == 0 {
            return Verdict::Accepted;
        }
        let message =
            |(at, part, flaw): &(usize, Part, Flaw)| (*at as i32, flaw.message(*part, &self.topic, &self.rules));
        let records: Vec<(i32, String)> = self.pass.flaws.iter().map(message).collect();
        // Many clients show only this text, so it repeats the first record's.
        let what = match records.first() {
            None => return Verdict::Undecided(self.why_unchecked().to_owned()),
            Some((_, first)) if self.records == 1 => first.clone(),
            Some((at, first)) => {
                format!("{first} (record {at} of the batch; invalid: {invalid} of its {} records)", self.records)
            }
        };
        Verdict::Refused(Rejection::Invalid { what, records })
    }

    fn why_unchecked(&self) -> &str {
        let unread = "the batch could not be read in the time that validation may take; send smaller batches";
        self.subjects.unanswered.as_deref().unwrap_or(unread)
    }

    pub(crate) fn reason_for_log(&self) -> String {
        match self.pass.flaws.first() {
            Some((_, part, flaw)) => flaw.for_log(*part, &self.topic, &self.rules),
            None => self.why_unchecked().to_owned(),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Completion {
    Partial,
    Whole,
    Malformed,
    TooLarge,
}

/// Moves bytes from `piece` to `partial` until that is one record, which begins with its length.
fn complete(partial: &mut Vec<u8>, piece: &mut &[u8], max_bytes: usize) -> Completion {
    const LENGTH_BYTES_MAX: usize = 5;
    let length_bytes = loop {
        if let Some(last) = partial.iter().position(|byte| *byte < 0x80) {
            break last + 1;
        }
        if partial.len() == LENGTH_BYTES_MAX {
            return Completion::Malformed;
        }
        let Some(byte) = piece.split_off_first() else { return Completion::Partial };
        partial.push(*byte);
    };
    let zigzag = partial[..length_bytes].iter().rev().fold(0u32, |raw, byte| raw << 7 | u32::from(byte & 0x7f));
    let length = (zigzag >> 1) as usize;
    if zigzag & 1 == 1 {
        return Completion::Malformed;
    }
    if length > max_bytes {
        return Completion::TooLarge;
    }
    let missing = length_bytes + length - partial.len();
    let (taken, rest) = piece.split_at(missing.min(piece.len()));
    partial.extend_from_slice(taken);
    *piece = rest;
    if taken.len() == missing { Completion::Whole } else { Completion::Partial }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};
    use chronik_core::time::Timestamp;

    #[test]
    fn records_are_put_together_from_pieces_of_any_length() {
        let mut builder = Builder::new(Timestamp(1));
        let lengths = [0, 1, 70, 9_000, 3];
        for length in lengths {
            builder.push(&RecordOut { value: Some(&vec![0xff; length]), ..RecordOut::default() });
        }
        let records = builder.build().records;
        for piece_bytes in [1, 2, 7, 64, 5_000, records.len()] {
            let (mut partial, mut found) = (Vec::new(), Vec::new());
            for mut piece in records.chunks(piece_bytes) {
                while complete(&mut partial, &mut piece, 10_000) == Completion::Whole {
                    found.extend(Records::new(&partial).map(|it| it.expect("a record").value.expect("a value").len()));
                    partial.clear();
                }
            }
            assert_eq!(found, lengths, "pieces of {piece_bytes} bytes");
        }
    }

    #[test]
    fn a_length_is_checked_before_the_record_is_copied() {
        let of = |mut piece: &[u8]| complete(&mut Vec::new(), &mut piece, 63);
        assert_eq!(of(&[126]), Completion::Partial);
        assert_eq!(of(&[0x80, 1]), Completion::TooLarge);
        assert_eq!(of(&[1]), Completion::Malformed);
        assert_eq!(of(&[0x80; 6]), Completion::Malformed);
    }
}
