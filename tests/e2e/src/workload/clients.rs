//! Writers and consumer groups in several languages, which work during a procedure of an operator.

use super::client_writers::{self, ClientWriter};
use super::readers::{Protocol, Readers};
use super::writer::Writer;
use super::{PARTITIONS, check};
use crate::client::Running;
use crate::cluster::Cluster;
use serde_json::Value;
use std::time::{Duration, Instant};

/// The pause of each writer after a round of records: together they write about 700 a second. The groups print each record, and
/// this process parses it. On a slow, busy machine they manage about twice that rate; at a higher one they never catch up.
pub const WRITER_PAUSE: Duration = Duration::from_millis(60);

/// Running clients.
pub struct Clients {
    writer: Writer,
    others: Vec<ClientWriter>,
    /// The groups, by the client of their first member, which has the classic protocol.
    java: Readers,
    pub librdkafka: Readers,
}

impl Clients {
    /// Starts all clients. The topic must exist.
    pub fn start(cluster: &Cluster) -> Self {
        Self::start_with_pause(cluster, WRITER_PAUSE)
    }

    /// The same with another pause of the writers.
    pub fn start_with_pause(cluster: &Cluster, pause: Duration) -> Self {
        Self::start_others(cluster, Writer::start_with_pause(cluster, pause), pause)
    }

    /// Starts the other clients beside a writer that runs.
    pub fn beside(cluster: &Cluster, writer: Writer) -> Self {
        Self::start_others(cluster, writer, WRITER_PAUSE)
    }

    /// The writers have the default time-outs of their libraries, and do not ask for metadata more often.
    pub fn start_with_defaults(cluster: &Cluster) -> Self {
        let config = rdkafka::ClientConfig::new().set("bootstrap.servers", cluster.bootstrap()).clone();
        let java = || client_writers::start_at(&cluster.bootstrap(), &["java"], WRITER_PAUSE, "30000");
        Self::with_readers(cluster, Writer::start_with_config(config, WRITER_PAUSE), java)
    }

    fn start_others(cluster: &Cluster, writer: Writer, pause: Duration) -> Self {
        Self::with_readers(cluster, writer, || client_writers::start(cluster, pause))
    }

    fn with_readers(cluster: &Cluster, writer: Writer, others: impl FnOnce() -> Vec<ClientWriter>) -> Self {
        let [java, librdkafka] =
            [("java-readers", "java"), ("librdkafka-readers", "librdkafka")].map(|(group, client)| {
                let mut readers = Readers::new(cluster, group);
                readers.join(client, Protocol::Classic("range"));
                readers
            });
        let clients = Self { writer, others: others(), java, librdkafka };
        clients.go_on("at the start");
        // A member that catches up reads one partition after the other, which would look like pauses.
        clients.members().for_each(|member| drop(member.wait_for_each_partition("record", PARTITIONS)));
        clients
    }

    fn members(&self) -> impl Iterator<Item = &Running> {
        self.java.members().chain(self.librdkafka.members())
    }

    /// Waits until the writer has new acknowledgements from all partitions, and the groups new records.
    pub fn go_on(&self, what: &str) {
        self.writer.goes_on(what);
        self.java.go_on(what, PARTITIONS as usize);
        self.librdkafka.go_on(what, PARTITIONS as usize);
    }

    /// Waits until all clients go on. Prints the longest time since `from` in which each of them had no acknowledgement or
    /// no record of a partition.
    pub fn print_pauses(&self, what: &str, from: Instant) {
        self.longest_pause(what, from);
    }

    /// Like [`Clients::print_pauses`]. Returns the longest of these times.
    pub fn longest_pause(&self, what: &str, from: Instant) -> Duration {
        self.go_on(what);
        let writers = self.others.iter().map(|writer| (writer.running(), "acknowledged"));
        let readers = self.members().map(|member| (member, "record"));
        let mut pauses = vec![("librdkafka writer", self.writer.gaps(from))];
        for (program, event) in writers.chain(readers) {
            pauses.push((&program.name, super::gaps(from, program.wait_for_each_partition(event, PARTITIONS))));
        }
        let longest =
            Vec::from_iter(pauses.into_iter().map(|(name, gaps)| (name, gaps.into_values().max().unwrap_or_default())));
        let texts = Vec::from_iter(longest.iter().map(|(name, pause)| format!("{name} {} ms", pause.as_millis())));
        eprintln!("longest pauses {what}: {}", texts.join(", "));
        longest.into_iter().map(|(_, pause)| pause).max().unwrap_or_default()
    }

    /// Ends all clients. The writers may have had no error that their retries did not cover, and the groups must have read
    /// everything. Returns the warnings of the Java group.
    pub fn finish(self, cluster: &Cluster) -> Vec<Value> {
        let mut written = vec![self.writer.finish()];
        written.extend(self.others.into_iter().map(ClientWriter::finish));
        check(cluster, &written);
        self.librdkafka.finish(&written);
        self.java.finish(&written)
    }
}
