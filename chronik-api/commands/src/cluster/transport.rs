//! `chronik cluster transport`: shows the transports of all links, and changes the rules for them.

use super::source::{Source, SourceArgs};
use crate::follow::follow;
use crate::output::{Table, print_json};
use chronik_admin::configs::{self, Operation, Owner};
use chronik_admin::failure;
use chronik_admin::failure::Failure;
use chronik_client::{Client, Role};
use chronik_core::ids::NodeId;
use chronik_core::metadata::transport_rules::{RAFT_TRANSPORT, REPLICATION_TRANSPORT, TransportRules};
use chronik_wire::printable;
use chronik_wire::status::{Cluster, Link, Status};
use clap::Args;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::{Duration, Instant};

const PLANES: [(&str, &str); 2] = [("raft", RAFT_TRANSPORT), ("replication", REPLICATION_TRANSPORT)];
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Nodes announce their plans within this time after they have learned the rules.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(1);
/// The command stops waiting if no link changes for this time. A link waits at most 15 s for another one.
const PROGRESS_WITHIN: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
pub struct TransportArgs {
    /// raft or replication (both if left out), then tcp, grpc or quic for all links, and exceptions such as between-racks=quic,
    /// RACK:RACK=grpc or NODE-NODE=tcp. They replace the earlier rules
    #[arg(value_name = "[PLANE] RULES")]
    words: Vec<String>,
    /// Remove the rules, so that the configuration files apply again
    #[arg(long)]
    reset: bool,
    #[command(flatten)]
    source: SourceArgs,
}

pub(super) fn run(args: &TransportArgs) -> Result<(), Failure> {
    let named =
        args.words.first().and_then(|word| PLANES.iter().position(|(plane, _)| plane.eq_ignore_ascii_case(word)));
    let (planes, words) = named.map_or((&PLANES[..], &args.words[..]), |at| (&PLANES[at..=at], &args.words[1..]));
    let rules = (!words.is_empty()).then(|| words.join(","));
    if args.reset && rules.is_some() {
        return Err(Failure::usage("--reset removes the rules: leave out either it or the new rules"));
    }
    let parsed = TransportRules::parse(rules.as_deref().unwrap_or_default()).map_err(Failure::usage)?;
    let mut source = args.source.open()?;
    let mut status: Status = source.status()?;
    if status.cluster.links.is_none() {
        let why = if status.alone { "is alone" } else { "has not joined its cluster yet" };
        return Err(Failure::failed(format!("node {} {why}: it reports no links", status.node)));
    }
    let changes = rules.is_some() || args.reset;
    if changes {
        let is_used = |rack: &str| status.cluster.nodes.iter().any(|node| node.rack.as_deref() == Some(rack));
        if let Some(rack) = parsed.racks().find(|rack| !is_used(rack)) {
            return Err(Failure::failed(format!(
                "no node is in rack {rack:?}. `chronik cluster status` shows the racks"
            )));
        }
        set(source.client(&status)?, planes, rules.as_deref())?;
        status = wait(&mut source, planes, rules.as_deref())?;
    }
    let (mut out, links) = (io::stdout().lock(), links(&status.cluster, planes));
    match args.source.client.json {
        true => print_json(&mut out, &json!({ "rules": status.cluster.transport_rules, "links": links }))?,
        false => show(&status.cluster, planes, &mut out)?,
    }
    for unused in rules_without_effect(&status.cluster, planes) {
        failure::note(&format!("warning: {}", printable(&unused)));
    }
    match links.iter().filter(|link| changes && link.transport != link.wanted).count() {
        0 => Ok(()),
        count => {
            Err(Failure::failed(format!("{count} of {} links have not changed. The nodes keep trying", links.len())))
        }
    }
}

fn set(client: &mut Client, planes: &[(&str, &str)], rules: Option<&str>) -> Result<(), Failure> {
    let changes: Vec<_> = planes.iter().map(|(_, name)| (*name, Operation::to(rules))).collect();
    Ok(client.retry_with(Role::Controller, |client, to| {
        configs::alter(client, to, &[Owner::AllBrokers], &changes, false, "changing the transport")
    })?)
}

