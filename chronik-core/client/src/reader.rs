//! Reads the records of topics, from one leader after the other.
//!
//! A partition that cannot be read does not keep the others from being read. It is tried again, or given up.
//!
//! Partitions that are added to a topic are read from their beginning. The deletion of a topic ends the reading with an error.
//!
//! A reader of committed records waits at an open transaction. If it is finite, it soon ends there: see [`Reader::blocked`].

use crate::fetcher::{Fetcher, Position, not_now};
use crate::leaders::{Led, OfPartition};
use crate::member::Assigned;
use crate::records::Unread;
use crate::uncommitted::Uncommitted;
use crate::{Client, ClientError, EARLIEST, Isolation, LATEST, check};
use chronik_core::ids::LogId;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::fetch::PartitionData;
use chronik_wire::compression::records::StampedRecord;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The maximum wait for records, and the pause before a partition is tried again. It is short, so that signals and heartbeats are
/// handled in time.
pub(crate) const WAIT: Duration = Duration::from_millis(500);

/// How often a reader without an end looks for added partitions.
const LOOK_UP_EVERY: Duration = Duration::from_secs(5);

/// The size limits of a response and of one partition in it. The first batch may be larger.
pub(crate) const FETCH_BYTES: i32 = 16 << 20;
pub(crate) const PARTITION_BYTES: i32 = 1 << 20;

/// How long an open transaction must keep records back before it counts. The markers of a commit are written a moment after the
/// producer has its response.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// Finds the offsets to read in each of these partitions. A committed offset replaces the start.
pub type Locate = Box<dyn Fn(&mut Client, &[Led]) -> Vec<OfPartition<Range<i64>>>>;

/// Turns an error into a message for users.
pub type Explain = fn(&ClientError) -> String;

pub struct Reader {
    isolation: Isolation,
    /// Whether it stops at the ends that `locate` finds, so that it cannot wait for a partition without end.
    is_finite: bool,
    /// Whether it reads all partitions, also added ones.
    reads_all: bool,
    locate: Locate,
    explain: Explain,
    /// By topic and partition, also those that another member of the group reads at present.
    cursors: BTreeMap<(String, i32), Cursor>,
    /// When the leaders were looked up.
    looked_up: Instant,
    /// The number of fetches. Each one rotates the leaders, and the partition that is first in a request.
    turn: usize,
}

/// The state of one partition.
struct Cursor {
    led: Led,
    /// `None` until it is found.
    range: Option<Range<i64>>,
    is_assigned: bool,
    /// The committed offset, and later the offset to read next. `None` stands for the start of `range`.
    next: Option<i64>,
    /// Whether `next` has changed since [`Reader::take_moved`].
    has_moved: bool,
    /// The leader epoch of the last batch that was read, and that of the leader which has sent it. A leader of another epoch is asked
    /// whether its log has that batch.
    last_epochs: Option<(i32, i32)>,
    trouble: Option<Trouble>,
    /// A reader of all records is among finished transactions, so it fetches as a reader of committed ones does.
    needs_outcomes: bool,
    block: Option<Block>,
}

/// An open transaction keeps records of a partition back.
#[derive(Clone, Copy)]
struct Block {
    /// The last stable offset.
    offset: i64,
    since: Instant,
    is_lasting: bool,
    /// Reading has ended here.
    is_final: bool,
}

/// A partition fails.
struct Trouble {
    /// A message for users.
    why: String,
    since: Instant,
    last: Instant,
    /// The partition is given up.
    is_final: bool,
    is_reported: bool,
}

impl Reader {
    /// Reads all these partitions, unless [`Reader::assign`] is called.
    pub fn new(partitions: Vec<Led>, isolation: Isolation, is_finite: bool, locate: Locate, explain: Explain) -> Self {
        let cursors = partitions.into_iter().map(|led| (key(&led), Cursor::new(led))).collect();
        Self { isolation, is_finite, reads_all: true, locate, explain, cursors, looked_up: Instant::now(), turn: 0 }
    }

    /// Reads only these partitions from now on.
    pub fn assign(&mut self, assigned: Assigned) {
        self.reads_all = false;
        for ((topic, partition), _) in &assigned {
            // The group may know an added partition before this reader does.
            if let Some(Cursor { led, .. }) = self.cursors.get(&(topic.clone(), 0)) {
                let id = LogId { partition: *partition, ..led.id };
                self.add(Led { id, topic: led.topic.clone(), leader: -1, epoch: -1 });
            }
        }
        let mut assigned = BTreeMap::from_iter(assigned);
        for (key, cursor) in &mut self.cursors {
            let committed = assigned.remove(key);
            let (is_assigned, next, range) = (committed.is_some(), committed.flatten(), cursor.range.take());
            *cursor = Cursor { is_assigned, next, range, ..Cursor::new(cursor.led.clone()) };
        }
    }

