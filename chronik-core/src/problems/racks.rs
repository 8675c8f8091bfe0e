//! Preferred racks without a node.

use super::{Facts, Kind, Problem};
use crate::words;
use std::collections::BTreeSet;

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let topics = facts.image.topics_with_empty_racks();
    if topics.is_empty() {
        return;
    }
    let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    let racks: BTreeSet<&String> = topics.iter().flat_map(|topic| topic.config.leader_racks.names()).collect();
    let racks: Vec<String> = racks.iter().map(|rack| format!("'{rack}'")).collect();
    let what = format!("No node can lead {} in the preferred racks: {}.", words::topics(&names), racks.join(", "));
    found.push(Problem::of(Kind::LeaderRacksEmpty, false, what));
}
