//! Reads the topic in which Confluent's registry, Karapace and Redpanda keep their state. Its keys and values are JSON.

use super::super::registry::for_writing;
use super::catalog::{Catalog, Key, canonical, id_of, named};
use chronik_admin::failure::Failure;
use chronik_admin::hints::explained;
use chronik_client::leaders::{Led, partitions_in};
use chronik_client::reader::Reader;
use chronik_client::{Client, EARLIEST, Isolation, LATEST};
use chronik_wire::schemas::Schema;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The records are held in memory. A registry of chronik stores a quarter of this.
const TOPIC_BYTES_MAX: usize = 1 << 30;

struct Record {
    offset: i64,
    /// Null if it is no JSON. The order of its fields varies, so the bytes cannot be compared.
    key: Value,
    value: Option<Vec<u8>>,
}

pub(super) fn read(client: &mut Client, name: &str) -> Result<Catalog, Failure> {
    let partitions = partitions_in(name, &client.describe_topic(name, false)?);
    if partitions.len() != 1 {
        let why = format!("topic {name} has {} partitions, so the order of its records is unknown", partitions.len());
        return Err(Failure::failed(why).with_hint("The topic of a registry has one. Use --from URL instead."));
    }
    let isolation = Isolation::ReadCommitted;
    let locate = Box::new(move |client: &mut Client, all: &[Led]| {
        let [starts, ends] = [EARLIEST, LATEST].map(|end| client.offsets_of(all, end, isolation));
        starts.into_iter().zip(ends).map(|(start, end)| Ok(start?..end?)).collect()
    });
    let (mut reader, mut records, mut bytes) =
        (Reader::new(partitions, isolation, true, locate, explained), Vec::new(), 0);
    while !reader.is_done() {
        let notices = reader.poll(client, |_, read, _| {
            let (key, value) = (read.record.key.unwrap_or_default(), read.record.value);
            bytes += size_of::<Record>() + key.len() + value.map_or(0, <[u8]>::len);
            let key = serde_json::from_slice(key).unwrap_or_default();
            records.push(Record { offset: read.offset, key, value: value.map(<[u8]>::to_vec) });
            bytes <= TOPIC_BYTES_MAX
        })?;
        // Records were deleted or replaced meanwhile.
        Failure::all(notices)?;
        if bytes > TOPIC_BYTES_MAX {
            let why = format!("topic {name} has more than {} MiB", TOPIC_BYTES_MAX >> 20);
            return Err(Failure::failed(why).with_hint("Check its name, compact it, or use --from URL instead."));
        }
    }
    Failure::all(reader.given_up().into_iter().map(str::to_owned).collect())?;
    if !records.iter().any(|record| record.key["keytype"].is_string()) {
        return Err(Failure::failed(format!("topic {name} has no records of a schema registry. Check its name")));
    }
    Ok(replay(records))
}

#[derive(Default)]
struct Replay {
    catalog: Catalog,
    /// Where each version was last written.
    offsets: BTreeMap<Key, i64>,
    /// Versions that were removed or overwritten, each with its subject.
    former: Vec<(String, Schema)>,
    unknown_types: BTreeSet<String>,
}

fn replay(records: Vec<Record>) -> Catalog {
    // Redpanda writes the expected offset into each key, and ignores a record that another one has overtaken. In a copy of
    // the topic the offsets may differ, and then only the order of these numbers shows that.
    let expected = |record: &Record| record.key["seq"].as_i64().filter(|_| record.value.is_some());
    let in_place = records.iter().filter(|record| expected(record) == Some(record.offset)).count();
    let has_own_offsets = 2 * in_place > records.iter().filter_map(expected).count();
    let (mut replay, mut highest) = (Replay::default(), None);
    for record in records {
        let (offset, seq) = (record.offset, expected(&record));
        let is_overtaken =
            seq.is_some_and(|seq| seq != offset && (Some(seq) <= highest || (has_own_offsets && seq < offset)));
        highest = highest.max(seq);
        if is_overtaken {
            let warning =
                format!("the record at offset {offset} is left out, as Redpanda does: another has overtaken it");
            replay.catalog.warnings.push(warning);
        } else if let Err(why) = replay.apply(&record) {
            replay.catalog.problems.push(format!("the record at offset {offset} cannot be read: {why}"));
        }
    }
    replay.finish()
}