fn links<'a>(cluster: &'a Cluster, planes: &[(&str, &str)]) -> Vec<&'a Link> {
    cluster.links.iter().flatten().filter(|link| planes.iter().any(|(plane, _)| link.plane == *plane)).collect()
}

fn rules_of<'a>(cluster: &'a Cluster, plane: &str) -> Option<&'a str> {
    cluster.transport_rules.get(plane)?.as_deref()
}

/// Such rules are kept, since they apply to nodes that join later.
fn rules_without_effect(cluster: &Cluster, planes: &[(&str, &str)]) -> Vec<String> {
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| (NodeId(node.node), node.rack.as_deref())).collect();
    let mut found = Vec::new();
    for (plane, _) in planes {
        // Rules of a later release cannot be judged.
        let rules = TransportRules::parse(rules_of(cluster, plane).unwrap_or_default()).unwrap_or_default();
        found.extend(rules.without_effect(&nodes).into_iter().map(|text| format!("the {plane} rule {text}")));
    }
    found
}

/// For `cluster status`: the first choice of a transport that has no effect. It may be intended, so this is a note and no problem.
pub(super) fn show_choice_without_effect(cluster: &Cluster, out: &mut dyn Write) -> io::Result<()> {
    let in_file = |link: &Link| Some(format!("for {}, {}", link.plane, link.ignored.as_ref()?));
    let in_files = links(cluster, &PLANES).into_iter().filter_map(in_file);
    let Some(first) = in_files.chain(rules_without_effect(cluster, &PLANES)).next() else { return Ok(()) };
    writeln!(out, "\nA transport is chosen and not used: {}.", printable(&first))?;
    writeln!(out, "`chronik cluster transport` shows all links, and chooses a transport for them.")
}

/// Waits until each link has changed or has a reason against it. Returns the last status.
fn wait(source: &mut Source<'_>, planes: &[(&str, &str)], rules: Option<&str>) -> Result<Status, Failure> {
    let (mut known_since, mut fewest) = (None, usize::MAX);
    follow(LOOK_EVERY, |waiting| {
        let begun = |why: Failure| Failure::failed(format!("the change has begun, but {}", why.text()));
        let status: Status = source.status().map_err(begun)?;
        if planes.iter().all(|(plane, _)| rules_of(&status.cluster, plane) == rules) {
            known_since.get_or_insert_with(Instant::now);
        }
        let is_pending = |link: &&Link| link.changing || (link.transport != link.wanted && link.why.is_none());
        let pending = links(&status.cluster, planes).into_iter().filter(is_pending).count();
        if pending < fewest && pending > 0 {
            failure::note(&format!("links that still change: {pending}"));
            fewest = pending;
            waiting.advance();
        }
        let is_done = pending == 0 && known_since.is_some_and(|since| since.elapsed() >= ANNOUNCED_WITHIN);
        Ok((is_done || waiting.stalled() >= PROGRESS_WITHIN).then_some(status))
    })
}

fn show(cluster: &Cluster, planes: &[(&str, &str)], out: &mut dyn Write) -> io::Result<()> {
    let mut down = BTreeSet::new();
    for (plane, _) in planes {
        writeln!(out, "{plane}: {}", printable(rules_of(cluster, plane).unwrap_or("as in the configuration files")))?;
        let peers = if *plane == "raft" { &cluster.raft_peers } else { &cluster.replication_peers };
        down.extend(peers.iter().filter(|peer| !peer.up).map(|peer| peer.node));
    }
    writeln!(out)?;
    let mut table = Table::new(&["PLANE", "LINK", "TRANSPORT", "TLS", "NOTE"]);
    for Link { plane, nodes: [one, other], transport, encrypted, wanted, why, ignored, .. } in links(cluster, planes) {
        let note = match why {
            Some(why) => format!("cannot change to {}: {why}", if wanted == transport { "TLS" } else { wanted }),
            None if transport != wanted => format!("changes to {wanted}"),
            None => ignored.clone().unwrap_or_default(),
        };
        table.row([plane, &format!("{one}-{other}"), transport, &if *encrypted { "yes" } else { "no" }, &note]);
    }
    table.print(out)?;
    down.iter()
        .try_for_each(|node| writeln!(out, "Node {node} is not connected. Its links follow the rules when it is back."))
}
