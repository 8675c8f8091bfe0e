//! Starts an engine: loads the file, checks the function table, and checks the engine's properties.

use super::logs::{Handle, Shared, slice};
use super::{EngineContext, PluginEngine, Verify};
use crate::lifecycle::{self, NoAnswer};
use crate::load::{self, NotLoaded};
use crate::minor::{HostMinor, WithNewFields};
use crate::plugin::{NotUsable, Plugin, PluginInfo};
use crate::reaper;
use crate::stuck::Watched;
use crate::validate;
use chronik_base::wal::{Capabilities, Survives};
use chronik_plugin_abi as abi;
use chronik_plugin_abi::{ck_engine_info, ck_entry, ck_result, ck_start_args};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The minimum for an engine's largest run, so that Kafka's default batch size fits.
const RUN_BYTES_MIN: u64 = 1 << 20;

/// The plug-in's file and its settings.
#[derive(Clone)]
pub struct PluginOptions {
    /// An absolute path.
    pub path: PathBuf,
    /// The directory for the engine's logs. It is created if it does not exist.
    pub directory: PathBuf,
    /// The engine's options, a JSON object.
    pub options: String,
    /// The expected hash of the file.
    pub sha256: Option<[u8; 32]>,
    /// The deadline for starting an engine, and for opening, listing, deleting and closing logs.
    pub lifecycle_timeout: Duration,
    /// The deadline for all other calls. It must be long enough for a stalled disk.
    pub call_timeout: Duration,
    pub verify: Option<Verify>,
    /// Behave as a host of another minor version, to test the plug-in's compatibility.
    pub minor: HostMinor,
}

impl PluginOptions {
    pub fn new(path: PathBuf, directory: PathBuf) -> Self {
        Self {
            path,
            directory,
            options: "{}".to_owned(),
            sha256: None,
            lifecycle_timeout: Duration::from_secs(60),
            call_timeout: Duration::from_secs(120),
            verify: None,
            minor: HostMinor::Own,
        }
    }
}

/// Why an engine could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    NotLoaded(#[from] NotLoaded),
    #[error("the plug-in {path} cannot be used")]
    NotUsable { path: PathBuf, source: NotUsable },
    #[error("the directory {path} for a plug-in's logs cannot be made")]
    Directory { path: PathBuf, source: std::io::Error },
    #[error("the directory {0} for a plug-in's logs is not absolute and in UTF-8")]
    DirectoryName(PathBuf),
    #[error("the plug-in {plugin} did not start (status {status}): {why}")]
    Declined { plugin: String, status: i32, why: String },
    #[error("the plug-in {plugin} started, but {what}")]
    Nonsense { plugin: String, what: &'static str },
    #[error("the plug-in {path} has not started within {waited:?}")]
    Late { path: PathBuf, waited: Duration },
    #[error("no thread for the plug-in")]
    NoThread(#[source] std::io::Error),
}

/// Loads the file of a plug-in and calls its entry point.
fn enter_file(options: &PluginOptions) -> Result<Result<Plugin, NotUsable>, NotLoaded> {
    let entry = load::load(&options.path, options.sha256)?;
    // SAFETY: the entry point belongs to a library that is never unloaded.
    Ok(unsafe { Plugin::enter(entry, options.minor) })
}

/// Calls the entry point that `enter` finds, and then `finish`, on a separate thread.
fn on_thread<T: Send + 'static>(
    options: PluginOptions,
    enter: impl FnOnce(&PluginOptions) -> Result<Result<Plugin, NotUsable>, NotLoaded> + Send + 'static,
    finish: impl FnOnce(Plugin, PluginOptions) -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    let (path, waited) = (options.path.clone(), options.lifecycle_timeout);
    reaper::start();
    let work = move || {
        let plugin = enter(&options)?;
        let plugin = plugin.map_err(|source| StartError::NotUsable { path: options.path.clone(), source })?;
        finish(plugin, options)
    };
    lifecycle::wait(lifecycle::run("engine_start", waited, work)).map_err(|why| match why {
        NoAnswer::Late { waited, .. } => StartError::Late { path, waited },
        NoAnswer::NoThread(error) => StartError::NoThread(error),
    })?
}

