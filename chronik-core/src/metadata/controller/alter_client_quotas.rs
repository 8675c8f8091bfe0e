//! AlterClientQuotas (49, KIP-546): sets and removes quotas.

use super::Decision;
use crate::metadata::client_quotas::{
    ADDRESS, CLIENT_ID, EntityName, QuotaEntity, QuotaKey, USER, address_name, quota_record,
};
use crate::metadata::image::Image;
use crate::metadata::records::Record;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Changes of the quotas of one entity, as requested.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QuotaAlteration {
    /// The type and name of each part; `None` is the default.
    pub entity: Vec<(String, Option<String>)>,
    /// The new value of each quota; `None` removes it.
    pub ops: Vec<(String, Option<f64>)>,
}

/// Why the quotas of an entity were not changed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AlterQuotaError {
    #[error("Invalid empty client quota entity")]
    EmptyEntity,
    #[error("Invalid client quota entity, duplicate entity entry {0}")]
    RepeatedType(String),
    #[error("Unhandled client quota entity type: {0}. There are {USER}, {CLIENT_ID} and {ADDRESS}.")]
    UnknownType(String),
    #[error("Empty {0} not supported")]
    EmptyName(String),
    #[error("Invalid quota entity combination: an address ({ADDRESS}) has no {USER} or {CLIENT_ID}.")]
    AddressAndOthers,
    #[error("{0} is not an IP address. Host names are not resolved.")]
    NotAnAddress(String),
    #[error("The entity {0} appears more than once in the request.")]
    RepeatedEntity(QuotaEntity),
    #[error("Duplicate quota key {0}")]
    RepeatedKey(String),
    #[error("Invalid configuration key {key}. {kind} have {valid}.")]
    UnknownKey { key: String, kind: &'static str, valid: String },
    #[error("Quota {0} must be greater than 0. To lift the limit, remove the quota.")]
    NotPositive(&'static str),
    #[error("{0} cannot be a fractional value.")]
    Fractional(&'static str),
    #[error("Proposed value for {name} is too large: at most {max} is possible.")]
    TooLarge { name: &'static str, max: i64 },
}

/// Decides the changes of each entity on its own. The results are in the order of the request.
pub fn alter_client_quotas(image: &Image, asked: &[QuotaAlteration]) -> Decision<Vec<Result<(), AlterQuotaError>>> {
    let entities: Vec<_> = asked.iter().map(|alteration| entity(&alteration.entity)).collect();
    let mut times: BTreeMap<&QuotaEntity, usize> = BTreeMap::new();
    for entity in entities.iter().flatten() {
        *times.entry(entity).or_default() += 1;
    }
    let mut records = Vec::new();
    let mut alter = |entity: &Result<QuotaEntity, AlterQuotaError>, ops: &[(String, Option<f64>)]| {
        let entity = entity.as_ref().map_err(Clone::clone)?;
        if times[entity] > 1 {
            return Err(AlterQuotaError::RepeatedEntity(entity.clone()));
        }
        records.append(&mut changes(image, entity, ops)?);
        Ok(())
    };
    let reply = entities.iter().zip(asked).map(|(entity, alteration)| alter(entity, &alteration.ops)).collect();
    Decision::new(records, reply)
}

fn entity(parts: &[(String, Option<String>)]) -> Result<QuotaEntity, AlterQuotaError> {
    let mut entity = QuotaEntity::default();
    for (kind, name) in parts {
        let slot = match kind.as_str() {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            ADDRESS => &mut entity.address,
            _ => return Err(AlterQuotaError::UnknownType(kind.clone())),
        };
        if slot.is_some() {
            return Err(AlterQuotaError::RepeatedType(kind.clone()));
        }
        *slot = Some(match name {
            Some(name) if name.is_empty() => return Err(AlterQuotaError::EmptyName(kind.clone())),
            Some(name) if kind == ADDRESS => match name.parse::<IpAddr>() {
                Ok(address) => EntityName::Named(address_name(address)),
                Err(_) => return Err(AlterQuotaError::NotAnAddress(name.clone())),
            },
            name => EntityName::from_option(name.as_deref()),
        });
    }
    match entity.parts().count() {
        0 => Err(AlterQuotaError::EmptyEntity),
        1 => Ok(entity),
        _ if entity.address.is_some() => Err(AlterQuotaError::AddressAndOthers),
        _ => Ok(entity),
    }
}

/// The records that change the entity's quotas. Values that stay the same need none.
fn changes(image: &Image, entity: &QuotaEntity, ops: &[(String, Option<f64>)]) -> Result<Vec<Record>, AlterQuotaError> {
    let present = image.client_quotas().get(entity);
    let mut named = BTreeSet::new();
    let mut records = Vec::new();
    for (name, value) in ops {
        if !named.insert(name) {
            return Err(AlterQuotaError::RepeatedKey(name.clone()));
        }
        let of_address = entity.address.is_some();
        let key = QuotaKey::by_name(name).filter(|key| key.is_of_addresses() == of_address);
        let key = match (key, value) {
            (Some(key), _) => key,
            // The entity cannot have it.
            (None, None) => continue,
            (None, Some(_)) => return Err(unknown_key(name, of_address)),
        };
        if let Some(value) = value {
            check(key, *value)?;
        }
        if present.get(&key) != value.as_ref() {
            records.push(quota_record(entity, key, *value));
        }
    }
    Ok(records)
}

fn unknown_key(name: &str, of_address: bool) -> AlterQuotaError {
    let valid = QuotaKey::ALL.iter().filter(|key| key.is_of_addresses() == of_address).map(|key| key.name());
    AlterQuotaError::UnknownKey {
        key: name.to_owned(),
        kind: if of_address { "Addresses" } else { "Users and client ids" },
        valid: valid.collect::<Vec<_>>().join(", "),
    }
}

/// Kafka's limits. Rates of bytes and connections are whole numbers.
fn check(key: QuotaKey, value: f64) -> Result<(), AlterQuotaError> {
    let name = key.name();
    if value.is_nan() || value <= 0.0 {
        return Err(AlterQuotaError::NotPositive(name));
    }
    let max = match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => i64::MAX,
        QuotaKey::ConnectionCreationRate => i64::from(i32::MAX),
        QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => {
            return if value.is_finite() { Ok(()) } else { Err(AlterQuotaError::TooLarge { name, max: i64::MAX }) };
        }
    };
    if value > max as f64 {
        return Err(AlterQuotaError::TooLarge { name, max });
    }
    if value.fract() > 1e-6 {
        return Err(AlterQuotaError::Fractional(name));
    }
    Ok(())
}
