//! Checks a value against a schema, and ends at the first failure. `format` and `content…` are annotations, and are not checked.
//!
//! `unevaluatedProperties` and `unevaluatedItems` need to know which members the other keywords have looked at. `evaluated` has
//! a flag for each member while such a keyword waits for it, and is empty otherwise.

use std::collections::{BTreeSet, HashSet};
use std::ptr;

use super::failure::{Cause, Failure};
use super::model::{
    Alternatives, Applied, ArrayRules, Counted, Counts, Graph, Node, NodeId, NumberRules, ObjectRules, ResourceId,
    StringRules, Types, named,
};
use super::selector::Branches;
use super::steps::{Steps, Stop};
use crate::json::{Number, Object, Value};
use crate::limits::{CHECK_DEPTH_MAX, REMEMBERED_MATCHES_MAX};

/// A match that took fewer steps is cheap enough to repeat.
const REMEMBERED_STEPS_MIN: usize = 128;

type Verdict<'a> = Result<(), Failure<'a>>;

/// `depth` is the part of [`CHECK_DEPTH_MAX`] that the caller has used.
pub fn check<'a>(graph: &'a Graph, node: NodeId, value: &'a Value, steps: &mut Steps, depth: usize) -> Verdict<'a> {
    let mut checker = Checker {
        graph,
        steps,
        depth,
        resources: Vec::new(),
        text: String::new(),
        untried: 0,
        matches: BTreeSet::new(),
    };
    checker.visit(node, At { value, level: 0 }, &mut [])
}

/// A value, and how deep it is in the record.
#[derive(Clone, Copy)]
struct At<'v> {
    value: &'v Value,
    level: usize,
}

impl<'v> At<'v> {
    fn inner(self, value: &'v Value) -> Self {
        Self { value, level: self.level + 1 }
    }

    fn fails(self, cause: Cause<'v>) -> Failure<'v> {
        Failure { value: self.value, level: self.level, cause }
    }

    fn unless_stopped<T>(self, result: Result<T, Stop>) -> Result<T, Failure<'v>> {
        result.map_err(|stop| self.fails(Cause::Stop(stop)))
    }

