//! Creates the mirrored topics, and gives them the partitions and the configurations that the source has.
//!
//! **Invariant:** no topic is deleted or stopped here. A topic that has another id at the source is left to the copier.

use super::choice::{Choice, has_wildcard};
use super::comparison::words;
use super::settings::{self, Wanted};
use super::source::{Sides, at_source};
use super::states;
use chronik_admin::configs::Owner;
use chronik_admin::failure::Failure;
use chronik_admin::text::counted;
use chronik_client::Client;
use chronik_client::leaders::partitions_in;
use chronik_core::ids::{LeaderEpoch, TopicId};
use chronik_core::metadata::mirror::{Mirrored, NewMirror, Source, may_be_same};
use chronik_core::mirror::comparison::Difference;
use chronik_core::mirror::copying::Reason;
use chronik_core::partition::mirrored::State;
use chronik_proto_kafka::api::metadata::MetadataResponseTopic;
use std::collections::{BTreeMap, BTreeSet};

/// The controller creates the topics of a request in one entry of its log.
const TOPICS_PER_REQUEST_MAX: usize = 200;

/// The metadata of topics, by name.
pub type ByName = BTreeMap<String, MetadataResponseTopic>;

/// The topics that the user may describe, without the internal ones.
pub fn by_name(topics: Vec<MetadataResponseTopic>) -> ByName {
    let usable = topics.into_iter().filter(|topic| topic.error_code == 0 && !topic.is_internal);
    usable.filter_map(|topic| Some((topic.name.as_ref()?.to_string(), topic))).collect()
}

/// The most replicas that a partition has.
pub fn replicas(topic: &MetadataResponseTopic) -> usize {
    topic.partitions.iter().map(|partition| partition.replica_nodes.len()).max().unwrap_or(0)
}

/// The chosen topics in both clusters.
pub struct Chosen {
    pub at_source: ByName,
    /// Those of this source, in all states.
    pub mirrored: Vec<Mirrored>,
    /// The topics of the source that cannot be mirrored, each with a message that names it.
    pub refused: BTreeMap<String, String>,
    new: Vec<NewMirror>,
}

fn request(sides: &Sides, name: &str, topic: &MetadataResponseTopic) -> NewMirror {
    let (cluster_id, addresses) = (sides.link.source_id.clone(), sides.link.addresses().to_owned());
    NewMirror {
        name: name.to_owned(),
        source: Source { cluster_id, topic_id: TopicId(topic.topic_id.0), addresses },
        leader_epochs: partitions_in(name, topic).iter().map(|led| LeaderEpoch(led.epoch)).collect(),
        replication_factor: -1,
        configs: Vec::new(),
    }
}

impl Chosen {
    /// Reads both clusters, and changes nothing. `moved` has the topics that must not be created again.
    pub fn find(sides: &mut Sides, choice: &Choice, moved: &BTreeSet<String>) -> Result<Self, Failure> {
        let all = sides.source.retry_anywhere(|source| source.metadata(None, false)).map_err(at_source)?;
        sides.source_metadata(&[])?;
        let (mut topics, mut mirrored) = (by_name(all.topics), sides.target.describe_mirrors()?);
        topics.retain(|name, _| choice.has(name));
        mirrored.retain(|topic| choice.has(&topic.name) && topic.mirror.source.cluster_id == sides.link.source_id);
        let known: BTreeSet<&String> = mirrored.iter().map(|topic| &topic.name).collect();
        let names: Vec<&String> = topics.keys().filter(|name| !known.contains(name)).collect();
        let (mut refused, mut new) = (BTreeMap::new(), Vec::new());
        if !names.is_empty() {
            let here = all_topics(&mut sides.target)?;
            // Another copier may just have created one.
            let others: BTreeSet<String> = sides.target.describe_mirrors()?.into_iter().map(|it| it.name).collect();
            let taken = Vec::from_iter(names.iter().copied().filter(|name| here.contains_key(*name)).cloned());
            let copies = if taken.is_empty() {
                Vec::new()
            } else {
                chronik_admin::mirror_locks::among(&mut sides.source, &taken)
            };
            let is_original = |own: &MetadataResponseTopic| {
                copies.iter().any(|it| it.mirror.source.topic_id.0 == own.topic_id.0 && !it.mirror.state.is_final())
            };
            let owners = Vec::from_iter(names.iter().map(|name| Owner::Topic(name)));
            for (name, configs) in names.iter().zip(settings::describe(&mut sides.source, &owners).map_err(at_source)?)
            {
                let why = match configs {
                    _ if moved.contains(*name) => {
                        "it was deleted here after it had accepted writes. Restart `chronik mirror run` to copy it again".into()
                    }
                    _ if here.get(*name).is_some_and(is_original) => {
                        "the original is here, and the source has its copy. Swap --from and --bootstrap. After a switch, \
                         `chronik mirror return` at the copy brings the new records back".into()
                    }
                    _ if here.contains_key(*name) && !others.contains(*name) => {
                        "it exists here, and is no mirror. Check --from and --bootstrap. Leave it out with --exclude, or \
                         delete it here if its records are not needed".into()
                    }
                    Ok(configs) => {
                        new.push(NewMirror { configs: Wanted::of(&configs).at_creation(), ..request(sides, name, &topics[*name]) });
                        continue;
                    }
                    // The broker does not know the new topic yet, or it is gone.
                    Err(why) if why.is_transient() => continue,
                    Err(why) => format!("its retention is unknown, so records could expire here. At the source: {why}"),
                };
                refused.insert((*name).clone(), format!("topic {name} cannot be mirrored: {why}"));
            }
        }
        Ok(Self { at_source: topics, mirrored, refused, new })
    }