    /// The positions that have changed since the last call, each with its topic and partition.
    pub fn take_moved(&mut self) -> Vec<(&str, i32, i64)> {
        let moved = self.cursors.iter_mut().filter_map(|((topic, partition), cursor)| {
            cursor.next.filter(|_| std::mem::take(&mut cursor.has_moved)).map(|next| (&**topic, *partition, next))
        });
        moved.collect()
    }

    /// Whether there is nothing left to read: everything up to the end was read, or every partition has failed.
    pub fn is_done(&self) -> bool {
        (self.is_finite || !self.given_up().is_empty()) && !self.cursors.values().any(Cursor::is_open)
    }

    /// How much of its offsets a finite reader has read.
    pub fn percent(&self) -> Option<u8> {
        let (mut read, mut all) = (0_i128, 0_i128);
        for cursor in self.cursors.values().filter(|cursor| self.is_finite && cursor.is_assigned) {
            let (start, Unread { next, end, .. }) = (cursor.range.as_ref()?.start, cursor.unread());
            read += i128::from(next.min(end).saturating_sub(start).max(0));
            all += i128::from(end.saturating_sub(start).max(0));
        }
        u8::try_from((100 * read).checked_div(all)?).ok()
    }

    /// Why partitions were given up, as messages for users.
    pub fn given_up(&self) -> Vec<&str> {
        let troubles = self.cursors.values().filter_map(|cursor| cursor.trouble.as_ref());
        troubles.filter(|trouble| trouble.is_final).map(|trouble| &*trouble.why).collect()
    }

    /// The partitions in which an open transaction keeps records back, each with the offset at which it begins. A finite reader
    /// has ended there.
    pub fn blocked(&self) -> impl Iterator<Item = (&Led, i64)> {
        self.cursors.values().filter_map(|it| Some((&it.led, it.block.filter(|block| block.is_lasting)?.offset)))
    }

