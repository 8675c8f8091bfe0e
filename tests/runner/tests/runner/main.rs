//! Tests of the runner, and of the rules that keep the build of the workspace short.

mod affected;
mod budget;
mod inputs;
mod jobs;
mod passes;
mod selection;
mod workspace;
