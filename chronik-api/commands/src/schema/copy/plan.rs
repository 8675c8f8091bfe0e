//! Decides what a copy writes. It has no input or output.
//!
//! **Invariant:** no id and no version of the target gets a second content. Registries differ in whether they would refuse that.

use super::Report;
use super::catalog::{Catalog, Id, Key, context_of, has_additions, id_of, named, needs};
use chronik_wire::schemas::{Config, Schema, subject};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const IMPORT: &str = "IMPORT";
pub(super) const READONLY: &str = "READONLY";

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Versions of the source, each after those that it refers to. If the target has given the number of one to another schema,
    /// it has a new number here, and is stored as soft-deleted.
    pub versions: Vec<(Key, Option<i32>)>,
    /// Versions that both have, and that are soft-deleted only in the source. References come first.
    pub deletions: Vec<Key>,
    pub configs: Vec<(String, Config)>,
    /// The subjects whose own mode changes.
    pub modes: BTreeMap<String, Option<String>>,
}

impl Plan {
    pub fn new(source: &Catalog, target: &Catalog) -> (Self, Report) {
        let mut plan = Self::default();
        let mut report =
            Report { problems: source.problems.clone(), warnings: source.warnings.clone(), ..Report::default() };
        report.problems.extend(target.problems.iter().map(|problem| format!("in the target, {problem}")));
        if source.versions.is_empty() {
            report.warnings.push("the source has no schemas that this user may see".into());
        }
        plan.add_versions(source, target, &mut report);
        plan.add_configs(source, target, &mut report);
        plan.add_modes(source, target);
        (plan, report)
    }

    /// Leaves out the settings and the deletions of some scopes, except for subjects that are new to the target. Returns what
    /// it has left out, for people.
    pub fn keep(&mut self, is_chosen: &dyn Fn(&str) -> bool, target: &Catalog) -> Vec<String> {
        let is_kept = |scope: &str| {
            is_chosen(scope)
                && (subject::split(scope).1.is_empty()
                    || last_version(target, scope) > 0
                    || target.configs.contains_key(scope))
        };
        self.modes.retain(|scope, _| !is_kept(scope) || target.modes.get(scope).is_some_and(|own| own == IMPORT));
        let configs = self.configs.extract_if(.., |(scope, _)| is_kept(scope.as_str())).map(|(scope, config)| {
            let name = if scope.is_empty() { "the registry" } else { scope.as_str() };
            format!("the configuration {} of {name}", json!(config))
        });
        let deletions = self.deletions.extract_if(.., |key| is_kept(key.0.as_str()));
        configs.chain(deletions.map(|key| format!("the deletion of {}", named(&key)))).collect()
    }

    fn add_versions(&mut self, source: &Catalog, target: &Catalog, report: &mut Report) {
        let (source_ids, target_ids) = (source.by_id(), target.by_id());
        let mut left_out = BTreeSet::new();
        // The highest version of each subject with renumbered ones.
        let mut highest = BTreeMap::new();
        for key in references_first(source) {
            let (subject, schema) = (&key.0, &source.versions[key]);
            let (id, what) = (id_of(subject, schema), named(key));
            let in_target = target_ids.get(&id).map_or(&[][..], Vec::as_slice);
            let needed = needs(subject, schema);
            if let Some(why) = conflict(key, &id, source, source_ids[&id][0], target, in_target.first().copied())
                .or_else(|| {
                    needed.iter().find(|it| left_out.contains(*it)).map(|it| format!("it refers to {}", named(it)))
                })
            {
                report.problems.push(format!("{what} is not copied: {why}"));
                left_out.insert(key.clone());
                continue;
            }
            for missing in needed.iter().filter(|it| !source.versions.contains_key(*it)) {
                report.warnings.push(format!("{what} refers to {}, which the source does not have", named(missing)));
            }
            let is_in_subject = |from: i32| in_target.iter().any(|it| it.0 == *subject && it.1 > from);
            match target.versions.get(key) {
                Some(known) if known.id == schema.id => {
                    report.present += 1;
                    report.compare(key, schema, known);
                    if schema.deleted && !known.deleted {
                        self.deletions.push(key.clone());
                    } else if known.deleted && !schema.deleted {
                        report.warnings.push(format!("{what} is soft-deleted in the target, and stays so"));
                    }
                }
                Some(known) => {
                    let (other, id) = (known.id.unwrap_or_default(), id.1);
                    report.problems.push(format!(
                        "{what} has the id {other} in the target, and {id} in the source. With --partial, schema {id} is kept \
                         as a further, soft-deleted version"
                    ));
                    left_out.insert(key.clone());
                    let last = highest
                        .entry(subject)
                        .or_insert_with(|| last_version(source, subject).max(last_version(target, subject)));
                    if let Some(next) = last.checked_add(1).filter(|_| !is_in_subject(i32::MIN)) {
                        *last = next;
                        self.versions.push((key.clone(), Some(next)));
                    }
                }
                // Confluent removes a soft-deleted version when a later one has its id.
                None if schema.deleted && is_in_subject(key.1) => report.present += 1,
                None => self.versions.push((key.clone(), None)),
            }
        }
    }

