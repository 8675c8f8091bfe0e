//! An isolated plug-in: its process is started again when it ends, and replaced at an upgrade.
//!
//! While no process runs, all calls fail at once, so that nothing else in the broker waits for the plug-in. Logs of a former
//! process stay failed. The partition table opens them again, and compares them with what their replicas had confirmed.

mod setup;
mod trial;

pub use setup::Setup;

use async_trait::async_trait;
use chronik_core::ids::LogId;
use chronik_core::time::Backoff;
use chronik_core::wal::{Capabilities, EngineError, OpenOptions, Survives, Usage, Wal, WalEngine};
use chronik_plugin_host::Verify;
use chronik_plugin_isolation::{Description, Failure, Process};
use chronik_replicas::engines::Processes;
use chronik_runtime::lock;
use chronik_runtime::tasks::Tasks;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use trial::Trial;

/// The logger is named after the public module.
const LOGGER: &str = "chronik_api::isolation::supervisor";
/// The pauses before restarts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// The longest pause after a process that has stored records. Its fault may concern one partition, and the others wait.
const PAUSE_AFTER_WORK_MAX: Duration = Duration::from_secs(1);
/// After a process that has run this long, the pauses begin anew.
const STEADY_AFTER: Duration = Duration::from_secs(30);

/// How the processes of a plug-in are started.
pub struct Launch {
    /// The executable `chronik`.
    pub program: PathBuf,
    pub setup: Setup,
    /// Checks the results of reads.
    pub verify: Option<Verify>,
    /// Is told when the process has ended and when it runs again.
    pub processes: Arc<Processes>,
}

struct Current {
    /// The process, or why there is none.
    process: Result<Arc<Process>, Failure>,
    /// What the broker expects of each process.
    description: Description,
    is_closed: bool,
}

/// The new setup, and the receiver of the result.
type Upgrade = (Setup, oneshot::Sender<Result<(), String>>);

/// The engine of a plug-in with `isolation = "process"`. Dropping it kills the process.
pub struct IsolatedEngine {
    current: Arc<Mutex<Current>>,
    upgrades: mpsc::Sender<Upgrade>,
    task: AbortHandle,
}

impl IsolatedEngine {
    /// Starts the first process, and a task on the current runtime that supervises it.
    pub async fn start(launch: Launch) -> Result<Self, String> {
        Self::start_watched(launch, Tasks::default()).await
    }

    /// Like [`IsolatedEngine::start`]. `tasks` receives the panics of the task.
    pub(crate) async fn start_watched(launch: Launch, tasks: Tasks) -> Result<Self, String> {
        let process = Process::start(&launch.program, launch.setup.sent.clone(), launch.verify.clone()).await?;
        let description = process.description.clone();
        let current = Arc::new(Mutex::new(Current { process: Ok(process), description, is_closed: false }));
        let (upgrades, wanted) = mpsc::channel(1);
        let task =
            tokio::spawn(Supervisor { launch, current: current.clone() }.keep_running(tasks, wanted)).abort_handle();
        Ok(Self { current, upgrades, task })
    }

    /// The plug-in's own name and version.
    pub fn label(&self) -> String {
        lock(&self.current).description.label.clone()
    }

    /// Replaces the process by one with this setup. After an error, the former setup stays in use.
    pub async fn upgrade(&self, setup: Setup) -> Result<(), String> {
        let (sender, outcome) = oneshot::channel();
        let _has_no_outcome_then = self.upgrades.send((setup, sender)).await.is_err();
        outcome.await.unwrap_or_else(|_| Err("it is closed".into()))
    }

    fn process(&self, id: LogId) -> Result<Arc<Process>, EngineError> {
        let process = lock(&self.current).process.clone();
        process.map_err(|why| why.of_engine("the storage plug-in is being started again", id))
    }

    /// Ends the supervision. Returns the process.
    fn give_up(&self) -> Result<Arc<Process>, Failure> {
        self.task.abort();
        let mut current = lock(&self.current);
        current.is_closed = true;
        std::mem::replace(&mut current.process, Err(Failure::closed()))
    }
}

impl Drop for IsolatedEngine {
    fn drop(&mut self) {
        self.give_up().into_iter().for_each(|process| process.kill());
    }
}

struct Supervisor {
    launch: Launch,
    current: Arc<Mutex<Current>>,
}

impl Supervisor {
    async fn keep_running(mut self, tasks: Tasks, mut upgrades: mpsc::Receiver<Upgrade>) {
        while let Err(panicked) = tasks.named("plug-in supervisor").attempt(self.run(&mut upgrades)).await {
            panicked.wait().await;
        }
    }

    async fn run(&mut self, upgrades: &mut mpsc::Receiver<Upgrade>) {
        let mut backoff = BACKOFF;
        loop {
            let upgrade = tokio::select! {
                () = self.until_restart(&mut backoff) => None,
                Some(upgrade) = upgrades.recv() => Some(upgrade),
            };
            match upgrade {
                Some((setup, outcome)) => drop(outcome.send(self.upgrade(setup).await)),
                None => self.restart().await,
            }
        }
    }

