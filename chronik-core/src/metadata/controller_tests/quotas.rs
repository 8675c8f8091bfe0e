//! Changes of client quotas.

use super::*;
use crate::metadata::client_quotas::{EntityName, QuotaEntity, QuotaKey};

type Entity<'a> = &'a [(&'a str, Option<&'a str>)];
type Ops<'a> = &'a [(&'a str, Option<f64>)];

fn alteration(entity: Entity<'_>, ops: Ops<'_>) -> QuotaAlteration {
    QuotaAlteration {
        entity: entity.iter().map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned))).collect(),
        ops: ops.iter().map(|(key, value)| ((*key).to_owned(), *value)).collect(),
    }
}

impl Cluster {
    fn alter_quotas(&mut self, entity: Entity<'_>, ops: Ops<'_>) -> Result<(), AlterQuotaError> {
        self.carry_out(alter_client_quotas(&self.image, &[alteration(entity, ops)])).0.remove(0)
    }
}

const ALICE: Entity<'static> = &[("user", Some("alice"))];

#[test]
fn quotas_are_set_changed_and_removed() {
    let mut cluster = Cluster::of(&[1]);
    let alice = QuotaEntity { user: Some(EntityName::Named("alice".into())), ..QuotaEntity::default() };
    let quotas = |cluster: &Cluster| cluster.image.client_quotas().get(&alice).clone();
    let both = [("producer_byte_rate", Some(1024.0)), ("request_percentage", Some(12.5))];
    cluster.alter_quotas(ALICE, &both).expect("valid");
    let expected = [(QuotaKey::ProducerByteRate, 1024.0), (QuotaKey::RequestPercentage, 12.5)];
    assert_eq!(quotas(&cluster), BTreeMap::from(expected));
    let same = alter_client_quotas(&cluster.image, &[alteration(ALICE, &both)]);
    assert_eq!(same.records, [], "nothing changes");
    cluster.alter_quotas(ALICE, &[("producer_byte_rate", None), ("consumer_byte_rate", None)]).expect("valid");
    assert_eq!(quotas(&cluster), BTreeMap::from([(QuotaKey::RequestPercentage, 12.5)]));
    cluster.alter_quotas(ALICE, &[("request_percentage", None)]).expect("valid");
    assert!(cluster.image.client_quotas().is_empty());
}

#[test]
fn invalid_quotas_are_refused() {
    let mut cluster = Cluster::of(&[1]);
    let rate = [("producer_byte_rate", Some(1.0))];
    let connections = [("connection_creation_rate", Some(1.0))];
    let address: Entity<'_> = &[("ip", Some("10.0.0.1"))];
    let cases: [(Entity<'_>, Ops<'_>, &str); 14] = [
        (&[], &rate, "Invalid empty client quota entity"),
        (&[("user", Some(""))], &rate, "Empty user not supported"),
        (&[("group", Some("g"))], &rate, "Unhandled client quota entity type: group"),
        (&[("user", None), ("user", None)], &rate, "duplicate entity entry user"),
        (&[("ip", None), ("user", None)], &connections, "an address (ip) has no user"),
        (&[("ip", Some("localhost"))], &connections, "localhost is not an IP address"),
        (address, &rate, "Invalid configuration key producer_byte_rate. Addresses have connection_creation_rate."),
        (ALICE, &connections, "Invalid configuration key connection_creation_rate"),
        (ALICE, &[("producer_byte_rate", Some(0.0))], "must be greater than 0"),
        (ALICE, &[("request_percentage", Some(f64::NAN))], "must be greater than 0"),
        (ALICE, &[("request_percentage", Some(f64::INFINITY))], "too large"),
        (ALICE, &[("producer_byte_rate", Some(1.5))], "cannot be a fractional value"),
        (address, &[("connection_creation_rate", Some(3e9))], "at most 2147483647"),
        (ALICE, &[("producer_byte_rate", Some(1.0)), ("producer_byte_rate", None)], "Duplicate quota key"),
    ];
    for (entity, ops, expected) in cases {
        let why = cluster.alter_quotas(entity, ops).expect_err(expected).to_string();
        assert!(why.contains(expected), "{why:?} instead of {expected:?}");
    }
    assert!(cluster.image.client_quotas().is_empty());
}

#[test]
fn an_entity_is_changed_only_if_the_request_names_it_once() {
    let mut cluster = Cluster::of(&[1]);
    let rate = |entity, rate| alteration(entity, &[("producer_byte_rate", Some(rate))]);
    let asked = [rate(ALICE, 1.0), rate(&[("client-id", None)], 2.0), rate(ALICE, 3.0)];
    let (reply, _) = cluster.carry_out(alter_client_quotas(&cluster.image, &asked));
    assert!(matches!(&reply[..], [Err(AlterQuotaError::RepeatedEntity(_)), Ok(()), Err(_)]), "{reply:?}");
    assert_eq!(cluster.image.to_records().iter().filter(|record| matches!(record, Record::ClientQuota(_))).count(), 1);
}
