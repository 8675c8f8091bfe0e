//! Copies the records of mirrored topics. The rules are in [`chronik_core::mirror::copying`].
//!
//! - [`routes`]: finds the leaders in both clusters, and stops topics.
//! - [`lane`]: copies partitions of one leader at the source. [`asking`]: its requests there.
//!
//! The position of a copier is the end of the log here. So it can be killed at any time, and several can run at once.

mod asking;
mod lane;
mod routes;

pub use lane::{Lane, Progress, Round};
pub use routes::{Route, Router};

use super::source::{Sides, at_source};
use super::{settings, states};
use chronik_admin::failure::{self, Failure};
use chronik_admin::hints;
use chronik_client::fetcher::Fetcher;
use chronik_client::{ClientError, Isolation};
use chronik_core::ids::LogId;
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::switching::Leaders;
use chronik_core::partition::mirrored::State;
use chronik_core::throttle::Bucket;
use chronik_core::time::Monotonic;
use chronik_proto_kafka::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The size of a response. A lane holds one, and round trips matter little beside it.
const FETCH_BYTES: u64 = 4 << 20;
/// With a rate limit, a response has at most what the rate allows in this part of a second.
const FETCHES_PER_SECOND_MIN: u64 = 8;
/// The pause after a round that has done nothing.
pub const IDLE_PAUSE: Duration = Duration::from_millis(10);
/// How often [`catch_up`] looks for new leaders and states: while all topics have routes, and while one has none.
const LOOK_EVERY: [Duration; 2] = [Duration::from_millis(250), Duration::from_millis(50)];
/// How often it tries to copy a `cleanup.policy` that a topic waits for. An attempt may read the uncopied records.
const POLICY_EVERY: Duration = Duration::from_secs(1);

/// Why copying fails now. Unlike a [`Failure`], many partitions can have it.
#[derive(Clone, Debug)]
pub struct Trouble {
    pub text: String,
    /// The failure is transient: a retry may succeed.
    may_pass: bool,
    /// The source cannot read its records. A tiered one sends empty responses between such errors.
    is_of_storage: bool,
    /// The topic waits for the source's `cleanup.policy`.
    needs_policy: bool,
    /// The source's log has no leader epochs, so its end is unknown.
    pub lacks_epochs: bool,
}

impl Trouble {
    fn passing(text: String) -> Self {
        Self { text, may_pass: true, is_of_storage: false, needs_policy: false, lacks_epochs: false }
    }

    pub fn here(why: &ClientError) -> Self {
        Self { may_pass: why.is_transient(), ..Self::passing(hints::explained(why)) }
    }

    pub fn there(why: &ClientError) -> Self {
        Self { is_of_storage: why.code() == Some(ErrorCode::KAFKA_STORAGE_ERROR), ..Self::from(at_source(why)) }
    }
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Self {
        Self { may_pass: matches!(failure, Failure::Unavailable(_)), ..Self::passing(failure.text().to_owned()) }
    }
}

impl From<ClientError> for Trouble {
    fn from(why: ClientError) -> Self {
        Self::here(&why)
    }
}

impl From<Trouble> for Failure {
    fn from(Trouble { text, may_pass, .. }: Trouble) -> Self {
        if may_pass { Self::Unavailable(text) } else { Self::Failed(text) }
    }
}

/// The rate limit and the count of bytes, for all lanes of a command.
pub struct Meter {
    began: Instant,
    /// Each lane holds the lock for a subtraction in each round.
    bucket: Mutex<Bucket>,
    fetch_bytes: i32,
    bytes: AtomicU64,
}

impl Meter {
    /// `rate` is in bytes a second.
    pub fn new(rate: Option<u64>) -> Self {
        let mut bucket = Bucket::default();
        bucket.set_rate(Monotonic::default(), rate);
        let fetch_bytes = rate.map_or(FETCH_BYTES, |rate| (rate / FETCHES_PER_SECOND_MIN).clamp(1, FETCH_BYTES)) as i32;
        Self { began: Instant::now(), bucket: Mutex::new(bucket), fetch_bytes, bytes: AtomicU64::new(0) }
    }

