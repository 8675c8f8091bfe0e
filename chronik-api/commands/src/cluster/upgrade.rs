//! `chronik cluster upgrade`: shows the releases of the nodes and what is not finalized, and finalizes it.

use super::source::{Source, SourceArgs};
use super::status::joined;
use crate::ClientArgs;
use crate::announce::DryRun;
use crate::follow::follow;
use crate::output::{Table, print_json};
use chronik_admin::failure::Failure;
use chronik_admin::text::{or_dash, rfc3339};
use chronik_client::{Role, To, check};
use chronik_core::time::Timestamp;
use chronik_core::{OLDEST_PEER_RELEASE, RELEASE, release_numbers};
use chronik_proto_kafka::api::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use chronik_wire::printable;
use chronik_wire::status::{Feature, Release, Status, Upgrade};
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(50);

#[derive(Args, Debug)]
#[command(mut_arg("dry_run", |dry_run| dry_run.requires("finalize")))]
pub struct UpgradeArgs {
    /// Raise all features to the levels of the latest release in the cluster. Earlier releases then no longer serve
    #[arg(long)]
    finalize: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    source: SourceArgs,
}

pub(super) fn run(args: &UpgradeArgs) -> Result<(), Failure> {
    let mut source = args.source.open()?;
    let status = status_of_latest_release(&mut source)?;
    let Some(mut upgrade) = status.upgrade.clone() else {
        if let Some(trouble) = status.quorum.and_then(|quorum| quorum.trouble) {
            return Err(Failure::failed(format!("node {} does not serve: {}", status.node, printable(&trouble))));
        }
        return Err(Failure::failed(format!(
            "node {} reports no upgrade: it has not started yet, or runs an earlier release\n  Name a node with the new \
             release in --admin.",
            status.node
        )));
    };
    let is_too_old = |release| release_numbers(release) < release_numbers(OLDEST_PEER_RELEASE);
    if let Some(release) = upgrade.nodes.iter().filter_map(|node| node.release.as_deref()).find(|it| is_too_old(it)) {
        chronik_admin::failure::note(&format!(
            "chronik: warning: {} cannot be upgraded node by node. Stop all nodes, and start them with {RELEASE}.",
            printable(release)
        ));
    }
    if args.finalize {
        check_unknown_releases(&upgrade, status.node, RELEASE)?;
    }
    let mut finalized = Vec::new();
    if args.finalize && !upgrade.unfinalized.is_empty() {
        check_nodes(&upgrade)?;
        args.dry_run
            .announce(source.client(&status)?, &format!("finalize {}", at_latest(upgrade.unfinalized.iter())))?;
        if !args.dry_run.is_on {
            finalized = upgrade.unfinalized;
            upgrade = finalize(&args.source.client, &mut source, &status, &finalized)?;
        }
    }
    let mut out = io::stdout().lock();
    if args.source.client.json {
        let mut printed = json!(upgrade);
        printed["finalized"] = finalized.into_iter().map(|it| it.feature).collect();
        return Ok(print_json(&mut out, &printed)?);
    }
    if !finalized.is_empty() {
        writeln!(out, "Finalized: {}.\n", at_latest(finalized.iter()))?;
    }
    Ok(show(&upgrade, &mut out)?)
}

/// A node knows only the features of its own release, so one of an earlier release would report that all are finalized.
fn status_of_latest_release(source: &mut Source<'_>) -> Result<Status, Failure> {
    let status: Status = source.status()?;
    let Some(later) = node_with_later_release(&status) else { return Ok(status) };
    let Some((_, asked)) = source.listener() else {
        return Err(Failure::failed(format!(
            "node {} runs an earlier release than node {later}, and does not know its features\n  Name node {later} in --admin, \
             or use --bootstrap.",
            status.node
        )));
    };
    *asked = To::Node(later);
    source.status()
}

