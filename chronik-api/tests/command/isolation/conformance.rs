//! Runs the conformance suite of storage engines through the process of a plug-in.

use super::nodes::segment_plugin;
use crate::executable::PROGRAM;
use chronik_api::config::{Config, ConfiguredPlugin, Engine, PluginOptions};
use chronik_conformance::wal::Directory;
use chronik_node::supervisor::{IsolatedEngine, Launch, Setup};
use std::path::PathBuf;
use std::sync::Arc;

/// `library` builds the plug-in in a directory.
fn isolated(library: fn(&std::path::Path) -> PathBuf) -> Directory {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build().expect("threads");
    let scratch = tempfile::tempdir().expect("a directory");
    let options = PluginOptions { path: Some(library(scratch.path())), ..PluginOptions::default() };
    let plugin = ConfiguredPlugin { at: String::new(), engine: Engine::Plugin, options };
    Directory::new(move |directory| {
        let (mut config, _holds_the_library) = (Config::default(), &scratch);
        (config.node.data_dir, config.log.level) = (directory.to_owned(), "error".into());
        let setup = Setup::of_plugin(&config, &plugin);
        let launch = Launch { program: PROGRAM.into(), setup, verify: None, processes: Arc::default() };
        Arc::new(runtime.block_on(IsolatedEngine::start(launch)).expect("it starts"))
    })
}

mod with_segments {
    chronik_conformance::wal_suite!(super::isolated(|_| super::segment_plugin()));
}

mod in_c {
    chronik_conformance::wal_suite!(super::isolated(|scratch| super::super::nodes::compile(
        scratch,
        "plain.so",
        &["-DVERSION=1"]
    )));
}
