//! Calls the plug-in's table as a host does, with scripted engines.

use crate::table::{Table, enter};
use crate::{Author, abi};
use abi::{ck_append_args, ck_engine_info, ck_host, ck_log_args, ck_log_info, ck_result, ck_slice};
use async_trait::async_trait;
use bytes::Bytes;
use chronik_base::ids::{LogId, Offset};
use chronik_base::pending::{Done, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::*;
use std::collections::VecDeque;
use std::ffi::c_void;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A callback to the host.
#[derive(Debug, PartialEq, Eq)]
enum Callback {
    Completed(u64, i32),
    Ready(u64),
}

static CALLBACKS: Mutex<Vec<Callback>> = Mutex::new(Vec::new());
/// Pending appends of the engine. All logs share its limit of one.
static APPENDS: Mutex<VecDeque<Done<Result<Appended, WalError>>>> = Mutex::new(VecDeque::new());
static READS: Mutex<VecDeque<Done<Result<Chunk, WalError>>>> = Mutex::new(VecDeque::new());
/// The statics above belong to the whole process, so the tests run one at a time.
static SERIAL: Mutex<()> = Mutex::new(());

fn take_callbacks() -> Vec<Callback> {
    std::mem::take(&mut CALLBACKS.lock().expect("the mutex is not poisoned"))
}

unsafe extern "C" fn complete(context: u64, result: *const ck_result) {
    // SAFETY: the plug-in's result is valid during the call.
    let status = unsafe { (*result).status };
    CALLBACKS.lock().expect("the mutex is not poisoned").push(Callback::Completed(context, status));
}

unsafe extern "C" fn ready(log: u64) {
    CALLBACKS.lock().expect("the mutex is not poisoned").push(Callback::Ready(log));
}

unsafe extern "C" fn log(_: u32, _: *const u8, _: u64) {}

unsafe extern "C" fn keep(_: u64) -> u64 {
    0
}

unsafe extern "C" fn release(_: u64) {}

static HOST: ck_host = ck_host {
    magic: abi::MAGIC,
    struct_size: size_of::<ck_host>() as u32,
    abi_major: abi::ABI_MAJOR,
    abi_minor: abi::ABI_MINOR,
    capabilities: abi::CAPS_KNOWN,
    complete,
    ready,
    log,
    keep,
    release,
};

/// An engine that accepts one pending append over all of its logs.
struct OneAppend;
struct OneAppendLog;

impl Author for OneAppend {
    const NAME: &'static str = "one-append";
    const VERSION: &'static str = "1";
    const SEGMENTS: bool = false;
    type Engine = OneAppend;

    fn start(_: &Path, _: &str) -> Result<OneAppend, String> {
        Ok(OneAppend)
    }
}

#[async_trait]
impl WalEngine for OneAppend {
    fn capabilities(&self) -> Capabilities {
        Capabilities { survives: Survives::Nothing, segments: false, run_bytes_max: 1 << 20 }
    }
    async fn open(&self, _: LogId, _: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        Ok(Arc::new(OneAppendLog))
    }
    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        Ok(Vec::new())
    }
    async fn delete(&self, _: LogId) -> Result<(), EngineError> {
        Ok(())
    }
    fn usage(&self) -> Usage {
        Usage::default()
    }
    async fn close(&self) -> Result<(), EngineError> {
        Ok(())
    }
}

