//! The JSON data of the connections of all nodes.

use super::found;
use crate::http::Answer;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_kafka::broker::Broker;
use chronik_wire::operations::connections::{Listing, Query, Sort};
use chronik_wire::operations::{ListConnections, Operation};
use futures_util::future::join_all;
use serde_json::json;
use std::time::Duration;

/// The most rows of a view. The command has filters for more.
const ROWS_MAX: usize = 500;
/// The time for the answer of another node. The page is updated after as long.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// `view` is `connections` for single ones, `closed`, or anything else for the groups.
pub(super) async fn list(broker: &Broker, view: &str) -> Answer {
    let (closed, grouped, sort) = match view {
        "connections" => (false, false, Sort::Requests),
        "closed" => (true, true, Sort::Latest),
        _ => (false, true, Sort::Connections),
    };
    let query = Query { closed, grouped, sort, limit: ROWS_MAX, ..Query::default() };
    let image = broker.metadata.image();
    let others = Vec::from_iter(image.brokers().keys().copied().filter(|node| *node != broker.node));
    let answers = join_all(others.iter().map(|node| ask(broker, &image, *node, &query))).await;
    let mut listings = vec![broker.list_connections(query.for_nodes()).await];
    let mut missing = Vec::new();
    for (node, answer) in others.iter().zip(answers) {
        match answer {
            Ok(listing) => listings.push(listing),
            Err(why) => missing.push(json!({ "node": node.0, "why": why })),
        }
    }
    let mut shown = json!(query.merge(listings));
    shown["closed"] = closed.into();
    shown["grouped"] = grouped.into();
    shown["missing"] = missing.into();
    found(shown)
}

/// The list of another node, or why there is none.
async fn ask(broker: &Broker, image: &Image, node: NodeId, query: &Query) -> Result<Listing, &'static str> {
    image.broker(node).filter(|registered| !registered.fenced).ok_or("it is fenced")?;
    let request = ListConnections { query: query.for_nodes() }.encode();
    let response = broker.peers().call(node, &request, 0, NODE_TIMEOUT).await.ok_or("it does not answer")?;
    ListConnections::decode(&response, ListConnections::NAME).map_err(|_| "its answer cannot be read")
}
