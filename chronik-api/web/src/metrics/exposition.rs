//! Formats all metrics as text for Prometheus.

mod clients;
mod disks;
mod findings;
mod groups;
mod links;
mod mirrors;
mod procedures;
mod racks;
mod records;
mod remote;
mod shares;
#[cfg(test)]
mod tests;

use super::formats::{Format, to_text};
use super::process::{ProcessSample, unix_seconds};
use chronik_runtime::metrics::{
    ApiMetrics, Metrics, MetricsSource, PartitionSample, Snapshot, ThrottleSample, TopicMetrics, TransactionSample,
};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, EncodeLabelSet, MetricEncoder, NoLabelSet,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};
use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;

/// The maximum number of partitions with their own series, seven each. It keeps the response below 10 MB.
const PARTITIONS_MAX: usize = 10_000;

/// Formats the metrics of one broker.
pub struct Exposition {
    metrics: Arc<Metrics>,
    source: Arc<dyn MetricsSource>,
    start_seconds: f64,
    /// Kafka's names of API keys and error codes.
    names: Names,
}

/// Functions that name the protocol's numbers in labels.
#[derive(Clone, Copy, Debug)]
pub struct Names {
    pub api: fn(i16) -> String,
    pub error: fn(i16) -> String,
}

impl Default for Names {
    fn default() -> Self {
        Self { api: |key| key.to_string(), error: |code| code.to_string() }
    }
}

impl Exposition {
    /// Takes the current time as the start time of the process.
    pub fn new(metrics: Arc<Metrics>, source: Arc<dyn MetricsSource>, names: Names) -> Self {
        Self { metrics, source, start_seconds: unix_seconds(), names }
    }

    /// Formats the response of one scrape.
    pub async fn render(&self, format: Format, ready: bool, shows_names: bool) -> Result<String, fmt::Error> {
        let snapshot = self.source.snapshot().await;
        let mut registry = Registry::default();
        registry.register_collector(Box::new(Scrape {
            metrics: self.metrics.clone(),
            snapshot,
            process: ProcessSample::now(),
            start_seconds: self.start_seconds,
            names: self.names,
            ready,
            shows_names,
        }));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry)?;
        let text = if shows_names { text } else { super::withheld::without_names(&text) };
        Ok(match format {
            Format::OpenMetrics => text,
            Format::Text => to_text(&text),
        })
    }
}

/// A metric family with one series per `T`: name, help, value.
type Series<T, V> = (&'static str, &'static str, fn(&T) -> V);

/// The values of one scrape.
#[derive(Debug)]
struct Scrape {
    metrics: Arc<Metrics>,
    snapshot: Snapshot,
    process: ProcessSample,
    start_seconds: f64,
    names: Names,
    ready: bool,
    shows_names: bool,
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut families = Families { encoder };
        self.process(&mut families)?;
        self.connections(&mut families)?;
        self.requests(&mut families)?;
        self.ack_stages(&mut families)?;
        self.topics(&mut families)?;
        self.storage(&mut families)?;
        self.partitions(&mut families)?;
        self.throttles(&mut families)?;
        self.quotas(&mut families)?;
        self.cluster(&mut families)?;
        self.certificates(&mut families)?;
        groups::encode(&self.snapshot, self.metrics.groups_expired_offsets.get(), &mut families)?;
        clients::encode(&self.snapshot, &mut families)?;
        procedures::encode(&self.snapshot, &mut families)?;
        disks::encode(&self.snapshot, &mut families)?;
        racks::encode(&self.snapshot, &mut families)?;
        findings::encode(&self.snapshot, &mut families)?;
        mirrors::encode(&self.snapshot.mirrors, &mut families)?;
        remote::encode(&self.snapshot.remote, &mut families)?;
        shares::encode(&self.snapshot.shares, &mut families)?;
        shares::encode_waits(&self.snapshot.findings.queues, &mut families)?;
        shares::encode_lags(&self.snapshot.share_lags, &mut families)?;
        self.registry(&mut families)?;
        records::encode(&self.metrics, &mut families)?;
        self.transactions(&mut families)
    }
}

