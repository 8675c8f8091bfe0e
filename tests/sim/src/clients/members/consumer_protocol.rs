//! Members with the new protocol (KIP-848), which behave like the Java client: the coordinator assigns the partitions, and the
//! members adopt their assignments step by step.

use super::{GROUP, Member, Position, REBALANCE_MS, by_topic, members_on};
use crate::clients::PATIENCE;
use crate::facts::{Fact, FactQueue};
use crate::node::SESSION_MS;
use crate::rt::SIMULATION;
use chronik_core::group::consumer::state::ConsumerGroup;
use chronik_core::group::group_members::records::Target;
use chronik_core::ids::{LogId, TopicId};
use chronik_kafka::broker::Broker;
use chronik_proto_kafka::api::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use chronik_proto_kafka::{ErrorCode, Str, Uuid};
use std::collections::BTreeSet;
use std::time::Duration;

const CONSUMER_GROUP_HEARTBEAT: i16 = 1;
/// The epochs with which a member leaves, and with which a static member leaves that will return.
const LEAVE: i32 = -1;
const LEAVE_FOR_A_WHILE: i32 = -2;
/// All topics that the group reads.
const REGEX: &str = "topic-.*";
/// How often a member tries to commit its positions before it gives partitions up.
const COMMITS: usize = 3;
/// A commit may arrive this much later, after the partition has another owner.
const LATE_MOST: Duration = Duration::from_secs(3);

/// What a member knows about its membership.
#[derive(Default)]
pub struct Membership {
    instance: Option<String>,
    /// The member subscribes to topics by a regular expression instead of their names.
    uses_regex: bool,
    /// The last assignment that it has received.
    assigned: BTreeSet<LogId>,
    /// What the coordinator has confirmed. `None` after an error: then the next heartbeat has all fields.
    sent: Option<Sent>,
    /// The positions in the partitions that were revoked last, and the member's epoch at that time.
    revoked: Option<(i32, Vec<(LogId, Position)>)>,
    status: Status,
}

#[derive(Clone, PartialEq, Eq)]
struct Sent {
    topics: BTreeSet<String>,
    owned: BTreeSet<LogId>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Status {
    #[default]
    Member,
    /// The member must give its partitions up and join again.
    Fenced,
    /// The Java client reports this error to the application, which ends.
    Refused,
}

fn partitions(logs: &BTreeSet<LogId>) -> Vec<TopicPartitions> {
    let topic = |(id, partitions): (TopicId, _)| TopicPartitions { topic_id: Uuid(id.0), partitions };
    by_topic(logs).into_iter().map(topic).collect()
}

pub fn assigned_logs(assignment: Assignment) -> BTreeSet<LogId> {
    let of = |topic: TopicPartitions| {
        let id = TopicId(topic.topic_id.0);
        topic.partitions.into_iter().map(move |partition| LogId { topic: id, partition })
    };
    assignment.topic_partitions.into_iter().flat_map(of).collect()
}

/// A topic that a member of a group of the new protocol is not subscribed to, or a partition without a member, as text.
pub fn assignment_lacks(group: &ConsumerGroup, wanted: &[(String, LogId)]) -> Option<String> {
    group.members().first_key_value()?;
    wanted.iter().find_map(|(name, log)| {
        let has = |target: &Target| target.partitions.get(&log.topic).is_some_and(|all| all.contains(&log.partition));
        match group.members().iter().find(|(_, member)| !group.topics_of(member).any(|topic| topic == name)) {
            Some((id, _)) => Some(format!("{id} is not subscribed to {name}")),
            None if group.targets().values().any(has) => None,
            None => Some(format!("{name}-{} is assigned to no member", log.partition)),
        }
    })
}

/// Why this broker must refuse a heartbeat, if it must.
fn must_refuse(broker: &Broker, request: &ConsumerGroupHeartbeatRequest) -> Option<&'static str> {
    if broker.metadata.image().group_version() == 0 {
        return Some("group.version is 0");
    }
    if request.member_epoch == 0 && request.rebalance_timeout_ms == -1 {
        return Some("it joins without a time-out");
    }
    broker.coordinators.groups.find(GROUP).ok()?.read(|coordinator| {
        let group = &coordinator.group(GROUP)?.consumers;
        // Only the list of its partitions can show that a member has merely missed a response.
        let is_known = group.members().contains_key(&*request.member_id) && request.topic_partitions.is_none();
        if is_known && request.member_epoch > 0 && request.member_epoch != group.current(&request.member_id).epoch {
            return Some("it has another epoch");
        }
        let holder = group.instance(request.instance_id.as_deref()?)?;
        let is_held = **holder != *request.member_id && group.current(holder).epoch != LEAVE_FOR_A_WHILE;
        is_held.then_some("another member has its instance id")
    })
}

