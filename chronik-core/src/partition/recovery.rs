//! Rebuilds the state of a partition from its log after a restart: from the last checkpoint, or from the start of the
//! log if there is no valid checkpoint.

use super::checkpoint::Checkpoint;
use crate::batch::{Batch, EndMarker, Header};
use crate::ids::{LeaderEpoch, Offset};
use crate::time::Timestamp;
use crate::wal::LogState;
use crate::wal::repair::{CorruptData, Damage};

/// A partition whose log is being read.
#[derive(Debug)]
pub struct Recovering {
    state: Checkpoint,
    replacement: Option<Checkpoint>,
    log: LogState,
    replayed_bytes: u64,
    /// The broker's time at the last append of a producer in the checkpoint.
    saved_at: Option<Timestamp>,
}

impl Recovering {
    /// `saved` is the value of [`super::checkpoint::META_KEY`], if there is one.
    pub fn new(log: LogState, saved: Option<&[u8]>) -> Self {
        let saved = saved.and_then(Checkpoint::decode);
        // A checkpoint from beyond the end of the log includes records that were lost in a crash, and their sequence
        // numbers may be sent again. Its high watermark is kept, because it shows that committed records are missing.
        let mut state = saved.clone().unwrap_or_default().cut(log.end);
        let replacement = saved.is_some_and(|saved| saved != state).then(|| state.clone());
        state.upto = state.upto.max(log.start);
        state.producers.record_log_start(log.start);
        let saved_at = state.producers.iter().map(|(_, producer)| producer.last_seen).max();
        Self { state, replacement, log, replayed_bytes: 0, saved_at }
    }

    /// A checkpoint that must durably replace the saved one before anything is appended. The saved one includes records
    /// that were lost, and would seem valid again after other records were appended at the same offsets.
    pub fn replacement(&self) -> Option<&Checkpoint> {
        self.replacement.as_ref()
    }

    /// The offset at which reading the log must continue. Batches are passed to [`Recovering::replay`]. `None` when
    /// recovery is complete.
    pub fn next_read(&self) -> Option<Offset> {
        (self.state.upto < self.log.end).then_some(self.state.upto)
    }

    /// Adds the next batch of the log. Its header must contain the stored leader epoch.
    pub fn replay(&mut self, batch: &Batch) {
        self.replay_parts(&batch.header, EndMarker::of(batch));
    }

    /// Like [`Recovering::replay`], for a caller that has not read the records.
    pub fn replay_parts(&mut self, header: &Header, marker: Option<EndMarker>) {
        if header.next_offset() <= self.state.upto {
            return;
        }
        // The broker's time of the append is not stored. [`Recovering::finish`] lowers this one to the present.
        let high_watermark = self.state.high_watermark;
        self.state.producers.record_again(header, marker, Timestamp(i64::MAX), high_watermark);
        self.state.epochs.record(header.leader_epoch, header.base_offset);
        self.state.upto = header.next_offset();
        self.replayed_bytes += header.size_bytes() as u64;
    }

    /// The size of the batches that the checkpoint did not cover.
    pub fn replayed_bytes(&self) -> u64 {
        self.replayed_bytes
    }

    /// Skips a range without batches (a gap at the end).
    pub fn skip_to(&mut self, offset: Offset) {
        self.state.upto = self.state.upto.max(offset);
    }

    /// Skips the next records, which are damaged. Returns false if they may have the marker of an open transaction, or without
    /// `is_blind`, of any transaction.
    pub fn skip_damaged(&mut self, damage: &Damage, is_blind: bool) -> bool {
        match crate::partition::recovery::data_header(damage) {
            // It may begin a transaction, which must be known if the batch is repaired.
            Some(header) if header.attributes.is_transactional() => {
                self.state.producers.record_again(&header, None, Timestamp(i64::MAX), self.state.high_watermark);
            }
            None if !is_blind || self.state.producers.transactions().any_open() => return false,
            _ => {}
        }
        self.skip_to(damage.offsets.end);
        true
    }

    /// See [`Recovered::is_damaged`].
    pub fn is_damaged(&self) -> bool {
        self.state.high_watermark > self.log.end
    }

