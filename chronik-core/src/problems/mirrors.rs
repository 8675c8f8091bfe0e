//! The problems of mirrored topics. They follow from the metadata alone, so `chronik mirror status` finds the same ones.

use super::{Kind, Problem};
use crate::metadata::Image;
use crate::metadata::mirror::settings::SettingKind;
use crate::metadata::mirror::{LACKS_OLD_RECORDS, Mirror, Seen, time_between};
use crate::partition::mirrored::State;
use crate::time::Timestamp;
use crate::words::topics;
use std::collections::BTreeSet;
use std::time::Duration;

/// A topic that has lacked records of its source for longer is reported.
pub const MIRROR_BEHIND_MAX: Duration = Duration::from_secs(900);
/// A copier that has not reported for longer has stopped, or is cut off. The controller stores a report every 30 seconds.
pub const COPIER_SILENT_MAX: Duration = Duration::from_secs(120);
/// A state in which neither cluster accepts writes is reported after this time.
pub const WRITES_PAUSED_MAX: Duration = Duration::from_secs(300);
/// The maximum number of groups that a message names.
const GROUPS_MAX: usize = 5;

const STATUS: &str = "chronik mirror status";

/// A mirrored topic with the last report of its copier.
#[derive(Clone, Copy, Debug)]
pub struct MirrorFacts<'a> {
    pub name: &'a str,
    pub mirror: &'a Mirror,
    pub seen: Option<&'a Seen>,
}

impl<'a> MirrorFacts<'a> {
    /// In the order of their names.
    pub fn all(image: &'a Image) -> Vec<Self> {
        let seen = |id| image.mirror_seen(id).map(|seen| &**seen);
        image.mirrors().map(|(topic, mirror)| Self { name: &topic.name, mirror, seen: seen(topic.id) }).collect()
    }

    /// The last report, unless it is too old to say anything about the present.
    fn recent(&self, now: Timestamp) -> Option<&'a Seen> {
        self.seen.filter(|seen| !self.mirror.state.is_final() && time_between(seen.at, now) <= COPIER_SILENT_MAX)
    }

    pub fn groups_on_both_sides(&self, now: Timestamp) -> &'a [String] {
        self.recent(now).map_or(&[], |seen| &seen.groups_on_both_sides)
    }

    /// Why copying fails now.
    pub fn trouble(&self, now: Timestamp) -> Option<&'a str> {
        let seen = self.recent(now).filter(|seen| seen.version == self.mirror.version)?;
        Some(seen.trouble.as_str()).filter(|trouble| !trouble.is_empty())
    }

    /// See [`Mirror::behind_for`].
    pub fn behind_for(&self) -> Duration {
        self.seen.map_or(Duration::ZERO, |seen| self.mirror.behind_for(seen))
    }

    /// For how long a following topic has had no report.
    pub fn silent_for(&self, now: Timestamp) -> Duration {
        let last = self.seen.map_or(self.mirror.since, |seen| seen.at.max(self.mirror.since));
        if self.mirror.state == State::Following { time_between(last, now) } else { Duration::ZERO }
    }

    /// For how long a switch or a return has paused the writes on both sides. A lock that was left at the source counts.
    pub fn paused_for(&self, now: Timestamp) -> Duration {
        let is_paused = self.mirror.is_in_procedure() && !self.mirror.state.accepts_writes();
        if is_paused { time_between(self.mirror.since, now) } else { Duration::ZERO }
    }

    /// See [`Mirror::written_at_source`].
    pub fn written_at_source(&self) -> u64 {
        self.seen.map_or(0, |seen| self.mirror.written_at_source(seen))
    }
}

/// Names the topics whose restore from a backup runs, or was interrupted.
pub(super) fn of_restores(image: &Image) -> Option<Problem> {
    let names = Vec::from_iter(image.being_restored().map(|topic| &*topic.name));
    let what = format!("A restore from a backup is not complete, and clients cannot use {}.", topics(&names));
    (!names.is_empty()).then(|| Problem::of(Kind::TopicBeingRestored, false, what))
}

