//! Which transport each link between two nodes should use. The rules are a configuration of all brokers, one for each plane,
//! and take precedence over the configuration files.
//!
//! The value is a list with commas. The most specific rule applies:
//!
//! | Rule | For |
//! |---|---|
//! | `1-2=quic` | the link between these two nodes |
//! | `east:west=grpc` | links between these two racks, or within one if both names are equal |
//! | `between-racks=quic` | links between nodes in different racks |
//! | `tcp` | all other links; without this rule, the configuration files apply to them |

use super::Image;
use super::image::ConfigResource;
use crate::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};

pub const RAFT_TRANSPORT: &str = "chronik.raft.transport";
pub const REPLICATION_TRANSPORT: &str = "chronik.replication.transport";
pub const TRANSPORTS: [&str; 3] = ["tcp", "grpc", "quic"];
pub const BETWEEN_RACKS: &str = "between-racks";
/// The transport of a file that chooses none.
const DEFAULT: &str = TRANSPORTS[0];

/// The links that a rule is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Links {
    Nodes(NodeId, NodeId),
    Racks(String, String),
    BetweenRacks,
    All,
}

impl Links {
    fn nodes(one: NodeId, other: NodeId) -> Self {
        Self::Nodes(one.min(other), one.max(other))
    }

    fn racks(one: &str, other: &str) -> Self {
        Self::Racks(one.min(other).to_owned(), one.max(other).to_owned())
    }

    fn parse(text: &str) -> Option<Self> {
        if text == BETWEEN_RACKS {
            return Some(Self::BetweenRacks);
        }
        if let Some((one, other)) = text.split_once(':') {
            return (!one.is_empty() && !other.is_empty()).then(|| Self::racks(one, other));
        }
        let (one, other) = text.split_once('-')?;
        let (one, other) = (NodeId(one.parse().ok()?), NodeId(other.parse().ok()?));
        (one != other).then(|| Self::nodes(one, other))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransportRules(BTreeMap<Links, &'static str>);

impl TransportRules {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut rules = BTreeMap::new();
        for rule in text.split(',').map(str::trim).filter(|rule| !rule.is_empty()) {
            let (links, name) = match rule.rsplit_once('=') {
                Some((links, name)) => (Links::parse(links.trim()), name.trim()),
                None => (Some(Links::All), rule),
            };
            let links = links.ok_or(format!("{rule:?} must begin with NODE-NODE=, RACK:RACK= or {BETWEEN_RACKS}="))?;
            let transport = TRANSPORTS.into_iter().find(|known| known.eq_ignore_ascii_case(name));
            let transport = transport.ok_or(format!("{name:?} is none of {}", TRANSPORTS.join(", ")))?;
            if rules.insert(links, transport).is_some() {
                return Err(format!("{rule:?} is the second rule for the same links"));
            }
        }
        Ok(Self(rules))
    }

    /// The transport of the link between two nodes with their racks. `None` if no rule applies.
    pub fn choose(&self, one: (NodeId, Option<&str>), other: (NodeId, Option<&str>)) -> Option<&'static str> {
        self.rule_for(one, other).map(|(_, transport)| *transport)
    }

    fn rule_for(&self, one: (NodeId, Option<&str>), other: (NodeId, Option<&str>)) -> Option<(&Links, &&'static str)> {
        let racks = one.1.zip(other.1);
        let candidates = [
            Some(Links::nodes(one.0, other.0)),
            racks.map(|(one, other)| Links::racks(one, other)),
            racks.filter(|(one, other)| one != other).map(|_| Links::BetweenRacks),
            Some(Links::All),
        ];
        candidates.into_iter().flatten().find_map(|links| self.0.get_key_value(&links))
    }

    /// Describes each rule that applies to no link between these nodes with their racks. The rule for all other links may be unused.
    pub fn without_effect(&self, nodes: &[(NodeId, Option<&str>)]) -> Vec<String> {
        let pairs = nodes.iter().enumerate().flat_map(|(at, one)| nodes[..at].iter().map(move |other| (*one, *other)));
        let used: BTreeSet<&Links> = pairs.filter_map(|(one, other)| Some(self.rule_for(one, other)?.0)).collect();
        let is_missing = |node: &&NodeId| nodes.iter().all(|(known, _)| known != *node);
        let describe = |(links, transport): (&Links, &&str)| match links {
            Links::All => None,
            Links::Nodes(one, other) => {
                let missing = [one, other].into_iter().find(is_missing)?;
                Some(format!("{one}-{other}={transport} has no effect: the cluster has no node {missing}"))
            }
            Links::Racks(one, other) => Some(format!(
                "{one}:{other}={transport} has no effect: no link joins these racks, or each has a rule for its nodes"
            )),
            Links::BetweenRacks => Some(format!(
                "{BETWEEN_RACKS}={transport} has no effect: no link joins different racks (node.rack), or each has another rule"
            )),
        };
        self.0.iter().filter(|(links, _)| !used.contains(links)).filter_map(describe).collect()
    }

    /// The racks that the rules name.
    pub fn racks(&self) -> impl Iterator<Item = &str> {
        let racks = self.0.keys().filter_map(|links| match links {
            Links::Racks(one, other) => Some([one.as_str(), other.as_str()]),
            _ => None,
        });
        racks.flatten()
    }
}

/// Says why the choice in the file of one of two nodes has no effect on their link, if so. Each node has the transport in its file,
/// which is empty if it is unknown. `rule` is the transport that the rules choose.
pub fn ignored_choice(rule: Option<&str>, lower: (NodeId, &str), higher: (NodeId, &str)) -> Option<String> {
    if let Some(rule) = rule {
        let (node, in_file) =
            [lower, higher].into_iter().find(|(_, in_file)| !["", DEFAULT, rule].contains(in_file))?;
        return Some(format!("the file of node {node} chooses {in_file}, but the rule for {rule} takes precedence"));
    }
    let (deciding, chosen) = lower;
    let (node, in_file) = higher;
    if chosen.is_empty() || in_file.is_empty() || chosen == in_file {
        return None;
    }
    Some(format!(
        "the file of node {node} chooses {in_file}, but node {deciding} has the lower id and chooses {chosen}"
    ))
}

impl Image {
    /// The text of the rules with this name, if they are set.
    pub fn transport_rules(&self, name: &str) -> Option<&str> {
        self.overrides(&ConfigResource::AllBrokers).get(name).map(String::as_str)
    }

