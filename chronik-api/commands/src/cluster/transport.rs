//! `chronik cluster transport`: shows the transports of all links, and changes the rules for them.

use super::admin::Endpoint;
use super::both_ports::BothPorts;
use super::status::text;
use crate::configs::{self, Owner};
use crate::output::{Failure, Table, print_json, printable};
use chronik_core::metadata::transport_rules::{RAFT_TRANSPORT, REPLICATION_TRANSPORT, TransportRules};
use clap::Args;
use serde_json::{Value, json};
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
    ports: BothPorts,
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
    let admin = args.ports.endpoint();
    let mut status = admin.get("/cluster")?;
    if !status["links"].is_array() {
        let why = if status["alone"] == true {
            "is alone"
        } else {
            "has not joined its cluster yet, or runs an older release"
        };
        return Err(Failure::failed(format!("the broker at {} {why}: it reports no links", args.ports.admin)));
    }
    let changes = rules.is_some() || args.reset;
    if changes {
        let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
        if let Some(rack) = parsed.racks().find(|rack| !nodes.iter().any(|node| node["rack"] == *rack)) {
            return Err(Failure::failed(format!(
                "no node is in rack {rack:?}. `chronik cluster status` shows the racks"
            )));
        }
        set(args, planes, rules.as_deref(), &status)?;
        status = follow(&admin, planes, rules.as_deref())?;
    }
    let (mut out, links) = (io::stdout().lock(), links(&status, planes));
    match args.ports.client.json {
        true => print_json(&mut out, &json!({ "rules": status["transport_rules"], "links": links }))?,
        false => show(&status, planes, &mut out)?,
    }
    match links.iter().filter(|link| changes && link["transport"] != link["wanted"]).count() {
        0 => Ok(()),
        count => {
            Err(Failure::failed(format!("{count} of {} links have not changed. The nodes keep trying", links.len())))
        }
    }
}

fn set(args: &TransportArgs, planes: &[(&str, &str)], rules: Option<&str>, status: &Value) -> Result<(), Failure> {
    let mut client = args.ports.connect(status)?;
    let changes: Vec<_> = planes.iter().map(|(_, name)| (*name, rules)).collect();
    Ok(client.retry(|client| {
        let to = client.controller()?;
        configs::alter(client, to, Owner::AllBrokers, &changes, false, || "changing the transport".to_owned())
    })?)
}

fn links<'a>(status: &'a Value, planes: &[(&str, &str)]) -> Vec<&'a Value> {
    let all = status["links"].as_array().into_iter().flatten();
    all.filter(|link| planes.iter().any(|(plane, _)| link["plane"] == *plane)).collect()
}

/// Waits until each link has changed or has a reason against it. Returns the last status.
fn follow(admin: &Endpoint<'_>, planes: &[(&str, &str)], rules: Option<&str>) -> Result<Value, Failure> {
    let (mut known_since, mut progress) = (None, (usize::MAX, Instant::now()));
    loop {
        let status = admin
            .get("/cluster")
            .map_err(|why| Failure::failed(format!("the change has begun, but {}", why.text())))?;
        if planes.iter().all(|(plane, _)| status["transport_rules"][plane].as_str() == rules) {
            known_since.get_or_insert_with(Instant::now);
        }
        let is_pending =
            |link: &&Value| link["changing"] == true || (link["transport"] != link["wanted"] && link["why"].is_null());
        let pending = links(&status, planes).into_iter().filter(is_pending).count();
        if pending < progress.0 && pending > 0 {
            writeln!(io::stderr(), "links that still change: {pending}")?;
            progress = (pending, Instant::now());
        }
        let is_done = pending == 0 && known_since.is_some_and(|since| since.elapsed() >= ANNOUNCED_WITHIN);
        if is_done || progress.1.elapsed() >= PROGRESS_WITHIN {
            return Ok(status);
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

fn show(status: &Value, planes: &[(&str, &str)], out: &mut dyn Write) -> io::Result<()> {
    for (plane, _) in planes {
        let rules = status["transport_rules"][plane].as_str().unwrap_or("as in the configuration files");
        writeln!(out, "{plane}: {}", printable(rules))?;
    }
    writeln!(out)?;
    let mut table = Table::new(&["PLANE", "LINK", "TRANSPORT", "TLS", "NOTE"]);
    for link in links(status, planes) {
        let (nodes, transport, wanted) = (&link["nodes"], text(&link["transport"]), text(&link["wanted"]));
        let wanted = if wanted == transport { "TLS".to_owned() } else { wanted };
        let note = match link["why"].as_str() {
            Some(why) => format!("cannot change to {wanted}: {why}"),
            None if link["transport"] != link["wanted"] => format!("changes to {wanted}"),
            None => String::new(),
        };
        let tls = if link["encrypted"] == true { "yes" } else { "no" };
        table.row([&text(&link["plane"]), &format!("{}-{}", nodes[0], nodes[1]), &transport, &tls, &note]);
    }
    table.print(out)?;
    let peers = planes.iter().flat_map(|(plane, _)| status[format!("{plane}_peers")].as_array().into_iter().flatten());
    let down: std::collections::BTreeSet<i64> =
        peers.filter(|peer| peer["up"] == false).filter_map(|peer| peer["node"].as_i64()).collect();
    for node in down {
        writeln!(out, "Node {node} is not connected. Its links follow the rules when it is back.")?;
    }
    Ok(())
}
