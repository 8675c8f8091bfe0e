//! Sends answers to the broker, together with the states of their logs.
//!
//! An engine completes calls in callbacks, which must not call the engine. So answers are collected. The thread that reads the
//! requests sends the answers of its own callbacks before it waits for more. Another thread sends the rest, and heartbeats.
//!
//! Invariant: the state of a log is read after its calls have completed, and is sent before their answers.

use crate::connection::Answer;
use crate::failure::Failure;
use crate::lock;
use crate::wire::{Message, Outgoing};
use chronik_base::wal::{SegmentInfo, Wal, WalEngine};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::thread::Thread;
use std::time::{Duration, Instant};

/// The interval of the signs of life.
const TICK: Duration = Duration::from_millis(500);
/// A log's segments, and the usage of all logs, are read for each answer if there are at most this many. Otherwise that takes
/// too long, and appends show in them at the next tick.
const FEW: usize = 64;

thread_local! {
    /// Whether this thread reads the requests.
    static READS_REQUESTS: Cell<bool> = const { Cell::new(false) };
}

/// An open log.
pub(super) struct Served {
    /// Its number in the messages.
    pub number: u64,
    pub log: Arc<dyn Wal>,
    /// Held during each change and while the state is read, so that it is known which changes a state includes.
    pub progress: Mutex<Progress>,
}

#[derive(Default)]
pub(super) struct Progress {
    /// The number of the last request that changed the log.
    pub changed_by: u64,
    /// Why the engine has refused an append. Later ones would leave a gap, so all changes fail.
    pub refused: Option<Failure>,
    /// The segments have changed, and not by an append.
    pub has_other_segments: bool,
    /// The segments that the broker knows.
    segments: Vec<SegmentInfo>,
}

#[derive(Default)]
struct Collected {
    answers: Vec<Message>,
    logs: BTreeMap<u64, Arc<Served>>,
    /// The thread must send them.
    is_due: bool,
}

struct Sender {
    socket: UnixStream,
    outgoing: Outgoing,
    /// The logs with answers since the last tick.
    recent: BTreeMap<u64, Arc<Served>>,
    /// The engine's number of logs in the last usage.
    logs: u64,
}

pub(super) struct Reports {
    collected: Mutex<Collected>,
    is_due: Condvar,
    /// Held from taking answers until they are written, so that states arrive in order.
    sender: Mutex<Sender>,
    engine: OnceLock<Arc<dyn WalEngine>>,
    /// The thread that reads the requests.
    reader: Thread,
}

impl Reports {
    /// Call it on the thread that reads the requests.
    pub fn start(socket: UnixStream) -> io::Result<&'static Self> {
        READS_REQUESTS.set(true);
        let sender = Mutex::new(Sender { socket, outgoing: Outgoing::default(), recent: BTreeMap::new(), logs: 0 });
        let (collected, is_due, engine) = Default::default();
        let reports = &*Box::leak(Box::new(Self { collected, is_due, sender, engine, reader: std::thread::current() }));
        std::thread::Builder::new().name("reports".into()).spawn(move || reports.run())?;
        Ok(reports)
    }

    pub fn set_engine(&self, engine: Arc<dyn WalEngine>) {
        self.engine.get_or_init(|| engine);
    }

    /// Only enqueues. Unparks the thread that reads the requests, which may wait for an engine that is busy.
    pub fn answer(&self, number: u64, log: Option<&Arc<Served>>, answer: Answer) {
        let mut collected = lock(&self.collected);
        collected.answers.push(Message { number, ..answer.unwrap_or_else(Failure::encode) });
        if let Some(log) = log {
            collected.logs.entry(log.number).or_insert_with(|| log.clone());
        }
        let must_wake = !READS_REQUESTS.get() && !std::mem::replace(&mut collected.is_due, true);
        drop(collected);
        if must_wake {
            self.is_due.notify_one();
        }
        self.reader.unpark();
    }

    fn run(&self) {
        let mut tick_at = Instant::now();
        loop {
            let left = tick_at.saturating_duration_since(Instant::now());
            let waited = self.is_due.wait_timeout_while(lock(&self.collected), left, |collected| !collected.is_due);
            drop(waited.unwrap_or_else(PoisonError::into_inner));
            let is_tick = Instant::now() >= tick_at;
            if is_tick {
                tick_at = Instant::now() + TICK;
            }
            self.send(is_tick);
        }
    }

    /// Sends the collected answers. Ends the process if the broker has left.
    pub fn send(&self, is_tick: bool) {
        let sender = &mut *lock(&self.sender);
        let Collected { answers, mut logs, .. } = std::mem::take(&mut *lock(&self.collected));
        if answers.is_empty() && !is_tick {
            return;
        }
        match is_tick {
            true => logs.append(&mut sender.recent),
            false => sender.recent.extend(logs.iter().map(|(number, log)| (*number, log.clone()))),
        }
        logs.values().for_each(|log| log.describe(is_tick, &mut sender.outgoing));
        if is_tick || sender.logs <= FEW as u64 {
            let usage = self.engine.get().map(|engine| engine.usage()).unwrap_or_default();
            sender.logs = usage.logs;
            sender.outgoing.push(Message::of_usage(usage));
        }
        answers.into_iter().for_each(|answer| sender.outgoing.push(answer));
        if sender.outgoing.write(&sender.socket).is_err() {
            crate::platform::exit_at_once();
        }
    }
}

impl Served {
    pub fn new(number: u64, log: Arc<dyn Wal>) -> Arc<Self> {
        Arc::new(Self { number, log, progress: Mutex::default() })
    }

    fn describe(&self, is_tick: bool, to: &mut Outgoing) {
        let mut progress = lock(&self.progress);
        to.push(Message { number: progress.changed_by, log: self.number, ..Message::of_state(self.log.state()) });
        let is_due = std::mem::take(&mut progress.has_other_segments) || is_tick || progress.segments.len() <= FEW;
        let Some(segments) = self.log.segmented().filter(|_| is_due).map(|log| log.segments()) else { return };
        if segments != progress.segments {
            let unchanged = segments.iter().zip(&progress.segments).take_while(|(now, known)| now == known).count();
            to.push(Message { log: self.number, ..Message::of_segments(unchanged, &segments[unchanged..]) });
            progress.segments = segments;
        }
    }
}