    /// The transport that the rules with this name choose for a link. Rules that only a later release can read are ignored.
    pub fn transport_between(&self, name: &str, one: NodeId, other: NodeId) -> Option<&'static str> {
        let with_rack = |node| (node, self.broker(node).and_then(|broker| broker.rack.as_deref()));
        TransportRules::parse(self.transport_rules(name)?).ok()?.choose(with_rack(one), with_rack(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_rule_applies() {
        let racks = [Some("a"), Some("a"), Some("b"), Some("us-1"), None];
        let choose = |rules: &str, one: usize, other: usize| {
            let node = |id: usize| (NodeId(id as i32), racks[id]);
            TransportRules::parse(rules).expect("valid").choose(node(one), node(other))
        };
        let rules = "tcp, between-racks=QUIC, us-1:a=grpc, 3-1=tcp";
        let chosen = [(0, 1), (0, 2), (0, 3), (1, 3), (0, 4)].map(|(one, other)| choose(rules, one, other));
        assert_eq!(chosen, ["tcp", "quic", "grpc", "tcp", "tcp"].map(Some));
        assert_eq!(choose("between-racks=quic", 0, 1), None, "the files apply");
        assert_eq!(choose("a:a=grpc", 1, 0), Some("grpc"));
    }

    #[test]
    fn rules_without_a_link_are_named() {
        let nodes = [(NodeId(1), Some("a")), (NodeId(2), Some("b"))];
        let unused = |rules: &str| TransportRules::parse(rules).expect("valid").without_effect(&nodes);
        assert_eq!(unused("tcp,9-1=grpc"), ["1-9=grpc has no effect: the cluster has no node 9"]);
        assert!(unused("tcp,between-racks=quic").is_empty() && unused("2-1=quic").is_empty());
        let hidden = unused("a:a=tcp,a:b=grpc,between-racks=quic");
        assert!(
            hidden.iter().map(|text| text.split(' ').next()).eq(["a:a=tcp", "between-racks=quic"].map(Some)),
            "{hidden:?}"
        );
    }

    #[test]
    fn a_choice_in_a_file_without_effect_is_named() {
        let ignored = |rule, lower, higher| ignored_choice(rule, (NodeId(1), lower), (NodeId(3), higher));
        assert_eq!(
            ignored(None, "tcp", "grpc").as_deref(),
            Some("the file of node 3 chooses grpc, but node 1 has the lower id and chooses tcp")
        );
        assert_eq!(
            ignored(Some("quic"), "grpc", "quic").as_deref(),
            Some("the file of node 1 chooses grpc, but the rule for quic takes precedence")
        );
        assert_eq!(ignored(None, "grpc", "grpc"), None);
        assert_eq!(ignored(None, "grpc", ""), None, "an earlier release");
        assert_eq!(ignored(Some("quic"), "tcp", ""), None, "the default is no choice");
    }

    #[test]
    fn wrong_rules_are_refused() {
        for (rules, said) in [
            ("udp", "\"udp\" is none of tcp, grpc, quic"),
            ("tcp,quic", "second rule"),
            ("a:b=tcp,b:a=quic", "second rule"),
            ("zones=quic", "must begin with"),
            ("1-1=quic", "must begin with"),
            ("a:=quic", "must begin with"),
        ] {
            assert!(TransportRules::parse(rules).is_err_and(|why| why.contains(said)), "{rules}");
        }
    }
}
