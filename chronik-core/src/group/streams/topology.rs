//! The numbers of partitions that follow from a topology and the existing topics.
//!
//! 1. A repartition topic has as many partitions as the largest input of a subtopology that writes it, unless the application
//!    names a number.
//! 2. Topics that are joined must have the same number. Repartition topics without a number of their own follow the others.
//! 3. A subtopology has as many tasks as its largest input has partitions. So have its changelogs.

use super::heartbeat::{Status, StatusCode};
use super::records::{Copartitioned, InternalTopic, Role, Subtopology, Tasks, Topology};
use crate::group::limits::REPEATED_PARTITIONS_MAX;
use crate::metadata::Image;
use crate::names;
use std::collections::{BTreeMap, BTreeSet};

/// A topology with the numbers of its partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The partitions of all topics. Empty if they cannot be calculated.
    pub partitions: BTreeMap<String, i32>,
    /// The number of tasks of each subtopology. Empty if there is a problem.
    pub tasks: BTreeMap<String, i32>,
    /// The internal topics that must be created, with their numbers of partitions.
    pub missing: Vec<InternalTopic>,
    /// Why no task can be assigned.
    pub problem: Option<Status>,
}

type Counts = BTreeMap<String, i32>;

impl Subtopology {
    /// The topics that the tasks consume.
    pub fn input_topics(&self) -> impl Iterator<Item = &String> {
        self.sources.iter().chain(self.repartition_sources.iter().map(|topic| &topic.name))
    }

    pub fn active_tasks(&self) -> Tasks {
        Tasks { role: Role::Active, subtopology: self.id.clone() }
    }

    /// The partitions of the largest input; `None` unless all inputs have a number.
    fn task_count(&self, counts: &Counts) -> Option<i32> {
        self.input_topics().try_fold(0, |most, topic| Some(most.max(*counts.get(topic)?)))
    }

    fn joined(&self, group: &Copartitioned) -> Option<(Vec<&String>, Vec<&InternalTopic>)> {
        fn pick<'a, T>(all: &'a [T], indexes: &[i16]) -> Option<Vec<&'a T>> {
            indexes.iter().map(|at| all.get(usize::try_from(*at).ok()?)).collect()
        }
        Some((pick(&self.sources, &group.sources)?, pick(&self.repartition_sources, &group.repartition_sources)?))
    }
}

/// At most three names, for a message.
pub fn some_of<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = names.len().saturating_sub(3);
    let first = names.take(3).map(String::as_str).collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} additional topics") }
}

fn incorrectly_partitioned(detail: String) -> Status {
    Status { code: StatusCode::IncorrectlyPartitionedTopics, detail }
}

impl Topology {
    /// All topics that it names.
    pub fn topics(&self) -> BTreeSet<&String> {
        let others = self.subtopologies.iter().flat_map(|one| one.sources.iter().chain(&one.repartition_sinks));
        others.chain(self.internal_topics().map(|topic| &topic.name)).collect()
    }

    fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.subtopologies.iter().flat_map(|one| one.repartition_sources.iter().chain(&one.changelogs))
    }

    pub fn subtopology(&self, id: &str) -> Option<&Subtopology> {
        self.subtopologies.get(self.subtopologies.binary_search_by(|one| one.id.as_str().cmp(id)).ok()?)
    }

    /// The subtopologies that consume each topic.
    pub fn readers(&self) -> BTreeMap<&str, Vec<&Subtopology>> {
        let mut readers: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for one in &self.subtopologies {
            one.input_topics().for_each(|topic| readers.entry(topic).or_default().push(one));
        }
        readers
    }

    /// Refuses a topology that cannot work with any topics. The error is a message for the client.
    pub fn check(&self) -> Result<(), String> {
        if let Some(topic) = self.topics().into_iter().find(|topic| names::is_internal(topic)) {
            return Err(format!("The topology uses the internal topic {topic}, which is prohibited."));
        }
        for topic in self.topics() {
            names::check_topic_name(topic).map_err(|why| format!("{topic} is not a valid topic name: {why}."))?;
        }
        if let Some(twice) = self.subtopologies.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(format!("Subtopology {} is named twice.", twice[0].id));
        }
        for one in &self.subtopologies {
            if one.input_topics().next().is_none() {
                return Err(format!("No source topics found for subtopology {}.", one.id));
            }
            if let Some(InternalTopic { name, partitions, .. }) = one.changelogs.iter().find(|it| it.partitions != 0) {
                return Err(format!("Changelog topic {name} must have no number of partitions, but has {partitions}."));
            }
            if one.copartitioned.iter().any(|group| one.joined(group).is_none()) {
                return Err(format!(
                    "A copartition group of subtopology {} names a topic that it does not have.",
                    one.id
                ));
            }
        }
        let sources = self.subtopologies.iter().flat_map(|one| &one.sources);
        let counts = self.with_repartition_topics(sources.map(|topic| (topic.clone(), 1)).collect());
        match self.subtopologies.iter().flat_map(Subtopology::input_topics).find(|topic| !counts.contains_key(*topic)) {
            Some(topic) => Err(format!("No records can reach the repartition topic {topic} from a source topic.")),
            None => Ok(()),
        }
    }

    /// Adds the repartition topics that can be calculated from the source topics.
    fn with_repartition_topics(&self, mut counts: Counts) -> Counts {
        let repartition = || self.subtopologies.iter().flat_map(|one| &one.repartition_sources);
        let fixed: Counts =
            repartition().filter(|it| it.partitions > 0).map(|it| (it.name.clone(), it.partitions)).collect();
        counts.extend(fixed.clone());
        // The largest numbers come first, so the first visit of a subtopology has the number of its largest input.
        let mut starts: Vec<(i32, String)> = counts.iter().map(|(topic, count)| (*count, topic.clone())).collect();
        starts.sort_unstable();
        let (mut readers, mut visited) = (self.readers(), BTreeSet::new());
        for (most, start) in starts.iter().rev() {
            let mut reached = vec![start];
            while let Some(topic) = reached.pop() {
                for one in readers.remove(topic.as_str()).into_iter().flatten().filter(|one| visited.insert(&one.id)) {
                    for sink in one.repartition_sinks.iter().filter(|sink| !fixed.contains_key(*sink)) {
                        if counts.get(sink).is_none_or(|count| count < most) {
                            counts.insert(sink.clone(), *most);
                            reached.push(sink);
                        }
                    }
                }
            }
        }
        counts
    }

    /// Refuses a topology with far more tasks than its topics have partitions.
    fn check_repeated_inputs(&self, counts: &Counts) -> Result<(), Status> {
        let repeated = |(topic, readers): (&str, Vec<_>)| {
            i64::from(counts.get(topic).copied().unwrap_or(0)) * (readers.len() as i64 - 1)
        };
        match self.readers().into_iter().map(repeated).sum::<i64>() {
            ..=REPEATED_PARTITIONS_MAX => Ok(()),
            repeated => Err(incorrectly_partitioned(format!(
                "The topology reads topics more than once, which adds {repeated} partitions. The limit is \
                 {REPEATED_PARTITIONS_MAX}. Read each topic in one subtopology."
            ))),
        }
    }

    fn copartition(&self, counts: &mut Counts) -> Result<(), Status> {
        for one in &self.subtopologies {
            for (sources, repartition) in one.copartitioned.iter().filter_map(|group| one.joined(group)) {
                let count = |topic: &String| counts.get(topic).copied().unwrap_or(0);
                let (fixed, flexible): (Vec<&InternalTopic>, _) = repartition.iter().partition(|it| it.partitions > 0);
                let given: Vec<&String> = sources.into_iter().chain(fixed.iter().map(|topic| &topic.name)).collect();
                if let Some(other) = given.iter().find(|topic| count(topic) != count(given[0])) {
                    let all = [given[0], other].map(|topic| format!("{topic}={}", count(topic))).join(", ");
                    return Err(incorrectly_partitioned(format!(
                        "Joined topics have different numbers of partitions: {all}."
                    )));
                }
                let common =
                    given.first().map(|topic| count(topic)).or(flexible.iter().map(|it| count(&it.name)).max());
                counts.extend(flexible.iter().filter_map(|topic| Some((topic.name.clone(), common?))));
            }
        }
        Ok(())
    }

    /// The layout with the topics of this metadata. The topology must have passed [`Topology::check`].
    pub fn layout(&self, image: &Image) -> Layout {
        self.try_layout(image).unwrap_or_else(|problem| Layout { problem: Some(problem), ..Layout::default() })
    }

    fn try_layout(&self, image: &Image) -> Result<Layout, Status> {
        let existing = |name: &str| i32::try_from(image.topic(name)?.partitions.len()).ok();
        let sources: BTreeSet<&String> = self.subtopologies.iter().flat_map(|one| &one.sources).collect();
        let absent: Vec<&String> = sources.iter().copied().filter(|topic| existing(topic).is_none()).collect();
        if !absent.is_empty() {
            let detail = format!("Source topics {} are missing.", some_of(absent.into_iter()));
            return Err(Status { code: StatusCode::MissingSourceTopics, detail });
        }
        let counts = sources.iter().filter_map(|topic| Some(((*topic).clone(), existing(topic)?))).collect();
        let mut partitions = self.with_repartition_topics(counts);
        self.copartition(&mut partitions)?;
        self.check_repeated_inputs(&partitions)?;
        let count = |one: &Subtopology| (one.id.clone(), one.task_count(&partitions).unwrap_or(0));
        let mut tasks: Counts = self.subtopologies.iter().map(count).collect();
        for one in &self.subtopologies {
            // A source topic can be the changelog of its table.
            for changelog in one.changelogs.iter().filter(|topic| !sources.contains(&topic.name)) {
                partitions.insert(changelog.name.clone(), tasks[&one.id]);
            }
        }
        let mut missing = BTreeMap::new();
        for topic in self.internal_topics() {
            let (name, wanted) = (&topic.name, partitions.get(&topic.name).copied().unwrap_or(0));
            match existing(name) {
                None => drop(missing.insert(name, InternalTopic { partitions: wanted, ..topic.clone() })),
                Some(has) if has == wanted => {}
                Some(has) => {
                    return Err(incorrectly_partitioned(format!(
                        "The internal topic {name} has {has} partitions, but needs {wanted}. Reset the application with \
                         kafka-streams-application-reset.sh."
                    )));
                }
            }
        }
        let problem = (!missing.is_empty()).then(|| {
            tasks.clear();
            let detail = format!("Internal topics are missing: {}", some_of(missing.keys().copied()));
            Status { code: StatusCode::MissingInternalTopics, detail }
        });
        Ok(Layout { partitions, tasks, missing: missing.into_values().collect(), problem })
    }
}
