//! Compares this node's clock and storage with those of the other nodes ([`chronik_core::outlier`]). That needs no controller.

use super::{Node, Parts};
use chronik_core::ids::NodeId;
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_core::metadata::features::{RELEASE, RELEASE_0_6};
use chronik_core::metadata::raft::Input;
use chronik_core::outlier::clock::{Clocks, Reading, Trouble, roughly};
use chronik_core::outlier::slow_disk::{self, Outlier};
use chronik_core::outlier::storage::Waits;
use chronik_core::outlier::{Episode, HealthSample, SAMPLE_AGE_MAX};
use chronik_core::raft_transport::Message;
use chronik_core::time::{Monotonic, Now, PauseDetector};
use chronik_proto_cluster::frames::ASK_VITALS;
use chronik_replicas::metadata::outage::Unwritable;
use chronik_replicas::partitions::table::waits::Wait;
use chronik_runtime::lock;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How often reports are requested, and how often the disk is tested at most.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// If all clocks are set one after the other, the first seems wrong until the next reports.
const CLOCK_PATIENCE: Duration = Duration::from_secs(2);
/// A node whose metadata log hangs for this time lets itself be fenced. Changes of rights and stopping nodes would wait for it.
const FENCED_AFTER: Duration = Duration::from_secs(10);
/// The time between two attempts to hand over the controller's role, and the time that one gets.
const HAND_OVER_EVERY: Duration = Duration::from_secs(5);
const HAND_OVER_WITHIN: Duration = Duration::from_secs(1);
/// The health samples are compared ten times a second. Of a longer gap than this, the rest counts as a pause of this
/// process.
const LOOK_GAP_MAX: Duration = Duration::from_millis(500);

/// The tests of the disk with the metadata log.
#[derive(Clone, Copy, Default)]
struct Tests {
    running_since: Option<Monotonic>,
    /// The end of the last one that has succeeded, and the time of each of its syncs.
    last: Option<(Monotonic, Duration)>,
    next_at: Monotonic,
}

pub(super) struct OutlierDetector {
    clocks: Clocks,
    wrong_clock: Episode,
    /// The number of the first request after the last step of the own clock.
    first_valid_request: u64,
    pauses: PauseDetector,
    waits: Waits,
    slow_storage: Episode,
    /// What the longest recent wait was for.
    slowest: String,
    slow_disk: Episode,
    slow_disk_threshold: Duration,
    tests: Arc<Mutex<Tests>>,
    ask_at: Monotonic,
    handed_over_at: Option<Monotonic>,
}

impl OutlierDetector {
    pub fn new(parts: &Parts) -> Self {
        parts.serving.set_clocks(parts.own.node(), Reading::UNKNOWN);
        Self {
            clocks: Clocks::new(parts.own.node(), parts.jump_hold),
            wrong_clock: Episode::new(CLOCK_PATIENCE),
            first_valid_request: 0,
            pauses: PauseDetector::default(),
            waits: Waits::default(),
            slow_storage: Episode::new(Duration::ZERO),
            slowest: String::new(),
            slow_disk: Episode::new(Duration::ZERO),
            slow_disk_threshold: parts.slow_disk_threshold,
            tests: Arc::default(),
            ask_at: Monotonic::default(),
            handed_over_at: None,
        }
    }
}

impl Node {
    pub(super) fn detect_outlier(&mut self) {
        let (now, voters) = (self.now(), self.member_nodes(true));
        self.peers.excuse_pause(self.outlier.pauses.missed(now, LOOK_GAP_MAX), now);
        self.compare_clocks(now, &voters);
        self.compare_storage();
        self.compare_disk_times();
        if self.outlier.ask_at <= now || self.serving.clocks() == Reading::UNKNOWN {
            self.outlier.ask_at = now + ASK_EVERY;
            let tests = self.outlier.waits.needs_reports() && !self.outlier.slow_storage.is_on();
            let own_wait = lock(&self.controller_client.disk_times).slowest().map(|(_, it)| it.wait);
            let asks_all = tests || own_wait >= Some(self.outlier.slow_disk_threshold);
            for node in self.member_nodes(!asks_all).into_iter().filter(|node| self.is_connected_to(*node)) {
                let (number, body) = (now.0.as_millis() as u64, vec![ASK_VITALS, tests.into()].into());
                self.transport.send(node, Message::Ask { number, body });
            }
        }
    }