    fn add_configs(&mut self, source: &Catalog, target: &Catalog, report: &mut Report) {
        let subjects: BTreeSet<&String> = source.versions.keys().map(|(subject, _)| subject).collect();
        for (scope, config) in &source.configs {
            let (mut config, name) = (config.clone(), if scope.is_empty() { "the registry" } else { scope });
            if let Some(alias) = config.alias.take().filter(|alias| !alias.is_empty()) {
                report.warnings.push(format!("{name} is an alias of {alias}, and aliases are not copied"));
            }
            let (wanted, known) = (json!(config), json!(target.configs.get(scope)));
            if wanted.as_object().into_iter().flatten().all(|(field, value)| known[field] == *value) {
                continue;
            }
            let is_shared = |(subject, _): &Key| subject.starts_with(scope) && !subjects.contains(subject);
            if *scope == context_of(scope) && target.versions.keys().any(is_shared) {
                report.warnings.push(format!(
                    "the configuration of {name} is not copied, since it would apply to other subjects of the target. It is {wanted}"
                ));
            } else {
                self.configs.push((scope.clone(), config));
            }
        }
    }

    /// A subject keeps its mode. One without a mode gets READONLY if it has that in the source. IMPORT is left from a copy that
    /// was killed. Some registries return the inherited mode as a subject's own.
    fn add_modes(&mut self, source: &Catalog, target: &Catalog) {
        let subjects = source.versions.keys().map(|(subject, _)| subject).chain(source.configs.keys());
        for subject in subjects.filter(|subject| **subject != context_of(subject)) {
            let has_own = |catalog: &Catalog, mode: &str| {
                catalog.modes.get(subject).is_some_and(|own| own == mode) && catalog.inherited_mode(subject) != mode
            };
            let wanted = has_own(source, READONLY).then(|| READONLY.to_owned());
            if has_own(target, IMPORT) || (wanted.is_some() && !target.modes.contains_key(subject)) {
                self.modes.insert(subject.clone(), wanted);
            }
        }
    }
}

/// Why a version cannot have its id in the target. `in_source` and `in_target` are versions with the content of the id.
fn conflict(
    key: &Key,
    (_, id): &Id,
    source: &Catalog,
    in_source: &Key,
    target: &Catalog,
    in_target: Option<&Key>,
) -> Option<String> {
    let differs = |catalog: &Catalog, other: &Key| !catalog.has_content(other, source, &key.0, &source.versions[key]);
    if differs(source, in_source) {
        return Some(format!("its id {id} has two contents in the source, which returns that of {}", named(in_source)));
    }
    let other = in_target.filter(|other| differs(target, other))?;
    Some(format!("its id {id} has another content in the target, that of {}", named(other)))
}

fn last_version(catalog: &Catalog, subject: &str) -> i32 {
    let all = (subject.to_owned(), i32::MIN)..=(subject.to_owned(), i32::MAX);
    catalog.versions.range(all).next_back().map_or(0, |(key, _)| key.1)
}

