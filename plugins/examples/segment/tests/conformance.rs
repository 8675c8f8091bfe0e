//! Runs the conformance suite through the plug-in interface.

use chronik_base::wal::WalEngine;
use chronik_conformance::wal::Directory;
use chronik_plugin_host::{PluginEngine, PluginOptions};
use std::path::{Path, PathBuf};
use std::sync::Arc;

fn library() -> PathBuf {
    chronik_kit::built::plugin("segment")
}

fn start(directory: &Path) -> Arc<dyn WalEngine> {
    let options = PluginOptions::new(library(), directory.to_owned());
    Arc::new(PluginEngine::start(options).expect("the plug-in starts"))
}

chronik_conformance::wal_suite!(Directory::new(start));
