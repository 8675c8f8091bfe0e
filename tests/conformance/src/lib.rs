//! Test suites for all implementations of chronik's traits.
//!
//! A suite is a list of rules. Each rule is a sentence of the trait's contract, with a test that fails if the sentence
//! does not hold. An implementation runs a suite with one line in its own tests; see [`wal`] and, with the feature
//! `link`, `link`.

#![deny(unsafe_code)]

#[cfg(feature = "link")]
pub mod link;
pub mod wal;
