//! One process as a storage engine. When the process ends, all its logs fail.

use crate::connection::{Answer, Connection};
use crate::failure::{Code, Failure};
use crate::log::RemoteLog;
use crate::setup::{Description, Setup};
use crate::wire::{Kind, Message, id_words};
use async_trait::async_trait;
use bytes::Bytes;
use chronik_base::ids::LogId;
use chronik_base::pending::Done;
use chronik_base::wal::{Capabilities, EngineError, OpenMode, OpenOptions, Usage, Wal, WalEngine};
use chronik_plugin_host::Verify;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Kills the process when it is dropped.
struct Owner(Arc<Connection>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.kill(Failure::closed());
    }
}

impl Owner {
    /// Starts a process and sends it the first request.
    async fn start(program: &Path, setup: Setup, kind: Kind) -> Result<(Self, Message), String> {
        let json = Bytes::from(serde_json::to_vec(&setup).map_err(|why| why.to_string())?);
        let connection = Connection::open(program, setup);
        let owner = Self(connection.map_err(|why| format!("its process cannot be started: {why}"))?);
        let answer = owner.ask(Message::new(kind, &[]).with(json)).await.map_err(|why| why.text)?;
        Ok((owner, answer))
    }

    async fn ask(&self, request: Message) -> Answer {
        let (sender, answer) = oneshot::channel();
        self.0.queue(request, Box::new(move |answer| drop(sender.send(answer))))?;
        self.0.flush();
        answer.await.map_err(|_| Failure::closed())?
    }
}

/// A running engine. Dropping it kills the process.
pub struct Process {
    owner: Owner,
    pub description: Description,
    verify: Option<Verify>,
    /// Held during each call on a whole log. A plug-in makes them one at a time, and waiting must not count for their deadlines.
    logs: tokio::sync::Mutex<BTreeMap<LogId, Arc<RemoteLog>>>,
}

impl Process {
    /// `verify` checks the results of reads.
    pub async fn start(program: &Path, setup: Setup, verify: Option<Verify>) -> Result<Arc<Self>, String> {
        let (owner, answer) = Owner::start(program, setup, Kind::Start).await?;
        Ok(Arc::new(Self { owner, description: Description::decode(&answer), verify, logs: Default::default() }))
    }

    /// Checks that the plug-in can be loaded and fits its directory. Its engine is not started.
    pub async fn inspect(program: &Path, setup: Setup) -> Result<(), String> {
        Owner::start(program, setup, Kind::Inspect).await.map(drop)
    }

    /// Announces the stop for an upgrade, so that the failures of its logs are not reported as errors.
    pub fn supersede(&self) {
        self.owner.0.supersede();
    }

    /// Waits until the process takes no more calls, and returns why.
    pub async fn ended(&self) -> Failure {
        self.owner.0.ended().await;
        self.owner.0.failure().unwrap_or_else(Failure::closed)
    }

    pub fn has_stored_records(&self) -> bool {
        self.owner.0.has_stored_records()
    }

    pub fn kill(&self) {
        self.owner.0.kill(Failure::closed());
    }

    /// Ends the process, after its engine has had this time to close. Its logs then fail for the reason `why`. Returns why the
    /// engine did not close.
    pub async fn stop(&self, close_within: Option<Duration>, why: Failure) -> Result<(), String> {
        let closed = match close_within.filter(|_| self.owner.0.failure().is_none()) {
            Some(limit) => {
                match tokio::time::timeout(limit, self.owner.ask(Message::new(Kind::CloseEngine, &[]))).await {
                    Ok(closed) => closed.map(drop).map_err(|why| format!("its engine has not closed: {}", why.text)),
                    Err(_) => Err(format!("its engine has not closed within {} s", limit.as_secs())),
                }
            }
            None => Ok(()),
        };
        self.owner.0.kill(why);
        self.owner.0.gone().await;
        closed
    }
}

#[async_trait]
impl WalEngine for Process {
    fn capabilities(&self) -> Capabilities {
        self.description.capabilities
    }

    fn replaces_segments(&self) -> bool {
        self.description.replaces_segments
    }

    /// A log that has failed is closed, so that the engine checks it.
    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        let mut logs = self.logs.lock().await;
        match logs.get(&id) {
            Some(log) if !log.is_usable() || self.owner.0.failure().is_some() => drop(log.close(Done::ignored())),
            Some(_) if options.mode == OpenMode::CreateNew => return Err(EngineError::AlreadyExists(id)),
            Some(log) => return Ok(log.clone()),
            None => {}
        }
        let log = Arc::new(RemoteLog::new(&self.owner.0, id, self.capabilities(), self.verify.clone()));
        let [high, low, partition] = id_words(id);
        let request =
            Message::new(Kind::Open, &[high, low, partition, options.mode as i64, options.segment_bytes as i64]);
        let opened = self.owner.ask(Message { log: log.number, ..request }).await;
        opened.map_err(|why| why.of_engine("opening a log in the process of its engine", id))?;
        logs.insert(id, log.clone());
        Ok(log)
    }

    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        let _guard = self.logs.lock().await;
        let listed = self.owner.ask(Message::new(Kind::List, &[])).await;
        Ok(listed.map_err(|why| why.of_engine("listing logs in the process of their engine", LogId::default()))?.logs())
    }

    async fn delete(&self, id: LogId) -> Result<(), EngineError> {
        let mut logs = self.logs.lock().await;
        logs.remove(&id).into_iter().for_each(|log| drop(log.close(Done::ignored())));
        let deleted = self.owner.ask(Message::new(Kind::Delete, &id_words(id))).await;
        deleted.map(drop).map_err(|why| why.of_engine("deleting a log in the process of its engine", id))
    }

    async fn set_aside(&self, id: LogId) -> Result<(), EngineError> {
        let mut logs = self.logs.lock().await;
        let moved = self.owner.ask(Message::new(Kind::SetAside, &id_words(id))).await;
        if !moved.as_ref().is_err_and(|why| why.code == Code::CannotSetAside) {
            logs.remove(&id).into_iter().for_each(|log| drop(log.close(Done::ignored())));
        }
        moved.map(drop).map_err(|why| why.of_engine("setting a log aside in the process of its engine", id))
    }

    fn usage(&self) -> Usage {
        self.owner.0.usage()
    }

    async fn close(&self) -> Result<(), EngineError> {
        let closed = self.owner.ask(Message::new(Kind::CloseEngine, &[])).await;
        self.kill();
        match closed {
            Ok(_) => self.owner.0.gone().await,
            Err(why) if why.code == Code::Closed => {}
            Err(why) => return Err(why.of_engine("closing the process of an engine", LogId::default())),
        }
        Ok(())
    }
}