    /// Returns the rebuilt state as of the end of the log. The time since the checkpoint does not count as idle time,
    /// since producers may have been retrying. The time before it counts, so they also expire on a node that restarts often.
    pub fn finish(mut self, now: Timestamp) -> Recovered {
        let unknown_ms = self.saved_at.map_or(0, |at| now.0.saturating_sub(at.0).max(0));
        self.state.producers.shorten_idle_times(unknown_ms, now);
        self.state.producers.trimmed(self.log.start);
        self.state.epochs.truncate_prefix(self.log.start);
        Recovered { checkpoint: self.state, log: self.log, agreed_epoch: None }
    }
}

/// The state from which a leader or a follower starts.
#[derive(Clone, Debug)]
pub struct Recovered {
    pub checkpoint: Checkpoint,
    pub log: LogState,
    /// The latest epoch in which this replica led, or its log matched the leader's. This may be an epoch of which the
    /// log has no records. Only known since the log was opened.
    pub agreed_epoch: Option<LeaderEpoch>,
}

impl Recovered {
    /// The state of an empty log.
    pub fn empty(log: LogState) -> Self {
        Self { checkpoint: Checkpoint { upto: log.end, ..Checkpoint::default() }, log, agreed_epoch: None }
    }

    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.checkpoint.epochs.latest()
    }

    /// Whether the log ends below the known high watermark, so that committed records are missing.
    pub fn is_damaged(&self) -> bool {
        self.checkpoint.high_watermark > self.log.end
    }
}

