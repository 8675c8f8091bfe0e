//! Creates, demotes and deletes users, sets their passwords and ends their sessions, as `chronik user` does.
//!
//! A password is only passed to the function that hashes it. No type here implements `Debug`.

use super::{Change, Done, Error, Work};
use crate::page::access::is_super_user;
use chronik_admin::text::counted;
use chronik_admin::user::log_out;
use chronik_admin::user::plan::{NewPassword, check_name};
use chronik_admin::user::revocation::{Deletion, demote, still_configured};
use chronik_admin::user::super_users::make_super_user;
use chronik_admin::values::check_length;
use chronik_core::metadata::controller::users::revoke_users;
use chronik_core::security::{ITERATIONS_MAX, Operation, Principal, Resource, ScramMechanism};
use chronik_kafka::operations::revocation;
use serde::Deserialize;
use serde_json::{Value, json};

/// A name that a request can hold.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Name(String);

impl TryFrom<String> for Name {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        if name.is_empty() {
            return Err("the name of the user is empty".into());
        }
        check_length(name.as_bytes()).map(|()| Self(name))
    }
}

impl Name {
    fn principal(&self) -> Principal {
        Principal::user(&self.0)
    }

    fn resource(&self) -> (&'static str, String) {
        Resource::User(&self.principal().to_string()).type_and_name()
    }

    /// Sets the password of a new or of an existing user. It refuses the other case, which Kafka's request does not tell apart.
    fn set_password(&self, work: &mut Work, password: &str, is_new: bool) -> Result<(), Error> {
        let (Self(name), client) = (self, work.client()?);
        let (plan, exists) = NewPassword::plan(client, name, &ScramMechanism::ALL, ITERATIONS_MAX).with_existence()?;
        match (is_new, exists) {
            (true, true) => {
                Err(Error::Failed(format!("User {name} exists already. Choose another name, or set its password.")))
            }
            (false, false) => Err(Error::Failed(format!("There is no user {name}. It may have been deleted."))),
            _ => Ok(plan.apply(client, password).map(drop)?),
        }
    }

    /// What a deletion or a demotion would leave. It reads this node's metadata, since a request would be in the audit log.
    fn revocation_warnings(&self, work: &Work, deletes: bool) -> Result<Vec<String>, Error> {
        let asked = revocation(&work.broker.config, vec![self.0.clone()], deletes);
        let decided =
            revoke_users(&work.broker.metadata.image(), &asked).map_err(|why| Error::Failed(why.to_string()))?;
        Ok(still_configured(&decided.reply))
    }

    /// What the name has besides a password.
    fn rights(&self, work: &Work) -> Option<String> {
        let is_super = is_super_user(&work.broker, &self.principal());
        is_super.then(|| "the rights of a super user".into()).or_else(|| self.rules(work))
    }

    fn rules(&self, work: &Work) -> Option<String> {
        let principal = self.principal();
        let rules =
            work.broker.metadata.image().access().acls().iter().filter(|acl| acl.principal == principal).count();
        (rules > 0).then(|| counted(rules, "rule"))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateUser {
    user: Name,
    /// A preview has none.
    #[serde(default)]
    password: String,
    #[serde(default)]
    is_super: bool,
}

impl CreateUser {
    /// Checks the person's rights and the name.
    fn check(&self, work: &Work) -> Result<(), Error> {
        work.require_on_cluster(Operation::Alter)?;
        if self.is_super {
            work.require_on_cluster(Operation::AlterConfigs)?;
        }
        Ok(check_name(&self.user.0, false, self.is_super)?)
    }
}

impl Change for CreateUser {
    fn resource(&self) -> (&'static str, String) {
        self.user.resource()
    }

    fn target(&self) -> String {
        format!("{}{}", self.user.principal(), if self.is_super { ", as a super user" } else { "" })
    }

    fn needs_person(&self) -> bool {
        true
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        self.check(work)?;
        let name = &self.user.0;
        let warning = match work.broker.metadata.image().credentials().users().contains_key(name.as_str()) {
            true => Some(format!("User {name} exists already.")),
            false => {
                self.user.rights(work).map(|rights| format!("This name already has {rights}. The new user gets them."))
            }
        };
        Ok(json!({ "warnings": warning.as_slice() }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        self.check(work)?;
        self.user.set_password(work, &self.password, true)?;
        let name = &self.user.0;
        if self.is_super
            && let Err(why) = make_super_user(work.client()?, name)
        {
            let text = format!("User {name} was created, but making it a super user has failed: {why}");
            return Err(if why.is_transient() { Error::Unknown(text) } else { Error::Failed(text) });
        }
        Ok(Done::new(format!("User {name} was created.")))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SetPassword {
    user: Name,
    password: String,
}

impl Change for SetPassword {
    fn resource(&self) -> (&'static str, String) {
        self.user.resource()
    }

    fn needs_person(&self) -> bool {
        true
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        work.require_on_cluster(Operation::Alter)?;
        self.user.set_password(work, &self.password, false)?;
        Ok(Done::new(format!("User {} has the new password.", self.user.0)))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteUser {
    user: Name,
}

impl Change for DeleteUser {
    fn resource(&self) -> (&'static str, String) {
        self.user.resource()
    }

    fn needs_person(&self) -> bool {
        true
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let is_own = work.require_on_cluster(Operation::Alter)?.identity.principal == self.user.principal();
        let own = is_own.then(|| {
            "You lock yourself out: this is your own user. Only another administrator can create it again.".to_owned()
        });
        let kept = self
            .user
            .rules(work)
            .map(|rules| format!("The name keeps {rules}. A later user with this name gets them."));
        let configured = self.user.revocation_warnings(work, true)?;
        Ok(json!({ "warnings": own.into_iter().chain(kept).chain(configured).collect::<Vec<_>>() }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        work.require_on_cluster(Operation::Alter)?;
        let name = &self.user.0;
        work.check_typed(name)?;
        let client = work.client()?;
        let deletion = Deletion::plan(client, std::slice::from_ref(name))?;
        let warnings = deletion.warnings();
        deletion.apply(client)?;
        Ok(Done::new(format!("User {name} was deleted.")).with_warnings(warnings))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DemoteUser {
    user: Name,
}

impl Change for DemoteUser {
    fn resource(&self) -> (&'static str, String) {
        self.user.resource()
    }

    fn needs_person(&self) -> bool {
        true
    }

    fn preview(&self, work: &mut Work) -> Result<Value, Error> {
        let is_own = work.require_on_cluster(Operation::Alter)?.identity.principal == self.user.principal();
        let mut warnings = self.user.revocation_warnings(work, false)?;
        warnings.extend(is_own.then(|| "This is your own user. You keep only the rights that rules give you.".into()));
        Ok(json!({ "warnings": warnings }))
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        work.require_on_cluster(Operation::Alter)?;
        let name = &self.user.0;
        match still_configured(&demote(work.client()?, name)?).pop() {
            Some(why) => Err(Error::Failed(why)),
            None => Ok(Done::new(format!("User {name} is no longer a super user."))),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EndSessions {
    user: Name,
}

impl Change for EndSessions {
    fn resource(&self) -> (&'static str, String) {
        self.user.resource()
    }

    fn needs_person(&self) -> bool {
        true
    }

    fn apply(&self, work: &mut Work) -> Result<Done, Error> {
        work.require_on_cluster(Operation::Alter)?;
        let name = &self.user.0;
        Ok(Done::new(match log_out(work.client()?, name)? {
            0 => format!("User {name} has no session."),
            ended => format!("Ended {} of user {name}.", counted(ended, "session")),
        }))
    }
}