impl PluginEngine {
    /// Loads the plug-in, checks it, and starts its engine. Blocks for at most `lifecycle_timeout`.
    pub fn start(options: PluginOptions) -> Result<Self, StartError> {
        on_thread(options, enter_file, Self::start_engine)
    }

    /// Loads the plug-in and checks it, without starting its engine. Blocks for at most `lifecycle_timeout`.
    pub fn inspect(options: PluginOptions) -> Result<PluginInfo, StartError> {
        on_thread(options, enter_file, |plugin, _| Ok(plugin.info))
    }

    /// Like [`PluginEngine::start`], for a plug-in that is linked into this program. The path in the options is only
    /// used as its name, and the hash is not checked.
    ///
    /// # Safety
    /// `entry` and every function of its table must follow the contract's rules on memory: pointers are valid for as
    /// long as the contract says.
    pub unsafe fn start_linked(entry: ck_entry, options: PluginOptions) -> Result<Self, StartError> {
        // SAFETY: guaranteed by the caller; code of the program is never unloaded.
        on_thread(options, move |options| Ok(unsafe { Plugin::enter(entry, options.minor) }), Self::start_engine)
    }

    fn start_engine(plugin: Plugin, options: PluginOptions) -> Result<Self, StartError> {
        let minor = options.minor;
        let label = format!("{} {}", plugin.info.name, plugin.info.version);

        let directory = &options.directory;
        std::fs::create_dir_all(directory)
            .map_err(|source| StartError::Directory { path: directory.clone(), source })?;
        let name = directory.to_str().filter(|_| directory.is_absolute());
        let name = name.ok_or_else(|| StartError::DirectoryName(directory.clone()))?;
        let args = WithNewFields::new(ck_start_args {
            struct_size: minor.size::<ck_start_args>(),
            reserved: 0,
            directory: slice(name.as_bytes()),
            options: slice(options.options.as_bytes()),
        });
        let mut info = WithNewFields::new(ck_engine_info {
            struct_size: minor.size::<ck_engine_info>(),
            survives: abi::SURVIVES_NOTHING,
            engine: std::ptr::null_mut(),
            run_bytes_max: 0,
        });
        let mut result = ck_result::empty();
        // SAFETY: the function is present (checked), and the arguments' memory outlives the call.
        let status =
            unsafe { (plugin.functions.engine_start)(&raw const args.known, &raw mut info.known, &raw mut result) };
        let info = info.known;
        if status != abi::OK {
            return Err(StartError::Declined { plugin: label, status, why: validate::text(&result) });
        }
        let nonsense = |what| StartError::Nonsense { plugin: label.clone(), what };
        let survives = match info.survives {
            abi::SURVIVES_NOTHING => Survives::Nothing,
            abi::SURVIVES_PROCESS => Survives::Process,
            abi::SURVIVES_POWER_LOSS => Survives::PowerLoss,
            _ => return Err(nonsense("does not say what its logs survive")),
        };
        if info.engine.is_null() {
            return Err(nonsense("gave no engine"));
        }
        if info.run_bytes_max < RUN_BYTES_MIN {
            return Err(nonsense("takes only runs of less than 1 MiB"));
        }
        tracing::info!(plugin = %label, abi_minor = plugin.info.abi_minor, ?survives, "a storage plug-in has started");
        let engine_context = Arc::new(EngineContext {
            watched: Watched::new(&label, options.call_timeout, options.lifecycle_timeout),
            label,
            functions: plugin.functions,
            retained_bytes: Arc::default(),
            verify: options.verify,
            minor,
            keeps_appends: plugin.info.capabilities & abi::CAP_KEEPS_APPENDS != 0,
            writes_until_release: plugin.info.capabilities & abi::CAP_WRITE_UNTIL_RELEASE != 0,
            closed: Mutex::default(),
            call_timeout: options.call_timeout,
            lifecycle_timeout: options.lifecycle_timeout,
        });
        let capabilities = Capabilities {
            survives,
            segments: plugin.info.capabilities & abi::CAP_SEGMENTS != 0,
            run_bytes_max: usize::try_from(info.run_bytes_max).unwrap_or(usize::MAX),
        };
        let shared = Arc::new(Shared::new(engine_context, Handle(info.engine)));
        Ok(Self { shared, info: plugin.info, capabilities })
    }
}