    pub fn has_new(&self) -> bool {
        !self.new.is_empty()
    }

    /// Refuses the new topics for which there is a reason.
    pub fn refuse_new(&mut self, reason: impl Fn(&str) -> Option<String>) {
        self.new.retain(|NewMirror { name, .. }| {
            let Some(why) = reason(name) else { return true };
            self.refused.insert(name.clone(), format!("topic {name} cannot be mirrored: {why}"));
            false
        });
    }

    /// Fails if a named topic is missing or refused, or if a new mirror would be incomplete. A mirror that exists must start
    /// again, also if a pattern has found a topic since that it cannot copy.
    pub fn check(&self, choice: &Choice) -> Result<(), Failure> {
        let is_known =
            |name: &String| self.at_source.contains_key(name) || self.mirrored.iter().any(|it| it.name == *name);
        if let Some(name) = choice.topics.iter().find(|it| !has_wildcard(it) && choice.has(it) && !is_known(it)) {
            return Err(Failure::failed(format!(
                "the source has no topic {name} that this user may describe, or it is an internal one: `chronik mirror check` \
                 lists its topics"
            )));
        }
        let is_fatal = self.mirrored.is_empty() || choice.topics.iter().any(|name| self.refused.contains_key(name));
        Failure::all(self.refused.values().filter(|_| is_fatal).cloned().collect())
    }

    /// Creates the missing topics. Without `replicas`, they get the default of this cluster.
    pub fn create(
        &mut self,
        target: &mut Client,
        replicas: Option<i16>,
        lines: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let mut new = std::mem::take(&mut self.new);
        if new.is_empty() {
            return Ok(());
        }
        new.iter_mut().for_each(|topic| topic.replication_factor = replicas.unwrap_or(-1));
        let before = self.mirrored.len();
        for some in new.chunks(TOPICS_PER_REQUEST_MAX) {
            for (wanted, created) in some.iter().zip(target.create_mirrors(some.to_vec())?) {
                match created {
                    Ok(topic) => self.mirrored.push(topic),
                    Err(why) => drop(self.refused.insert(wanted.name.clone(), why)),
                }
            }
        }
        let (here, nodes) = (all_topics(target)?, target.all_nodes().len());
        for Mirrored { name, mirror, .. } in &self.mirrored[before..] {
            let mut line = format!("created topic {name} with {}", counted(mirror.partitions.len(), "partition"));
            if let (Some(own), Some(theirs)) =
                (here.get(name).map(self::replicas), self.at_source.get(name).map(self::replicas))
                && replicas.is_none()
                && own < theirs.min(nodes)
            {
                let own = counted(own, "replica");
                line += &format!(" and only {own}, while the source has {theirs}. `chronik topic replicas` adds more");
            }
            lines.push(line);
        }
        Ok(())
    }