impl Scrape {
    fn process(&self, out: &mut Families<'_>) -> fmt::Result {
        let version = [("version", env!("CARGO_PKG_VERSION"))];
        out.family("chronik_build", "The running version", MetricType::Info)?.encode_info(&version)?;
        out.gauge("chronik_ready", "1 once clients are served", i64::from(self.ready))?;
        let help = "1 if this scrape lacks the series of topics and groups, because it has no token";
        out.gauge("chronik_series_withheld", help, i64::from(!self.shows_names))?;
        let help = "How long features of this release have not been finalized; 0 if all are";
        out.gauge("chronik_upgrade_unfinalized_seconds", help, self.snapshot.unfinalized_seconds)?;
        encode_counter(out.seconds("process_cpu", "CPU time spent", MetricType::Counter)?, self.process.cpu_seconds)?;
        out.seconds("process_start_time", "Start since 1970", MetricType::Gauge)?.encode_gauge(&self.start_seconds)?;
        out.known_gauge("process_resident_memory_bytes", "Memory in use", self.process.resident_bytes)?;
        out.known_gauge("process_open_fds", "Open file handles", self.process.open_fds)?;
        out.known_gauge("process_max_fds", "File handles the process may open", self.process.max_fds)
    }

    fn connections(&self, out: &mut Families<'_>) -> fmt::Result {
        let m = &self.metrics;
        out.gauge("chronik_connections", "Open Kafka connections", m.connections.get())?;
        out.counter("chronik_connections_accepted", "Connections that were let in", m.connections_accepted.get())?;
        let refused = [
            ([("limit", "connections")], m.connections_refused_total_limit.get()),
            ([("limit", "connections_per_ip")], m.connections_refused_address_limit.get()),
            ([("limit", "listener")], m.connections_refused_listener_limit.get()),
            ([("limit", "connections_per_user")], m.connections_refused_user_limit.get()),
        ];
        out.counters("chronik_connections_refused", "Connections closed at once, by the limit reached", refused)?;
        let closed = [
            ([("reason", "invalid_or_slow")], m.connections_broken.get()),
            ([("reason", "idle")], m.connections_idle.get()),
        ];
        out.counters("chronik_connections_closed", "Connections that the broker closed", closed)?;
        let handshakes = [
            ([("result", "completed")], m.tls_handshakes.completed.get()),
            ([("result", "failed")], m.tls_handshakes.failed.get()),
            ([("result", "unfinished")], m.tls_handshakes.unfinished.get()),
        ];
        out.counters("chronik_tls_handshakes", "TLS handshakes with Kafka clients", handshakes)?;
        let authentications = [
            ([("result", "success")], m.authentications.get()),
            ([("result", "failure")], m.authentication_failures.get()),
            ([("result", "expired")], m.sessions_expired.get()),
        ];
        out.counters(
            "chronik_authentications",
            "Authentications with SASL, and sessions that were not renewed",
            authentications,
        )?;
        out.counter("chronik_received_bytes", "Bytes read from Kafka connections", m.received_bytes.get())?;
        out.counter("chronik_sent_bytes", "Bytes written to Kafka connections", m.sent_bytes.get())?;
        let events =
            [([("result", "written")], m.audit_written.get()), ([("result", "dropped")], m.audit_dropped.get())];
        out.counters("chronik_audit_events", "Events for the audit log", events)?;
        let from_files = m.sent_from_files_bytes.get();
        out.counter("chronik_sent_from_files_bytes", "Those that the kernel sent from log files", from_files)?;
        out.gauge("chronik_fetch_sessions", "Fetch sessions kept", m.fetch_sessions.get())
    }

