//! The functions of the plug-in's table. Each converts its arguments to those of the Rust traits and catches panics.

mod append;
mod replace;

pub(crate) use append::append;
pub(crate) use replace::{replace_append, replace_begin, replace_commit, replace_release};

use crate::busy::Appends;
use crate::closing::Calls;
use crate::fill::{self, Fill};
use crate::signals::blocked;
use crate::table::host;
use crate::{Author, abi};
use abi::{
    ck_engine_info, ck_log_args, ck_log_id, ck_log_info, ck_meta, ck_read_args, ck_result, ck_segment, ck_slice,
    ck_start_args, ck_state, ck_usage,
};
use bytes::Bytes;
use chronik_base::ids::{LogId, Offset, TopicId};
use chronik_base::pending::{Done, Inbox, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::{Capabilities, OpenMode, OpenOptions, ReadRange, Survives, Wal, WalEngine, WalError};
use std::any::Any;
use std::ffi::c_void;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::pin::pin;
use std::slice;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};
use std::thread::{self, Thread};

/// The host's engine handle points to this.
struct Engine {
    engine: Box<dyn WalEngine>,
    appends: Arc<Appends>,
}

/// The host's log handle points to this.
struct Log {
    wal: Arc<dyn Wal>,
    inbox: Arc<LogCalls>,
    appends: Arc<Appends>,
    /// The argument of `ready`.
    context: u64,
}

/// Completes the host's call with the number `context`.
fn complete(context: u64, outcome: impl Fill) {
    let mut result = ck_result::empty();
    result.status = outcome.fill(&mut result);
    if let Some(host) = host() {
        // SAFETY: the host passed this context, and it is completed only here.
        unsafe { (host.complete)(context, &raw const result) };
    }
}

fn warn(text: &str) {
    if let Some(host) = host() {
        // SAFETY: the text is valid during the call.
        unsafe { (host.log)(abi::LOG_WARN, text.as_ptr(), text.len() as u64) };
    }
}

/// The calls on a log, except appends and the close.
#[derive(Default)]
struct LogCalls(Calls);

impl<T: Send> Inbox<Result<T, WalError>> for LogCalls
where
    Result<T, WalError>: Fill,
{
    fn deliver(&self, context: u64, outcome: Result<T, WalError>) {
        complete(context, outcome);
        self.0.end(closed);
    }
}

/// The completion of a log's close, which is reported after all other calls.
struct CloseCompletion(Arc<LogCalls>);

impl Inbox<Result<(), WalError>> for CloseCompletion {
    fn deliver(&self, context: u64, outcome: Result<(), WalError>) {
        let CloseCompletion(calls) = self;
        calls.0.close(context, outcome);
        calls.0.end(closed);
    }
}

/// Called when every call of a log has ended, including the close.
fn closed((context, outcome): (u64, Result<(), WalError>)) {
    complete(context, outcome);
}

fn panic_text(payload: &(dyn Any + Send)) -> &str {
    payload
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| payload.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("")
}

/// Runs `work`. A panic becomes the status `PANIC`.
fn guard(result: *mut ck_result, work: impl FnOnce(&mut ck_result) -> i32) -> i32 {
    let mut unused;
    let result = if result.is_null() {
        unused = ck_result::empty();
        &mut unused
    } else {
        // SAFETY: in this major version the host's result has at least this size. It is initialised, and valid and not
        // shared until the call returns.
        unsafe { &mut *result }
    };
    catch_unwind(AssertUnwindSafe(|| work(result))).unwrap_or_else(|panic| {
        // Discard fields that were filled in before the panic.
        *result = ck_result::empty();
        fill::text(result, panic_text(&*panic));
        abi::PANIC
    })
}

/// Blocks until the future is ready. The host makes lifecycle calls on a separate thread.
fn wait<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Arc::new(Unpark(thread::current())).into();
    let mut context = Context::from_waker(&waker);
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(outcome) => return outcome,
            Poll::Pending => thread::park(),
        }
    }
}

/// # Safety
/// The slice's bytes are valid for `'a`.
unsafe fn bytes<'a>(of: &ck_slice) -> &'a [u8] {
    if of.len == 0 || of.at.is_null() {
        return &[];
    }
    // SAFETY: not null; the rest is guaranteed by the caller.
    unsafe { slice::from_raw_parts(of.at, of.len as usize) }
}

/// # Safety
/// `engine` was returned by [`engine_start`] and is not closed.
unsafe fn engine<'a>(engine: *mut c_void) -> &'a dyn WalEngine {
    // SAFETY: guaranteed by the caller.
    unsafe { &*(*engine.cast::<Engine>()).engine }
}