/// Reports a heartbeat that is accepted although there is a reason to refuse it.
fn check_refusal(
    facts: &FactQueue,
    request: &ConsumerGroupHeartbeatRequest,
    why: Option<&str>,
    response: &ConsumerGroupHeartbeatResponse,
) {
    if let Some(why) = why.filter(|_| response.error_code == 0) {
        let what = format!("ConsumerGroupHeartbeat: {} is accepted although {why}", request.member_id);
        facts.push(Fact::WrongAnswer { what });
    }
}

impl Member {
    /// Joins, and stays until this process ends.
    pub(super) async fn live_with_epochs(&mut self, instance: Option<String>) {
        let (simulation, sim) = (self.simulation.clone(), self.simulation.sim.clone());
        self.id = format!("member-{}", self.client.number());
        let uses_regex = sim.roll(|rng| rng.once_in(3));
        self.membership = Some(Membership { instance, uses_regex, ..Membership::default() });
        self.forget();
        loop {
            // At the end, what is left must be read in time.
            let pause_most = Duration::from_millis(if simulation.is_ending() { 60 } else { 500 });
            let pause = sim.roll(|rng| rng.span(Duration::from_millis(20), pause_most));
            sim.sleep(SIMULATION, pause).await;
            match sim.roll(|rng| rng.below(300)) {
                _ if simulation.is_ending() => {}
                // The process is killed, leaves the group, or stops for a time.
                0 => return,
                1 => return self.leave().await,
                2 => {
                    let session = Duration::from_millis(SESSION_MS as u64);
                    let pause = sim.roll(|rng| rng.span(session / 2, session * 3));
                    sim.sleep(SIMULATION, pause).await;
                    // What it has read before.
                    self.commit_news(&self.news()).await;
                }
                _ => {}
            }
            if self.epoch > 1 && sim.roll(|rng| rng.once_in(40)) {
                self.beat_with_earlier_epoch().await;
            }
            if self.must_beat() {
                self.beat().await;
            }
            match self.status() {
                Status::Member => {}
                Status::Fenced => {
                    simulation.rules.borrow_mut().count("member fenced");
                    self.forget();
                    continue;
                }
                Status::Refused => return,
            }
            self.commit_late();
            self.adopt().await;
            if self.find_positions().await {
                self.read().await;
                let news = self.news();
                if !news.is_empty() {
                    // The next heartbeat shows whether this is still a member.
                    self.commit_news(&news).await;
                }
            }
        }
    }

    fn status(&self) -> Status {
        self.membership.as_ref().map(|membership| membership.status).unwrap_or_default()
    }

    /// Gives all partitions up. The next heartbeat joins.
    fn forget(&mut self) {
        self.own(BTreeSet::new());
        self.epoch = 0;
        if let Some(membership) = &mut self.membership {
            (membership.assigned, membership.sent) = (BTreeSet::new(), None);
            membership.status = Status::Member;
        }
    }

    fn subscription(&self) -> BTreeSet<String> {
        self.simulation.to_be_read().into_iter().map(|(name, _)| name).collect()
    }

    /// Whether there is something to report, or the interval has passed.
    fn must_beat(&self) -> bool {
        let Some(membership) = &self.membership else { return false };
        let is_due = self.simulation.sim.elapsed().saturating_sub(self.beaten) > super::HEARTBEAT_EVERY;
        is_due || self.epoch == 0 || membership.sent.as_ref().is_none_or(|sent| sent.owned != self.owned)
    }