/// A node with the highest version, if that is higher than the version of the asked node.
fn node_with_later_release(status: &Status) -> Option<i32> {
    let nodes = &status.upgrade.as_ref()?.nodes;
    let version = |node: &Release| release_numbers(node.release.as_deref()?);
    let asked = version(nodes.iter().find(|it| it.node == status.node)?)?;
    let latest = nodes.iter().max_by_key(|it| version(it))?;
    (version(latest)? > asked).then_some(latest.node)
}

/// Refuses the report of a node that is older than this command, unless it knows the release of each other node. One that is
/// not connected may have features that it does not know.
fn check_unknown_releases(upgrade: &Upgrade, asked: i32, own_release: &str) -> Result<(), Failure> {
    let release = upgrade.nodes.iter().find(|it| it.node == asked).and_then(|it| it.release.as_deref());
    let is_older = release.and_then(release_numbers) < release_numbers(own_release);
    let unknown: Vec<i32> =
        upgrade.nodes.iter().filter(|it| it.protocol_revision.is_none()).map(|it| it.node).collect();
    if !is_older || unknown.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "nothing was finalized: node {asked} runs an earlier release than {own_release}, and does not know the release of these \
         nodes: {}\n  Install the new release on node {asked}, or start those nodes.",
        joined(&unknown, ", ")
    )))
}

/// Features with their latest levels.
fn at_latest<'a>(features: impl Iterator<Item = &'a Feature>) -> String {
    let named: Vec<_> = features.map(|it| format!("{} {}", it.feature, it.latest)).collect();
    printable(&named.join(", "))
}

/// Refuses an upgrade that some nodes have not had. The controller would, too, but names only one of them.
fn check_nodes(upgrade: &Upgrade) -> Result<(), Failure> {
    let lacking: BTreeSet<&i32> = upgrade.unfinalized.iter().flat_map(|it| &it.lacking).collect();
    if lacking.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "nothing was finalized: these nodes last started with an earlier release: {}\n  Install the new release on them and start \
         them. If one will not return, remove it from the cluster.",
        joined(lacking, ", ")
    )))
}

/// Raises all features in one change. Returns the status when the asked node has applied it.
fn finalize(
    args: &ClientArgs,
    source: &mut Source<'_>,
    status: &Status,
    features: &[Feature],
) -> Result<Upgrade, Failure> {
    let update = |it: &Feature| FeatureUpdateKey {
        feature: it.feature.as_str().into(),
        max_version_level: it.latest,
        ..Default::default()
    };
    let feature_updates = features.iter().map(update).collect();
    let request = UpdateFeaturesRequest { timeout_ms: args.timeout_ms(), feature_updates, validate_only: false };
    source.client(status)?.call(Role::Controller, &request, |answer| {
        check(answer.error_code, answer.error_message.as_ref(), || "finalizing the upgrade".to_owned())
    })?;
    let done_but = |what: &str| Failure::failed(format!("the upgrade is finalized, but {what}"));
    follow(LOOK_EVERY, |waiting| {
        let Status { node, upgrade, .. } = source.status().map_err(|why| done_but(why.text()))?;
        match upgrade.filter(|upgrade| upgrade.unfinalized.is_empty()) {
            None if waiting.elapsed() >= args.timeout => {
                Err(done_but(&format!("node {node} has not applied it: see `chronik cluster status`")))
            }
            applied => Ok(applied),
        }
    })
}

