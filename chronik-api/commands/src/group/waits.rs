//! `chronik group pause|resume`, and what `describe` shows of the records that wait in a share group.

use crate::ClientArgs;
use crate::output::{self, Table};
use chronik_admin::failure::{self, Failure};
use chronik_admin::hints::explained;
use chronik_admin::text;
use chronik_client::{Client, ClientError, Retries, To, groups};
use chronik_config::Millis;
use chronik_proto_kafka::ErrorCode;
use chronik_wire::operations::reports::{GroupWaits, PartitionWaits};
use chronik_wire::operations::{DescribeWaits, PauseGroup, Route};
use serde_json::json;

fn ask(client: &mut Client, to: To, group: &str) -> Result<GroupWaits, ClientError> {
    client.operate_at(to, &DescribeWaits { group: group.to_owned() }, &format!("asking what waits in group {group}"))
}

fn is_unsupported(why: &ClientError) -> bool {
    why.code() == Some(ErrorCode::UNSUPPORTED_VERSION)
}

/// Returns when all active nodes know of the change, and names the others.
pub(super) fn set_paused(name: &str, pauses: bool, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let is_paused = match client.retry_at(Route::Controller, |client, to| ask(client, to, name)) {
        Err(why) if is_unsupported(&why) => {
            return Err(Failure::failed("this cluster cannot pause groups: that needs chronik 0.3.0 on all nodes"));
        }
        known => known?.paused,
    };
    // A pause outlasts the deletion of its group.
    if !is_paused && groups::find(&mut client, name)?.kind != "share" {
        let why = format!("group {name} is no share group, so it cannot be paused: stop its consumers instead");
        return Err(Failure::failed(why));
    }
    let (doing, done) = if pauses { ("pausing", "paused") } else { ("resuming", "resumed") };
    let (request, doing) = (PauseGroup { group: name.to_owned(), pauses }, format!("{doing} group {name}"));
    client.retry_at(Route::Controller, |client, to| client.operate_at(to, &request, &doing))?;
    let mut retries = Retries::within(client.timeout());
    let (confirmed, is_complete) = loop {
        client.retry_anywhere(|client| client.metadata(Some(&[]), false))?;
        let mut nodes = client.all_nodes();
        let asked = nodes.len();
        nodes.retain(|node| ask(&mut client, *node, name).is_ok_and(|it| it.paused == pauses));
        let is_complete = nodes.len() == asked;
        if is_complete || !retries.pause() {
            break (nodes, is_complete);
        }
    };
    // The metadata omits fenced nodes. One that only hangs can still answer the fetches that it holds.
    let nodes = crate::broker::all(&mut client)?.into_iter().map(|it| it.broker_id);
    if let Some(nodes) = unconfirmed(nodes, &confirmed) {
        let effect = if pauses { " Such a node may deliver records until it learns of the pause." } else { "" };
        let why = format!(
            "share group {name} is {done}, but {nodes} did not confirm it.{effect} See `chronik cluster status`"
        );
        if !is_complete {
            return Err(Failure::failed(why));
        }
        failure::note(&format!("chronik: warning: {why}."));
    }
    super::losses::check_settings(&mut client, To::Any, name);
    args.say(json!({ "group": name, "paused": pauses }), &format!("share group {name} {done}"))
}

fn unconfirmed(nodes: impl Iterator<Item = i32>, confirmed: &[To]) -> Option<String> {
    let names: Vec<_> = nodes.filter(|id| !confirmed.contains(&To::Node(*id))).map(|id| format!("node {id}")).collect();
    (!names.is_empty()).then(|| names.join(" and "))
}

/// Tells a worker why it will get nothing.
pub(crate) fn warn_of_pause(client: &mut Client, group: &str) {
    if ask(client, To::Any, group).is_ok_and(|it| it.paused) {
        failure::note(&format!("chronik: share group {group} is paused until `chronik group resume {group}`"));
    }
}

/// What waits on all nodes. `None` if no node tells, as in Kafka.
pub(super) fn collect(client: &mut Client, group: &str) -> Result<Option<GroupWaits>, ClientError> {
    client.retry_anywhere(|client| client.metadata(Some(&[]), false))?;
    let (mut all, mut partitions) = (None, Vec::new());
    for node in client.all_nodes() {
        match ask(client, node, group) {
            Ok(mut waits) => {
                partitions.append(&mut waits.partitions);
                all = Some(waits);
            }
            Err(why) if is_unsupported(&why) => {}
            Err(why) => failure::note(&format!("The waiting records of a node are missing: {}", explained(&why))),
        }
    }
    partitions.sort_by_key(|it| (it.topic.clone(), it.partition));
    Ok(all.map(|waits| GroupWaits { partitions, ..waits }))
}

/// Prints nothing for a group without waits.
pub(super) fn show(group: &str, waits: &GroupWaits) -> Result<(), Failure> {
    let [first, max, delay] = [waits.backoff_ms, waits.backoff_max_ms, waits.delay_ms].map(|ms| Millis(ms as i64));
    if waits.paused {
        output::line(&format!("paused: its workers get no records until `chronik group resume {group}`"))?;
    }
    if waits.backoff_ms > 0 {
        output::line(&format!("back-off: {first}, doubled up to {max}"))?;
    }
    if waits.delay_ms > 0 {
        output::line(&format!("delay: {delay}"))?;
    }
    if waits.partitions.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["TOPIC", "#PARTITION", "#IN BACK-OFF", "#DELAYED", "NEXT DUE", "ALL DUE BY", "NOTE"]);
    for PartitionWaits { topic, partition, retries, delayed, next_ms, last_ms, at_limit } in &waits.partitions {
        let [next, last] = [next_ms, last_ms].map(|ms| text::date(*ms as i64));
        let note = if *at_limit { "no new records: too many are unfinished" } else { "-" };
        table.row([topic, partition, retries, delayed, &next, &last, &note]);
    }
    output::line("")?;
    table.show()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_did_not_confirm_are_named() {
        assert_eq!(unconfirmed(1..4, &[To::Node(2)]).as_deref(), Some("node 1 and node 3"));
        assert_eq!(unconfirmed(1..3, &[To::Node(1), To::Node(2)]), None);
    }
}
