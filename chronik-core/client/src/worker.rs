//! A worker of a share group (KIP-932): gets records from the leaders of its partitions, and acknowledges them.
//!
//! Only [`Worker::acknowledge`] accepts records, and only those that the caller has taken. The leaders deliver all others again:
//! when the worker releases them, leaves, or loses its connection.
//!
//! The group's configuration says whether it gets uncommitted records. Responses do not mark them, so the worker asks the leader.

use crate::fetcher::{batches, millis, unreadable};
use crate::groups::at_coordinator;
use crate::leaders::{Led, by_leader};
use crate::reader::{Explain, FETCH_BYTES, WAIT};
use crate::records::Unread;
use crate::uncommitted::{self, Uncommitted, has_outcome};
use crate::{Client, ClientError, To, check};
use chronik_core::batch::Batch;
use chronik_core::ids::{LogId, TopicId};
use chronik_proto_kafka::api::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
};
use chronik_proto_kafka::api::share_fetch::{FetchedPartition, ShareFetchRequest};
use chronik_proto_kafka::api::share_group_heartbeat::ShareGroupHeartbeatRequest;
use chronik_proto_kafka::{ErrorCode, Str, Uuid};
use chronik_wire::compression::records::StampedRecord;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The most records that a fetch asks for, as in Kafka's clients.
const RECORDS_MAX: i32 = 500;

/// The epochs that begin and end a membership or a session.
const OPEN: i32 = 0;
const CLOSE: i32 = -1;

/// The types of acknowledgements. A gap is an offset without a record.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

pub struct Worker {
    group: Str,
    id: Str,
    explain: Explain,
    /// All partitions of its topics.
    partitions: Vec<Led>,
    assigned: BTreeSet<LogId>,
    /// When the leaders were looked up.
    looked_up: Instant,
    coordinator: To,
    epoch: i32,
    next_heartbeat: Instant,
    /// By leader.
    sessions: BTreeMap<i32, Session>,
    /// The number of fetches. Leaders take turns.
    turn: usize,
}

/// The share session with one leader.
#[derive(Default)]
struct Session {
    /// That of the next request.
    epoch: i32,
    partitions: Vec<LogId>,
    /// The answers to the last fetch, which are not sent yet.
    answers: Vec<(LogId, Vec<AcknowledgementBatch>)>,
    /// Since when fetches fail, and whether that was reported.
    trouble: Option<(Instant, bool)>,
}

impl Worker {
    /// `partitions` are all those of the topics to subscribe to. Fails if there is no randomness for the id of the member.
    pub fn new(group: &str, partitions: Vec<Led>, explain: Explain) -> Result<Self, getrandom::Error> {
        let mut id = [0; 16];
        getrandom::fill(&mut id)?;
        Ok(Self {
            group: group.into(),
            id: Uuid(id).to_string().into(),
            explain,
            partitions,
            assigned: BTreeSet::new(),
            looked_up: Instant::now(),
            coordinator: To::Any,
            epoch: OPEN,
            next_heartbeat: Instant::now(),
            sessions: BTreeMap::new(),
            turn: 0,
        })
    }