impl Wal for OneAppendLog {
    fn state(&self) -> LogState {
        LogState::default()
    }
    fn append(
        &self,
        run: Run,
        done: Done<Result<Appended, WalError>>,
    ) -> Result<Started<Result<Appended, WalError>>, Box<Rejected>> {
        let mut waiting = APPENDS.lock().unwrap_or_else(PoisonError::into_inner);
        if run.base == Offset(666) {
            drop(waiting);
            panic!("no run begins at {}", run.base);
        }
        if !waiting.is_empty() {
            return Err(Box::new(Rejected { why: Refused::Busy, run }));
        }
        waiting.push_back(done);
        Ok(Started::Later)
    }
    fn sync(&self, _: Offset, _: Done<Result<Offset, WalError>>) -> Started<Result<Offset, WalError>> {
        panic!("index out of bounds")
    }
    fn read(&self, _: ReadRange, done: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>> {
        READS.lock().expect("the mutex is not poisoned").push_back(done);
        Started::Later
    }
    fn truncate_suffix(&self, _: Offset, _: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        Started::Now(Ok(()))
    }
    fn truncate_prefix(&self, _: Offset, _: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        Started::Now(Ok(()))
    }
    fn reset(&self, _: Offset, _: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        Started::Now(Ok(()))
    }
    fn offset_for_timestamp(
        &self,
        _: Timestamp,
        _: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        Started::Now(Ok(None))
    }
    fn meta_put(
        &self,
        _: Vec<(String, Option<Bytes>)>,
        _: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        Started::Now(Ok(()))
    }
    fn meta_get(&self, _: &str, _: Done<Result<Option<Bytes>, WalError>>) -> Started<Result<Option<Bytes>, WalError>> {
        Started::Now(Ok(None))
    }
    fn close(&self, _: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        Started::Now(Ok(()))
    }
}

/// A host with one engine of this plug-in.
struct TestHost {
    table: &'static abi::ck_plugin,
    engine: *mut c_void,
    _serial: MutexGuard<'static, ()>,
}

impl TestHost {
    fn start() -> Self {
        static TABLE: Table = Table::of::<OneAppend>();
        let serial = SERIAL.lock().unwrap_or_else(PoisonError::into_inner);
        take_callbacks();
        // SAFETY: the entry returns a static of this module.
        let table = unsafe { &*enter(&raw const HOST, &TABLE) };
        let directory = "/";
        let args = abi::ck_start_args {
            struct_size: size_of::<abi::ck_start_args>() as u32,
            reserved: 0,
            directory: ck_slice { at: directory.as_ptr(), len: 1 },
            options: ck_slice { at: "{}".as_ptr(), len: 2 },
        };
        let mut info = ck_engine_info {
            struct_size: size_of::<ck_engine_info>() as u32,
            survives: 0,
            engine: std::ptr::null_mut(),
            run_bytes_max: 0,
        };
        let start = table.engine_start.expect("the function is present");
        // SAFETY: the same call as the host makes.
        let status = unsafe { start(&raw const args, &raw mut info, &mut ck_result::empty()) };
        assert_eq!(status, abi::OK);
        Self { table, engine: info.engine, _serial: serial }
    }

    fn open(&self, log_context: u64) -> *mut c_void {
        let args = ck_log_args {
            struct_size: size_of::<ck_log_args>() as u32,
            mode: abi::OPEN_CREATE_IF_MISSING,
            id: abi::ck_log_id { topic: [1; 16], partition: 0, reserved: 0 },
            segment_bytes: 1 << 20,
            log_context,
        };
        let mut info = ck_log_info {
            struct_size: size_of::<ck_log_info>() as u32,
            appends_in_flight_max: 0,
            append_bytes_in_flight_max: 0,
            log: std::ptr::null_mut(),
        };
        let open = self.table.log_open.expect("the function is present");
        // SAFETY: the same call as the host makes.
        let status = unsafe { open(self.engine, &raw const args, &raw mut info, &mut ck_result::empty()) };
        assert_eq!(status, abi::OK);
        info.log
    }

    fn append(&self, log: *mut c_void, base: i64, context: u64) -> (i32, ck_result) {
        let args = ck_append_args {
            struct_size: size_of::<ck_append_args>() as u32,
            epoch: 0,
            base,
            next_offset: base + 1,
            max_timestamp: 0,
            slices: std::ptr::null(),
            slices_len: 0,
            bytes: 0,
            kept: 0,
        };
        let mut result = ck_result::empty();
        let append = self.table.append.expect("the function is present");
        // SAFETY: the same call as the host makes.
        (unsafe { append(log, &raw const args, context, &raw mut result) }, result)
    }
}

impl TestHost {
    fn read(&self, log: *mut c_void, context: u64) -> i32 {
        let args = abi::ck_read_args {
            struct_size: size_of::<abi::ck_read_args>() as u32,
            min_one: 1,
            from: 0,
            upto: 1,
            max_bytes: 1,
        };
        let read = self.table.read.expect("the function is present");
        // SAFETY: the same call as the host makes.
        unsafe { read(log, &raw const args, context, &mut ck_result::empty()) }
    }

