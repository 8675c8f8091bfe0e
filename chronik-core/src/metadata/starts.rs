//! The starts of a data directory, by which a node finds out that its directory is an older copy.
//!
//! Each start gets the next number and a random tag. Both are durable before the process registers, and its incarnation
//! contains them. So a directory knows every registration that was made from it, even one whose answer a power cut has
//! prevented. A registration that it does not know was made from a later state of the directory, or from another copy.
//!
//! | Bytes of an incarnation | Content |
//! |---|---|
//! | 0 to 3 | [`NUMBERED`]. Earlier releases and single brokers draw all bytes at random |
//! | 4 to 7 | the number of the start |
//! | 8 to 14 | its tag |
//! | 15 | counts the registrations of one process |

use super::image::Image;
use super::records::{Facts, Record};
use crate::ids::NodeId;
use std::collections::VecDeque;

const NUMBERED: [u8; 4] = [0xc7, 0x5a, 0x3e, 0x01];
/// The number of starts that a directory remembers. An older registration proves nothing.
const STARTS_MAX: usize = 128;
const TAG_BYTES: usize = 7;

/// The latest starts of a data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Starts {
    /// The number of the present start.
    number: u32,
    /// The present one is the first.
    tags: VecDeque<[u8; TAG_BYTES]>,
}

impl Starts {
    /// Adds the present start to those that [`Starts::to_bytes`] has stored.
    pub fn after(stored: Option<&[u8]>, random: [u8; 16]) -> Self {
        let (number, tags) = stored.and_then(<[u8]>::split_first_chunk).unwrap_or((&[0; 4], &[]));
        let tags = random.as_chunks().0.iter().take(1).chain(tags.as_chunks().0);
        Self { number: u32::from_be_bytes(*number).saturating_add(1), tags: tags.take(STARTS_MAX).copied().collect() }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        self.number.to_be_bytes().into_iter().chain(self.tags.iter().flatten().copied()).collect()
    }

    /// The incarnation of this process, from which [`next_incarnation`] derives that of each registration.
    pub fn incarnation(&self) -> [u8; 16] {
        let bytes = NUMBERED.into_iter().chain(self.to_bytes()).take(15);
        let mut incarnation = [0; 16];
        incarnation.iter_mut().zip(bytes).for_each(|(to, byte)| *to = byte);
        incarnation
    }

    /// Whether this process has registered with the incarnation.
    pub fn is_present(&self, incarnation: &[u8; 16]) -> bool {
        self.incarnation()[..15] == incarnation[..15]
    }

    /// Whether a registration with this directory's id was made by a start that this directory has not had.
    pub fn lacks(&self, incarnation: &[u8; 16]) -> bool {
        let [m0, m1, m2, m3, n0, n1, n2, n3, tag @ .., _] = *incarnation;
        let age = self.number.checked_sub(u32::from_be_bytes([n0, n1, n2, n3]));
        [m0, m1, m2, m3] == NUMBERED && age.is_none_or(|age| self.tags.get(age as usize).is_some_and(|own| *own != tag))
    }
}

/// The incarnation for another registration of the same process.
pub fn next_incarnation(mut incarnation: [u8; 16]) -> [u8; 16] {
    incarnation[15] = incarnation[15].wrapping_add(1);
    incarnation
}

/// The directory id and the incarnation of a node's last registration. `unapplied` are the entries after the image, the last one
/// first. They count even if they are not committed: they prove that the start has happened.
pub fn last_registration<'a>(
    image: &Image,
    unapplied: impl Iterator<Item = &'a [u8]>,
    node: NodeId,
) -> Option<[[u8; 16]; 2]> {
    let records = unapplied.filter_map(|data| Facts::from_bytes(data).ok());
    let found = records.flat_map(|facts| facts.records.into_iter().rev()).find_map(|record| match record {
        Record::RegisterBroker(it) if it.node_id == node.0 => {
            Some([it.directory_id.try_into().ok()?, it.incarnation.try_into().ok()?])
        }
        _ => None,
    });
    found.or_else(|| image.broker(node).map(|broker| [broker.directory_id, broker.incarnation]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restarted(starts: &Starts, random: u8) -> Starts {
        Starts::after(Some(&starts.to_bytes()), [random; 16])
    }

    #[test]
    fn an_older_copy_lacks_the_later_starts_however_often_it_starts() {
        let snapshot = Starts::after(None, [1; 16]);
        let second = restarted(&snapshot, 2);
        let third = restarted(&second, 3);
        let mut copy = snapshot.clone();
        for random in 10..20 {
            copy = restarted(&copy, random);
            assert!(copy.lacks(&second.incarnation()) && copy.lacks(&next_incarnation(third.incarnation())));
            assert!(!copy.lacks(&snapshot.incarnation()));
        }
    }

    #[test]
    fn starts_that_end_before_or_during_their_registration_are_no_rollback() {
        let registered = Starts::after(None, [0; 16]);
        let mut starts = registered.clone();
        for random in 1..=255 {
            let before = starts.incarnation();
            starts = restarted(&starts, random);
            assert!(!starts.lacks(&before) && !starts.lacks(&registered.incarnation()));
            assert!(starts.is_present(&next_incarnation(starts.incarnation())) && !starts.is_present(&before));
        }
        assert_eq!(starts.to_bytes().len(), 4 + STARTS_MAX * TAG_BYTES);
        assert!(!starts.lacks(&[0xee; 16]), "a registration of an earlier release");
    }
}
