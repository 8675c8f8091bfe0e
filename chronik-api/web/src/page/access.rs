//! The lists of ACLs, users and quotas. Only the console has them, and it reads them as the person, like the commands.
//!
//! Each such request is in the audit log. So the browser does not poll these lists.

use super::changes::{Use, Work};
use super::{Asker, Page, Person, found};
use crate::http::{Answer, Error};
use chronik_admin::names::Users;
use chronik_admin::{acl, quota, user, values};
use chronik_core::security::{Operation, Principal, Resource, USER};
use chronik_kafka::broker::Broker;
use hyper::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most entries of a list. The others are found by a name.
const LISTED_MAX: usize = 2_000;

impl Page {
    /// The rules that [`acl::plan::listed`] finds for a name.
    pub(super) async fn acls(&self, broker: &Arc<Broker>, person: &Person, name: &str) -> Answer {
        person.require(broker, Operation::Describe, Resource::Cluster)?;
        if !broker.security.authorizer.uses_acls() {
            return found(json!({ "entries": [], "total": 0, "is_off": true }));
        }
        values::check_length(name.as_bytes()).map_err(|why| Error(StatusCode::BAD_REQUEST, why))?;
        let (name, users) = (name.to_owned(), Users::of(&broker.metadata.image()));
        let list = move |work: &mut Work| {
            let mut rules = acl::plan::listed(work.client()?, &users, &name)?;
            // The sort is stable, so the rules for each resource stay together.
            rules.sort_by(|one, other| one.principal.cmp(&other.principal));
            Ok(cut(rules))
        };
        let mut listed = self.work(broker, Asker::Person(person), Use::Short, list).await?;
        listed["allows_without_rules"] = broker.config.authorization.allow_everyone_if_no_acl_found.into();
        found(listed)
    }

    /// The users whose names contain `text`, in any case. Super users are listed even without a password.
    pub(super) async fn users(&self, broker: &Arc<Broker>, person: &Person, text: &str) -> Answer {
        person.require(broker, Operation::Describe, Resource::Cluster)?;
        // They are a configuration of the brokers.
        let sees_super_users = person.allows(&broker.security, Operation::DescribeConfigs, Resource::Cluster);
        let text = text.to_lowercase();
        let list = move |work: &mut Work| {
            let mut users = user::plan::listed(work.client()?)?;
            let image = work.broker.metadata.image();
            let supers = image.access().super_users().iter().chain(&work.broker.config.authorization.super_users.0);
            let others = supers.filter(|it| &*it.kind == USER && !image.credentials().users().contains_key(&it.name));
            let others = BTreeSet::from_iter(others.filter(|_| sees_super_users).map(|it| &*it.name));
            users.extend(others.into_iter().map(|name| json!({ "user": name, "mechanisms": [] })));
            users.retain(|user| user["user"].as_str().is_some_and(|name| name.to_lowercase().contains(&text)));
            for user in users.iter_mut().filter(|_| sees_super_users) {
                let principal = Principal::user(user["user"].as_str().unwrap_or_default());
                user["is_super"] = is_super_user(&work.broker, &principal).into();
            }
            Ok(cut(users))
        };
        found(self.work(broker, Asker::Person(person), Use::Short, list).await?)
    }

    /// The quotas of the entities that contain `text`.
    pub(super) async fn quotas(&self, broker: &Arc<Broker>, person: &Person, text: &str) -> Answer {
        person.require(broker, Operation::DescribeConfigs, Resource::Cluster)?;
        let text = text.to_lowercase();
        let list = move |work: &mut Work| {
            let quotas =
                quota::listed(work.client()?)?.into_iter().filter(|(name, _)| name.to_lowercase().contains(&text));
            Ok(cut(quotas.map(|(_, quotas)| quotas).collect()))
        };
        found(self.work(broker, Asker::Person(person), Use::Short, list).await?)
    }
}

fn cut<T: serde::Serialize>(all: Vec<T>) -> Value {
    json!({ "entries": all[..all.len().min(LISTED_MAX)], "total": all.len() })
}

pub(super) fn is_super_user(broker: &Broker, principal: &Principal) -> bool {
    broker.config.authorization.super_users.0.contains(principal)
        || broker.metadata.image().access().super_users().contains(principal)
}