    pub(super) async fn beat_with_epoch(&mut self) -> Option<ErrorCode> {
        let now = Sent { topics: self.subscription(), owned: self.owned.clone() };
        let membership = self.membership.as_mut()?;
        // If the response is lost, everything is repeated.
        let before = membership.sent.take();
        let is_full = before.is_none() || self.epoch == 0;
        let has_new_topics = before.as_ref().is_none_or(|before| before.topics != now.topics);
        let has_new_partitions = before.as_ref().is_none_or(|before| before.owned != now.owned);
        let names = now.topics.iter().map(|name| Str::from(name.as_str())).collect();
        // A faulty client.
        let omits_timeout = self.epoch == 0 && self.simulation.sim.roll(|rng| rng.once_in(30));
        let request = ConsumerGroupHeartbeatRequest {
            group_id: Str::from(GROUP),
            member_id: Str::from(self.id.as_str()),
            member_epoch: self.epoch,
            instance_id: membership.instance.as_deref().map(Str::from),
            rebalance_timeout_ms: if is_full && !omits_timeout { REBALANCE_MS } else { -1 },
            subscribed_topic_names: (has_new_topics && !membership.uses_regex).then_some(names),
            subscribed_topic_regex: (is_full && membership.uses_regex).then(|| Str::from(REGEX)),
            topic_partitions: (is_full || has_new_partitions).then(|| partitions(&now.owned)),
            ..Default::default()
        };
        let (facts, member, sent) = (self.simulation.facts.clone(), self.id.clone(), request.clone());
        let look = move |broker: &Broker| -> Box<dyn FnOnce(ConsumerGroupHeartbeatResponse)> {
            let (members, why) = (members_on(broker, &member), must_refuse(broker, &sent));
            Box::new(move |response| {
                check_refusal(&facts, &sent, why, &response);
                if response.assignment.is_some() {
                    members().into_iter().for_each(|members| facts.push(members));
                } else if is_full && response.error_code == 0 {
                    let what = format!("ConsumerGroupHeartbeat: {member} has sent all fields and gets no assignment");
                    facts.push(Fact::WrongAnswer { what });
                }
            })
        };
        let response = self.ask(CONSUMER_GROUP_HEARTBEAT, &request, PATIENCE, look).await?;
        let code = self.record_code(response.error_code);
        let membership = self.membership.as_mut()?;
        match code {
            ErrorCode::NONE => {
                self.epoch = response.member_epoch;
                membership.sent = Some(now);
                if let Some(assignment) = response.assignment {
                    membership.assigned = assigned_logs(assignment);
                }
            }
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH => membership.status = Status::Fenced,
            ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::UNRELEASED_INSTANCE_ID
            | ErrorCode::FENCED_INSTANCE_ID
            | ErrorCode::UNSUPPORTED_VERSION
            | ErrorCode::INVALID_REQUEST => membership.status = Status::Refused,
            _ => {}
        }
        Some(code)
    }

