//! `chronik topic list|describe`.

use super::sizes;
use crate::configs::{self, shown};
use crate::output::{self, Table};
use crate::topic_patterns::TopicPatterns;
use crate::{ClientArgs, acl};
use chronik_admin::configs::{Described, Owner};
use chronik_admin::failure::{self, Failure};
use chronik_admin::hints::explained;
use chronik_admin::text;
use chronik_admin::values;
use chronik_client::{Client, ClientError, EARLIEST, LATEST, To, Topic, check};
use chronik_proto_kafka::api::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, OngoingPartitionReassignment,
};
use serde_json::{Value, json};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// The topic's storage engine, and what its records survive.
const STORAGE: [&str; 2] = ["chronik.storage", "chronik.storage.survives"];
/// The configurations that are shown even if they have their defaults.
const MAIN: [&str; 5] =
    ["cleanup.policy", "max.message.bytes", "min.insync.replicas", "retention.bytes", "retention.ms"];
/// Only the controller lists reassignments, and topics must also be described while there is none.
const REASSIGNMENTS_WAIT_MAX: Duration = Duration::from_secs(3);

/// By topic and partition.
type Reassignments = BTreeMap<(String, i32), OngoingPartitionReassignment>;

/// The topics that the arguments of a command name.
pub(super) enum Selection {
    All,
    Names(Vec<String>),
    Patterns(TopicPatterns),
}

impl Selection {
    pub fn new(names: Vec<String>, are_expressions: bool) -> Result<Self, Failure> {
        if names.is_empty() {
            Ok(Self::All)
        } else if are_expressions {
            TopicPatterns::new(&names).map(Self::Patterns)
        } else if let Some(name) = super::first_pattern(&names) {
            Err(Failure::usage(format!("{name} is no name of a topic. For a pattern, write --regex 'orders.*'")))
        } else {
            Ok(Self::Names(names))
        }
    }

    /// A hidden topic is selected only by its name, or by an expression that begins with `_`.
    pub fn has(&self, name: &str, is_hidden: bool) -> bool {
        match self {
            Self::All => !is_hidden,
            Self::Names(names) => names.iter().any(|it| it == name),
            Self::Patterns(patterns) => patterns.selects(name, is_hidden),
        }
    }
}

pub(super) fn list(
    mut client: Client,
    selection: &Selection,
    internal: bool,
    with_sizes: bool,
    args: &ClientArgs,
) -> Result<(), Failure> {
    let mut topics = client.metadata(None, false)?.topics;
    topics.retain(|topic| selection.has(topic.name.as_deref().unwrap_or_default(), topic.is_internal && !internal));
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let rows = topics.iter().map(|topic| {
        json!({
            "topic": topic.name.as_deref().unwrap_or_default(),
            "id": topic.topic_id.to_string(),
            "partitions": topic.partitions.len(),
            "replicas": topic.partitions.first().map_or(0, |partition| partition.replica_nodes.len()),
            "internal": topic.is_internal,
        })
    });
    let mut rows: Vec<_> = rows.collect();
    let mut columns = vec![("TOPIC", "topic"), ("#PARTITIONS", "partitions"), ("#REPLICAS", "replicas")];
    if with_sizes {
        let shown = |bytes: Option<u64>| if args.json { json!(bytes) } else { json!(bytes.map(text::size)) };
        for (row, size) in rows.iter_mut().zip(sizes::read(&mut client, &topics)?) {
            row["bytes"] = shown(size.of_leaders);
            row["bytes_of_all_replicas"] = shown(size.of_all_replicas);
        }
        columns.extend([("#SIZE", "bytes"), ("#ALL REPLICAS", "bytes_of_all_replicas")]);
    }
    columns.push(("ID", "id"));
    let is_shown = args.json || !rows.is_empty();
    if is_shown {
        args.show(json!(rows), &Table::of(&rows, &columns))?;
    }
    match selection {
        Selection::Names(names) => {
            let missing = names.iter().filter(|name| !rows.iter().any(|row| row["topic"] == name.as_str()));
            // The broker says whether the topic or a right is missing.
            let errors = missing.filter_map(|name| client.describe_topic(name, false).err());
            Failure::all(errors.map(|why| explained(&why)).collect())
        }
        _ if is_shown => Ok(()),
        Selection::All => acl::say_none(&mut client, "topics", "`chronik topic create NAME` makes one."),
        Selection::Patterns(patterns) => {
            failure::note(&format!("chronik: {}", patterns.none_matches(&mut client)));
            Ok(())
        }
    }
}

/// The JSON is an object for one name, and a list for several names or for expressions.
pub(super) fn describe(mut client: Client, selection: &Selection, all: bool, args: &ClientArgs) -> Result<(), Failure> {
    let names = match selection {
        Selection::All => Vec::new(),
        Selection::Names(names) => super::without_repeats(names).into_iter().cloned().collect(),
        Selection::Patterns(patterns) => patterns.find(&mut client)?,
    };
    let reassignments = OnceCell::new();
    if let Selection::Names(given) = selection
        && let [name] = &given[..]
    {
        let topic = Description::read(&mut client, name, &reassignments)?;
        return if args.json { output::json(topic.into_json()) } else { topic.print(all) };
    }
    let mut objects = Vec::new();
    let mut failed = Vec::new();
    let mut is_first = true;
    for name in &names {
        match Description::read(&mut client, name, &reassignments) {
            Ok(topic) if args.json => objects.push(topic.into_json()),
            Ok(topic) => {
                if !is_first {
                    output::line("")?;
                }
                is_first = false;
                topic.print(all)?;
            }
            // Each further topic would wait for the time-out, too.
            Err(why) if why.is_transient() && why.code().is_none() => return Err(why.into()),
            Err(why) => failed.push(explained(&why)),
        }
    }
    if args.json {
        output::json(objects)?;
    }
    Failure::all(failed)
}

