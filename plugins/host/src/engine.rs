//! A plug-in's engine as a [`WalEngine`]. Calls that may block run on separate threads.
//!
//! [`start`] starts the engine, [`logs`] manages its logs.

mod logs;
mod start;

pub use start::{PluginOptions, StartError};

use crate::lifecycle;
use crate::log::Request;
use crate::minor::HostMinor;
use crate::plugin::{Functions, PluginInfo};
use crate::reaper;
use crate::stuck::{Function, Watched};
use async_trait::async_trait;
use chronik_base::ids::{LogId, Offset};
use chronik_base::wal::{Capabilities, Cause, Chunk, EngineError, OpenOptions, Usage, Wal, WalEngine};
use chronik_plugin_abi::ck_usage;
use logs::Shared;
use std::mem::size_of;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Verifies the result of a read from this offset before it is returned. The error says what is wrong.
pub type Verify = Arc<dyn Fn(Offset, &Chunk) -> Result<(), String> + Send + Sync>;

/// Shared by all logs of an engine.
pub(crate) struct EngineContext {
    /// The plug-in's name and version, for messages.
    pub label: String,
    pub functions: Functions,
    pub watched: Watched,
    /// Memory that the plug-in keeps allocated for buffers that are not released yet.
    pub retained_bytes: Arc<AtomicU64>,
    pub verify: Option<Verify>,
    /// See [`PluginOptions::minor`].
    pub minor: HostMinor,
    /// Whether appends pass [`ck_append_args::kept`](chronik_plugin_abi::ck_append_args::kept).
    pub keeps_appends: bool,
    pub writes_until_release: bool,
    /// Logs that were closed and are not released yet. Each log is added once.
    pub closed: Mutex<Vec<LogId>>,
    call_timeout: Duration,
    lifecycle_timeout: Duration,
}

impl EngineContext {
    pub fn timeout(&self, request: Request) -> Duration {
        if matches!(request, Request::Close) { self.lifecycle_timeout } else { self.call_timeout }
    }

    pub fn ticks(&self, request: Request) -> u64 {
        reaper::ticks_in(self.timeout(request))
    }

    /// Also the deadline for a `ready` after `BUSY`.
    pub fn call_timeout(&self) -> Duration {
        self.call_timeout
    }

    pub fn call_ticks(&self) -> u64 {
        reaper::ticks_in(self.call_timeout)
    }
}

/// The engine of a plug-in.
pub struct PluginEngine {
    shared: Arc<Shared>,
    info: PluginInfo,
    capabilities: Capabilities,
}

impl PluginEngine {
    pub fn info(&self) -> &PluginInfo {
        &self.info
    }

    /// Memory that the plug-in keeps allocated for buffers that are still in use.
    pub fn retained_bytes(&self) -> u64 {
        self.shared.engine_context.retained_bytes.load(Ordering::Relaxed)
    }

    /// Runs `work` on a separate thread. Lifecycle calls of an engine run one at a time.
    async fn lifecycle_call<T: Send + 'static>(
        &self,
        doing: &'static str,
        work: impl FnOnce(&Arc<Shared>) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        let shared = self.shared.clone();
        let lifecycle_call = move || {
            let _lifecycle_lock = shared.lifecycle_lock.lock().unwrap_or_else(PoisonError::into_inner);
            work(&shared)
        };
        let answer = lifecycle::run(doing, self.shared.engine_context.lifecycle_timeout, lifecycle_call).await;
        answer.map_err(|why| EngineError::Io { doing: doing.to_owned(), source: Cause::new(why) })?
    }
}

#[async_trait]
impl WalEngine for PluginEngine {
    fn capabilities(&self) -> Capabilities {
        self.capabilities
    }

    fn replaces_segments(&self) -> bool {
        self.capabilities.segments && self.shared.engine_context.functions.replace_begin.is_some()
    }

    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        let log = self.lifecycle_call("log_open", move |shared| shared.open(id, options)).await?;
        Ok(log)
    }

    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        self.lifecycle_call("engine_list", |shared| shared.list()).await
    }

    async fn delete(&self, id: LogId) -> Result<(), EngineError> {
        self.lifecycle_call("log_delete", move |shared| shared.delete(id)).await
    }

    async fn set_aside(&self, id: LogId) -> Result<(), EngineError> {
        self.lifecycle_call("log_set_aside", move |shared| shared.set_aside(id)).await
    }

    fn usage(&self) -> Usage {
        let handle = self.shared.handle.read().unwrap_or_else(PoisonError::into_inner);
        let mut given = ck_usage {
            struct_size: size_of::<ck_usage>() as u32,
            has_device: 0,
            logs: 0,
            bytes: 0,
            memory_bytes: 0,
            device_total_bytes: 0,
            device_free_bytes: 0,
        };
        if let Some(engine) = *handle {
            let EngineContext { watched, functions, .. } = &*self.shared.engine_context;
            // SAFETY: the engine is not closed while the lock is held.
            watched.call(Function::Usage, || unsafe { (functions.engine_usage)(engine.0, &raw mut given) });
        }
        // A file system without a size reports zeros. Its free space is unknown.
        let has_size = given.has_device != 0 && (given.device_total_bytes > 0 || given.device_free_bytes > 0);
        Usage {
            logs: given.logs,
            bytes: given.bytes,
            memory_bytes: given.memory_bytes.saturating_add(self.retained_bytes()),
            device_total_bytes: has_size.then_some(given.device_total_bytes),
            device_free_bytes: has_size.then_some(given.device_free_bytes),
        }
    }

    async fn close(&self) -> Result<(), EngineError> {
        self.lifecycle_call("engine_close", |shared| shared.close()).await
    }
}

impl Drop for PluginEngine {
    /// Closes the engine in the background if it is still open.
    fn drop(&mut self) {
        let shared = self.shared.clone();
        let open = self.shared.handle.read().unwrap_or_else(PoisonError::into_inner).is_some();
        if open {
            let close = move || {
                let _lifecycle_lock = shared.lifecycle_lock.lock().unwrap_or_else(PoisonError::into_inner);
                if let Err(error) = shared.close() {
                    tracing::error!(
                        error = &error as &dyn std::error::Error,
                        "a storage plug-in's engine was dropped and did not close"
                    );
                }
            };
            drop(lifecycle::run("engine_close", self.shared.engine_context.lifecycle_timeout, close));
        }
    }
}
