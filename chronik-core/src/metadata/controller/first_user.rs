//! The first user of a new cluster. The first records of the cluster contain its credential, so there is never a time
//! without an administrator, and no default password.

use super::Decision;
use crate::metadata::credentials::{ClusterSecret, scram_record, secret_record};
use crate::metadata::image::ConfigResource;
use crate::metadata::records::Record;
use crate::metadata::snapshot::config_record;
use crate::security::{Principal, SUPER_USERS, ScramCredential, ScramMechanism};

/// A user with its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstUser {
    pub name: String,
    /// Whether the user may do everything.
    pub is_super: bool,
    pub credentials: Vec<(ScramMechanism, ScramCredential)>,
}

/// Adds a user to the first records of a cluster. Does nothing if the cluster exists already.
pub fn add_first_user(first: Decision<()>, secret: &ClusterSecret, user: &FirstUser) -> Decision<()> {
    let Decision { mut records, reply } = first;
    if !records.iter().any(|record| matches!(record, Record::Cluster(_))) {
        return Decision::new(records, reply);
    }
    records.push(secret_record(secret));
    let credentials = user.credentials.iter();
    records.extend(credentials.map(|(mechanism, stored)| scram_record(&user.name, *mechanism, stored.clone())));
    if user.is_super {
        let principal = Principal::user(&user.name).to_string();
        records.push(config_record(&ConfigResource::AllBrokers, SUPER_USERS, Some(principal)));
    }
    Decision::new(records, reply)
}
