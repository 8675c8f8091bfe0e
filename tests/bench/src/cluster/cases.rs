//! The cases of a turn, and their positions in the report.

use super::ClusterArgs;
use super::figures::{ACKNOWLEDGED, ALL_WRITES, CATCH_UP, CONSUMED, CPU, HIGHEST, THROUGHPUT};
use super::load::Batches;
use super::model::{IN_USE, LIMITS};
use crate::comparison::decision::{Column, Decision};
use crate::comparison::sweep::{Curve, Sweep};
use crate::runner::{Case, CaseGroup};
use crate::transports::costs::{MONTHLY, OF_TERABYTE, SHARE};
use chronik_core::batch::Compression;

/// The full batches of a case.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Before the compression.
    pub kib: u16,
    pub codec: Compression,
}

pub fn counted(partitions: u16) -> String {
    format!("{partitions} partition{}", if partitions == 1 { "" } else { "s" })
}

fn at_rate(partitions: u16, rate: u32) -> String {
    format!("{} at {rate}/s", counted(partitions))
}

fn at_limit(partitions: u16) -> String {
    format!("{} at the limit", counted(partitions))
}

fn with_batches(partitions: u16, Shape { kib, codec }: Shape) -> String {
    format!("{}, {kib} KiB{}", counted(partitions), suffix(codec))
}

fn suffix(codec: Compression) -> String {
    if codec == Compression::None { String::new() } else { format!(", {}", codec.name()) }
}

fn with_backlog(partitions: u16) -> String {
    format!("{} with a backlog", counted(partitions))
}

fn column(case: String, figure: &str) -> Column {
    Column { title: format!("{case}: {figure}"), case, figure: figure.into() }
}

pub fn group(args: &ClusterArgs, partitions: u16) -> CaseGroup {
    if args.has_batches() { group_of_batches(args, partitions) } else { group_of_rates(args, partitions) }
}

pub fn decision(args: &ClusterArgs) -> Decision {
    let mut decision = if args.has_batches() { decision_of_batches(args) } else { decision_of_rates(args) };
    if args.sides.has_store() {
        decision.columns.extend(args.partitions().into_iter().flat_map(|partitions| of_costs(args, partitions)));
    }
    decision
}

/// The latency and the costs with the largest batches, or at the highest fixed rate.
fn of_costs(args: &ClusterArgs, partitions: u16) -> [Column; 4] {
    let case = match args.shapes().pop() {
        Some(shape) => with_batches(partitions, shape),
        None => at_rate(partitions, args.rates().last().copied().unwrap_or_default()),
    };
    let latency = format!("{ACKNOWLEDGED} p50");
    [latency.as_str(), SHARE.name, MONTHLY.name, OF_TERABYTE.name].map(|figure| column(case.clone(), figure))
}

/// The highest rate, and then the fixed ones.
fn group_of_rates(args: &ClusterArgs, partitions: u16) -> CaseGroup {
    let highest = (!args.no_search).then(|| Case {
        name: at_limit(partitions),
        about: format!(
            "The highest rate with a p99 of at most {} ms, to the acknowledgement and to a consumer.",
            args.p99_max
        ),
    });
    let fixed = args.rates().into_iter().map(|rate| Case {
        name: at_rate(partitions, rate),
        about: format!("{rate} records a second. Latencies count from the planned time of sending."),
    });
    CaseGroup { cases: highest.into_iter().chain(fixed).collect() }
}

/// The first table, and the curves of latency over rate.
fn decision_of_rates(args: &ClusterArgs) -> Decision {
    let latencies = [format!("{ACKNOWLEDGED} p50"), format!("{ACKNOWLEDGED} p99"), format!("{CONSUMED} p99")];
    let (rates, mut columns, mut curves) = (args.rates(), Vec::new(), Vec::new());
    for partitions in args.partitions() {
        columns.extend(match rates.first().filter(|_| args.no_search) {
            Some(rate) => [&latencies[1], CPU.name, ALL_WRITES.name].map(|it| column(at_rate(partitions, *rate), it)),
            None => [HIGHEST, CPU, ALL_WRITES].map(|it| column(at_limit(partitions), it.name)),
        });
        curves.extend(latencies.iter().map(|figure| Curve {
            title: format!("{}: {figure}", counted(partitions)),
            points: rates.iter().map(|rate| column(at_rate(partitions, *rate), figure)).collect(),
        }));
    }
    let values = rates.iter().map(u32::to_string).collect();
    let sweep = Sweep { property: "records a second".into(), values, curves, is_of_latencies: true };
    Decision { columns, sweep: Some(sweep), ..Decision::default() }
}

/// Each size of batches, and then the consumer that catches up.
fn group_of_batches(args: &ClusterArgs, partitions: u16) -> CaseGroup {
    let about = |shape| {
        let Batches { records, window, .. } = args.batches(shape);
        format!("A closed loop: each producer keeps {window} batch(es) of {records} record(s) unacknowledged.")
    };
    let mut cases = Vec::new();
    for shape in args.shapes() {
        cases.push(Case { name: with_batches(partitions, shape), about: about(shape) });
    }
    if let Some(shape) = args.catch_up_shape() {
        let about =
            format!("{} The span lasts until a further consumer has read a backlog from the disk.", about(shape));
        cases.push(Case { name: with_backlog(partitions), about });
    }
    CaseGroup { cases }
}

/// The first table, and the curves of throughput over the size of batches.
fn decision_of_batches(args: &ClusterArgs) -> Decision {
    let sizes = args.batch_sizes();
    let mut columns = Vec::new();
    let mut curves = Vec::new();
    for partitions in args.partitions() {
        for codec in args.codecs() {
            let point = |&kib: &u16| column(with_batches(partitions, Shape { kib, codec }), THROUGHPUT.name);
            let points: Vec<_> = sizes.iter().map(point).collect();
            for point in &points {
                if args.sides.is_model() {
                    columns.extend([IN_USE].iter().chain(&LIMITS).map(|it| column(point.case.clone(), it.name)));
                } else {
                    columns.push(Column { title: point.case.clone(), ..point.clone() });
                }
            }
            curves.push(Curve {
                title: format!("{}{}: {}", counted(partitions), suffix(codec), THROUGHPUT.name),
                points,
            });
        }
        if args.catch_up_shape().is_some() {
            columns.extend([THROUGHPUT, CATCH_UP].map(|figure| column(with_backlog(partitions), figure.name)));
        }
    }
    let values = sizes.iter().map(u16::to_string).collect();
    let sweep = Sweep { property: "KiB in a batch".into(), values, curves, is_of_latencies: false };
    Decision { columns, sweep: (sizes.len() > 1).then_some(sweep), ..Decision::default() }
}
