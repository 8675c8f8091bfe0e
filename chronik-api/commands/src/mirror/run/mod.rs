//! `chronik mirror run`: follows topics of the source.
//!
//! Each thread has its own connections, so that a slow broker or a slow task holds up no other:
//!
//! - two for each leader at the source copy its records ([`Lane`]),
//! - one finds the leaders and reports the progress ([`watcher`]),
//! - one copies everything else ([`extras`]).
//!
//! No thread has anything to finish, so the command ends without waiting for them.

mod watcher;

use super::copier::{CatchUp, IDLE_PAUSE, Lane, LaneId, Meter, Progress, Route, by_lane, why_stopped};
use super::extras::{self, Extras, ExtrasArgs};
use super::source::{Link, Sides, SourceArgs};
use crate::ClientArgs;
use crate::signals::stop_when_asked;
use chronik_admin::failure::{self, Failure};
use chronik_admin::values;
use chronik_core::ids::LogId;
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::partition::mirrored::State;
use clap::Args;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use watcher::Watcher;

/// A lane waits for each cluster in turn, and a second one fills these pauses.
const LANES_PER_LEADER: u32 = 2;
/// How often the leaders are looked up and the ends are reported.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// How long the source waits for new records.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// A round with fewer bytes takes at least [`IDLE_PAUSE`]. Otherwise each record of a trickle would cost two requests.
const FULL_ROUND_BYTES: u64 = 256 << 10;
/// How often a lane tells its progress, and how often threads without work look for some.
const TICK: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub struct RunArgs {
    /// Read at most this many bytes of records a second from the source, like 50MB
    #[arg(long, value_name = "BYTES", value_parser = values::size)]
    rate: Option<u64>,
    /// Copy what the source has now, and exit
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    extras: ExtrasArgs,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) fn run(args: &RunArgs) -> Result<(), Failure> {
    let mut target = args.client.connect()?;
    let mut topics = target.describe_mirrors()?;
    topics.retain(|topic| args.extras.choice.has(&topic.name) && !topic.mirror.state.is_final());
    let mut sides = Sides::connect(&args.source, &args.client, target, &topics)?;
    let mut extras = Extras::new(&args.extras, &args.client, &sides.link, args.once)?;
    extras.start(&mut sides)?;
    let (from, to) = (sides.source.bootstrapped_at(), sides.target.bootstrapped_at());
    failure::note(&format!("copying from cluster {} at {from} to the cluster at {to}", sides.link.source_id));
    let watcher = Watcher::new(args.extras.choice.clone(), args.client.json && !args.once);
    match args.once {
        true => copy_once(args, &mut sides, extras, watcher),
        false => follow(args, sides, extras, watcher),
    }
}

fn copy_once(args: &RunArgs, sides: &mut Sides, mut extras: Extras, mut watcher: Watcher) -> Result<(), Failure> {
    let (meter, mut catch_up, mut watched_at) = (Meter::new(args.rate), CatchUp::default(), Instant::now());
    let progress = |catch_up: &CatchUp| catch_up.progress().map(|(id, it)| (id, it.clone())).collect();
    let following = |sides: &mut Sides, watcher: &Watcher| -> Result<Vec<Mirrored>, Failure> {
        Ok(watcher.topics(sides)?.into_iter().filter(|topic| topic.mirror.state.accepts_copies()).collect())
    };
    let mut topics = following(sides, &watcher)?;
    while let Err(why) = catch_up.run(sides, &topics, &meter, |sides, catch_up| {
        if watched_at.elapsed() >= WATCH_EVERY {
            let seen = watcher.look(sides);
            watcher.report(sides, seen, &progress(catch_up), &BTreeMap::new(), meter.bytes());
            watched_at = Instant::now();
        }
        true
    }) {
        // A topic that has stopped does not keep the others from being copied.
        let Some(left) = following(sides, &watcher).ok().filter(|left| left.len() < topics.len()) else {
            extras.failure().into_iter().for_each(failure::note);
            return Err(why);
        };
        topics = left;
    }
    extras.pass(sides).iter().for_each(|line| failure::note(line));
    let topics = watcher.topics(sides)?;
    let seen = watcher.look(sides);
    let summary = watcher.store(sides, &seen?, &progress(&catch_up), &groups_of(&extras, &topics), meter.bytes())?;
    args.client.say(summary.to_json(), &summary.to_string())?;
    let choice = &args.extras.choice;
    if topics.is_empty()
        && !choice.is_empty()
        && extras.failure().is_none()
        && !sides.target.describe_mirrors()?.iter().any(|topic| choice.has(&topic.name))
    {
        return Err(Failure::failed(format!(
            "no topic was copied for {}: `chronik mirror check` lists the topics of the source",
            choice.topics.join(" ")
        )));
    }
    let stopped = topics.iter().filter(|topic| topic.mirror.state == State::Stopped).map(why_stopped);
    Failure::all(stopped.chain(summary.incomplete.into_values()).chain(extras.failure().map(str::to_owned)).collect())
}