/// # Safety
/// `log` was returned by [`log_open`] and is not released.
unsafe fn log<'a>(log: *mut c_void) -> &'a Log {
    // SAFETY: guaranteed by the caller.
    unsafe { &*log.cast::<Log>() }
}

fn log_id(of: &ck_log_id) -> LogId {
    LogId { topic: TopicId(of.topic), partition: of.partition }
}

pub(crate) unsafe extern "C" fn engine_start<A: Author>(
    args: *const ck_start_args,
    info: *mut ck_engine_info,
    result: *mut ck_result,
) -> i32 {
    guard(result, |result| {
        // SAFETY: the host's arguments and their texts are valid during the call.
        let (directory, options) = unsafe { (bytes(&(*args).directory), bytes(&(*args).options)) };
        let (Ok(directory), Ok(options)) = (std::str::from_utf8(directory), std::str::from_utf8(options)) else {
            fill::text(result, "the directory or the options are not in UTF-8");
            return abi::INVALID;
        };
        let engine = match blocked(|| A::start(Path::new(directory), options)) {
            Ok(engine) => engine,
            Err(why) => {
                fill::text(result, &why);
                return abi::INVALID;
            }
        };
        let Capabilities { survives, segments, run_bytes_max } = engine.capabilities();
        if segments != A::SEGMENTS {
            fill::text(result, "the engine's capabilities and its author's SEGMENTS contradict each other");
            return abi::INVALID;
        }
        if A::REPLACES_SEGMENTS && !(segments && engine.replaces_segments()) {
            fill::text(result, "the author's REPLACES_SEGMENTS is true, but the engine does not replace segments");
            return abi::INVALID;
        }
        if !A::REPLACES_SEGMENTS && engine.replaces_segments() {
            warn(
                "the engine can replace segments: set its author's REPLACES_SEGMENTS, so that compacted topics can use it",
            );
        }
        let survives = match survives {
            Survives::Nothing => abi::SURVIVES_NOTHING,
            Survives::Process => abi::SURVIVES_PROCESS,
            Survives::PowerLoss => abi::SURVIVES_POWER_LOSS,
        };
        let engine = Engine { engine: Box::new(engine), appends: Arc::default() };
        let engine = Box::into_raw(Box::new(engine)).cast();
        let started = ck_engine_info {
            struct_size: size_of::<ck_engine_info>() as u32,
            survives,
            engine,
            run_bytes_max: run_bytes_max as u64,
        };
        // SAFETY: the host provides a struct of at least this size.
        unsafe { info.write(started) };
        abi::OK
    })
}

pub(crate) unsafe extern "C" fn engine_close(handle: *mut c_void, result: *mut ck_result) -> i32 {
    guard(result, |result| {
        // SAFETY: made by `engine_start`; the host does not use it again.
        let engine = unsafe { Box::from_raw(handle.cast::<Engine>()) };
        match blocked(|| wait(engine.engine.close())) {
            Ok(()) => abi::OK,
            Err(error) => error.fill(result),
        }
    })
}

pub(crate) unsafe extern "C" fn engine_list(handle: *mut c_void, result: *mut ck_result) -> i32 {
    guard(result, |result| {
        // SAFETY: the host passes an engine that it has not closed.
        match blocked(|| wait(unsafe { engine(handle) }.list())) {
            Ok(mut logs) => {
                logs.sort_unstable();
                logs.fill(result)
            }
            Err(error) => error.fill(result),
        }
    })
}

pub(crate) unsafe extern "C" fn engine_usage(handle: *mut c_void, into: *mut ck_usage) {
    let _panicked = catch_unwind(|| {
        // SAFETY: the host passes an engine that it has not closed.
        let usage = unsafe { engine(handle) }.usage();
        let device = usage.device_total_bytes.zip(usage.device_free_bytes);
        let filled = ck_usage {
            struct_size: size_of::<ck_usage>() as u32,
            has_device: u32::from(device.is_some()),
            logs: usage.logs,
            bytes: usage.bytes,
            memory_bytes: usage.memory_bytes,
            device_total_bytes: device.map_or(0, |(total, _)| total),
            device_free_bytes: device.map_or(0, |(_, free)| free),
        };
        // SAFETY: the host provides a struct of at least this size.
        unsafe { into.write(filled) };
    });
}

