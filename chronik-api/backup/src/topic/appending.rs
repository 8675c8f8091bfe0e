//! Appends the batches of a backup to the partitions of a topic that is being restored, as a mirror does.
//!
//! A partition has one request under way, and keeps its batches until they are committed. So a new leader can always be served.
//! A repeated restore reads all batches again, for its report and its markers, but sends only those that the log lacks.

use super::Connect;
use crate::manifest::LogCopy;
use crate::reading::Backup;
use crate::{BackupError, Progress, Report};
use chronik_admin::schema::named::NamedSchemas;
use chronik_client::fetcher::not_now;
use chronik_client::leaders::Led;
use chronik_client::mirrored::{Append, Ends};
use chronik_client::records::Unread;
use chronik_client::{Client, ClientError, Retries};
use chronik_cluster::restore::abort_markers;
use chronik_core::batch::{Batch, EndMarker};
use chronik_core::ids::{LeaderEpoch, LogId, Offset, TopicId};
use chronik_core::mirror::copying::fillers;
use chronik_core::partition::producers::Producers;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The partitions that are restored at the same time. Each holds a request, and what is read ahead of its files.
const WORKERS_MAX: usize = 4;
/// Batches are collected up to this size for one request: enough that its round trip and its sync matter little.
const REQUEST_BYTES: usize = 2 << 20;
const REPORT_EVERY: Duration = Duration::from_millis(20);

/// The restore of a topic's records.
pub struct Filling<'a> {
    pub backup: &'a Backup,
    /// The name and the id of the topic in the cluster.
    pub name: &'a str,
    pub id: TopicId,
    pub finds_schemas: bool,
}

/// What was appended.
#[derive(Default)]
pub struct Filled {
    /// The end of each partition.
    pub ends: BTreeMap<i32, i64>,
    pub abort_markers: usize,
    pub schemas: NamedSchemas,
}

/// What the workers share.
#[derive(Default)]
struct Shared {
    /// The number of partitions that were begun, and that are complete.
    begun: AtomicUsize,
    complete: AtomicUsize,
    bytes: AtomicU64,
    /// The first failure, which ends all workers.
    failure: OnceLock<BackupError>,
}

/// The connection of a worker, with the leaders that it knows.
struct Leaders<'a> {
    client: &'a mut Client,
    partitions: Vec<Led>,
}

impl Leaders<'_> {
    /// Repeats `attempt` after transient failures, with the present leaders. The time-out counts from the first failure, which may
    /// itself be a request without an answer.
    fn retry<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Client, &[Led]) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut retries = None;
        loop {
            let failed = match attempt(self.client, &self.partitions) {
                Err(why) if why.is_transient() => why,
                done => return done,
            };
            let retries = retries.get_or_insert_with(|| Retries::within(self.client.timeout()));
            let may_repeat = retries.pause();
            match self.client.look_up_again(self.partitions.first()) {
                Ok(Some(found)) if found.len() == self.partitions.len() => self.partitions = found,
                // The topic was deleted, unless that node has not learned of it yet.
                Err(why) if !may_repeat => return Err(why),
                _ => {}
            }
            if !may_repeat {
                return Err(failed);
            }
        }
    }
}

/// The log of one partition in the cluster.
struct Log {
    index: usize,
    start: i64,
    /// The batches that may not be committed yet. They end at `end`.
    pending: Vec<Batch>,
    pending_bytes: usize,
    end: i64,
    /// The last answer of a leader.
    known: Ends,
}

impl Log {
    /// Adds batches without records up to this offset.
    fn skip_to(&mut self, offset: i64) -> Result<(), BackupError> {
        let fillers = fillers(Offset(self.end), Offset(offset), LeaderEpoch(0));
        fillers.map_err(|why| BackupError::Refused(why.to_string()))?.into_iter().for_each(|filler| self.push(filler));
        Ok(())
    }

    fn push(&mut self, batch: Batch) {
        self.end = batch.header.next_offset().0;
        self.pending_bytes += batch.header.size_bytes();
        self.pending.push(batch);
    }

    fn is_stored(&self) -> bool {
        self.known.high_watermark >= self.end && self.known.log_start >= self.start.min(self.end)
    }

    /// Returns when all batches are committed.
    fn flush(&mut self, leaders: &mut Leaders<'_>) -> Result<(), BackupError> {
        let from = self.pending.first().map_or(self.end, |first| first.header.base_offset.0);
        if !self.is_stored() {
            leaders.retry(|client, partitions| self.send(client, &partitions[self.index], from))?;
        }
        if self.known.log_end < from {
            return Err(lost(&leaders.partitions[self.index], self.known.log_end, from));
        }
        self.pending.clear();
        self.pending_bytes = 0;
        Ok(())
    }

    /// Succeeds if the batches are committed, or if the log ends below the first of them, which is at `from`.
    fn send(&mut self, client: &mut Client, partition: &Led, from: i64) -> Result<(), ClientError> {
        let first = self.pending.partition_point(|batch| batch.header.base_offset.0 < self.known.log_end);
        let append = Append { partition, changes: 0, batches: &self.pending[first..], log_start: self.start };
        let sent = client.send_copies(&[append])?;
        self.known = client.receive_copies(sent)?.remove(0)?.ends;
        if self.is_stored() || self.known.log_end < from {
            return Ok(());
        }
        Err(not_now(format!("writing to {partition}"), "its replicas do not confirm the records"))
    }
}