    /// A heartbeat that a slow connection delivers late. The member does not see its response.
    async fn beat_with_earlier_epoch(&mut self) {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: Str::from(GROUP),
            member_id: Str::from(self.id.as_str()),
            member_epoch: self.epoch - 1,
            ..Default::default()
        };
        let (facts, sent) = (self.simulation.facts.clone(), request.clone());
        let look = move |broker: &Broker| -> Box<dyn FnOnce(ConsumerGroupHeartbeatResponse)> {
            let why = must_refuse(broker, &sent);
            Box::new(move |response| check_refusal(&facts, &sent, why, &response))
        };
        self.ask(CONSUMER_GROUP_HEARTBEAT, &request, PATIENCE, look).await;
    }

    /// Gives partitions up that are not assigned any more, and then adopts new ones. The next heartbeat reports it.
    async fn adopt(&mut self) {
        let Some(membership) = &self.membership else { return };
        let (assigned, sim) = (membership.assigned.clone(), self.simulation.sim.clone());
        let revoked: BTreeSet<LogId> = self.owned.difference(&assigned).copied().collect();
        if !revoked.is_empty() {
            if !self.simulation.is_ending() && sim.roll(|rng| rng.once_in(20)) {
                return self.hang().await;
            }
            let news = self.news();
            self.commit_before_revocation(&news).await;
            let positions = self.positions().filter(|(log, _)| revoked.contains(log)).collect();
            self.membership.get_or_insert_default().revoked = Some((self.epoch, positions));
            if self.status() != Status::Member {
                return;
            }
        }
        let new: Vec<LogId> = assigned.difference(&self.owned).copied().collect();
        // The client adopts the partitions of topics first that it knows already.
        let waits = !self.simulation.is_ending() && sim.roll(|rng| rng.once_in(4));
        let unknown = if waits { sim.roll(|rng| rng.pick(&new).map(|log| log.topic)) } else { None };
        let next: BTreeSet<LogId> =
            assigned.into_iter().filter(|log| self.owned.contains(log) || Some(log.topic) != unknown).collect();
        if self.membership.as_ref().is_some_and(|membership| membership.sent.is_none()) && !next.is_subset(&self.owned)
        {
            let logs = next.difference(&self.owned).copied().collect();
            self.simulation.facts.push(Fact::Unconfirmed { member: self.id.clone(), logs });
        }
        self.own(next);
    }

    async fn commit_before_revocation(&mut self, news: &[(LogId, Position)]) {
        for _ in 0..COMMITS {
            match if news.is_empty() { Some(ErrorCode::NONE) } else { self.commit_news(news).await } {
                Some(ErrorCode::STALE_MEMBER_EPOCH) => drop(self.beat().await),
                Some(ErrorCode::NONE | ErrorCode::UNKNOWN_MEMBER_ID) => return,
                _ => self.simulation.sim.sleep(SIMULATION, Duration::from_millis(50)).await,
            }
        }
    }

    /// Sometimes a slow connection delivers a commit for revoked partitions after the member's epoch has increased. It cannot be
    /// refused earlier: with its current epoch, a member may commit for any partition.
    fn commit_late(&mut self) {
        let revoked = self.membership.as_mut().and_then(|own| own.revoked.take_if(|(epoch, _)| *epoch < self.epoch));
        let Some((epoch, news)) = revoked else { return };
        let sim = &self.simulation.sim;
        if news.is_empty() || sim.roll(|rng| !rng.once_in(2)) {
            return;
        }
        let pause = sim.roll(|rng| rng.span(Duration::ZERO, LATE_MOST));
        let mut copy = Member { id: self.id.clone(), epoch, ..Member::new(self.simulation.clone()) };
        let simulation = self.simulation.clone();
        sim.spawn(SIMULATION, async move {
            simulation.sim.sleep(SIMULATION, pause).await;
            copy.commit(&news).await;
        });
    }

    /// The application does not return from its callback, so the partitions are never given up. Heartbeats continue until the
    /// coordinator removes the member.
    async fn hang(&mut self) {
        self.simulation.rules.borrow_mut().count("member hangs in a revocation");
        while self.status() == Status::Member {
            self.simulation.sim.sleep(SIMULATION, super::HEARTBEAT_EVERY).await;
            self.beat().await;
        }
    }

    async fn leave(&mut self) {
        self.own(BTreeSet::new());
        let instance = self.membership.as_ref().and_then(|membership| membership.instance.as_deref());
        let request = ConsumerGroupHeartbeatRequest {
            group_id: Str::from(GROUP),
            member_id: Str::from(self.id.as_str()),
            member_epoch: if instance.is_some() { LEAVE_FOR_A_WHILE } else { LEAVE },
            instance_id: instance.map(Str::from),
            ..Default::default()
        };
        self.ask(CONSUMER_GROUP_HEARTBEAT, &request, PATIENCE, |_| Box::new(|_| {})).await;
    }
}
