//! The open logs of a plug-in's engine, and the calls that open, list and delete logs. These calls may block and run
//! one at a time.

use super::EngineContext;
use crate::buffer;
use crate::lifecycle;
use crate::log::{Closing, Log, Opened, PluginLog};
use crate::minor::WithNewFields;
use crate::numbers;
use crate::validate;
use chronik_base::ids::{LogId, Offset, TopicId};
use chronik_base::pending::Pending;
use chronik_base::wal::{Cause, EngineError, OpenMode, OpenOptions, Wal, WalError};
use chronik_plugin_abi as abi;
use chronik_plugin_abi::{ck_log_args, ck_log_id, ck_log_info, ck_result, ck_slice};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::c_void;
use std::mem::size_of;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

/// The plug-in's handle of the engine.
#[derive(Clone, Copy)]
pub(super) struct Handle(pub(super) *mut c_void);
// SAFETY: only the plug-in dereferences the handle, and the contract allows its use from any thread.
unsafe impl Send for Handle {}
// SAFETY: as above.
unsafe impl Sync for Handle {}

pub(super) struct Shared {
    pub(super) engine_context: Arc<EngineContext>,
    /// `None` once closed. Read-locked while `engine_usage` runs, which is short.
    pub(super) handle: RwLock<Option<Handle>>,
    /// LogRef during a lifecycle call, so that they run one at a time.
    pub(super) lifecycle_lock: Mutex<()>,
    logs: Mutex<BTreeMap<LogId, Arc<PluginLog>>>,
}

pub(super) fn slice(bytes: &[u8]) -> ck_slice {
    ck_slice { at: bytes.as_ptr(), len: bytes.len() as u64 }
}

fn error(log: LogId, doing: &str, status: i32, result: &ck_result) -> EngineError {
    let text = validate::text(result);
    match status {
        abi::NOT_FOUND => EngineError::NotFound(log),
        abi::ALREADY_EXISTS => EngineError::AlreadyExists(log),
        abi::CORRUPT => EngineError::Corrupt { log, offset: Offset(result.offset), what: text },
        abi::FULL => EngineError::Full,
        abi::CLOSED => EngineError::Closed,
        _ => EngineError::Io { doing: doing.to_owned(), source: Cause::new(format!("{text} (status {status})")) },
    }
}

impl Shared {
    pub(super) fn new(engine_context: Arc<EngineContext>, engine: Handle) -> Self {
        Self {
            engine_context,
            handle: RwLock::new(Some(engine)),
            lifecycle_lock: Mutex::default(),
            logs: Mutex::default(),
        }
    }

    fn logs(&self) -> MutexGuard<'_, BTreeMap<LogId, Arc<PluginLog>>> {
        // Single inserts and removals leave the map valid, so a poisoned lock is usable.
        self.logs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn engine(&self) -> Result<Handle, EngineError> {
        self.handle.read().unwrap_or_else(PoisonError::into_inner).ok_or(EngineError::Closed)
    }

    /// Returns the log if it is open. Waits for a close in progress; fails if the plug-in did not close the log in
    /// time.
    fn open_log(&self, id: LogId) -> Result<Option<Arc<PluginLog>>, EngineError> {
        let Some(log) = self.logs().get(&id).cloned() else { return Ok(None) };
        if !log.is_closing() {
            return Ok(Some(log));
        }
        self.remove_when_closed(id, &log, "opening a log").map(|()| None)
    }

    /// Waits for a close in progress.
    fn remove_when_closed(&self, id: LogId, log: &PluginLog, doing: &str) -> Result<(), EngineError> {
        if log.wait_closed() == Closing::TimedOut {
            let why = "the plug-in never closed the log, and may still use it";
            return Err(EngineError::Io { doing: doing.to_owned(), source: Cause::new(why) });
        }
        self.logs().remove(&id);
        Ok(())
    }

