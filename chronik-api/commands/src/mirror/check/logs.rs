//! Checks the topics of the source: their sizes, configurations and first batches, hanging transactions, and the user's rights.

use super::report::{Level, Report};
use crate::mirror::ends;
use crate::mirror::settings::{self, Wanted};
use crate::mirror::survey::{Survey, WayBack};
use crate::mirror::topics::ByName;
use chronik_admin::configs::Owner;
use chronik_client::fetcher::{Fetcher, Position};
use chronik_client::leaders::{Led, by_leader, partitions_in};
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, To, check};
use chronik_core::batch::{Header, NotABatch};
use chronik_core::mirror::lock::NoLock;
use chronik_core::security::Operation;
use chronik_proto_kafka::api::describe_log_dirs::DescribeLogDirsRequest;
use chronik_proto_kafka::api::describe_producers::{DescribeProducersRequest, TopicRequest};
use chronik_proto_kafka::api::list_transactions::ListTransactionsRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The partitions whose first batch is read. Each needs a request, and a read from a disk or an object store.
const FIRST_BATCHES_MAX: usize = 2_000;
/// Kafka's default of `transaction.max.timeout.ms`. A coordinator has ended a transaction after this time.
const TRANSACTION_MS_MAX: i64 = 900_000;

/// A report, and whether the topics can be copied. `None` is unknown.
struct Look<'a> {
    report: &'a mut Report,
    copies: BTreeMap<String, Option<bool>>,
}

impl Look<'_> {
    fn prevents(&mut self, topic: &str, why: &str) {
        self.report.add(Level::Problem, why, topic);
        self.copies.insert(topic.to_owned(), Some(false));
    }

    fn doubts(&mut self, topic: &str) {
        self.copies.entry(topic.to_owned()).or_insert(None);
    }

    /// Like [`Report::seen`], for something that decides whether a topic can be copied.
    fn seen<T>(&mut self, what: &str, topic: &str, result: Result<T, &ClientError>) -> Option<T> {
        let value = self.report.seen(what, topic, result);
        if value.is_none() {
            self.doubts(topic);
        }
        value
    }
}

pub fn look(client: &mut Client, topics: &ByName, report: &mut Report) {
    let names = Vec::from_iter(topics.keys().map(String::as_str));
    let partitions = Vec::from_iter(topics.iter().flat_map(|(name, topic)| partitions_in(name, topic)));
    let mut look = Look { report, copies: BTreeMap::new() };
    rights(client, &names, &mut look);
    configurations(client, &names, &mut look);
    let starts = offsets(client, &partitions, &mut look);
    formats(client, starts, &mut look);
    // An empty log has no batch that shows its format.
    for (led, end) in partitions.iter().zip(ends::epoch_ends(client, &partitions, |led| led.epoch)) {
        if matches!(end, Ok((_, ..0))) {
            look.prevents(&led.topic, ends::NO_EPOCHS);
        }
    }
    hanging(client, &partitions, &mut look);
    sizes(client, &partitions, look.report);
    for topic in &mut look.report.topics {
        topic.copy = look.copies.get(&topic.name).copied().unwrap_or(Some(true));
    }
}

/// The rights to read, to lock, and to write back.
fn rights(client: &mut Client, names: &[&str], look: &mut Look<'_>) {
    let survey = Survey::take(client, names, None);
    let Some(survey) = look.report.seen("the rights of this user", "", survey.as_ref()) else {
        return names.iter().for_each(|name| look.doubts(name));
    };
    if survey.may(Operation::Describe, None) != Some(true) {
        let text = "groups that this user may not describe. They are not copied: allow it to describe the cluster and all groups";
        look.report.add(Level::Unknown, text, "");
    }
    if survey.may(Operation::ClusterAction, None) != Some(true) {
        look.report.add(Level::Note, "only the topics that this user may describe are listed and copied", "");
    }
    for (at, name) in names.iter().enumerate() {
        for operation in [Operation::Read, Operation::DescribeConfigs] {
            if survey.may(operation, Some(name)) == Some(false) {
                look.prevents(name, &format!("this user lacks the right {operation} on the topic"));
            }
        }
        let lock = survey.lock(name).map(drop);
        match lock {
            Ok(()) => {}
            Err(why @ NoLock::UnknownDefault) => {
                look.report.add(
                    Level::Unknown,
                    &format!("how to lock: {why}. The switch needs --allow-everyone"),
                    name,
                );
            }
            Err(why) => {
                let text = format!("writes cannot be locked, since {why}. The switch needs --producers-are-stopped");
                look.report.add(Level::Note, &text, name);
            }
        }
        look.report.topics[at].lock = (lock != Err(NoLock::UnknownDefault)).then_some(lock.is_ok());
        look.report.topics[at].way_back = match survey.way_back(name) {
            WayBack::Works => Some(true),
            WayBack::Unknown => {
                look.report.add(Level::Unknown, "whether this user may write the records back", name);
                None
            }
            WayBack::Blocked(why) => {
                look.report.add(
                    Level::Note,
                    &format!("there is no way back, since {why}. The switch needs --one-way"),
                    name,
                );
                Some(false)
            }
        };
    }
}