    pub(super) fn member_nodes(&self, only_voters: bool) -> Vec<NodeId> {
        let membership = self.raft.membership();
        let members = membership.members.iter().filter(|it| !only_voters || membership.configuration.is_voter(it.id()));
        Vec::from_iter(members.map(|member| member.node()).collect::<BTreeSet<_>>())
    }

    fn is_connected_to(&self, node: NodeId) -> bool {
        node != self.raft.own().node() && self.transport.is_up(node)
    }

    /// `asks_at`: the time of the requests that may follow.
    fn compare_clocks(&mut self, asks_at: Monotonic, voters: &[NodeId]) {
        self.outlier.clocks.excuse_sleep(self.serving.slept());
        let (now, own) = (self.serving.own_now(), self.raft.own().node());
        if self.outlier.clocks.notice_step(now) {
            self.outlier.ask_at = asks_at;
            self.outlier.first_valid_request = asks_at.0.as_millis() as u64;
        }
        let outlier = &mut self.outlier;
        let reading = outlier.clocks.compare(now, voters);
        self.serving.set_clocks(own, reading);
        let fault = reading.trouble.and_then(|trouble| {
            let Trouble::Wrong { by, is_ahead } = trouble else { return None };
            let direction = if is_ahead { "ahead of" } else { "behind" };
            Some(format!("its clock is {} {direction} those of most voters", roughly(by)))
        });
        let is_wrong = fault.is_some();
        self.controller_client.own_demotion_reasons.observe(
            DemotionReason::Clock,
            &mut outlier.wrong_clock,
            now.monotonic,
            fault,
        );
        self.serving.set_clock_known_wrong(is_wrong && outlier.wrong_clock.is_on());
    }

    fn compare_storage(&mut self) {
        let (now, client, is_on) = (self.now(), &self.controller_client, self.outlier.slow_storage.is_on());
        if is_on {
            // Without partitions to lead, nothing else may show whether the disk has recovered.
            self.test_disk();
        }
        // A test has two syncs.
        let testing_since =
            lock(&self.outlier.tests).running_since.filter(|_| is_on).map(|it| Monotonic((it.0 + now.0) / 2));
        let own = [self.writes_metadata_since(), testing_since].into_iter().flatten().map(|it| Wait::of_disk(it..now));
        // Writes also wait for space, and while they are retried.
        let is_explained = client.own_demotion_reasons.has(|it| it == DemotionReason::NoSpace)
            || self.persister.disk.unwritable().is_some();
        let wait = own.chain(lock(&client.storage_wait).clone()).max_by_key(Wait::length).filter(|_| !is_explained);
        let mut peers = self.member_nodes(false);
        peers.retain(|node| self.is_connected_to(*node));
        let OutlierDetector { waits, slow_storage, slowest, .. } = &mut self.outlier;
        waits.look(now, wait.as_ref().map(|wait| wait.during.clone()));
        if let Some(wait) = wait.filter(|wait| wait.length() >= waits.longest()) {
            *slowest = wait.storage;
        }
        let fault = (waits.is_slow() && (is_on || waits.is_slower_than(&peers))).then(|| {
            let seconds = waits.longest().as_secs_f32();
            format!("its {slowest} hangs or is slow, unlike those of other nodes: a write has waited for {seconds:.1} s or more")
        });
        // This demotion reason also moves the controller's role.
        let error = lock(&client.data_directory_error).clone();
        let fault = error.map(|why| format!("its data directory cannot be written: {why}")).or(fault);
        client.own_demotion_reasons.observe(DemotionReason::SlowStorage, slow_storage, now, fault);
    }