    /// Releases closed logs so that the plug-in can free them. Otherwise a broker that opens and closes many different
    /// logs would keep all of their handles. Only closed logs are visited, because a broker opens many logs when it
    /// starts.
    fn release_closed(&self) {
        let closed = std::mem::take(&mut *self.engine_context.closed.lock().unwrap_or_else(PoisonError::into_inner));
        let closed: Vec<_> = {
            let mut logs = self.logs();
            let take = |id| match logs.entry(id) {
                Entry::Occupied(log) if log.get().closed() => Some(log.remove()),
                // Already released. Another log with this id may have been opened since.
                _ => None,
            };
            closed.into_iter().filter_map(take).collect()
        };
        // Outside the lock, because this may drop the last reference and call into the plug-in.
        drop(closed);
    }

    pub(super) fn open(self: &Arc<Self>, id: LogId, options: OpenOptions) -> Result<Arc<PluginLog>, EngineError> {
        let engine = self.engine()?;
        if let Some(log) = self.open_log(id)? {
            return if options.mode == OpenMode::CreateNew { Err(EngineError::AlreadyExists(id)) } else { Ok(log) };
        }
        self.release_closed();
        let context = numbers::new_log();
        let minor = self.engine_context.minor;
        let args = WithNewFields::new(ck_log_args {
            struct_size: minor.size::<ck_log_args>(),
            mode: match options.mode {
                OpenMode::Existing => abi::OPEN_EXISTING,
                OpenMode::CreateNew => abi::OPEN_CREATE_NEW,
                OpenMode::CreateIfMissing => abi::OPEN_CREATE_IF_MISSING,
            },
            id: ck_log_id { topic: id.topic.0, partition: id.partition, reserved: 0 },
            segment_bytes: options.segment_bytes,
            log_context: context,
        });
        let mut info = WithNewFields::new(ck_log_info {
            struct_size: minor.size::<ck_log_info>(),
            appends_in_flight_max: 0,
            append_bytes_in_flight_max: 0,
            log: std::ptr::null_mut(),
        });
        let mut result = ck_result::empty();
        // SAFETY: lifecycle calls run one at a time, so the engine is not closed; the arguments outlive the call.
        let status = unsafe {
            (self.engine_context.functions.log_open)(
                engine.0,
                &raw const args.known,
                &raw mut info.known,
                &raw mut result,
            )
        };
        let info = info.known;
        if status != abi::OK || info.log.is_null() {
            numbers::unregister_log(context);
            return Err(error(id, "opening a log", if status == abi::OK { abi::INVALID } else { status }, &result));
        }
        let log = Arc::new(PluginLog::new(Log::new(Opened {
            engine_context: self.engine_context.clone(),
            id,
            handle: info.log,
            context,
            appends_max: info.appends_in_flight_max,
            append_bytes_max: info.append_bytes_in_flight_max,
        })));
        self.logs().insert(id, log.clone());
        Ok(log)
    }

    /// Closes the log if it is open, and waits. The log itself applies the deadline.
    fn close_if_open(&self, id: LogId, doing: &str) -> Result<(), EngineError> {
        let Some(log) = self.open_log(id)? else { return Ok(()) };
        match lifecycle::wait(Pending::start(|done| log.close(done))) {
            Ok(()) | Err(WalError::Closed) => {}
            Err(error) => {
                let cause = std::error::Error::source(&error).map_or_else(String::new, |cause| format!(": {cause}"));
                log.log_breach(&format!("could not close a log: {error}{cause}"));
            }
        }
        self.remove_when_closed(id, &log, doing)
    }

    pub(super) fn delete(&self, id: LogId) -> Result<(), EngineError> {
        let (engine, doing) = (self.engine()?, "deleting a log");
        self.close_if_open(id, doing)?;
        let name = ck_log_id { topic: id.topic.0, partition: id.partition, reserved: 0 };
        let mut result = ck_result::empty();
        // SAFETY: the engine is not closed, and the log is not open; the arguments outlive the call.
        let status = unsafe { (self.engine_context.functions.log_delete)(engine.0, &raw const name, &raw mut result) };
        if status == abi::OK { Ok(()) } else { Err(error(id, doing, status, &result)) }
    }

