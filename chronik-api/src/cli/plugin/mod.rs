//! `chronik plugin new|check`: creates and checks storage plug-ins.

mod check;
mod new;

use chronik_admin::failure::Failure;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum PluginCommand {
    /// Create a project with a working storage plug-in
    New(new::NewArgs),
    /// Check a storage plug-in against the storage contract, and compare its speed with the built-in engines
    Check(check::CheckArgs),
    /// The process of a shadow or of an isolated plug-in, which the broker starts.
    #[command(hide = true)]
    Process {
        /// Names the engine in the list of processes.
        engine: Option<String>,
    },
}

pub(super) fn run(command: PluginCommand) -> Result<(), Failure> {
    match command {
        PluginCommand::New(args) => new::run(&args),
        PluginCommand::Check(args) => check::run(args),
        PluginCommand::Process { engine } => crate::isolation::child::run().map_err(|why| {
            Failure::failed(format!(
                "the process of the storage engine {} cannot run: {why}",
                engine.unwrap_or_default()
            ))
        }),
    }
}
