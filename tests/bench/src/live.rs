//! `live`: compares two transports of the replication in a running cluster, under the cluster's own traffic.
//!
//! Some links change their transport in turns, through `chronik cluster transport`. The figures come from the metrics of all nodes
//! before and after each turn. At the end the cluster has its earlier rules again.

use crate::ack_stages::{self, Stages};
use crate::comparison::Fact;
use crate::comparison::decision::{Column, Decision};
use crate::comparison::options::{Comparing, Ending, Subject};
use crate::runner::{CaseGroup, Figure, Observation, stop};
use crate::{BenchError, admin, broker};
use chronik_core::metadata::transport_rules::TRANSPORTS;
use clap::Args;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Once;
use std::time::{Duration, Instant};

const CASE: &str = "the cluster's own traffic";
const THROUGHPUT: Figure = Figure::higher("throughput", "MB/s");
const CPU: Figure = Figure::lower("CPU, all brokers", "s/GB");
const BUSY: Figure = Figure::neither("CPU, all brokers, per second", "s/s");
const ACKNOWLEDGED: Figure = Figure::lower("time in the leader, mean", "µs");
const ROUND_TRIP: Figure = Figure::lower("to a follower and back, mean", "µs");
const ROUND_TRIP_P99: Figure = Figure::lower("to a follower and back, p99 at most", "µs");

/// Real traffic varies, and the brokers measure only a sample of it, so turns are longer than those of other comparisons.
const SECONDS: f64 = 10.0;
/// Time after a change until congestion windows have grown and queues are empty.
const WARM_UP: Duration = Duration::from_secs(1);
/// A load that was started just before may still be preparing. `produce --sustained` with much data needs 20 s.
const TRAFFIC_WITHIN: Duration = Duration::from_secs(60);
/// Each look for traffic reads the metrics of all nodes.
const LOOK_FOR_TRAFFIC_EVERY: Duration = Duration::from_millis(250);
const PRODUCED: &str = "chronik_topic_produced_bytes_total";
const LOOK_EVERY: Duration = Duration::from_millis(50);

#[derive(Args, Clone, Debug)]
pub struct LiveArgs {
    /// The transport to compare with the present one.
    #[arg(value_parser = TRANSPORTS, ignore_case = true)]
    transport: String,
    /// The links that change, like 1-2,1-3, or `all`. [default: those of the first node in --admin]
    #[arg(long, value_delimiter = ',')]
    links: Vec<String>,
    /// The admin addresses of all nodes, without TLS.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    admin: Vec<String>,
    /// A file with the token of the admin endpoints.
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
    /// A broker's address for clients. Logins and TLS are taken from the variables of `chronik`, such as CHRONIK_USER.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap: Option<String>,
    /// The program that changes the transport; by default the `chronik` in the directory of this program.
    #[arg(long, value_name = "FILE")]
    broker_binary: Option<PathBuf>,
    #[command(flatten)]
    comparing: Comparing,
}

struct Cluster<'a> {
    args: &'a LiveArgs,
    program: PathBuf,
    token: Option<String>,
}

/// The counters of all nodes.
#[derive(Default)]
struct Counters {
    bytes: Produced,
    cpu_seconds: f64,
    stages: Stages,
}

/// The labels and values of all series of a metric.
fn series<'a>(metrics: &'a str, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
    let series =
        metrics.lines().filter_map(move |line| line.strip_prefix(name)).filter(|rest| rest.starts_with(['{', ' ']));
    series.filter_map(|rest| rest.rsplit_once(' ').and_then(|(labels, value)| Some((labels, value.parse().ok()?))))
}

fn sum(metrics: &str, name: &str) -> f64 {
    series(metrics, name).map(|(_, value)| value).sum()
}

/// The bytes that clients have written, by node and topic. A node removes the counter of a deleted topic, so the
/// difference of two sums may be too low.
#[derive(Default)]
struct Produced(BTreeMap<(String, String), f64>);

impl Produced {
    fn add(&mut self, node: &str, metrics: &str) {
        for (labels, bytes) in series(metrics, PRODUCED) {
            self.0.insert((node.to_owned(), labels.split('"').nth(1).unwrap_or(labels).to_owned()), bytes);
        }
    }

