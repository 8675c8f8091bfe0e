//! Stores a sealed segment that a follower receives as a file, in the steps that the driver requests.

use super::Partition;
use chronik_core::batch::{EndMarker, HEADER_BYTES, Header};
use chronik_core::partition::follower::files::{BatchInFile, FileStep};
use chronik_core::pending::Pending;
use chronik_core::replication::FilePart;
use chronik_core::wal::{Cause, IncomingFile, Wal, WalError};
use chronik_runtime::lock;
use std::sync::Arc;

pub(super) type Incoming = Option<Box<dyn IncomingFile>>;

const FAILED: &str = "a segment of the leader was not stored as a file: its batches are replicated instead";

impl Partition {
    /// Carries out the steps that wait.
    pub(super) async fn run_file_steps(self: &Arc<Self>) {
        let mut incoming = self.incoming.lock().await;
        loop {
            let Some(step) = lock(&self.driver).next_file_step() else { return };
            let file = incoming.take();
            match step {
                FileStep::Write(part) => *incoming = self.write_file_part(file, part).await,
                FileStep::Install => self.install(file).await,
                FileStep::Discard => self.context.runtime.blocking(move || drop(file)).await,
            }
        }
    }

    async fn write_file_part(self: &Arc<Self>, file: Incoming, part: FilePart) -> Incoming {
        let (log, bytes) = (self.log.clone(), part.bytes.len() as u64);
        let written = self.context.runtime.blocking(move || write(&*log, file, &part)).await;
        let written = written.inspect_err(|cause| self.warn_of_file(cause)).ok();
        let batches = written.as_ref().map(|(_, batches)| &batches[..]);
        self.change(|driver, now| driver.file_written(bytes, batches, now));
        written.map(|(file, _)| file)
    }

    async fn install(self: &Arc<Self>, file: Incoming) {
        let before = self.log.state();
        let sync = || Pending::start(|done| self.log.sync(self.log.state().end, done));
        let installed = async {
            sync().await?;
            self.context.runtime.blocking(move || file.ok_or(WalError::Closed)?.commit()).await?;
            sync().await
        };
        match installed.await {
            Ok(end) => {
                let bytes = self.log.state().bytes.saturating_sub(before.bytes);
                self.add_uncheckpointed(bytes);
                tracing::info!(
                    topic = self.topic,
                    partition = self.id.partition,
                    from = before.end.0,
                    log_end = end.0,
                    bytes,
                    "a segment of the leader was received as a file"
                );
            }
            Err(cause @ WalError::Failed(_)) => self.change(|driver, now| driver.log_failed(cause, now)),
            Err(cause) => self.warn_of_file(&cause),
        }
        self.change(|driver, now| driver.installed(now));
    }

    fn warn_of_file(&self, cause: &WalError) {
        if !self.is_closed() {
            self.warn(cause, FAILED);
        }
    }
}

/// Stores a part, and returns the file with the batches that the part has completed.
fn write(
    log: &dyn Wal,
    file: Incoming,
    part: &FilePart,
) -> Result<(Box<dyn IncomingFile>, Vec<BatchInFile>), WalError> {
    let mut file = match file {
        Some(file) => file,
        None => log.segmented().ok_or(WalError::Closed)?.receive_file(part.file)?,
    };
    let mut batches = Vec::new();
    let mut has_only_batches = true;
    file.write(&part.bytes, &mut |run| match Header::parse(run) {
        Ok(header) if header.size_bytes() == run.len() => {
            batches.push((header, EndMarker::read(&header, &run[HEADER_BYTES..])))
        }
        _ => has_only_batches = false,
    })?;
    if has_only_batches { Ok((file, batches)) } else { Err(WalError::Io(Cause::new("the file has an invalid batch"))) }
}