impl Replay {
    fn apply(&mut self, Record { offset, key, value }: &Record) -> Result<(), String> {
        let kind = key["keytype"].as_str().ok_or("its key is no JSON object with a keytype")?;
        let subject = canonical(key["subject"].as_str().unwrap_or_default());
        if !matches!(kind, "SCHEMA" | "CONFIG" | "MODE" | "DELETE_SUBJECT" | "CLEAR_SUBJECT") {
            self.unknown_types.extend((!matches!(kind, "NOOP" | "CONTEXT")).then(|| format!("{kind:.40}")));
            return Ok(());
        }
        // Karapace has written both an empty value and the text null for a deletion.
        let value = value.as_deref().filter(|value| !value.is_empty()).map(serde_json::from_slice::<Value>);
        let value = value.transpose().map_err(|why| why.to_string())?.filter(|value| !value.is_null());
        let version_in = |object: &Value| {
            object["version"].as_i64().and_then(|it| i32::try_from(it).ok()).ok_or("it has no version")
        };
        let catalog = &mut self.catalog;
        match (kind, value) {
            ("SCHEMA", None) => {
                let removed = catalog.versions.remove(&(subject.clone(), version_in(key)?));
                self.former.extend(removed.map(|schema| (subject, schema)));
            }
            ("SCHEMA", Some(value)) => {
                let (version, schema) =
                    (version_in(key)?, serde_json::from_value(value).map_err(|why| why.to_string())?);
                let replaced = catalog.add(Schema { subject: Some(subject.clone()), version: Some(version), ..schema });
                self.offsets.insert((subject.clone(), version), *offset);
                self.former.extend(replaced.map(|schema| (subject, schema)));
            }
            ("CONFIG", None) => drop(catalog.configs.remove(&subject)),
            ("CONFIG", Some(value)) => {
                let config = serde_json::from_value(value).map_err(|why| why.to_string())?;
                catalog.configs.insert(subject, for_writing(config));
            }
            ("MODE", None) => drop(catalog.modes.remove(&subject)),
            ("MODE", Some(value)) => {
                drop(catalog.modes.insert(subject, value["mode"].as_str().ok_or("it has no mode")?.into()))
            }
            ("DELETE_SUBJECT", Some(value)) => {
                let versions = (subject.clone(), i32::MIN)..=(subject, version_in(&value)?);
                catalog.versions.range_mut(versions).for_each(|(_, schema)| schema.deleted = true);
            }
            ("CLEAR_SUBJECT", Some(_)) => {
                let (context, name) = chronik_wire::schemas::subject::split(&subject);
                let is_in_scope = |other: &str| match (context, name) {
                    (_, "") => other.starts_with(&subject),
                    _ => other == subject,
                };
                let cleared = catalog.versions.extract_if(.., |key, schema| schema.deleted && is_in_scope(&key.0));
                self.former.extend(cleared.map(|((subject, _), schema)| (subject, schema)));
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(self) -> Catalog {
        let Self { mut catalog, offsets, former, unknown_types } = self;
        // A registry that reads its topic keeps the last content of an id.
        let last = |keys: Vec<&Key>| keys.into_iter().max_by_key(|key| offsets.get(*key)).cloned();
        catalog.preferred = catalog.by_id().into_iter().filter_map(|(id, keys)| Some((id, last(keys)?))).collect();
        let mut warnings = BTreeSet::new();
        for (subject, schema) in &former {
            let id = id_of(subject, schema);
            if let Some(key) =
                catalog.preferred.get(&id).filter(|key| !catalog.has_content(key, &catalog, subject, schema))
            {
                let (id, now) = (id.1, named(key));
                warnings.insert(format!(
                    "the id {id} of {now} had another content in subject {subject}. Records of that one cannot be read"
                ));
            }
        }
        for (key, _) in catalog.versions.iter().filter(|(_, it)| it.metadata.iter().any(|it| !it.sensitive.is_empty()))
        {
            warnings.insert(format!(
                "{} has sensitive properties, which the topic has encrypted. --from URL reads them",
                named(key)
            ));
        }
        warnings.extend(unknown_types.iter().map(|kind| format!("records with the keytype {kind} are left out")));
        catalog.warnings.extend(warnings);
        catalog
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn replayed(records: &[(Value, Value)]) -> Catalog {
        let record = |(offset, (key, value)): (i64, &(Value, Value))| Record {
            offset,
            key: key.clone(),
            value: (!value.is_null()).then(|| value.to_string().into()),
        };
        replay((0..).zip(records).map(record).collect())
    }

    fn schema(subject: &str, version: i32, id: i32, text: &str) -> (Value, Value) {
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1 });
        (key, json!({ "id": id, "schema": json!(text).to_string(), "references": null }))
    }

    fn of(kind: &str, subject: Option<&str>, value: Value) -> (Value, Value) {
        (json!({ "keytype": kind, "subject": subject }), value)
    }

    /// Each version, with a minus if it is soft-deleted.
    fn versions(catalog: &Catalog) -> String {
        let shown = |((subject, version), it): (&Key, &Schema)| {
            format!("{subject}{version}{}", if it.deleted { "- " } else { " " })
        };
        catalog.versions.iter().map(shown).collect()
    }

    #[test]
    fn deletions_apply_to_the_versions_that_exist_at_their_time() {
        let mut records = vec![
            schema("a", 1, 1, "int"),
            schema("a", 2, 2, "long"),
            schema("ab", 1, 1, "int"),
            schema(":.x:a", 1, 7, "int"),
            of("DELETE_SUBJECT", Some("a"), json!({ "version": 2 })),
            of("DELETE_SUBJECT", Some("ab"), json!({ "version": 1 })),
            of("DELETE_SUBJECT", Some(":.x:a"), json!({ "version": 1 })),
            schema(":.:a", 3, 9, "float"),
            of("DELETE_SUBJECT", Some("a"), Value::Null),
        ];
        assert_eq!(versions(&replayed(&records)), ":.x:a1- a1- a2- a3 ab1- ");
        for (scope, left) in [(Some("a"), ":.x:a1- a3 ab1- "), (Some(":.x:"), "a3 ab1- "), (None, "a3 ")] {
            records.push(of("CLEAR_SUBJECT", scope, json!({})));
            assert_eq!(versions(&replayed(&records)), left);
        }
        records.push((schema("a", 3, 9, "").0, Value::Null));
        let empty = replayed(&records);
        assert_eq!((versions(&empty), empty.highest), (String::new(), [(String::new(), 9), (":.x:".into(), 7)].into()));
    }

    #[test]
    fn an_overtaken_record_of_redpanda_is_left_out_also_in_a_copy_of_the_topic() {
        let with_seq = |seqs: [i64; 2]| {
            let mut records = [schema("a", 1, 1, "int"), schema("b", 1, 1, "long")];
            records.iter_mut().zip(seqs).for_each(|((key, _), seq)| key["seq"] = seq.into());
            versions(&replayed(&records))
        };
        assert_eq!([[0, 0], [5, 5]].map(with_seq), ["a1 "; 2]);
        assert_eq!([[0, 1], [0, 7], [5, 6]].map(with_seq), ["a1 b1 "; 3]);
    }

    #[test]
    fn an_id_that_was_given_out_again_is_reported() {
        let removed = (schema("a", 1, 1, "").0, Value::Null);
        let catalog = replayed(&[schema("a", 1, 1, "int"), removed.clone(), schema("b", 1, 1, "long")]);
        assert!(catalog.warnings[0].starts_with("the id 1 of version 1 of b had another content"), "{catalog:?}");
        assert!(replayed(&[schema("a", 1, 1, "int"), removed, schema("b", 1, 1, "int")]).warnings.is_empty());
    }
}
