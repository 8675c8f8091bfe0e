//! The comparison of both clusters that `verify`, `status` and all plans use. The rules are in [`chronik_core::mirror::comparison`].

mod reading;
pub mod words;

pub use reading::Part;

use super::source::{Sides, at_source};
use super::states::named;
use chronik_admin::failure::Failure;
use chronik_client::Client;
use chronik_core::metadata::mirror::{Mirrored, may_be_same};
use chronik_core::mirror::comparison::{Difference, Side, compare};
use reading::Cluster;
use std::collections::HashSet;

const OF_BOTH: [Part; 4] = [Part::Logs, Part::Limits, Part::Groups, Part::Rules];

pub struct Comparison<'a> {
    topics: &'a [Mirrored],
    pub here: Cluster,
    /// Empty if the source was not asked.
    pub source: Cluster,
    has_source: bool,
}

/// What a command does about a difference.
pub enum Verdict {
    Ignore,
    Warn,
    /// With the option that overrides the refusal, if there is one.
    Refuse(Option<&'static str>),
}

/// The lines about all differences, and about what was not compared.
#[derive(Default)]
pub struct Findings {
    pub warnings: Vec<String>,
    pub refusals: Vec<String>,
}

impl<'a> Comparison<'a> {
    pub fn of(sides: &mut Sides, topics: &'a [Mirrored]) -> Self {
        let [mut here, source] = [&mut sides.target, &mut sides.source]
            .map(|client| Cluster::default().read(client, topics, &OF_BOTH, true));
        // A switch copies the source's retention.
        for Mirrored { name, .. } in topics.iter().filter(|it| it.mirror.state.accepts_copies()) {
            if let Some(own) = here.topics.get_mut(name).and_then(|it| it.side.limits.as_mut())
                && let Some(theirs) = source.topics.get(name).and_then(|it| it.side.limits)
            {
                (own.age_ms, own.bytes) = (theirs.age_ms, theirs.bytes);
            }
        }
        Self { topics, here: here.read(&mut sides.target, topics, &[Part::Expiry], true), source, has_source: true }
    }

    /// Uses the copier's last report for the source. It waits for no leader or coordinator, since it is most needed when brokers fail.
    pub fn without_source(target: &mut Client, topics: &'a [Mirrored]) -> Self {
        let here =
            Cluster::default().read(target, topics, &OF_BOTH, false).read(target, topics, &[Part::Expiry], false);
        Self { topics, here, source: Cluster::default(), has_source: false }
    }

    /// Fails unless these parts were read in both clusters.
    pub fn with(mut self, parts: &[Part]) -> Result<Self, Failure> {
        let unread = |cluster: &mut Cluster| cluster.unread.extract_if(.., |(part, _)| parts.contains(part)).next();
        match (unread(&mut self.here), unread(&mut self.source)) {
            (Some((_, why)), _) => Err(why.into()),
            (_, Some((_, why))) => Err(at_source(why)),
            (None, None) => Ok(self),
        }
    }

    /// Fails if the source shows no metadata of a topic that it has not deleted, as during its start. Nothing was compared then.
    pub fn of_all(self, sides: &mut Sides) -> Result<Self, Failure> {
        match self.topics.iter().find(|topic| self.why_gone(topic).is_some() && sides.why_gone(topic).is_none()) {
            Some(topic) => Err(Failure::Unavailable(format!("the source has no metadata of topic {} yet", topic.name))),
            None => Ok(self),
        }
    }

    /// Why the source lacks the topic that was mirrored.
    pub fn why_gone(&self, topic: &Mirrored) -> Option<&'static str> {
        let is_read = self.has_source && self.source.unread.iter().all(|(part, _)| *part != Part::Logs);
        match self.source.topics.get(&topic.name).and_then(|it| it.partitions.first()) {
            None => is_read.then_some("the source has no such topic"),
            Some(first) if may_be_same(first.id.topic, topic.mirror.source.topic_id) => None,
            Some(_) => Some("the topic was deleted and created again at the source"),
        }
    }

    pub fn differences(&self, topic: &Mirrored) -> Vec<Difference> {
        let none = Side::default();
        let [here, source] =
            [&self.here, &self.source].map(|it| it.topics.get(&topic.name).map_or(&none, |it| &it.side));
        let mut all = compare(topic, here, if self.why_gone(topic).is_some() { &none } else { source });
        all.retain(|it| words::group(it).is_none_or(|group| !self.source.hidden_groups.contains(group)));
        all
    }

    /// A line for each topic with groups that have offsets only at the source. A return leaves them, and the copier brings them here.
    pub fn groups_only_at_source(&self) -> Vec<String> {
        let line = |topic: &Mirrored| {
            let own = self.here.topics.get(&topic.name)?.side.groups.as_ref()?;
            let theirs = self.source.topics.get(&topic.name)?.side.groups.as_ref()?;
            let only = theirs.keys().filter(|it| !own.contains_key(*it) && !self.here.hidden_groups.contains(*it));
            let only = Vec::from_iter(only);
            (!only.is_empty()).then(|| words::only_at_source(topic, &only))
        };
        self.topics.iter().filter_map(line).collect()
    }

    /// A difference that several partitions of a topic have is named once.
    pub fn findings(&self, judge: impl Fn(&Difference) -> Verdict) -> Findings {
        let mut findings = Findings::default();
        for topic in self.topics {
            findings.warnings.extend(self.why_gone(topic).map(|why| format!("{}: {why}.", topic.name)));
            let mut named = HashSet::new();
            for it in self.differences(topic) {
                let (lines, option, refuses) = match judge(&it) {
                    Verdict::Ignore => continue,
                    Verdict::Warn => (&mut findings.warnings, None, false),
                    Verdict::Refuse(option) => (&mut findings.refusals, option, true),
                };
                let is_first = named.insert((std::mem::discriminant(&it), words::group(&it).cloned(), refuses));
                if is_first || matches!(it, Difference::ShorterRetention { .. }) {
                    let anyway = option.map_or(String::new(), |option| format!(" To continue anyway, add {option}."));
                    lines.push(chronik_wire::printable(&format!("{}.{anyway}", words::of(topic, &it))));
                }
            }
        }
        for (cluster, side) in [(&self.here, "here"), (&self.source, "at the source")] {
            let unread = cluster.unread.iter().map(|(part, why)| (words::part(*part).to_owned(), why.to_string()));
            let hidden = (!cluster.hidden_groups.is_empty())
                .then(|| (named("group", &cluster.hidden_groups), "the user may not read the offsets".to_owned()));
            findings
                .warnings
                .extend(unread.chain(hidden).map(|(what, why)| format!("Not compared: {what} {side}: {why}.")));
        }
        findings
    }
}
