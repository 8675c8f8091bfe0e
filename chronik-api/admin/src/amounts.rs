//! Returns texts that say how much a change would delete.

use crate::text::counted;
use chronik_client::{Client, ClientError, EARLIEST, LATEST, To, Topic};
use chronik_core::causes::with_causes;
use chronik_core::metadata::controller::forecast::Order;
use chronik_wire::operations::DescribeLoss;

/// Lines that list the copies which an order affects, and what it would lose.
pub fn inventory_lines(client: &mut Client, order: Order) -> Vec<String> {
    let to = if let Order::GiveUpDisk { node, .. } = order { To::Node(node) } else { To::Any };
    match client.operate_at(to, &DescribeLoss { order }, "listing the copies") {
        Ok(loss) => loss.lines(),
        Err(why) => vec![format!("Inventory: nothing was examined. {}", with_causes(&why))],
    }
}

/// How much a topic has, like "3 partitions and 120 offsets".
pub fn amount_of_topic(client: &mut Client, name: &str) -> Result<String, ClientError> {
    let topic = Topic::new(name, &client.describe_topic(name, false)?);
    let [starts, ends] = [EARLIEST, LATEST].map(|end| client.known_offsets(&topic, end));
    let offsets = |at: &i32| usize::try_from(ends.get(at)?.saturating_sub(*starts.get(at)?)).ok();
    let known: Vec<usize> = topic.leaders.keys().filter_map(offsets).collect();
    let at_least = if known.len() < topic.leaders.len() { "at least " } else { "" };
    let offsets = counted(known.into_iter().fold(0, usize::saturating_add), "offset");
    Ok(format!("{} and {at_least}{offsets}", counted(topic.leaders.len(), "partition")))
}