    /// Fetches once from one leader, at most `limit` records if the leader can count them, and passes each to `each`. If `each`
    /// returns false, the record is not taken. Returns messages for users. Call [`Worker::acknowledge`] next, also after an error.
    pub fn poll(
        &mut self,
        client: &mut Client,
        limit: Option<u64>,
        mut each: impl FnMut(&Led, &StampedRecord<'_>, Option<Uncommitted>) -> bool,
    ) -> Result<Vec<String>, ClientError> {
        if Instant::now() >= self.next_heartbeat {
            self.heartbeat(client)?;
        }
        self.find_leaders(client)?;
        let leaders = by_leader(self.partitions.iter().filter(|led| self.assigned.contains(&led.id)));
        // A session that is not used holds no records, and ends with its connection.
        self.sessions.retain(|leader, _| leaders.contains_key(leader));
        self.turn = self.turn.wrapping_add(1);
        let Some((leader, partitions)) = leaders.iter().nth(self.turn % leaders.len().max(1)) else {
            std::thread::sleep(WAIT / 5);
            return Ok(Vec::new());
        };
        // With several leaders, a wait at one delays the records of the others.
        let wait = if leaders.len() == 1 { WAIT } else { WAIT / 10 };
        let max_records = limit.and_then(|limit| i32::try_from(limit).ok()).unwrap_or(RECORDS_MAX).min(RECORDS_MAX);
        let request = ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            max_wait_ms: millis(wait),
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            max_records,
            batch_size: max_records,
            share_acquire_mode: limit.is_some().into(),
            ..Default::default()
        };
        let session = self.sessions.entry(*leader).or_default();
        let mut failure = None;
        match session.fetch(client, partitions, request, wait) {
            Err(why) => failure = Some(why),
            Ok(fetched) => {
                for (led, data) in fetched {
                    let checked =
                        check(data.error_code, data.error_message.as_ref(), || format!("fetching from {led}"));
                    match checked.and_then(|()| session.take(client, led, &data, &mut each)) {
                        Ok(()) => {}
                        Err(why) if why.is_transient() => failure = Some(why),
                        Err(why) => return Err(why),
                    }
                }
            }
        }
        let Some(why) = failure else {
            session.trouble = None;
            return Ok(Vec::new());
        };
        if !why.is_transient() {
            return Err(why);
        }
        if session.answers.is_empty() {
            std::thread::sleep(wait);
        }
        let (since, is_reported) = session.trouble.get_or_insert((Instant::now(), false));
        let is_due = since.elapsed() >= client.timeout() && !std::mem::replace(is_reported, true);
        Ok(Vec::from_iter(is_due.then(|| format!("{}\n  The worker keeps trying.", (self.explain)(&why)))))
    }

    /// Accepts the records that the last poll has taken, and releases its other ones. Returns messages for users.
    pub fn acknowledge(&mut self, client: &mut Client) -> Result<Vec<String>, ClientError> {
        let mut notices = Vec::new();
        for (leader, session) in self.sessions.iter_mut().filter(|(_, session)| !session.answers.is_empty()) {
            let (group_id, member_id) = (Some(self.group.clone()), Some(self.id.clone()));
            let request = ShareAcknowledgeRequest { group_id, member_id, ..Default::default() };
            match session.acknowledge(client, To::Node(*leader), request) {
                Ok(()) => {}
                // The locks have expired, or have ended with the session or the leader.
                Err(why) if why.is_transient() || why.code() == Some(ErrorCode::INVALID_RECORD_STATE) => {
                    notices.push(format!("{}\n  {}", (self.explain)(&why), after_refusal(&self.group, why.code())));
                }
                Err(why) => return Err(why),
            }
        }
        Ok(notices)
    }

    /// Releases all records of the last poll, also the taken ones. The group's back-off applies to them.
    pub fn release(&mut self, client: &mut Client) {
        let answers = self.sessions.values_mut().flat_map(|session| &mut session.answers);
        for batch in answers.flat_map(|(_, batches)| batches).filter(|it| it.acknowledge_types == [ACCEPT]) {
            batch.acknowledge_types = vec![RELEASE];
        }
        let _they_also_return_when_it_leaves = self.acknowledge(client);
    }

    /// Releases the records that are not acknowledged, and leaves the group.
    pub fn leave(&mut self, client: &mut Client) -> Result<(), ClientError> {
        for (leader, _) in self.sessions.iter().filter(|(_, session)| session.epoch != OPEN) {
            let (group_id, member_id) = (Some(self.group.clone()), Some(self.id.clone()));
            let request =
                ShareAcknowledgeRequest { group_id, member_id, share_session_epoch: CLOSE, ..Default::default() };
            let _ends_with_its_connection = client.ask(To::Node(*leader), &request);
        }
        if self.epoch == OPEN {
            return Ok(());
        }
        self.epoch = CLOSE;
        self.heartbeat(client)
    }

