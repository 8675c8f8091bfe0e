//! `chronik dev`: runs a local cluster for trials.
//!
//! Each node is a process with its own configuration file in one directory. It can be killed, inspected, and restarted
//! manually with the same command. The command prints events of the cluster: new leaders, topics, changes of in-sync
//! sets, and nodes that exit. When it stops, it stops the nodes.

mod access;
mod nodes;
mod watch;

use super::runtime;
use super::signals::{Asked, HangUps};
use access::Access;
use chronik_admin::failure::Failure;
use clap::Args;
use nodes::{Nodes, Plan};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;
use watch::Watch;

/// The maximum number of nodes. More of them would not demonstrate anything else.
const NODES_MAX: i64 = 9;
/// The timeout until all nodes are ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between two checks for events.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Args, Debug)]
pub(super) struct DevArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=NODES_MAX))]
    nodes: u8,
    /// The transport between nodes: tcp, grpc or quic (always encrypted)
    #[arg(long, default_value = "tcp", value_parser = ["tcp", "grpc", "quic"], ignore_case = true)]
    transport: String,
    /// Encrypt the connections between nodes, with temporary certificates
    #[arg(long)]
    tls: bool,
    /// Clients need TLS and a login, and have only the rights of their user. Creates an administrator and a user for
    /// applications, and prints how to connect
    #[arg(long)]
    secure: bool,
    /// Let tests provoke errors, delays and outages over HTTP on the Kafka port of each node
    #[arg(long, conflicts_with = "secure")]
    faults: bool,
    /// Run the schema registry on each node, on the port that is 4 above its Kafka port
    #[arg(long)]
    registry: bool,
    /// Write and read records over HTTP on each node, on the port that is 5 above its Kafka port
    #[arg(long)]
    http: bool,
    /// Run the console on each node, on the port that is 6 above its Kafka port. Users log in, and can make changes
    #[arg(long, requires = "secure")]
    console: bool,
    /// Data directory, which is kept. Without it, a temporary directory is used and deleted at the end
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
    /// Port of the first node's Kafka listener; each further node has one 10 higher. 0 chooses free ports
    #[arg(long, default_value_t = 9092, value_name = "PORT")]
    port: u16,
    /// Override one key on every node, like --set topics.default_partitions=12; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    pub(super) set: Vec<String>,
}

pub(super) fn run(args: DevArgs) -> Result<(), Failure> {
    let runtime = runtime()?;
    // From here on this process handles Ctrl-C. The nodes have their own process groups.
    let (mut asked, mut hang_ups) = runtime
        .block_on(async { Ok((Asked::listen()?, HangUps::listen()?)) })
        .map_err(|why: io::Error| Failure::failed(format!("cannot listen for signals: {why}")))?;
    let mut nodes = Nodes::start(Plan::new(args)?)?;
    nodes.wait_until_ready(READY_TIMEOUT)?;
    let (plan, mut out) = (&nodes.plan, io::stdout());
    let (count, bootstrap) = (plan.args.nodes, plan.bootstrap());
    writeln!(out, "{count} nodes are up; their files are in {}\n", plan.dir.display())?;
    writeln!(out, "  bootstrap   {bootstrap}")?;
    let registry = plan.registry_urls();
    if !registry.is_empty() {
        writeln!(out, "  registry    {}", registry.join(","))?;
    }
    let http = plan.http_urls();
    if !http.is_empty() {
        writeln!(out, "  http        {}", http.join(","))?;
    }
    writeln!(out, "  transport   {}{}", plan.args.transport, if plan.tls { ", encrypted" } else { "" })?;
    if let Some(build) = super::greeting::UNOPTIMISED {
        writeln!(out, "  build       {build}")?;
    }
    if plan.args.faults {
        let routes: Vec<_> = bootstrap.split(',').map(|node| format!("http://{node}/faults")).collect();
        writeln!(out, "  faults      {}", routes.join("  "))?;
    }
    if let Some((url, access)) = plan.console_url().zip(nodes.access.as_ref()) {
        writeln!(out, "  console     {url}/")?;
        for line in access.console_instructions() {
            writeln!(out, "              {line}")?;
        }
    }
    writeln!(out, "  browser     {}", plan.page())?;
    let mut with_token = String::new();
    if let Some(token) = nodes.access.as_ref().map(Access::token_file) {
        writeln!(out, "              with any user name, and the password in {}", token.display())?;
        with_token = format!(" --token-file {}", token.display());
    }
    writeln!(out)?;
    match &nodes.access {
        Some(access) => {
            let [registry, http] = [&registry, &http].map(|urls| urls.first().map(String::as_str));
            writeln!(out, "{}\nTo see the nodes:\n", access.instructions(registry, http))?
        }
        None => {
            writeln!(out, "Try it, in another terminal:\n")?;
            writeln!(out, "  export CHRONIK_BOOTSTRAP={bootstrap}")?;
            writeln!(out, "  chronik topic create hello --partitions 3")?;
            if let Some(url) = http.first() {
                writeln!(out, r#"  curl --data '"hello, world"' {url}/topics/hello/records"#)?;
                writeln!(out, "  curl '{url}/topics/hello/records?from=earliest'")?;
            }
        }
    }
    writeln!(out, "  chronik cluster status --admin {}{with_token}\n", plan.admin())?;
    writeln!(out, "Ctrl-C stops all of them. What happens:\n")?;
    writeln!(out, "  {count} nodes know each other")?;
    let mut watch = Watch::new(bootstrap, nodes.security.clone());
    loop {
        for line in nodes.ended().into_iter().chain(watch.look()) {
            writeln!(out, "  {line}")?;
        }
        let signal = runtime.block_on(async {
            let any = async {
                tokio::select! { _ = asked.once() => {}, _ = hang_ups.next() => {} }
            };
            tokio::time::timeout(CHECK_INTERVAL, any).await
        });
        if signal.is_ok() {
            break;
        }
        if nodes.is_empty() {
            return Err(Failure::failed("no node is left"));
        }
    }
    // The terminal may be gone.
    let _ = writeln!(out, "\nstopping");
    nodes.stop()
}

/// The command line that starts a node.
fn command(purpose: &str, config: &std::path::Path) -> String {
    format!("chronik serve {purpose} --config {}", config.display())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use clap::Parser;

    #[test]
    fn the_printed_command_is_valid() {
        let line = command("--faults", "/tmp/x/node-1.toml".as_ref());
        let Some(Command::Serve(args)) = Cli::parse_from(line.split_whitespace()).command else { panic!("{line}") };
        assert_eq!(args.config.config.as_deref(), Some("/tmp/x/node-1.toml".as_ref()));
    }
}
