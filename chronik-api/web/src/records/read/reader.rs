//! Fetches committed records from the leaders of a topic, as the caller. It lives for one request.
//!
//! It first asks one leader after the other without waiting. After that, one fetch waits at each leader. A partition that cannot
//! be read now does not stop the others.

use super::cursor::{Cursor, NO_EPOCH, Position};
use super::page::{Page, Progress, SMALL_BYTES, TextBudget, holding, wait_for_budget};
use super::query::{Format, Query, Start};
use super::shown::Show;
use super::start::{self, OUT_OF_RANGE, count, deleted};
use super::topics::{self, ANSWER_WITHIN, READ_COMMITTED, RETRY_AFTER, epoch_end, not_now};
use crate::http::router::Request;
use crate::records::Records;
use crate::records::refusal::{Refusal, code};
use chronik_client::LATEST;
use chronik_client::fetcher::millis;
use chronik_core::ids::NodeId;
use chronik_core::metadata::topic_config::{SCHEMA_CONTEXT, schema_context};
use chronik_core::metadata::{ConfigResource, Image, Partition, Topic};
use chronik_kafka::callers::{CallerError, CallerRequests};
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData};
use chronik_proto_kafka::{ErrorCode, Uuid};
use chronik_runtime::watch;
use chronik_wire::schemas::subject;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Names topics by id, so that a topic that was created again is not read.
const FETCH_VERSION: i16 = 13;
/// How long one fetch waits for records. Changes of the topic end it earlier.
const FETCH_WAIT: Duration = Duration::from_secs(30);
/// The pages of a stream are no larger, so that many streams have one at a time.
const STREAM_BYTES_MAX: usize = 1 << 20;

struct Fetched {
    leader: NodeId,
    began: Instant,
    text_budget: TextBudget,
    response: Result<FetchResponse, CallerError>,
}

pub struct Reader {
    records: Arc<Records>,
    request: Request,
    requests: CallerRequests,
    query: Query,
    images: watch::Receiver<Arc<Image>>,
    topic: Arc<Topic>,
    pub progress: Progress,
    /// The last reason why a partition could not be read, which may pass.
    pub trouble: Option<Refusal>,
    fetches: FuturesUnordered<BoxFuture<'static, Fetched>>,
    /// The leaders of `fetches`.
    asked: BTreeSet<NodeId>,
    /// At most one search for the offsets that the cursor lacks.
    searches: FuturesUnordered<BoxFuture<'static, Result<Vec<Position>, Refusal>>>,
}

impl Reader {
    /// Finds the start, and reads what the leaders have now.
    pub async fn open(records: Arc<Records>, request: Request, query: Query, is_stream: bool) -> Result<Self, Refusal> {
        let requests = records.caller(&request);
        let topic = start::topic(&requests, &request.parameters[0], &query.from).await?;
        let cursor = start::cursor(&requests, &topic, &query).await?;
        let mut images = records.broker.metadata.subscribe();
        // The search may have waited for an election.
        let topic = images.borrow_and_update().topic_by_id(topic.id).cloned().ok_or_else(|| deleted(&topic.name))?;
        let bytes_max = if is_stream { query.bytes_max.min(STREAM_BYTES_MAX) } else { query.bytes_max };
        let progress = Progress { cursor, is_stream, bytes_max, ..Progress::default() };
        let fetches = FuturesUnordered::new();
        let mut reader = Self {
            records,
            request,
            requests,
            query,
            images,
            topic,
            progress,
            trouble: None,
            fetches,
            asked: BTreeSet::new(),
            searches: FuturesUnordered::new(),
        };
        reader.adopt_partitions()?;
        reader.search(Duration::ZERO);
        if let Some(starts) = reader.searches.next().await {
            reader.adopt_starts(starts)?;
        }
        for leader in reader.leaders() {
            if !reader.progress.page.is_full {
                let fetched = reader.fetch(leader, Instant::now(), Duration::ZERO).await;
                reader.receive(fetched).await?;
            }
        }
        Ok(reader)
    }

