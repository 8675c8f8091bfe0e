//! Members of consumer groups of the new protocol, all in one thread. They read no records. Like the Java client, they send only
//! what has changed, and acknowledge a new assignment at once.

use crate::load::number;
use crate::requests::coordinator::{self, until_served};
use crate::requests::exchange::{Exchange, frame, invalid};
use crate::requests::topics::{Cluster, check};
use chronik_proto_kafka::api::consumer_group_describe::ConsumerGroupDescribeRequest;
use chronik_proto_kafka::api::consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest as Heartbeat, TopicPartitions};
use chronik_proto_kafka::api::delete_groups::DeleteGroupsRequest;
use chronik_proto_kafka::{ErrorCode, Str};
use std::io;
use std::time::{Duration, Instant};

const HEARTBEAT_VERSION: i16 = 1;
const DESCRIBE_VERSION: i16 = 0;
const DELETE_VERSION: i16 = 1;
const LEAVE: i32 = -1;
/// The default of the Java client.
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
/// A group needs two or three intervals of its heartbeats, which are at most 15 s by default.
const STABLE_WITHIN: Duration = Duration::from_secs(120);
/// The pause between heartbeats while groups are formed, which is not measured.
const FORMING_PAUSE: Duration = Duration::from_millis(100);
/// By default, brokers calculate a group's assignment at most once in this time.
const ASSIGNMENT_INTERVAL: Duration = Duration::from_secs(1);

struct Member {
    connection: Exchange,
    group: Str,
    id: Str,
    epoch: i32,
    owned: Vec<TopicPartitions>,
    /// The interval of heartbeats that the coordinator has asked for.
    interval: Duration,
    must_acknowledge: bool,
}

impl Member {
    fn send(&mut self, topic: &Str) -> io::Result<()> {
        let (group_id, member_id) = (self.group.clone(), self.id.clone());
        let mut request = Heartbeat { group_id, member_id, member_epoch: self.epoch, ..Default::default() };
        if self.epoch == 0 {
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            request.subscribed_topic_names = Some(vec![topic.clone()]);
        }
        if std::mem::take(&mut self.must_acknowledge) {
            request.topic_partitions = Some(self.owned.clone());
        }
        self.connection.send(&frame(&request, HEARTBEAT_VERSION))
    }

    fn receive(&mut self) -> io::Result<()> {
        let response = self.connection.receive::<Heartbeat, _>(HEARTBEAT_VERSION, Ok)?;
        check(response.error_code)?;
        self.epoch = response.member_epoch;
        self.interval = Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        if let Some(assignment) = response.assignment {
            self.owned = assignment.topic_partitions;
            self.must_acknowledge = true;
        }
        Ok(())
    }

    fn beat(&mut self, topic: &Str) -> io::Result<()> {
        loop {
            self.send(topic)?;
            self.receive()?;
            if !self.must_acknowledge {
                return Ok(());
            }
        }
    }
}

/// Groups of equal size that subscribe to one topic.
pub struct Members {
    groups: Vec<Vec<Member>>,
    topic: Str,
    partitions: usize,
}

impl Members {
    /// Forms new groups, and returns when they are stable.
    pub fn join(cluster: Cluster<'_>, topic: &str, partitions: u32, groups: u32, members: u32) -> io::Result<Self> {
        let groups = (0..groups).map(|_| connect(cluster, members)).collect::<io::Result<_>>()?;
        let mut all = Self { groups, topic: topic.into(), partitions: partitions as usize };
        let began = Instant::now();
        // A group's members agree with an outdated target assignment until the next one is calculated.
        while !all.are_stable() || !all.are_described_as_stable()? {
            check_time(began)?;
            std::thread::sleep(FORMING_PAUSE);
            all.beat_together()?;
        }
        all.beat_together()?;
        std::thread::sleep(ASSIGNMENT_INTERVAL);
        Ok(all)
    }

    /// One member of the first group leaves. Returns when the others have all partitions in a new epoch.
    pub fn rebalance_without_one(&mut self) -> io::Result<()> {
        let Some(mut leaver) = self.groups.first_mut().and_then(Vec::pop) else { return Ok(()) };
        let before = std::mem::replace(&mut leaver.epoch, LEAVE);
        leaver.beat(&self.topic)?;
        self.beat_in_turn(|all, _| all.groups[0].iter().all(|member| member.epoch > before) && all.are_stable())
    }

