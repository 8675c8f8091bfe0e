//! The share session of a worker with one broker: it fetches records, decides about them, and acknowledges them.

use super::{PAUSE, SHARE_GROUP, Worker};
use crate::check::shares::{Delivery, Dispatched, Verdicts, Waiting};
use crate::check::violation;
use crate::clients::connection::Client;
use crate::clients::members::by_topic;
use crate::clients::{PATIENCE, epoch_on};
use crate::keyed::records_of;
use crate::node::LOCK;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use chronik_core::batch::batches;
use chronik_core::ids::{LogId, NodeId, Offset, TopicId};
use chronik_core::payload::Payload;
use chronik_core::share::partition::Verdict;
use chronik_kafka::broker::Broker;
use chronik_proto_kafka::api::share_acknowledge::*;
use chronik_proto_kafka::api::share_fetch::*;
use chronik_proto_kafka::{Request, Uuid};
use chronik_replicas::partitions::partition::Source;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The version of ShareFetch and of ShareAcknowledge.
const VERSION: i16 = 2;
/// The epoch that closes a session.
const CLOSE: i32 = -1;
/// The records at multiples of this offset always fail, so that they reach the limit of deliveries.
const POISON_EVERY: i64 = 97;

struct Session {
    node: NodeId,
    /// The connection ends with the session.
    client: Client,
    /// See [`Dispatched::session`].
    is_open: Rc<Cell<bool>>,
    epoch: i32,
    logs: BTreeSet<LogId>,
    /// The acquired offsets, and whether each has a record for the application.
    held: BTreeMap<(LogId, i64), bool>,
}

/// The partitions of a response; `None` if the whole request is refused.
type Answers = Option<Vec<(LogId, FetchedPartition)>>;

fn of_fetch(response: ShareFetchResponse) -> Answers {
    let of_topic = |FetchedTopic { topic_id, partitions }| {
        let log = move |partition| LogId { topic: TopicId(topic_id.0), partition };
        partitions.into_iter().map(move |it: FetchedPartition| (log(it.partition_index), it))
    };
    (response.error_code == 0).then(|| response.responses.into_iter().flat_map(of_topic).collect())
}

fn of_acknowledge(response: ShareAcknowledgeResponse) -> Answers {
    let partition = |it: AcknowledgedPartition| FetchedPartition {
        partition_index: it.partition_index,
        acknowledge_error_code: it.error_code,
        ..Default::default()
    };
    let topic = |it: AcknowledgedTopic| FetchedTopic {
        topic_id: it.topic_id,
        partitions: it.partitions.into_iter().map(partition).collect(),
    };
    let responses = response.responses.into_iter().map(topic).collect();
    of_fetch(ShareFetchResponse { error_code: response.error_code, responses, ..Default::default() })
}

/// One batch for each run of offsets. It has one type if all are equal.
fn acknowledgements(verdicts: &BTreeMap<i64, Verdict>) -> Vec<AcknowledgementBatch> {
    let verdicts: Vec<(i64, i8)> = verdicts.iter().map(|(offset, verdict)| (*offset, *verdict as i8)).collect();
    let batch = |run: &[(i64, i8)]| {
        let types = if run.iter().all(|it| it.1 == run[0].1) { &run[..1] } else { run };
        let acknowledge_types = types.iter().map(|it| it.1).collect();
        AcknowledgementBatch { first_offset: run[0].0, last_offset: run[run.len() - 1].0, acknowledge_types }
    };
    verdicts.chunk_by(|one, next| one.0 + 1 == next.0).map(batch).collect()
}

fn topics(logs: &BTreeSet<LogId>, verdicts: &Verdicts) -> Vec<AcknowledgeTopic> {
    let topic = |(topic, partitions): (TopicId, Vec<i32>)| {
        let partition = |partition| AcknowledgePartition {
            partition_index: partition,
            acknowledgement_batches: verdicts
                .get(&LogId { topic, partition })
                .map(acknowledgements)
                .unwrap_or_default(),
        };
        AcknowledgeTopic { topic_id: Uuid(topic.0), partitions: partitions.into_iter().map(partition).collect() }
    };
    by_topic(logs).into_iter().map(topic).collect()
}

/// The offsets that the batches of a response cover, and whether each has a record for the application.
fn content(answer: &FetchedPartition) -> BTreeMap<i64, bool> {
    let (bytes, mut content): (Payload, _) = (answer.records.in_memory().into_iter().collect(), BTreeMap::new());
    for batch in batches(&bytes).map_while(Result::ok) {
        // With the gap before the batch.
        let first = content.last_key_value().map_or(batch.header.base_offset.0, |(last, _): (&i64, _)| last + 1);
        content.extend((first..batch.header.next_offset().0).map(|offset| (offset, false)));
        let records = records_of(&batch).filter(|_| !batch.header.attributes.is_control());
        content.extend(records.into_iter().flatten().map(|record| (record.offset.0, true)));
    }
    content
}

