//! Record bytes as an ordered list of shared slices. Bytes that were received in one frame can be written to disk and
//! sent to followers and consumers without being copied into one buffer.
//!
//! A payload can also hold a few bytes inline, before the slices. Each leader writes a new header for a batch, and
//! copying 61 bytes takes less time than an allocation and its atomic reference count.

use crate::crc32c::{crc32c, crc32c_append, crc32c_join};
use bytes::Bytes;
use smallvec::SmallVec;

/// Maximum number of inline bytes. A batch header fits.
pub const HEAD_BYTES_MAX: usize = 63;

/// From this length on, joining checksums takes less time than computing one.
const JOINED_BYTES_MIN: usize = 2 << 10;

/// Shared slices. Usually there is one: the body of a batch.
pub type SharedBytes = SmallVec<[Bytes; 1]>;

/// Field order and alignment let the compiler copy the bytes in whole words.
#[repr(C, align(8))]
#[derive(Clone, Copy, Debug)]
struct Head {
    bytes: [u8; HEAD_BYTES_MAX],
    len: u8,
}

impl Default for Head {
    fn default() -> Self {
        Self { len: 0, bytes: [0; HEAD_BYTES_MAX] }
    }
}

/// A cheaply cloned list of byte slices that reads as one sequence. Never holds an empty slice.
#[derive(Clone, Debug, Default)]
pub struct Payload {
    parts: SharedBytes,
    len: usize,
    head: Head,
    /// The position of an inline byte, and the checksum of all bytes from there on, if it was verified.
    verified: Option<(u8, u32)>,
}

impl Payload {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a payload from a batch: **copies** the header inline and shares the records.
    #[inline]
    pub fn batch<const N: usize>(header: &[u8; N], records: Bytes) -> Self {
        const { assert!(N <= HEAD_BYTES_MAX, "the header does not fit") };
        let parts = if records.is_empty() { SharedBytes::new() } else { SharedBytes::from_buf([records]) };
        let len = N + parts.first().map_or(0, Bytes::len);
        let mut payload = Self { parts, len, head: Head::default(), verified: None };
        payload.head.bytes[..N].copy_from_slice(header);
        payload.head.len = N as u8;
        payload
    }

    /// **Copies** the bytes: inline if there are at most [`HEAD_BYTES_MAX`].
    pub fn copied(bytes: &[u8]) -> Self {
        let mut payload = Self { len: bytes.len(), ..Self::default() };
        match payload.head.bytes.get_mut(..bytes.len()) {
            Some(head) => {
                head.copy_from_slice(bytes);
                payload.head.len = bytes.len() as u8;
            }
            None => payload.parts.push(Bytes::copy_from_slice(bytes)),
        }
        payload
    }

    /// Sets the checksum of all bytes from `from` on, which is the position of an inline byte. The caller has verified it.
    pub fn with_verified_checksum(mut self, from: usize, crc: u32) -> Self {
        debug_assert!(from <= self.head().len());
        self.verified = u8::try_from(from).ok().map(|from| (from, crc));
        self
    }

    /// The CRC-32C checksum of all bytes. Does not read them all if a part of it is known.
    pub fn crc32c(&self) -> u32 {
        match self.verified {
            Some((from, crc)) if self.len >= JOINED_BYTES_MIN => {
                let from = usize::from(from);
                crc32c_join(crc32c(&self.head()[..from]), crc, self.len - from)
            }
            _ => self.slices().fold(0, crc32c_append),
        }
    }

    /// Total length in bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn push(&mut self, part: Bytes) {
        if !part.is_empty() {
            self.verified = None;
            self.len += part.len();
            self.parts.push(part);
        }
    }

    /// Appends another payload. **Copies** the other's inline bytes, unless `self` is empty.
    pub fn append(&mut self, other: Payload) {
        if self.is_empty() {
            *self = other;
        } else {
            other.into_iter().for_each(|part| self.push(part));
        }
    }

    /// The slices in order.
    pub fn slices(&self) -> impl Iterator<Item = &[u8]> {
        let head = Some(self.head()).filter(|head| !head.is_empty());
        head.into_iter().chain(self.parts.iter().map(|part| &part[..]))
    }

    /// The number of slices.
    pub fn slices_len(&self) -> usize {
        usize::from(self.head.len > 0) + self.parts.len()
    }

    /// The inline bytes, which come first.
    pub fn head(&self) -> &[u8] {
        &self.head.bytes[..usize::from(self.head.len)]
    }

    /// The shared slices, which follow the inline bytes.
    pub fn shared(&self) -> &[Bytes] {
        &self.parts
    }

    /// Removes and returns the shared slices. Only the inline bytes remain.
    pub fn take_shared(&mut self) -> SharedBytes {
        self.len = usize::from(self.head.len);
        self.verified = None;
        std::mem::take(&mut self.parts)
    }

    /// **Copies**, unless the payload is a single shared slice. Meant for tools, tests and small records.
    pub fn to_bytes(&self) -> Bytes {
        match (self.head(), self.parts.as_slice()) {
            ([], []) => Bytes::new(),
            ([], [only]) => only.clone(),
            _ => self.slices().collect::<Vec<_>>().concat().into(),
        }
    }
}

