//! Selects entities for DescribeClientQuotas.

use super::{ADDRESS, CLIENT_ID, EntityName, QuotaEntity, USER, address_name};
use std::net::IpAddr;

/// What a part of an entity must be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilterPart {
    Name(EntityName),
    /// Any name, or the default.
    Any,
}

/// Selects entities by their parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaFilter {
    user: Option<FilterPart>,
    client_id: Option<FilterPart>,
    address: Option<FilterPart>,
    strict: bool,
}

/// Why a filter is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadFilter {
    #[error("Invalid empty entity type.")]
    EmptyType,
    #[error("Entity type {0} cannot appear more than once in the filter.")]
    Repeated(String),
    #[error("Unsupported entity type {0}. There are {USER}, {CLIENT_ID} and {ADDRESS}.")]
    UnknownType(String),
    #[error("An entity has an address or a user and client id, not both. Filter by {ADDRESS} alone.")]
    AddressAndOthers,
}

impl QuotaFilter {
    /// Selects all entities. `strict`: entities with parts that are not part of the filter are left out.
    pub fn new(strict: bool) -> Self {
        Self { strict, ..Self::default() }
    }

    /// Adds a condition for a part, named as in Kafka.
    pub fn add(&mut self, kind: &str, part: FilterPart) -> Result<(), BadFilter> {
        let slot = match kind {
            USER => &mut self.user,
            CLIENT_ID => &mut self.client_id,
            ADDRESS => &mut self.address,
            "" => return Err(BadFilter::EmptyType),
            other => return Err(BadFilter::UnknownType(other.to_owned())),
        };
        if slot.is_some() {
            return Err(BadFilter::Repeated(kind.to_owned()));
        }
        *slot = Some(match part {
            FilterPart::Name(EntityName::Named(name)) if kind == ADDRESS => {
                // No quota has the name of what is not an address.
                let name = name.parse::<IpAddr>().map_or(name, address_name);
                FilterPart::Name(EntityName::Named(name))
            }
            part => part,
        });
        if self.address.is_some() && (self.user.is_some() || self.client_id.is_some()) {
            return Err(BadFilter::AddressAndOthers);
        }
        Ok(())
    }

    pub(super) fn matches(&self, entity: &QuotaEntity) -> bool {
        let parts =
            [(&self.user, &entity.user), (&self.client_id, &entity.client_id), (&self.address, &entity.address)];
        parts.into_iter().all(|(wanted, present)| match (wanted, present) {
            (None, present) => !self.strict || present.is_none(),
            (Some(FilterPart::Any), present) => present.is_some(),
            (Some(FilterPart::Name(name)), present) => present.as_ref() == Some(name),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> EntityName {
        EntityName::Named(name.into())
    }

    fn filter(strict: bool, parts: &[(&str, FilterPart)]) -> Result<QuotaFilter, BadFilter> {
        let mut filter = QuotaFilter::new(strict);
        parts.iter().try_for_each(|(kind, part)| filter.add(kind, part.clone()))?;
        Ok(filter)
    }

    #[test]
    fn a_strict_filter_leaves_out_entities_with_other_parts() {
        let user = QuotaEntity { user: Some(named("alice")), ..QuotaEntity::default() };
        let both = QuotaEntity { client_id: Some(EntityName::Default), ..user.clone() };
        let address = QuotaEntity { address: Some(named("10.0.0.1")), ..QuotaEntity::default() };
        let selected = |filter: QuotaFilter| [&user, &both, &address].map(|entity| filter.matches(entity));
        let alice = [(USER, FilterPart::Name(named("alice")))];
        assert_eq!(selected(filter(false, &[]).expect("valid")), [true; 3]);
        assert_eq!(selected(filter(true, &[]).expect("valid")), [false; 3]);
        assert_eq!(selected(filter(false, &alice).expect("valid")), [true, true, false]);
        assert_eq!(selected(filter(true, &alice).expect("valid")), [true, false, false]);
        let with_client_id = [(USER, FilterPart::Any), (CLIENT_ID, FilterPart::Name(EntityName::Default))];
        assert_eq!(selected(filter(true, &with_client_id).expect("valid")), [false, true, false]);
        let default_user = [(USER, FilterPart::Name(EntityName::Default))];
        assert_eq!(selected(filter(false, &default_user).expect("valid")), [false; 3]);
        let spelled_differently = [(ADDRESS, FilterPart::Name(named("::ffff:10.0.0.1")))];
        assert_eq!(selected(filter(true, &spelled_differently).expect("valid")), [false, false, true]);
    }

    #[test]
    fn invalid_filters_are_refused() {
        let any = |kind| (kind, FilterPart::Any);
        assert_eq!(filter(false, &[any("")]), Err(BadFilter::EmptyType));
        assert_eq!(filter(false, &[any("group")]), Err(BadFilter::UnknownType("group".into())));
        assert_eq!(filter(false, &[any(USER), any(USER)]), Err(BadFilter::Repeated(USER.into())));
        assert_eq!(filter(false, &[any(USER), any(ADDRESS)]), Err(BadFilter::AddressAndOthers));
    }
}
