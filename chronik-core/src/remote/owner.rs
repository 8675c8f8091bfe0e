//! Decides whether a cluster may write to an object store, delete in it, and rely on it.
//!
//! The owner leaves a [`Claim`] in the store, and renews it while its metadata changes. It commits each claim before it writes
//! it ([`Ownership`]). So a claim that the metadata lacks is another cluster's or a later state's, however far the metadata
//! advances afterwards. And a store that lacks the claim is another store, or an older copy.
//!
//! No claim is overwritten, and the greatest one counts. So the store needs no conditional writes.
//!
//! Each new owner begins a **generation** of the store with a **grant**: a claim that someone has written for its metadata. The
//! versions of its manifests begin at [`first_version`], so the name of each object shows its generation.
//!
//! [`first_version`]: crate::metadata::ownership::first_version

use super::keys::Name;
use crate::ids::NodeId;
use crate::metadata::Image;
use crate::metadata::history::{History, MetadataPosition, Standing};
use crate::metadata::ownership::{Claim, OWNERS, Ownership, VERSION_BITS};
use crate::metadata::remote::Head;
use std::cmp::Ordering;

/// The key that a node writes when it has found the claim of its cluster. It shows the others that it uses the same store.
pub fn node_key(node: NodeId) -> String {
    format!("{OWNERS}/node-{node}")
}

/// The generation after all these claims. It is not below that of the history.
pub fn next_generation(claims: impl IntoIterator<Item = Claim>, history: History) -> u32 {
    let last = claims.into_iter().map(|claim| claim.generation).max().unwrap_or(0);
    (last + 1).max(history.generation)
}

/// The generation in which an object with this version was written.
pub fn generation_of(version: i64) -> u32 {
    (version >> VERSION_BITS) as u32
}

/// Whether the owner of this generation may delete an object that [`super::garbage`] has selected. A former owner may have
/// committed objects that the metadata does not know. They stay until their offsets have expired.
pub fn may_delete(name: &Name, head: &Head, generation: u32) -> bool {
    match generation_of(name.stamp.version).cmp(&generation) {
        Ordering::Less => name.end <= head.start,
        Ordering::Equal => true,
        Ordering::Greater => false,
    }
}

const STOPPED: &str = "This node uploads, trims and deletes nothing";

/// Why a node must not change the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotOwner {
    #[error("this cluster is a read-only copy")]
    ReadOnly,
    #[error(
        "another cluster owns the store: {} of this cluster, which a restore or a recovery has made. {STOPPED}. Stop one of the two \
         clusters. To keep this one, run `chronik remote adopt`",
        .0.history
    )]
    Other(Claim),
    #[error(
        "the store was written with metadata that this cluster lacks (offset {}): its data directory is an older copy, or a copy \
         of it has run. {STOPPED}. Start the newest data directory or run `chronik remote restore`. To keep this one, run \
         `chronik remote adopt`",
        .0.position
    )]
    Newer(Claim),
    #[error(
        "the store of remote.url is an older copy of this cluster's store. {STOPPED}. Correct remote.url, or copy the rest of the \
         objects. To accept the copy, run `chronik remote adopt`"
    )]
    OlderCopy,
    #[error(
        "the store of remote.url is not the one that this cluster has written to. {STOPPED}. Correct remote.url or remote.endpoint, \
         or mount the same volume on all nodes. If that store is lost, run `chronik remote adopt`"
    )]
    OtherStore,
}

/// What the claims in a store mean for a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Owns,
    /// The controller must write the first claim.
    Unclaimed,
    /// The metadata was recovered from that of the owner. The controller must write this grant.
    Inherits(Claim),
    /// The controller must commit this grant.
    Granted(Claim),
    Refused(NotOwner),
}

