//! Reads the ends of the mirrored topics in both clusters, reports them to the controller, and tells the operator what changes.

use super::super::choice::Choice;
use super::super::comparison::words;
use super::super::copier::{Progress, Route, Router, Trouble, why_stopped};
use super::super::ends;
use super::super::source::Sides;
use crate::output::{self, about};
use chronik_admin::failure::{self, Failure};
use chronik_admin::text::{counted, size};
use chronik_client::{EARLIEST, Isolation};
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::metadata::mirror::{Ends, Mirrored, Seen, time_between};
use chronik_core::mirror::comparison::{Difference, Extent, Side, compare};
use chronik_core::partition::mirrored::State;
use chronik_wire::now;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

/// A failure is reported when it has lasted this long. An election takes less.
const TROUBLE_AFTER: Duration = Duration::from_secs(3);
/// The new failures that are printed at a time. `mirror status` has one for each topic.
const TROUBLES_MAX: usize = 10;
/// A partition is behind if the source has had records for this long that it lacks.
const BEHIND_AFTER: Duration = Duration::from_secs(5);
/// The time between two lines of progress while a partition is behind, and while none is.
const PRINT_EVERY: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(60)];

/// The topics of the command that may still follow their source, each with its routes.
pub type Routed = Vec<(Mirrored, Result<Vec<Route>, Trouble>)>;

/// The progress of the topics that take copies.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    topics: usize,
    stopped: usize,
    /// In offsets. `None` if the ends of a topic could not be read.
    lag: Option<u64>,
    bytes: u64,
    is_behind: bool,
    troubles: BTreeSet<String>,
    /// A line for each topic that starts later than its source, or has an old message format there.
    pub incomplete: BTreeMap<TopicId, String>,
}

impl Summary {
    pub fn to_json(&self) -> Value {
        json!({ "topics": self.topics, "stopped": self.stopped, "lag": self.lag, "bytes": self.bytes })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lag = self.lag.map_or("unknown".into(), |lag| counted(lag as usize, "offset"));
        write!(f, "following {}", counted(self.topics, "topic"))?;
        if self.stopped > 0 {
            write!(f, " ({} stopped)", self.stopped)?;
        }
        write!(f, ", lag {lag}, read {}", size(self.bytes))
    }
}

pub struct Watcher {
    choice: Choice,
    prints_json: bool,
    router: Router,
    states: BTreeMap<TopicId, State>,
    /// Since when the ends of a topic cannot be read; `None` stands for all topics.
    failing_since: BTreeMap<Option<TopicId>, Instant>,
    told_troubles: BTreeSet<String>,
    told_incomplete: BTreeSet<TopicId>,
    /// The last line of progress.
    printed: (Instant, Summary),
}

impl Watcher {
    pub fn new(choice: Choice, prints_json: bool) -> Self {
        Self {
            choice,
            prints_json,
            router: Router::default(),
            states: BTreeMap::new(),
            failing_since: BTreeMap::new(),
            told_troubles: BTreeSet::new(),
            told_incomplete: BTreeSet::new(),
            printed: (Instant::now(), Summary { is_behind: true, ..Summary::default() }),
        }
    }

    /// The chosen topics of this source that may still follow it.
    pub fn topics(&self, sides: &mut Sides) -> Result<Vec<Mirrored>, Failure> {
        let mut topics = sides.target.describe_mirrors()?;
        topics.retain(|Mirrored { name, mirror, .. }| {
            self.choice.has(name) && mirror.source.cluster_id == sides.link.source_id && !mirror.state.is_final()
        });
        Ok(topics)
    }

    pub fn look(&mut self, sides: &mut Sides) -> Result<Routed, Failure> {
        let topics = self.topics(sides)?;
        let routes = self.router.look(sides, &topics)?;
        Ok(topics.into_iter().zip(routes).collect())
    }

