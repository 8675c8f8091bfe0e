//! A separate network namespace for a benchmark: the program starts itself again inside it. It disappears with the last
//! process.
//!
//! No other program uses its loopback device, so the device's counters belong to this benchmark. The kernel (netem) can
//! add delay and loss below TCP and UDP, the same for all transports. For a bottleneck or a sweep, or if the kernel has no
//! netem, packets between nodes go through a TUN device whose other end is this program ([`relay`]). A relay of connections would
//! not be sufficient: it transfers TCP's byte streams, in which no segment can be lost.

mod competitor;
mod link;
pub mod meter;
mod options;
mod relay;

pub use link::{Delay, Link};
pub use options::{PathArgs, Sweep};
pub use relay::Disturbance;

use competitor::Competitor;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output};

/// Set in the environment of the program inside the namespace.
const INSIDE: &str = "CHRONIK_BENCH_NETWORK";
/// The value if the kernel configures the link.
const BY_KERNEL: &str = "own";
/// The value if this program relays the packets.
const BY_RELAY: &str = "relay";
/// The file that creates TUN devices.
const DEVICES: &str = "/dev/net/tun";

/// Why the link cannot be configured.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    #[error(
        "--path, --sweep and the options --link-… need a network of the run's own, which cannot be created here: {0}. It takes root or user \
         namespaces, and the programs unshare, ip and tc"
    )]
    NoNetwork(String),
    #[error(
        "--link-delay and --link-loss need netem (CONFIG_NET_SCH_NETEM), which this kernel does not have ({0}), or TUN devices, \
         which cannot be made here either: {1}. Nothing else delays and loses packets for TCP and QUIC alike, so they are refused"
    )]
    NoLink(String, std::io::Error),
    #[error(
        "a bottleneck or a sweep needs a TUN device, and {DEVICES} cannot be opened: {0}. Run as root, or load the module tun"
    )]
    NoDevice(std::io::Error),
    #[error("{0} needs a bottleneck: add --link-bandwidth or --path")]
    NoBottleneck(&'static str),
    #[error("the competing flow cannot be started: {0}")]
    Competitor(std::io::Error),
    #[error("the link cannot be created: {0}")]
    Relay(#[source] std::io::Error),
    #[error("this program cannot start itself again: {0}")]
    SendNext(std::io::Error),
}

/// Whether this is the program inside the namespace.
pub fn is_own() -> bool {
    std::env::var_os(INSIDE).is_some()
}

pub fn is_relayed() -> bool {
    std::env::var_os(INSIDE).is_some_and(|how| how == BY_RELAY)
}

/// The addresses at which the ends of the link listen, and which they dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ends {
    pub listen: Ipv4Addr,
    pub dial: Ipv4Addr,
}

impl Ends {
    const RELAYED: Self = Self { listen: relay::HERE, dial: relay::THERE };

    /// The name of the link's network device.
    pub fn device(self) -> &'static str {
        if self == Self::RELAYED { relay::DEVICE } else { "lo" }
    }
}

/// The ends of the link that the options describe.
pub fn ends() -> Ends {
    if is_relayed() { Ends::RELAYED } else { Ends { listen: Ipv4Addr::LOCALHOST, dial: Ipv4Addr::LOCALHOST } }
}

/// The ends of a link like it that can have a [`Disturbance`], or why there is none. Called once, after [`enter`].
pub fn disturbable(link: Link, seed: u64) -> Result<Ends, String> {
    if !is_own() {
        return Err("this run has no network of its own".into());
    }
    if !is_relayed() {
        relay::start(link, seed).map_err(|why| format!("no TUN device can be created: {why}"))?;
    }
    Ok(Ends::RELAYED)
}

/// Gives the link these properties for the next turn. Its competing flow ends when the result is dropped.
pub fn prepare(link: Link) -> Result<Option<Competitor>, NetworkError> {
    relay::state().link = link;
    link.has_competitor.then(Competitor::start).transpose().map_err(NetworkError::Competitor)
}

/// How delay and loss are created, for the report.
pub fn by() -> &'static str {
    if is_relayed() { "by a TUN device, between nodes only" } else { "by netem, clients' packets too" }
}

/// Starts the program again in a separate network namespace, and does not return if this succeeds. If namespaces are
/// not available, returns the reason; this is an error unless the link is loopback. `links` are those of all turns, at least one.
pub fn enter(links: &[Link], seed: u64) -> Result<Option<String>, NetworkError> {
    let link = links[0];
    if is_own() {
        if is_relayed() {
            relay::start(link, seed).map_err(NetworkError::Relay)?;
        }
        return Ok(None);
    }
    // Tested first, because the replacement of this process cannot be undone.
    let relayed = |no_device: &dyn Fn(std::io::Error) -> NetworkError| {
        let plain = Link::default().script();
        if let Some(why) = failure(command(&plain).arg("true")) {
            return Err(NetworkError::NoNetwork(why));
        }
        File::options().read(true).write(true).open(DEVICES).map_err(no_device)?;
        Ok((plain, BY_RELAY))
    };
    // The limit of netem counts delayed packets as queued, and loopback has one queue for both directions.
    let (script, how) = if link.bandwidth.is_some() || links.len() > 1 {
        relayed(&NetworkError::NoDevice)?
    } else {
        match failure(command(&link.script()).arg("true")) {
            None => (link.script(), BY_KERNEL),
            Some(why) if !link.is_altered() => return Ok(Some(why)),
            Some(no_netem) => relayed(&|no_device| NetworkError::NoLink(no_netem.clone(), no_device))?,
        }
    };
    let own = std::env::current_exe().map_err(NetworkError::SendNext)?;
    let mut again = command(&script);
    again.arg(own).args(std::env::args_os().skip(1)).env(INSIDE, how);
    // Returns only after a failure, since it replaces this process.
    Err(NetworkError::SendNext(again.exec()))
}

/// A command that runs the script in a new network namespace, and then its further arguments.
fn command(script: &str) -> Command {
    let mut words: Vec<OsString> = vec!["--net".into()];
    if !rustix::process::geteuid().is_root() {
        words.push("--map-root-user".into());
    }
    words.extend(["--", "sh", "-c"].map(OsString::from));
    words.push(format!("{script} && exec \"$@\"").into());
    words.push("sh".into());
    let mut command = Command::new("unshare");
    command.args(words);
    command
}

/// Returns the error message of a failed command; `None` if it succeeded.
fn failure(command: &mut Command) -> Option<String> {
    match command.output() {
        Ok(Output { status, .. }) if status.success() => None,
        Ok(Output { status, stderr, .. }) => {
            let words = String::from_utf8_lossy(&stderr).trim().trim_end_matches('.').replace('\n', "; ");
            Some(if words.is_empty() { status.to_string() } else { words })
        }
        Err(why) => Some(format!("unshare: {why}")),
    }
}