    fn requests(&self, out: &mut Families<'_>) -> fmt::Result {
        let m = &self.metrics;
        let apis: Vec<(String, &ApiMetrics)> = m.apis().map(|(key, api)| ((self.names.api)(key), api)).collect();
        let totals: [Series<ApiMetrics, u64>; 3] = [
            ("chronik_requests", "Requests answered", |api| api.requests.get()),
            ("chronik_request_bytes", "Bytes of requests", |api| api.request_bytes.get()),
            ("chronik_response_bytes", "Bytes of answers", |api| api.response_bytes.get()),
        ];
        for (name, help, value) in totals {
            out.counters(name, help, apis.iter().map(|(name, api)| ([("api", name.as_str())], value(api))))?;
        }
        let errors = apis.iter().flat_map(|(name, api)| {
            api.errors().map(move |(code, count)| ([("api", name.clone()), ("error", (self.names.error)(code))], count))
        });
        out.counters("chronik_request_errors", "Errors in answers, also of parts of them", errors)?;
        let help = "From the request's last byte to the answer's being ready; a parked fetch includes its wait";
        let mut family = out.seconds("chronik_request_duration", help, MetricType::Histogram)?;
        apis.iter().try_for_each(|(name, api)| {
            encode_histogram(family.encode_family(&[("api", name)])?, api.latency.sum_seconds(), &api.latency.buckets())
        })
    }

    fn ack_stages(&self, out: &mut Families<'_>) -> fmt::Result {
        let help = "Where the time of acknowledged records went, of a sample; stages of one path follow each other";
        let mut family = out.seconds("chronik_ack_stage", help, MetricType::Histogram)?;
        let transport = self.snapshot.cluster.as_ref().map(|cluster| cluster.replication_transport);
        self.metrics.ack_stages.each(transport, |(labels, times)| {
            encode_histogram(family.encode_family(&labels)?, times.sum_seconds(), &times.buckets())
        })
    }

    fn topics(&self, out: &mut Families<'_>) -> fmt::Result {
        let topics = self.metrics.topics();
        let totals: [Series<TopicMetrics, u64>; 4] = [
            ("chronik_topic_produced_records", "Records appended", |topic| topic.produced_records.get()),
            ("chronik_topic_produced_bytes", "Bytes of batches appended", |topic| topic.produced_bytes.get()),
            ("chronik_topic_produced_batches", "Batches appended", |topic| topic.produced_batches.get()),
            ("chronik_topic_fetched_bytes", "Bytes of batches given to consumers", |topic| topic.fetched_bytes.get()),
        ];
        totals.into_iter().try_for_each(|(name, help, value)| {
            out.counters(name, help, topics.iter().map(|(name, topic)| ([("topic", name.as_str())], value(topic))))
        })?;
        let (mut records, mut refused) = (Vec::new(), Vec::new());
        for (name, topic) in &topics {
            let (name, counts) = (("topic", name.as_str()), &topic.validation);
            let results = [("valid", &counts.valid), ("invalid", &counts.invalid), ("unchecked", &counts.unchecked)];
            if results.iter().any(|(_, count)| count.get() > 0) {
                records.extend(results.map(|(result, count)| ([name, ("result", result)], count.get())));
                refused.push(([name], counts.refused_batches.get()));
            }
        }
        out.counters("chronik_schema_validation_records", "Records of topics that validate schemas", records)?;
        out.counters(
            "chronik_schema_validation_refused_batches",
            "Batches with invalid records that were refused",
            refused,
        )
    }

