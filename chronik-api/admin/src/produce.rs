//! Builds records from what people type: [`json`] lines, [`one`] record of the console, and dead [`letters`].

pub mod encode;
pub mod json;
pub mod letters;
pub mod one;