    /// The bytes that were written in between, or why they are unknown.
    fn since(&self, before: &Self) -> Result<f64, String> {
        match before.0.iter().find(|(key, earlier)| self.0.get(*key).is_none_or(|bytes| bytes < *earlier)) {
            Some(((node, topic), _)) => Err(format!(
                "the bytes of a turn are unknown, since the topic {topic} was deleted or {node} has restarted: use a load \
                 that keeps its topics"
            )),
            None => Ok(self.0.values().sum::<f64>() - before.0.values().sum::<f64>()),
        }
    }
}

impl Cluster<'_> {
    fn get(&self, node: &str, path: &str) -> Result<String, BenchError> {
        match admin::get_with_token(node, path, self.token.as_deref()) {
            Some((200, text)) => Ok(text),
            Some((status, text)) => Err(BenchError::Live(format!("{node}{path} answers {status}: {}", text.trim()))),
            None => Err(BenchError::Live(format!(
                "{node} does not answer: --admin needs each node's admin.listen, without TLS"
            ))),
        }
    }

    fn status(&self, node: &str) -> Result<Value, BenchError> {
        serde_json::from_str(&self.get(node, "/cluster")?)
            .map_err(|why| BenchError::Live(format!("{node}/cluster: {why}")))
    }

    fn counters(&self) -> Result<Counters, BenchError> {
        self.args.admin.iter().try_fold(Counters::default(), |mut all, node| {
            let metrics = self.get(node, "/metrics")?;
            all.bytes.add(node, &metrics);
            all.cpu_seconds += sum(&metrics, "process_cpu_seconds_total");
            all.stages.add(&ack_stages::parsed(&metrics));
            Ok(all)
        })
    }

    /// Without traffic, all turns would change the links and measure nothing.
    fn wait_for_traffic(&self) -> Result<(), BenchError> {
        let (mut before, began) = (self.counters()?.bytes, Instant::now());
        let told = Once::new();
        while began.elapsed() < TRAFFIC_WITHIN {
            wait(LOOK_FOR_TRAFFIC_EVERY)?;
            let after = self.counters()?.bytes;
            if after.since(&before).is_ok_and(|bytes| bytes > 0.0) {
                return Ok(());
            }
            told.call_once(|| eprintln!("waiting up to {} s for a client that writes", TRAFFIC_WITHIN.as_secs()));
            before = after;
        }
        Err(BenchError::Live(format!(
            "no client has written records for {} s, and no link was changed: start a load, such as `chronik bench produce \
             --sustained --bootstrap HOST:PORT --replicas 3`",
            TRAFFIC_WITHIN.as_secs()
        )))
    }

    /// The arguments of the command that sets the rules.
    fn words(&self, rules: Option<&str>) -> Vec<String> {
        let mut words =
            vec!["cluster", "transport", "replication", rules.unwrap_or("--reset"), "--admin", &self.args.admin[0]];
        words.extend(self.args.bootstrap.iter().flat_map(|bootstrap| ["--bootstrap", bootstrap]));
        words.extend(
            self.args
                .admin_token_file
                .iter()
                .filter_map(|file| file.to_str())
                .flat_map(|file| ["--admin-token-file", file]),
        );
        words.into_iter().map(String::from).collect()
    }

    /// Returns when the links have changed.
    fn set(&self, rules: Option<&str>) -> Result<(), BenchError> {
        // In a process group of its own, so that Ctrl-C does not interrupt a change.
        let output = Command::new(&self.program).args(self.words(rules)).process_group(0).output();
        let output = output.map_err(broker::io("run chronik cluster transport"))?;
        let said = || String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).trim().to_owned();
        if output.status.success() {
            Ok(())
        } else {
            Err(BenchError::Live(format!("the links have not changed:\n{}", said())))
        }
    }

    fn measure(&self, seconds: f64) -> Result<Observation, BenchError> {
        wait(WARM_UP)?;
        let (before, began) = (self.counters()?, Instant::now());
        wait(Duration::from_secs_f64(seconds))?;
        let (after, seconds) = (self.counters()?, began.elapsed().as_secs_f64());
        let cpu_seconds = after.cpu_seconds - before.cpu_seconds;
        let bytes = match after.bytes.since(&before.bytes) {
            Err(why) => return Ok(Observation::missing(why)),
            Ok(_) if cpu_seconds < 0.0 => return Ok(Observation::missing("a node has restarted")),
            Ok(bytes) if bytes > 0.0 => bytes,
            Ok(_) => {
                return Ok(Observation::missing("no client has written records: the load must last for all rounds"));
            }
        };
        let stages = after.stages.since(&before.stages);
        let of_requests = stages.0.iter().filter(|((path, _), _)| path == "request").map(|(_, times)| times);
        let (spent, requests) =
            of_requests.fold((0.0, 0), |(spent, most), times| (spent + times.sum_seconds, times.count.max(most)));
        let round_trips = stages.0.get(&("replication".into(), "round_trip".into()));
        let shown = Observation::default()
            .figure(THROUGHPUT, bytes / 1e6 / seconds)
            .figure(CPU, cpu_seconds / (bytes / 1e9))
            .figure(BUSY, cpu_seconds / seconds)
            .figure(ACKNOWLEDGED, spent * 1e6 / requests as f64)
            .figure_if_known(ROUND_TRIP, round_trips.map(|times| times.mean_micros()))
            .figure_if_known(ROUND_TRIP_P99, round_trips.and_then(|times| times.p99_micros_at_most()));
        let is_scarce = round_trips.is_none_or(|times| times.p99_micros_at_most().is_none());
        let missing = is_scarce.then(|| "the brokers have timed too few records: give more --seconds".to_owned());
        Ok(Observation { stages, missing, ..shown })
    }
}

