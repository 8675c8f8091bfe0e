//! Detects calls that do not return from the plug-in, although the contract gives them about a millisecond.
//!
//! Such a call keeps its thread and all locks of its caller, and other threads soon wait for those. The host cannot take a thread
//! back, so it only reports the call, and the program ends its process.
//!
//! Each thread writes the call that it is in to a number of its own. A thread that never calls a plug-in reads these numbers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

/// Time is counted in these steps, so a pause of the whole process does not count.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A thread's number has the function in its lowest byte, then the engine, and from this bit on a count of its calls.
const COUNT_SHIFT: u32 = 32;
const ENGINE_SHIFT: u32 = 8;

/// The watched functions. Those that the contract allows to block run without locks, and are not watched.
#[derive(Clone, Copy)]
pub(crate) enum Function {
    Append = 1,
    Sync,
    Read,
    Truncate,
    Find,
    Put,
    Get,
    Close,
    State,
    Segments,
    Usage,
    Release,
}

/// By the number of the function.
const NAMES: [&str; 13] = [
    "",
    "append",
    "sync",
    "read",
    "truncate or reset",
    "offset_for_timestamp",
    "meta_put",
    "meta_get",
    "log_close",
    "log_state",
    "segments, roll or set_segment_bytes",
    "engine_usage",
    "release or log_release",
];

impl Function {
    pub fn name(self) -> &'static str {
        NAMES[self as usize]
    }
}

/// An engine whose calls are watched.
#[derive(Clone, Copy)]
pub(crate) struct Watched(u16);

struct Limits {
    label: String,
    call: Duration,
    lifecycle: Duration,
}

static IS_WATCHING: OnceLock<()> = OnceLock::new();
/// The engine with the number 1 comes first.
static ENGINES: Mutex<Vec<Limits>> = Mutex::new(Vec::new());
static THREADS: Mutex<Vec<Weak<AtomicU64>>> = Mutex::new(Vec::new());

thread_local! {
    static CURRENT: Arc<AtomicU64> = {
        let current = Arc::default();
        let mut threads = THREADS.lock().unwrap_or_else(PoisonError::into_inner);
        threads.retain(|thread| thread.strong_count() > 0);
        threads.push(Arc::downgrade(&current));
        current
    };
}

impl Watched {
    /// For calls whose engine is not known. They have the longest limit of all engines.
    pub const ANY: Self = Self(0);

    pub fn new(label: &str, call: Duration, lifecycle: Duration) -> Self {
        if IS_WATCHING.get().is_none() {
            return Self::ANY;
        }
        let mut engines = ENGINES.lock().unwrap_or_else(PoisonError::into_inner);
        engines.push(Limits { label: label.to_owned(), call, lifecycle });
        u16::try_from(engines.len()).map_or(Self::ANY, Self)
    }

    /// Makes a call into the plug-in.
    #[inline(always)]
    pub fn call<R>(self, function: Function, call: impl FnOnce() -> R) -> R {
        let set = |low: u64| {
            let _thread_ends = CURRENT.try_with(|current| {
                let count = (current.load(Ordering::Relaxed) >> COUNT_SHIFT) + 1;
                current.store(count << COUNT_SHIFT | low, Ordering::Relaxed);
            });
        };
        set(u64::from(self.0) << ENGINE_SHIFT | function as u64);
        let result = call();
        set(0);
        result
    }
}

/// Calls `report` with a description when a call has been inside a plug-in for its engine's `call_timeout`, which is adjusted to
/// these limits. Only the first call has an effect, and only on engines that start later.
pub fn watch_calls(limits: RangeInclusive<Duration>, report: fn(&str)) {
    IS_WATCHING.get_or_init(|| {
        let watch = move || {
            let mut lasted = BTreeMap::<(*const AtomicU64, u64), Duration>::new();
            loop {
                std::thread::sleep(CHECK_INTERVAL);
                let threads = THREADS.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let calls = threads.iter().filter_map(|it| Some((it.as_ptr(), it.upgrade()?.load(Ordering::Relaxed))));
                let longer = |call| (call, lasted.get(&call).map_or(Duration::ZERO, |time| *time + CHECK_INTERVAL));
                lasted = calls.filter(|(_, number)| *number as u8 != 0).map(longer).collect();
                if let Some(what) = lasted.iter().find_map(|((_, number), time)| overdue(*number, *time, &limits)) {
                    return report(&what);
                }
            }
        };
        if let Err(error) = std::thread::Builder::new().name("plugin-watch".into()).spawn(watch) {
            tracing::error!(%error, "no thread watches over plug-ins: a call that never returns is not detected");
        }
    });
}

fn overdue(number: u64, lasted: Duration, limits: &RangeInclusive<Duration>) -> Option<String> {
    let engines = ENGINES.lock().unwrap_or_else(PoisonError::into_inner);
    let known = usize::from((number >> ENGINE_SHIFT) as u16).checked_sub(1).and_then(|index| engines.get(index));
    let engine = known.or_else(|| engines.iter().max_by_key(|engine| engine.call))?;
    let mut limit = engine.call.clamp(*limits.start(), *limits.end());
    if number as u8 == Function::Close as u8 {
        limit = limit.max(engine.lifecycle);
    }
    let name = NAMES.get(usize::from(number as u8)).filter(|_| lasted >= limit)?;
    let plugin = known.map_or("a storage plug-in".to_owned(), |engine| format!("the storage plug-in {}", engine.label));
    Some(format!("{plugin} has not returned from `{name}` within {limit:?}"))
}
