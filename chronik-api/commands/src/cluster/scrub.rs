//! `chronik cluster scrub`: lets all nodes check their records, and waits for the repairs.

use crate::announce::DryRun;
use crate::output::{self, Failure, Table, printable, size};
use crate::{ClientArgs, broker};
use chronik_client::operations::repair::Damaged;
use chronik_client::operations::{DescribeDamage, GiveUpDamage, Operation, Scrub};
use chronik_client::{Client, To};
use chronik_core::repair::in_words;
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
}

fn named(log: &Damaged) -> String {
    printable(&format!("{}-{}, {}", log.topic, log.partition, in_words(&log.ranges())))
}

impl Node {
    fn ask<O: Operation>(&self, client: &mut Client, request: &O) -> Result<O::Report, Failure> {
        Ok(client.retry(|client| client.operate_at(To::Node(self.id), request, "checking records"))?)
    }

    fn check(&mut self, args: &ScrubArgs) -> Result<(), Failure> {
        let (mut client, mut shown_at) = (args.client.connect()?, Instant::now());
        client.metadata(Some(&[]), false)?;
        let mut request = Scrub { topic: args.topic.clone(), from: None };
        loop {
            let step = self.ask(&mut client, &request)?;
            step.found.iter().for_each(|log| output::note(&format!("Node {}: damaged: {}", self.id, named(log))));
            self.checked_bytes += step.checked_bytes;
            self.found.extend(step.found);
            self.unchecked.extend(step.unchecked);
            request.from = step.next;
            if request.from.is_none() {
                return self.await_repairs(&mut client, args);
            }
            if shown_at.elapsed() >= PROGRESS_EVERY {
                let [done, all] = [self.checked_bytes, step.total_bytes.max(self.checked_bytes)].map(size);
                output::note(&format!("Node {}: {done} of {all} checked", self.id));
                shown_at = Instant::now();
            }
        }
    }

    fn await_repairs(&mut self, client: &mut Client, args: &ScrubArgs) -> Result<(), Failure> {
        let (began, mut request) = (Instant::now(), DescribeDamage { topic: args.topic.clone(), retries: true });
        loop {
            self.left = self.ask(client, &request)?;
            if !self.left.iter().any(|log| log.is_pending) || began.elapsed() > REPAIR_WITHIN {
                self.left.retain(|log| !log.offsets.is_empty());
                return Ok(());
            }
            if std::mem::take(&mut request.retries) {
                output::note(&format!("Node {}: repairing", self.id));
            }
            thread::sleep(LOOK_EVERY);
        }
    }

    fn give_up(&mut self, client: &mut Client, topic: &str, args: &ScrubArgs) -> Result<(), Failure> {
        for log in &self.left {
            DryRun { is_on: false }.announce(client, &format!("give up {}, on node {}", named(log), self.id))?;
        }
        self.given_up = self.left.clone();
        self.ask(client, &GiveUpDamage { topic: topic.to_owned() })?;
        self.await_repairs(client, args)?;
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

pub(super) fn run(args: &ScrubArgs) -> Result<(), Failure> {
    let mut client = args.client.connect()?;
    if let Some(topic) = &args.topic {
        client.describe_topic(topic, false)?;
    }
    let mut nodes = Vec::from_iter(broker::all(&mut client)?.iter().map(|it| Node {
        id: it.broker_id,
        error: it.is_fenced.then(|| "it is fenced".into()),
        ..Node::default()
    }));
    thread::scope(|scope| {
        for node in nodes.iter_mut().filter(|node| node.error.is_none()) {
            scope.spawn(|| node.error = node.check(args).err().map(|why| why.text().to_owned()));
        }
    });
    // One after the other, so that later replicas can copy the result.
    if let Some(topic) = args.topic.as_ref().filter(|_| args.give_up) {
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
    for Node { id, checked_bytes, found, left, given_up, unchecked, error } in &nodes {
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
    Failure::all(nodes.iter().flat_map(Node::failures).collect())
}
