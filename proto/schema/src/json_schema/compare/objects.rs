//! Properties. An object is open if it allows any value for the properties that it does not list, and closed if it allows none.

use std::collections::HashSet;

use super::scalars::tightest;
use super::{Comparison, Parts, Segment, Verdict};
use crate::json_schema::model::{ANY, Counted, Graph, NEVER, Node, NodeId, ObjectRules, Types, named};
use crate::json_schema::pattern::Pattern;
use crate::json_schema::steps::Stop;
use crate::text::excerpt;

/// The name of the properties that a schema does not list, in paths.
const OTHERS: Segment<'static> = Segment::Property("*");

/// An `additionalProperties` or `unevaluatedProperties`: the schema of all properties that `listed` does not have.
struct Rest<'a> {
    schema: NodeId,
    listed: Vec<&'a ObjectRules>,
}

impl<'a> Rest<'a> {
    fn patterns(&self) -> impl Iterator<Item = &'a (Pattern, NodeId)> {
        self.listed.iter().flat_map(|rules| &rules.patterns)
    }
}

/// The rules of all parts of the writer.
struct Written<'a> {
    rules: Vec<&'a ObjectRules>,
    rests: Vec<Rest<'a>>,
}

/// The schemas that the writer applies to one property. Those that list it by name come first.
struct Applying {
    schemas: Vec<NodeId>,
    is_named: bool,
}

impl<'a> Comparison<'a> {
    pub(super) fn objects(&mut self, node: &'a Node, read: &'a ObjectRules, writer: &Parts<'a>) -> Verdict {
        self.steps.take(read.properties.len() + read.patterns.len())?;
        let written = self.written(writer)?;
        let mut holds = self.counts(Counted::Properties, read.count, tightest(written.rules.iter().map(|it| it.count)));
        for (name, schema) in &read.properties {
            holds &= self.is_decided(holds) || self.property(name, *schema, &written)?;
        }
        for (pattern, schema) in &read.patterns {
            holds &= self.is_decided(holds) || self.pattern_property(pattern, *schema, &written)?;
        }
        if let Some(rest) = self.rest(self.reader, node)? {
            holds &= self.is_decided(holds) || self.removed_properties(&rest, &written)?;
            holds &= self.is_decided(holds) || self.other_properties(&rest, &written)?;
        }
        holds &= self.is_decided(holds) || self.required(read, &written)?;
        holds &= self.is_decided(holds) || self.dependencies(read, &written, writer.id)?;
        holds &= self.is_decided(holds) || self.property_names(read, &written)?;
        Ok(holds)
    }

