//! Files of another replica for a log that may get a future or shadow log.

use super::{Changes, PairedLog};
use chronik_core::wal::{Cause, FileInfo, IncomingFile, Segmented, WalError};
use chronik_runtime::lock;
use std::sync::{Arc, Mutex};

/// A received file. A future or shadow log would lack its runs, so it is refused after a pairing, and prevents one as
/// any change does.
struct UnpairedFile {
    file: Box<dyn IncomingFile>,
    changes: Arc<Mutex<Changes>>,
    pairings: u64,
}

fn has_second_engine() -> WalError {
    WalError::Io(Cause::new("a log cannot receive files while it has a second storage engine"))
}

impl IncomingFile for UnpairedFile {
    fn write(&mut self, bytes: &[u8], each_run: &mut dyn FnMut(&[u8])) -> Result<(), WalError> {
        self.file.write(bytes, each_run)
    }

    fn commit(self: Box<Self>) -> Result<(), WalError> {
        {
            let mut changes = lock(&self.changes);
            if changes.pairings != self.pairings {
                return Err(has_second_engine());
            }
            changes.begun += 1;
        }
        let committed = self.file.commit();
        lock(&self.changes).ended += 1;
        committed
    }
}

impl PairedLog {
    pub(super) fn begin_file(&self, file: FileInfo) -> Result<Box<dyn IncomingFile>, WalError> {
        let pairings = lock(&self.changes).pairings;
        match self.serving_log().segmented() {
            Some(segmented) if self.receives_files() => {
                let file = segmented.receive_file(file)?;
                Ok(Box::new(UnpairedFile { file, changes: self.changes.clone(), pairings }))
            }
            _ => Err(has_second_engine()),
        }
    }
}