/// What copiers have reported about ACLs, for the sources that are still followed.
pub(super) fn of_acls(image: &Image) -> Vec<Problem> {
    let followed = image.mirrors().filter(|(_, mirror)| !mirror.state.is_final());
    let followed = BTreeSet::from_iter(followed.map(|(topic, mirror)| (&*mirror.source.cluster_id, &*topic.name)));
    let sources = BTreeSet::from_iter(followed.iter().map(|(source, _)| *source));
    let reported = |kind| image.mirrored_settings(kind).map(|it| (&*it.source, &*it.key));
    let open =
        Vec::from_iter(reported(SettingKind::OpenTopic).filter(|it| followed.contains(it)).map(|(_, name)| name));
    let kept = Vec::from_iter(reported(SettingKind::KeptAcl).filter(|(source, _)| sources.contains(source)));
    let of_open = (!open.is_empty()).then(|| {
        let what =
            format!("ACLs protect {} at the source, and every client may read and write the copy.", topics(&open));
        let todo =
            "Set authorization.enabled on all nodes. To keep the copy open, run `chronik mirror run` with --skip acls.";
        Problem::new(Kind::MirrorAclsDiffer, false, what, todo)
    });
    let of_kept = kept.first().map(|(_, rule)| {
        let more = if kept.len() > 1 { format!(" and {} more", kept.len() - 1) } else { String::new() };
        let what = format!(
            "The source has removed the rule \"{rule:.300}\"{more}. That would open a resource here, so it stays."
        );
        let todo = "Add the rules that the resource needs, or remove that one with `chronik acl remove`.";
        Problem::new(Kind::MirrorAclsDiffer, false, what, todo)
    });
    of_open.into_iter().chain(of_kept).collect()
}

/// At most one problem of each kind, since one cause often affects all topics.
pub fn of_mirrors(all: &[MirrorFacts<'_>], now: Timestamp) -> Vec<Problem> {
    // The first topic with a problem, and the subject of a sentence about all that have it.
    let having = |has: &dyn Fn(&MirrorFacts<'_>) -> bool| {
        let found: Vec<&MirrorFacts<'_>> = all.iter().filter(|it| has(it)).collect();
        found.first().map(|first| (*first, topics(&Vec::from_iter(found.iter().map(|it| it.name)))))
    };
    let mut found = Vec::new();
    let mut add = |kind, urgent, what: String, todo: &str| {
        found.push(Problem::new(kind, urgent, what, todo).with_command(STATUS));
    };
    if let Some((_, topics)) = having(&|it| it.written_at_source() > 0) {
        let what = format!("The source has got records after the switch, which are missing here: {topics}.");
        add(Kind::SourceWrittenAfterSwitch, true, what, Kind::SourceWrittenAfterSwitch.remedy());
    }
    if let Some((_, topics)) = having(&|it| it.paused_for(now) > WRITES_PAUSED_MAX) {
        let what = format!("A switch or a return is not complete, and no cluster accepts writes: {topics}.");
        add(Kind::MirrorWritesPaused, true, what, Kind::MirrorWritesPaused.remedy());
    }
    let groups: BTreeSet<&str> = all.iter().flat_map(|it| it.groups_on_both_sides(now)).map(String::as_str).collect();
    if !groups.is_empty() {
        let named = Vec::from_iter(groups.iter().copied().take(GROUPS_MAX)).join(", ");
        let more = if groups.len() > GROUPS_MAX { " and others" } else { "" };
        let what = format!("Groups have members here and at the source, and may process records twice: {named}{more}.");
        add(Kind::GroupOnBothSides, true, what, Kind::GroupOnBothSides.remedy());
    }
    if let Some((first, topics)) = having(&|it| it.mirror.state == State::Stopped) {
        let is_alone = all.iter().filter(|it| it.mirror.state == State::Stopped).count() == 1;
        let which = if is_alone { String::new() } else { format!(". The reason for {}", first.name) };
        let what = format!("Copying has stopped for {topics}{which}: {}", first.mirror.reason);
        add(Kind::MirrorStopped, false, what, Kind::MirrorStopped.remedy());
    }
    if let Some((first, topics)) = having(&|it| it.silent_for(now) > COPIER_SILENT_MAX) {
        let (seconds, source) = (first.silent_for(now).as_secs(), &first.mirror.source.addresses);
        let what = format!("No copier has reported for {seconds} s, so the lag is unknown: {topics}.");
        let todo =
            format!("Start `chronik mirror run`. If it runs, read its output, and check the source at {source}.");
        add(Kind::CopierSilent, false, what, &todo);
    }
    if let Some((first, topics)) = having(&|it| it.behind_for() > MIRROR_BEHIND_MAX) {
        let why = first.trouble(now).map_or(String::new(), |why| format!(" {}: {why}", first.name));
        let what =
            format!("The copy is {} minutes behind the source: {topics}.{why}", first.behind_for().as_secs() / 60);
        let todo = if why.contains(LACKS_OLD_RECORDS) {
            "Copy the topic again, or wait until the source has deleted these records."
        } else {
            Kind::MirrorBehind.remedy()
        };
        add(Kind::MirrorBehind, false, what, todo);
    }
    found
}