    fn compare_disk_times(&mut self) {
        let (now, client) = (self.now(), &self.controller_client);
        let describe = |Outlier { call, wait, wait_of_peers }: Outlier<'_>| {
            let (own, peers) = (wait.as_millis(), wait_of_peers.as_secs_f32() * 1_000.0);
            format!("{call} takes {own} ms, and most other nodes take at most {peers:.1} ms")
        };
        let (threshold, is_out) = (self.outlier.slow_disk_threshold, self.outlier.slow_disk.is_on());
        let fault = lock(&client.disk_times).outlier(threshold, is_out).map(describe).filter(|_| {
            !self.outlier.slow_storage.is_on()
                && self.reports_disks()
                && slow_disk::may_be_out(
                    self.raft.own().node(),
                    self.member_nodes(false).len(),
                    &client.demotion_reasons(),
                )
        });
        client.own_demotion_reasons.observe(DemotionReason::SlowDisk, &mut self.outlier.slow_disk, now, fault);
    }

    /// Nodes of the previous release know neither these reports nor their demotion reason.
    fn reports_disks(&self) -> bool {
        self.image.feature_level(RELEASE) >= RELEASE_0_6
    }

    fn test_disk(&self) {
        let (began, mut state) = (self.now(), lock(&self.outlier.tests));
        if state.running_since.is_some() || began < state.next_at {
            return;
        }
        (state.running_since, state.next_at) = (Some(began), began + ASK_EVERY);
        let (disk, tests, runtime) = (self.persister.disk.clone(), self.outlier.tests.clone(), self.runtime.clone());
        self.runtime.spawn(async move {
            let ended = disk.test().await.ok().map(|()| runtime.monotonic());
            let mut tests = lock(&tests);
            (tests.running_since, tests.last) = (None, ended.map(|at| (at, at.0.saturating_sub(began.0) / 2)));
        });
    }

    pub(super) fn handle_health_sample_request(&self, from: NodeId, number: u64, body: &[u8]) {
        let (now, tests) = (self.serving.own_now(), *lock(&self.outlier.tests));
        let running = tests.running_since.map(|since| now.monotonic.0.saturating_sub(since.0) / 2).unwrap_or_default();
        let tested = tests.last.filter(|(at, _)| now.monotonic <= *at + SAMPLE_AGE_MAX);
        let storage_wait = tested.map(|(_, sync)| sync.max(running).max(self.outlier.waits.longest()));
        let disks = lock(&self.controller_client.disk_times).report().filter(|_| self.reports_disks());
        self.answer(from, number, ASK_VITALS, &HealthSample { wall: now.wall, storage_wait, disks }.to_bytes());
        if body.first() == Some(&1) {
            self.test_disk();
        }
    }

    /// `number` is the time of the request. A late answer would make the sender's clock seem behind.
    pub(super) fn handle_health_sample_answer(&mut self, from: NodeId, number: u64, body: &[u8]) {
        let (now, asked) = (self.now(), Monotonic(Duration::from_millis(number)));
        let is_fresh = self.outlier.first_valid_request <= number && asked <= now && now <= asked + SAMPLE_AGE_MAX;
        let Some(HealthSample { wall, storage_wait, disks }) = HealthSample::from_bytes(body).filter(|_| is_fresh)
        else {
            return;
        };
        self.outlier.clocks.reported(from, Now { monotonic: self.serving.monotonic(), wall });
        storage_wait.into_iter().for_each(|wait| self.outlier.waits.reported(now, from, wait));
        disks.into_iter().for_each(|report| lock(&self.controller_client.disk_times).reported(now, from, report));
    }

    /// The controller must know the cause first, since a failing node sends no heartbeats.
    pub(super) fn hanging_metadata(&self) -> Option<Unwritable> {
        let hangs = self.writes_metadata_since()? + FENCED_AFTER <= self.now() && self.outlier.slow_storage.is_on();
        let client = &self.controller_client;
        let is_known = || client.demotion_reasons().has(self.raft.own().node(), DemotionReason::impairs);
        (hangs && is_known()).then_some(Unwritable::Failing)
    }

    fn writes_metadata_since(&self) -> Option<Monotonic> {
        lock(&self.controller_client.confirmation).writes_metadata_since()
    }

    /// Lets a voter without such a demotion reason become the controller. Returns whether an attempt is in progress.
    pub(super) fn hand_over_if_demoted(&mut self) -> bool {
        let (now, client) = (self.now(), &self.controller_client);
        if !self.raft.role().is_leader || !client.own_demotion_reasons.has(DemotionReason::concerns_controller) {
            return false;
        }
        if let Some(at) = self.outlier.handed_over_at.filter(|at| now < *at + HAND_OVER_EVERY) {
            return now < at + HAND_OVER_WITHIN;
        }
        let demotion_reasons = client.demotion_reasons();
        let is_fit =
            |node| self.is_connected_to(node) && !demotion_reasons.has(node, DemotionReason::concerns_controller);
        let Some(to) = self.raft.successor_among(&is_fit) else { return false };
        tracing::warn!(node = to.0, "transferring leadership to node {to}, because this node has a demotion reason");
        self.outlier.handed_over_at = Some(now);
        self.raft.handle(now, Input::TransferLeader { to });
        true
    }
}
