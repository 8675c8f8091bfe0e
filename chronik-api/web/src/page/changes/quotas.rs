//! Sets and removes quotas, as `chronik quota` does.

use super::{Change, Done, Error, Work};
use chronik_admin::configs::BROKERS_LAG_MAX;
use chronik_admin::names::Users;
use chronik_admin::quota::{Part, Plan, part};
use chronik_admin::values::{check_length, size};
use chronik_client::Retries;
use chronik_core::metadata::client_quotas::QuotaKey;
use chronik_core::metadata::controller::{QuotaAlteration, alter_client_quotas};
use chronik_core::security::{Operation, Resource};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SetQuotas {
    /// As the command takes it, like `user=alice`.
    who: Vec<String>,
    /// By Kafka's names. Sizes may have units, and null removes a quota. The others stay as they are.
    quotas: BTreeMap<String, Option<String>>,
    /// Refuses an entity that has quotas.
    #[serde(default)]
    is_new: bool,
}

impl SetQuotas {
    fn plan(&self) -> Result<Plan, Error> {
        if self.quotas.is_empty() {
            return Err(Error::Invalid("Enter at least one limit.".into()));
        }
        let mut values = Vec::new();
        for (name, text) in &self.quotas {
            let key =
                QuotaKey::by_name(name).ok_or_else(|| Error::Invalid(format!("There is no quota {name:.40}.")))?;
            let value = text.as_deref().map(|text| value(key, text)).transpose();
            values.push((key, value.map_err(|why| Error::Invalid(format!("The quota {name} is invalid: {why}.")))?));
        }
        Ok(Plan { who: entity(&self.who)?, values })
    }
}

fn value(key: QuotaKey, text: &str) -> Result<f64, String> {
    match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => size(text).map(|bytes| bytes as f64),
        _ => text.parse().map_err(|_| "write a number".into()),
    }
}

fn entity(who: &[String]) -> Result<Vec<Part>, Error> {
    let parts = who.iter().map(|text| check_length(text.as_bytes()).and_then(|()| part(text)));
    parts
        .collect::<Result<_, _>>()
        .map_err(|why| Error::Invalid(format!("The quota's user, client id or address is invalid: {why}.")))
}

fn resolve(work: &mut Work, plan: Plan) -> Result<Plan, Error> {
    let users = Users::of(&work.broker.metadata.image());
    Ok(plan.resolve(work.client()?, &users)?)
}

/// Waits for a short time until this node has the change, since the browser reads the list only once afterwards.
fn apply_and_wait(work: &mut Work, plan: &Plan) -> Result<(), Error> {
    plan.apply(work.client()?, false)?;
    let asked = [QuotaAlteration {
        entity: plan.who.iter().map(|(kind, name)| (kind.to_string(), name.clone())).collect(),
        ops: plan.values.iter().map(|(key, value)| (key.name().to_owned(), *value)).collect(),
    }];
    let is_missing = || !alter_client_quotas(&work.broker.metadata.image(), &asked).records.is_empty();
    let mut retries = Retries::within(BROKERS_LAG_MAX);
    while is_missing() && retries.pause() {}
    Ok(())
}

impl Change for SetQuotas {
    fn resource(&self) -> (&'static str, String) {
        Resource::Cluster.type_and_name()
    }

    fn target(&self) -> String {
        let quota = |(name, text): (&String, &Option<String>)| match text {
            Some(text) => format!("{name}={text}"),
            None => format!("{name} removed"),
        };
        format!("{}: {}", self.who.join(" "), self.quotas.iter().map(quota).collect::<Vec<_>>().join(", "))
    }

    fn needs_person(&self) -> bool {
        true
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let person = work.require_on_cluster(Operation::AlterConfigs)?;
        let sees_users = person.allows(&work.broker.security, Operation::Describe, Resource::Cluster);
        let plan = resolve(work, Plan { who: entity(&self.who)?, values: Vec::new() })?;
        let doubt = plan.doubt(&Users::of(&work.broker.metadata.image())).filter(|_| sees_users);
        Ok(json!({ "warnings": doubt.as_slice() }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        work.require_on_cluster(Operation::AlterConfigs)?;
        let plan = resolve(work, self.plan()?)?;
        if self.is_new && plan.exists(work.client()?)? {
            return Err(Error::Failed(format!("{} has quotas already. Edit them in the list.", plan.name())));
        }
        apply_and_wait(work, &plan)?;
        Ok(Done::new(format!("The quotas of {} were set.", plan.name())))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveQuotas {
    who: Vec<String>,
}

impl Change for RemoveQuotas {
    fn resource(&self) -> (&'static str, String) {
        Resource::Cluster.type_and_name()
    }

    fn target(&self) -> String {
        self.who.join(" ")
    }

    fn needs_person(&self) -> bool {
        true
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        work.require_on_cluster(Operation::AlterConfigs)?;
        let plan = resolve(work, Plan::removal(entity(&self.who)?))?;
        apply_and_wait(work, &plan)?;
        Ok(Done::new(format!("The quotas of {} were removed.", plan.name())))
    }
}
