//! This crate is empty. Its examples are the released programs in `copies`, which must still compile. See `README.md`.