    /// Waits for the end of the process, and then for the pause.
    async fn until_restart(&self, backoff: &mut Backoff) {
        let (process, began) = (lock(&self.current).process.clone(), Instant::now());
        let (why, has_worked) = match process {
            Ok(process) => {
                let why = process.ended().await;
                self.set(Err(why.clone()));
                (why, process.has_stored_records())
            }
            Err(why) => (why, false),
        };
        if began.elapsed() > STEADY_AFTER {
            backoff.reset();
        }
        let mut longer = *backoff;
        let pause = match longer.pause() {
            pause if has_worked && pause > PAUSE_AFTER_WORK_MAX => PAUSE_AFTER_WORK_MAX,
            pause => {
                *backoff = longer;
                pause
            }
        };
        if !lock(&self.current).is_closed {
            let (engine, why) = (&self.launch.setup.sent.engine, why.text);
            tracing::error!(
                target: LOGGER,
                engine,
                ?pause,
                "a storage plug-in is started again, and its logs are offline until then: {why}"
            );
        }
        tokio::time::sleep(pause).await;
    }

    fn set(&self, process: Result<Arc<Process>, Failure>) {
        let mut current = lock(&self.current);
        if !current.is_closed {
            let why = process.as_ref().err().map(|why| why.text.clone());
            let _former = std::mem::replace(&mut current.process, process);
            self.launch.processes.report(&self.launch.setup.sent.engine, why);
        }
    }

    /// Starts a process. Its file may be another one than before.
    async fn start(&self, setup: Setup) -> Result<Arc<Process>, String> {
        let process = Process::start(&self.launch.program, setup.sent, self.launch.verify.clone()).await?;
        process.description.check_replaces(&lock(&self.current).description)?;
        Ok(process)
    }

    async fn restart(&self) {
        let started = self.start(self.launch.setup.clone()).await;
        if started.is_ok() {
            let engine = &self.launch.setup.sent.engine;
            tracing::info!(target: LOGGER, engine, "a storage plug-in runs again, and its logs are checked");
        }
        self.set(started.map_err(Failure::failed));
    }

    async fn upgrade(&mut self, setup: Setup) -> Result<(), String> {
        if lock(&self.current).description.capabilities.survives == Survives::Nothing {
            return Err("its records would be lost, because they do not survive its process: restart the broker".into());
        }
        Process::inspect(&self.launch.program, setup.sent.clone()).await?;
        let why = Failure::failed("it is being upgraded");
        let former = {
            let mut current = lock(&self.current);
            if current.is_closed {
                return Err("it is closed".into());
            }
            std::mem::replace(&mut current.process, Err(why.clone()))
        };
        let trial = match &former {
            Ok(former) => Trial::choose(former).await,
            Err(_) => Trial::default(),
        };
        former.iter().for_each(|former| former.supersede());
        if let Ok(former) = former
            && let Err(why) = former.stop(Some(self.launch.setup.sent.lifecycle_timeout()), why.clone()).await
        {
            let engine = &setup.sent.engine;
            tracing::warn!(target: LOGGER, engine, "the former process of a storage plug-in was killed: {why}");
        }
        self.set(Err(why));
        let mut started = self.start(setup.clone()).await;
        if let Ok(process) = &started
            && let Err(why) = trial.run(process).await
        {
            let _it_may_have_crashed = process.stop(None, Failure::failed(why.clone())).await;
            started = Err(why);
        }
        match started {
            Ok(process) => {
                lock(&self.current).description = process.description.clone();
                self.launch.setup = setup;
                self.set(Ok(process));
                Ok(())
            }
            Err(why) => {
                self.restart().await;
                Err(why)
            }
        }
    }
}

#[async_trait]
impl WalEngine for IsolatedEngine {
    fn capabilities(&self) -> Capabilities {
        lock(&self.current).description.capabilities
    }

    fn replaces_segments(&self) -> bool {
        lock(&self.current).description.replaces_segments
    }

    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        self.process(id)?.open(id, options).await.map_err(|why| self.retriable(why))
    }

    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        self.process(LogId::default())?.list().await
    }

    async fn delete(&self, id: LogId) -> Result<(), EngineError> {
        self.process(id)?.delete(id).await
    }

    async fn set_aside(&self, id: LogId) -> Result<(), EngineError> {
        self.process(id)?.set_aside(id).await.map_err(|why| self.retriable(why))
    }

    fn usage(&self) -> Usage {
        self.process(LogId::default()).map(|process| process.usage()).unwrap_or_default()
    }

    async fn close(&self) -> Result<(), EngineError> {
        match self.give_up().map_err(|why| why.of_engine("the storage plug-in does not run", LogId::default())) {
            Ok(process) => process.close().await,
            Err(EngineError::Closed) => Ok(()),
            Err(why) => Err(why),
        }
    }
}

impl IsolatedEngine {
    /// The engine of a process that is being replaced is closed, but the call can be repeated with the next one.
    fn retriable(&self, why: EngineError) -> EngineError {
        match why {
            EngineError::Closed if !lock(&self.current).is_closed => {
                Failure::failed("it is being upgraded").of_engine("the storage plug-in is closed", LogId::default())
            }
            _ => why,
        }
    }
}
