//! `chronik topic compact`: asks all replicas of a topic to compact their logs, and may wait for them.

use crate::ClientArgs;
use crate::announce::DryRun;
use crate::follow::follow;
use chronik_admin::amounts::amount_of_topic;
use chronik_admin::configs::{self, Owner};
use chronik_admin::failure;
use chronik_admin::failure::Failure;
use chronik_admin::text::counted;
use chronik_client::{Client, ClientError, To};
use chronik_wire::operations::reports::Compaction;
use chronik_wire::operations::{CompactTopic, DescribeCompaction};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// The shortest pause between two looks at the nodes.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The causes that a message names. A topic may have thousands of replicas with the same one.
const CAUSES_MAX: usize = 5;

pub(super) fn run(name: &str, wait: Option<Duration>, dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let doing = format!("asking for the configs of {name}");
    let policy = configs::value(&mut client, To::Any, Owner::Topic(name), "cleanup.policy", &doing)?;
    if !policy.split(',').any(|word| word.trim() == "compact") {
        return Err(Failure::failed(format!(
            "topic {name} is not compacted: its cleanup.policy is {}. Set it to compact first, for example with \
             `chronik topic configure {name} cleanup.policy=compact`",
            if policy.is_empty() { "empty" } else { &policy }
        )));
    }
    let amount = amount_of_topic(&mut client, name)?;
    let mut earlier_request = 0;
    if wait.is_some() {
        let hint = "Nothing was requested. Without --wait, the command does not ask for the progress.";
        earlier_request = latest_request(&mut client, name).map_err(|why| Failure::from(why).with_hint(hint))?;
    }
    dry_run.announce(&mut client, &format!("compact topic {name} with {amount}"))?;
    if dry_run.is_on {
        return dry_run.print(args, json!({ "topic": name, "requested": false }));
    }
    let doing = format!("asking to compact topic {name}");
    client.operate(&CompactTopic { topic: name.to_owned() }, &doing)?;
    let Some(wait) = wait else {
        let line = format!(
            "topic {name} is compacted as soon as its brokers have time. With --wait, the command waits for that"
        );
        return args.say(json!({ "topic": name, "requested": true }), &line);
    };
    wait_for_replicas(&mut client, name, earlier_request, wait)?;
    args.say(json!({ "topic": name, "requested": true, "compacted": true }), &format!("topic {name} compacted"))
}

fn describe(client: &mut Client, to: To, name: &str) -> Result<Compaction, ClientError> {
    let doing = format!("waiting for the compaction of topic {name} (--wait)");
    client.operate_at(to, &DescribeCompaction { topic: name.to_owned() }, &doing)
}

/// The value that identifies the topic's latest request. The controller knows it first.
fn latest_request(client: &mut Client, name: &str) -> Result<i64, ClientError> {
    client.retry_at_confirmed_controller(|client, to| describe(client, to, name)).map(|report| report.request)
}

/// The replicas that have not carried out a request.
#[derive(Default)]
struct Left {
    /// Those that will finish by themselves.
    working: usize,
    /// Why some of these wait.
    delays: Vec<String>,
    /// Why nodes do not answer.
    silent: Vec<String>,
    /// Why the other replicas will not finish.
    failures: Vec<String>,
}

impl Left {
    fn find(client: &mut Client, name: &str, earlier_request: i64) -> Result<Self, ClientError> {
        let request = latest_request(client, name)?;
        let mut replicas_by_node: BTreeMap<i32, usize> = BTreeMap::new();
        for partition in client.describe_topic(name, false)?.partitions {
            for node in partition.replica_nodes {
                *replicas_by_node.entry(node).or_default() += 1;
            }
        }
        let mut left = Self::default();
        for (node, replicas) in replicas_by_node {
            match describe(client, To::Node(node), name) {
                // The node does not know of the request yet.
                Ok(report) if report.request != request || request == earlier_request => left.working += replicas,
                Ok(report) => left.add(node, report),
                Err(why) if why.is_transient() => left.silent.push(format!("node {node} does not answer: {why}")),
                Err(why) => return Err(why),
            }
        }
        Ok(left)
    }

    fn add(&mut self, node: i32, report: Compaction) {
        for log in report.unfinished {
            let cause = log.cause.map(|cause| format!("partition {} on node {node}: {cause}", log.partition));
            if log.is_blocked {
                self.failures.extend(cause);
            } else {
                self.working += 1;
                self.delays.extend(cause);
            }
        }
    }

    /// An indented line for each cause.
    fn causes(&self) -> String {
        let all: Vec<&String> = self.failures.iter().chain(&self.silent).chain(&self.delays).collect();
        let mut lines: String = all.iter().take(CAUSES_MAX).map(|cause| format!("\n  {cause}")).collect();
        if all.len() > CAUSES_MAX {
            lines += &format!("\n  and {} more", all.len() - CAUSES_MAX);
        }
        lines
    }
}

fn wait_for_replicas(client: &mut Client, name: &str, earlier_request: i64, wait: Duration) -> Result<(), Failure> {
    const STAYS: &str = "The request stays, and each replica carries it out when it can.";
    follow(LOOK_EVERY, |waiting| {
        let left = Left::find(client, name, earlier_request)?;
        if left.silent.is_empty() {
            waiting.advance();
        }
        if left.working == 0 && left.silent.is_empty() && left.failures.is_empty() {
            return Ok(Some(()));
        }
        let causes = left.causes();
        // A node that restarts answers again within the time-out.
        if left.working == 0 && (left.silent.is_empty() || waiting.stalled() >= client.timeout()) {
            return Err(Failure::failed(format!("not all replicas of topic {name} are compacted:{causes}\n  {STAYS}")));
        }
        if waiting.elapsed() >= wait {
            return Err(Failure::failed(format!(
                "topic {name} is not compacted after {wait:?} (--wait){causes}\n  {STAYS}"
            )));
        }
        if waiting.is_time_to_print() {
            failure::note(&format!("{} left{causes}", counted(left.working, "replica")));
        }
        Ok(None)
    })
}
