//! Lists the quotas of users, client ids and addresses, and plans their changes.

use crate::names::Users;
use chronik_client::{Client, ClientError, Role, check};
use chronik_core::metadata::client_quotas::{ADDRESS, CLIENT_ID, QuotaKey, USER};
use chronik_core::security::Principal;
use chronik_proto_kafka::api::alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use chronik_proto_kafka::api::describe_client_quotas::DescribeClientQuotasRequest;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A part of an entity: its type and its name; `None` is the default.
pub type Part = (&'static str, Option<String>);

pub fn part(text: &str) -> Result<Part, String> {
    let (kind, name) = match text.split_once('=') {
        Some((kind, name)) => (kind, Some(name)),
        None => (text, None),
    };
    let Some(kind) = [USER, CLIENT_ID, ADDRESS].into_iter().find(|known| *known == kind) else {
        return Err("write user=NAME, client-id=NAME or ip=ADDRESS".into());
    };
    match name {
        Some(name) if Users::default().name(name).is_empty() => {
            Err(format!("name the {kind}, or write only `{kind}` for all that have no quota of their own"))
        }
        name => Ok((kind, name.map(str::to_owned))),
    }
}

/// A change of the quotas of one entity, for the command and the console.
#[derive(Debug)]
pub struct Plan {
    pub who: Vec<Part>,
    /// `None` removes a quota.
    pub values: Vec<(QuotaKey, Option<f64>)>,
}

impl Plan {
    /// Removes all quotas.
    pub fn removal(who: Vec<Part>) -> Self {
        let of_address = who.iter().any(|(kind, _)| *kind == ADDRESS);
        let all = QuotaKey::ALL.into_iter().filter(|key| key.is_of_addresses() == of_address);
        Self { who, values: all.map(|key| (key, None)).collect() }
    }

    /// Replaces typed names by those that they mean. An entity that has quotas keeps its names, so that it can be changed.
    pub fn resolve(mut self, client: &mut Client, users: &Users) -> Result<Self, ClientError> {
        let meant = |(kind, name): &Part| {
            let name = name.as_deref().map(|name| if *kind == USER { users.name(name) } else { name.trim() });
            (*kind, name.map(str::to_owned))
        };
        let who = Vec::from_iter(self.who.iter().map(meant));
        if who != self.who && !self.exists(client)? {
            self.who = who;
        }
        Ok(self)
    }

    /// Whether the entity has a quota.
    pub fn exists(&self, client: &mut Client) -> Result<bool, ClientError> {
        let entity = Value::from_iter(self.parts());
        Ok(listed(client)?.iter().any(|(_, quotas)| quotas["entity"] == entity))
    }

    /// A warning if the quota's name probably matches no client.
    pub fn doubt(&self, users: &Users) -> Option<String> {
        if let Some((kind, _)) = self.parts().find(|(_, name)| *name == Some("*")) {
            return Some(format!(
                "In a quota, * is an ordinary name. For a default, leave out the name of the {kind}."
            ));
        }
        let (_, name) = self.parts().find(|(kind, _)| *kind == USER)?;
        users.doubt(&Principal::user(name?))
    }

    pub fn parts(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.who.iter().map(|(kind, name)| (*kind, name.as_deref()))
    }

    /// The entity as the commands take it.
    pub fn name(&self) -> String {
        name(self.parts())
    }

    pub fn apply(&self, client: &mut Client, validate_only: bool) -> Result<(), ClientError> {
        let entity =
            self.parts().map(|(kind, name)| EntityData { entity_type: kind.into(), entity_name: name.map(Into::into) });
        let op = |(key, value): &(QuotaKey, Option<f64>)| OpData {
            key: key.name().into(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        };
        let entry = EntryData { entity: entity.collect(), ops: self.values.iter().map(op).collect() };
        let request = AlterClientQuotasRequest { entries: vec![entry], validate_only };
        for entry in client.call(Role::Controller, &request, Ok)?.entries {
            check(entry.error_code, entry.error_message.as_ref(), || {
                format!("changing the quotas of {}", self.name())
            })?;
        }
        Ok(())
    }
}

pub fn to_json<'a>(
    parts: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    values: impl Iterator<Item = (&'a str, Option<f64>)>,
) -> Value {
    values.map(|(key, value)| (key, json!(value))).chain([("entity", parts.collect())]).collect()
}

/// An entity as the commands take it.
pub fn name<'a>(parts: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> String {
    let part = |(kind, name): (&str, Option<&str>)| name.map_or(kind.to_owned(), |name| format!("{kind}={name}"));
    parts.map(part).collect::<Vec<_>>().join(" ")
}

/// Each entity as the commands take it, with its quotas as `chronik quota list --json` shows them.
pub fn listed(client: &mut Client) -> Result<Vec<(String, Value)>, ClientError> {
    let answer = client.ask(chronik_client::To::Any, &DescribeClientQuotasRequest::default())?;
    check(answer.error_code, answer.error_message.as_ref(), || "listing quotas".into())?;
    let mut listed = Vec::new();
    for entry in answer.entries.iter().flatten() {
        let parts = entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
        let values: BTreeMap<&str, f64> = entry.values.iter().map(|value| (&*value.key, value.value)).collect();
        listed.push((name(parts.clone()), to_json(parts, values.iter().map(|(key, value)| (*key, Some(*value))))));
    }
    Ok(listed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entities_are_written_as_in_the_list() {
        for text in ["user=alice", "client-id", "ip=10.0.0.1", "user=a=b"] {
            let (kind, of) = part(text).expect("valid");
            assert_eq!(name([(kind, of.as_deref())].into_iter()), text);
        }
        for wrong in ["alice", "user=", "group=g", ""] {
            assert!(part(wrong).is_err(), "{wrong}");
        }
    }
}
