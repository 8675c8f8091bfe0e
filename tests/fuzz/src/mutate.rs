//! Mutates inputs: bytes, numbers, lengths in both of Kafka's encodings; moves, repeats and removes parts, and inserts
//! parts of other inputs. Positions near the point where decoding stopped the last time are preferred.

use crate::rng::Rng;

/// Numbers that often cause errors: around zero, and around the limits of every width.
const NUMBERS: [i64; 26] = [
    0,
    1,
    -1,
    2,
    -2,
    3,
    4,
    7,
    8,
    16,
    61,
    64,
    127,
    128,
    255,
    256,
    32767,
    32768,
    65535,
    65536,
    i32::MAX as i64,
    i32::MIN as i64,
    u32::MAX as i64,
    i64::MAX,
    i64::MIN,
    i64::MAX - 1,
];
/// Maximum number of mutations of an input at once.
const STEPS_MAX: usize = 6;
/// Maximum number of repetitions of a part: enough to match a changed count, and to reach memory limits.
const REPEATS_MAX: usize = 1024;

/// The parameters of a mutation.
#[derive(Clone, Copy, Debug)]
pub struct Material<'a> {
    /// Another input of the same target.
    pub other: &'a [u8],
    pub words: &'a [&'static [u8]],
    /// The position where decoding stopped.
    pub at: Option<usize>,
    pub bytes_max: usize,
}

/// Applies one or more mutations to `input`. Afterwards it has at most `bytes_max` bytes.
pub fn mutate(input: &mut Vec<u8>, material: &Material<'_>, rng: &mut Rng) {
    for _ in 0..rng.small(STEPS_MAX) {
        step(input, material, rng);
        input.truncate(material.bytes_max);
    }
}

fn position(input: &[u8], material: &Material<'_>, rng: &mut Rng) -> usize {
    match material.at {
        // The length or type that caused the error is before this position.
        Some(at) if rng.once_in(2) => (at + 1).saturating_sub(rng.index(12)).min(input.len()),
        _ => rng.index(input.len() + 1),
    }
}

fn step(input: &mut Vec<u8>, material: &Material<'_>, rng: &mut Rng) {
    let at = position(input, material, rng);
    match rng.index(13) {
        0 => {
            if let Some(byte) = input.get_mut(at) {
                *byte ^= 1 << rng.index(8);
            }
        }
        1 => {
            if let Some(byte) = input.get_mut(at) {
                *byte = rng.draw() as u8;
            }
        }
        2 => {
            let value = number(rng).to_be_bytes();
            let width = 1 << rng.index(4);
            overwrite(input, at, &value[8 - width..]);
        }
        3 => nudge(input, at, rng),
        4 => {
            let value = varint(rng);
            if rng.once_in(2) {
                overwrite(input, at, &value);
            } else {
                insert(input, at, &value);
            }
        }
        5 => {
            let count = rng.small(64);
            let bytes = rng.bytes(count);
            insert(input, at, &bytes);
        }
        6 => {
            let fill = if rng.once_in(3) { rng.draw() as u8 } else { rng.index(4) as u8 };
            insert(input, at, &vec![fill; rng.small(64)]);
        }
        7 => {
            let end = (at + rng.small(64)).min(input.len());
            input.drain(at..end);
        }
        8 => {
            let piece = input[at..(at + rng.small(256)).min(input.len())].to_vec();
            let to = rng.index(input.len() + 1);
            insert(input, to, &piece);
        }
        9 => {
            let piece = &input[at..(at + rng.small(64)).min(input.len())];
            let fits = material.bytes_max.saturating_sub(input.len()) / piece.len().max(1);
            let repeated = piece.repeat(rng.small(REPEATS_MAX).min(fits));
            insert(input, at, &repeated);
        }
        10 => {
            let from = rng.index(material.other.len() + 1);
            let end = (from + rng.small(1024)).min(material.other.len());
            let piece = &material.other[from..end];
            if rng.once_in(2) {
                overwrite(input, at, piece);
            } else {
                insert(input, at, piece);
            }
        }
        11 => {
            if rng.once_in(2) {
                input.truncate(at);
            } else {
                input.truncate(at);
                input.extend_from_slice(&material.other[at.min(material.other.len())..]);
            }
        }
        _ => match rng.pick(material.words) {
            Some(word) if rng.once_in(2) => overwrite(input, at, word),
            Some(word) => insert(input, at, word),
            None => insert(input, at, &(number(rng) as i32).to_be_bytes()),
        },
    }
}

fn number(rng: &mut Rng) -> i64 {
    let near = NUMBERS[rng.index(NUMBERS.len())];
    near.wrapping_add(rng.index(3) as i64 - 1)
}

/// Encodes a number as a varint, plain or zigzag, of up to ten bytes. Sometimes the varint is not terminated.
fn varint(rng: &mut Rng) -> Vec<u8> {
    let signed = number(rng);
    let mut value = if rng.once_in(2) { signed as u64 } else { ((signed << 1) ^ (signed >> 63)) as u64 };
    let mut out = Vec::with_capacity(10);
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(if rng.once_in(16) { 0xff } else { value as u8 });
    out
}

/// Changes a number of one to eight bytes by a small amount.
fn nudge(input: &mut [u8], at: usize, rng: &mut Rng) {
    let width = 1 << rng.index(4);
    let Some(field) = input.get_mut(at..at + width) else { return };
    let by = rng.below(33);
    let value = field.iter().fold(0u64, |value, byte| value << 8 | u64::from(*byte));
    let value = if rng.once_in(2) { value.wrapping_add(by) } else { value.wrapping_sub(by) };
    field.copy_from_slice(&value.to_be_bytes()[8 - width..]);
}

fn insert(input: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    input.splice(at..at, bytes.iter().copied());
}

fn overwrite(input: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    let end = (at + bytes.len()).min(input.len());
    input.splice(at..end, bytes.iter().copied());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutations_respect_the_maximum_length_and_mostly_change_the_input() {
        for seed in 0..4 {
            let mut rng = Rng::new(seed);
            let other: Vec<u8> = (0..100).collect();
            let mut unchanged = 0;
            for round in 0..20_000 {
                let before: Vec<u8> = (0..round as u8 % 90).collect();
                let material = Material { other: &other, words: &[b"word"], at: Some(round % 200), bytes_max: 120 };
                let mut after = before.clone();
                mutate(&mut after, &material, &mut rng);
                assert!(after.len() <= 120, "seed {seed}");
                unchanged += usize::from(after == before);
            }
            assert!(unchanged < 4_000, "seed {seed}: {unchanged} of 20000 inputs were not changed");
        }
    }
}
