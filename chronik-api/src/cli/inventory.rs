//! The inventory of a node that does not run. Nothing changes on its disks.

use super::{ServeArgs, runtime};
use crate::config::Config;
use chronik_admin::failure::{self, Failure};
use chronik_cluster::quorum::recovery::RecoveryError;
use chronik_commands::announce::print_loss;
use chronik_core::causes::with_causes;
use chronik_core::disks::DiskState;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::forecast::Order;
use chronik_core::wal::WalEngine;
use chronik_node::assemble::{self, LOGS_DIRECTORY, Purpose, engines};
use chronik_node::cluster::recovery::{RecoverError, StoppedNode};
use chronik_replicas::metadata::{self, MetadataLog};
use chronik_replicas::partitions::inventory::{StoppedDisk, loss_of_stopped};
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;

pub(super) async fn print(config: &Config, image: &Image, order: &Order) {
    let mut unexamined = Vec::new();
    let mut online = Vec::new();
    match assemble::disks::examine(config) {
        Err(why) => unexamined.push(("further disks".to_owned(), why.to_string())),
        Ok(further) => {
            for disk in further.into_iter().filter(|disk| !disk.is_new && disk.state != DiskState::Unused) {
                match disk.state {
                    DiskState::Online => online.push((disk.path, Some(disk.logs))),
                    _ => unexamined.push((disk.path.display().to_string(), disk.why)),
                }
            }
        }
    }
    let on_further = BTreeSet::from_iter(online.iter().flat_map(|(_, logs)| logs).flatten().copied());
    online.insert(0, (config.node.data_dir.clone(), None));
    let mut disks = Vec::new();
    for (path, listed) in online {
        let options = assemble::segment_options(config);
        let engine = assemble::segment_engine(path.join(LOGS_DIRECTORY), options, Purpose::Trial);
        let path = path.display().to_string();
        match engine {
            Ok(engine) => {
                let all = BTreeSet::from_iter(engine.list().await.unwrap_or_default());
                let listed = listed.unwrap_or_else(|| &all - &on_further);
                disks.push(StoppedDisk { path, engine: Arc::new(engine), listed });
            }
            Err(why) => unexamined.push((path, with_causes(&why))),
        }
    }
    print_loss(&loss_of_stopped(image, (NodeId(config.node.id), order), disks, &unexamined).await);
}

/// `chronik serve --dry-run`.
pub(super) fn instead_of_start(config: &Config, args: &ServeArgs) -> Result<(), Failure> {
    if args.recover.is_some() {
        return super::cluster::recover::before_start(config, None).map(drop);
    }
    let node = config.node.id;
    let mut orders = Vec::from_iter(args.replace.then_some(Order::ReplaceNode { node }));
    if !args.serve_copy.is_empty() {
        orders.push(Order::ServeCopy { node, topics: args.serve_copy.clone() });
    }
    if orders.is_empty() {
        return Err(Failure::usage(
            "--dry-run needs --replace, --serve-copy or --recover. See also `chronik config check`",
        ));
    }
    let directory = config.node.data_dir.display();
    let failed = |why: Box<dyn Error>| Failure::failed(format!("cannot read {directory}: {}", with_causes(&*why)));
    runtime()?.block_on(async {
        match image(config).await.map_err(failed)? {
            Some(image) => {
                for order in &orders {
                    print(config, &image, order).await;
                }
            }
            None => failure::note(
                "Inventory: nothing was examined, since the data directory has no metadata. `chronik cluster status` names the \
                 partitions that wait for this node.",
            ),
        }
        failure::note("The node was not started, because of --dry-run.");
        Ok(())
    })
}

/// `None` for the new data directory of a cluster's node.
async fn image(config: &Config) -> Result<Option<Arc<Image>>, Box<dyn Error>> {
    if config.is_cluster() {
        return match StoppedNode::open(config, Purpose::Trial).await {
            Ok(stopped) => Ok(Some(Arc::new(Image::clone(&stopped.local_metadata.image)))),
            Err(RecoverError::Recovery(RecoveryError::Blank)) => Ok(None),
            Err(why) => Err(why.into()),
        };
    }
    if assemble::is_in_use(config) {
        return Err(RecoverError::InUse.into());
    }
    let engines = engines::start_for(config, Purpose::Trial).await?;
    let defaults = metadata::settings::cluster_defaults(config, &engines);
    let authorization = config.authorization.clone();
    let options = metadata::Options { authorization, ..metadata::Options::new(NodeId(config.node.id), defaults) };
    let log =
        MetadataLog::open(engines.registry.for_metadata().clone(), options, Runtime::tokio(Clock::start())?).await?;
    Ok(Some(log.image()))
}