    fn storage(&self, out: &mut Families<'_>) -> fmt::Result {
        let Some(usage) = self.snapshot.storage else { return Ok(()) };
        let phases = self.snapshot.future_logs.iter().map(|(phase, logs)| ([("phase", *phase)], *logs));
        out.gauges("chronik_second_logs", "Logs of shadows and of moves to another storage engine", phases)?;
        out.gauge("chronik_storage_logs", "Logs the engine keeps", usage.logs)?;
        out.gauge("chronik_stray_logs", "Logs that the metadata does not name", self.snapshot.stray_logs)?;
        let help = "Memory of records that were read for followers and not sent yet";
        out.gauge("chronik_replication_memory_bytes", help, self.snapshot.sending_bytes)?;
        let [used, limit] = self.snapshot.producers_bytes;
        out.gauge("chronik_producers_memory_bytes", "Memory of the idempotent producers of all replicas", used)?;
        out.gauge("chronik_producers_memory_limit_bytes", "The memory from which new producers must retry", limit)?;
        let help = "Replicas that keep failing to delete old records, to save a checkpoint, or to move to their storage engine";
        out.gauge("chronik_maintenance_failing_partitions", help, self.snapshot.unmaintained)?;

        out.gauge("chronik_storage_bytes", "Bytes the logs occupy", usage.bytes)?;
        let help = "Bytes of soft-deleted topics and records";
        out.gauge("chronik_storage_kept_bytes", help, self.snapshot.soft_deleted_bytes)?;
        out.gauge("chronik_storage_memory_bytes", "Memory held for logs", usage.memory_bytes)?;
        let help = "Writes of records that bypassed the page cache";
        out.counter("chronik_storage_direct_writes", help, chronik_storage_segment::direct_writes())?;
        out.known_gauge("chronik_storage_device_bytes", "Size of the device", usage.device_total_bytes)?;
        out.known_gauge("chronik_storage_device_free_bytes", "Free space on the device", usage.device_free_bytes)
    }

    fn partitions(&self, out: &mut Families<'_>) -> fmt::Result {
        let all = &self.snapshot.partitions;
        let count = |which: fn(&&PartitionSample) -> bool| all.iter().filter(which).count();
        out.gauge("chronik_partitions", "Partitions that this broker leads", count(|sample| sample.leads))?;
        out.gauge("chronik_replicas", "Replicas on this broker, led or not", all.len())?;
        out.gauge(
            "chronik_under_replicated_partitions",
            "Partitions led here of which not all replicas are in sync",
            count(|sample| sample.under_replicated),
        )?;
        out.gauge(
            "chronik_under_min_isr_partitions",
            "Partitions with fewer in-sync replicas than min.insync.replicas",
            count(|sample| sample.under_min_isr),
        )?;
        out.gauge("chronik_offline_partitions", "Partitions whose log failed", count(|sample| sample.offline))?;
        let (shown, omitted) = worst(all, PARTITIONS_MAX, |it| {
            let compaction = it.compaction.unwrap_or_default();
            let alerts = (it.offline, it.under_min_isr, compaction.blocker.is_some(), compaction.due_for);
            (alerts, it.under_replicated, it.leads, it.follower_lag, it.log_bytes)
        });
        out.gauge("chronik_partitions_omitted", "Partitions too many to be shown one by one", omitted)?;
        let values: [Series<PartitionSample, i64>; 9] = [
            ("chronik_partition_log_start_offset", "First offset that can be read", |sample| sample.log_start),
            ("chronik_partition_high_watermark", "Offset below which consumers read", |sample| sample.high_watermark),
            ("chronik_partition_log_end_offset", "Offset of the next record", |sample| sample.log_end),
            ("chronik_partition_durable_end_offset", "Offset below which all is synced", |sample| sample.durable_end),
            ("chronik_partition_log_bytes", "Bytes the log occupies", |sample| {
                i64::try_from(sample.log_bytes).unwrap_or(i64::MAX)
            }),
            ("chronik_partition_under_min_isr", "1 if acks=all is refused", |sample| i64::from(sample.under_min_isr)),
            ("chronik_partition_leader_epoch", "Grows with each leader", |sample| i64::from(sample.leader_epoch)),
            ("chronik_partition_follower_lag", "Records that the slowest follower lacks", |sample| {
                i64::try_from(sample.follower_lag).unwrap_or(i64::MAX)
            }),
            ("chronik_partition_offline", "1 if the log failed", |sample| i64::from(sample.offline)),
        ];
        for (name, help, value) in values {
            out.gauges(name, help, shown.iter().map(|sample| (partition_labels(sample), value(sample))))?;
        }
        Self::compaction(&shown, out)
    }