    fn written(&mut self, writer: &Parts<'a>) -> Result<Written<'a>, Stop> {
        let mut written = Written { rules: Vec::new(), rests: Vec::new() };
        for &node in &writer.nodes {
            written.rules.extend(node.objects.as_deref());
            written.rests.extend(self.rest(self.writer, node)?);
        }
        Ok(written)
    }

    /// There is none if the schema is open.
    fn rest(&mut self, graph: &'a Graph, node: &'a Node) -> Result<Option<Rest<'a>>, Stop> {
        let Some(own) = node.objects.as_deref() else { return Ok(None) };
        let rest = match (own.additional, own.unevaluated) {
            (Some(schema), _) => Rest { schema, listed: vec![own] },
            (None, Some(schema)) => {
                let listed: Vec<_> =
                    self.reachable(graph, node, true)?.iter().filter_map(|it| it.objects.as_deref()).collect();
                if listed[1..].iter().any(|rules| rules.additional.or(rules.unevaluated).is_some_and(|it| it != NEVER))
                {
                    return Ok(None);
                }
                Rest { schema, listed }
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(rest).filter(|rest| rest.schema != ANY))
    }

    fn lists(&mut self, rest: &Rest<'a>, name: &str) -> Verdict {
        let mut is_listed = false;
        for rules in &rest.listed {
            self.steps.take_for(name)?;
            is_listed |= named(&rules.properties, name).is_some();
        }
        for (pattern, _) in rest.patterns() {
            is_listed = is_listed || pattern.is_found_in(name, &mut self.steps)?;
            self.steps.take(1)?;
        }
        Ok(is_listed)
    }

    fn applying(&mut self, name: &str, written: &Written<'a>) -> Result<Applying, Stop> {
        let mut schemas = Vec::new();
        for rules in &written.rules {
            self.steps.take_for(name)?;
            schemas.extend(named(&rules.properties, name));
        }
        let is_named = !schemas.is_empty();
        for (pattern, schema) in written.rules.iter().flat_map(|rules| &rules.patterns) {
            schemas.extend(pattern.is_found_in(name, &mut self.steps)?.then_some(schema));
        }
        for rest in &written.rests {
            schemas.extend((!self.lists(rest, name)?).then_some(rest.schema));
        }
        Ok(Applying { schemas, is_named })
    }

    fn property(&mut self, name: &'a str, read: NodeId, written: &Written<'a>) -> Verdict {
        let Applying { schemas, is_named } = self.applying(name, written)?;
        if self.accepts_any(read, &schemas, Types::ALL)? {
            return Ok(true);
        }
        let field = Segment::Property(name);
        let Some(&first) = schemas.first() else {
            let cause = format_args!(
                "only the reader has this property, and the writer is open, so its records may have the property with any value"
            );
            let remedy = "a property can be added only if the writer has \"additionalProperties\": false; use closed schemas, \
                          or a compatibility level that does not compare in this direction";
            return Ok(self.refuse(Some(field), "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", cause, remedy));
        };
        if !is_named {
            let cause =
                format_args!("only the reader has this property, and refuses values that the writer allows for it");
            let remedy = "accept what the writer's patternProperties or additionalProperties allows";
            self.refuse(Some(field), "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", cause, remedy);
        }
        self.reads_within(field, read, first)
    }

    fn pattern_property(&mut self, pattern: &'a Pattern, read: NodeId, written: &Written<'a>) -> Verdict {
        let field = Segment::Property(pattern.source());
        self.steps.take(written.rules.len())?;
        let mut same = Vec::new();
        for (other, schema) in written.rules.iter().flat_map(|rules| &rules.patterns) {
            self.steps.take_for(other.source())?;
            same.extend((other == pattern).then_some(*schema));
        }
        if self.accepts_any(read, &same, Types::ALL)? {
            return Ok(true);
        }
        if let Some(&first) = same.first() {
            return self.reads_within(field, read, first);
        }
        // The pattern is new. It needs a writer whose properties are known, and must accept those that it may match.
        for rest in &written.rests {
            self.step(rest.listed.len())?;
            let mut holds = self.accepts(read, rest.schema, Types::ALL)?;
            for (other, schema) in rest.patterns() {
                self.steps.take(1 + other.source().len())?;
                holds = holds && (pattern.excludes(other) || self.accepts(read, *schema, Types::ALL)?);
            }
            for (name, schema) in rest.listed.iter().flat_map(|rules| &rules.properties) {
                self.steps.take(1)?;
                holds = holds
                    && (!pattern.is_found_in(name, &mut self.steps)? || self.accepts(read, *schema, Types::ALL)?);
            }
            if holds {
                return Ok(true);
            }
        }
        let cause = format_args!(
            "only the reader has this pattern, and the writer allows other values for names that match it"
        );
        let remedy = "a pattern can be added only if the writer is closed, and it accepts the writer's properties that it matches";
        Ok(self.refuse(Some(field), "PATTERN_PROPERTY_ADDED", cause, remedy))
    }

    /// The properties that only the writer lists must match the reader's rest.
    fn removed_properties(&mut self, rest: &Rest<'a>, written: &Written<'a>) -> Verdict {
        let mut holds = true;
        let mut seen = HashSet::new();
        let all_rules = written.rules.iter().chain(written.rests.iter().flat_map(|rest| &rest.listed));
        for (name, own) in all_rules.flat_map(|rules| &rules.properties) {
            self.steps.take_for(name)?;
            if self.is_decided(holds) || self.lists(rest, name)? {
                continue;
            }
            let mut schemas = self.applying(name, written)?.schemas;
            schemas.push(*own);
            if self.accepts_any(rest.schema, &schemas, Types::ALL)? || !seen.insert(name) {
                continue;
            }
            holds = false;
            let field = Segment::Property(name);
            if rest.schema == NEVER {
                let cause = format_args!(
                    "only the writer has this property, and the reader is closed, so it refuses the property"
                );
                let remedy = "keep the property in the reader, or remove \"additionalProperties\": false from it";
                self.refuse(Some(field), "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", cause, remedy);
            } else {
                let cause =
                    format_args!("only the writer has this property, and the reader's additionalProperties refuses it");
                let remedy = "keep the property in the reader, or loosen additionalProperties";
                self.refuse(Some(field), "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", cause, remedy);
                self.reads_within(field, rest.schema, *own)?;
            }
        }
        Ok(holds)
    }

    /// The properties that neither side lists by name must match the reader's rest.
    fn other_properties(&mut self, rest: &Rest<'a>, written: &Written<'a>) -> Verdict {
        if self.accepts(rest.schema, ANY, Types::ALL)? {
            return Ok(true);
        }
        let mut removed_pattern = None;
        for other in &written.rests {
            if self.accepts(rest.schema, other.schema, Types::ALL)? {
                removed_pattern = self.unread_pattern(rest, other)?;
                if removed_pattern.is_none() {
                    return Ok(true);
                }
            }
        }
        if let Some(pattern) = removed_pattern {
            let cause =
                format_args!("only the writer has this pattern, and the reader refuses the properties that match it");
            let remedy = "keep the pattern in the reader, or loosen additionalProperties";
            return Ok(self.refuse(
                Some(Segment::Property(pattern.source())),
                "PATTERN_PROPERTY_REMOVED",
                cause,
                remedy,
            ));
        }
        match written.rests.first() {
            Some(other) if rest.schema != NEVER => self.reads_within(OTHERS, rest.schema, other.schema),
            _ => {
                let rule = if rest.schema == NEVER {
                    "ADDITIONAL_PROPERTIES_REMOVED"
                } else {
                    "ADDITIONAL_PROPERTIES_NARROWED"
                };
                let cause =
                    format_args!("the writer allows properties that it does not list, and the reader refuses some");
                Ok(self.refuse(None, rule, cause, "keep the writer's additionalProperties in the reader"))
            }
        }
    }

    /// A pattern that only the writer has, and whose properties the reader's rest refuses.
    fn unread_pattern(&mut self, rest: &Rest<'a>, written: &Rest<'a>) -> Result<Option<&'a Pattern>, Stop> {
        self.step(written.listed.len())?;
        for (pattern, schema) in written.patterns() {
            self.steps.take(rest.listed.len())?;
            let mut is_kept = false;
            for (own, _) in rest.patterns() {
                self.steps.take_for(own.source())?;
                is_kept |= own == pattern;
            }
            if !is_kept && !self.accepts(rest.schema, *schema, Types::ALL)? {
                return Ok(Some(pattern));
            }
        }
        Ok(None)
    }

