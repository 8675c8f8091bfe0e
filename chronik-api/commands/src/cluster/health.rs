//! `chronik cluster health`: whether the cluster is healthy or a node can stop, as an exit code.

use super::source::{LookArgs, Source};
use crate::follow::follow;
use crate::output::line;
use chronik_admin::failure::{Failure, note};
use chronik_admin::values;
use chronik_wire::health::Health;
use chronik_wire::operations::{ClusterHealth, Operation};
use chronik_wire::printable;
use clap::Args;
use serde_json::json;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(250);

#[derive(Args, Debug)]
pub struct HealthArgs {
    /// Ask whether this node can stop: not if the majority, min.insync.replicas or the only copy of a partition depends on it
    #[arg(long, value_name = "ID")]
    can_stop: Option<i32>,
    /// Ask again until the answer is yes, also while no node answers, for at most this time: like 90s, or 10m if none is given
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "10m", value_parser = limit)]
    wait: Option<Duration>,
    #[command(flatten)]
    look: LookArgs,
}

/// A number means seconds, as for `--timeout`.
fn limit(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_secs).or_else(|_| values::span(text))
}

pub(super) fn run(args: &HealthArgs) -> Result<(), Failure> {
    let (mut source, mut last_printed) = (None, String::new());
    let health = follow(LOOK_EVERY, |waiting| {
        let answer = source.take().map_or_else(|| args.look.open(), Ok).and_then(|mut open| {
            let health = ask(&mut open, args.can_stop)?;
            if health.ok {
                open.confirm()?;
            }
            source = Some(open);
            Ok(health)
        });
        let may_wait = args.wait.is_some_and(|limit| waiting.elapsed() < limit);
        let why = match answer {
            Ok(health) if health.ok || !may_wait => return Ok(Some(health)),
            Ok(health) => Vec::from_iter(health.reasons.iter().map(|reason| printable(&reason.what))).join(" "),
            Err(Failure::Unavailable(why)) if may_wait => why,
            Err(why) => return Err(why),
        };
        if why != last_printed && waiting.is_time_to_print() {
            note(&format!("waiting: {why}"));
            last_printed = why;
        }
        Ok(None)
    })?;
    let answer = match (args.can_stop, health.ok) {
        (None, true) => "The cluster is healthy.".to_owned(),
        (None, false) => "The cluster is not healthy:".to_owned(),
        (Some(node), true) => format!("Node {node} can stop."),
        (Some(node), false) => format!("Node {node} cannot stop:"),
    };
    let client = &args.look.source.client;
    let mut reasons = health.reasons.iter().filter(|_| !client.json);
    let printed =
        client.say(json!(health), &answer).and_then(|()| reasons.try_for_each(|it| line(&format!("- {}", it.what))));
    // A closed output must not turn a no into success.
    if health.ok { printed } else { Err(Failure::No) }
}

fn ask(source: &mut Source<'_>, can_stop: Option<i32>) -> Result<Health, Failure> {
    let Some((client, node)) = source.listener() else {
        let query = can_stop.map(|node| format!("?can-stop={node}")).unwrap_or_default();
        return source.admin().get(&format!("/cluster/health{query}"), ClusterHealth::TAKES);
    };
    Ok(super::source::operate(client, node, &ClusterHealth { can_stop }, "asking for the health of the cluster")?)
}
