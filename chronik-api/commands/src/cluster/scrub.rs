//! `chronik cluster scrub`: lets all nodes check their records, and waits for the repairs.

use crate::announce::{DryRun, inventory};
use crate::output::Table;
use crate::{ClientArgs, broker};
use chronik_admin::failure::{self, Failure};
use chronik_admin::text::size;
use chronik_client::{Client, To};
use chronik_core::metadata::controller::forecast::Order;
use chronik_core::repair::in_words;
use chronik_proto_kafka::ErrorCode;
use chronik_wire::operations::repair::Damaged;
use chronik_wire::operations::{DescribeDamage, GiveUpDamage, GiveUpDamageNow, Operation, Scrub};
use chronik_wire::printable;
use clap::Args;
use serde_json::json;
use std::thread;
use std::time::{Duration, Instant};

const PROGRESS_EVERY: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The longest wait for repairs. They continue afterwards.
const REPAIR_WITHIN: Duration = Duration::from_secs(600);

#[derive(Args, Debug)]
pub struct ScrubArgs {
    /// Check only this topic
    topic: Option<String>,
    /// Give up the damaged records of which no replica has a usable copy, so that consumers skip them. It cannot be undone
    #[arg(long, requires = "topic")]
    give_up: bool,
    /// Do not wait for offline disks of the replicas' nodes, although they may have the records
    #[arg(long, requires = "give_up")]
    ignore_offline_disks: bool,
    /// Check and repair as usual, and only show what --give-up would lose
    #[arg(long, requires = "give_up")]
    dry_run: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// The result of one node.
#[derive(Default)]
struct Node {
    id: i32,
    checked_bytes: u64,
    found: Vec<Damaged>,
    /// Those that are not repaired.
    left: Vec<Damaged>,
    given_up: Vec<Damaged>,
    unchecked: Vec<String>,
    error: Option<String>,
    /// Its release cannot check records.
    is_too_old: bool,
}

fn named(log: &Damaged) -> String {
    printable(&format!("{}-{}, {}", log.topic, log.partition, in_words(&log.ranges())))
}

impl Node {
    fn ask<O: Operation>(&mut self, client: &mut Client, request: &O) -> Result<O::Report, Failure> {
        let answer = client.retry(|client| client.operate_at(To::Node(self.id), request, "checking records"));
        self.is_too_old = answer.as_ref().is_err_and(|why| why.code() == Some(ErrorCode::UNSUPPORTED_VERSION));
        Ok(answer?)
    }

    fn check(&mut self, args: &ClientArgs, topic: Option<&str>) -> Result<(), Failure> {
        let (mut client, mut shown_at) = (args.connect()?, Instant::now());
        client.metadata(Some(&[]), false)?;
        let mut request = Scrub { topic: topic.map(Into::into), from: None };
        loop {
            let step = self.ask(&mut client, &request)?;
            step.found.iter().for_each(|log| failure::note(&format!("Node {}: damaged: {}", self.id, named(log))));
            self.checked_bytes += step.checked_bytes;
            self.found.extend(step.found);
            self.unchecked.extend(step.unchecked);
            request.from = step.next;
            if request.from.is_none() {
                return self.await_repairs(&mut client, topic);
            }
            if shown_at.elapsed() >= PROGRESS_EVERY {
                let [done, all] = [self.checked_bytes, step.total_bytes.max(self.checked_bytes)].map(size);
                failure::note(&format!("Node {}: {done} of {all} checked", self.id));
                shown_at = Instant::now();
            }
        }
    }

    fn await_repairs(&mut self, client: &mut Client, topic: Option<&str>) -> Result<(), Failure> {
        let (began, mut request) = (Instant::now(), DescribeDamage { topic: topic.map(Into::into), retries: true });
        loop {
            self.left = self.ask(client, &request)?;
            if !self.left.iter().any(|log| log.is_pending) || began.elapsed() > REPAIR_WITHIN {
                // The repair may not have examined the findings yet.
                for log in self.left.iter_mut().filter(|log| log.offsets.is_empty()) {
                    let found = self.found.iter().filter(|it| (&it.topic, it.partition) == (&log.topic, log.partition));
                    log.offsets = found.flat_map(|it| it.offsets.clone()).collect();
                }
                self.left.retain(|log| !log.offsets.is_empty());
                return Ok(());
            }
            if std::mem::take(&mut request.retries) {
                failure::note(&format!("Node {}: repairing", self.id));
            }
            thread::sleep(LOOK_EVERY);
        }
    }