    /// Like [`Watcher::store`], and prints what is new.
    pub fn report(
        &mut self,
        sides: &mut Sides,
        routed: Result<Routed, Failure>,
        progress: &BTreeMap<LogId, Progress>,
        groups: &BTreeMap<String, Vec<String>>,
        bytes: u64,
    ) {
        let stored = routed.and_then(|routed| {
            self.print_states(&routed);
            self.store(sides, &routed, progress, groups, bytes)
        });
        match stored {
            Ok(summary) => {
                self.print_troubles(&summary.troubles);
                let told = std::mem::replace(&mut self.told_incomplete, summary.incomplete.keys().copied().collect());
                summary
                    .incomplete
                    .iter()
                    .filter(|(id, _)| !told.contains(id))
                    .for_each(|(_, line)| failure::note(line));
                self.print_progress(summary);
            }
            Err(why) if self.failing_since.entry(None).or_insert_with(Instant::now).elapsed() >= TROUBLE_AFTER => {
                self.print_troubles(&BTreeSet::from([why.text().to_owned()]));
            }
            Err(_) => {}
        }
    }

    /// Reports the topics whose ends can be read. For the others, the age of the last report tells how old its ends are.
    pub fn store(
        &mut self,
        sides: &mut Sides,
        routed: &Routed,
        progress: &BTreeMap<LogId, Progress>,
        groups: &BTreeMap<String, Vec<String>>,
        bytes: u64,
    ) -> Result<Summary, Failure> {
        let (mut summary, mut reports) = (Summary { lag: Some(0), bytes, ..Summary::default() }, Vec::new());
        let mut failing_since = BTreeMap::new();
        for ((topic, routes), ends) in routed.iter().zip(read_ends(sides, routed, progress)) {
            let Mirrored { id, name, mirror, .. } = topic;
            let is_copied = mirror.state.accepts_copies();
            summary.topics += usize::from(is_copied);
            summary.stopped += usize::from(mirror.state == State::Stopped);
            let troubles = routes.iter().flatten().filter_map(|it| progress.get(&it.target.id)?.trouble.as_ref());
            let trouble = troubles.filter(|(_, since)| since.elapsed() >= TROUBLE_AFTER).map(|(it, _)| &it.text).next();
            summary.troubles.extend(trouble.cloned());
            let (ends, incomplete) = match ends {
                Ok(ends) => ends,
                Err(why) => {
                    let since = self.failing_since.get(&Some(*id)).copied().unwrap_or_else(Instant::now);
                    failing_since.insert(Some(*id), since);
                    if is_copied && why.lacks_epochs {
                        summary.incomplete.insert(*id, why.text);
                    } else if trouble.is_none() && since.elapsed() >= TROUBLE_AFTER && mirror.state != State::Stopped {
                        summary.troubles.insert(why.text);
                    }
                    summary.lag = summary.lag.filter(|_| !is_copied);
                    continue;
                }
            };
            summary.incomplete.extend(incomplete.clone().map(|line| (*id, line)));
            let (at, trouble) = (now(), Vec::from_iter(incomplete.into_iter().chain(trouble.cloned())).join(". "));
            let groups_on_both_sides = groups.get(name).cloned().unwrap_or_default();
            let seen = Seen { at, version: mirror.version, ends, groups_on_both_sides, trouble };
            if is_copied {
                let is_late = |ends: &Ends| ends.caught_up.is_none_or(|then| time_between(then, at) >= BEHIND_AFTER);
                summary.is_behind |= seen.ends.iter().any(|ends| ends.copied < ends.source && is_late(ends));
                summary.lag = summary.lag.map(|lag| lag.saturating_add(seen.lag()));
            }
            reports.push((*id, seen));
        }
        summary.is_behind |= summary.lag.is_none();
        if !reports.is_empty() {
            sides.target.report_mirrors(reports)?;
        }
        self.failing_since = failing_since;
        Ok(summary)
    }

    fn print_states(&mut self, routed: &Routed) {
        let before = std::mem::take(&mut self.states);
        for (topic @ Mirrored { id, name, mirror, .. }, _) in routed {
            self.states.insert(*id, mirror.state);
            match mirror.state {
                state if before.get(id).copied().unwrap_or_default() == state => {}
                State::Stopped => failure::note(&why_stopped(topic)),
                state => failure::note(&format!("topic {name} is in the state {state}")),
            }
        }
    }

