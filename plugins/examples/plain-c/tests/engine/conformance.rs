//! Runs the conformance suite on the engine in plain C.

use chronik_base::wal::WalEngine;
use chronik_conformance::wal::Directory;
use chronik_plugin_host::{PluginEngine, PluginOptions};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use tempfile::TempDir;

/// Compiled once. The directory is kept until the tests have ended.
pub static LIBRARY: LazyLock<(TempDir, PathBuf)> = LazyLock::new(|| {
    let scratch = tempfile::tempdir().expect("a directory for temporary files is there");
    let library = chronik_plugin_plain_c::build(scratch.path()).expect("a C compiler builds it");
    (scratch, library)
});

fn start(directory: &Path) -> Arc<dyn WalEngine> {
    let options = PluginOptions::new(LIBRARY.1.clone(), directory.to_owned());
    Arc::new(PluginEngine::start(options).expect("the plug-in starts"))
}

chronik_conformance::wal_suite!(Directory::new(start));