    /// Fetches once from one leader, and passes each record to `each`. If `each` returns false, the record stays unread. Returns
    /// messages for users.
    pub fn poll(
        &mut self,
        client: &mut Client,
        mut each: impl FnMut(&Led, &StampedRecord<'_>, Option<Uncommitted>) -> bool,
    ) -> Result<Vec<String>, ClientError> {
        self.find_leaders(client)?;
        self.find_ranges(client);
        let (mut notices, is_done) = (Vec::new(), self.is_done());
        let mut due: Vec<_> = self.cursors.values_mut().filter(|it| it.is_due() && it.range.is_some()).collect();
        let request_of = |cursor: &Cursor| (cursor.led.leader, cursor.fetches(self.isolation));
        let requests: BTreeSet<_> = due.iter().map(|cursor| request_of(cursor)).collect();
        if let Some(&(leader, isolation)) = requests.iter().nth(self.turn % requests.len().max(1)) {
            due.retain(|cursor| request_of(cursor) == (leader, isolation));
            let first = self.turn / requests.len() % due.len();
            due.rotate_left(first);
            self.turn = self.turn.wrapping_add(1);
            // With several requests, the wait of one delays the records of the others.
            let wait = if requests.len() == 1 { WAIT } else { WAIT / 10 };
            let fetcher = Fetcher { isolation, wait, bytes_max: FETCH_BYTES, partition_bytes_max: PARTITION_BYTES };
            match fetcher.fetch(client, &due.iter().map(|cursor| cursor.position()).collect::<Vec<_>>()) {
                Ok(fetched) => {
                    for (cursor, data) in due.into_iter().zip(fetched) {
                        cursor
                            .take(client, &data, self.isolation, &mut each, &mut notices)
                            .unwrap_or_else(|why| cursor.fail(&why, self.explain));
                        if self.is_finite {
                            cursor.end_if_blocked();
                        }
                    }
                }
                Err(why) => due.into_iter().for_each(|cursor| cursor.fail(&why, self.explain)),
            }
        } else if !is_done {
            // A member without partitions only waits, and so does a reader of partitions that fail.
            std::thread::sleep(WAIT / 5);
        }
        self.review_troubles(client.timeout(), &mut notices);
        Ok(notices)
    }

    /// Looks up the partitions again if one fails, and from time to time.
    fn find_leaders(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let open = || self.cursors.values().filter(|cursor| cursor.is_open());
        let (fails, is_idle) = (open().any(|cursor| cursor.trouble.is_some()), open().next().is_none());
        let elapsed = self.looked_up.elapsed();
        let is_due = if fails { elapsed >= WAIT / 2 } else { elapsed >= LOOK_UP_EVERY && !self.is_finite };
        if !is_due {
            return Ok(());
        }
        let partitions = match client.look_up_again(self.cursors.values().map(|cursor| &cursor.led)) {
            // As long as the leaders serve the topic, it is only unknown to a broker that lags behind.
            Err(why) if !fails && !is_idle && why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => None,
            partitions => partitions?,
        };
        self.looked_up = Instant::now();
        for led in partitions.unwrap_or_default() {
            self.add(led.clone()).led = led.clone();
        }
        Ok(())
    }

    /// The cursor of a partition. A new one had no records when the reader began.
    fn add(&mut self, led: Led) -> &mut Cursor {
        let (range, is_assigned) = (Some(0..if self.is_finite { 0 } else { i64::MAX }), self.reads_all);
        self.cursors.entry(key(&led)).or_insert(Cursor { range, is_assigned, ..Cursor::new(led) })
    }

    /// Finds all missing ranges as soon as one is needed: in a group, the other partitions may follow later.
    fn find_ranges(&mut self, client: &mut Client) {
        let missing: Vec<&mut Cursor> = self.cursors.values_mut().filter(|cursor| cursor.range.is_none()).collect();
        if missing.iter().any(|cursor| cursor.is_due()) {
            let partitions: Vec<Led> = missing.iter().map(|cursor| cursor.led.clone()).collect();
            for (cursor, found) in missing.into_iter().zip((self.locate)(client, &partitions)) {
                match found {
                    Ok(range) => cursor.range = Some(range.start..if self.is_finite { range.end } else { i64::MAX }),
                    Err(why) if cursor.is_open() => cursor.fail(&why, self.explain),
                    Err(_) => {}
                }
            }
        }
    }

    /// A finite reader gives up the partitions that have failed for too long. Another one reports them, since its end may be far away.
    fn review_troubles(&mut self, patience: Duration, notices: &mut Vec<String>) {
        let is_done = self.is_done();
        for trouble in self.cursors.values_mut().filter_map(|cursor| cursor.trouble.as_mut()) {
            let is_lasting = trouble.is_final || trouble.last - trouble.since >= patience;
            if self.is_finite {
                trouble.is_final = is_lasting;
            } else if is_lasting && !is_done && !std::mem::replace(&mut trouble.is_reported, true) {
                let outlook = match trouble.is_final {
                    true => "The other partitions are still read.",
                    false => "The partition is read as soon as that is over.",
                };
                notices.push(format!("{}\n  {outlook}", trouble.why));
            }
        }
    }
}

fn key(led: &Led) -> (String, i32) {
    (led.topic.to_string(), led.id.partition)
}

impl Cursor {
    fn new(led: Led) -> Self {
        Self {
            led,
            range: None,
            is_assigned: true,
            next: None,
            has_moved: false,
            last_epochs: None,
            trouble: None,
            needs_outcomes: false,
            block: None,
        }
    }

    /// The isolation level of its next fetch, for a reader with the level `wanted`.
    fn fetches(&self, wanted: Isolation) -> Isolation {
        if self.needs_outcomes { Isolation::ReadCommitted } else { wanted }
    }

    fn unread(&self) -> Unread {
        let Range { start, end } = self.range.clone().unwrap_or(0..i64::MAX);
        Unread::new(self.next.unwrap_or(start), end)
    }

    fn position(&self) -> Position<'_> {
        let last_epoch =
            self.last_epochs.filter(|(_, leader)| *leader != self.led.epoch).map_or(-1, |(batch, _)| batch);
        Position { partition: &self.led, offset: self.unread().next, last_epoch }
    }

    /// Whether more is to be read.
    fn is_open(&self) -> bool {
        let has_failed = self.trouble.as_ref().is_some_and(|trouble| trouble.is_final);
        self.is_assigned && !self.unread().is_empty() && !has_failed && !self.block.is_some_and(|block| block.is_final)
    }

