//! A process that executes steps on a log, one per line of standard input, and prints an acknowledgement for each.
//! Tests kill it during this.
//!
//! Steps are executed in order, so the steps after the last acknowledged one have taken effect up to some point.

use crate::Subject;
use crate::actor::Actor;
use crate::step::Step;
use crate::trial::calls_file;
use chronik_base::wal::WalEngine;
use chronik_conformance::wal::expect::mismatch;
use chronik_plugin_host::record_calls;
use futures::executor::block_on;
use std::io::{self, BufRead, Write};
use std::path::Path;

/// Executes the steps from standard input on a directory, and prints `done` to standard output for each.
///
/// # Errors
/// The error message of the failed step. All steps before it were executed.
pub fn serve(subject: &Subject, directory: &Path) -> Result<(), String> {
    record_calls(&calls_file(&std::env::temp_dir(), std::process::id())).map_err(|error| error.to_string())?;
    let mut actor = Actor::try_start(subject, directory)?;
    for line in io::stdin().lock().lines() {
        let line = line.map_err(|error| error.to_string())?;
        let step = Step::parse(&line).ok_or_else(|| format!("unknown step {line:?}"))?;
        actor.try_to(&step).map_err(|failure| mismatch(failure.why, "CK_OK", step.call()))?;
        let mut out = io::stdout().lock();
        out.write_all(b"done\n").and_then(|()| out.flush()).map_err(|error| error.to_string())?;
    }
    block_on(actor.engine.close()).map_err(|error| mismatch(crate::whole(&error), "CK_OK", "engine_close"))
}
