//! Resets the offsets of a group to those that a preview has shown.

use super::{Change, Done, Error, Work};
use chronik_admin::group::reset::{self, Position, Reset, Selection};
use chronik_admin::offsets::OffsetSpec;
use chronik_admin::plans::Remark;
use chronik_admin::text::counted;
use chronik_admin::values;
use chronik_client::offsets::Offsets;
use chronik_client::{Client, check};
use chronik_core::security::Resource;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The offsets of a preview, by topic.
type Planned = BTreeMap<String, PlannedTopic>;

#[derive(Default, Deserialize, Serialize)]
struct PlannedTopic {
    /// A topic that was created again has other records at the same offsets.
    id: String,
    /// The partition, the offset that the group had, and the new one.
    partitions: Vec<(i32, Option<i64>, i64)>,
}

/// A preview needs `to`, and the change needs the `plan` of that preview.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ResetGroup {
    group: String,
    /// Without any, all topics of which the group has offsets.
    #[serde(default)]
    topics: Vec<String>,
    to: Option<Target>,
    /// A time, an offset, or a number of offsets. It is text, since browsers round large numbers.
    #[serde(default)]
    value: String,
    /// [`Planned`] as JSON in a text, for the same reason.
    plan: Option<String>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Target {
    Start,
    End,
    Time,
    Offset,
    Back,
    Forward,
}

impl ResetGroup {
    fn position(&self) -> Result<Position, Error> {
        let value = self.value.trim();
        let number = |least: i64| {
            let parsed = value.parse().ok().filter(|number| *number >= least);
            parsed.ok_or_else(|| Error::Invalid(format!("{value} is no whole number from {least} on")))
        };
        Ok(match self.to.ok_or_else(|| Error::Invalid("Say where the group continues.".into()))? {
            Target::Start => Position::At(OffsetSpec::Earliest),
            Target::End => Position::At(OffsetSpec::Latest),
            Target::Time => {
                Position::At(OffsetSpec::Time(values::time(value, chronik_wire::now().0).map_err(Error::Invalid)?))
            }
            Target::Offset => Position::At(OffsetSpec::At(number(0)?)),
            Target::Back => Position::Shifted(-number(1)?),
            Target::Forward => Position::Shifted(number(1)?),
        })
    }

    fn planned(&self) -> Option<Planned> {
        let planned: Planned = serde_json::from_str(self.plan.as_ref()?).ok()?;
        let is_valid =
            !planned.is_empty() && planned.values().flat_map(|topic| &topic.partitions).all(|(_, _, to)| *to >= 0);
        is_valid.then_some(planned)
    }

    /// Which offsets the group has. It must exist, and have no members.
    fn offsets(&self, client: &mut Client) -> Result<Offsets, Error> {
        let missing = || Error::Failed(format!("There is no group {}. It may have been deleted.", self.group));
        reset::offsets_of_empty_group(client, &self.group, false)?.ok_or_else(missing)
    }
}

/// All topics must exist and be readable. Otherwise a broker would set only some of the offsets. Returns their ids by name.
fn check_topics(client: &mut Client, planned: &Planned) -> Result<BTreeMap<String, String>, Error> {
    let names: Vec<&str> = planned.keys().map(String::as_str).collect();
    let mut ids = BTreeMap::new();
    for topic in client.metadata(Some(&names), false)?.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        check(topic.error_code, None, || format!("topic {name}"))?;
        ids.insert(name.to_owned(), topic.topic_id.to_string());
    }
    match reset::unreadable(client, names.into_iter())?.first() {
        Some(topic) => Err(Error::Denied(format!(
            "You lack the right Read on topic {topic}, so its offsets cannot be set. Choose only the other topics."
        ))),
        None => Ok(ids),
    }
}

impl Change for ResetGroup {
    fn resource(&self) -> (&'static str, String) {
        Resource::Group(&self.group).type_and_name()
    }

    fn target(&self) -> String {
        let mut offsets = Vec::new();
        for (topic, PlannedTopic { partitions, .. }) in self.planned().unwrap_or_default() {
            offsets.extend(partitions.iter().map(|(partition, _, to)| format!("{topic}-{partition} to {to}")));
        }
        format!("{}: {}", self.group, offsets.join(", "))
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let position = self.position()?;
        let client = work.client()?;
        let offsets = self.offsets(client)?;
        let selection = Selection { group: &self.group, topics: &self.topics, partitions: &[] };
        let resets = reset::plan(client, selection, offsets, position)?;
        let mut planned = Planned::new();
        let mut rows = Vec::new();
        for at in &resets {
            planned.entry(at.topic.clone()).or_default().partitions.push((at.partition, at.before, at.to));
            let lag = at.end.saturating_sub(at.to);
            let Reset { topic, partition, before, start, to, .. } = at;
            rows.push(
                json!({ "topic": topic, "partition": partition, "before": before, "start": start, "to": to, "lag": lag }),
            );
        }
        for (topic, id) in check_topics(client, &planned)? {
            planned.entry(topic).and_modify(|topic| topic.id = id);
        }
        let warnings: Vec<String> = reset::missing_offsets(&resets).into_iter().map(Remark::into_text).collect();
        Ok(json!({ "partitions": rows, "plan": json!(planned).to_string(), "warnings": warnings }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        let group = &self.group;
        let planned = self.planned().ok_or_else(|| Error::Invalid("A reset needs the plan of its preview.".into()))?;
        let client = work.client()?;
        let offsets = self.offsets(client)?;
        let ids = check_topics(client, &planned)?;
        let present = offsets.read(client, group)?;
        let mut new = Vec::new();
        for (topic, PlannedTopic { id, partitions }) in &planned {
            if ids.get(topic) != Some(id) {
                return Err(Error::Failed(format!(
                    "Nothing was changed: topic {topic} was deleted and created again since the preview. Check the new \
                     preview, and try again."
                )));
            }
            for &(partition, before, to) in partitions {
                if present.get(&(topic.clone(), partition)).map(|progress| progress.offset) != before {
                    return Err(Error::Failed(format!(
                        "Nothing was changed: the offset of group {group} in partition {partition} of {topic} has changed since \
                         the preview. Check the new preview, and try again."
                    )));
                }
                new.push((topic.as_str(), partition, to));
            }
        }
        let partitions = counted(new.len(), "partition");
        offsets.set(client, group, new.into_iter())?;
        Ok(Done::new(format!("The group continues at the new offsets in {partitions}.")))
    }
}