/// Empty if the user may not list them, or if the controller does not answer.
fn list_reassignments(client: &mut Client) -> Reassignments {
    let wait = client.timeout().min(REASSIGNMENTS_WAIT_MAX);
    let request = ListPartitionReassignmentsRequest { topics: None, timeout_ms: chronik_client::fetcher::millis(wait) };
    let listed = client.ask_within(To::Any, &request, wait).and_then(|answer| {
        check(answer.error_code, answer.error_message.as_ref(), || "listing reassignments".into())
            .map(|()| answer.topics)
    });
    if listed.as_ref().is_err_and(ClientError::is_transient) {
        failure::note("The controller does not answer, so replicas that are being added or removed are not marked.");
    }
    let mut all = Reassignments::new();
    for topic in listed.unwrap_or_default() {
        all.extend(topic.partitions.into_iter().map(|it| ((topic.name.to_string(), it.partition_index), it)));
    }
    all
}

struct Description {
    name: String,
    id: String,
    is_internal: bool,
    /// Sorted by name.
    configs: Vec<Described>,
    partitions: Vec<Value>,
}

impl Description {
    fn read(client: &mut Client, name: &str, reassignments: &OnceCell<Reassignments>) -> Result<Self, ClientError> {
        let mut described = client.describe_topic(name, false)?;
        described.partitions.sort_by_key(|partition| partition.partition_index);
        let topic = Topic::new(name, &described);
        let doing = format!("asking for the configs of {name}");
        let mut configs = chronik_admin::configs::describe(client, To::Any, Owner::Topic(name), &[], &doing)?;
        configs.sort_by(|a, b| a.name.cmp(&b.name));
        // Partitions without a leader, or whose leader does not answer, have unknown offsets.
        let starts = client.known_offsets(&topic, EARLIEST);
        let ends = client.known_offsets(&topic, LATEST);
        let mut partitions = Vec::new();
        for at in &described.partitions {
            let start = starts.get(&at.partition_index).copied();
            let end = ends.get(&at.partition_index).copied();
            let mut partition = json!({
                "partition": at.partition_index,
                "leader": at.leader_id,
                "leader_epoch": at.leader_epoch,
                "replicas": at.replica_nodes,
                "in_sync": at.isr_nodes,
                "log_start_offset": start,
                "high_watermark": end,
                "offsets": start.zip(end).map(|(start, end)| end.saturating_sub(start).max(0)),
            });
            // A reassignment ends when all replicas are in sync. Asking needs a right that few users have.
            if at.isr_nodes.len() < at.replica_nodes.len()
                && let Some(reassignment) =
                    reassignments.get_or_init(|| list_reassignments(client)).get(&(name.to_owned(), at.partition_index))
            {
                partition["adding_replicas"] = json!(reassignment.adding_replicas);
                partition["removing_replicas"] = json!(reassignment.removing_replicas);
            }
            partitions.push(partition);
        }
        let id = described.topic_id.to_string();
        Ok(Self { name: name.to_owned(), id, is_internal: described.is_internal, configs, partitions })
    }

    fn into_json(mut self) -> Value {
        let effective = configs::by_name(&self.configs, configs::with_source);
        self.configs.retain(|config| {
            config.config_source == chronik_admin::configs::OF_TOPIC || STORAGE.contains(&&*config.name)
        });
        json!({
            "topic": self.name,
            "id": self.id,
            "internal": self.is_internal,
            "partitions": self.partitions,
            "configs": configs::by_name(&self.configs, |config| json!(config.value.as_deref())),
            "effective_configs": effective,
        })
    }

    /// With `all`, it prints all defaults.
    fn print(mut self, all: bool) -> Result<(), Failure> {
        output::line(&format!(
            "topic {}, id {}{}",
            self.name,
            self.id,
            if self.is_internal { ", internal" } else { "" }
        ))?;
        let is_main = |name: &str| MAIN.contains(&name) || STORAGE.contains(&name);
        for config in self
            .configs
            .iter()
            .filter(|it| all || it.config_source != chronik_admin::configs::DEFAULT || is_main(&it.name))
        {
            let value = shown(config);
            let source = chronik_admin::configs::source(config.config_source);
            let with_unit = values::with_unit(&config.name, &value).map(|text| text + ", ").unwrap_or_default();
            output::line(&format!("  {} = {value} ({with_unit}{source})", config.name))?;
        }
        output::line("")?;
        let mut columns = vec![("#PARTITION", "partition"), ("#LEADER", "leader"), ("REPLICAS", "replicas")];
        if self.partitions.iter().any(|partition| partition.get("adding_replicas").is_some()) {
            columns.extend([("ADDING", "adding_replicas"), ("REMOVING", "removing_replicas")]);
        }
        columns.extend([
            ("IN SYNC", "in_sync"),
            ("#START", "log_start_offset"),
            ("#END", "high_watermark"),
            ("#OFFSETS", "offsets"),
        ]);
        // The table has a dash for these.
        for partition in &mut self.partitions {
            for (field, none) in
                [("leader", json!(-1)), ("adding_replicas", json!([])), ("removing_replicas", json!([]))]
            {
                if partition[field] == none {
                    partition[field] = Value::Null;
                }
            }
        }
        Table::of(&self.partitions, &columns).show()
    }
}