    fn require(self, holds: bool, cause: Cause<'v>) -> Verdict<'v> {
        if holds { Ok(()) } else { Err(self.fails(cause)) }
    }

    fn count(self, counted: Counted, counts: &'v Counts, found: usize) -> Verdict<'v> {
        self.require((counts.min..=counts.max).contains(&found), Cause::Count(counted, counts, found))
    }
}

struct Checker<'g, 's> {
    graph: &'g Graph,
    steps: &'s mut Steps,
    depth: usize,
    /// The resources of the schemas that are being applied, outermost first. Only dynamic references need them.
    resources: Vec<ResourceId>,
    /// A buffer for canonical texts.
    text: String,
    /// How many of the alternatives that are being applied have further branches to try.
    untried: usize,
    /// The arrays and objects that have matched a schema with alternatives. Further branches do not check them again.
    matches: BTreeSet<(NodeId, *const Value)>,
}

impl<'g: 'v, 'v> Checker<'g, '_> {
    fn visit(&mut self, id: NodeId, at: At<'v>, evaluated: &mut [bool]) -> Verdict<'v> {
        let node = &self.graph.nodes[id];
        at.unless_stopped(self.steps.take_for(at.value.as_number().map_or("", Number::as_str)))?;
        at.require(self.depth < CHECK_DEPTH_MAX, Cause::Stop(Stop::Depth))?;
        let key = self.can_remember(node, at, evaluated).then_some((id, ptr::from_ref(at.value)));
        if key.is_some_and(|key| self.matches.contains(&key)) {
            return Ok(());
        }
        let (resources, steps_left) = (self.resources.len(), self.steps.left());
        if !self.graph.dynamic_anchors.is_empty() && self.resources.last() != Some(&node.resource) {
            self.resources.push(node.resource);
        }
        self.depth += 1;
        let verdict = match (at.value, &node.objects, &node.arrays) {
            (Value::Object(object), Some(rules), _) if let Some(rest) = rules.unevaluated => {
                self.with_unevaluated(node, rest, at, &mut object.iter().map(|member| member.1), evaluated)
            }
            (Value::Array(items), _, Some(rules)) if let Some(rest) = rules.unevaluated => {
                self.with_unevaluated(node, rest, at, &mut items.iter(), evaluated)
            }
            _ => self.keywords(node, at, evaluated),
        };
        self.depth -= 1;
        self.resources.truncate(resources);
        if let Some(key) = key
            && verdict.is_ok()
            && self.untried > 0
            && steps_left - self.steps.left() >= REMEMBERED_STEPS_MIN
            && self.matches.len() < REMEMBERED_MATCHES_MAX
        {
            self.matches.insert(key);
        }
        verdict
    }

    /// The result must depend only on the schema and the value. An `allOf` comes before the alternatives, and only a `not` and
    /// an `if` follow them.
    fn can_remember(&self, node: &Node, at: At<'v>, evaluated: &[bool]) -> bool {
        matches!(at.value, Value::Array(_) | Value::Object(_))
            && node.applied.iter().rev().take(3).any(|applied| matches!(applied, Applied::Alternatives(_)))
            && evaluated.is_empty()
            && self.graph.dynamic_anchors.is_empty()
    }

    fn with_unevaluated(
        &mut self,
        node: &'g Node,
        rest: NodeId,
        at: At<'v>,
        members: &mut dyn ExactSizeIterator<Item = &'v Value>,
        evaluated: &mut [bool],
    ) -> Verdict<'v> {
        let mut own = self.flags(at, members.len())?;
        self.keywords(node, at, &mut own)?;
        for (member, _) in members.zip(own).filter(|(_, is_evaluated)| !is_evaluated) {
            self.visit(rest, at.inner(member), &mut [])?;
        }
        evaluated.fill(true);
        Ok(())
    }

    fn keywords(&mut self, node: &'g Node, at: At<'v>, evaluated: &mut [bool]) -> Verdict<'v> {
        self.type_and_value(node, at)?;
        match at.value {
            Value::Number(number) if let Some(rules) = &node.numbers => self.number(rules, at, number),
            Value::String(text) if let Some(rules) = &node.strings => self.string(rules, at, text),
            Value::Array(items) if let Some(rules) = &node.arrays => self.array(rules, at, items, evaluated),
            Value::Object(object) if let Some(rules) = &node.objects => self.object(rules, at, object, evaluated),
            _ => Ok(()),
        }?;
        for applied in &node.applied {
            self.applied(applied, at, evaluated)?;
        }
        Ok(())
    }