    fn compaction(shown: &[&PartitionSample], out: &mut Families<'_>) -> fmt::Result {
        let all: Vec<_> = shown.iter().filter_map(|it| it.compaction.map(|log| (partition_labels(it), log))).collect();
        let ratios = all.iter().map(|(labels, log)| (labels.clone(), log.dirty_ratio));
        let help = "Part of a compacted log that was not compacted yet, from 0 to 1";
        out.gauges("chronik_compaction_dirty_ratio", help, ratios)?;
        let last_runs = all.iter().filter_map(|(labels, log)| Some((labels.clone(), log.last_run?.0 / 1_000)));
        let help = "End of the log's last compaction since the start, in seconds since 1970";
        out.gauges("chronik_compaction_last_run_timestamp_seconds", help, last_runs)?;
        let due = all.iter().filter_map(|(labels, log)| Some((labels.clone(), log.due_for?.as_secs())));
        out.gauges("chronik_compaction_due_seconds", "For how long the log has been due for compaction", due)?;
        let saved = all.iter().map(|(labels, log)| (labels.clone(), log.saved_bytes));
        out.counters("chronik_compaction_saved_bytes", "Bytes by which compaction made the log smaller", saved)?;
        let blockers = all.iter().filter_map(|([topic, partition], log)| {
            let reason = ("reason", log.blocker?.name().to_owned());
            Some(([topic.clone(), partition.clone(), reason], 1))
        });
        out.gauges("chronik_compaction_blocked", "1 if the log cannot be compacted, with the reason", blockers)
    }

    fn throttles(&self, out: &mut Families<'_>) -> fmt::Result {
        let all = &self.snapshot.throttles;
        let side = |sample: &ThrottleSample| [("side", sample.side)];
        let rates = all.iter().filter_map(|sample| Some((side(sample), sample.rate?)));
        let help = "Bytes a second that throttled replicas are kept to; absent where there is no limit";
        out.gauges("chronik_replication_throttle_rate_bytes", help, rates)?;
        let help = "Bytes for replicas that catch up, sent by a leader or asked for by a follower, under a throttle";
        let bytes = all.iter().map(|sample| (side(sample), sample.bytes));
        out.counters("chronik_replication_throttled_bytes", help, bytes)?;
        let help = "How often a replica that catches up had to wait for a throttle";
        let waits = all.iter().map(|sample| (side(sample), sample.waits));
        out.counters("chronik_replication_throttle_waits", help, waits)
    }

    fn quotas(&self, out: &mut Families<'_>) -> fmt::Result {
        let all = || self.metrics.throttled.by_quota().into_iter().map(|(quota, counts)| ([("quota", quota)], counts));
        let pauses = all().map(|(labels, counts)| (labels, counts.pauses.get()));
        out.counters("chronik_client_throttles", "Pauses of clients that exceeded a quota", pauses)?;
        let help = "Time for which clients that exceeded a quota had to pause";
        let mut family = out.seconds("chronik_client_throttle", help, MetricType::Counter)?;
        all().try_for_each(|(labels, counts)| {
            encode_counter(family.encode_family(&labels)?, counts.milliseconds.get() as f64 / 1e3)
        })
    }

