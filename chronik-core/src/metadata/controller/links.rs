//! Determines which brokers cannot replicate from each other, from the reports in their heartbeats.
//!
//! A session ends when a connection breaks, and is soon replaced. So a link counts as cut only after
//! [`CUT_AFTER`]. This must be well below `replica.lag.time.max.ms`: later, a leader without connections is alone in the
//! in-sync set, and no other replica can take over without losing records. A link must work for [`MENDED_AFTER`] before it
//! counts again, so that an unreliable link does not move leaders back and forth.

use crate::ids::NodeId;
use crate::metadata::demotion_reasons::link;
use crate::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const CUT_AFTER: Duration = Duration::from_secs(2);
pub(super) const MENDED_AFTER: Duration = Duration::from_secs(10);

/// The links between active brokers that are cut, or have been recently.
#[derive(Clone, Debug, Default)]
pub(super) struct Links(BTreeMap<(NodeId, NodeId), Link>);

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    is_cut: bool,
    /// Since when the reports contradict `is_cut`.
    changing_since: Option<Monotonic>,
}

impl Links {
    pub fn new(cut: &BTreeSet<(NodeId, NodeId)>) -> Self {
        Self(cut.iter().map(|link| (*link, Link { is_cut: true, changing_since: None })).collect())
    }

    /// Whether time alone may change the result of [`Links::update`].
    pub fn may_change(&self) -> bool {
        !self.0.is_empty()
    }

    /// This process did not run for this long, and received no reports.
    pub fn excuse(&mut self, missed: Duration) {
        for since in self.0.values_mut().filter_map(|link| link.changing_since.as_mut()) {
            *since = *since + missed;
        }
    }

    /// Returns the cut links. `reports` contains all active brokers, and which others they cannot reach; `None` if they
    /// have not reported yet. Either end can report a cut link.
    pub fn update(
        &mut self,
        now: Monotonic,
        reports: &BTreeMap<NodeId, Option<&BTreeSet<NodeId>>>,
    ) -> BTreeSet<(NodeId, NodeId)> {
        let mut missing = BTreeSet::new();
        for (node, unreachable) in reports {
            let others = unreachable.iter().flat_map(|others| others.iter());
            let active = others.filter(|other| *other != node && reports.contains_key(other));
            missing.extend(active.map(|other| link(*node, *other)));
        }
        for pair in &missing {
            self.0.entry(*pair).or_default();
        }
        self.0.retain(|pair, link| {
            let (Some(one), Some(other)) = (reports.get(&pair.0), reports.get(&pair.1)) else {
                // One of the two is not active.
                return false;
            };
            let is_missing = missing.contains(pair);
            if is_missing == link.is_cut || !is_missing && (one.is_none() || other.is_none()) {
                link.changing_since = None;
            } else {
                let since = *link.changing_since.get_or_insert(now);
                let span = if is_missing { CUT_AFTER } else { MENDED_AFTER };
                if now.0.saturating_sub(since.0) >= span {
                    *link = Link { is_cut: is_missing, changing_since: None };
                }
            }
            is_missing || link.is_cut
        });
        self.0.iter().filter(|(_, link)| link.is_cut).map(|(pair, _)| *pair).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    fn at(seconds: f64) -> Monotonic {
        Monotonic(Duration::from_secs_f64(seconds))
    }

    #[test]
    fn links_are_cut_and_mended_after_a_time() {
        let (none, b) = (BTreeSet::new(), BTreeSet::from([B]));
        let cut = BTreeMap::from([(A, Some(&b)), (B, Some(&none)), (C, Some(&none))]);
        let mended = BTreeMap::from([(A, Some(&none)), (B, Some(&none)), (C, Some(&none))]);
        let mut links = Links::default();
        assert!(links.update(at(0.0), &cut).is_empty());
        assert!(links.update(at(1.9), &mended).is_empty(), "a session was replaced");
        assert!(links.update(at(2.0), &cut).is_empty());
        assert!(links.update(at(3.9), &cut).is_empty());
        assert_eq!(links.update(at(4.0), &cut), [(A, B)].into());
        assert_eq!(links.update(at(5.0), &mended), [(A, B)].into());
        assert_eq!(links.update(at(14.0), &cut), [(A, B)].into(), "the link is not reliable yet");
        assert_eq!(links.update(at(15.0), &mended), [(A, B)].into());
        assert_eq!(links.update(at(24.9), &mended), [(A, B)].into());
        assert!(links.update(at(25.0), &mended).is_empty());
        assert!(links.0.is_empty());
    }

    #[test]
    fn a_new_controller_keeps_cut_links_until_both_ends_report() {
        let none = BTreeSet::new();
        let mut links = Links::new(&[(A, B)].into());
        let silent = BTreeMap::from([(A, Some(&none)), (B, None)]);
        assert_eq!(links.update(at(0.0), &silent), [(A, B)].into());
        assert_eq!(links.update(at(20.0), &silent), [(A, B)].into());
        let reported = BTreeMap::from([(A, Some(&none)), (B, Some(&none))]);
        assert_eq!(links.update(at(20.0), &reported), [(A, B)].into());
        assert!(links.update(at(30.0), &reported).is_empty());
        assert!(Links::new(&[(A, B)].into()).update(at(0.0), &[(A, Some(&none))].into()).is_empty(), "B has stopped");
    }

    #[test]
    fn pauses_of_the_controller_do_not_count() {
        let b = BTreeSet::from([B]);
        let cut = BTreeMap::from([(A, Some(&b)), (B, None)]);
        let mut links = Links::default();
        links.update(at(0.0), &cut);
        links.excuse(Duration::from_secs(8));
        assert!(links.update(at(9.0), &cut).is_empty());
        assert_eq!(links.update(at(10.0), &cut), [(A, B)].into());
    }
}
