//! `chronik bench …`: runs `chronik-bench`, a separate program with the C client, which the broker does not need.

use chronik_admin::failure::Failure;
use clap::Args;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

const PROGRAM: &str = "chronik-bench";

#[derive(Args, Debug)]
pub(super) struct BenchArgs {
    /// Arguments for chronik-bench; try `chronik bench --help`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

pub(super) fn run(args: BenchArgs) -> Result<(), Failure> {
    // Prefer the program next to this executable, which was built with it.
    let beside: Option<PathBuf> = std::env::current_exe().ok().and_then(|own| Some(own.parent()?.join(PROGRAM)));
    let program = beside.filter(|path| path.is_file()).unwrap_or_else(|| PROGRAM.into());
    // Returns only after an error, since the process is replaced.
    let why = Command::new(&program).args(args.arguments).exec();
    Err(match why.kind() {
        std::io::ErrorKind::NotFound => Failure::failed(format!(
            "{PROGRAM} is neither beside this executable nor in PATH. The packages of chronik contain it. To build it, run \
             this in a clone of chronik's repository:\n  cargo install --locked --path tests/bench"
        )),
        _ => Failure::failed(format!("cannot run {}: {why}", program.display())),
    })
}