fn configurations(client: &mut Client, names: &[&str], look: &mut Look<'_>) {
    let all = settings::describe(client, &Vec::from_iter(names.iter().copied().map(Owner::Topic)));
    for (at, name) in names.iter().enumerate() {
        let Some(configs) = look.seen("the configuration", name, all.as_ref().and_then(|all| all[at].as_ref())) else {
            continue;
        };
        let wanted = Wanted::of(configs);
        for why in &wanted.refused {
            look.report.add(
                Level::Note,
                &format!("chronik refuses a configuration, so its default applies: {why}"),
                name,
            );
        }
        for config in &wanted.left_out {
            let text = format!(
                "{config} is not copied, since it depends on the cluster. Set it with `chronik topic configure`"
            );
            look.report.add(Level::Note, &text, name);
        }
    }
}

/// Counts the offsets of each topic. Returns the partitions that have some, with their starts.
fn offsets<'a>(client: &mut Client, partitions: &'a [Led], look: &mut Look<'_>) -> Vec<(&'a Led, i64)> {
    let [starts, ends] = [EARLIEST, LATEST].map(|end| client.offsets_of(partitions, end, Isolation::ReadUncommitted));
    let (mut sums, mut filled) = (BTreeMap::new(), Vec::new());
    for (led, (start, end)) in partitions.iter().zip(starts.iter().zip(&ends)) {
        let both = start.as_ref().and_then(|start| Ok((*start, *end.as_ref()?))).map_err(|why| &**why);
        let both = look.seen("the offsets of a partition", &led.topic, both);
        let count = both.map(|(start, end)| u64::try_from(end.saturating_sub(start)).unwrap_or(0));
        let sum = sums.entry(&*led.topic).or_insert(Some(0u64));
        *sum = sum.zip(count).map(|(sum, count)| sum.saturating_add(count));
        filled.extend(both.filter(|(start, end)| start < end).map(|(start, _)| (led, start)));
    }
    look.report.topics.iter_mut().for_each(|topic| topic.offsets = sums.get(&*topic.name).copied().flatten());
    filled
}

/// Reads the first batch of partitions, since old formats can only be at the start of a log.
fn formats(client: &mut Client, mut starts: Vec<(&Led, i64)>, look: &mut Look<'_>) {
    // A broker returns at least one batch. From an object store, it needs some time for that.
    const FIRST: Fetcher = Fetcher { wait: Duration::from_secs(2), ..Fetcher::up_to(1) };
    let what = "the format of the first records";
    starts.retain(|(led, _)| look.copies.get(&*led.topic) != Some(&Some(false)));
    // Each topic gets its turn.
    starts.sort_by_key(|(led, _)| led.id.partition);
    let mut failures = BTreeMap::new();
    for (at, (partition, offset)) in starts.into_iter().enumerate() {
        let topic = &*partition.topic;
        if at >= FIRST_BATCHES_MAX {
            look.report.add(Level::Unknown, &format!("{what}, beyond {FIRST_BATCHES_MAX} partitions"), topic);
            look.doubts(topic);
            continue;
        }
        // A broker that has failed is not asked again, since each attempt may take the whole time-out.
        let fetched = match failures.get(&partition.leader) {
            Some(_) => None,
            None => FIRST
                .fetch(client, &[Position { partition, offset, last_epoch: -1 }])
                .map_err(|why| failures.insert(partition.leader, why))
                .ok(),
        };
        let data = fetched.and_then(|mut all| all.pop()).unwrap_or_default();
        let refused = check(data.error_code, None, String::new).err();
        let result = failures.get(&partition.leader).or(refused.as_ref()).map_or(Ok(()), Err);
        if look.seen(what, topic, result).is_none() {
            continue;
        }
        match Header::parse_beginning(&data.records.map(|records| records.to_bytes()).unwrap_or_default()) {
            Ok(_) => {}
            Err(NotABatch::Magic(format)) => look.prevents(
                topic,
                &format!("the topic has records in message format {format}, and chronik only stores format 2. Let them expire"),
            ),
            Err(_) => {
                look.report.add(Level::Unknown, &format!("{what} (the broker has returned none)"), topic);
                look.doubts(topic);
            }
        }
    }
}

