//! Changes of topics: one module for each. [`guards`]: warnings before a deletion.

pub mod change;
pub mod create;
pub mod delete;
pub mod guards;
pub mod patterns;
pub mod undo;