pub(crate) unsafe extern "C" fn log_open(
    handle: *mut c_void,
    args: *const ck_log_args,
    info: *mut ck_log_info,
    result: *mut ck_result,
) -> i32 {
    guard(result, |result| {
        // SAFETY: the host passes an engine that it has not closed, and valid arguments.
        let (Engine { engine, appends }, args) = unsafe { (&*handle.cast::<Engine>(), &*args) };
        let mode = match args.mode {
            abi::OPEN_EXISTING => OpenMode::Existing,
            abi::OPEN_CREATE_NEW => OpenMode::CreateNew,
            abi::OPEN_CREATE_IF_MISSING => OpenMode::CreateIfMissing,
            _ => return abi::INVALID,
        };
        let options = OpenOptions { mode, segment_bytes: args.segment_bytes };
        let wal = match blocked(|| wait(engine.open(log_id(&args.id), options))) {
            Ok(wal) => wal,
            Err(error) => return error.fill(result),
        };
        let log = Log { wal, inbox: Arc::default(), appends: appends.clone(), context: args.log_context };
        let log = Box::into_raw(Box::new(log)).cast();
        let opened = ck_log_info {
            struct_size: size_of::<ck_log_info>() as u32,
            appends_in_flight_max: 0,
            append_bytes_in_flight_max: 0,
            log,
        };
        // SAFETY: the host provides a struct of at least this size.
        unsafe { info.write(opened) };
        abi::OK
    })
}

pub(crate) unsafe extern "C" fn log_delete(handle: *mut c_void, id: *const ck_log_id, result: *mut ck_result) -> i32 {
    guard(result, |result| {
        // SAFETY: the host passes an engine that it has not closed, and a valid argument.
        let (engine, id) = unsafe { (engine(handle), log_id(&*id)) };
        match blocked(|| wait(engine.delete(id))) {
            Ok(()) => abi::OK,
            Err(error) => error.fill(result),
        }
    })
}

pub(crate) unsafe extern "C" fn log_set_aside(
    handle: *mut c_void,
    id: *const ck_log_id,
    result: *mut ck_result,
) -> i32 {
    guard(result, |result| {
        // SAFETY: the host passes an engine that it has not closed, and a valid argument.
        let (engine, id) = unsafe { (engine(handle), log_id(&*id)) };
        match blocked(|| wait(engine.set_aside(id))) {
            Ok(()) => abi::OK,
            Err(error) => error.fill(result),
        }
    })
}

pub(crate) unsafe extern "C" fn log_state(handle: *mut c_void, into: *mut ck_state) {
    // SAFETY: the host passes a log that it has not released.
    let state = catch_unwind(|| fill::state(unsafe { log(handle) }.wal.state()));
    // An impossible state makes the host take the log out of service.
    let nonsense = || ck_state { start: -1, end: -1, ..fill::state(chronik_base::wal::LogState::default()) };
    // SAFETY: the host provides a struct of at least this size.
    unsafe { into.write(state.unwrap_or_else(|_| nonsense())) };
}

pub(crate) unsafe extern "C" fn write_queued(handle: *mut c_void) {
    // After a panic the affected appends never complete, and the host takes the log out of service.
    // SAFETY: the host passes a log that it has not released.
    let _panicked = catch_unwind(|| unsafe { log(handle) }.wal.write_queued());
}

/// Makes a call that completes now or later.
fn started<T>(
    handle: *mut c_void,
    context: u64,
    result: *mut ck_result,
    start: impl FnOnce(&dyn Wal, Done<Result<T, WalError>>) -> Started<Result<T, WalError>>,
) -> i32
where
    T: Send,
    Result<T, WalError>: Fill,
{
    guard(result, |result| {
        // SAFETY: every caller passes a log from the host that is not released.
        let log = unsafe { log(handle) };
        let begun = log.inbox.0.begin(closed);
        match start(&*log.wal, Done::new(log.inbox.clone(), context)) {
            Started::Now(outcome) => outcome.fill(result),
            Started::Later => {
                begun.completes_later();
                abi::PENDING
            }
        }
    })
}

pub(crate) unsafe extern "C" fn sync(log: *mut c_void, upto: i64, context: u64, result: *mut ck_result) -> i32 {
    started(log, context, result, |wal, done| wal.sync(Offset(upto), done))
}

pub(crate) unsafe extern "C" fn read(
    log: *mut c_void,
    args: *const ck_read_args,
    context: u64,
    result: *mut ck_result,
) -> i32 {
    // SAFETY: the host passes valid arguments.
    let args = unsafe { &*args };
    let range = ReadRange {
        from: Offset(args.from),
        upto: Offset(args.upto),
        max_bytes: usize::try_from(args.max_bytes).unwrap_or(usize::MAX),
        min_one: args.min_one != 0,
    };
    started(log, context, result, |wal, done| wal.read(range, done))
}

