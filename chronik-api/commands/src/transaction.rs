//! `chronik transaction list|describe|abort|complete`: transactional ids and their transactions.

use super::announce::DryRun;
use super::output::{self, Table};
use super::{ClientArgs, acl};
use crate::group::warn_of_missing_coordinators;
use chronik_admin::failure::{self, Failure};
use chronik_admin::text::counted;
use chronik_admin::values;
use chronik_client::{Client, ClientError, Role, To, check};
use chronik_core::names::TRANSACTION_STATE;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_producers::{DescribeProducersRequest, ProducerState, TopicRequest};
use chronik_proto_kafka::api::describe_transactions::{DescribeTransactionsRequest, TransactionState};
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::list_transactions::ListTransactionsRequest;
use chronik_proto_kafka::api::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest};
use chronik_wire::operations::CompleteTransaction;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

#[derive(Debug, Subcommand)]
pub enum TransactionCommand {
    /// List transactional ids, those with the oldest open transactions first
    List {
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show the producer of a transactional id, and the partitions of its transaction
    Describe {
        /// The transactional id
        id: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Abort an open transaction
    Abort(AbortArgs),
    /// End a decided transaction whose marker a partition refuses because of the coordinator's epoch
    ///
    /// `chronik cluster status` names such transactions. The decision to commit or abort stays. Afterwards, give the producer a
    /// new transactional.id.
    Complete {
        /// The transactional id
        id: String,
        #[command(flatten)]
        client: ClientArgs,
    },
}

#[derive(Args, Debug)]
pub struct AbortArgs {
    /// The transactional id. Its producer can no longer write
    #[arg(required_unless_present = "topic")]
    id: Option<String>,
    /// Abort a transaction in one partition only, because its coordinator does not know it
    #[arg(long, requires_all = ["partition", "offset"], conflicts_with = "id")]
    topic: Option<String>,
    /// The partition
    #[arg(long, requires = "topic", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// The first offset of the transaction, at which consumers of committed records stand still
    #[arg(long, requires = "topic", value_parser = clap::value_parser!(i64).range(0..))]
    offset: Option<i64>,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    client: ClientArgs,
}

pub fn run(command: TransactionCommand) -> Result<(), Failure> {
    match command {
        TransactionCommand::List { client: args } => args.read(|client| list(client, &args)),
        TransactionCommand::Describe { id, client: args } => args.read(|client| describe(client, &id, &args)),
        TransactionCommand::Abort(AbortArgs { id: Some(id), dry_run, client, .. }) => abort(&id, dry_run, &client),
        TransactionCommand::Abort(AbortArgs { topic: Some(topic), partition, offset, dry_run, client, .. }) => {
            abort_in_partition(&topic, partition.unwrap_or_default(), offset.unwrap_or_default(), dry_run, &client)
        }
        TransactionCommand::Complete { id, client } => complete(&id, &client),
        TransactionCommand::Abort(_) => Err(Failure::usage("name a transactional id, or a partition and an offset")),
    }
}

/// The age of an open transaction in seconds.
fn age_s(state: &TransactionState) -> Option<i64> {
    let is_open = matches!(state.transaction_state.as_str(), "Ongoing" | "PrepareCommit" | "PrepareAbort");
    is_open.then(|| values::now_ms().saturating_sub(state.transaction_start_time_ms).max(0) / 1_000)
}

fn partitions(state: &TransactionState) -> Vec<Value> {
    let all = state.topics.iter().flat_map(|topic| topic.partitions.iter().map(|at| (&*topic.topic, at)));
    all.map(|(topic, partition)| json!({ "topic": topic, "partition": partition })).collect()
}

fn list(mut client: Client, args: &ClientArgs) -> Result<(), Failure> {
    client.metadata(Some(&[]), false)?;
    let mut states: Vec<TransactionState> = Vec::new();
    for node in client.all_nodes() {
        // Each node returns the ids that it coordinates.
        let answer = client.retry(|client| {
            let listed = client.ask(node, &ListTransactionsRequest::default())?;
            check(listed.error_code, None, || "listing transactions".into())?;
            let transactional_ids = listed.transaction_states.into_iter().map(|one| one.transactional_id).collect();
            client.ask(node, &DescribeTransactionsRequest { transactional_ids })
        })?;
        // Some may have expired, or moved to another node, in the meantime.
        states.extend(answer.transaction_states.into_iter().filter(|state| state.error_code == 0));
    }
    states.sort_by(|a, b| (age_s(b), &a.transactional_id).cmp(&(age_s(a), &b.transactional_id)));
    let is_complete = warn_of_missing_coordinators(&mut client, TRANSACTION_STATE, "transactional ids")?;
    if states.is_empty() && is_complete && !args.json {
        let advice = "Producers with the setting transactional.id make them.";
        return acl::say_none(&mut client, "transactional ids", advice);
    }
    let mut table = Table::new(&["ID", "STATE", "#AGE", "#PARTITIONS", "#PRODUCER", "#EPOCH"]);
    for state in &states {
        let age = age_s(state).map_or("-".to_owned(), |seconds| format!("{seconds}s"));
        let TransactionState { transactional_id, transaction_state, producer_id, producer_epoch, .. } = state;
        table.row([transactional_id, transaction_state, &age, &partitions(state).len(), producer_id, producer_epoch]);
    }
    args.show(states.iter().map(as_json).collect(), &table)
}

/// The transactional id of a producer whose coordinator has decided to commit. Nodes that do not tell are named in a warning, since
/// an abort in one partition must stay possible without them.
fn being_committed(client: &mut Client, producer: i64) -> Option<String> {
    let request = ListTransactionsRequest {
        state_filters: vec!["PrepareCommit".into()],
        producer_id_filters: vec![producer],
        ..Default::default()
    };
    for node in client.all_nodes() {
        let listed = client.retry(|client| {
            let listed = client.ask(node, &request)?;
            check(listed.error_code, None, || "listing transactions".into()).map(|()| listed.transaction_states)
        });
        match listed.as_deref() {
            Ok([]) => {}
            Ok([first, ..]) => return Some(first.transactional_id.to_string()),
            Err(why) => failure::note(&format!(
                "chronik: warning: a node does not tell whether it commits this transaction: {why}"
            )),
        }
    }
    None
}

fn as_json(state: &TransactionState) -> Value {
    json!({
        "id": state.transactional_id.as_str(),
        "state": state.transaction_state.as_str(),
        "age_seconds": age_s(state),
        "timeout_ms": state.transaction_timeout_ms,
        "producer": state.producer_id,
        "epoch": state.producer_epoch,
        "partitions": partitions(state),
    })
}

/// The state of a transactional id, from its coordinator.
fn state_of(client: &mut Client, id: &str) -> Result<TransactionState, ClientError> {
    let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
    client.call(Role::Transaction(id), &request, |answer| {
        let state = answer.transaction_states.into_iter().next().unwrap_or_default();
        check(state.error_code, None, || format!("transactional id {id}")).map(|()| state)
    })
}

fn describe(mut client: Client, id: &str, args: &ClientArgs) -> Result<(), Failure> {
    let state = state_of(&mut client, id)?;
    let age = age_s(&state).map(|seconds| format!(" for {seconds}s")).unwrap_or_default();
    let line = format!(
        "transactional id {id}: {}{age}, time-out: {}ms, producer: {}, epoch: {}",
        state.transaction_state, state.transaction_timeout_ms, state.producer_id, state.producer_epoch
    );
    args.say(as_json(&state), &line)?;
    if !args.json && !state.topics.is_empty() {
        output::line("")?;
        Table::of(&partitions(&state), &[("TOPIC", "topic"), ("#PARTITION", "partition")]).show()?;
    }
    Ok(())
}

/// Aborts the transaction of a transactional id by initialising a new producer, which fences the one that has begun it.
fn abort(id: &str, dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect_current_or_any()?;
    let state = state_of(&mut client, id)?;
    if state.transaction_state != "Ongoing" {
        let what =
            format!("transactional id {id} has no transaction to abort: its state is {}", state.transaction_state);
        return Err(Failure::failed(what));
    }
    let at_least = if chronik_admin::acl::may_hide(&mut client) { "at least " } else { "" };
    let amount = counted(partitions(&state).len(), "partition");
    dry_run.announce(&mut client, &format!("abort the transaction of {id} in {at_least}{amount}"))?;
    if dry_run.is_on {
        return Ok(());
    }
    let request = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        // No transaction begins with it. That of the producer may be above a limit that was lowered since.
        transaction_timeout_ms: 1,
        ..Default::default()
    };
    client.call(Role::Transaction(id), &request, |answer| {
        // "Concurrent transactions" until the transaction is aborted in all partitions.
        check(answer.error_code, None, || format!("aborting the transaction of {id}"))
    })?;
    output::line(&format!("aborted the transaction of {id} in {} partitions", partitions(&state).len()))
}

fn complete(id: &str, args: &ClientArgs) -> Result<(), Failure> {
    let (mut client, request) = (args.connect_current_or_any()?, CompleteTransaction { id: id.to_owned() });
    let (before, doing) = (state_of(&mut client, id)?, format!("completing the transaction of {id}"));
    if !client.retry_with(Role::Transaction(id), |client, to| client.operate_at(to, &request, &doing))? {
        return Err(Failure::failed(format!(
            "nothing was changed: {id} is in the state {}, and no partition has been refusing its marker because of the \
             coordinator's epoch. See `chronik cluster status`",
            before.transaction_state
        )));
    }
    client.retry(|client| match state_of(client, id)? {
        now if (&now.transaction_state, now.transaction_start_time_ms)
            != (&before.transaction_state, before.transaction_start_time_ms) =>
        {
            Ok(())
        }
        _ => Err(ClientError::refused(&doing, ErrorCode::REQUEST_TIMED_OUT, "its markers are not written yet")),
    })?;
    args.say(
        json!({ "id": id }),
        &format!("completed the transaction of {id}; give its producer a new transactional.id"),
    )
}

/// Aborts a transaction in a partition without its coordinator.
fn abort_in_partition(
    topic: &str,
    partition: i32,
    offset: i64,
    dry_run: DryRun,
    args: &ClientArgs,
) -> Result<(), Failure> {
    let mut client = args.connect_current_or_any()?;
    let known = client.topic(topic, false)?;
    let Some(leader) = known.leaders.get(&partition).map(|leader| To::Node(*leader)) else {
        return Err(Failure::failed(format!("topic {topic} has no partition {partition}")));
    };
    let doing = || format!("aborting a transaction in {topic} partition {partition}");
    let wanted = TopicRequest { name: topic.into(), partition_indexes: vec![partition] };
    let described = client.ask(leader, &DescribeProducersRequest { topics: vec![wanted] })?;
    let described = described.topics.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
    check(described.error_code, described.error_message.as_ref(), doing)?;
    let is_wanted = |producer: &&ProducerState| producer.current_txn_start_offset == offset;
    let Some(producer) = described.active_producers.iter().find(is_wanted) else {
        let open = described.active_producers.iter().map(|producer| producer.current_txn_start_offset);
        let open: Vec<_> = open.filter(|first| *first >= 0).map(|first| first.to_string()).collect();
        let open = if open.is_empty() { "none is open".to_owned() } else { format!("open ones: {}", open.join(", ")) };
        let what = format!("no transaction in {topic} partition {partition} begins at offset {offset}; {open}");
        return Err(Failure::failed(what));
    };
    if let Some(id) = being_committed(&mut client, producer.producer_id) {
        return Err(Failure::failed(format!(
            "the transaction of {id} is being committed, so an abort would lose committed records. `chronik cluster status` \
             names what it waits for"
        )));
    }
    let what = format!("abort the transaction of producer {} in {topic} partition {partition}", producer.producer_id);
    dry_run.announce(&mut client, &what)?;
    if dry_run.is_on {
        return Ok(());
    }
    let marker = WritableTxnMarker {
        producer_id: producer.producer_id,
        producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
        transaction_result: false,
        topics: vec![WritableTxnMarkerTopic {
            name: topic.into(),
            partition_indexes: vec![partition],
            ..Default::default()
        }],
        coordinator_epoch: producer.coordinator_epoch.max(0),
        ..Default::default()
    };
    let answer = client.ask(leader, &WriteTxnMarkersRequest { markers: vec![marker] })?;
    let written = answer.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions).next();
    let code = written.map_or(ErrorCode::UNKNOWN_SERVER_ERROR.0, |written| written.error_code);
    let why =
        "the topic is mirrored, and the transaction belongs to its source. End it there, and its marker is copied";
    check(code, (ErrorCode(code) == ErrorCode::POLICY_VIOLATION).then(|| why.into()).as_ref(), doing)?;
    output::line(&format!("aborted the transaction at offset {offset} of {topic} partition {partition}"))
}
