//! The program behind `tests/run`. It needs nothing but cargo, which a new developer has anyway.
//!
//! - [`plan`]: the table of all parts. [`part`]: what a part is, and which tests belong to it.
//! - [`inputs`]: the files that a part depends on. [`affected`]: the table from folders to the parts that test them.
//! - [`workspace`]: asks cargo and git for packages, test programs and changes.
//! - [`jobs`]: runs processes at the same time, each with a time limit.
//! - [`passed`]: remembers the tests that have passed with the present inputs.
//! - [`summary`]: counts the results. [`options`]: what a run selects. [`tools`]: installs clients and tools.
//! - [`slow`]: the tests that only the full run has. [`budget`]: warns if the quick run or CI needs too much processor time.
//! - [`run`]: puts it all together.

pub mod affected;
pub mod budget;
pub mod inputs;
pub mod jobs;
pub mod options;
pub mod part;
pub mod passed;
pub mod plan;
pub mod run;
pub mod slow;
pub mod summary;
pub mod tools;
pub mod workspace;

/// An error ends the run, and is printed as it is.
pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
