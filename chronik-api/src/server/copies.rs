//! Gives the copies of a broker for tests the function that runs a broker.

use super::{ServeError, Up};
use crate::config::Config;
use crate::faults::Options;
use crate::faults::copies::{Announce, Copies, Failed, Ready, Shared};
use chronik_core::causes::with_causes;
use chronik_kafka::broker::Broker;
use chronik_node::cluster::StartOptions;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use std::ops::RangeInclusive;
use std::sync::Arc;
use tokio::sync::watch;

impl Copies {
    pub fn new(
        original: Arc<Broker>,
        shared: Shared,
        ports: Option<RangeInclusive<u16>>,
        stopping: watch::Receiver<bool>,
    ) -> Arc<Self> {
        Self::with(run_broker, original, shared, ports, stopping)
    }
}

fn run_broker<'a>(
    config: Config,
    faults: Options,
    shutdown: BoxFuture<'a, ()>,
    announce: Announce<'a>,
) -> BoxFuture<'a, Result<(), Failed>> {
    let options = StartOptions { faults: Some(faults), ..StartOptions::default() };
    let announce = move |_: &Config, up: &Up| {
        if let (Some(control), Some((_, bound, advertised))) = (up.control.clone(), up.listeners.first()) {
            let registry_port = up.registry.map(|bound| bound.port());
            announce(Ready { control, bootstrap: advertised.to_string(), port: bound.port(), registry_port });
        }
    };
    let failed = |error: ServeError| Failed {
        why: with_causes(&error),
        address: if let ServeError::Listen { address, .. } = error { Some(address) } else { None },
    };
    Box::pin(super::run(config, options, shutdown, announce).map_err(failed))
}