pub(crate) unsafe extern "C" fn truncate_suffix(
    log: *mut c_void,
    from: i64,
    context: u64,
    result: *mut ck_result,
) -> i32 {
    started(log, context, result, |wal, done| wal.truncate_suffix(Offset(from), done))
}

pub(crate) unsafe extern "C" fn truncate_prefix(
    log: *mut c_void,
    upto: i64,
    context: u64,
    result: *mut ck_result,
) -> i32 {
    started(log, context, result, |wal, done| wal.truncate_prefix(Offset(upto), done))
}

pub(crate) unsafe extern "C" fn reset(log: *mut c_void, start: i64, context: u64, result: *mut ck_result) -> i32 {
    started(log, context, result, |wal, done| wal.reset(Offset(start), done))
}

pub(crate) unsafe extern "C" fn offset_for_timestamp(
    log: *mut c_void,
    time: i64,
    context: u64,
    result: *mut ck_result,
) -> i32 {
    started(log, context, result, |wal, done| wal.offset_for_timestamp(Timestamp(time), done))
}

pub(crate) unsafe extern "C" fn meta_put(
    log: *mut c_void,
    entries: *const ck_meta,
    entries_len: u64,
    context: u64,
    result: *mut ck_result,
) -> i32 {
    // SAFETY: the host's array is valid. An empty one may have any address, so it is not read.
    let entries = if entries_len == 0 { &[] } else { unsafe { slice::from_raw_parts(entries, entries_len as usize) } };
    let entries = entries.iter().map(|entry| {
        // SAFETY: the host's keys and values are valid during the call.
        let key = String::from_utf8_lossy(unsafe { bytes(&entry.key) }).into_owned();
        // SAFETY: as above.
        let value = (entry.value.len != abi::NO_VALUE).then(|| Bytes::copy_from_slice(unsafe { bytes(&entry.value) }));
        (key, value)
    });
    let entries = entries.collect();
    started(log, context, result, |wal, done| wal.meta_put(entries, done))
}

pub(crate) unsafe extern "C" fn meta_get(
    log: *mut c_void,
    key: *const ck_slice,
    context: u64,
    result: *mut ck_result,
) -> i32 {
    // SAFETY: the host's key is valid until the call completes.
    let key = String::from_utf8_lossy(unsafe { bytes(&*key) });
    started(log, context, result, |wal, done| wal.meta_get(&key, done))
}

pub(crate) unsafe extern "C" fn segments(handle: *mut c_void, into: *mut ck_segment, room: u64) -> u64 {
    let filled = catch_unwind(|| {
        // SAFETY: the host passes a log that it has not released.
        let segments = unsafe { log(handle) }.wal.segmented().map(|log| log.segments()).unwrap_or_default();
        for (at, segment) in segments.iter().enumerate().take(room as usize) {
            // SAFETY: the host's array has room for `room` segments.
            unsafe { into.add(at).write(fill::segment(segment)) };
        }
        segments.len() as u64
    });
    filled.unwrap_or(0)
}

pub(crate) unsafe extern "C" fn roll(handle: *mut c_void) {
    // SAFETY: the host passes a log that it has not released.
    let _panicked = catch_unwind(|| unsafe { log(handle) }.wal.segmented().map(|log| log.roll()));
}

pub(crate) unsafe extern "C" fn set_segment_bytes(handle: *mut c_void, segment_bytes: u64) {
    // SAFETY: the host passes a log that it has not released.
    let _panicked =
        catch_unwind(|| unsafe { log(handle) }.wal.segmented().map(|log| log.set_segment_bytes(segment_bytes)));
}

pub(crate) unsafe extern "C" fn log_close(handle: *mut c_void, context: u64, result: *mut ck_result) -> i32 {
    guard(result, |_| {
        // SAFETY: the host passes a log that it has not released.
        let log = unsafe { log(handle) };
        let answer = Arc::new(CloseCompletion(log.inbox.clone()));
        let begun = log.inbox.0.begin(closed);
        let started = log.wal.close(Done::new(answer.clone(), context));
        begun.completes_later();
        if let Started::Now(outcome) = started {
            answer.deliver(context, outcome);
        }
        abi::PENDING
    })
}

pub(crate) unsafe extern "C" fn log_release(handle: *mut c_void) {
    let _panicked = catch_unwind(|| {
        // SAFETY: made by `log_open`; the host does not use it again.
        drop(unsafe { Box::from_raw(handle.cast::<Log>()) });
    });
}
