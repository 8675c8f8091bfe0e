//! Executes steps on an engine in this process.

use crate::snapshot::{FIRST_LOG, KEYS};
use crate::step::{Shape, Step, lent};
use crate::subject::{Subject, whole};
use chronik_base::ids::Offset;
use chronik_base::pending::Pending;
use chronik_base::wal::{Appended, EngineError, LogState, OpenMode, OpenOptions, Refused, WalEngine, WalError};
use chronik_conformance::wal::expect::{Shown, at_least, mismatch};
use chronik_conformance::wal::{Log, id};
use chronik_plugin_host::PluginEngine;
use futures::FutureExt;
use futures::executor::block_on;
use futures::future::{BoxFuture, Shared};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Segment size of the logs, small enough that a few dozen runs fill several segments.
const SEGMENT_BYTES: u64 = 4096;

/// A step that has failed.
pub(crate) struct Failure {
    pub why: String,
    /// An append was refused with `CK_FULL`, so the log is intact.
    pub may_retry: bool,
    /// The engine has answered `CK_CORRUPT`.
    pub reports_damage: bool,
}

impl From<WalError> for Failure {
    fn from(error: WalError) -> Self {
        Self { reports_damage: matches!(error, WalError::Corrupt { .. }), ..failure(error.shown()) }
    }
}

impl From<EngineError> for Failure {
    fn from(error: EngineError) -> Self {
        Self { reports_damage: matches!(error, EngineError::Corrupt { .. }), ..failure(error.shown()) }
    }
}

fn failure(why: impl Into<String>) -> Failure {
    Failure { why: why.into(), may_retry: false, reports_damage: false }
}

/// An engine with its open logs and pending calls.
pub(crate) struct Actor {
    subject: Subject,
    directory: PathBuf,
    pub engine: PluginEngine,
    logs: BTreeMap<u8, Log>,
    used: u8,
    /// Each with its `next_offset`.
    appends: Vec<(i64, Pending<Result<Appended, WalError>>)>,
    begun: Vec<Shared<BoxFuture<'static, Result<(), WalError>>>>,
}

impl Actor {
    /// Starts an engine, and opens or creates its first log.
    pub fn try_start(subject: &Subject, directory: &Path) -> Result<Self, String> {
        let mut actor = Self {
            subject: subject.clone(),
            directory: directory.to_owned(),
            engine: subject.start(directory).map_err(|error| mismatch(whole(&error), "CK_OK", "engine_start"))?,
            logs: BTreeMap::new(),
            used: FIRST_LOG,
            appends: Vec::new(),
            begun: Vec::new(),
        };
        let opened = actor.open(FIRST_LOG, OpenMode::CreateIfMissing);
        opened.map_err(|failure| mismatch(failure.why, "CK_OK", format_args!("log_open of log {FIRST_LOG}")))?;
        Ok(actor)
    }

    pub fn start(subject: &Subject, directory: &Path) -> Self {
        Self::try_start(subject, directory).unwrap_or_else(|why| panic!("{why}"))
    }

    fn open(&mut self, number: u8, mode: OpenMode) -> Result<Log, Failure> {
        let options = OpenOptions { mode, segment_bytes: SEGMENT_BYTES };
        let log = Log { wal: block_on(self.engine.open(id(number), options))? };
        self.logs.insert(number, log.clone());
        Ok(log)
    }

    fn log(&mut self) -> Result<Log, Failure> {
        match self.logs.get(&self.used) {
            Some(log) => Ok(log.clone()),
            None => self.open(self.used, OpenMode::Existing),
        }
    }

    /// The state that the engine reports for each open log.
    pub fn states(&self) -> impl Iterator<Item = (u8, LogState)> {
        self.logs.iter().map(|(number, log)| (*number, log.state()))
    }

    /// Whether a call of [`Step::Begin`] has not completed yet.
    pub fn is_waiting(&self) -> bool {
        self.begun.iter().any(|call| call.clone().now_or_never().is_none())
    }

