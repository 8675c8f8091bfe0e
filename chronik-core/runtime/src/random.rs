//! Random ids from the operating system. No other randomness gets into the metadata.

use chronik_core::ids::TopicId;

/// 16 random bytes.
pub fn identity() -> [u8; 16] {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system has randomness once it has booted");
    bytes
}

/// A candidate for a topic id. The controller generates another one if it is taken.
pub fn topic_id() -> TopicId {
    TopicId(identity())
}

/// A random number.
pub fn seed() -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = identity();
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}
