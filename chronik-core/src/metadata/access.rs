//! The part of the metadata that says who may do what: ACLs and super users.

use super::apply::ApplyError;
use super::credentials::Credentials;
use super::image::Image;
use super::records::Record;
use crate::security::acl::{Acl, Acls, RawAcl};
use crate::security::{NotAPrincipal, Principal};
use prost::Message;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A rule, in Kafka's numbers and words. Its content is its identity.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AclRecord {
    #[prost(int32, tag = "1")]
    pub resource_type: i32,
    #[prost(string, tag = "2")]
    pub resource_name: String,
    #[prost(int32, tag = "3")]
    pub pattern_type: i32,
    #[prost(string, tag = "4")]
    pub principal: String,
    #[prost(string, tag = "5")]
    pub host: String,
    #[prost(int32, tag = "6")]
    pub operation: i32,
    #[prost(int32, tag = "7")]
    pub permission: i32,
}

/// See the documentation of this module.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Access {
    acls: Arc<Acls>,
    super_users: Arc<BTreeSet<Principal>>,
}

impl Access {
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// The value of `super.users`.
    pub fn super_users(&self) -> &BTreeSet<Principal> {
        &self.super_users
    }

    /// The ACLs as records, for snapshots.
    pub(super) fn to_records(&self) -> impl Iterator<Item = Record> + '_ {
        self.acls.iter().map(|acl| Record::Acl(acl_record(&acl)))
    }

    /// The value may be from a later release, so what cannot be read is ignored.
    pub(super) fn set_super_users(&mut self, text: Option<&str>) {
        self.super_users = Arc::new(text.map(parse_super_users).into_iter().flatten().filter_map(Result::ok).collect());
    }
}

/// Everything that determines whether a client is admitted and what it may do. Changes of it are acknowledged when all active
/// brokers have applied them.
#[derive(Clone, Debug)]
pub struct Rights {
    access: Access,
    credentials: Credentials,
    sessions: Arc<super::sessions::Sessions>,
}

impl Rights {
    /// Whether the image has the same rights. Compares only pointers.
    pub fn are_in(&self, image: &Image) -> bool {
        Arc::ptr_eq(&self.access.acls, &image.access.acls)
            && Arc::ptr_eq(&self.access.super_users, &image.access.super_users)
            && self.credentials.is_same_as(&image.credentials)
            && Arc::ptr_eq(&self.sessions, &image.sessions)
    }
}

/// The principals in a value of `super.users`. The names may contain commas, as in those of certificates.
pub fn parse_super_users(text: &str) -> impl Iterator<Item = Result<Principal, NotAPrincipal>> + '_ {
    text.split(';').map(str::trim).filter(|user| !user.is_empty()).map(str::parse)
}

pub(super) fn acl_record(acl: &Acl) -> AclRecord {
    AclRecord {
        resource_type: acl.pattern.kind.number().into(),
        resource_name: acl.pattern.name.to_string(),
        pattern_type: acl.pattern.pattern_type.number().into(),
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: acl.operation.number().into(),
        permission: acl.permission.number().into(),
    }
}

pub(super) fn acl(record: &AclRecord) -> Result<Acl, ApplyError> {
    // Numbers of later releases are refused, too: without the rule, this node could allow what others deny.
    let number = |number: i32| i8::try_from(number).unwrap_or_default();
    let raw = RawAcl {
        resource_type: number(record.resource_type),
        resource_name: &record.resource_name,
        pattern_type: number(record.pattern_type),
        principal: &record.principal,
        host: &record.host,
        operation: number(record.operation),
        permission: number(record.permission),
    };
    Acl::new(raw).map_err(|_| ApplyError::Malformed("an ACL"))
}

impl Image {
    /// Who may do what.
    pub fn access(&self) -> &Access {
        &self.access
    }

    pub fn rights(&self) -> Rights {
        Rights { access: self.access.clone(), credentials: self.credentials.clone(), sessions: self.sessions.clone() }
    }

    pub(super) fn apply_acl(&mut self, record: &AclRecord) -> Result<(), ApplyError> {
        let acl = acl(record)?;
        if !self.access.acls.contains(&acl) {
            Arc::make_mut(&mut self.access.acls).insert(&acl);
        }
        Ok(())
    }

    pub(super) fn apply_acl_removal(&mut self, record: &AclRecord) -> Result<(), ApplyError> {
        let acl = acl(record)?;
        if self.access.acls.contains(&acl) {
            Arc::make_mut(&mut self.access.acls).remove(&acl);
        }
        Ok(())
    }
}