    /// Lets topics follow again that have stopped as deleted, and that the source has again with the same id.
    pub fn resume_returned(&self, target: &mut Client, lines: &mut Vec<String>) -> Result<(), Failure> {
        for topic in self.mirrored.iter().filter(|it| it.mirror.state == State::Stopped) {
            let id = topic.mirror.source.topic_id;
            let is_back =
                id != TopicId::NONE && self.at_source.get(&topic.name).is_some_and(|it| it.topic_id.0 == id.0);
            if is_back
                && [Reason::TopicDeleted, Reason::TopicRecreated].iter().any(|it| topic.mirror.reason == it.to_string())
                && states::change(target, vec![topic.change_to(State::Following)])?
            {
                lines.push(format!("the source has topic {} again, so it follows again", topic.name));
            }
        }
        Ok(())
    }

    /// A line for each topic that the operator may expect to follow, although it never does again.
    pub fn detached(&self, choice: &Choice) -> Vec<String> {
        let line = |topic @ Mirrored { name, mirror, .. }: &Mirrored| match mirror.state {
            State::Restored => {
                Some(words::of(topic, &Difference::Restored) + ". Otherwise leave it out with --exclude")
            }
            state if state.is_final() && choice.topics.contains(name) => {
                Some(format!("topic {name} is not copied, since its state is {state}. Leave it out"))
            }
            _ => None,
        };
        self.mirrored.iter().filter_map(line).collect()
    }

    /// The mirrored topics that take copies, and that are still the same topics at the source.
    pub fn following(&self) -> Vec<&Mirrored> {
        following(&self.at_source, &self.mirrored)
    }
}

fn following<'a>(at_source: &ByName, mirrored: &'a [Mirrored]) -> Vec<&'a Mirrored> {
    let is_same = |topic: &Mirrored| {
        at_source.get(&topic.name).is_some_and(|it| may_be_same(TopicId(it.topic_id.0), topic.mirror.source.topic_id))
    };
    mirrored.iter().filter(|topic| topic.mirror.state.accepts_copies() && is_same(topic)).collect()
}

/// The chosen topics of the source that are not among `mirrored`.
pub fn not_mirrored(source: &mut Client, choice: &Choice, mirrored: &[Mirrored]) -> Result<Vec<String>, Failure> {
    let all = source.retry_anywhere(|source| source.metadata(None, false)).map_err(at_source)?;
    let mirrored = BTreeSet::from_iter(super::ends::names(mirrored));
    Ok(by_name(all.topics).into_keys().filter(|name| choice.has(name) && !mirrored.contains(name.as_str())).collect())
}

fn all_topics(client: &mut Client) -> Result<ByName, Failure> {
    Ok(by_name(client.retry_anywhere(|client| client.metadata(None, false))?.topics))
}

/// Adds the partitions that these topics lack, and copies their configurations. With `stores_addresses`, the topics also get
/// the addresses at which the source was found. Only a new process does that, or two copiers would take turns. Returns the
/// lines of [`settings::follow`].
pub fn follow(
    sides: &mut Sides,
    at_source: &ByName,
    topics: &[&Mirrored],
    stores_addresses: bool,
    lines: &mut Vec<String>,
) -> Result<Vec<String>, Failure> {
    let mut changed = Vec::new();
    for Mirrored { name, mirror, .. } in topics {
        let Some(mut new) = at_source.get(name).map(|topic| request(sides, name, topic)) else { continue };
        new.source.topic_id = mirror.source.topic_id;
        if !stores_addresses {
            new.source.addresses.clone_from(&mirror.source.addresses);
        }
        if new.leader_epochs.len() > mirror.partitions.len() || new.source != mirror.source {
            changed.push((name, mirror.partitions.len(), new));
        }
    }
    if !changed.is_empty() {
        let results = sides.target.create_mirrors(changed.iter().map(|(_, _, new)| new.clone()).collect())?;
        for ((name, before, _), result) in changed.iter().zip(results) {
            match result.map(|topic| topic.mirror.partitions.len()) {
                Ok(now) => lines.extend((now > *before).then(|| format!("topic {name} has {now} partitions now"))),
                Err(why) => lines.push(why),
            }
        }
    }
    settings::follow(&mut sides.source, &mut sides.target, topics, false, lines)
}

/// Like [`follow`], once, for a command that changes the state of these topics. Returns lines for people.
pub fn follow_last(sides: &mut Sides, topics: &[Mirrored]) -> Result<Vec<String>, Failure> {
    let names = Vec::from_iter(topics.iter().map(|topic| &*topic.name));
    let (at_source, mut lines) = (by_name(sides.source_metadata(&names)?.topics), Vec::new());
    follow(sides, &at_source, &following(&at_source, topics), false, &mut lines).and_then(Failure::all).map(|()| lines)
}
