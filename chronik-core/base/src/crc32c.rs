//! CRC-32C (Castagnoli polynomial, as in iSCSI: RFC 3720, appendix B.4). Kafka's record batches and all data on disk
//! carry this checksum.
//!
//! The broker computes it for every byte that it receives, and again for every byte that it reads from a file for the first
//! time. On processors with a slow CRC instruction, no other function takes more of the broker's time. The library
//! therefore uses the CRC instruction and carry-less multiplication at the same time.

use crc_fast::{CrcAlgorithm, Digest};

/// The checksum of `bytes`.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Extends a checksum: returns the checksum of the bytes that `crc` covers, followed by `bytes`. The checksum of no
/// bytes is zero.
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    // The internal state is the complement of the checksum.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

/// The checksum of two byte sequences, one after the other, from their own checksums. Takes some microseconds, whatever
/// their lengths.
pub fn crc32c_join(front: u32, back: u32, back_bytes: usize) -> u32 {
    crc_fast::checksum_combine(CrcAlgorithm::Crc32Iscsi, front.into(), back.into(), back_bytes as u64) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 3720, appendix B.4.
    #[test]
    fn matches_the_examples_of_the_rfc() {
        let up: Vec<u8> = (0..32).collect();
        let down: Vec<u8> = (0..32).rev().collect();
        let examples: [(&[u8], u32); 4] =
            [(&[0; 32], 0x8a91_36aa), (&[0xff; 32], 0x62a8_ab43), (&up, 0x46dd_794e), (&down, 0x113f_db5c)];
        for (bytes, crc) in examples {
            assert_eq!(crc32c(bytes), crc, "{bytes:?}");
        }
    }

    /// The input is long enough for all implementations that the library selects from. The reference computes bit by
    /// bit.
    #[test]
    fn matches_the_bitwise_definition_for_any_split() {
        let bytes: Vec<u8> = (0..5_000u32).map(|nth| (nth.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        let bit_by_bit = |bytes: &[u8]| {
            let by_bits = |state: u32, byte: &u8| {
                (0..8).fold(state ^ u32::from(*byte), |state, _| {
                    (state >> 1) ^ if state & 1 == 1 { 0x82f6_3b78 } else { 0 }
                })
            };
            !bytes.iter().fold(!0, by_bits)
        };
        let whole = bit_by_bit(&bytes);
        assert_eq!(crc32c(&bytes), whole);
        for cut in (0..300).chain([511, 512, 1023, 1024, 4096, 4999, 5000]) {
            let (front, back) = bytes.split_at(cut);
            assert_eq!(crc32c(front), bit_by_bit(front), "the first {cut} bytes");
            assert_eq!(crc32c_append(crc32c(front), back), whole, "cut at {cut}");
            assert_eq!(crc32c_join(crc32c(front), crc32c(back), back.len()), whole, "joined at {cut}");
        }
        assert_eq!((crc32c(&[]), crc32c_append(0, &bytes)), (0, whole));
    }
}