/// The groups that have members in both clusters, by topic.
fn groups_of(extras: &Extras, topics: &[Mirrored]) -> BTreeMap<String, Vec<String>> {
    topics.iter().map(|topic| (topic.name.clone(), extras.groups_on_both_sides(&topic.name))).collect()
}

/// What the threads tell each other.
#[derive(Default)]
struct Board {
    topics: Arc<Vec<Mirrored>>,
    /// The partitions to copy.
    routes: Arc<BTreeMap<LaneId, Vec<Route>>>,
    progress: BTreeMap<LogId, Progress>,
    groups_on_both_sides: BTreeMap<String, Vec<String>>,
}

struct Shared {
    link: Link,
    meter: Meter,
    /// Nobody waits for a broker while holding the lock.
    board: Mutex<Board>,
}

impl Shared {
    fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until both clusters answer. The watcher says why they do not.
    fn connect(&self) -> Sides {
        loop {
            match self.link.connect() {
                Ok(sides) => return sides,
                Err(_) => thread::sleep(WATCH_EVERY),
            }
        }
    }
}

fn spawn(shared: &Arc<Shared>, work: impl FnOnce(&Shared) + Send + 'static) -> Result<JoinHandle<()>, Failure> {
    let shared = shared.clone();
    let spawned = thread::Builder::new().spawn(move || work(&shared));
    spawned.map_err(|why| Failure::failed(format!("cannot start a thread: {why}")))
}

fn follow(args: &RunArgs, sides: Sides, extras: Extras, watcher: Watcher) -> Result<(), Failure> {
    let is_asked_to_stop = stop_when_asked()?;
    let shared = Arc::new(Shared { link: sides.link.clone(), meter: Meter::new(args.rate), board: Mutex::default() });
    let others = [spawn(&shared, |it| watch(it, sides, watcher))?, spawn(&shared, |it| copy_extras(it, extras))?];
    let mut lanes = BTreeMap::new();
    while !is_asked_to_stop.load(Ordering::Relaxed) {
        let routes = shared.board().routes.clone();
        for id in Vec::from_iter(routes.keys().copied().filter(|id| !lanes.contains_key(id))) {
            lanes.insert(id, spawn(&shared, move |it| copy_records(it, id))?);
        }
        if others.iter().chain(lanes.values()).any(JoinHandle::is_finished) {
            return Err(Failure::failed("a thread of the copier has failed. Start the command again"));
        }
        thread::sleep(TICK);
    }
    Ok(())
}

fn watch(shared: &Shared, mut sides: Sides, mut watcher: Watcher) {
    loop {
        let (began, seen) = (Instant::now(), watcher.look(&mut sides));
        let mut board = shared.board();
        // Without news the lanes go on, since their brokers may still answer.
        if let Ok(seen) = &seen {
            let copied = seen.iter().filter(|(topic, _)| topic.mirror.state.accepts_copies());
            let routes: Vec<Route> = copied.flat_map(|(_, routes)| routes.iter().flatten().cloned()).collect();
            board.progress = routes.iter().filter_map(|it| board.progress.remove_entry(&it.target.id)).collect();
            board.topics = Arc::new(seen.iter().map(|(topic, _)| topic.clone()).collect());
            let routes = by_lane(routes, LANES_PER_LEADER);
            if *board.routes != routes {
                board.routes = Arc::new(routes);
            }
        }
        let (progress, groups) = (board.progress.clone(), board.groups_on_both_sides.clone());
        drop(board);
        watcher.report(&mut sides, seen, &progress, &groups, shared.meter.bytes());
        // A look at large clusters is work for their brokers.
        thread::sleep(WATCH_EVERY.saturating_sub(began.elapsed()).max(WATCH_EVERY / 2));
    }
}

fn copy_extras(shared: &Shared, mut extras: Extras) {
    let mut sides = shared.connect();
    loop {
        extras.pass(&mut sides).iter().for_each(|line| failure::note(line));
        let topics = shared.board().topics.clone();
        shared.board().groups_on_both_sides = groups_of(&extras, &topics);
        thread::sleep(extras::INTERVAL);
    }
}

fn copy_records(shared: &Shared, id: LaneId) {
    let (mut sides, mut lane) = (shared.connect(), Lane::default());
    let (mut assigned, mut told_at) = (Arc::default(), Instant::now());
    loop {
        let routes = shared.board().routes.clone();
        if !Arc::ptr_eq(&routes, &assigned) {
            lane.assign(&mut sides, routes.get(&id).map_or(&[][..], Vec::as_slice));
            assigned = routes;
        }
        if told_at.elapsed() >= TICK {
            shared.board().progress.extend(lane.progress().map(|(id, progress)| (id, progress.clone())));
            told_at = Instant::now();
        }
        let began = Instant::now();
        if !assigned.contains_key(&id) {
            thread::sleep(TICK);
        } else if shared.meter.round(&mut lane, &mut sides, FETCH_WAIT).is_some_and(|it| it.bytes < FULL_ROUND_BYTES) {
            thread::sleep(IDLE_PAUSE.saturating_sub(began.elapsed()));
        }
    }
}