fn lost(partition: &Led, is: i64, was: i64) -> BackupError {
    BackupError::Refused(format!(
        "{partition} ends at offset {is} instead of {was}: it has lost records meanwhile, as in an unclean election"
    ))
}

impl Filling<'_> {
    /// The leaders are looked up after the first failure.
    fn leaders<'a>(&self, client: &'a mut Client, count: usize) -> Leaders<'a> {
        let topic = Arc::<str>::from(self.name);
        let led =
            |partition| Led { id: LogId { topic: self.id, partition }, topic: topic.clone(), leader: -1, epoch: -1 };
        Leaders { client, partitions: (0..).take(count).map(led).collect() }
    }

    /// Restores these logs, which are all partitions of the topic in their order.
    pub fn all(&self, logs: &[LogCopy], connect: Connect<'_>, report: Report<'_>) -> Result<Filled, BackupError> {
        let shared = Shared::default();
        let work =
            || self.work(logs, connect, &shared).map_err(|why| shared.failure.get_or_init(|| why)).unwrap_or_default();
        let all = std::thread::scope(|scope| {
            let workers = Vec::from_iter((0..WORKERS_MAX.min(logs.len())).map(|_| scope.spawn(work)));
            while !workers.iter().all(|worker| worker.is_finished()) {
                std::thread::sleep(REPORT_EVERY);
                let partitions_left = logs.len() - shared.complete.load(Relaxed);
                report(Progress::Working { bytes: shared.bytes.load(Relaxed), partitions_left });
            }
            let mut all = Filled::default();
            for worker in workers {
                let filled = worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                all.ends.extend(filled.ends);
                all.abort_markers += filled.abort_markers;
                all.schemas.add_all(filled.schemas);
            }
            all
        });
        shared.failure.into_inner().map_or(Ok(all), Err)
    }

    /// Restores partitions until none is left.
    fn work(&self, logs: &[LogCopy], connect: Connect<'_>, shared: &Shared) -> Result<Filled, BackupError> {
        let mut client = connect()?;
        let (mut leaders, mut filled) = (self.leaders(&mut client, logs.len()), Filled::default());
        while shared.failure.get().is_none() {
            let index = shared.begun.fetch_add(1, Relaxed);
            let Some(copy) = logs.get(index) else { break };
            let (pending, known) = (Vec::new(), Ends::default());
            let log = Log { index, start: copy.start, pending, pending_bytes: 0, end: 0, known };
            self.one(copy, log, &mut leaders, &mut filled, shared)?;
            shared.complete.fetch_add(1, Relaxed);
        }
        Ok(filled)
    }

    fn one(
        &self,
        copy: &LogCopy,
        mut log: Log,
        leaders: &mut Leaders<'_>,
        filled: &mut Filled,
        shared: &Shared,
    ) -> Result<(), BackupError> {
        let (mut producers, now) = (Producers::default(), chronik_wire::now());
        let mut unread = Unread::new(copy.start, copy.end());
        self.backup.each_kept_batch(copy, |batch| {
            if shared.failure.get().is_some() {
                return Err(BackupError::Refused("another partition has failed".into()));
            }
            let header = batch.header;
            producers.record(&header, EndMarker::of(&batch), now, header.next_offset());
            if self.finds_schemas {
                // Records that no consumer can read name no schema. They are restored like all others.
                let _ = unread.read_batch(&batch, false, |record| {
                    filled.schemas.add_record(&record.record);
                    true
                });
            }
            shared.bytes.fetch_add(header.size_bytes() as u64, Relaxed);
            log.skip_to(header.base_offset.0)?;
            log.push(batch);
            if log.pending_bytes >= REQUEST_BYTES { log.flush(leaders) } else { Ok(()) }
        })?;
        log.skip_to(copy.start)?;
        for mut marker in abort_markers(&producers, now) {
            marker.header.base_offset = Offset(log.end);
            log.push(marker);
            filled.abort_markers += 1;
        }
        log.flush(leaders)?;
        filled.ends.insert(copy.partition, log.end);
        Ok(())
    }

    /// Fails unless each partition still has all its records. Hours may have passed since the first one was complete.
    pub(crate) fn check_ends(&self, client: &mut Client, ends: &BTreeMap<i32, i64>) -> Result<(), BackupError> {
        let mut leaders = self.leaders(client, ends.len());
        let found = leaders.retry(|client, partitions| {
            let found = partitions.iter().zip(client.mirrored_ends(partitions, |_| 0)).map(|(partition, ends)| {
                ends.map_err(|why| not_now(format!("asking for the end of {partition}"), why.to_string()))
            });
            found.collect::<Result<Vec<Ends>, ClientError>>()
        })?;
        for ((partition, found), end) in leaders.partitions.iter().zip(found).zip(ends.values()) {
            if found.log_end < *end {
                return Err(lost(partition, found.log_end, *end));
            }
        }
        Ok(())
    }
}
