//! The process of an engine. Its standard input and output are the sockets to the broker.

mod calls;
mod reports;

use crate::connection::SILENCE_MAX;
use crate::failure::Failure;
use crate::setup::{Description, Setup};
use crate::wire::{Incoming, Kind, Message};
use calls::Server;
use chronik_base::wal::WalEngine;
use reports::Reports;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

/// A shadow leaves the processors to the broker, but still gets a share of them.
pub(crate) const SHADOW_NICENESS: i32 = 10;

/// What the broker has started the process for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Serve,
    /// Check the plug-in without starting its engine.
    Inspect,
}

/// The engine with its label, or `None` if it was only to be inspected.
pub type Started = Option<(String, Arc<dyn WalEngine>)>;

/// Serves the broker until it closes the socket. `start` creates the engine.
pub fn run(start: impl AsyncFnOnce(Setup, Purpose) -> Result<Started, String>) -> io::Result<()> {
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
    chronik_plugin_host::watch_calls(SILENCE_MAX..=SILENCE_MAX, |what| {
        tracing::error!(target: "chronik_api::isolation::child", "{what}: its process ends");
        crate::platform::exit_at_once()
    });
    let reports = Reports::start(to)?;
    let purpose = if first.kind == Kind::Inspect { Purpose::Inspect } else { Purpose::Serve };
    match runtime.block_on(start(setup, purpose)) {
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
