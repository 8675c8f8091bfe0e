//! `chronik cluster`: the commands that work on files. Those that talk to a cluster are in [`chronik_commands::cluster`].

pub(super) mod certs;
pub(super) mod recover;

use chronik_admin::failure::Failure;
use chronik_commands::cluster;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Create a certificate authority and certificates for the connections between nodes, and renew them
    Certs(certs::CertsArgs),
    #[command(flatten)]
    Running(Box<cluster::ClusterCommand>),
    /// Make a stopped node a cluster of one, after the disks of most voters were lost
    ///
    /// Without --confirm it shows what the node has and what may be lost, and changes nothing. Run it on each node that has kept
    /// its data directory, and confirm it on one. Afterwards the other nodes can join only with empty data directories.
    ///
    /// If a majority of the voters can still be started with their data directories, do that instead: it loses nothing.
    Recover(Box<recover::RecoverArgs>),
}

pub(super) fn run(command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Certs(args) => certs::run(&args),
        ClusterCommand::Running(command) => cluster::run(*command),
        ClusterCommand::Recover(args) => recover::run(*args),
    }
}
