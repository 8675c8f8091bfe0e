//! What commands that cannot be undone share: `--dry-run`, and a line that names the cluster and the amount. They never ask,
//! and the line goes to standard error, so that scripts can use them.

use super::{ClientArgs, output};
use chronik_admin::amounts::inventory_lines;
use chronik_admin::failure::{self, Failure};
use chronik_client::Client;
use chronik_core::copies::loss::Loss;
use chronik_core::metadata::controller::forecast::Order;
use chronik_wire::printable;
use clap::Args;
use serde_json::Value;

#[derive(Args, Clone, Copy, Debug)]
pub struct DryRun {
    /// Only name the cluster, and show what would be changed
    #[arg(long = "dry-run", id = "dry_run")]
    pub is_on: bool,
}

impl DryRun {
    /// Says what is about to happen in which cluster. `what` is like "delete 3 ACLs".
    pub fn announce(self, client: &mut Client, what: &str) -> Result<(), Failure> {
        let id = client.retry_anywhere(|client| client.metadata(Some(&[]), false))?.cluster_id;
        let cluster = format!("Cluster {} at {}", id.as_deref().unwrap_or("without an id"), client.bootstrapped_at());
        self.announce_at(&cluster, what);
        Ok(())
    }

    /// Like [`DryRun::announce`], for a target other than a cluster.
    pub fn announce_at(self, target: &str, what: &str) {
        let line = match self.is_on {
            true => format!("{target}: would {what}. Nothing is changed, because of --dry-run."),
            false => format!("{target}: about to {what}."),
        };
        failure::note(&printable(&line));
    }

    /// With `--json`, prints this object or list of objects, each with the field `dry_run`.
    pub fn print(self, args: &ClientArgs, mut result: Value) -> Result<(), Failure> {
        let objects = match &mut result {
            Value::Array(objects) => &mut objects[..],
            object => std::slice::from_mut(object),
        };
        objects.iter_mut().for_each(|object| object["dry_run"] = self.is_on.into());
        if args.json { output::json(result) } else { Ok(()) }
    }
}

/// Prints the copies of the partitions that an order can harm, and what is lost. It never fails, so that nothing keeps an operator
/// from giving the order.
pub fn inventory(client: &mut Client, order: Order) {
    inventory_lines(client, order).iter().for_each(|line| failure::note(&printable(line)));
}

pub fn print_loss(loss: &Loss) {
    loss.lines().iter().for_each(|line| failure::note(&printable(line)));
}