/// All versions, each after those that it refers to. A cycle is cut somewhere.
fn references_first(catalog: &Catalog) -> Vec<&Key> {
    let (mut order, mut seen) = (Vec::new(), BTreeSet::new());
    // A version is visited twice: before its references, and after them.
    let mut stack: Vec<(&Key, bool)> = catalog.versions.keys().rev().map(|key| (key, false)).collect();
    while let Some((key, is_second)) = stack.pop() {
        if is_second {
            order.push(key);
        } else if seen.insert(key) {
            stack.push((key, true));
            let needed = needs(&key.0, &catalog.versions[key]);
            stack.extend(needed.iter().filter_map(|it| Some((catalog.versions.get_key_value(it)?.0, false))));
        }
    }
    order
}

impl Report {
    /// Records which parts of a version the target has dropped.
    pub(super) fn compare(&mut self, key: &Key, original: &Schema, stored: &Schema) {
        if original.guid.as_ref().is_some_and(|guid| !stored.guid.iter().any(|it| it.eq_ignore_ascii_case(guid))) {
            let (from, to) = (&original.guid, &stored.guid);
            self.changed_guids
                .push(json!({ "subject": key.0, "version": key.1, "id": original.id, "from": from, "to": to }));
        }
        if has_additions(original) && !has_additions(stored) {
            self.warnings.push(format!("the target has not kept the metadata and the rules of {}", named(key)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_wire::schemas::Reference;

    /// Each line has a subject, a version, an id, a text, and the subjects whose first versions it refers to.
    fn catalog(lines: &[&str]) -> Catalog {
        let mut catalog = Catalog::default();
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            let reference =
                |subject: &&str| Reference { name: subject.to_string(), subject: subject.to_string(), version: 1 };
            catalog.add(Schema {
                subject: Some(words[0].into()),
                version: words[1].parse().ok(),
                id: words[2].parse().ok(),
                schema: words[3].into(),
                references: words[4..].iter().map(reference).collect(),
                ..Schema::default()
            });
        }
        catalog
    }

    /// The versions to write, and the problems.
    fn planned(source: &[&str], target: &[&str]) -> (String, Vec<String>) {
        let (plan, report) = Plan::new(&catalog(source), &catalog(target));
        let shown = |((subject, version), new): &(Key, Option<i32>)| match new {
            Some(new) => format!("{subject}{version}>{new} "),
            None => format!("{subject}{version} "),
        };
        (plan.versions.iter().map(shown).collect(), report.problems)
    }

    #[test]
    fn references_come_first_also_in_a_cycle() {
        assert_eq!(planned(&["a 1 1 A c", "a 2 2 B b", "b 1 3 C", "c 1 4 D b"], &[]).0, "b1 c1 a1 a2 ");
        assert_eq!(planned(&["a 1 1 A b", "b 1 2 B a"], &[]).0, "b1 a1 ");
    }

    #[test]
    fn an_id_with_another_content_is_left_out_with_all_that_needs_it() {
        let source = ["a 1 1 A z", "b 1 2 B", "z 1 3 Z", ":.x:z 1 3 Z"];
        let (versions, problems) = planned(&source, &["other 1 3 Y"]);
        assert_eq!((&*versions, problems.len()), (":.x:z1 b1 ", 2));
        assert!(
            problems[0].contains("its id 3 has another content in the target") && problems[1].contains("refers to")
        );
        let (versions, problems) = planned(&["a 1 1 A", "b 1 1 B", "c 1 1 A"], &[]);
        assert!(versions == "a1 c1 " && problems[0].contains("two contents in the source"), "{problems:?}");
    }

    #[test]
    fn another_spelling_is_the_same_content() {
        assert_eq!(planned(&[r#"a 1 1 {"type":"int"}"#], &[r#"a 1 1 "int""#]), (String::new(), Vec::new()));
        assert_eq!(planned(&[r#"a 1 1 {"type":"long"}"#], &[r#"a 1 1 "int""#]).1.len(), 1);
    }

    #[test]
    fn a_schema_whose_version_is_taken_gets_another_one_once() {
        let (source, target) = (["a 1 1 A", "a 2 2 B", "a 3 3 C"], ["a 1 1 A", "a 2 9 X", "a 4 2 B"]);
        assert_eq!(planned(&source, &target[..2]).0, "a2>4 a3 ");
        assert_eq!(planned(&source, &target).0, "a3 ");
    }
}
