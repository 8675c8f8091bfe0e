//! `chronik cluster status|health|transport|check-links|drain|rebalance|scrub|upgrade|add-voter|remove-voter|unregister`.

mod admin;
mod bundle;
mod check_links;
mod drain;
mod fallback;
mod health;
mod rebalance;
pub(crate) mod scrub;
mod source;
mod status;
mod transport;
mod upgrade;
mod voters;

use chronik_admin::failure::Failure;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show nodes, voters, partitions that are not fully in sync, and problems, as one node sees them
    Status(Box<source::LookArgs>),
    /// Say whether the cluster is healthy, or whether a node can stop; for scripts
    ///
    /// The cluster is healthy if it has a controller, all nodes answer and are connected, and all replicas are in sync, apart
    /// from those that are being added. In doubt the answer is no.
    ///
    /// Exit codes: 0 yes, 3 no, 1 the cluster cannot be asked, 2 invalid arguments.
    Health(Box<health::HealthArgs>),
    /// Show which transport each link between nodes uses, or change it while the cluster runs
    ///
    /// The links change one after the other. One that cannot change stays as it is. The change survives restarts, and takes
    /// precedence over raft.transport and replication.transport in the configuration files.
    Transport(Box<transport::TransportArgs>),
    /// Test all transports between all nodes, with round trips and MTU
    CheckLinks(Box<source::LookArgs>),
    /// Empty a node, also one that is down: move its leaders, then its replicas, then its vote
    ///
    /// Each replica goes to a running node in the rack with the fewest replicas of its partition. If the number of voters is odd,
    /// a node without a vote takes the vote over. The empty node leaves the cluster when it has stopped. If it starts again
    /// with the same data directory, it is still drained, until --cancel. No copy fills a disk beyond 85 %
    /// (chronik.move.disk.percent).
    ///
    /// The cluster continues if the command is interrupted; run it again to watch. It fails after 10 s without progress if it
    /// knows the cause, and otherwise after 2 minutes. It needs the rights to describe and alter the cluster and its
    /// configurations. It also waits for topics that the user may not describe.
    Drain(Box<drain::DrainArgs>),
    /// Show a plan that balances racks, disks, the numbers of replicas and the traffic of leaders, or execute it
    ///
    /// The plan spreads each partition over the racks, brings the disks within 5 points of each other, gives all nodes the same
    /// number of replicas as far as the disks allow, and changes leaders if a node has 1.25 times the mean traffic. It changes each
    /// partition at most once, and fills no disk beyond 75 %.
    ///
    /// The cluster continues if the command is interrupted; run it again with --execute to watch. It needs the same rights as
    /// `chronik cluster drain`. `chronik broker configure chronik.rebalance=auto` makes the cluster do this by itself.
    Rebalance(Box<rebalance::RebalanceArgs>),
    /// Check the stored records of all nodes now, and repair damaged ones from other replicas
    ///
    /// The nodes read at full speed until the command ends. They also do this slowly in the background. The command fails if
    /// damage is left, or if a node or a replica could not be checked. It needs the right to alter the cluster.
    Scrub(Box<scrub::ScrubArgs>),
    /// Show each node's release and the features that are not finalized, or finalize them
    ///
    /// Until an upgrade is finalized, the nodes use only what the earlier release knows, and each can return to it.
    Upgrade(Box<upgrade::UpgradeArgs>),
    /// Write one archive for a bug report: versions, status, configurations, metrics and recent log lines of all nodes
    ///
    /// It has no records and no secrets, but names of hosts, topics, groups and users. The node that is asked collects the parts
    /// of the others, also without a controller. A login needs Alter on the cluster, and Describe on all topics and groups.
    Bundle(Box<bundle::BundleArgs>),
    /// Give a node a vote on the metadata
    AddVoter(voters::VoterArgs),
    /// Take a node's vote on the metadata away; the node stays in the cluster
    RemoveVoter(voters::VoterArgs),
    /// Remove a stopped node from the cluster
    Unregister(voters::VoterArgs),
}

pub fn run(command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Status(args) => status::run(&args),
        ClusterCommand::Health(args) => health::run(&args),
        ClusterCommand::Transport(args) => transport::run(&args),
        ClusterCommand::CheckLinks(args) => check_links::run(&args),
        ClusterCommand::Drain(args) => drain::run(&args),
        ClusterCommand::Rebalance(args) => rebalance::run(&args),
        ClusterCommand::Scrub(args) => scrub::run(&args),
        ClusterCommand::Upgrade(args) => upgrade::run(&args),
        ClusterCommand::Bundle(args) => bundle::run(&args),
        ClusterCommand::AddVoter(args) => voters::add(&args),
        ClusterCommand::RemoveVoter(args) => voters::remove(&args),
        ClusterCommand::Unregister(args) => voters::unregister(&args),
    }
}
