//! Changes the configuration of a topic, and finds out whether that deletes records.

use super::topics::not_yet_visible;
use super::{Change, Done, Error, Work};
use chronik_admin::configs::{OF_TOPIC, Owner, Plan};
use chronik_admin::values;
use chronik_client::{Role, To};
use chronik_core::copies::inventory::UNCLEAN_ELECTIONS;
use chronik_core::metadata::Image;
use chronik_core::metadata::describe_config::topic_entries;
use chronik_core::metadata::topic_config::TOPIC_CONFIGS;
use chronik_core::security::Resource;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const UNDO_MS: &str = "chronik.undo.ms";

/// Parses texts like `retention.ms=7d`, as the commands do.
pub(super) fn parse(texts: &[String]) -> Result<Vec<(String, String)>, Error> {
    let invalid =
        |text: &str, why| Error::Invalid(format!("setting {}: {why}", text.split('=').next().unwrap_or_default()));
    texts.iter().map(|text| values::config(text).map_err(|why| invalid(text, why))).collect()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConfigureTopic {
    topic: String,
    /// Each is `NAME=VALUE`, with a unit or without.
    #[serde(default)]
    set: Vec<String>,
    /// The names that return to their defaults.
    #[serde(default)]
    reset: Vec<String>,
}

impl ConfigureTopic {
    fn plan<'a>(&'a self, values: &'a [(String, String)]) -> Result<Plan<'a>, Error> {
        if values.is_empty() && self.reset.is_empty() {
            return Err(Error::Invalid("Name a configuration to set, or one to return to its default.".into()));
        }
        Ok(Plan::new(Owner::Topic(&self.topic), values, &self.reset)?)
    }

    /// The configuration before and after the plan. The controller is asked, since this node may lack the latest change.
    fn effect(&self, work: &mut Work, plan: &Plan<'_>) -> Result<(Effective, Effective), Error> {
        let owner = Owner::Topic(&self.topic);
        let described = work.client()?.retry_with(Role::Controller, |client, to| owner.describe(client, to, &[]))?;
        let own = described.iter().filter(|config| config.config_source == OF_TOPIC);
        let mut own: BTreeMap<String, String> =
            own.filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string()))).collect();
        let image = work.broker.metadata.image();
        let replicas = image.topic(&self.topic).map_or(1, |topic| topic.complete_replicas());
        let before = Effective::of(&image, &own, replicas);
        for (name, value) in &plan.changes {
            match value {
                Some(value) => own.insert((*name).to_owned(), (*value).to_owned()),
                None => own.remove(*name),
            };
        }
        Ok((before, Effective::of(&image, &own, replicas)))
    }
}

impl Change for ConfigureTopic {
    fn resource(&self) -> (&'static str, String) {
        Resource::Topic(&self.topic).type_and_name()
    }

    /// The event of the Kafka request has the values.
    fn target(&self) -> String {
        let set = self.set.iter().filter_map(|text| text.split('=').next());
        let names: Vec<&str> = set.chain(self.reset.iter().map(String::as_str)).collect();
        format!("{}: {}", self.topic, names.join(", "))
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let values = parse(&self.set)?;
        let plan = self.plan(&values)?;
        plan.apply(work.client()?, true)?;
        let (before, after) = self.effect(work, &plan)?;
        let mut warnings = losses(&before, &after);
        let destroys = !warnings.is_empty();
        let inventory = plan.inventory(work.client()?);
        if !inventory.is_empty() {
            warnings.push(inventory.join("\n"));
        }
        let change = |name: &&str| {
            let documentation = TOPIC_CONFIGS.iter().find(|it| it.name == *name).map(|it| it.documentation);
            json!({ "name": name, "before": before.0.get(*name), "after": after.0.get(*name), "documentation": documentation })
        };
        let changes: Vec<Value> = plan.names.iter().map(change).collect();
        Ok(json!({ "changes": changes, "destroys": destroys, "warnings": warnings }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        let values = parse(&self.set)?;
        let plan = self.plan(&values)?;
        let (before, after) = self.effect(work, &plan)?;
        if !losses(&before, &after).is_empty() {
            work.check_typed(&self.topic)?;
        }
        let client = work.client()?;
        plan.apply(client, false)?;
        let done = Done::new(format!("Changed {} of topic {}.", plan.names.join(", "), self.topic));
        Ok(done.with_warnings(not_yet_visible(plan.wait(client, To::Any))))
    }
}

/// The values that apply to a topic, with the defaults.
struct Effective(BTreeMap<String, String>);

impl Effective {
    fn of(image: &Image, own: &BTreeMap<String, String>, replicas: usize) -> Self {
        let entries = topic_entries(image, own, replicas).into_iter();
        Self(entries.filter_map(|entry| Some((entry.name.into_owned(), entry.value?))).collect())
    }

    fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |value| value.trim())
    }

