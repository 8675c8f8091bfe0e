//! The process of an engine. Its standard input and output are the sockets to the broker.

mod calls;
mod reports;

use super::connection::SILENCE_MAX;
use super::failure::Failure;
use super::setup::{Description, Setup};
use super::wire::{Incoming, Kind, Message};
use crate::assemble::{engines, owners, plugin};
use crate::config::{Config, Engine};
use calls::Server;
use chronik_core::causes::with_causes;
use chronik_core::wal::WalEngine;
use reports::Reports;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;

/// A shadow leaves the processors to the broker, but still gets a share of them.
pub(super) const SHADOW_NICENESS: i32 = 10;

/// Serves the broker until it closes the socket.
pub fn run() -> io::Result<()> {
    let (mut from, to) = take_sockets()?;
    crate::platform::end_with_parent()?;
    for signal in [libc::SIGTERM, libc::SIGINT, libc::SIGHUP] {
        // A service manager signals all processes of a service, but the broker needs this one until it has stopped.
        // SAFETY: no handler is installed.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
    let first = loop {
        match from.take()? {
            Some(first) => break first,
            None => from.fill()?,
        }
    };
    let setup: Setup = serde_json::from_slice(&first.bytes.to_bytes())?;
    if setup.is_shadow {
        // Before threads are started, since they inherit it.
        let _may_be_refused = rustix::process::nice(SHADOW_NICENESS);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build()?;
    runtime.spawn(crate::cli::start_log(&setup.config().log).run());
    chronik_plugin_host::watch_calls(SILENCE_MAX..=SILENCE_MAX, |what| {
        tracing::error!("{what}: its process ends");
        crate::platform::exit_at_once()
    });
    let reports = Reports::start(to)?;
    match runtime.block_on(start(&setup, first.kind)) {
        Ok(Some((label, engine))) => {
            reports.set_engine(engine.clone());
            reports.answer(first.number, None, Ok(Description::encode(label, &*engine)));
            // An error would drop the runtime, which waits for the engine's calls.
            let _broker_has_left = Server::new(engine, reports, runtime.handle().clone()).run(&mut from);
            crate::platform::exit_at_once()
        }
        Ok(None) => reports.answer(first.number, None, Ok(Message::done(&[]))),
        Err(why) => reports.answer(first.number, None, Err(Failure::failed(why))),
    }
    reports.send(false);
    crate::platform::exit_at_once()
}

/// Moves the sockets to other descriptors, so that what a plug-in prints or reads cannot disturb them.
fn take_sockets() -> io::Result<(Incoming, UnixStream)> {
    let (from, to) = (io::stdin().as_fd().try_clone_to_owned()?, io::stdout().as_fd().try_clone_to_owned()?);
    let nothing = File::open("/dev/null")?;
    // SAFETY: the descriptors are open, and the standard streams stay open.
    if unsafe { libc::dup2(nothing.as_raw_fd(), 0) < 0 || libc::dup2(2, 1) < 0 } {
        return Err(io::Error::last_os_error());
    }
    Ok((Incoming::new(from.into()), to.into()))
}

/// Returns the engine with its label, or `None` if it was only to be inspected.
async fn start(setup: &Setup, kind: Kind) -> Result<Option<(String, Arc<dyn WalEngine>)>, String> {
    let (config, release) = (setup.config(), env!("CARGO_PKG_VERSION"));
    if setup.release != release {
        return Err(format!("the program was replaced by release {release}: restart the broker"));
    }
    let Some(options) = setup.plugin().filter(|_| !setup.is_shadow) else {
        let engine = engines::start_one(&config, &setup.engine, setup.plugin()).await;
        return Ok(Some((setup.engine.clone(), engine.map_err(|why| with_causes(&why))?)));
    };
    let name = if setup.engine == Engine::Plugin.word() { Engine::Plugin } else { Engine::Named(setup.engine.clone()) };
    if kind == Kind::Inspect {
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