    fn type_and_value(&mut self, node: &'g Node, at: At<'v>) -> Verdict<'v> {
        let found = Types::of(at.value);
        at.require(node.types.overlaps(found), Cause::Type(node.types))?;
        let Some(values) = &node.values else { return Ok(()) };
        if !node.applied.is_empty() || node.possible.overlaps(found) {
            self.write_canonical(at)?;
            if node.lists(&self.text) {
                return Ok(());
            }
        }
        Err(at.fails(Cause::NotListed(values)))
    }

    fn applied(&mut self, applied: &'g Applied, at: At<'v>, evaluated: &mut [bool]) -> Verdict<'v> {
        let next = match *applied {
            Applied::Also(next) => next,
            Applied::Alternatives(ref alternatives) => return self.alternatives(alternatives, at, evaluated),
            Applied::Not(refused) => return at.require(self.attempt(refused, at, &mut [])?.is_err(), Cause::Not),
            Applied::If { condition, then, otherwise } => {
                self.attempt(condition, at, evaluated)?.map_or(otherwise, |()| then)
            }
            Applied::Dynamic { target, anchors } => {
                at.unless_stopped(self.steps.take(self.resources.len()))?;
                let anchors = &self.graph.dynamic_anchors[anchors];
                let outermost =
                    self.resources.iter().find_map(|it| anchors.binary_search_by_key(it, |anchor| anchor.0).ok());
                outermost.map_or(target, |index| anchors[index].1)
            }
        };
        self.visit(next, at, evaluated)
    }

    /// Applies a schema that may fail. The outer error is a [`Stop`]. A failed schema has evaluated nothing.
    fn attempt(&mut self, id: NodeId, at: At<'v>, evaluated: &mut [bool]) -> Result<Verdict<'v>, Failure<'v>> {
        let mut own = self.flags(at, evaluated.len())?;
        match self.visit(id, at, &mut own) {
            Ok(()) => evaluated.iter_mut().zip(own).for_each(|(flag, own)| *flag |= own),
            Err(failure) if failure.stop().is_some() => return Err(failure),
            Err(failure) => return Ok(Err(failure)),
        }
        Ok(Ok(()))
    }

    fn alternatives(&mut self, alternatives: &'g Alternatives, at: At<'v>, evaluated: &mut [bool]) -> Verdict<'v> {
        let mut matched = None;
        let mut nearest = at.fails(Cause::NoAlternative(alternatives));
        // A wrong type or constant of the value itself says nothing about the branch that was meant.
        let mut rank = (at.level, 1);
        let (branches, unlisted) = self.select(alternatives, at)?;
        let mut branches = branches.peekable();
        while let Some(index) = branches.next() {
            let has_more = usize::from(branches.peek().is_some());
            self.untried += has_more;
            let verdict = self.attempt(alternatives.branches[index], at, evaluated);
            self.untried -= has_more;
            match (verdict?, matched) {
                (Ok(()), _) if !alternatives.is_exclusive && evaluated.is_empty() => return Ok(()),
                (Ok(()), Some(first)) if alternatives.is_exclusive => {
                    return Err(at.fails(Cause::SeveralAlternatives(first, index)));
                }
                (Ok(()), _) => matched = Some(index),
                (Err(failure), _) if failure.rank() > rank => (nearest, rank) = (failure, failure.rank()),
                (Err(_), _) => {}
            }
        }
        matched.map(drop).ok_or_else(|| unlisted.filter(|it| it.rank() > rank).unwrap_or(nearest))
    }

    /// The branches that the value can match, and the failure of its constant if no branch lists it.
    fn select(
        &mut self,
        alternatives: &'g Alternatives,
        at: At<'v>,
    ) -> Result<(Branches<'g>, Option<Failure<'v>>), Failure<'v>> {
        let all = Ok((Branches::All(0..alternatives.branches.len()), None));
        let Some(selector) = &alternatives.selector else { return all };
        at.unless_stopped(self.steps.take_for_search(selector.property.as_deref().unwrap_or("")))?;
        let constant = selector.property.as_ref().map_or(Some(at), |name| at.value.get(name).map(|it| at.inner(it)));
        // The canonical text of an array or object can be long.
        let Some(constant) = constant.filter(|it| !matches!(it.value, Value::Array(_) | Value::Object(_))) else {
            return all;
        };
        self.write_canonical(constant)?;
        let branches = selector.select(&self.text);
        let unlisted = match branches {
            Branches::Selected { listed: [], .. } => self.attempt(selector.first, constant, &mut [])?.err(),
            _ => None,
        };
        Ok((branches, unlisted))
    }

    fn number(&mut self, rules: &'g NumberRules, at: At<'v>, number: &Number) -> Verdict<'v> {
        for bound in &rules.bounds {
            at.unless_stopped(self.steps.take(3 + (number.as_str().len() + bound.limit.as_str().len()) / 4))?;
            at.require(bound.allows(number), Cause::Bound(bound))?;
        }
        let Some(divisor) = &rules.multiple_of else { return Ok(()) };
        // The division takes a step for each digit, and an exponent adds up to 128.
        let zeros = if number.is_integer() && divisor.is_integer() { 0 } else { 128 };
        at.unless_stopped(self.steps.take(number.as_str().len() + divisor.as_str().len() + zeros))?;
        at.require(number.decimal().is_multiple_of(divisor.decimal()) == Some(true), Cause::MultipleOf(divisor))
    }

    fn string(&mut self, rules: &'g StringRules, at: At<'v>, text: &str) -> Verdict<'v> {
        at.unless_stopped(self.steps.take_for(text))?;
        at.count(Counted::Length, &rules.length, text.chars().count())?;
        let Some(pattern) = &rules.pattern else { return Ok(()) };
        at.require(at.unless_stopped(pattern.is_found_in(text, self.steps))?, Cause::Pattern(pattern))
    }

    fn array(&mut self, rules: &'g ArrayRules, at: At<'v>, items: &'v [Value], evaluated: &mut [bool]) -> Verdict<'v> {
        at.count(Counted::Items, &rules.count, items.len())?;
        for (index, item) in items.iter().enumerate() {
            let Some(schema) = rules.prefix.get(index).copied().or(rules.rest) else { break };
            self.visit(schema, at.inner(item), &mut [])?;
            mark(evaluated, index);
        }
        if let Some(contains) = &rules.contains {
            let mut found = 0;
            for (index, item) in items.iter().enumerate() {
                if self.attempt(contains.schema, at.inner(item), &mut [])?.is_ok() {
                    found += 1;
                    mark(if contains.evaluates { evaluated } else { &mut [] }, index);
                }
            }
            at.count(Counted::Contains, &contains.count, found)?;
        }
        if rules.is_unique { self.unique(at, items) } else { Ok(()) }
    }

    fn unique(&mut self, at: At<'v>, items: &'v [Value]) -> Verdict<'v> {
        let mut seen = HashSet::new();
        for item in items {
            at.unless_stopped(self.steps.take(8))?;
            self.write_canonical(at.inner(item))?;
            at.inner(item).require(seen.insert(self.text.clone()), Cause::Repeated)?;
        }
        Ok(())
    }

    fn object(
        &mut self,
        rules: &'g ObjectRules,
        at: At<'v>,
        object: &'v Object,
        evaluated: &mut [bool],
    ) -> Verdict<'v> {
        for (index, (name, value)) in object.iter().enumerate() {
            let member = at.inner(value);
            member.unless_stopped(self.steps.take_for_search(name))?;
            let mut is_listed = false;
            if let Some(&schema) = named(&rules.properties, name) {
                is_listed = true;
                self.visit(schema, member, &mut [])?;
            }
            for (pattern, schema) in &rules.patterns {
                if member.unless_stopped(pattern.is_found_in(name, self.steps))? {
                    is_listed = true;
                    self.visit(*schema, member, &mut [])?;
                }
            }
            if let Some(schema) = rules.additional.filter(|_| !is_listed) {
                self.visit(schema, member, &mut [])?;
            }
            if is_listed || rules.additional.is_some() {
                mark(evaluated, index);
            }
            if let Some(&schema) = named(&rules.dependent_schemas, name) {
                self.visit(schema, at, evaluated)?;
            }
        }
        self.names(rules, at, object)
    }

    fn names(&mut self, rules: &'g ObjectRules, at: At<'v>, object: &'v Object) -> Verdict<'v> {
        at.count(Counted::Properties, &rules.count, object.len())?;
        for name in &rules.required {
            at.unless_stopped(self.steps.take_for_search(name))?;
            at.require(object.get(name).is_some(), Cause::Missing(name))?;
        }
        for (name, _) in object.iter() {
            for needed in named(&rules.dependent_names, name).into_iter().flatten() {
                at.unless_stopped(self.steps.take_for_search(needed))?;
                at.require(object.get(needed).is_some(), Cause::MissingDependency(name, needed))?;
            }
            if let Some(schema) = rules.names {
                let value = Value::String(name.to_owned());
                let stop = self.visit(schema, At { value: &value, level: at.level }, &mut []).map_err(|it| it.stop());
                stop.map_err(|stop| at.fails(stop.map_or(Cause::Name(name), Cause::Stop)))?;
            }
        }
        Ok(())
    }

    fn write_canonical(&mut self, at: At<'v>) -> Verdict<'v> {
        self.text.clear();
        at.value.write_canonical(&mut self.text);
        // Writing a string only copies it. A number can be much longer than its canonical text.
        let bytes = if at.value.as_str().is_some() { self.text.len() / 4 } else { at.value.memory_bytes() / 4 };
        at.unless_stopped(self.steps.take(bytes))
    }

    fn flags(&mut self, at: At<'v>, count: usize) -> Result<Vec<bool>, Failure<'v>> {
        at.unless_stopped(self.steps.take(count))?;
        Ok(vec![false; count])
    }
}

fn mark(evaluated: &mut [bool], index: usize) {
    if let Some(flag) = evaluated.get_mut(index) {
        *flag = true;
    }
}