    fn is_true(&self, name: &str) -> bool {
        self.text(name).eq_ignore_ascii_case("true")
    }

    fn has_policy(&self, policy: &str) -> bool {
        self.text("cleanup.policy").split(',').any(|item| item.trim().eq_ignore_ascii_case(policy))
    }

    fn with_unit(&self, name: &str) -> String {
        values::with_unit(name, self.text(name)).unwrap_or_else(|| self.text(name).to_owned())
    }

    /// `u64::MAX` for a negative value, which means that there is no limit.
    fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(u64::MAX)
    }

    /// A limit that only this cleanup policy enforces.
    fn limit(&self, policy: &str, name: &str) -> u64 {
        if self.has_policy(policy) { self.number(name) } else { u64::MAX }
    }
}

/// The ways in which a change of the configuration deletes records, each as a warning.
fn losses(before: &Effective, after: &Effective) -> Vec<String> {
    let lowered =
        |policy, name| (after.limit(policy, name) < before.limit(policy, name)).then(|| after.with_unit(name));
    let mut losses = Vec::new();
    if let Some(age) = lowered("delete", "retention.ms") {
        losses.push(format!("This deletes the records that are older than {age}."));
    }
    if let Some(size) = lowered("delete", "retention.bytes") {
        losses.push(format!("This deletes the oldest records of each partition that is larger than {size}."));
    }
    if after.has_policy("compact") && !before.has_policy("compact") {
        losses.push("Compaction deletes all records but the latest of each key, and those without a key. That cannot be undone.".into());
    } else {
        if let Some(age) = lowered("compact", "min.compaction.lag.ms") {
            losses
                .push(format!("Compaction then deletes the earlier records of a key when they are older than {age}."));
        }
        if let Some(age) = lowered("compact", "delete.retention.ms") {
            losses.push(format!(
                "This deletes the tombstones of deleted keys after {age}. Slower consumers miss these deletions."
            ));
        }
    }
    if after.number(UNDO_MS) < before.number(UNDO_MS) {
        losses.push(format!(
            "What a lower retention has removed is then erased after {}, also what could be restored now.",
            after.with_unit(UNDO_MS)
        ));
    }
    if before.is_true("remote.storage.enable") && !after.is_true("remote.storage.enable") {
        losses.push("This deletes the records that are only in the object store.".into());
    }
    if after.is_true(UNCLEAN_ELECTIONS) && !before.is_true(UNCLEAN_ELECTIONS) {
        losses.push(
            "A replica that is not in sync may then become the leader. The records that it lacks are lost.".into(),
        );
    }
    losses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_that_delete_records_have_losses() {
        let effective = |own: &str| {
            let pairs = own.split_whitespace().map(|text| values::config(text).expect("a configuration"));
            Effective::of(&Image::empty(Default::default()), &pairs.collect(), 1)
        };
        for (before, after, warning) in [
            ("", "retention.ms=1d", Some("older than 1d")),
            ("retention.ms=-1", "", Some("older than 7d")),
            ("retention.ms=1d", "", None),
            ("", "retention.ms=-1 max.message.bytes=5", None),
            ("", "retention.bytes=1GiB", Some("larger than 1GiB")),
            ("retention.bytes=1GiB", "retention.bytes=-1", None),
            ("", "cleanup.policy=compact", Some("Compaction")),
            ("cleanup.policy=compact", "cleanup.policy=compact retention.ms=1", None),
            ("cleanup.policy=compact", "cleanup.policy=compact,delete", Some("older than 7d")),
            ("cleanup.policy=compact retention.ms=-1", "retention.ms=-1", None),
            ("cleanup.policy=compact", "cleanup.policy=compact delete.retention.ms=1h", Some("tombstones")),
            ("cleanup.policy=compact min.compaction.lag.ms=1d", "cleanup.policy=compact", Some("earlier records")),
            ("", "chronik.undo.ms=1h", Some("erased after 1h")),
            ("chronik.undo.ms=0", "", None),
            ("remote.storage.enable=true", "", Some("object store")),
            ("", "unclean.leader.election.enable=TRUE", Some("not in sync")),
        ] {
            let found = losses(&effective(before), &effective(after));
            assert_eq!(found.len(), usize::from(warning.is_some()), "{before} to {after}: {found:?}");
            assert!(found.concat().contains(warning.unwrap_or_default()), "{before} to {after}: {found:?}");
        }
    }
}