/// The record of a partition that a broker could deliver now, from its own log.
fn waiting(broker: &Broker, log: LogId) -> Option<Waiting> {
    let replica = broker.replicas.partitions.get(log.topic, log.partition)?;
    let (status, config) = (replica.status(), broker.metadata.image().share_group_config(SHARE_GROUP));
    let led = broker.coordinators.shares.find(SHARE_GROUP, log, status.epoch).filter(|_| status.leads)?;
    let (offset, version) = led.next_offset(status.readable_end(config.read_committed).0, &config.limits)?;
    (replica.tier.source(Offset(offset)) == Source::Local).then_some(Waiting { epoch: status.epoch, offset, version })
}

impl Session {
    /// Decides about the acquired records. Renewed ones are kept, and some never get an answer.
    fn decide(&mut self, rng: &mut Rng, is_ending: bool) -> Verdicts {
        let (is_mixed, renews) = (rng.once_in(5), rng.once_in(10));
        let mut verdicts = Verdicts::new();
        self.held.retain(|(log, offset), is_record| {
            let verdict = match rng.below(12) {
                _ if !*is_record => Verdict::Gap,
                _ if is_ending => Verdict::Accept,
                _ if offset % POISON_EVERY == 0 => Verdict::Release,
                _ if renews => Verdict::Renew,
                0 if is_mixed => Verdict::Reject,
                1 if is_mixed => Verdict::Release,
                2 if is_mixed && rng.once_in(8) => return false,
                _ => Verdict::Accept,
            };
            verdicts.entry(*log).or_default().insert(*offset, verdict);
            verdict == Verdict::Renew
        });
        verdicts
    }
}

impl Worker {
    /// Works on the partitions that this node leads, until the worker leaves.
    pub(super) async fn work_with(&self, node: NodeId) {
        let (simulation, sim) = (&self.simulation, &self.simulation.sim);
        while !self.is_leaving.get() {
            if !self.led_by(Some(node)).is_empty() {
                let (client, is_open) = (Client::new(simulation.clone()), Rc::new(Cell::new(true)));
                let mut session =
                    Session { node, client, is_open, epoch: 0, logs: BTreeSet::new(), held: BTreeMap::new() };
                while self.exchange(&mut session).await.is_some() && session.is_open.get() {
                    let pause = match sim.roll(|rng| rng.below(60)) {
                        _ if simulation.is_ending() => Duration::from_millis(5),
                        // The connection is lost, or the work may take longer than the locks last.
                        0 => break,
                        1..=3 => LOCK * 4,
                        _ => simulation.scenario.consume_every,
                    };
                    sim.sleep(SIMULATION, sim.roll(|rng| rng.span(Duration::from_millis(1), pause))).await;
                }
                self.led_by(Some(node)).into_iter().for_each(|log| self.set_leader(log, None));
            }
            sim.sleep(SIMULATION, PAUSE).await;
        }
    }