    /// Reads until the page has a record, or `end` is ready.
    pub async fn wait(&mut self, end: impl Future<Output = ()>) -> Result<(), Refusal> {
        let mut end = std::pin::pin!(end);
        while self.progress.page.text.is_empty() {
            for leader in self.leaders() {
                self.ask(leader, Instant::now());
            }
            self.search(RETRY_AFTER);
            tokio::select! {
                biased;
                () = &mut end => return self.records.check_login(&self.request).await,
                Ok(()) = self.images.changed() => {
                    self.records.check_login(&self.request).await?;
                    self.follow_topic()?;
                }
                Some(starts) = self.searches.next() => self.adopt_starts(starts)?,
                Some(fetched) = self.fetches.next() => {
                    let Fetched { leader, began, .. } = fetched;
                    self.asked.remove(&leader);
                    if !self.receive(fetched).await? {
                        self.ask(leader, began + RETRY_AFTER);
                    }
                }
            }
        }
        Ok(())
    }

    /// For a stream whose client has taken only `sent` bytes of a page: frees the memory of the fetches and of the later events,
    /// which are then read again. Returns the rest of the page, or `None` if there is no memory for it.
    pub(crate) fn set_back(&mut self, mut page: Page, sent: usize) -> Option<Page> {
        self.release();
        if !page.holds_memory() {
            page.text.drain(..sent);
            return Some(page);
        }
        let passed = page.cut(sent, &self.records.readers.memory)?.positions;
        let passed = BTreeMap::from_iter(passed.into_iter().map(|position| (position.partition, position)));
        // The order stays, so that other partitions are fetched next.
        for position in &mut self.progress.cursor.positions {
            *position = *passed.get(&position.partition)?;
            self.progress.behind.insert(position.partition);
        }
        Some(page)
    }

    /// Whether the reader began at the end of a partition without a leader. Another request would begin later in the others.
    pub(crate) fn needs_its_cursor(&self) -> bool {
        self.query.from == Start::At(LATEST) && !self.progress.cursor.positions.iter().all(Position::has_offset)
    }

    fn release(&mut self) {
        self.fetches.clear();
        self.asked.clear();
    }