    fn give_up(&mut self, client: &mut Client, topic: &str, args: &ScrubArgs) -> Result<(), Failure> {
        for log in &self.left {
            DryRun { is_on: args.dry_run }.announce(client, &format!("give up {}, on node {}", named(log), self.id))?;
        }
        if args.dry_run {
            return Ok(());
        }
        self.given_up = self.left.clone();
        let now = args.ignore_offline_disks.then(|| self.ask(client, &GiveUpDamageNow { topic: topic.to_owned() }));
        match now {
            // An earlier release does not wait for disks.
            Some(done) if !self.is_too_old => done?,
            _ => self.ask(client, &GiveUpDamage { topic: topic.to_owned() })?,
        }
        self.await_repairs(client, Some(topic))?;
        self.given_up.retain(|log| !self.left.iter().any(|left| left.partition == log.partition));
        Ok(())
    }

    fn failures(&self) -> impl Iterator<Item = String> {
        let id = self.id;
        let left = self.left.iter().map(move |log| format!("node {id} cannot read {}. {}", named(log), log.todo));
        let unchecked = self.unchecked.iter().map(move |what| format!("node {id} has not checked {what}"));
        left.chain(unchecked).chain(self.error.iter().map(move |why| format!("node {id} was not checked: {why}")))
    }
}

fn check_all(client: &mut Client, args: &ClientArgs, topic: Option<&str>) -> Result<Vec<Node>, Failure> {
    let mut nodes = Vec::from_iter(broker::all(client)?.iter().map(|it| Node {
        id: it.broker_id,
        error: it.is_fenced.then(|| "it is fenced".into()),
        ..Node::default()
    }));
    thread::scope(|scope| {
        for node in nodes.iter_mut().filter(|node| node.error.is_none()) {
            scope.spawn(|| node.error = node.check(args, topic).err().map(|why| why.text().to_owned()));
        }
    });
    Ok(nodes)
}

/// Checks and repairs the records of a topic. Fails if a leader still has damage, since it may need any other replica.
pub(crate) fn verify_leaders(client: &mut Client, args: &ClientArgs, topic: &str) -> Result<(), Failure> {
    let nodes = check_all(client, args, Some(topic))?;
    let partitions = client.describe_topic(topic, false)?.partitions;
    for mut node in nodes {
        let led = Vec::from_iter(partitions.iter().filter(|it| it.leader_id == node.id).map(|it| it.partition_index));
        node.left.retain(|log| led.contains(&log.partition));
        node.unchecked.retain(|what| led.iter().any(|index| what.starts_with(&format!("{topic}-{index}:"))));
        match node.failures().next().filter(|_| !led.is_empty()) {
            None => {}

            Some(why) if node.is_too_old => failure::note(&format!("Warning: {why}")),
            Some(why) => return Err(Failure::failed(format!("no replica was removed from {topic}, because {why}"))),
        }
    }
    Ok(())
}

pub(super) fn run(args: &ScrubArgs) -> Result<(), Failure> {
    let mut client = args.client.connect()?;
    if let Some(topic) = &args.topic {
        client.describe_topic(topic, false)?;
    }
    let mut nodes = check_all(&mut client, &args.client, args.topic.as_deref())?;
    // One after the other, so that later replicas can copy the result.
    if let Some(topic) = args.topic.as_ref().filter(|_| args.give_up) {
        let mut found = Vec::new();
        for log in nodes.iter().flat_map(|node| &node.left) {
            found.extend(log.ranges().iter().map(|range| (log.partition, range.start.0..range.end.0)));
        }
        inventory(&mut client, Order::GiveUpDamage { topic: topic.clone(), found });
        for node in nodes.iter_mut().filter(|node| !node.left.is_empty()) {
            node.give_up(&mut client, topic, args)?;
        }
    }
    let count = |logs: &[Damaged]| logs.iter().map(|log| log.offsets.len()).sum::<usize>();
    let list = |logs: &[Damaged]| {
        Vec::from_iter(
            logs.iter().map(|it| json!({ "topic": it.topic, "partition": it.partition, "offsets": it.offsets })),
        )
    };
    let (mut table, mut rows) =
        (Table::new(&["#NODE", "#CHECKED", "#DAMAGED RANGES", "#GIVEN UP", "#LEFT"]), Vec::new());
    for Node { id, checked_bytes, found, left, given_up, unchecked, error, .. } in &nodes {
        table.row([id, &size(*checked_bytes), &count(found), &count(given_up), &count(left)]);
        rows.push(json!({
            "node": id,
            "checked_bytes": checked_bytes,
            "found": list(found),
            "given_up": list(given_up),
            "left": list(left),
            "unchecked": unchecked,
            "error": error,
        }));
    }
    args.client.show(rows.into(), &table)?;
    // The replicas on offline disks cannot be checked.
    for node in nodes.iter_mut().filter(|_| args.ignore_offline_disks) {
        node.unchecked.drain(..).for_each(|what| failure::note(&format!("Node {} has not checked {what}", node.id)));
    }
    if args.dry_run {
        // The damage is expected. Its remedy says whether the order would have to wait.
        nodes.iter().flat_map(Node::failures).for_each(|failure| failure::note(&failure));
        return Ok(());
    }
    Failure::all(nodes.iter().flat_map(Node::failures).collect())
}