    pub(super) fn set_aside(&self, id: LogId) -> Result<(), EngineError> {
        let (engine, doing) = (self.engine()?, "setting a log aside");
        let plugin = &self.engine_context.label;
        let Some(log_set_aside) = self.engine_context.functions.log_set_aside else {
            tracing::warn!(log = %id, plugin, "the storage plug-in cannot set logs aside (it lacks CK_CAP_SET_ASIDE)");
            return Err(EngineError::CannotSetAside);
        };
        self.close_if_open(id, doing)?;
        let name = ck_log_id { topic: id.topic.0, partition: id.partition, reserved: 0 };
        let mut result = ck_result::empty();
        // SAFETY: the engine is not closed, and the log is not open; the arguments outlive the call.
        let status = unsafe { log_set_aside(engine.0, &raw const name, &raw mut result) };
        if status != abi::OK {
            return Err(error(id, doing, status, &result));
        }
        let location = if result.text_len == 0 { "it does not say where".to_owned() } else { validate::text(&result) };
        tracing::warn!(log = %id, plugin, location, "the storage plug-in has set a log aside");
        Ok(())
    }

    pub(super) fn list(&self) -> Result<Vec<LogId>, EngineError> {
        let engine = self.engine()?;
        let doing = "listing logs";
        let mut result = ck_result::empty();
        // SAFETY: the engine is not closed; the result outlives the call.
        let status = unsafe { (self.engine_context.functions.engine_list)(engine.0, &raw mut result) };
        if status != abi::OK {
            return Err(error(LogId::default(), doing, status, &result));
        }
        let nonsense = |why: String| EngineError::Io { doing: doing.to_owned(), source: Cause::new(why) };
        // SAFETY: the buffer comes from a result of the plug-in.
        let bytes =
            unsafe { buffer::payload(&result.buf, &self.engine_context.retained_bytes) }.map_err(nonsense)?.to_bytes();
        if bytes.len() % size_of::<ck_log_id>() != 0 {
            return Err(nonsense(format!("a list of logs in {} bytes", bytes.len())));
        }
        let mut logs: Vec<_> = bytes
            .as_chunks::<{ size_of::<ck_log_id>() }>()
            .0
            .iter()
            .map(|id| {
                let mut topic = [0; 16];
                topic.copy_from_slice(&id[..16]);
                LogId { topic: TopicId(topic), partition: i32::from_ne_bytes([id[16], id[17], id[18], id[19]]) }
            })
            .collect();
        logs.sort_unstable();
        Ok(logs)
    }

    pub(super) fn close(&self) -> Result<(), EngineError> {
        let Some(engine) = self.handle.write().unwrap_or_else(PoisonError::into_inner).take() else { return Ok(()) };
        let open = std::mem::take(&mut *self.logs());
        let closing: Vec<_> = open.values().map(|log| (log, Pending::start(|done| log.close(done)))).collect();
        let mut failure = None;
        for (log, close) in closing {
            match lifecycle::wait(close) {
                Ok(()) | Err(WalError::Closed) => {}
                Err(error) => failure = Some(Cause::new(error)),
            }
            if log.wait_closed() == Closing::TimedOut {
                // The plug-in may still use the engine for this log, so the engine is not closed.
                let source = Cause::new("the plug-in never closed a log; its engine is left as it is");
                return Err(EngineError::Io { doing: "closing the engine".into(), source });
            }
        }
        let mut result = ck_result::empty();
        // SAFETY: the handle was removed, so no other call can use it, and all logs are closed.
        let status = unsafe { (self.engine_context.functions.engine_close)(engine.0, &raw mut result) };
        match (status, failure) {
            (abi::OK, None) => Ok(()),
            (abi::OK, Some(source)) => Err(EngineError::Io { doing: "closing a log".into(), source }),
            (status, _) => Err(error(LogId::default(), "closing the engine", status, &result)),
        }
    }
}