/// The header of a damaged batch, if it fits the batch's position and size, and the batch cannot be a marker.
pub(crate) fn data_header(damage: &Damage) -> Option<Header> {
    let CorruptData::Run { bytes, .. } = &damage.corrupt_data else { return None };
    let header = Header::parse_beginning(bytes).ok()?;
    let marker =
        EndMarker { commits: true, coordinator_epoch: 0 }.to_batch(header.producer_id, 0, header.max_timestamp);
    let fits = (header.base_offset..header.next_offset()) == damage.offsets && header.size_bytes() == bytes.len();
    (fits && bytes.len() != marker.header.size_bytes()).then_some(header)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Builder, RecordOut};
    use crate::driver::Cut;
    use crate::ids::ProducerId;
    use crate::partition::producers::{Refused, Verdict};

    fn log(end: i64) -> LogState {
        LogState { end: Offset(end), ..LogState::default() }
    }

    /// The header of a batch with one record at offset `at`.
    fn header(producer: i64, at: i64) -> Header {
        let mut builder = Builder::new(Timestamp(1));
        builder.push(&RecordOut { value: Some(b"v"), ..RecordOut::default() });
        let mut header = builder.build().header;
        header.base_offset = Offset(at);
        if producer >= 0 {
            header.producer_id = ProducerId(producer);
            header.producer_epoch = 0;
            header.base_sequence = 0;
        }
        header
    }

    #[test]
    fn a_checkpoint_that_includes_lost_records_is_replaced() {
        let mut before = Recovering::new(log(20), None);
        (0..20).for_each(|at| before.replay_parts(&header(if at == 19 { 28 } else { -1 }, at), None));
        let saved = Checkpoint { high_watermark: Offset(19), ..before.finish(Timestamp(1)).checkpoint };
        assert!(saved.producers.iter().any(|(id, _)| id.0 == 28));
        let saved = saved.encode();

        // The last record was not committed and is lost.
        let short = Recovering::new(log(19), Some(&saved));
        assert_eq!(short.next_read(), None, "the remaining records are included");
        let replacement = short.replacement().expect("the checkpoint must be replaced").encode();
        let mut again = Recovering::new(log(25), Some(&replacement));
        assert_eq!(again.replacement(), None);
        assert_eq!(again.next_read(), Some(Offset(19)), "new records at that offset are read");
        (19..25).for_each(|at| again.replay_parts(&header(-1, at), None));
        let recovered = again.finish(Timestamp(2));
        assert_eq!(recovered.checkpoint.producers.len(), 0, "the lost record must not count");
        assert!(!recovered.is_damaged());
        assert!(
            Recovering::new(log(18), Some(&replacement)).finish(Timestamp(2)).is_damaged(),
            "the high watermark of 19 is kept"
        );
        assert_eq!(Recovering::new(log(20), Some(&saved)).replacement(), None, "a correct checkpoint is not replaced");
    }

    #[test]
    fn producers_keep_the_idle_times_that_they_had_at_the_checkpoint() {
        let mut saved = Checkpoint { upto: Offset(2), ..Checkpoint::default() };
        saved.producers.record_again(&header(0, 0), None, Timestamp(100), Offset::ZERO);
        saved.producers.record_again(&header(1, 1), None, Timestamp(400), Offset::ZERO);
        for (now, expected) in [(1_000, [700, 1_000, 1_000]), (200, [100, 200, 200])] {
            let mut recovering = Recovering::new(log(3), Some(&saved.encode()));
            recovering.replay_parts(&header(2, 2), None);
            let producers = recovering.finish(Timestamp(now)).checkpoint.producers;
            assert_eq!(Vec::from_iter(producers.iter().map(|(_, it)| it.last_seen.0)), expected);
        }
    }

    /// The checkpoint of a log with `count` single-record batches by producer 7, of which `committed` are committed.
    fn saved_checkpoint(count: i64, committed: i64) -> Vec<u8> {
        let mut before = Recovering::new(log(count), None);
        before.state.high_watermark = Offset(committed);
        (0..count).for_each(|at| before.replay_parts(&numbered(at), None));
        before.finish(Timestamp(1)).checkpoint.encode()
    }

    fn numbered(at: i64) -> Header {
        let base_sequence = i32::try_from(at).expect("it is small");
        Header { base_sequence, leader_epoch: LeaderEpoch(0), ..header(7, at) }
    }

    #[test]
    fn producer_state_survives_deletion_and_truncation() {
        // Ten records, of which four are committed and three deleted. The new leader has only those four.
        let saved = saved_checkpoint(10, 4);
        let cut = Cut::From(Offset(4)).checkpoint(Some(&saved)).expect("the checkpoint includes truncated records");
        assert_eq!(cut.high_watermark, Offset(4));
        let log = LogState { start: Offset(3), end: Offset(4), ..LogState::default() };
        let recovering = Recovering::new(log, Some(&cut.encode()));
        assert_eq!(recovering.next_read(), None);
        let recovered = recovering.finish(Timestamp(2)).checkpoint;
        assert_eq!(recovered.producers.check_sequence(&numbered(4)), Ok(Verdict::New));
        let refused = Refused::OutOfOrder { sent: 5, last: 3 };
        assert_eq!(recovered.producers.check_sequence(&numbered(5)), Err(refused), "sequence 4 is missing");
        assert_eq!(recovered.epochs.latest(), Some(LeaderEpoch(0)));
    }

    #[test]
    fn a_second_truncation_does_not_forget_a_producer() {
        let cut = |saved: &[u8], end| Cut::From(Offset(end)).checkpoint(Some(saved)).expect("it changes").encode();
        let saved = cut(&cut(&saved_checkpoint(20, 19), 19), 10);
        assert_eq!(Recovering::new(log(10), Some(&saved)).next_read(), Some(Offset(0)));
    }

    #[test]
    fn a_long_truncation_reads_the_log_again_from_its_start() {
        let saved = saved_checkpoint(100, 90);
        let cut = Cut::From(Offset(50)).checkpoint(Some(&saved)).expect("the checkpoint includes truncated records");
        let mut recovering = Recovering::new(log(50), Some(&cut.encode()));
        assert_eq!(recovering.next_read(), Some(Offset(0)));
        (0..50).for_each(|at| recovering.replay_parts(&numbered(at), None));
        let mut afresh = Recovering::new(log(50), None);
        afresh.state.high_watermark = Offset(50);
        (0..50).for_each(|at| afresh.replay_parts(&numbered(at), None));
        assert_eq!(recovering.finish(Timestamp(2)).checkpoint, afresh.finish(Timestamp(2)).checkpoint);
    }

    #[test]
    fn a_checkpoint_that_requires_a_full_read_can_be_truncated_again() {
        let later = |at: i64| Header { leader_epoch: LeaderEpoch(5), ..numbered(at) };
        let mut before = Recovering::new(log(100), None);
        before.state.high_watermark = Offset(90);
        (0..50).for_each(|at| before.replay_parts(&numbered(at), None));
        (50..100).for_each(|at| before.replay_parts(&later(at), None));
        let saved = before.finish(Timestamp(1)).checkpoint.encode();
        // After a truncation to 60, only 50 records remain, because of a loss or a second truncation.
        let cut =
            Cut::From(Offset(60)).checkpoint(Some(&saved)).expect("the checkpoint includes truncated records").encode();
        let again = Cut::From(Offset(50)).checkpoint(Some(&cut)).expect("this one too").encode();
        for known in [cut, again] {
            let mut recovering = Recovering::new(log(50), Some(&known));
            assert_eq!(recovering.next_read(), Some(Offset(0)));
            (0..50).for_each(|at| recovering.replay_parts(&numbered(at), None));
            let recovered = recovering.finish(Timestamp(2));
            assert_eq!(recovered.latest_epoch(), Some(LeaderEpoch(0)), "the later epoch has no records left");
            assert_eq!(recovered.checkpoint.producers.check_sequence(&numbered(50)), Ok(Verdict::New));
        }
    }

    #[test]
    fn a_truncation_that_does_not_affect_the_checkpoint_keeps_it() {
        let saved = saved_checkpoint(10, 4);
        assert_eq!(Cut::From(Offset(10)).checkpoint(Some(&saved)), None);
        assert_eq!(Cut::From(Offset(5)).checkpoint(None), None);
        assert_eq!(Cut::From(Offset(5)).checkpoint(Some(b"damaged")), None, "a damaged checkpoint counts as none");
    }

    #[test]
    fn a_reset_log_gets_the_leaders_producer_state() {
        // The leader has deleted records that this replica lacks, and sends the producer state of the deleted part.
        // Producers with later records are known from those.
        let theirs =
            Checkpoint::decode(&saved_checkpoint(25, 25)).expect("valid checkpoint").producers.before(Offset(25));
        assert!(
            Checkpoint::decode(&saved_checkpoint(40, 40))
                .expect("valid checkpoint")
                .producers
                .before(Offset(25))
                .is_empty()
        );
        let known = Checkpoint { producers: theirs, ..Checkpoint::default() }.encode();
        for saved in [None, Some(saved_checkpoint(10, 4))] {
            let cut = Cut::All { start: Offset(25), known: Some(known.clone().into()) };
            let checkpoint = cut.checkpoint(saved.as_deref()).expect("the leader sent a checkpoint").encode();
            let log = LogState { start: Offset(25), end: Offset(25), ..LogState::default() };
            let recovered = Recovering::new(log, Some(&checkpoint)).finish(Timestamp(2)).checkpoint;
            assert_eq!(recovered.producers.check_sequence(&numbered(25)), Ok(Verdict::New));
            assert_eq!(
                recovered.producers.check_sequence(&numbered(26)),
                Err(Refused::OutOfOrder { sent: 26, last: 24 })
            );
        }
        // The log is reset to before its start, and only the local state is available.
        let cut = Cut::All { start: Offset(5), known: None }
            .checkpoint(Some(&saved_checkpoint(10, 4)))
            .expect("a new checkpoint");
        assert_eq!(cut.producers.check_sequence(&numbered(6)), Err(Refused::OutOfOrder { sent: 6, last: 4 }));
        // No record of its epochs is left. With the last epoch kept, the leader would give the same answer in an
        // endless loop.
        let cut = Cut::All { start: Offset(10), known: None }
            .checkpoint(Some(&saved_checkpoint(10, 4)))
            .expect("a new checkpoint");
        assert_eq!((cut.epochs.latest(), cut.upto), (None, Offset(10)));
    }
}
