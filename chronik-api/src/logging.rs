//! Writes the log of this process to standard error.

use crate::config::{Log, LogFormat};
use chronik_admin::failure::Failure;
use chronik_node::log_limit::LogLimit;
use chronik_runtime::log_levels;
use chronik_web::bundle::recent_lines::RecentLines;
use std::io::IsTerminal;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// For a process that the broker has started, with the broker's settings.
pub(crate) fn start_in_child(log: &Log) -> LogLimit {
    let limit = LogLimit::default();
    let _the_broker_has_checked_them = start(log, &limit).is_err();
    limit
}

pub(crate) fn start(log: &Log, limit: &LogLimit) -> Result<(), Failure> {
    let filter = log_levels::filter(&log.level).map_err(|why| Failure::usage(format!("log.level: {why}")))?;
    // Errors of writing to standard error are ignored: reporting them there would end the broker.
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .log_internal_errors(false);
    let set = match log.format {
        LogFormat::Human => {
            let subscriber = subscriber.with_filter_reloading();
            let levels = subscriber.reload_handle();
            log_levels::init(&log.level, move |filter| levels.reload(filter).map_err(|why| why.to_string()));
            subscriber.finish().with(limit.clone()).with(RecentLines).try_init()
        }
        LogFormat::Json => {
            let subscriber = subscriber.json().flatten_event(true).with_filter_reloading();
            let levels = subscriber.reload_handle();
            log_levels::init(&log.level, move |filter| levels.reload(filter).map_err(|why| why.to_string()));
            subscriber.finish().with(limit.clone()).with(RecentLines).try_init()
        }
    };
    set.map_err(|why| Failure::failed(format!("cannot set up logging: {why}")))
}
