//! `chronik topic replicas`: adds replicas to topics, or removes some.

use super::reduce::Reduction;
use crate::configs;
use crate::moves::{Left, Look, MoveArgs, PartitionState, Progress, conclude, follow, warn_of_low_space};
use crate::output::{Table, about};
use chronik_admin::configs::{Operation, Owner};
use chronik_admin::failure::Failure;
use chronik_admin::text::{counted, size};
use chronik_client::Client;
use chronik_core::metadata::moves::{DEFAULT_REPLICAS, MOVE_RATE, REPLICAS};
use chronik_proto_kafka::{ErrorCode, Str};
use clap::Args;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

/// The maximum number of topics in the table. The JSON output contains all.
const SHOWN_MAX: usize = 50;

#[derive(Args, Debug)]
pub struct ReplicasArgs {
    /// Names of topics, then the number of replicas. With --all, only the number; with --cancel, only the names
    #[arg(value_name = "[TOPIC]... NUMBER")]
    words: Vec<String>,
    /// All topics, also the internal ones. New topics get the number, too
    #[arg(long)]
    all: bool,
    /// Also remove replicas, so that each partition has exactly the number. It keeps those in sync, and at least min.insync.replicas
    #[arg(long, conflicts_with = "cancel")]
    reduce: bool,
    #[command(flatten)]
    moves: MoveArgs,
}

impl ReplicasArgs {
    /// The named topics, and the number unless the request is taken back.
    fn read(&self) -> Result<(BTreeSet<&str>, Option<usize>), Failure> {
        let (mut names, mut wanted) = (&self.words[..], None);
        if !self.moves.cancel {
            let number = |(last, others): (&String, _)| Some((last.parse::<i16>().ok().filter(|it| *it > 0)?, others));
            let (number, others) = names.split_last().and_then(number).ok_or_else(|| {
                Failure::usage("write the number of replicas last, 1 or more, as in `chronik topic replicas orders 3`")
            })?;
            (names, wanted) = (others, usize::try_from(number).ok());
        }
        match (self.all, names.first()) {
            (true, Some(name)) => Err(Failure::usage(format!("--all means all topics: leave out either it or {name}"))),
            (false, None) => Err(Failure::usage("name the topics, or write --all")),
            _ => Ok((names.iter().map(String::as_str).collect(), wanted)),
        }
    }
}