    /// The size of all records that were fetched.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Runs a round of a lane, in which the source may wait this long for records. If the rate is used up, it only pauses for up to
    /// a second, and returns `None`.
    pub fn round(&self, lane: &mut Lane, sides: &mut Sides, wait: Duration) -> Option<Round> {
        let bucket = || self.bucket.lock().unwrap_or_else(PoisonError::into_inner);
        // The bytes are charged afterwards, so that a lane that waits for records holds none back.
        let (now, allowed) = (self.began.elapsed(), bucket().ask(Monotonic(self.began.elapsed()), 0));
        if let Err(Monotonic(retry_at)) = allowed {
            std::thread::sleep(retry_at.saturating_sub(now));
            return None;
        }
        let (isolation, bytes_max) = (Isolation::ReadUncommitted, self.fetch_bytes);
        let round = lane.round(sides, Fetcher { isolation, wait, bytes_max, partition_bytes_max: bytes_max });
        bucket().settle(0, round.bytes);
        self.bytes.fetch_add(round.bytes, Ordering::Relaxed);
        Some(round)
    }
}

/// A leader at the source, and the number of one of its lanes.
pub type LaneId = (i32, u32);

/// Divides the routes of each leader at the source among this many lanes. A partition keeps its number when others are added.
pub fn by_lane(routes: impl IntoIterator<Item = Route>, lanes_per_leader: u32) -> BTreeMap<LaneId, Vec<Route>> {
    let mut lanes: BTreeMap<LaneId, Vec<Route>> = BTreeMap::new();
    for route in routes {
        // The number itself would not do: one of two brokers leads only even partitions.
        let LogId { topic, partition } = route.target.id;
        let number = (u32::from(topic.0[0]) + partition.count_ones()) % lanes_per_leader;
        lanes.entry((route.source.leader, number)).or_default().push(route);
    }
    lanes
}

/// What an operator needs to know about a stopped topic.
pub fn why_stopped(topic: &Mirrored) -> String {
    let name = &topic.name;
    format!(
        "topic {name} has stopped: {}\n  Its records stay here, and may be the last copy. To keep them and accept writes \
         here, run `chronik mirror failover {name}`. Only if they are not needed, run `chronik topic delete {name}`: what \
         the source has then is copied again.",
        topic.mirror.reason
    )
}

/// Checks each partition against the source, and copies it up to the high watermark that the source names first. Returns `None` if
/// `until` passes before, or the error that a partition has then.
/// Fails if a topic stops or takes no copies, or if nothing works for the client's time-out.
pub fn catch_up(sides: &mut Sides, topics: &[Mirrored], until: Instant) -> Result<Option<Leaders>, Failure> {
    let mut state = CatchUp::default();
    let is_done = state.run(sides, topics, &Meter::new(None), |_, _| Instant::now() < until)?;
    let failing = state.progress().filter(|(_, it)| !it.is_done).find_map(|(_, it)| it.trouble.clone());
    if let Some((trouble, _)) = failing {
        return Err(trouble.into());
    }
    Ok(is_done.then(|| state.progress().map(|(id, progress)| (id, progress.epoch)).collect()))
}

/// The state of [`catch_up`].
#[derive(Default)]
pub struct CatchUp {
    router: Router,
    lanes: BTreeMap<LaneId, Lane>,
    /// A topic has no routes, for this reason.
    unrouted: Option<Trouble>,
    policies_copied_at: Option<Instant>,
    /// The lines of these copies. They are not repeated.
    said: BTreeSet<String>,
}

