//! Which cases a run has.

use super::{Level, TransportsError};
use clap::ValueEnum;

/// A value of `--cases`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    /// Link: frames as fast as possible.
    Bulk,
    /// Link: single frames that are sent back.
    RoundTrips,
    /// Link: small frames beside bulk data.
    Heartbeats,
    /// Link: all packets are lost for a second.
    Outage,
    /// Link: many packets are lost for a second.
    BurstOfLoss,
    /// Link: large packets are dropped.
    SmallMtu,
    /// Cluster: six partitions with three replicas, acks=1.
    #[value(name = "produce-acks-1")]
    ProduceAcks1,
    /// Cluster: the same with acks=all.
    Produce,
    /// Cluster: one partition with one follower, acks=all.
    Partition,
    /// Cluster: single records.
    Latency,
    /// Cluster: a follower returns.
    CatchUp,
    /// Cluster: a leader is killed.
    Failover,
    /// Cluster: a firewall begins to drop UDP.
    Firewall,
}

impl Kind {
    pub fn is_of_cluster(self) -> bool {
        self >= Self::ProduceAcks1
    }

    pub fn is_disturbed(self) -> bool {
        matches!(self, Self::Outage | Self::BurstOfLoss | Self::SmallMtu | Self::Firewall)
    }

    fn is_of(self, level: Level) -> bool {
        level == Level::Both || self.is_of_cluster() == (level == Level::Cluster)
    }
}

/// What decides the cases unless they are given.
#[derive(Clone, Copy)]
pub struct Circumstances {
    pub level: Level,
    pub is_quick: bool,
    pub is_loopback: bool,
    pub is_sweep: bool,
}

/// The cases in the order in which they run.
pub fn kinds(given: &[Kind], circumstances: Circumstances) -> Result<Vec<Kind>, TransportsError> {
    let Circumstances { level, is_quick, is_loopback, is_sweep } = circumstances;
    if let Some(other) = given.iter().find(|kind| !kind.is_of(level)).and_then(Kind::to_possible_value) {
        return Err(TransportsError::OtherLevel(other.get_name().to_owned()));
    }
    let is_chosen = |kind: &Kind| match kind {
        _ if !given.is_empty() => given.contains(kind),
        _ if is_sweep => *kind == if level == Level::Link { Kind::Bulk } else { Kind::Partition },
        Kind::Partition if is_loopback => false,
        Kind::BurstOfLoss | Kind::SmallMtu | Kind::Firewall if is_quick => false,
        _ => kind.is_of(level),
    };
    Ok(Kind::value_variants().iter().copied().filter(is_chosen).collect())
}

#[cfg(test)]
mod tests {
    use super::Kind::*;
    use super::*;

    #[test]
    fn given_cases_replace_those_of_the_circumstances() {
        let quick = Circumstances { level: Level::Link, is_quick: true, is_loopback: true, is_sweep: false };
        let of = |given: &[Kind], circumstances| kinds(given, circumstances).expect("they fit the level");
        assert_eq!(of(&[], quick), [Bulk, RoundTrips, Heartbeats, Outage]);
        assert_eq!(of(&[SmallMtu, Bulk, Bulk], quick), [Bulk, SmallMtu]);
        let cluster = Circumstances { level: Level::Cluster, ..quick };
        assert_eq!(of(&[], cluster), [ProduceAcks1, Produce, Latency, CatchUp, Failover]);
        assert!(of(&[], Circumstances { is_loopback: false, ..cluster }).contains(&Partition));
        assert_eq!(of(&[], Circumstances { level: Level::Both, is_sweep: true, ..quick }), [Partition]);
        assert!(kinds(&[CatchUp], quick).is_err_and(|why| why.to_string().contains("--cases catch-up")));
    }
}