pub(super) fn run(args: &ReplicasArgs) -> Result<(), Failure> {
    let (names, wanted) = args.read()?;
    let moves = &args.moves;
    let mut client = moves.client.connect()?;
    for name in &names {
        client.describe_topic(name, false)?;
    }
    let is_meant = |partition: &PartitionState| args.all || names.contains(&*partition.topic);
    let mut look = Look::take(&mut client)?;
    let Some(wanted) = wanted else {
        let topics: BTreeSet<&str> = look.partitions.iter().filter(|it| is_meant(it)).map(|it| &*it.topic).collect();
        let topics: Vec<_> = topics.into_iter().map(Owner::Topic).collect();
        let changes = [(REPLICAS, Operation::Delete)];
        configs::alter_at_controller(&mut client, &topics, &changes, false, "taking the request back")?;
        if args.all
            && let others @ 1.. = Look::take(&mut client)?.moves.growing_topics
        {
            return Err(Failure::failed(format!(
                "replicas are still added to {}, which this user may not describe. Repeat the command with rights on all topics",
                counted(others, "topic")
            )));
        }
        let text = "No more replicas are added on request. Those that are complete stay.";
        return conclude(&moves.client, json!({}), "cancelled", text);
    };
    if args.all
        && let hidden @ 1.. = below(&look.moves.counts.hidden_partitions, wanted)
    {
        return Err(Failure::failed(format!(
            "nothing was changed: topics that this user may not describe have {} with fewer than {wanted} replicas. Repeat \
             the command with the right to alter the configurations of all topics, or name the topics",
            counted(hidden, "partition")
        )));
    }
    let reduction = args.reduce.then(|| Reduction::plan(&mut client, &look, &names, wanted)).transpose()?;
    let (number, rate) = (wanted.to_string(), moves.rate.map(|rate| rate.to_string()));
    let doing = format!("asking for {wanted} replicas");
    // The default comes first, so that no topic is created between the plan and it.
    let mut changes: Vec<_> = rate.iter().map(|rate| (MOVE_RATE, Operation::Set(rate))).collect();
    if args.all && (args.reduce || look.moves.default_replicas <= wanted) {
        changes.push((DEFAULT_REPLICAS, Operation::Set(&number)));
    }
    if !changes.is_empty() {
        configs::alter_at_controller(&mut client, &[Owner::AllBrokers], &changes, moves.dry_run, &doing)?;
        look = Look::take(&mut client)?;
    }
    let (left, topics) = lacking(&mut client, &look, wanted, is_meant);
    let owners: Vec<_> = topics.keys().map(|name| Owner::Topic(name)).collect();
    let changes = [(REPLICAS, Operation::Set(&number))];
    configs::alter_at_controller(&mut client, &owners, &changes, true, &doing)?;
    let rate = moves.rate.unwrap_or(look.moves.rate);
    let of_new = args.all.then(|| match &reduction {
        Some(reduction) => reduction.minimum.unwrap_or(wanted),
        None => look.moves.default_replicas.max(wanted),
    });
    if !moves.client.json {
        reduction.iter().try_for_each(Reduction::print)?;
        print_plan(left, &topics, rate, of_new)?;
    }
    warn_of_low_space(left, &look);
    let topic =
        |(name, left): (&Str, &Left)| json!({ "topic": &**name, "replicas": left.replicas, "bytes": left.bytes });
    let listed: Vec<Value> = topics.iter().map(topic).collect();
    let mut result = json!({ "replicas": wanted, "new_topics": of_new, "plan": left.to_json(rate), "topics": listed });
    if let Some(reduction) = &reduction {
        result["removed"] = reduction.to_json();
    }
    let end = |state, text: &str| conclude(&moves.client, result, state, text);
    if moves.dry_run {
        return end("planned", "Nothing was changed, because of --dry-run.");
    }
    reduction.iter().try_for_each(|reduction| reduction.execute(&mut client, &moves.client))?;
    configs::alter_at_controller(&mut client, &owners, &changes, false, &doing)?;
    if moves.no_wait && left.replicas > 0 {
        return end("copying", "The cluster adds the replicas. Run the command again to watch it.");
    }
    let look = follow(&mut client, |client, look| {
        let (left, _) = lacking(client, look, wanted, |partition| topics.contains_key(&partition.topic));
        Progress {
            left,
            is_done: left.replicas == 0,
            is_withdrawn: look.moves.growing_topics == 0,
            note: String::new(),
        }
    })?;
    if args.all {
        check_all(&look, wanted)?;
    }
    for name in &names {
        // A topic also leaves the list when the user loses the right to describe it.
        if let Err(why) = client.describe_topic(name, false)
            && why.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        {
            return Err(why.into());
        }
    }
    let at_least = if reduction.is_some_and(|reduction| reduction.is_exact()) { "" } else { "at least " };
    end("done", &format!("Each partition has {at_least}{}.", counted(wanted, "replica")))
}

/// The number of partitions with fewer replicas than `wanted`.
fn below(by_replicas: &BTreeMap<usize, usize>, wanted: usize) -> usize {
    by_replicas.range(..wanted).map(|(_, partitions)| partitions).sum()
}

/// Fails unless all partitions of the cluster are known to have their replicas.
fn check_all(look: &Look, wanted: usize) -> Result<(), Failure> {
    match below(&look.moves.counts.partitions, wanted) {
        0 => Ok(()),
        others => Err(Failure::failed(format!(
            "topics or rights have changed meanwhile, and replicas are missing in {}. Repeat the command",
            counted(others, "partition")
        ))),
    }
}

/// What the partitions lack. Replicas on nodes that are no longer registered do not count.
fn lacking(
    client: &mut Client,
    look: &Look,
    wanted: usize,
    is_meant: impl Fn(&PartitionState) -> bool,
) -> (Left, BTreeMap<Str, Left>) {
    look.left(client, None, |partition| {
        let counts = |node: &&i32| look.moves.nodes.contains(node) && !partition.adding.contains(node);
        if is_meant(partition) { wanted.saturating_sub(partition.replicas.iter().filter(counts).count()) } else { 0 }
    })
}

fn print_plan(left: Left, topics: &BTreeMap<Str, Left>, rate: u64, of_new: Option<usize>) -> io::Result<()> {
    let mut out = io::stdout().lock();
    if !topics.is_empty() {
        let mut table = Table::new(&["TOPIC", "#NEW REPLICAS", "#TO COPY"]);
        topics.iter().take(SHOWN_MAX).for_each(|(name, left)| table.row([name, &left.replicas, &size(left.bytes)]));
        table.print(&mut out)?;
        if topics.len() > SHOWN_MAX {
            writeln!(out, "… and {} more; --json shows all", topics.len() - SHOWN_MAX)?;
        }
        let (topics, bytes, time) = (counted(topics.len(), "topic"), size(left.bytes), about(left.time(rate)));
        writeln!(out, "{topics}, {bytes} to copy, {time}. Producers continue.")?;
    }
    of_new.map_or(Ok(()), |count| writeln!(out, "New topics get {}.", counted(count, "replica")))
}