    fn cluster(&self, out: &mut Families<'_>) -> fmt::Result {
        let Some(cluster) = &self.snapshot.cluster else { return Ok(()) };
        let known = i64::from(cluster.controller_known);
        out.gauge("chronik_controller_known", "1 if this node hears the cluster's controller, or is it", known)?;
        out.gauge("chronik_voters", "Nodes that vote on the metadata", cluster.voters)?;
        let help = "Voters that this node is connected to, itself included";
        out.gauge("chronik_voters_reachable", help, cluster.voters_reachable)?;
        let help = "Reachable voters that the cluster can do without";
        out.gauge("chronik_voters_to_spare", help, cluster.voters_to_spare)?;
        out.gauge("chronik_brokers", "Registered brokers", cluster.brokers)?;
        let help = "Registered brokers that lead nothing, because they are not heard";
        out.gauge("chronik_brokers_fenced", help, cluster.brokers_fenced)?;
        let help = "Partitions of the cluster that nobody can write to or read from";
        out.gauge("chronik_partitions_without_leader", help, cluster.partitions_without_leader)?;
        let demotion_reasons =
            cluster.demotion_reasons.iter().map(|(reason, applies)| ([("reason", *reason)], i64::from(*applies)));
        let help = "1 if other brokers should lead this one's partitions for this reason";
        out.gauges("chronik_leadership_obstacle", help, demotion_reasons)?;
        let down = cluster.sessions_down.iter().map(|(plane, count)| ([("plane", *plane)], *count));
        out.gauges("chronik_sessions_down", "Nodes that this one has no connection to", down)?;
        let links = cluster.links.iter().map(|link| {
            let tls = if link.is_encrypted { "true" } else { "false" };
            ([("plane", link.plane), ("peer", link.peer.as_str()), ("transport", link.transport), ("tls", tls)], 1)
        });
        out.gauges("chronik_link", "1 for each connection to another node, with its transport", links)?;
        links::encode(&cluster.links, out)?;
        let held_back = cluster.sessions_down.iter().map(|(plane, _)| {
            let links = cluster.links.iter().filter(|link| link.plane == *plane && link.is_held_back);
            ([("plane", *plane)], links.count())
        });
        let help = "Connections of this node that cannot use the transport or the TLS that they should";
        out.gauges("chronik_links_on_other_transport", help, held_back)?;
        let (joined, left) = (self.metrics.in_sync_joined.get(), self.metrics.in_sync_left.get());
        let changes = [([("change", "joined")], joined), ([("change", "left")], left)];
        let help = "Replicas that joined or left in-sync sets, as decided by this node";
        out.counters("chronik_in_sync_changes", help, changes)?;
        let help = "Leaders elected by this node as the controller although they may lack committed records";
        out.counter("chronik_unclean_leader_elections", help, self.metrics.unclean_elections.get())
    }

    fn certificates(&self, out: &mut Families<'_>) -> fmt::Result {
        let help = "Failed reloads of TLS files, and keytabs and replay caches that this node cannot use";
        out.gauge("chronik_security_files_unusable", help, self.snapshot.security_faults)?;
        let help = "Keys that recent Kerberos tickets have asked for, and that the keytabs of this node lack";
        out.gauge("chronik_keytab_lacking_keys", help, self.metrics.lacking_keys.get())?;
        if self.snapshot.certificates.is_empty() {
            return Ok(());
        }
        let days = self.snapshot.certificates.iter().map(|certificate| {
            let listener = certificate.listener.as_ref().map(|listener| ("listener", listener.as_str()));
            let labels: Vec<_> = listener.into_iter().chain([("file", certificate.file.as_str())]).collect();
            (labels, certificate.days_left)
        });
        out.gauges("chronik_certificate_days_left", "Days until a certificate of this node expires", days)
    }

    fn registry(&self, out: &mut Families<'_>) -> fmt::Result {
        let sample = self.snapshot.registry;
        out.gauge("chronik_schema_subjects", "Subjects of the registry, on its leader", sample.size.subjects as i64)?;
        out.gauge("chronik_schema_versions", "Their versions", sample.size.versions as i64)?;
        out.gauge("chronik_schema_stored_bytes", "What counts for the registry's limit", sample.size.bytes as i64)?;
        out.counter("chronik_schema_requests", "Requests to the registry from clients of this node", sample.requests)?;
        out.counter("chronik_schema_requests_unavailable", "Those that no leader has answered", sample.unavailable)
    }