    /// Sends the next request of a session. `None` if that has ended the session.
    async fn exchange(&self, session: &mut Session) -> Option<()> {
        let (sim, is_ending) = (&self.simulation.sim, self.simulation.is_ending());
        let verdicts = sim.roll(|rng| session.decide(rng, is_ending));
        let (wanted, acknowledged) = (self.led_by(Some(session.node)), verdicts.keys().copied().collect());
        let (group_id, member_id) = (Some(SHARE_GROUP.into()), Some(self.id.clone()));
        let (closes, is_renew_ack) = (wanted.is_empty() || self.is_leaving.get(), !session.held.is_empty());
        session.is_open.set(!closes);
        let share_session_epoch = if closes { CLOSE } else { session.epoch };
        session.epoch += 1;
        // Some workers commit after each fetch, as the examples in the manual do.
        let commits = self.client.number().is_multiple_of(2);
        let answers = if closes || !verdicts.is_empty() && (sim.roll(|rng| rng.once_in(3)) || commits) {
            let topics = topics(&acknowledged, &verdicts);
            let request = ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, is_renew_ack, topics };
            self.call(session, &request, verdicts, of_acknowledge).await?
        } else {
            let forgotten = by_topic(&(&(&session.logs | &acknowledged) - &wanted)).into_iter();
            let forgotten = forgotten.map(|(id, partitions)| ForgottenTopic { topic_id: Uuid(id.0), partitions });
            let limit = |value: i32| if is_renew_ack { 0 } else { value };
            let max_records = if is_ending { 1_000 } else { self.max_records };
            let request = ShareFetchRequest {
                group_id,
                member_id,
                share_session_epoch,
                max_wait_ms: limit(500),
                min_bytes: limit(1),
                max_bytes: limit(if !is_ending && sim.roll(|rng| rng.once_in(4)) { 500 } else { 1 << 20 }),
                max_records: limit(max_records),
                batch_size: max_records,
                share_acquire_mode: self.is_exact.into(),
                is_renew_ack,
                topics: topics(&(&(&wanted - &session.logs) | &acknowledged), &verdicts),
                forgotten_topics_data: forgotten.collect(),
            };
            session.logs = wanted;
            self.call(session, &request, verdicts, of_fetch).await?
        };
        for (log, answer) in answers {
            self.take(session, log, answer);
        }
        Some(())
    }

    /// Takes the acquired offsets of a partition.
    fn take(&self, session: &mut Session, log: LogId, answer: FetchedPartition) {
        if answer.error_code != 0 {
            self.set_leader(log, None);
        }
        let acquired = answer.acquired_records.iter().flat_map(|it| it.first_offset..=it.last_offset);
        let mut acquired: BTreeMap<_, _> = acquired.map(|offset| ((log, offset), false)).collect();
        let bytes: Payload = answer.records.in_memory().into_iter().collect();
        for batch in batches(&bytes).map_while(Result::ok).filter(|batch| !batch.header.attributes.is_control()) {
            for record in records_of(&batch).unwrap_or_default() {
                let Some(is_record) = acquired.get_mut(&(log, record.offset.0)) else { continue };
                *is_record = true;
                if batch.header.attributes.is_transactional() {
                    self.simulation.rules.borrow_mut().shares.transactional.insert((log.partition, record.offset.0));
                }
            }
        }
        session.held.append(&mut acquired);
    }

    /// Sends a request, and shows it and its response to the rules.
    async fn call<R: Request>(
        &self,
        session: &Session,
        request: &R,
        verdicts: Verdicts,
        answers: fn(R::Response) -> Answers,
    ) -> Answers
    where
        R::Response: 'static,
    {
        let (simulation, broker) = (self.simulation.clone(), self.simulation.node(session.node)?.broker()?);
        let (worker, is_open) = (self.client.number(), Rc::downgrade(&session.is_open));
        let logs: Vec<LogId> = session.logs.iter().chain(verdicts.keys()).copied().collect();
        let (in_session, number) = (session.logs.clone(), session.client.number());
        let backs_off = session.is_open.get() && simulation.scenario.shares.is_some_and(|group| group.waits);
        let look = move |_: &Broker| -> Box<dyn FnOnce(R::Response)> {
            let epochs = logs.into_iter().map(|log| (log, epoch_on(&broker, log))).collect();
            let at = (simulation.sim.elapsed(), broker.runtime.monotonic());
            let request = Dispatched { worker, session: is_open, at, epochs, verdicts, backs_off };
            let image = broker.metadata.image();
            let paused_at = image.share_group_config(SHARE_GROUP).limits.waits.is_paused.then(|| image.position());
            simulation.sim.trace().observe(at.0, &request);
            let mut refusals = {
                let rules = &mut *simulation.rules.borrow_mut();
                rules.shares.dispatch(&rules.cluster, &request)
            };
            Box::new(move |response| {
                let (sim, rules) = (&simulation.sim, &mut *simulation.rules.borrow_mut());
                let answers = answers(response).unwrap_or_default();
                if answers.iter().any(|(_, answer)| !answer.acquired_records.is_empty()) {
                    if paused_at == Some(broker.metadata.image().position()) {
                        rules.report(sim, violation("a paused group gets no records", format!("worker {worker} does")));
                    }
                    let is_served = |log: LogId| {
                        answers
                            .iter()
                            .any(|(of, it)| *of == log && (it.error_code != 0 || !it.acquired_records.is_empty()))
                    };
                    let passed = in_session.iter().filter(|log| !is_served(**log));
                    let passed: Vec<_> = passed.filter_map(|log| Some((*log, waiting(&broker, *log)?))).collect();
                    if !passed.is_empty() {
                        rules.count("partition waits for its turn");
                    }
                    let checked = rules.shares.pass_over(worker, number, in_session.len(), passed);
                    rules.report(sim, checked);
                }
                for (log, answer) in answers {
                    let checked = rules.shares.find(&rules.cluster, log, &content(&answer), &answer.acquired_records);
                    rules.report(sim, checked);
                    let bytes: Payload = answer.records.in_memory().into_iter().collect();
                    for batch in batches(&bytes).map_while(Result::ok) {
                        let checked = rules.shares.check_delay(&rules.cluster, log, &batch.header, sim.elapsed());
                        rules.report(sim, checked);
                    }
                    if request.verdicts.contains_key(&log) && answer.acknowledge_error_code == 0 {
                        rules.count("acknowledgements confirmed");
                        rules.report(sim, refusals.remove(&log).map_or(Ok(()), Err));
                        rules.shares.confirm(&request, log, sim.elapsed());
                    } else if answer.acknowledge_error_code != 0 {
                        rules.count("acknowledgements refused");
                    }
                    for it in answer.acquired_records {
                        let (offsets, count) = (it.first_offset..it.last_offset + 1, it.delivery_count);
                        let delivery =
                            Delivery { log, offsets, count, now: broker.runtime.monotonic(), at: sim.elapsed() };
                        sim.trace().observe(sim.elapsed(), &(worker, &delivery));
                        rules.count(if count == 1 { "records delivered" } else { "records delivered again" });
                        let checked = rules.shares.deliver(&rules.cluster, &request, &delivery);
                        rules.report(sim, checked);
                    }
                }
            })
        };
        answers(session.client.call_and_look(session.node, VERSION, request, PATIENCE, look).await?)
    }
}
