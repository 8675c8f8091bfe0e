//! The brokers of a comparison: running ones, and one that this program starts.

use super::CompareError;
use super::peer::{About, Against, Peer};
use super::placement::separately;
use crate::BenchError;
use crate::broker::Local;
use crate::comparison::Fact;
use crate::requests::tls::Tls;
use clap::Args;
use std::path::PathBuf;

/// The name of this program's own broker.
pub const OWN: &str = "chronik";

/// The running brokers, options of the started one, and descriptions.
#[derive(Args, Clone, Debug)]
pub struct BrokersArgs {
    /// A running broker; several addresses of one cluster separated by commas; repeatable.
    #[arg(long, value_name = "NAME=HOST:PORT")]
    pub against: Vec<Against>,
    /// A broker's description for the report, such as version, durability and memory; once for each broker.
    #[arg(long, value_name = "NAME=TEXT")]
    about: Vec<About>,
    /// Start no broker; compare only those of --against.
    #[arg(long, requires = "against")]
    pub only_against: bool,
    /// The broker to start; by default the `chronik` in the directory of this program.
    #[arg(long, value_name = "FILE", conflicts_with = "only_against")]
    pub broker_binary: Option<PathBuf>,
    /// A setting of the started broker, as for `chronik serve --set`; repeatable.
    #[arg(long = "broker-set", value_name = "KEY=VALUE", conflicts_with = "only_against")]
    pub broker_set: Vec<String>,
    /// Directory for the started broker's data; by default the system's temporary directory.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "only_against")]
    pub data_dir: Option<PathBuf>,
    /// Run the started broker on this many processors, and the clients on the others, as on separate machines. Bind the brokers
    /// of --against in the same way: `taskset -c 0 COMMAND`.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    pub broker_processors: Option<u16>,
    /// Number of replicas of each partition; more than one needs clusters.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=9))]
    pub replicas: i32,
}

/// The brokers of a comparison.
pub struct Brokers {
    pub peers: Vec<Peer>,
    /// They stop when they are dropped.
    own: Vec<Local>,
    durability: String,
}

impl Brokers {
    /// Their descriptions for the report.
    pub fn conditions(&self) -> Vec<Fact> {
        let peers = self.peers.iter().map(|peer| Fact::new(peer.name.clone(), peer.words()));
        peers.chain([Fact::new("durability", &*self.durability)]).collect()
    }
}

impl BrokersArgs {
    pub(super) fn running(&self, tls: Option<&Tls>) -> Result<Vec<Peer>, CompareError> {
        if !self.only_against && self.replicas > 1 {
            return Err(CompareError::Alone(self.replicas));
        }
        self.peers(tls)
    }

    /// The brokers of `--against`. Checks that they respond.
    pub fn peers(&self, tls: Option<&Tls>) -> Result<Vec<Peer>, CompareError> {
        let known = |name: &str| self.against.iter().any(|against| against.name == name) || name == OWN;
        if let Some(about) = self.about.iter().find(|about| !known(&about.name)) {
            return Err(CompareError::NobodysAbout(about.name.clone()));
        }
        let about = |name: &str| self.about.iter().find(|about| about.name == name).map(|about| about.text.clone());
        let running = self.against.iter();
        running.map(|against| Peer::new(&against.name, &against.bootstrap, about(&against.name), tls)).collect()
    }

    /// Calls `start` on the processors of the brokers. Afterwards this thread has those of the clients.
    pub fn placed<T>(&self, start: impl FnOnce() -> T) -> Result<T, CompareError> {
        match self.broker_processors {
            Some(count) => Ok(separately(count.into(), start)?),
            None => Ok(start()),
        }
    }

    /// With further settings of the started broker. Those of the command line override them.
    pub fn with_defaults(&self, settings: impl IntoIterator<Item = String>) -> Self {
        Self { broker_set: settings.into_iter().chain(self.broker_set.iter().cloned()).collect(), ..self.clone() }
    }

    /// Starts a broker with each of these durabilities, and names it so.
    pub fn start_with_durabilities(&self, durabilities: &[String], tls: Option<&Tls>) -> Result<Brokers, BenchError> {
        if self.broker_set.iter().any(|setting| setting.starts_with("topics.durability=")) {
            return Err(BenchError::DurabilityTwice);
        }
        let durability = "fsync: acknowledged when synced; replicated: acknowledged when written".to_owned();
        let mut all = Brokers { peers: Vec::new(), own: Vec::new(), durability };
        for name in durabilities {
            let mut one = self.with_defaults([format!("topics.durability={name}")]).start(tls)?;
            one.peers.iter_mut().for_each(|peer| peer.name.clone_from(name));
            all.peers.append(&mut one.peers);
            all.own.append(&mut one.own);
        }
        Ok(all)
    }

    /// Checks the running brokers and starts this program's own. With `tls`, their listeners are encrypted.
    pub fn start(&self, tls: Option<&Tls>) -> Result<Brokers, BenchError> {
        let mut peers = self.running(tls)?;
        let encrypted = tls.map(Tls::broker_settings).into_iter().flatten();
        let settings: Vec<String> = encrypted.chain(self.broker_set.iter().cloned()).collect();
        let start = || {
            (!self.only_against)
                .then(|| Local::start(self.broker_binary.as_deref(), self.data_dir.as_deref(), &settings))
                .transpose()
        };
        let own = self.placed(start)??;
        let mut durabilities: Vec<String> = peers.iter().map(Peer::durability).collect();
        if let Some(own) = &own {
            let (_, version) = crate::broker::binary(self.broker_binary.as_deref())?;
            let durability = self.broker_set.iter().rev().find_map(|set| set.strip_prefix("topics.durability="));
            let processors = self.broker_processors.map(|count| format!("{count} processor(s), ")).unwrap_or_default();
            let durability = durability.unwrap_or("fsync");
            durabilities.push(format!("{OWN}: {durability}"));
            let about = format!("{version}, {processors}durability {durability}, {}", self.broker_set.join(" "));
            let about = about.trim_end_matches([' ', ',']).to_owned();
            peers.push(Peer::of_process(OWN, own.bootstrap(), own.admin(), own.pid(), about));
        }
        Ok(Brokers { peers, own: own.into_iter().collect(), durability: durabilities.join("; ") })
    }
}