/// Compares the claims in a store with the metadata.
pub fn judge(image: &Image, claims: &[Claim]) -> Verdict {
    let (Ownership { planned, written, is_read_only }, history) = (image.ownership(), image.history());
    if is_read_only {
        return Verdict::Refused(NotOwner::ReadOnly);
    }
    if let Some(&last) = claims.iter().max().filter(|last| Some(**last) > planned) {
        if last.history == history {
            let is_granted = last == Claim::grant(last.generation, history, planned);
            return if is_granted { Verdict::Granted(last) } else { Verdict::Refused(NotOwner::Newer(last)) };
        }
        let written_at = MetadataPosition {
            cluster_id: image.cluster_id().to_owned(),
            history: last.history,
            position: last.position,
        };
        let is_former = matches!(image.standing(&written_at), Standing::Known | Standing::Former)
            && planned.is_none_or(|planned| last.history >= planned.history);
        if !(image.has_unclaimed_history() && is_former) {
            return Verdict::Refused(NotOwner::Other(last));
        }
    } else if written.is_some() && !claims.iter().any(|claim| [written, planned].contains(&Some(*claim))) {
        return Verdict::Refused(if claims.is_empty() { NotOwner::OtherStore } else { NotOwner::OlderCopy });
    }
    if image.has_unclaimed_history() {
        // A restore that is not listed yet may have the next generation. Two owners of one generation delete each other's uploads.
        let generation = next_generation(claims.iter().copied().chain(planned), history) + 1;
        Verdict::Inherits(Claim::grant(generation, history, planned))
    } else if written.is_none() {
        Verdict::Unclaimed
    } else {
        Verdict::Owns
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{LeaderEpoch, Offset};
    use crate::metadata::controller::{FirstStart, bootstrap};
    use crate::metadata::ownership::first_version;
    use crate::metadata::records::Record;
    use crate::metadata::remote::Stamp;
    use crate::metadata::{ClusterDefaults, Delta, history};
    use crate::remote::keys::Kind;

    const FIRST: FirstStart = FirstStart { cluster_id: [1; 16] };

    fn after(image: &Image, records: &[Record]) -> Image {
        let mut next = image.clone();
        next.apply_entry(image.position().next, LeaderEpoch(1), records, &mut Delta::default()).expect("consistent");
        next
    }

    fn new_cluster() -> Image {
        let empty = Image::empty(ClusterDefaults::default());
        after(&empty, &bootstrap(&empty, FIRST).records)
    }

    fn with(image: &Image, claim: Claim) -> (Image, Claim) {
        assert_eq!(Claim::parse(&claim.key()), Some(claim));
        (after(image, &[Ownership::of(claim).to_record()]), claim)
    }

    fn renewed(image: &Image, nonce: u64) -> (Image, Claim) {
        with(image, image.next_claim(nonce))
    }

    #[test]
    fn only_the_store_with_the_last_claim_is_used() {
        assert_eq!(judge(&new_cluster(), &[]), Verdict::Unclaimed);
        let (old, first) = renewed(&new_cluster(), 7);
        let (new, second) = renewed(&old, 3);
        assert_eq!([judge(&new, &[second]), judge(&new, &[first, second])], [Verdict::Owns; 2]);
        assert_eq!(judge(&new, &[]), Verdict::Refused(NotOwner::OtherStore));
        assert_eq!(judge(&new, &[first]), Verdict::Refused(NotOwner::OlderCopy));
        let writing = after(&old, &[Ownership { planned: Some(second), ..old.ownership() }.to_record()]);
        assert_eq!([judge(&writing, &[first]), judge(&writing, &[second])], [Verdict::Owns; 2]);
        assert!(after(&Image::empty(ClusterDefaults::default()), &writing.to_records()).has_same_content(&writing));
    }

    #[test]
    fn older_metadata_stays_refused_until_it_gets_a_grant() {
        let (old, _) = renewed(&new_cluster(), 7);
        let (new, last) = renewed(&old, 3);
        let advanced = (0..10).fold(old.clone(), |image, _| after(&image, &[]));
        assert_eq!(judge(&advanced, &[last]), Verdict::Refused(NotOwner::Newer(last)));
        let (twin, of_twin) = renewed(&old, 4);
        assert_eq!(judge(&twin, &[last, of_twin]), Verdict::Owns);
        assert_eq!(judge(&new, &[last, of_twin]), Verdict::Refused(NotOwner::Newer(of_twin)));
        let grant = Claim::grant(1, old.history(), old.ownership().planned);
        assert_eq!(judge(&advanced, &[last, grant]), Verdict::Granted(grant));
        assert_eq!(judge(&new, &[last, grant]), Verdict::Refused(NotOwner::Newer(grant)));
    }

    #[test]
    fn a_recovered_cluster_inherits_the_store_unless_a_restore_has_taken_it() {
        let (old, first) = renewed(&new_cluster(), 7);
        let (new, last) = renewed(&old, 3);
        let recovered = after(&old, &history::branch(&old, [2; 16]).records);
        let grant = Claim::grant(2, recovered.history(), Some(first));
        assert_eq!([judge(&recovered, &[first]), judge(&recovered, &[last])], [Verdict::Inherits(grant); 2]);
        assert_eq!(judge(&recovered, &[]), Verdict::Refused(NotOwner::OtherStore));
        assert_eq!(judge(&new, &[last, grant]), Verdict::Refused(NotOwner::Other(grant)));
        let restore = Claim::of_restore(1, [3; 16]);
        assert_eq!(judge(&recovered, &[last, restore]), Verdict::Refused(NotOwner::Other(restore)));
        let (owner, _) = with(&recovered, grant);
        assert_eq!(judge(&owner, &[last, grant]), Verdict::Owns);
        let back = Claim::grant(3, new.history(), Some(last));
        assert_eq!(judge(&owner, &[grant, back]), Verdict::Refused(NotOwner::Other(back)));
    }

    #[test]
    fn a_restore_and_a_recovery_at_the_same_time_leave_one_owner_and_all_uploads() {
        let (old, first) = renewed(&new_cluster(), 7);
        let [recovered, restored] = [2, 3].map(|id| after(&old, &history::branch(&old, [id; 16]).records));
        let Verdict::Inherits(grant) = judge(&recovered, &[first]) else { panic!("it inherits") };
        let (recovered, grant) = with(&recovered, grant);
        let (restored, restore) = with(&restored, Claim::of_restore(1, [3; 16]));
        assert_ne!(grant.generation, restore.generation);
        assert_eq!(judge(&recovered, &[first, restore, grant]), Verdict::Owns);
        assert_eq!(judge(&restored, &[first, restore, grant]), Verdict::Refused(NotOwner::Other(grant)));
    }

    #[test]
    fn objects_of_other_generations_stay() {
        let head = Head { start: Offset(10), ..Head::default() };
        let deletes = |(generation, end)| {
            let stamp = Stamp { version: first_version(generation) + 5, ..Stamp::default() };
            may_delete(&Name { kind: Kind::Records, end: Offset(end), stamp }, &head, 1)
        };
        assert_eq!([(0, 10), (0, 11), (1, 11), (2, 10)].map(deletes), [true, false, true, false]);
    }
}
