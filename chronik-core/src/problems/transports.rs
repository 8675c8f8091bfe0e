//! Links that cannot change their transport.

use super::{Facts, Kind, Problem};
use crate::ids::NodeId;

/// The maximum number of links that are reported, since one firewall often affects many.
const LINKS_MAX: usize = 5;

/// A link between two nodes that works, but cannot use the transport or the encryption that it should.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherTransport {
    pub plane: &'static str,
    pub nodes: (NodeId, NodeId),
    pub transport: String,
    pub wanted: String,
    pub why: String,
}

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    for OtherTransport { plane, nodes: (one, other), transport, wanted, why } in
        facts.other_transports.iter().take(LINKS_MAX)
    {
        let what =
            format!("The {plane} link between nodes {one} and {other} uses {transport} instead of {wanted}: {why}.");
        found.push(Problem::of(Kind::OtherTransport, false, what));
    }
}
