//! Which offset a group gets in a partition when its offsets are copied to another cluster.
//!
//! The clusters have equal offsets, so nothing is translated. The cluster that is written refuses offsets of a group that has
//! members there.
//!
//! **Invariants:**
//! - A group gets no offset that an open transaction may still change, and none beyond the end of the log.
//! - While a mirror follows, an offset is lowered only if it is known to be a copy. Otherwise it may be progress made here.

/// The leader epoch of copied offsets. With an epoch of another cluster, a consumer starts again from 0, or reads nothing.
const NO_EPOCH: i32 = -1;

/// The metadata of a copied offset that has none of its own. It names the offset, since some clients commit again the metadata
/// that they have read.
///
/// Kafka Streams decodes metadata as Base64, and old releases fail if it is not. These 36 characters are Base64, and their first
/// byte, 114, is a version that Streams ignores.
pub fn offset_tag(offset: i64) -> String {
    format!("chronik/mirror/{offset:021}")
}

/// Whether this is the [`offset_tag`] of the offset, or that of release 0.2.0.
pub fn is_offset_tag(metadata: &str, offset: i64) -> bool {
    ["chronik/mirror/", "chronik.mirror="]
        .iter()
        .any(|form| metadata.strip_prefix(form).is_some_and(|it| it.parse() == Ok(offset)))
}

/// The metadata for a copy at `offset` of the offset `source`. Metadata describes the group's state at its own offset only.
pub fn metadata(way: Way, offset: i64, source: i64, of_source: &str) -> String {
    match way {
        _ if offset == source && !of_source.is_empty() && !is_offset_tag(of_source, source) => of_source.to_owned(),
        Way::In => offset_tag(offset),
        Way::Back => String::new(),
    }
}

/// Whether [`decide`] may have written a committed offset with this leader epoch and metadata. Otherwise a client has.
pub fn may_be_copy(leader_epoch: i32, metadata: &str) -> bool {
    leader_epoch == NO_EPOCH && !metadata.is_empty()
}

/// The direction of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// From the source to the mirror.
    In,
    /// From the mirror to its former source, whose offsets are those from before the switch.
    Back,
}

/// What is known about a group in one partition. "Source" is the cluster that is read, "local" the one that is written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    pub source: i64,
    /// No open transaction has an offset of the group in this partition.
    pub is_stable: bool,
    pub local: Option<i64>,
    /// The high watermark.
    pub local_end: i64,
    /// An offset that is known to be a copy: this process has last committed it or found it equal, or it has its [`offset_tag`].
    pub copied: Option<i64>,
    /// An equal offset must be committed again, so that it does not expire.
    pub is_due: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Commit {
        offset: i64,
        leader_epoch: i32,
    },
    /// The group has the offset already.
    Equal,
    /// The local offset stays, since it may be progress made there.
    Keep,
    /// Ask again when the transaction has ended.
    Unstable,
}

pub fn decide(way: Way, seen: &Seen) -> Decision {
    if !seen.is_stable {
        return Decision::Unstable;
    }
    let offset = seen.source.min(seen.local_end);
    let commit = Decision::Commit { offset, leader_epoch: NO_EPOCH };
    let Some(local) = seen.local else { return commit };
    if local == offset {
        return if seen.is_due { commit } else { Decision::Equal };
    }
    // The group has done nothing in the mirror, and has moved at the former source.
    if way == Way::Back && seen.copied == Some(seen.source) && local <= seen.local_end {
        return Decision::Keep;
    }
    // A copy follows the source also backwards, or the group would skip what it was reset to read again.
    let is_copy = seen.copied == Some(local);
    let is_ahead = local > offset;
    // The group was set back here, and has done nothing at the source since.
    let was_set_back = seen.copied.is_some_and(|copied| offset <= copied);
    if way == Way::In && !is_copy && (is_ahead || was_set_back) { Decision::Keep } else { commit }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(source: i64, local: Option<i64>, copied: Option<i64>) -> Seen {
        Seen { source, is_stable: true, local, local_end: 100, copied, is_due: false }
    }

    fn commit(offset: i64) -> Decision {
        Decision::Commit { offset, leader_epoch: -1 }
    }

    #[test]
    fn a_stable_offset_is_copied_up_to_the_end_and_without_its_epoch() {
        for way in [Way::In, Way::Back] {
            assert_eq!(decide(way, &seen(7, None, None)), commit(7));
            assert_eq!(decide(way, &seen(7, Some(3), None)), commit(7));
            assert_eq!(decide(way, &seen(500, Some(3), Some(3))), commit(100));
            assert_eq!(decide(way, &seen(500, Some(100), None)), Decision::Equal);
            assert_eq!(decide(way, &Seen { is_stable: false, ..seen(7, None, None) }), Decision::Unstable);
        }
    }

    #[test]
    fn progress_made_here_stays_until_the_source_passes_it() {
        assert_eq!(decide(Way::In, &seen(7, Some(9), None)), Decision::Keep);
        assert_eq!(decide(Way::In, &seen(8, Some(9), Some(7))), Decision::Keep);
        assert_eq!(decide(Way::In, &Seen { is_due: true, ..seen(7, Some(2), Some(7)) }), Decision::Keep);
        assert_eq!(decide(Way::In, &seen(10, Some(9), Some(7))), commit(10));
    }

    #[test]
    fn metadata_stays_with_its_offset_and_a_tag_stays_in_the_mirror() {
        assert_eq!([Way::In, Way::Back].map(|way| metadata(way, 7, 7, "state")), ["state", "state"]);
        let offset_tag = "chronik/mirror/000000000000000000007";
        for (source, of_source) in [(7, ""), (9, "state"), (7, "chronik.mirror=7"), (7, offset_tag)] {
            assert_eq!([Way::In, Way::Back].map(|way| metadata(way, 7, source, of_source)), [offset_tag, ""]);
        }
    }

    #[test]
    fn a_copy_follows_a_reset_of_the_source() {
        assert_eq!(decide(Way::In, &seen(0, Some(9), Some(9))), commit(0));
        assert_eq!(decide(Way::Back, &seen(0, Some(9), None)), commit(0));
    }

    #[test]
    fn an_offset_is_committed_again_before_it_expires_and_after_it_is_gone() {
        assert_eq!(decide(Way::In, &Seen { is_due: true, ..seen(7, Some(7), Some(7)) }), commit(7));
        assert_eq!(decide(Way::In, &seen(7, None, Some(7))), commit(7));
    }
}
