//! `chronik remote adopt`: writes a grant for a running cluster to the store, which its controller then commits.

use super::{Reports, reports};
use crate::cli::{ConfigArgs, runtime};
use crate::config::Config;
use chronik_admin::failure::{self, Failure};
use chronik_backup::bucket::Adoption;
use chronik_backup::some_of;
use chronik_cluster::remote::RemoteError;
use chronik_commands::announce::{DryRun, inventory};
use chronik_commands::follow::follow;
use chronik_commands::{ClientArgs, output};
use chronik_core::metadata::controller::forecast::Order;
use chronik_core::metadata::ownership::Claim;
use chronik_core::remote::keys::Name;
use chronik_wire::operations::reports::RemoteNode;
use chronik_wire::printable;
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(250);

#[derive(Args, Debug)]
pub(in crate::cli) struct AdoptArgs {
    /// Confirm that the cluster that has last written to the store is not used any more
    #[arg(long)]
    old_cluster_is_gone: bool,
    /// Adopt the store although it lacks objects of the cluster
    #[arg(long)]
    allow_loss: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    pub source: ConfigArgs,
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) fn run(
    AdoptArgs { old_cluster_is_gone, allow_loss, dry_run, source, client: args }: AdoptArgs,
) -> Result<(), Failure> {
    let (config, mut client) = (source.load()?.config, args.connect()?);
    let before = reports(&mut client)?;
    let (node, grant) = receiver(&before, &config).map_err(Failure::failed)?;
    let manifests = before.partitions.iter().filter_map(|it| {
        let (log, name) = Name::of_manifest(it.manifest.as_deref()?)?;
        Some((format!("{}-{}", printable(&it.topic), log.partition), log, name))
    });
    let (manifests, cluster_id) = (manifests.collect::<Vec<_>>(), printable(&node.cluster_id));
    let runtime = runtime()?;
    let store = runtime.block_on(Adoption::open(&config, &cluster_id))?;
    let own = node.claim.as_deref().and_then(Claim::parse);
    let other = store.claims.iter().max().filter(|last| Some(**last) > own);
    if let Some(other) = other.filter(|_| !old_cluster_is_gone) {
        return Err(Failure::failed(format!(
            "another cluster or a later state of this one has written to the store: {}.\n  This cluster does not serve what \
             only that one has uploaded. If that one is not used any more, add --old-cluster-is-gone.",
            other.history
        )));
    }
    let lost = runtime.block_on(store.lacks(&manifests))?;
    inventory(&mut client, order(&before, &lost));
    if let Some(other) = other {
        failure::note(&format!(
            "Not examined: what only {} has uploaded. This cluster does not serve it.",
            other.history
        ));
    }
    let lacks = Vec::from_iter(lost.iter().map(|(partition, why)| format!("{partition}, {why}")));
    if !lacks.is_empty() && !allow_loss {
        return Err(Failure::failed(format!(
            "the store lacks objects of this cluster:\n  {}\n  Correct remote.url, or copy them. If they are lost, add \
             --allow-loss.",
            some_of(&lacks, "\n  ")
        )));
    }
    let url = printable(node.url.as_deref().unwrap_or_default());
    if dry_run.is_on {
        dry_run.announce(&mut client, &format!("adopt {url}"))?;
        return dry_run.print(&args, json!({ "cluster_id": cluster_id, "damage": lacks }));
    }
    let generation = runtime.block_on(store.grant(grant))?;
    let owns = |node: &RemoteNode| node.generation == generation && node.owner == Some(true);
    follow(POLL_EVERY, |waiting| match reports(&mut client)?.nodes.iter().all(owns) {
        false if waiting.elapsed() > client.timeout() => Err(Failure::failed(
            "the store is granted to the cluster, but not all nodes have taken it over yet: see `chronik remote status`",
        )),
        is_done => Ok(is_done.then_some(())),
    })?;
    let mut out = io::stdout();
    if args.json {
        return output::json(json!({ "cluster_id": cluster_id, "generation": generation, "damage": lacks }));
    }
    writeln!(out, "Cluster {cluster_id} owns {url} now, in generation {generation}.")?;
    if !lacks.is_empty() {
        writeln!(out, "Warning: not readable: {}.", some_of(&lacks, "; "))?;
        writeln!(
            out,
            "Records that are still on the leaders' disks are uploaded again. A follower may have earlier ones: if `chronik remote \
             status` reports `trim-missed` within a minute, follow that first. Give up only the lost ones below LOCAL START of `chronik remote \
             status TOPIC`. `chronik topic delete-records` also deletes all earlier records of the partition, even intact ones. Until \
             then, a partition without its manifest keeps all records on its disks."
        )?;
    }
    Ok(())
}

/// Without its manifest, the store lacks all uploads of a partition.
fn order(reports: &Reports, lost: &[(String, RemoteError)]) -> Order {
    let mut lacking = BTreeMap::new();
    for partition in &reports.partitions {
        let name = format!("{}-{}", partition.topic, partition.partition);
        let offsets = |(_, why): &(String, RemoteError)| match why {
            RemoteError::Lost { offsets, .. } => offsets.start.0.max(partition.start)..offsets.end.0,
            _ => partition.start..partition.remote_end,
        };
        let ranges = Vec::from_iter(lost.iter().filter(|(of, _)| *of == name).map(offsets));
        lacking.extend((!ranges.is_empty()).then_some((name, ranges)));
    }
    Order::AdoptStore { lacking }
}

/// The report of a node with its grant, if all nodes have the store of the configuration and refuse it.
fn receiver<'a>(reports: &'a Reports, config: &Config) -> Result<(&'a RemoteNode, Claim), String> {
    let Reports { nodes, problems, .. } = reports;
    let Some(first) = nodes.first().filter(|_| problems.is_empty()) else {
        return Err(format!("all nodes must answer: {}", some_of(problems, "; ")));
    };
    if let Some(node) = nodes.iter().find(|node| node.url != config.remote.url) {
        let url = config.remote.url.as_deref().map_or("none".into(), printable);
        return Err(format!(
            "node {} has remote.url {}, and this command has {url}: name the configuration of the nodes with --config",
            node.node,
            json!(node.url)
        ));
    }
    if first.read_only {
        return Err("this cluster is a read-only copy: run `chronik remote restore` without --read-only".into());
    }
    let grant = first.grant.as_deref().and_then(Claim::parse);
    let grant = grant.ok_or("the cluster names no grant: upgrade it to this release")?;
    match nodes.iter().find(|node| node.owner != Some(false)) {
        None => Ok((first, grant)),
        Some(node) => Err(format!(
            "node {} does not refuse its store, so nothing was changed. If other nodes refuse theirs, give all nodes the same store: \
             see `chronik remote status`",
            node.node
        )),
    }
}