    fn transactions(&self, out: &mut Families<'_>) -> fmt::Result {
        let TransactionSample { ids, refused_ids, open, oldest_ms, timed_out } = self.snapshot.transactions;
        out.gauge("chronik_transactional_ids", "Transactional ids that this broker coordinates", ids)?;
        let help = "Requests for new transactional ids refused because of transactions.max_ids";
        out.counter("chronik_transactional_ids_refused", help, refused_ids)?;
        let help = "Transactions coordinated here that have not ended in all their partitions";
        out.gauge("chronik_open_transactions", help, open)?;
        let mut age =
            out.seconds("chronik_open_transaction_age_max", "Age of the oldest of them", MetricType::Gauge)?;
        age.encode_gauge(&(oldest_ms as f64 / 1e3))?;
        out.counter("chronik_transactions_timed_out", "Transactions aborted because they took too long", timed_out)
    }
}

/// The `max` items with the highest rank, and the number of the others. Of equal items the first ones stay, so that their
/// series continue.
fn worst<T, R: Ord>(all: impl IntoIterator<Item = T>, max: usize, rank: impl Fn(&T) -> R) -> (Vec<T>, usize) {
    let mut all = Vec::from_iter(all);
    let omitted = all.len().saturating_sub(max);
    if omitted > 0 {
        all.sort_by_cached_key(|item| Reverse(rank(item)));
        all.truncate(max);
    }
    (all, omitted)
}

fn partition_labels(sample: &PartitionSample) -> [(&'static str, String); 2] {
    [("topic", sample.topic.clone()), ("partition", sample.partition.to_string())]
}

/// Writes one series of a histogram. The count is the sum of the buckets, since values may be added in the meantime and
/// parsers refuse a histogram whose count differs from its last bucket.
fn encode_histogram(mut metric: MetricEncoder<'_>, sum: f64, buckets: &[(f64, u64)]) -> fmt::Result {
    let count = buckets.iter().map(|(_, count)| count).sum();
    metric.encode_histogram::<NoLabelSet>(sum, count, buckets, None)
}

fn encode_counter(mut metric: MetricEncoder<'_>, value: impl EncodeCounterValue) -> fmt::Result {
    metric.encode_counter::<NoLabelSet, _, f64>(&value, None)
}

/// Writes families of metrics.
struct Families<'a> {
    encoder: DescriptorEncoder<'a>,
}

impl Families<'_> {
    fn family<'s>(&'s mut self, name: &'s str, help: &str, kind: MetricType) -> Result<MetricEncoder<'s>, fmt::Error> {
        self.encoder.encode_descriptor(name, help, None, kind)
    }

    /// A family whose name gets the unit `seconds`.
    fn seconds<'s>(&'s mut self, name: &'s str, help: &str, kind: MetricType) -> Result<MetricEncoder<'s>, fmt::Error> {
        self.encoder.encode_descriptor(name, help, Some(&Unit::Seconds), kind)
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> fmt::Result {
        self.family(name, help, MetricType::Gauge)?.encode_gauge(&value)
    }

    /// Writes nothing if the value is unknown.
    fn known_gauge(&mut self, name: &str, help: &str, value: Option<u64>) -> fmt::Result {
        value.map_or(Ok(()), |value| self.gauge(name, help, value))
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        encode_counter(self.family(name, help, MetricType::Counter)?, value)
    }

    fn gauges<L: EncodeLabelSet>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, impl EncodeGaugeValue)>,
    ) -> fmt::Result {
        let mut family = self.family(name, help, MetricType::Gauge)?;
        values.into_iter().try_for_each(|(labels, value)| family.encode_family(&labels)?.encode_gauge(&value))
    }

    fn counters<L: EncodeLabelSet>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (L, u64)>,
    ) -> fmt::Result {
        let mut family = self.family(name, help, MetricType::Counter)?;
        values.into_iter().try_for_each(|(labels, value)| encode_counter(family.encode_family(&labels)?, value))
    }
}