    /// Every member sends one heartbeat in one interval, together with the others of its group.
    pub fn idle_in_bursts(&mut self) -> io::Result<()> {
        let (began, count) = (Instant::now(), self.groups.len());
        for (nth, group) in (1..).zip(&mut self.groups) {
            beat_together(group, &self.topic)?;
            sleep_until(began + group[0].interval.mul_f64(f64::from(nth) / count as f64));
        }
        Ok(())
    }

    /// Every member sends one heartbeat in one interval, each at another time.
    pub fn idle(&mut self) -> io::Result<()> {
        let count: usize = self.groups.iter().map(Vec::len).sum();
        self.beat_in_turn(|_, sent| sent == count)
    }

    /// All members leave, and the groups are deleted.
    pub fn leave(mut self) -> io::Result<()> {
        self.groups.iter_mut().flatten().for_each(|member| member.epoch = LEAVE);
        self.beat_together()?;
        self.groups.iter_mut().filter_map(|group| group.first_mut()).try_for_each(|member| {
            let request = DeleteGroupsRequest { groups_names: vec![member.group.clone()] };
            member.connection.ask(DELETE_VERSION, &request, |response| {
                response.results.iter().try_for_each(|result| check(result.error_code))
            })
        })
    }

    /// Sends heartbeats, evenly spread over their interval, until `is_done` with the number of heartbeats so far.
    fn beat_in_turn(&mut self, is_done: impl Fn(&Self, usize) -> bool) -> io::Result<()> {
        let (groups, count) = (self.groups.len(), self.groups.iter().map(Vec::len).sum::<usize>());
        let (began, mut sent) = (Instant::now(), 0);
        while !is_done(self, sent) {
            check_time(began)?;
            let member = &mut self.groups[sent % groups][sent % count / groups];
            sent += 1;
            sleep_until(began + member.interval.mul_f64(sent as f64 / count as f64));
            member.beat(&self.topic)?;
        }
        Ok(())
    }

    fn beat_together(&mut self) -> io::Result<()> {
        self.groups.iter_mut().try_for_each(|group| beat_together(group, &self.topic))
    }

    /// Whether the members of each group have one epoch and all partitions.
    fn are_stable(&self) -> bool {
        self.groups.iter().all(|group| {
            let owned = group.iter().flat_map(|member| &member.owned).map(|topic| topic.partitions.len());
            group.iter().all(|member| member.epoch == group[0].epoch) && owned.sum::<usize>() == self.partitions
        })
    }

    fn are_described_as_stable(&mut self) -> io::Result<bool> {
        for member in self.groups.iter_mut().filter_map(|group| group.first_mut()) {
            if describe(&mut member.connection, &member.group)?.1 != "Stable" {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// All members of a group send a heartbeat at the same time.
fn beat_together(group: &mut [Member], topic: &Str) -> io::Result<()> {
    group.iter_mut().try_for_each(|member| member.send(topic))?;
    group.iter_mut().try_for_each(Member::receive)
}

fn sleep_until(due: Instant) {
    std::thread::sleep(due.saturating_duration_since(Instant::now()));
}

/// The error code and the state of a group.
fn describe(coordinator: &mut Exchange, group: &Str) -> io::Result<(i16, String)> {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![group.clone()], ..Default::default() };
    coordinator.ask(DESCRIBE_VERSION, &request, |response| {
        let group = response.groups.first().ok_or_else(|| invalid("the response describes no group"))?;
        Ok((group.error_code, group.group_state.to_string()))
    })
}

/// Connects the members of a new group to its coordinator.
fn connect(cluster: Cluster<'_>, members: u32) -> io::Result<Vec<Member>> {
    let group = Str::from(format!("bench-group-{}-{}", std::process::id(), number()));
    let address = coordinator::find(&mut cluster.connect()?, &group, coordinator::GROUP)?;
    let member = |number: u32| {
        let mut connection = Exchange::open(&address, cluster.tls)?;
        // The answer also shows that the broker has accepted the connection, so its queue of new ones cannot overflow.
        until_served(|| {
            let (code, _) = describe(&mut connection, &group)?;
            Ok(if ErrorCode(code) == ErrorCode::GROUP_ID_NOT_FOUND { 0 } else { code })
        })?;
        let (group, id) = (group.clone(), format!("member-{number}").into());
        Ok(Member {
            connection,
            group,
            id,
            epoch: 0,
            owned: Vec::new(),
            interval: Duration::ZERO,
            must_acknowledge: true,
        })
    };
    (0..members).map(member).collect()
}

fn check_time(began: Instant) -> io::Result<()> {
    if began.elapsed() > STABLE_WITHIN {
        return Err(invalid(format!("a group was not stable within {} s", STABLE_WITHIN.as_secs())));
    }
    Ok(())
}