    /// Joins, stays or leaves, according to the epoch.
    fn heartbeat(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let topics: BTreeSet<&str> = self.partitions.iter().map(|led| &*led.topic).collect();
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: Some(topics.into_iter().map(Str::from).collect()),
        };
        let answer = at_coordinator(client, &self.group, &mut self.coordinator, |client, to| {
            let answer = client.ask(to, &request)?;
            check(answer.error_code, answer.error_message.as_ref(), || format!("share group {}", self.group))?;
            Ok(answer)
        });
        let is_fenced = |why: &ClientError| {
            self.epoch != OPEN
                && matches!(why.code(), Some(ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH))
        };
        if answer.as_ref().is_err_and(is_fenced) {
            (self.epoch, self.assigned) = (OPEN, BTreeSet::new());
            return Ok(());
        }
        let answer = answer?;
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.iter().map(|of| (TopicId(of.topic_id.0), &of.partitions));
            self.assigned =
                topics.flat_map(|(topic, all)| all.iter().map(move |&partition| LogId { topic, partition })).collect();
        }
        // The first partitions come only when the coordinator has stored their state.
        let interval = Duration::from_millis(answer.heartbeat_interval_ms.try_into().unwrap_or(0));
        self.next_heartbeat = Instant::now() + if self.assigned.is_empty() { interval.min(WAIT) } else { interval };
        Ok(())
    }

    /// Looks up the leaders again if a fetch fails, or if an assigned partition is unknown. Without partitions, it notices in this
    /// way that its topic was deleted.
    fn find_leaders(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let known = self.partitions.iter().filter(|led| self.assigned.contains(&led.id)).count();
        let fails = self.sessions.values().any(|session| session.trouble.is_some());
        if (fails || known == 0 || known < self.assigned.len()) && self.looked_up.elapsed() >= WAIT {
            if let Some(partitions) = client.look_up_again(&self.partitions)? {
                self.partitions = partitions;
            }
            self.looked_up = Instant::now();
        }
        Ok(())
    }
}

impl Session {
    /// Completes the request, and sends it to the one leader of these partitions.
    fn fetch<'a>(
        &mut self,
        client: &mut Client,
        partitions: &[&'a Led],
        request: ShareFetchRequest,
        wait: Duration,
    ) -> Result<Vec<(&'a Led, FetchedPartition)>, ClientError> {
        let Some(first) = partitions.first() else { return Ok(Vec::new()) };
        let ids: Vec<LogId> = partitions.iter().map(|led| led.id).collect();
        if ids != self.partitions {
            // A new session replaces the former one.
            (self.epoch, self.partitions) = (OPEN, ids);
        }
        // After a failure, the next request opens a new session.
        let epoch = std::mem::replace(&mut self.epoch, OPEN);
        let topics = by_topic(self.partitions.iter().map(|id| (*id, Vec::new())));
        let request = ShareFetchRequest { share_session_epoch: epoch, topics, ..request };
        let answer = client.ask_waiting(first.to()?, &request, i16::MAX, wait)?;
        check(answer.error_code, answer.error_message.as_ref(), || format!("fetching from {first}"))?;
        self.epoch = epoch.checked_add(1).unwrap_or(1);
        let mut found = BTreeMap::new();
        for topic in answer.responses {
            let id =
                |data: &FetchedPartition| LogId { topic: TopicId(topic.topic_id.0), partition: data.partition_index };
            found.extend(topic.partitions.into_iter().map(|data| (id(&data), data)));
        }
        Ok(partitions.iter().filter_map(|led| Some((*led, found.remove(&led.id)?))).collect())
    }

    /// Passes the acquired records to `each`, and prepares the answers.
    fn take(
        &mut self,
        client: &mut Client,
        led: &Led,
        data: &FetchedPartition,
        mut each: impl FnMut(&Led, &StampedRecord<'_>, Option<Uncommitted>) -> bool,
    ) -> Result<(), ClientError> {
        let acquired = data.acquired_records.iter().map(|it| it.first_offset..it.last_offset.saturating_add(1));
        let mut acquired: Vec<Range<i64>> = acquired.collect();
        acquired.sort_unstable_by_key(|offsets| offsets.start);
        let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else { return Ok(()) };
        let (mut unread, mut taken) = (Unread::new(first.start, last.end), Vec::new());
        let batches = Vec::from_iter(batches(Some(&data.records)));
        let in_transactions = batches
            .iter()
            .flatten()
            .filter(|batch| has_outcome(&batch.header) && batch.header.next_offset().0 > first.start);
        // The first batch may begin before the start of the log.
        let offset_in = |batch: &Batch| batch.header.base_offset.0.max(first.start);
        let offsets = Vec::from_iter(in_transactions.map(offset_in));
        let read = uncommitted::look_up(client, led, &offsets).and_then(|states| {
            for batch in batches {
                let batch = batch.map_err(|why| unreadable(led, why))?;
                let state = states.get(&offset_in(&batch)).copied();
                let read = unread.read_batch(&batch, false, |record| {
                    // The batches may contain records of other workers.
                    let range = acquired.get(acquired.partition_point(|offsets| offsets.end <= record.offset));
                    if !range.is_some_and(|offsets| offsets.contains(&record.offset)) {
                        return true;
                    }
                    let is_taken = each(led, record, state);
                    taken.extend(is_taken.then_some(record.offset));
                    is_taken
                });
                if !read.map_err(|why| unreadable(led, why))? || unread.is_empty() {
                    break;
                }
            }
            Ok(())
        });
        self.answers.push((led.id, answers(&acquired, &taken, unread.next)));
        read
    }

    /// Completes the request, and sends it.
    fn acknowledge(
        &mut self,
        client: &mut Client,
        to: To,
        request: ShareAcknowledgeRequest,
    ) -> Result<(), ClientError> {
        let epoch = std::mem::replace(&mut self.epoch, OPEN);
        let request =
            ShareAcknowledgeRequest { share_session_epoch: epoch, topics: by_topic(self.answers.drain(..)), ..request };
        let (answer, doing) = (client.ask(to, &request)?, || "acknowledging records".to_owned());
        check(answer.error_code, answer.error_message.as_ref(), doing)?;
        self.epoch = epoch.checked_add(1).unwrap_or(1);
        let mut partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|at| check(at.error_code, at.error_message.as_ref(), doing))
    }
}

