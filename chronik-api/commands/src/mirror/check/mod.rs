//! `chronik mirror check`: says whether a cluster can move to chronik. [`brokers`] looks at its brokers, groups and users,
//! [`logs`] at its topics, and [`report`] prints the result.
//!
//! **Invariants:**
//! - It needs no chronik, and changes nothing: it creates no topic, asks for no coordinator and no producer id, and commits nothing.
//! - What it could not read is reported as unknown, never as fine.

mod brokers;
mod logs;
mod report;

use super::choice::Choice;
use super::source::{SourceArgs, at_source};
use super::topics;
use chronik_admin::failure::Failure;
use chronik_admin::values;
use clap::Args;
use report::{Level, Report, Topic};
use std::time::Duration;

#[derive(Args, Debug)]
pub struct CheckArgs {
    #[command(flatten)]
    choice: Choice,
    /// How long to wait for a broker, like 5s; a number means seconds
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = values::timeout)]
    timeout: Duration,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: SourceArgs,
}

pub fn run(args: &CheckArgs) -> Result<(), Failure> {
    let client = &mut args.source.connect(args.timeout)?;
    let metadata = client.retry_anywhere(|client| client.metadata(None, false)).map_err(at_source)?;
    let cluster_id = metadata.cluster_id.as_deref().unwrap_or_default().to_owned();
    let mut report = Report { cluster_id, address: client.bootstrapped_at().to_owned(), ..Report::default() };
    let mut chosen = topics::by_name(metadata.topics);
    let names = Vec::from_iter(chosen.keys().map(String::as_str));
    for pattern in args.choice.unmatched(&names) {
        report.add(Level::Problem, "the source has no such topic that this user may describe", pattern);
    }
    for name in names.into_iter().filter(|name| args.choice.is_empty() && name.starts_with('_')) {
        let text = match name {
            "_schemas" => {
                "a schema registry keeps its schemas in this topic. `chronik mirror run --from-registry URL` copies them"
            }
            _ => "topics that begin with _ are only copied if they are named",
        };
        report.add(Level::Note, text, name);
    }
    chosen.retain(|name, _| args.choice.has(name));
    report.topics = chosen.iter().map(|(name, topic)| Topic::new(name, topic)).collect();

    brokers::reach(client, &metadata.brokers, &mut report);
    // The other requests would only wait for the missing broker, or get the answers of another cluster.
    if report.brokers.iter().all(|broker| broker.release.is_some()) {
        brokers::settings(client, &mut report);
        logs::look(client, &chosen, &mut report);
        brokers::groups(client, &chosen, &mut report);
        brokers::security(client, &mut report);
    } else {
        report.add(Level::Unknown, "topics, groups and rights are only checked when all brokers can be reached", "");
    }
    report.print(args.json)
}
