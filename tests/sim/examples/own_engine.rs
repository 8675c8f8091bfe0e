//! Tests a storage engine from a Rust crate in simulated clusters. All options of `chronik-sim` work:
//! `cargo run --profile search -p chronik-sim --example own_engine -- --seeds 100`

use chronik_sim::own_engine::OwnEngine;
use chronik_storage_memory::MemoryEngine;
use std::error::Error;
use std::process::ExitCode;
use std::sync::Arc;

fn main() -> Result<ExitCode, Box<dyn Error>> {
    // Replace this by an engine of your own, which keeps its data in the directory.
    let engine = OwnEngine::new("mine", |_directory| Ok(Arc::new(MemoryEngine::new(1 << 30))))?;
    Ok(chronik_sim::cli::run(Some(engine)))
}