    /// Whether it is time to try the partition.
    fn is_due(&self) -> bool {
        self.is_open() && self.trouble.as_ref().is_none_or(|trouble| trouble.last.elapsed() >= WAIT)
    }

    fn move_to(&mut self, next: i64) {
        if next != self.unread().next {
            (self.next, self.has_moved) = (Some(next), true);
        }
    }

    /// Records whether a reader of committed records has reached an open transaction, with records left behind it.
    fn watch_block(&mut self, data: &PartitionData, unread: Unread) {
        let offset = data.last_stable_offset;
        let is_blocked = offset >= 0 && (offset..unread.end.min(data.high_watermark)).contains(&unread.next);
        let since = self.block.filter(|block| block.offset == offset).map_or_else(Instant::now, |block| block.since);
        let is_lasting = since.elapsed() >= BLOCKED_AFTER;
        self.block = is_blocked.then_some(Block { offset, since, is_lasting, is_final: false });
    }

    fn end_if_blocked(&mut self) {
        if let Some(block) = &mut self.block {
            block.is_final = block.is_lasting;
        }
    }

    fn fail(&mut self, why: &ClientError, explain: Explain) {
        // Errors of the broker name the partition, and those of connections do not.
        let text = if why.code().is_some() { explain(why) } else { format!("{}: {}", self.led, explain(why)) };
        self.record_failure(text, !why.is_transient());
    }

    fn record_failure(&mut self, why: String, is_final: bool) {
        let last = Instant::now();
        let earlier = self.trouble.take().filter(|_| !is_final);
        let (since, is_reported) = earlier.map_or((last, false), |earlier| (earlier.since, earlier.is_reported));
        self.trouble = Some(Trouble { why, since, last, is_final, is_reported });
    }

    /// Takes the response to a fetch from its position.
    fn take(
        &mut self,
        client: &mut Client,
        data: &PartitionData,
        wanted: Isolation,
        mut each: impl FnMut(&Led, &StampedRecord<'_>, Option<Uncommitted>) -> bool,
        notices: &mut Vec<String>,
    ) -> Result<(), ClientError> {
        let (led, mut unread) = (&self.led.clone(), self.unread());
        let (offset, mut final_failure) = (unread.next, None);
        if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
            // Kafka sends no offsets with this error.
            let mut offset_at = |at| client.offsets_at(&[led], at, Isolation::ReadUncommitted)?.remove(0);
            let (start, end) = (offset_at(EARLIEST)?, offset_at(LATEST)?);
            let has_named_epoch = self.position().last_epoch >= 0;
            self.last_epochs = None;
            if offset < start {
                notices.push(format!("{led} begins at {start} now; offset {offset} is gone"));
                unread.next = start;
            } else if offset > end {
                final_failure = Some(format!("offset {offset} of {led} does not exist yet: it ends at {end}"));
            } else if has_named_epoch {
                notices.push(format!(
                    "the new leader of {led} may have other records than were read before offset {offset}"
                ));
            } else {
                return Err(not_now(
                    format!("fetching from {led}"),
                    format!("the leader refuses offset {offset}, which it has"),
                ));
            }
        } else if data.error_code == 0 && data.diverging_epoch.end_offset >= 0 {
            (unread.next, self.last_epochs) = (offset.min(data.diverging_epoch.end_offset), None);
            notices.push(format!(
                "the new leader of {led} lacks records that were read; reading continues at offset {}",
                unread.next
            ));
        } else {
            check(data.error_code, None, || format!("fetching from {led}"))?;
            let read = if wanted == Isolation::ReadCommitted {
                let aborted = data.aborted_transactions.as_deref();
                let read = unread.read(data.records.as_ref(), aborted, |it| each(led, it, None));
                self.watch_block(data, unread);
                read
            } else {
                unread.read_uncommitted(data, self.fetches(wanted), |it, state| each(led, it, state)).map(
                    |has_stopped| {
                        self.needs_outcomes =
                            (self.needs_outcomes || has_stopped) && unread.next < data.last_stable_offset;
                    },
                )
            };
            if unread.next != offset {
                self.last_epochs = Some((unread.last_epoch, led.epoch));
            }
            final_failure = read.err().map(|why| format!("a batch of {led} cannot be read: {why}"));
        }
        if self.trouble.take().is_some_and(|trouble| trouble.is_reported) && final_failure.is_none() {
            notices.push(format!("{led} can be read again"));
        }
        self.move_to(unread.next);
        final_failure.into_iter().for_each(|why| self.record_failure(why, true));
        Ok(())
    }
}