/// What users must know if an acknowledgement fails with this code.
fn after_refusal(group: &str, code: Option<ErrorCode>) -> String {
    let effect = "The last records may be delivered again.";
    if code != Some(ErrorCode::INVALID_RECORD_STATE) {
        return effect.into();
    }
    format!(
        "{effect} If the output is read too slowly for their locks, take fewer at a time with -n, or raise \
         share.record.lock.duration.ms with `chronik group configure {group}`."
    )
}

fn by_topic(partitions: impl Iterator<Item = (LogId, Vec<AcknowledgementBatch>)>) -> Vec<AcknowledgeTopic> {
    let mut topics: BTreeMap<TopicId, Vec<AcknowledgePartition>> = BTreeMap::new();
    for (LogId { topic, partition }, acknowledgement_batches) in partitions {
        topics
            .entry(topic)
            .or_default()
            .push(AcknowledgePartition { partition_index: partition, acknowledgement_batches });
    }
    topics.into_iter().map(|(topic, partitions)| AcknowledgeTopic { topic_id: Uuid(topic.0), partitions }).collect()
}

/// The answers to the acquired offsets. Below `reached`, those that were not taken have no record.
fn answers(acquired: &[Range<i64>], taken: &[i64], reached: i64) -> Vec<AcknowledgementBatch> {
    let mut answers: Vec<AcknowledgementBatch> = Vec::new();
    let mut add = |offsets: Range<i64>, kind: i8| match answers.last_mut() {
        _ if offsets.is_empty() => {}
        Some(last) if last.last_offset + 1 == offsets.start && last.acknowledge_types == [kind] => {
            last.last_offset = offsets.end - 1;
        }
        _ => answers.push(AcknowledgementBatch {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            acknowledge_types: vec![kind],
        }),
    };
    let mut taken = taken.iter().copied().peekable();
    for offsets in acquired {
        let mut next = offsets.start;
        while let Some(offset) = taken.next_if(|offset| *offset < offsets.end) {
            add(next..offset, GAP);
            next = offset + 1;
            add(offset..next, ACCEPT);
        }
        add(next..reached.min(offsets.end), GAP);
        add(next.max(reached)..offsets.end, RELEASE);
    }
    answers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_locks_have_a_remedy() {
        assert!(after_refusal("g", Some(ErrorCode::INVALID_RECORD_STATE)).contains("share.record.lock.duration.ms"));
        assert!(!after_refusal("g", None).contains("lock"));
    }

    #[test]
    fn taken_records_are_accepted_and_those_after_them_are_released() {
        let answers = answers(&[0..3, 3..6, 8..12, 20..22], &[1, 2, 3, 8], 10);
        let answers: Vec<_> =
            answers.iter().map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0])).collect();
        let expected = [
            (0, 0, GAP),
            (1, 3, ACCEPT),
            (4, 5, GAP),
            (8, 8, ACCEPT),
            (9, 9, GAP),
            (10, 11, RELEASE),
            (20, 21, RELEASE),
        ];
        assert_eq!(answers, expected);
    }
}
