//! Lets the nodes test their object store for `chronik remote status`.

use chronik_admin::failure::Failure;
use chronik_client::{Client, To};
use chronik_proto_kafka::ErrorCode;
use chronik_wire::operations::store_test::WAIT_MAX;
use chronik_wire::operations::{AwaitStoreTest, BeginStoreTest, Operation, ProbeStore};
use chronik_wire::printable;
use std::time::Instant;

/// `None` for a node of an earlier release, and for one that does not answer. The status names the latter.
fn ask<O: Operation>(client: &mut Client, node: i32, request: &O) -> Result<Option<O::Report>, Failure> {
    match client.operate_at(To::Node(node), request, "testing the object store") {
        Ok(report) => Ok(Some(report)),
        Err(why) if why.is_transient() || why.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => Ok(None),
        Err(why) => Err(why.into()),
    }
}

/// Runs a test on all these nodes at once. Returns the problems that their reports will not have.
pub(super) fn run(client: &mut Client, nodes: &[i32]) -> Result<Vec<String>, Failure> {
    let mut begun = Vec::new();
    for node in nodes {
        begun.extend(ask(client, *node, &BeginStoreTest {})?.map(|number| (*node, number)));
    }
    let until = Instant::now() + WAIT_MAX;
    let mut problems = Vec::new();
    for (node, number) in begun {
        let wait_ms = until.saturating_duration_since(Instant::now()).as_millis() as u64;
        let Some(test) = ask(client, node, &AwaitStoreTest { number, wait_ms })? else { continue };
        if !test.has_ended {
            let seconds = WAIT_MAX.as_secs();
            problems.push(format!("node {node}, check: the store has not completed the test in {seconds} s"));
        }
        problems.extend(test.replication_failure.map(|why| printable(&format!("node {node}, replication: {why}"))));
    }
    Ok(problems)
}

/// Lets the first of these nodes write an object, and names the other ones that do not find it.
pub(super) fn compare(client: &mut Client, nodes: &[i32]) -> Result<Vec<String>, Failure> {
    let mut written = None;
    let mut problems = Vec::new();
    for node in nodes.iter().filter(|_| nodes.len() > 1) {
        match (ask(client, *node, &ProbeStore { of_other: written.clone() })?, &written) {
            (Some(Ok(Some(probe))), _) => written = Some(probe),
            (Some(Ok(None)), Some(probe)) => problems.push(format!(
                "node {node} does not find an object that node {} has just written. All nodes need the same store: compare \
                 remote.url, remote.endpoint and remote.account, or the mounted volumes",
                probe.node
            )),
            (Some(Err(why)), _) => problems.push(printable(&format!("node {node}, check: {why}"))),
            (Some(Ok(None)), None) | (None, _) => {}
        }
    }
    Ok(problems)
}