    fn print_troubles(&mut self, troubles: &BTreeSet<String>) {
        for trouble in troubles.difference(&self.told_troubles).take(TROUBLES_MAX) {
            failure::note(&format!("trying again: {trouble}"));
        }
        if troubles.is_empty() && !self.told_troubles.is_empty() {
            failure::note("all requests succeed again");
        }
        self.told_troubles.clone_from(troubles);
    }

    fn print_progress(&mut self, summary: Summary) {
        let (at, before) = &self.printed;
        let has_caught_up = before.is_behind && !summary.is_behind;
        if !has_caught_up && at.elapsed() < PRINT_EVERY[usize::from(!summary.is_behind)] {
            return;
        }
        let seconds = at.elapsed().as_secs_f64();
        let rate = ((summary.bytes - before.bytes) as f64 / seconds) as u64;
        if self.prints_json {
            let mut object = summary.to_json();
            object["bytes_per_second"] = rate.into();
            // Copying continues if the output is closed.
            let _ = output::line(&object.to_string());
        } else {
            let left = match (before.lag, summary.lag) {
                (Some(was), Some(is)) if summary.is_behind && is < was => {
                    format!(", {} left", about(seconds * is as f64 / (was - is) as f64))
                }
                _ => String::new(),
            };
            failure::note(&format!("{summary} ({}/s){left}", size(rate)));
        }
        self.printed = (Instant::now(), summary);
    }
}

/// The ends of a topic, and a line if it starts later than its source.
type Read = (Vec<Ends>, Option<String>);

/// Reads each topic. Each request is for all partitions of a leader.
fn read_ends(sides: &mut Sides, routed: &Routed, progress: &BTreeMap<LogId, Progress>) -> Vec<Result<Read, Trouble>> {
    let all = routed.iter().flat_map(|(_, routes)| routes.iter().flatten());
    let (there, here): (Vec<_>, Vec<_>) = all.map(|route| (route.source.clone(), route.target.clone())).unzip();
    let source_ends = ends::epoch_ends(&mut sides.source, &there, |led| led.epoch);
    let both = source_ends.into_iter().zip(sides.target.mirrored_ends(&here, |_| 0));
    let mut both = both.zip(sides.source.offsets_of(&there, EARLIEST, Isolation::default()));
    let of_topic = |(topic, routes): &(Mirrored, Result<Vec<Route>, Trouble>)| {
        // All results of the topic are taken, also after an error.
        let results = Vec::from_iter(routes.as_ref().map_err(Trouble::clone)?.iter().zip(both.by_ref()));
        let (mut ends, mut own, mut theirs) = (Vec::new(), Side::default(), Side::default());
        for (route, ((end, here), start)) in results {
            let (_, end) = end.map_err(|why| Trouble::there(&why))?;
            if end < 0 {
                let mut trouble = Trouble::there(&ends::no_epochs(&route.source));
                trouble.lacks_epochs = true;
                return Err(trouble);
            }
            let start = start.map_err(|why| Trouble::there(&why))?;
            let here = here.map_err(|why| Trouble::here(&why))?;
            let id = route.target.id;
            let caught_up = progress.get(&id).and_then(|progress| progress.caught_up);
            ends.push(Ends { source: Offset(end), copied: Offset(here.high_watermark), caught_up });
            own.logs
                .insert(id.partition, Extent { start: here.log_start, end: here.high_watermark, ..Extent::default() });
            theirs.logs.insert(id.partition, Extent { start, end, ..Extent::default() });
        }
        let later = compare(topic, &own, &theirs).into_iter().find(|it| matches!(it, Difference::StartsLater(_)));
        Ok((ends, later.filter(|_| topic.mirror.state.is_before_switch()).map(|it| words::of(topic, &it))))
    };
    routed.iter().map(of_topic).collect()
}