    fn close(&self, log: *mut c_void, context: u64) -> i32 {
        let close = self.table.log_close.expect("the function is present");
        // SAFETY: the same call as the host makes.
        unsafe { close(log, context, &mut ck_result::empty()) }
    }
}

fn complete_one() {
    let done = APPENDS.lock().unwrap_or_else(PoisonError::into_inner).pop_front().expect("a call is pending");
    done.complete(Ok(Appended { written_end: Offset(1) }));
}

fn text_of(result: &ck_result) -> &str {
    // SAFETY: the SDK has written `text_len` bytes.
    std::str::from_utf8(unsafe { result.text[..result.text_len as usize].assume_init_ref() }).expect("text")
}

#[test]
fn each_busy_is_followed_by_one_ready_after_an_append_to_any_log_completes() {
    let host = TestHost::start();
    let (one, other) = (host.open(71), host.open(72));
    assert_eq!(host.append(one, 0, 1).0, abi::PENDING);
    assert_eq!(host.append(one, 1, 2).0, abi::BUSY);
    assert_eq!(host.append(other, 0, 3).0, abi::BUSY);
    assert_eq!(host.append(other, 0, 4).0, abi::BUSY);
    assert_eq!(take_callbacks(), [], "no `ready` while the append is pending");
    complete_one();
    assert_eq!(
        take_callbacks(),
        [Callback::Completed(1, abi::OK), Callback::Ready(71), Callback::Ready(72), Callback::Ready(72)]
    );
    assert_eq!(host.append(other, 0, 5).0, abi::PENDING);
    complete_one();
    assert_eq!(take_callbacks(), [Callback::Completed(5, abi::OK)], "no append was refused since then");
}

#[test]
fn a_panic_is_reported_and_does_not_block_other_appends() {
    let host = TestHost::start();
    let log = host.open(73);
    assert_eq!(host.append(log, 0, 1).0, abi::PENDING);
    let (status, result) = host.append(log, 666, 2);
    assert_eq!((status, text_of(&result)), (abi::PANIC, "no run begins at 666"));
    let mut result = ck_result::empty();
    let sync = host.table.sync.expect("the function is present");
    // SAFETY: the same call as the host makes.
    let status = unsafe { sync(log, 1, 3, &raw mut result) };
    assert_eq!((status, text_of(&result)), (abi::PANIC, "index out of bounds"));
    assert_eq!(host.append(log, 1, 4).0, abi::BUSY);
    complete_one();
    assert_eq!(take_callbacks(), [Callback::Completed(1, abi::OK), Callback::Ready(73)]);
}

#[test]
fn a_close_completes_after_all_earlier_calls() {
    let host = TestHost::start();
    let log = host.open(74);
    assert_eq!((host.read(log, 1), host.read(log, 2)), (abi::PENDING, abi::PENDING));
    assert_eq!(host.close(log, 3), abi::PENDING);
    let answer_one = || {
        let done = READS.lock().expect("the mutex is not poisoned").pop_front().expect("a call is pending");
        done.complete(Err(WalError::Closed));
    };
    answer_one();
    assert_eq!(
        take_callbacks(),
        [Callback::Completed(1, abi::CLOSED)],
        "the engine has closed the log, but a read is pending"
    );
    answer_one();
    assert_eq!(take_callbacks(), [Callback::Completed(2, abi::CLOSED), Callback::Completed(3, abi::OK)]);
    let log = host.open(75);
    assert_eq!(host.close(log, 4), abi::PENDING);
    assert_eq!(take_callbacks(), [Callback::Completed(4, abi::OK)], "no call is pending");
}
