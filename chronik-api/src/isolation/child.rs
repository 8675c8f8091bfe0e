//! Starts the engine in the process of a shadow or of an isolated plug-in.

use crate::config::{Config, Engine};
use crate::logging;
use chronik_core::causes::with_causes;
use chronik_node::assemble::{engines, owners, plugin};
use chronik_node::supervisor::Setup;
use chronik_plugin_isolation::child::{self, Purpose, Started};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// Serves the broker until it closes the socket.
pub fn run() -> io::Result<()> {
    child::run(async |sent, purpose| start(&Setup { sent }, purpose).await)
}

async fn start(setup: &Setup, purpose: Purpose) -> Result<Started, String> {
    let (config, release) = (setup.config(), env!("CARGO_PKG_VERSION"));
    tokio::spawn(logging::start_in_child(&config.log).run());
    if setup.sent.release != release {
        return Err(format!("the program was replaced by release {release}: restart the broker"));
    }
    let Some(options) = setup.plugin().filter(|_| !setup.sent.is_shadow) else {
        let engine = engines::start_one(&config, &setup.sent.engine, setup.plugin()).await;
        return Ok(Some((setup.sent.engine.clone(), engine.map_err(|why| with_causes(&why))?)));
    };
    let name = if setup.sent.engine == Engine::Plugin.word() {
        Engine::Plugin
    } else {
        Engine::Named(setup.sent.engine.clone())
    };
    if purpose == Purpose::Inspect {
        plugin::inspect(&config, &name, &options).await.map_err(|why| with_causes(&why))?;
        return owners::check_plugin(&config, &name, &options).await.map(|()| None).map_err(|why| with_causes(&why));
    }
    wait_for_former_process(&config, &name);
    // The broker verifies the records.
    let started = plugin::start_as_owner(&config, &name, &options, None).await.map_err(|why| with_causes(&why))?;
    Ok(Some((started.label, started.engine)))
}

/// A process that was killed may still be writing. Each one locks the file with its id until it ends.
fn wait_for_former_process(config: &Config, name: &Engine) {
    let path = plugin::directory(config, name).with_extension("pid");
    let lock = |path: &Path| {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let mut file = File::options().create(true).append(true).open(path)?;
        file.lock()?;
        let written = file.set_len(0).and_then(|()| file.write_all(format!("{}\n", std::process::id()).as_bytes()));
        std::mem::forget(file);
        written
    };
    // The engine must also start on a full disk.
    if let Err(why) = lock(&path) {
        tracing::warn!("{} cannot be written: {why}", path.display());
    }
}