fn show(upgrade: &Upgrade, out: &mut dyn Write) -> io::Result<()> {
    let left = &upgrade.unfinalized;
    let mut nodes = Table::new(&["NODE", "RELEASE", "#PROTOCOL", "LACKS"]);
    for node in &upgrade.nodes {
        let unnamed = if node.protocol_revision.is_none() { "not connected" } else { "an earlier one" };
        let release =
            crate::with_commit(node.release.as_deref().unwrap_or(unnamed), node.commit.as_deref().unwrap_or(""));
        let lacks = at_latest(left.iter().filter(|it| it.lacking.contains(&node.node)));
        nodes.row([&node.node, &release, &or_dash(node.protocol_revision), &lacks]);
    }
    nodes.print(out)?;
    writeln!(out, "\n{}", printable(&upgrade.summary))?;
    let Some(since) = upgrade.since_ms else { return Ok(()) };
    writeln!(out, "The asked node has seen this since {}.\n", rfc3339(Timestamp(since)))?;
    let mut features = Table::new(&["FEATURE", "#LEVEL", "#LATEST", "ENABLES"]);
    left.iter().for_each(|it| features.row([&it.feature, &it.level, &it.latest, &it.enables]));
    features.print(out)?;
    writeln!(
        out,
        "\nFinalizing ends the way back: a node whose release lacks one of the latest levels no longer serves."
    )?;
    let permanent = at_latest(left.iter().filter(|it| it.permanent));
    if !permanent.is_empty() {
        writeln!(out, "This cannot be lowered again: {permanent}.")?;
    }
    writeln!(out, "{}", printable(upgrade.todo.as_deref().unwrap_or("-")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_a_later_release_is_asked_instead() {
        let releases = [(1, Some("0.9.0")), (2, Some("0.10.0")), (3, None)];
        let nodes = releases.map(|(node, release)| json!({ "node": node, "release": release }));
        let instead_of = |asked: i32| {
            let status = json!({ "node": asked, "upgrade": { "nodes": nodes } });
            node_with_later_release(&serde_json::from_value(status).expect("a status"))
        };
        assert_eq!([1, 2, 3].map(instead_of), [Some(2), None, None]);
    }

    #[test]
    fn an_older_node_finalizes_nothing_while_a_release_is_unknown() {
        let check = |revision: Option<u32>, own_release: &str| {
            let nodes = json!([{ "node": 1, "release": "0.3.0", "protocol_revision": 7 }, { "node": 2, "protocol_revision": revision }]);
            check_unknown_releases(
                &serde_json::from_value(json!({ "nodes": nodes })).expect("a report"),
                1,
                own_release,
            )
        };
        assert!(check(Some(7), "0.4.0").is_ok() && check(None, "0.3.0").is_ok());
        let refusal = check(None, "0.4.0").expect_err("node 2 may be upgraded");
        assert!(refusal.text().contains("these nodes: 2\n"), "{}", refusal.text());
    }

    #[test]
    fn nodes_of_earlier_releases_are_shown_and_prevent_the_finalization() {
        let upgrade = json!({
            "nodes": [
                { "node": 1, "release": "2.0.0", "protocol_revision": 4 },
                { "node": 2, "release": null, "protocol_revision": 2 },
                { "node": 3, "release": null, "protocol_revision": null },
                { "node": 4, "release": "2.0.0", "commit": "0123456789ab", "protocol_revision": 5 },
            ],
            "unfinalized": [
                { "feature": "a", "level": 31, "latest": 34, "enables": "much", "permanent": false, "lacking": [3] },
                { "feature": "b", "level": 0, "latest": 2, "enables": "more", "permanent": true, "lacking": [2, 3] },
            ],
            "since_ms": 86_400_000, "summary": "Not finalized.", "todo": "Install it.",
        });
        let (upgrade, mut out) = (serde_json::from_value(upgrade).expect("a report"), Vec::new());
        show(&upgrade, &mut out).expect("memory takes it");
        let text = String::from_utf8(out).expect("text").split_whitespace().collect::<Vec<_>>().join(" ");
        for part in [
            "1 2.0.0 4 2 an earlier one 2 b 2 3 not connected - a 34, b 2",
            "4 2.0.0 (0123456789ab) 5",
            "1970-01-02",
            "a 31 34 much",
            "lowered again: b 2.",
        ] {
            assert!(text.contains(part), "{part:?} in {text}");
        }
        let refusal = check_nodes(&upgrade).expect_err("two nodes lack levels");
        assert!(refusal.text().contains("an earlier release: 2, 3\n"), "{}", refusal.text());
    }
}