/// A transaction that is open in a partition: topic, partition, first offset, and producer id.
type Open = (String, i32, i64, i64);

/// The open transactions whose last record is older than a transaction can be.
fn old_transactions(client: &mut Client, partitions: &[Led], report: &mut Report) -> BTreeSet<Open> {
    let (what, limit, mut old) = ("hanging transactions", chronik_wire::now().0 - TRANSACTION_MS_MAX, BTreeSet::new());
    for (leader, of_leader) in by_leader(partitions).into_iter().filter(|(leader, _)| *leader >= 0) {
        let topics = of_leader.chunk_by(|one, other| one.topic == other.topic).map(|of_topic| TopicRequest {
            name: (&*of_topic[0].topic).into(),
            partition_indexes: of_topic.iter().map(|led| led.id.partition).collect(),
        });
        let answer = client.ask(To::Node(leader), &DescribeProducersRequest { topics: topics.collect() });
        for topic in report.seen(what, "", answer.as_ref()).iter().flat_map(|answer| &answer.topics) {
            for at in &topic.partitions {
                report.seen(what, &topic.name, check(at.error_code, None, String::new).as_ref());
                let open = at
                    .active_producers
                    .iter()
                    .filter(|it| it.current_txn_start_offset >= 0 && it.last_timestamp < limit);
                old.extend(open.map(|it| {
                    (topic.name.to_string(), at.partition_index, it.current_txn_start_offset, it.producer_id)
                }));
            }
        }
    }
    old
}

/// The producer ids of the transactions that the coordinators will end.
fn coordinated(client: &mut Client) -> Result<BTreeSet<i64>, ClientError> {
    let request = ListTransactionsRequest { state_filters: ends::OPEN.map(Into::into).to_vec(), ..Default::default() };
    let mut producers = BTreeSet::new();
    for node in client.all_nodes() {
        let listed = client.ask(node, &request)?;
        check(listed.error_code, None, || "listing transactions".into())?;
        producers.extend(listed.transaction_states.iter().map(|it| it.producer_id));
    }
    Ok(producers)
}

/// Finds transactions for which a switch would wait for ever. Producers set the times of records, so age alone proves nothing.
fn hanging(client: &mut Client, partitions: &[Led], look: &mut Look<'_>) {
    let old = old_transactions(client, partitions, look.report);
    if old.is_empty() {
        return;
    }
    let coordinated = client.retry_anywhere(coordinated);
    let Some(coordinated) = look.report.seen("hanging transactions", "", coordinated.as_ref()) else { return };
    // One may have ended meanwhile.
    let still = old_transactions(client, partitions, look.report);
    for (topic, partition, offset, _) in
        old.intersection(&still).filter(|(.., producer)| !coordinated.contains(producer))
    {
        let text = format!(
            "a transaction hangs at offset {offset} of partition {partition}: no coordinator lists it for this user, and a switch \
             would wait for it. `chronik transaction abort --topic` ends it"
        );
        look.report.add(Level::Problem, &text, topic);
    }
}

/// The bytes that the leaders have on their disks.
fn sizes(client: &mut Client, partitions: &[Led], report: &mut Report) {
    let mut sums = BTreeMap::new();
    for (leader, of_leader) in by_leader(partitions) {
        let answer = client.ask(To::Node(leader), &DescribeLogDirsRequest { topics: None });
        let answer = answer.and_then(|answer| check(answer.error_code, None, String::new).map(|()| answer.results));
        let directories = report.seen("the sizes", "", answer.as_ref());
        let topics = directories.into_iter().flatten().flat_map(|directory| &directory.topics);
        let logs = topics.flat_map(|topic| topic.partitions.iter().map(move |at| (&*topic.name, at)));
        let sizes: BTreeMap<_, _> = logs
            .filter(|(_, at)| !at.is_future_key)
            .map(|(topic, at)| ((topic, at.partition_index), at.partition_size))
            .collect();
        for led in of_leader {
            let size = sizes.get(&(&*led.topic, led.id.partition)).and_then(|size| u64::try_from(*size).ok());
            if size.is_none() && directories.is_some() {
                report.add(Level::Unknown, "the size", &led.topic);
            }
            let sum = sums.entry(&*led.topic).or_insert(Some(0u64));
            *sum = sum.zip(size).map(|(sum, size)| sum.saturating_add(size));
        }
    }
    report.topics.iter_mut().for_each(|topic| topic.bytes = sums.get(&*topic.name).copied().flatten());
}