    /// Begins to search for the offsets of partitions that have got a leader.
    fn search(&mut self, pause: Duration) {
        let has_leader = |partition| self.topic.partition(partition).is_some_and(|state| state.leader.is_some());
        let positions = self.progress.cursor.positions.iter().copied();
        let lacking = Vec::from_iter(positions.filter(|at| !at.has_offset() && has_leader(at.partition)));
        if lacking.is_empty() || !self.searches.is_empty() {
            return;
        }
        let requests = self.requests.clone();
        let topic = self.topic.clone();
        let time = self.progress.cursor.start;
        self.searches.push(Box::pin(async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            start::late(&requests, &topic, &lacking, time).await
        }));
    }

    fn adopt_starts(&mut self, starts: Result<Vec<Position>, Refusal>) -> Result<(), Refusal> {
        match starts {
            Ok(starts) => {
                for start in starts.into_iter().filter(Position::has_offset) {
                    if let Some(index) = self.progress.cursor.index(start.partition) {
                        self.progress.cursor.positions[index] = start;
                    }
                }
                self.release();
            }
            Err(why) if matches!(why.code, code::RETRY | code::THROTTLED) => self.trouble = Some(why),
            Err(why) => return Err(why),
        }
        Ok(())
    }

    /// Adopts new leaders and partitions.
    fn follow_topic(&mut self) -> Result<(), Refusal> {
        let topic = self.images.borrow_and_update().topic_by_id(self.topic.id).cloned();
        let topic = topic.ok_or_else(|| deleted(&self.topic.name))?;
        if !Arc::ptr_eq(&topic, &self.topic) {
            self.topic = topic;
            self.release();
            self.adopt_partitions()?;
        }
        Ok(())
    }

    fn adopt_partitions(&mut self) -> Result<(), Refusal> {
        let Progress { cursor, behind, .. } = &mut self.progress;
        if cursor.is_whole {
            let added = cursor.positions.len() as i32..count(&self.topic)?;
            cursor.positions.extend(added.map(|partition| Position::without_epoch(partition, 0)));
        }
        behind.extend(cursor.positions.iter().map(|position| position.partition));
        Ok(())
    }

    /// In the order of the cursor.
    fn leaders(&mut self) -> Vec<NodeId> {
        let mut leaders = Vec::new();
        for position in &self.progress.cursor.positions {
            let partition = position.partition;
            match self.topic.partition(partition).and_then(|state| state.leader) {
                Some(leader) if leaders.contains(&leader) || !position.has_offset() => {}
                Some(leader) => leaders.push(leader),
                None => self.trouble = Some(not_now(&self.topic.name, partition, ErrorCode::LEADER_NOT_AVAILABLE)),
            }
        }
        leaders
    }

    fn ask(&mut self, leader: NodeId, not_before: Instant) {
        if self.asked.insert(leader) {
            // Only an answer shows that a partition is read to its end.
            let is_behind =
                self.progress.behind.iter().any(|partition| led_by(&self.topic, *partition, leader).is_some());
            let wait = if is_behind { Duration::ZERO } else { FETCH_WAIT };
            self.fetches.push(self.fetch(leader, not_before, wait));
        }
    }

    /// A fetch that waits holds no memory, so it is small.
    fn fetch(&self, leader: NodeId, not_before: Instant, wait: Duration) -> BoxFuture<'static, Fetched> {
        let Progress { cursor, page, is_stream, bytes_max, .. } = &self.progress;
        let bytes = bytes_max.saturating_sub(page.text.len());
        let positions = cursor.positions.iter().filter(|position| position.has_offset());
        let partitions = positions.filter_map(|&Position { partition, offset, epoch }| {
            let current_leader_epoch = led_by(&self.topic, partition, leader)?.leader_epoch.0;
            let partition_max_bytes = bytes as i32;
            Some(FetchPartition {
                partition,
                current_leader_epoch,
                fetch_offset: offset,
                last_fetched_epoch: epoch,
                partition_max_bytes,
                ..Default::default()
            })
        });
        let topics = vec![FetchTopic {
            topic_id: Uuid(self.topic.id.0),
            partitions: partitions.collect(),
            ..Default::default()
        }];
        let requests = self.requests.clone();
        let budget = self.records.readers.memory.further(*is_stream).clone();
        // Pages that hold memory would wait for each other.
        let waits_for_budget = *is_stream && page.text.is_empty();
        Box::pin(async move {
            if not_before > Instant::now() {
                sleep_until(not_before).await;
            }
            // The request would wait for the quota while it holds memory.
            if let Some(pause) = requests.pause::<FetchRequest>().filter(|pause| *pause < ANSWER_WITHIN) {
                sleep(pause).await;
            }
            let permit = if !wait.is_zero() {
                None
            } else if waits_for_budget {
                wait_for_budget(&budget, bytes).await
            } else {
                budget.try_take(bytes)
            };
            let max_bytes = if permit.is_some() { bytes } else { bytes.min(SMALL_BYTES) } as i32;
            let request = FetchRequest {
                max_wait_ms: millis(wait),
                min_bytes: 1,
                max_bytes,
                isolation_level: READ_COMMITTED,
                topics,
                ..Default::default()
            };
            let began = Instant::now();
            let answer = std::pin::pin!(requests.send(leader, &request, FETCH_VERSION, wait + ANSWER_WITHIN));
            let (permit, response) = holding(permit, answer).await;
            Fetched { leader, began, text_budget: permit.map(|permit| (permit, bytes)), response }
        })
    }

    /// Returns whether the cursor has moved.
    async fn receive(&mut self, Fetched { leader, text_budget, response, .. }: Fetched) -> Result<bool, Refusal> {
        self.records.check_login(&self.request).await?;
        let offsets = |cursor: &Cursor| cursor.positions.iter().map(|at| i128::from(at.offset)).sum::<i128>();
        let before = offsets(&self.progress.cursor);
        let has_records = !self.progress.page.text.is_empty();
        let result = match response {
            Ok(response) => self.add(response, text_budget).await,
            Err(why) => {
                self.progress.has_met_shortage |= matches!(why, CallerError::Busy(_));
                let partitions = self.progress.cursor.positions.iter().map(|position| position.partition);
                self.progress
                    .behind
                    .extend(partitions.filter(|partition| led_by(&self.topic, *partition, leader).is_some()));
                Err(why.into())
            }
        };
        match result {
            Err(why) if matches!(why.code, code::RETRY | code::THROTTLED) => self.trouble = Some(why),
            // The cursor in its message would pass the records of the page. The next page meets the failure again.
            Err(_) if has_records => self.progress.page.is_full = true,
            result => result?,
        }
        Ok(offsets(&self.progress.cursor) > before)
    }

    async fn add(&mut self, response: FetchResponse, text_budget: TextBudget) -> Result<(), Refusal> {
        let fetched: Vec<PartitionData> = response.responses.into_iter().flat_map(|topic| topic.partitions).collect();
        if fetched.is_empty() && response.throttle_time_ms > 0 {
            return Err(
                CallerError::Throttled(Duration::from_millis(response.throttle_time_ms.unsigned_abs().into())).into()
            );
        }
        if response.error_code != 0 {
            return Err(Refusal::kafka(ErrorCode(response.error_code), None, &self.topic.name));
        }
        for data in &fetched {
            let checked = match ErrorCode(data.error_code) {
                ErrorCode::NONE if data.diverging_epoch.end_offset < 0 => Ok(()),
                // It is rare, and would make the future of each idle stream larger.
                ErrorCode::NONE | ErrorCode::OFFSET_OUT_OF_RANGE => Box::pin(self.check_range(data, &fetched)).await,
                error if error.is_retriable() => Err(not_now(&self.topic.name, data.partition_index, error)),
                error => Err(Refusal::kafka(error, None, &self.topic.name)),
            };
            match checked {
                Err(why) if why.code == code::RETRY => self.trouble = Some(why),
                checked => checked?,
            }
        }
        let Query { key_format, value_format, .. } = self.query;
        let has_schemas = [key_format, value_format].contains(&Format::Schema);
        let topic = if has_schemas { self.qualified_name() } else { String::new() };
        let mut show = Show::new(self.requests.clone(), topic, key_format, value_format);
        let Records { broker, readers, .. } = &*self.records;
        if fetched.iter().all(|data| data.records.as_ref().is_none_or(|records| records.is_empty())) {
            return self.progress.add(&fetched, text_budget, &mut show, &readers.memory);
        }
        let permits = if has_schemas { &readers.decodings } else { &readers.computations };
        let Ok(Ok(permit)) = timeout(ANSWER_WITHIN, permits.clone().acquire_owned()).await else {
            self.progress.has_met_shortage = true;
            return Err(Refusal::new(code::RETRY, "This node is busy with the records of other readers. Try again."));
        };
        let memory = readers.memory.clone();
        let mut progress = take(&mut self.progress);
        let add = move || {
            let _permit = permit;
            (progress.add(&fetched, text_budget, &mut show, &memory), progress)
        };
        let result;
        (result, self.progress) = broker.runtime.blocking(add).await;
        result
    }

    /// The topic's name, with the context of its subjects.
    fn qualified_name(&self) -> String {
        let image = self.images.borrow();
        let configs = image.overrides(&ConfigResource::Topic(self.topic.name.to_string()));
        subject::join(configs.get(SCHEMA_CONTEXT).map_or("", |value| schema_context(value)), &self.topic.name)
    }

    /// `fetched` is the whole answer, in which retention may have passed other partitions, too.
    async fn check_range(&mut self, data: &PartitionData, fetched: &[PartitionData]) -> Result<(), Refusal> {
        let partition = data.partition_index;
        let Some(index) = self.progress.cursor.index(partition) else { return Ok(()) };
        let position = self.progress.cursor.positions[index];
        let offset = position.offset;
        if data.diverging_epoch.end_offset >= offset {
            // The log lacks only the epoch, which can have had no records.
            self.progress.cursor.positions[index].epoch = data.diverging_epoch.epoch;
            return Ok(());
        }
        // A replica that has ceased to lead answers fetches, too. Only a leader answers the requests for an end.
        let limit = if offset < data.log_start_offset {
            Position::without_epoch(partition, data.log_start_offset)
        } else if position.epoch == NO_EPOCH {
            let end = topics::offset(&self.requests, self.topic.id, &self.topic.name, partition, LATEST).await?;
            Position::without_epoch(partition, end.min(offset))
        } else {
            let end = epoch_end(&self.requests, &self.topic, position).await?;
            Position { offset: end.offset.min(offset), ..end }
        };
        let what = match limit.offset.cmp(&offset) {
            Ordering::Equal => return Ok(()),
            Ordering::Greater => format!("begins at {}", limit.offset),
            Ordering::Less => format!("has lost the records from {} on, as after an unclean election", limit.offset),
        };
        let why = format!("The cursor is at offset {offset} of partition {partition}, but its log {what}.");
        let mut next = self.progress.cursor.moved(index, limit.offset, limit.epoch);
        for position in &mut next.positions {
            let data = fetched.iter().find(|data| data.partition_index == position.partition);
            if let Some(data) = data.filter(|data| position.offset < data.log_start_offset) {
                *position = Position::without_epoch(position.partition, data.log_start_offset);
            }
        }
        Err(Refusal::new(OUT_OF_RANGE, format!("{why} To continue there, use from={next}")))
    }
}

fn led_by(topic: &Topic, partition: i32, leader: NodeId) -> Option<&Partition> {
    topic.partition(partition).filter(|state| state.leader == Some(leader))
}
