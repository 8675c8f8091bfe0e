//! What replication would cost if each node had a zone of its own: the bytes on the links, and the requests to the store.
//!
//! The bytes are those that the senders' transports count, which for TCP and gRPC is the kernel. The nodes count the requests.

use super::cluster::Nodes;
use super::paths::Samples;
use crate::admin;
use crate::runner::{Figure, Observation};
use clap::Args;
use std::fmt;
use std::time::Instant;

const BETWEEN_RACKS: Figure = Figure::neither("between racks", "MB/s");
pub const SHARE: Figure = Figure::lower("bytes between racks", "% of the records");
const WRITES: Figure = Figure::neither("writes and listings of the store", "1/s");
const READS: Figure = Figure::neither("reads of the store", "1/s");
/// It is no goal, because it grows with the throughput.
pub const MONTHLY: Figure = Figure::neither("cost of replication", "$/month");
pub const OF_TERABYTE: Figure = Figure::lower("cost of replicating a TB", "$");

/// The counter of the requests for replicated records.
const REQUESTS: &str = "chronik_replication_store_requests_total";
const MONTH_SECONDS: f64 = 30.0 * 24.0 * 3_600.0;
const GIB: f64 = (1u64 << 30) as f64;
/// List prices of AWS.
const DEFAULT: Prices = Prices { gib: 0.02, writes: 0.005, reads: 0.0004 };

#[derive(Args, Clone, Debug, Default)]
pub struct PriceArgs {
    /// For --layers with +store: the price of a GiB between zones, for both ends together. [default: 0.02]
    #[arg(long, value_name = "DOLLARS", value_parser = price)]
    price_gib: Option<f64>,
    /// The price of 1,000 writes or listings of the store. [default: 0.005]
    #[arg(long, value_name = "DOLLARS", value_parser = price)]
    price_writes: Option<f64>,
    /// The price of 1,000 reads of the store. [default: 0.0004]
    #[arg(long, value_name = "DOLLARS", value_parser = price)]
    price_reads: Option<f64>,
}

fn price(text: &str) -> Result<f64, String> {
    let price = text.parse().ok().filter(|price| (0.0..=1_000.0).contains(price));
    price.ok_or_else(|| "a number from 0 to 1000, like 0.01".to_owned())
}

impl PriceArgs {
    pub fn is_given(&self) -> bool {
        self.price_gib.or(self.price_writes).or(self.price_reads).is_some()
    }

    pub fn chosen(&self) -> Prices {
        Prices {
            gib: self.price_gib.unwrap_or(DEFAULT.gib),
            writes: self.price_writes.unwrap_or(DEFAULT.writes),
            reads: self.price_reads.unwrap_or(DEFAULT.reads),
        }
    }
}

/// In dollars. Those of requests are for 1,000.
#[derive(Clone, Copy, Debug)]
pub struct Prices {
    gib: f64,
    writes: f64,
    reads: f64,
}

impl fmt::Display for Prices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { gib, writes, reads } = self;
        write!(
            f,
            "${gib} for a GiB between nodes, ${writes} for 1,000 writes or listings, ${reads} for 1,000 reads, 30 days; without \
             clients, disks and stored bytes"
        )
    }
}

/// The counters of the nodes at the beginning of a span.
pub struct Bill<'a> {
    nodes: &'a Nodes,
    prices: Prices,
    began: Instant,
    links: Samples,
    requests: Requests,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Requests {
    writes: f64,
    reads: f64,
}

/// The amounts of one second.
#[derive(Clone, Copy, Debug)]
pub struct Costs {
    prices: Prices,
    link_bytes: f64,
    requests: Requests,
}

impl Requests {
    /// `None` if a node does not answer.
    fn of(nodes: &Nodes) -> Option<Self> {
        let mut all = Self::default();
        for node in nodes.admins() {
            all.add(&admin::get(&node, "/metrics").filter(|(status, _)| *status == 200)?.1);
        }
        Some(all)
    }

    /// Deletions are free.
    fn add(&mut self, metrics: &str) {
        for (labels, count) in metrics.lines().filter_map(|line| line.strip_prefix(REQUESTS)?.rsplit_once(' ')) {
            let count: f64 = count.parse().unwrap_or(0.0);
            if labels.contains("\"read\"") {
                self.reads += count;
            } else if labels.contains("\"write\"") || labels.contains("\"list\"") {
                self.writes += count;
            }
        }
    }
}

impl<'a> Bill<'a> {
    /// `None` if a node does not answer.
    pub fn open(nodes: &'a Nodes, prices: Prices) -> Option<Self> {
        Some(Self { nodes, prices, began: Instant::now(), links: nodes.paths(), requests: Requests::of(nodes)? })
    }

    /// `None` if a link or a node reports nothing, because the costs would look too low.
    pub fn close(self) -> Option<Costs> {
        let seconds = self.began.elapsed().as_secs_f64();
        let links = self.nodes.paths();
        let count = self.nodes.admins().len();
        if links.len().min(self.links.len()) < count * (count - 1) {
            return None;
        }
        let bytes: u64 = links.iter().map(|(link, sample)| sample.since(self.links.get(link)).sent_bytes).sum();
        let now = Requests::of(self.nodes)?;
        let writes = (now.writes - self.requests.writes) / seconds;
        let reads = (now.reads - self.requests.reads) / seconds;
        Some(Costs { prices: self.prices, link_bytes: bytes as f64 / seconds, requests: Requests { writes, reads } })
    }
}

/// Adds the figures of the costs, if they are known. `record_bytes` were acknowledged in each second.
pub fn add_to(shown: Observation, costs: Option<Costs>, record_bytes: f64) -> Observation {
    let Some(Costs { prices, link_bytes, requests }) = costs.filter(|_| record_bytes > 0.0) else { return shown };
    let dollars =
        link_bytes / GIB * prices.gib + (requests.writes * prices.writes + requests.reads * prices.reads) / 1e3;
    shown
        .figure(BETWEEN_RACKS, link_bytes / 1e6)
        .figure(SHARE, 100.0 * link_bytes / record_bytes)
        .figure(WRITES, requests.writes)
        .figure(READS, requests.reads)
        .figure(MONTHLY, dollars * MONTH_SECONDS)
        .figure(OF_TERABYTE, dollars * 1e12 / record_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The figures for 100 MB/s of records.
    fn rounded(link_bytes: f64, requests: Requests) -> Vec<f64> {
        let shown = add_to(Observation::default(), Some(Costs { prices: DEFAULT, link_bytes, requests }), 1e8);
        shown.figures.iter().map(|(_, value)| value.round()).collect()
    }

    #[test]
    fn bytes_and_requests_have_their_prices() {
        assert_eq!(rounded(2e8, Requests::default()), [200.0, 200.0, 0.0, 0.0, 9_656.0, 37.0]);
        assert_eq!(rounded(0.0, Requests { writes: 12.0, reads: 24.0 }), [0.0, 0.0, 12.0, 24.0, 180.0, 1.0]);
        assert!(price("-1").is_err() && price("NaN").is_err() && price("0") == Ok(0.0));
    }

    #[test]
    fn listings_cost_as_much_as_writes_and_deletions_nothing() {
        let line = |(operation, count)| format!("{REQUESTS}{{operation=\"{operation}\"}} {count}\n");
        let metrics = [("write", 1), ("list", 2), ("read", 4), ("delete", 8)].map(line).concat();
        let mut requests = Requests::default();
        requests.add(&metrics);
        assert_eq!(requests, Requests { writes: 3.0, reads: 4.0 });
    }
}