    /// Starts the call of a step that has only one.
    fn begin(&mut self, step: &Step) -> Result<BoxFuture<'static, Result<(), WalError>>, Failure> {
        let log = self.log()?;
        let put = |values: [Option<&String>; 2]| {
            let values = values.map(|value| value.map(|value| lent(value.as_bytes())));
            let entries = KEYS.map(str::to_owned).into_iter().zip(values).collect();
            Pending::start(|done| log.wal.meta_put(entries, done)).boxed()
        };
        Ok(match step {
            Step::Sync => {
                let end = log.state().end;
                Pending::start(|done| log.wal.sync(end, done)).map(|synced| synced.map(drop)).boxed()
            }
            Step::Suffix(at) => Pending::start(|done| log.wal.truncate_suffix(Offset(*at), done)).boxed(),
            Step::Prefix(at) => Pending::start(|done| log.wal.truncate_prefix(Offset(*at), done)).boxed(),
            Step::Reset(at) => Pending::start(|done| log.wal.reset(Offset(*at), done)).boxed(),
            Step::Put(one, other) => put([Some(one), Some(other)]),
            Step::Unset => put([None, None]),
            _ => return Err(failure(format!("the step \"{step}\" cannot be begun"))),
        })
    }

    fn replace(&mut self, from: i64, upto: i64, shapes: &[Shape]) -> Result<(), Failure> {
        let log = self.log()?;
        let segmented = log.segmented().ok_or_else(|| failure("a log without segments"))?;
        let mut replacement = segmented.replace(Offset(from)..Offset(upto))?;
        for shape in shapes {
            replacement.append(shape.lent_run())?;
        }
        Ok(replacement.commit()?)
    }

    pub fn try_to(&mut self, step: &Step) -> Result<(), Failure> {
        match step {
            Step::Order(shape) => {
                let refused = |why: Refused| Failure { may_retry: why == Refused::Full, ..failure(why.shown()) };
                let append = self.log()?.order_when_ready(shape.lent_run()).map_err(refused)?;
                self.appends.push((shape.base + shape.records, append));
            }
            Step::Wait => {
                self.log()?.wal.write_queued();
                for (next_offset, append) in self.appends.drain(..) {
                    at_least(
                        block_on(append)?.written_end.0,
                        next_offset,
                        "ck_result.offset of append, the written end",
                    );
                }
            }
            Step::Sync => {
                let log = self.log()?;
                let end = log.state().end;
                at_least(block_on(log.try_sync(end))?, end, "ck_result.offset of sync, the durable end");
            }
            Step::Suffix(_) | Step::Prefix(_) | Step::Reset(_) | Step::Put(..) | Step::Unset => {
                block_on(self.begin(step)?)?;
            }
            Step::Roll => self.log()?.segmented().ok_or_else(|| failure("a log without segments"))?.roll(),
            Step::Replace(from, upto, shapes) => self.replace(*from, *upto, shapes)?,
            Step::Begin(step) => {
                let call = self.begin(step)?;
                self.begun.push(call.shared());
            }
            Step::Finish => self.begun.drain(..).try_for_each(block_on)?,
            Step::Reopen => {
                block_on(self.log()?.close())?;
                self.open(self.used, OpenMode::Existing)?;
            }
            Step::Restart => {
                block_on(self.engine.close())?;
                self.logs.clear();
                self.engine = self.subject.start(&self.directory).map_err(|error| failure(whole(&error)))?;
                self.log()?;
            }
            Step::Create(number) => drop(self.open(*number, OpenMode::CreateNew)?),
            Step::Use(number) => {
                self.used = *number;
                self.log()?;
            }
            Step::Delete(number) => {
                self.logs.remove(number);
                block_on(self.engine.delete(id(*number)))?;
            }
            Step::Aside(number) => {
                self.logs.remove(number);
                block_on(self.engine.set_aside(id(*number)))?;
            }
        }
        Ok(())
    }

    /// Executes a step that must succeed.
    pub fn must(&mut self, step: &Step) {
        if let Err(failure) = self.try_to(step) {
            panic!("{}", mismatch(failure.why, "CK_OK", step.call()));
        }
    }
}
