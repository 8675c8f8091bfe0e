//! `chronik plugin new|check`: creates and checks storage plug-ins.

mod check;
mod new;

use chronik_commands::output::Failure;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum PluginCommand {
    /// Create a project with a working storage plug-in
    New(new::NewArgs),
    /// Check a storage plug-in against the storage contract, and compare its speed with the built-in engines
    Check(check::CheckArgs),
    /// The process of a shadow, which the broker starts.
    #[command(hide = true)]
    ShadowProcess,
}

pub(super) fn run(command: PluginCommand) -> Result<(), Failure> {
    match command {
        PluginCommand::New(args) => new::run(&args),
        PluginCommand::Check(args) => check::run(args),
        // A plug-in may prevent a normal shutdown, and the broker has left.
        PluginCommand::ShadowProcess => std::process::exit(crate::shadow::child::run().map_or(1, |()| 0)),
    }
}