impl CatchUp {
    /// Like [`catch_up`], and returns whether it is done. It goes on while `goes_on` says so, which is asked after each round.
    pub fn run(
        &mut self,
        sides: &mut Sides,
        topics: &[Mirrored],
        meter: &Meter,
        mut goes_on: impl FnMut(&mut Sides, &Self) -> bool,
    ) -> Result<bool, Failure> {
        let (mut looked_at, mut advanced_at) = (None, Instant::now());
        loop {
            let look_every = LOOK_EVERY[usize::from(self.unrouted.is_some())];
            if looked_at.is_none_or(|at: Instant| at.elapsed() >= look_every) {
                self.look(sides, topics)?;
                looked_at = Some(Instant::now());
            }
            let mut has_advanced = false;
            for lane in self.lanes.values_mut().filter(|lane| lane.progress().any(|(_, it)| !it.is_done)) {
                has_advanced |= meter.round(lane, sides, Duration::ZERO).is_none_or(|round| round.has_advanced);
            }
            if self.unrouted.is_none() && self.progress().all(|(_, progress)| progress.is_done) {
                return Ok(true);
            }
            if has_advanced {
                advanced_at = Instant::now();
            }
            if let Some(trouble) = self.final_trouble(sides.source.timeout(), advanced_at) {
                // A stop or another state explains more than the error of an append.
                self.look(sides, topics)?;
                return Err(trouble.into());
            }
            if !goes_on(sides, self) {
                return Ok(false);
            }
            if !has_advanced {
                std::thread::sleep(IDLE_PAUSE);
            }
        }
    }

    pub fn progress(&self) -> impl Iterator<Item = (LogId, &Progress)> {
        self.lanes.values().flat_map(Lane::progress)
    }

    /// A failure that is not worth waiting for, or has lasted for the time-out.
    fn final_trouble(&self, timeout: Duration, advanced_at: Instant) -> Option<Trouble> {
        let open = self.progress().filter(|(_, progress)| !progress.is_done);
        let troubles = open.filter_map(|(_, progress)| progress.trouble.as_ref()).map(|(it, since)| (it, *since));
        let mut troubles = troubles.chain(self.unrouted.as_ref().map(|trouble| (trouble, advanced_at)));
        let found = troubles.find(|(trouble, since)| !trouble.may_pass || since.elapsed() >= timeout);
        found.map(|(trouble, _)| trouble.clone()).or_else(|| {
            let text = "copying does not advance: the source sends no records, or the logs here do not commit theirs";
            (advanced_at.elapsed() >= timeout * 2).then(|| Trouble::passing(text.into()))
        })
    }

    /// No copier may be running that would do it. After a failure the topics go on waiting, which is reported.
    fn copy_policies(&mut self, sides: &mut Sides, topics: &[&Mirrored]) {
        if topics.is_empty() || self.policies_copied_at.is_some_and(|at| at.elapsed() < POLICY_EVERY) {
            return;
        }
        let mut lines = Vec::new();
        _ = settings::follow(&mut sides.source, &mut sides.target, topics, false, &mut lines);
        lines.iter().filter(|line| self.said.insert((*line).clone())).for_each(|line| failure::note(line));
        self.policies_copied_at = Some(Instant::now());
    }

    /// Gives the lanes the present routes.
    fn look(&mut self, sides: &mut Sides, topics: &[Mirrored]) -> Result<(), Failure> {
        let topics = states::again(&mut sides.target, topics)?;
        if let Some(topic @ Mirrored { name, mirror, .. }) = topics.iter().find(|it| !it.mirror.state.accepts_copies())
        {
            return Err(Failure::failed(match mirror.state {
                State::Stopped => why_stopped(topic),
                state => format!("topic {name} takes no copies, since its state is {state} now"),
            }));
        }
        let found = match self.router.look(sides, &topics) {
            Ok(found) => found,
            Err(why) => {
                self.unrouted = Some(why.into());
                return Ok(());
            }
        };
        self.unrouted = found.iter().find_map(|routes| routes.as_ref().err()).cloned();
        let waiting = topics.iter().zip(&found).filter(|(_, routes)| routes.as_ref().is_err_and(|it| it.needs_policy));
        self.copy_policies(sides, &Vec::from_iter(waiting.map(|(topic, _)| topic)));
        let routes = by_lane(found.into_iter().flatten().flatten(), 1);
        self.lanes.retain(|id, _| routes.contains_key(id));
        for (id, routes) in routes {
            self.lanes.entry(id).or_default().assign(sides, &routes);
        }
        Ok(())
    }
}