    fn is_required(&mut self, name: &String, written: &Written<'a>) -> Verdict {
        self.steps.take((1 + written.rules.len()) * (1 + name.len() / 16))?;
        Ok(written.rules.iter().any(|rules| rules.required.binary_search(name).is_ok()))
    }

    fn required(&mut self, read: &'a ObjectRules, written: &Written<'a>) -> Verdict {
        let mut holds = true;
        for name in &read.required {
            if self.is_required(name, written)? {
                continue;
            }
            let schema = named(&read.properties, name).map_or(ANY, |schema| *schema);
            if !self.parts(self.reader, schema)?.nodes.iter().any(|node| node.has_default) {
                let cause =
                    format_args!("the reader requires this property without a default, and the writer does not");
                let remedy = "give the property a default, or do not require it";
                holds = self.refuse(Some(Segment::Property(name)), "REQUIRED_ATTRIBUTE_ADDED", cause, remedy);
            }
        }
        Ok(holds)
    }

    /// Whether no record of the writer has the property.
    fn is_absent(&mut self, name: &str, written: &Written<'a>) -> Verdict {
        Ok(self
            .applying(name, written)?
            .schemas
            .iter()
            .any(|&schema| self.writer.nodes[schema].possible == Types::NONE))
    }

    fn dependencies(&mut self, read: &'a ObjectRules, written: &Written<'a>, writer: NodeId) -> Verdict {
        let mut holds = true;
        for (name, all_needed) in &read.dependent_names {
            self.steps.take_for(name)?;
            if self.is_absent(name, written)? {
                continue;
            }
            let lists: Vec<_> = written.rules.iter().filter_map(|rules| named(&rules.dependent_names, name)).collect();
            for needed in all_needed.iter().filter(|&needed| needed != name) {
                if !self.is_required(needed, written)? && lists.iter().all(|list| list.binary_search(needed).is_err()) {
                    let rule = if lists.is_empty() { "DEPENDENCY_ARRAY_ADDED" } else { "DEPENDENCY_ARRAY_EXTENDED" };
                    let needed = excerpt(needed);
                    let cause =
                        format_args!("with this property the reader requires {needed}, and the writer does not");
                    holds = self.refuse(
                        Some(Segment::Property(name)),
                        rule,
                        cause,
                        "the reader may only remove dependencies",
                    );
                }
            }
        }
        for (name, schema) in &read.dependent_schemas {
            let mut schemas: Vec<_> =
                written.rules.iter().filter_map(|it| named(&it.dependent_schemas, name).copied()).collect();
            schemas.push(writer);
            if self.is_absent(name, written)? || self.accepts_any(*schema, &schemas, Types::OBJECT)? {
                continue;
            }
            let rule = if schemas.len() == 1 { "DEPENDENCY_SCHEMA_ADDED" } else { "DEPENDENCY_SCHEMA_NARROWED" };
            let cause =
                format_args!("with this property the reader applies a schema that refuses records of the writer");
            holds = self.refuse(
                Some(Segment::Property(name)),
                rule,
                cause,
                "the reader may only loosen or remove that schema",
            );
        }
        Ok(holds)
    }

    fn property_names(&mut self, read: &ObjectRules, written: &Written<'a>) -> Verdict {
        let Some(names) = read.names else { return Ok(true) };
        let schemas: Vec<_> = written.rules.iter().filter_map(|rules| rules.names).collect();
        let cause = format_args!("the reader's propertyNames refuses names that the writer allows");
        Ok(self.accepts_any(names, &schemas, Types::STRING)?
            || self.refuse(
                None,
                "PROPERTY_NAMES_NARROWED",
                cause,
                "the reader may only loosen or remove propertyNames",
            ))
    }
}
