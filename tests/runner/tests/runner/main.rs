//! Tests of the runner, and of the rules that keep the build of the workspace short.

mod jobs;
mod selection;
mod workspace;
