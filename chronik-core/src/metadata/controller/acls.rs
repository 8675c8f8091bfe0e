//! CreateAcls and DeleteAcls: changes the rules for what clients may do.

use super::Decision;
use crate::metadata::access::acl_record;
use crate::metadata::image::Image;
use crate::metadata::records::Record;
use crate::security::acl::{Acl, AclFilter};
use std::collections::BTreeSet;

/// The maximum number of rules that one request can create or delete (Kafka's limit).
pub const ACLS_PER_REQUEST_MAX: usize = 10_000;

/// The maximum number of rules in an answer, counting each as often as filters select it.
const REPORTED_MAX: usize = 10 * ACLS_PER_REQUEST_MAX;

/// Why no rule of a request was created or deleted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AlterAclsError {
    #[error("Unable to perform excessively large batch operation: one request may create {ACLS_PER_REQUEST_MAX} ACLs.")]
    TooManyCreated,
    #[error("Cannot remove more than {ACLS_PER_REQUEST_MAX} acls in a single delete operation.")]
    TooManyDeleted,
}

/// Creates rules. Those that exist already stay as they are.
pub fn create_acls(image: &Image, wanted: &[Acl]) -> Result<Decision<()>, AlterAclsError> {
    let existing = image.access().acls();
    let new: BTreeSet<&Acl> = wanted.iter().filter(|acl| !existing.contains(acl)).collect();
    if new.len() > ACLS_PER_REQUEST_MAX {
        return Err(AlterAclsError::TooManyCreated);
    }
    Ok(Decision::new(new.into_iter().map(|acl| Record::Acl(acl_record(acl))).collect(), ()))
}

/// Deletes the rules that the filters select. Replies with those of each filter. A rule may be selected by several.
pub fn delete_acls(image: &Image, filters: &[AclFilter]) -> Result<Decision<Vec<Vec<Acl>>>, AlterAclsError> {
    if filters.len() > ACLS_PER_REQUEST_MAX {
        return Err(AlterAclsError::TooManyDeleted);
    }
    let existing: Vec<Acl> = image.access().acls().iter().collect();
    let mut deleted = BTreeSet::new();
    let mut by_filter = Vec::with_capacity(filters.len());
    // Many filters that select the same rules would make a small request's answer arbitrarily large.
    let mut reported = 0;
    for filter in filters {
        let selected: Vec<Acl> = existing.iter().filter(|acl| filter.selects(acl)).cloned().collect();
        deleted.extend(selected.iter().cloned());
        reported += selected.len();
        if deleted.len() > ACLS_PER_REQUEST_MAX || reported > REPORTED_MAX {
            return Err(AlterAclsError::TooManyDeleted);
        }
        by_filter.push(selected);
    }
    let records = deleted.iter().map(|acl| Record::AclRemoved(acl_record(acl))).collect();
    Ok(Decision::new(records, by_filter))
}