/// Ends early after a signal.
fn wait(time: Duration) -> Result<(), BenchError> {
    let until = Instant::now() + time;
    while !stop::is_asked() && Instant::now() < until {
        std::thread::sleep(LOOK_EVERY.min(until.saturating_duration_since(Instant::now())));
    }
    if stop::is_asked() { Err(BenchError::Stopped(String::new())) } else { Ok(()) }
}

/// The links that change, with their present transports.
fn chosen(status: &Value, named: &[String]) -> Result<Vec<(String, String)>, BenchError> {
    let links = status["links"]
        .as_array()
        .ok_or_else(|| BenchError::Live("the broker is alone, or runs an older release".into()))?;
    let links: Vec<&Value> = links.iter().filter(|link| link["plane"] == "replication").collect();
    let name = |link: &Value| format!("{}-{}", link["nodes"][0], link["nodes"][1]);
    if let Some(unknown) = named.iter().find(|named| *named != "all" && links.iter().all(|link| name(link) != **named))
    {
        let all: Vec<String> = links.iter().map(|link| name(link)).collect();
        return Err(BenchError::Live(format!("--links has {unknown}, but the connected links are {}", all.join(","))));
    }
    let is_chosen = |link: &&Value| match named {
        [] => (0..2).any(|end| link["nodes"][end] == status["node"]),
        _ => named.iter().any(|named| named == "all" || *named == name(link)),
    };
    let chosen: Vec<_> = links
        .into_iter()
        .filter(is_chosen)
        .map(|link| (name(link), link["transport"].as_str().unwrap_or_default().into()))
        .collect();
    if chosen.is_empty() {
        Err(BenchError::Live("the first node in --admin has no replication links".into()))
    } else {
        Ok(chosen)
    }
}

/// The earlier rules, with rules for these links instead of those that name them.
fn rules_with(earlier: Option<&str>, links: &[(String, String)], transport: &str) -> String {
    let is_replaced = |rule: &str| {
        let Some((one, other)) = rule.split_once('=').and_then(|(nodes, _)| nodes.trim().split_once('-')) else {
            return false;
        };
        links.iter().any(|(link, _)| *link == format!("{one}-{other}") || *link == format!("{other}-{one}"))
    };
    let kept =
        earlier.into_iter().flat_map(|rules| rules.split(',')).filter(|rule| !is_replaced(rule)).map(String::from);
    kept.chain(links.iter().map(|(link, _)| format!("{link}={transport}"))).collect::<Vec<_>>().join(",")
}