impl From<Bytes> for Payload {
    fn from(part: Bytes) -> Self {
        let mut payload = Payload::new();
        payload.push(part);
        payload
    }
}

impl FromIterator<Bytes> for Payload {
    fn from_iter<I: IntoIterator<Item = Bytes>>(parts: I) -> Self {
        let mut payload = Payload::new();
        parts.into_iter().for_each(|part| payload.push(part));
        payload
    }
}

/// **Copies** the inline bytes.
impl IntoIterator for Payload {
    type Item = Bytes;
    type IntoIter = std::iter::Chain<std::option::IntoIter<Bytes>, <SharedBytes as IntoIterator>::IntoIter>;
    fn into_iter(self) -> Self::IntoIter {
        let head = (self.head.len > 0).then(|| Bytes::copy_from_slice(self.head()));
        head.into_iter().chain(self.parts)
    }
}

/// Payloads are equal if their bytes are equal, no matter how they are sliced.
impl PartialEq for Payload {
    fn eq(&self, other: &Self) -> bool {
        let mut others = other.slices();
        let mut rest: &[u8] = &[];
        self.len == other.len
            && self.slices().all(|mut slice| {
                while !slice.is_empty() {
                    if rest.is_empty() {
                        rest = others.next().expect("the lengths are equal");
                    }
                    let common = slice.len().min(rest.len());
                    if slice[..common] != rest[..common] {
                        return false;
                    }
                    (slice, rest) = (&slice[common..], &rest[common..]);
                }
                true
            })
    }
}

impl Eq for Payload {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equality_ignores_slicing() {
        let whole = Payload::from(Bytes::from_static(b"abcdef"));
        let cut: Payload = [&b"ab"[..], b"", b"cdef"].into_iter().map(Bytes::from_static).collect();
        assert_eq!(whole, cut);
        assert_eq!(cut, whole);
        for other in [&b"xbcdef"[..], b"abxdef", b"abcdex", b"abcde"] {
            let other: Payload = [&other[..3], &other[3..]].into_iter().map(Bytes::from_static).collect();
            assert!(other != cut && whole != other, "{other:?}");
        }
        assert_eq!((cut.len(), cut.slices_len()), (6, 2));
        assert_eq!(cut.to_bytes(), &b"abcdef"[..]);
    }

    #[test]
    fn batch_joins_header_and_records() {
        for records in [Bytes::new(), Bytes::from_static(b"abc")] {
            let mut payload = Payload::copied(&[b'h'; 61]);
            payload.push(records.clone());
            let batch = Payload::batch(&[b'h'; 61], records);
            assert_eq!((&batch, batch.len(), batch.slices_len()), (&payload, payload.len(), payload.slices_len()));
        }
    }

    #[test]
    fn a_verified_checksum_gives_the_checksum_of_all_bytes() {
        for bytes in [10, JOINED_BYTES_MIN, JOINED_BYTES_MIN + 1] {
            let records: Bytes = (0..bytes).map(|nth| nth as u8).collect();
            let plain = Payload::batch(&[7; 61], records);
            let checked = crc32c(&plain.to_bytes()[21..]);
            let mut payload = plain.clone().with_verified_checksum(21, checked);
            assert_eq!(payload.crc32c(), crc32c(&plain.to_bytes()), "{bytes} bytes");
            payload.push(Bytes::from_static(b"more"));
            assert_eq!(payload.crc32c(), crc32c(&payload.to_bytes()), "{bytes} bytes and more");
        }
    }

    #[test]
    fn inline_bytes_come_first_and_append_keeps_the_order() {
        let (short, long) = ([b'h'; HEAD_BYTES_MAX], [b'h'; HEAD_BYTES_MAX + 1]);
        for (first, shared) in [(&b""[..], 1), (b"h", 1), (&short, 1), (&long, 2)] {
            let mut payload = Payload::copied(first);
            assert_eq!((payload.len(), payload.is_empty()), (first.len(), first.is_empty()));
            payload.push(Bytes::from_static(b"abc"));
            assert_eq!((payload.shared().len(), payload.slices_len()), (shared, payload.slices().count()));
            let one = [first, b"abc"].concat();
            let same = payload.clone().into_iter().collect::<Vec<_>>().concat();
            assert_eq!((payload.to_bytes(), &same), (Bytes::from(one.clone()), &one));
            // Append to an empty payload, then to one that holds bytes.
            let mut two = Payload::new();
            two.append(payload.clone());
            two.append(payload);
            assert_eq!(two.to_bytes(), [&one[..], &one].concat());
        }
    }
}
