//! Changes of topics: one module for each. [`guards`]: refusals and warnings before a deletion.
//! [`patterns`]: matches the names of topics.

pub mod change;
pub mod create;
pub mod delete;
pub mod guards;
pub mod patterns;
pub mod undo;