pub fn run(args: &LiveArgs) -> Result<(), BenchError> {
    let comparing = if args.comparing.quick {
        args.comparing.clone()
    } else {
        args.comparing.clone().or(crate::stats::PAIRS_MIN, SECONDS)
    };
    let run = comparing.begin(Ending::AfterTheTurn)?;
    let read = |path: &PathBuf| {
        std::fs::read_to_string(path).map_err(|source| BenchError::File { doing: "read", path: path.clone(), source })
    };
    let token = args
        .admin_token_file
        .as_ref()
        .map(read)
        .transpose()?
        .and_then(|text| Some(text.lines().next()?.trim().to_owned()));
    let cluster = Cluster { args, program: broker::binary(args.broker_binary.as_deref())?.0, token };
    let statuses = args.admin.iter().map(|node| cluster.status(node)).collect::<Result<Vec<_>, _>>()?;
    let status = &statuses[0];
    let links = chosen(status, &args.links)?;
    for node in status["nodes"].as_array().into_iter().flatten().map(|node| &node["node"]) {
        if statuses.iter().filter(|it| it["node"] == *node && it["cluster_id"] == status["cluster_id"]).count() != 1 {
            return Err(BenchError::Live(format!(
                "--admin must have the address of node {node} once: the figures are sums over all nodes"
            )));
        }
    }
    let (earlier, transport) = (status["transport_rules"]["replication"].as_str(), args.transport.to_lowercase());
    let changed = rules_with(earlier, &links, &transport);
    let present: BTreeSet<&str> = links.iter().map(|(_, transport)| transport.as_str()).collect();
    let names: Vec<&str> = links.iter().map(|(link, _)| link.as_str()).collect();
    let subject = Subject {
        benchmark: "live",
        candidates: vec![present.into_iter().collect::<Vec<_>>().join(" and "), transport],
        groups: vec![CaseGroup::of(
            CASE,
            format!("The replication links {} change. The figures are of all nodes and links.", names.join(", ")),
        )],
        conditions: vec![
            Fact::new("cluster", status["cluster_id"].as_str().unwrap_or_default()),
            Fact::new("earlier rules", earlier.unwrap_or("none")),
            Fact::new("turns", format!("{} s", comparing.seconds())),
        ],
        notes: vec![
            "The throughput can differ only if the clients write as fast as the cluster acknowledges.".to_owned(),
            "The machine in the conditions is the one that ran this program.".to_owned(),
        ],
    };
    let column = |figure: Figure| Column { title: figure.name.into(), case: CASE.into(), figure: figure.name.into() };
    let decision = Decision {
        columns: [THROUGHPUT, CPU, ACKNOWLEDGED, ROUND_TRIP, ROUND_TRIP_P99].map(column).into(),
        ..Decision::default()
    };
    run.unless_stopped(|| cluster.wait_for_traffic())?;
    let undo = format!("chronik {}", cluster.words(earlier).join(" "));
    eprintln!("if this program is killed, restore the links with: {undo}");
    let compared = run.compare(subject, &decision, |_, candidate| {
        cluster.set([earlier, Some(&changed)][candidate])?;
        Ok(vec![cluster.measure(comparing.seconds())?])
    });
    let restored = cluster.set(earlier).map_err(|why| BenchError::Live(format!("{why}\nRestore them with: {undo}")));
    match (compared, restored) {
        (Err(first), Err(second)) => Err(BenchError::Live(format!("{first}\n{second}"))),
        (compared, restored) => compared.and(restored),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rules_of_the_chosen_links_are_replaced() {
        let links = [("1-2".to_owned(), "tcp".to_owned())];
        assert_eq!(
            rules_with(Some("grpc, 2-1=tcp,between-racks=quic,2-3=tcp"), &links, "quic"),
            "grpc,between-racks=quic,2-3=tcp,1-2=quic"
        );
        assert_eq!(rules_with(None, &links, "quic"), "1-2=quic");
    }

    #[test]
    fn a_turn_in_which_a_topic_was_deleted_has_no_throughput() {
        let produced = |topics: &[(&str, u32)]| {
            let mut produced = Produced::default();
            for (topic, bytes) in topics {
                produced.add("node-1:9644", &format!("{PRODUCED}{{topic=\"{topic}\"}} {bytes}"));
            }
            produced
        };
        let before = produced(&[("kept", 100), ("old", 500)]);
        assert_eq!(produced(&[("kept", 150), ("new", 7), ("old", 500)]).since(&before), Ok(57.0));
        let (deleted, created_again) = ([("kept", 900), ("new", 7)], [("kept", 900), ("old", 7)]);
        for after in [deleted, created_again] {
            assert!(produced(&after).since(&before).is_err_and(|why| why.contains("the topic old was deleted")));
        }
    }

    #[test]
    fn series_are_added() {
        assert_eq!(sum("a_total{topic=\"x y\"} 2\na_total 3.5\na_total_more 9\n# a_total 1", "a_total"), 5.5);
    }
}
