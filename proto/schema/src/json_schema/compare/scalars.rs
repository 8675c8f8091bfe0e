//! Types, lists of values, bounds and patterns: the reader may only loosen them.

use super::{Comparison, Parts, Verdict};
use crate::json::{Number, Value};
use crate::json_schema::check::check;
use crate::json_schema::model::{Bound, Counted, Counts, Node, NodeId, NumberRules, StringRules, Types};
use crate::text::excerpt;

impl<'a> Comparison<'a> {
    pub(super) fn types(&mut self, reader: &Parts<'a>, written: Types) -> bool {
        let read = reader.types();
        if written.without(read) == Types::NONE {
            return true;
        }
        let rule = if written.overlaps(read) { "TYPE_NARROWED" } else { "TYPE_CHANGED" };
        let cause = format_args!("the writer allows {written}, and the reader accepts {read}");
        self.refuse(
            None,
            rule,
            cause,
            "let the reader accept the writer's types too, or use a new property for the new type",
        )
    }

    /// The writer has an `enum` or `const`, so each of its values can be tried.
    pub(super) fn listed_values(
        &mut self,
        reader: NodeId,
        writer: NodeId,
        values: &[(String, Value)],
        types: Types,
    ) -> Verdict {
        let mut holds = true;
        for (text, value) in values {
            self.steps.take_for(text)?;
            if self.is_decided(holds) || !types.overlaps(Types::of(value)) {
                continue;
            }
            // A level of a comparison takes about as much of the stack as one of a check.
            let Err(refusal) = check(self.reader, reader, value, &mut self.steps, self.depth) else { continue };
            let written = check(self.writer, writer, value, &mut self.steps, self.depth);
            if let Some(stop) = refusal.stop().or(written.err().and_then(|failure| failure.stop())) {
                return Err(stop);
            }
            if written.is_ok() {
                holds = false;
                if self.is_reporting() {
                    let (text, why) = (value.to_string(), refusal.explain(value));
                    let cause = format_args!("the writer allows {}, and the reader refuses it: {why}", excerpt(&text));
                    self.refuse(None, "ENUM_ARRAY_NARROWED", cause, "keep the value in the reader");
                }
            }
        }
        Ok(holds)
    }

    pub(super) fn scalars(&mut self, reader: &'a Node, writer: &Parts<'a>, types: Types) -> Verdict {
        let mut holds = true;
        if reader.values.is_some() {
            let mut unlisted = types;
            for (all, texts) in [(Types::NULL, &["null"][..]), (Types::BOOLEAN, &["false", "true"])] {
                unlisted = if texts.iter().all(|text| reader.lists(text)) { unlisted.without(all) } else { unlisted };
            }
            let cause = format_args!("the reader has an enum or const, and the writer allows other values");
            holds &= unlisted == Types::NONE || self.refuse(None, "ENUM_ADDED", cause, "remove it from the reader");
        }
        if let Some(rules) = reader.numbers.as_ref().filter(|_| types.overlaps(Types::NUMBER)) {
            let written: Vec<_> = writer.nodes.iter().filter_map(|node| node.numbers.as_deref()).collect();
            for bound in &rules.bounds {
                holds &= self.bound(bound, &written)?;
            }
            if let Some(divisor) = &rules.multiple_of {
                holds &= self.multiple_of(divisor, &written, types)?;
            }
        }
        if let Some(rules) = reader.strings.as_ref().filter(|_| types.overlaps(Types::STRING)) {
            let written: Vec<_> = writer.nodes.iter().filter_map(|node| node.strings.as_deref()).collect();
            holds &= self.counts(Counted::Length, rules.length, tightest(written.iter().map(|rules| rules.length)));
            holds &= self.pattern(rules, &written)?;
        }
        Ok(holds)
    }

    fn bound(&mut self, read: &Bound, written: &[&NumberRules]) -> Verdict {
        let mut other = None;
        for bound in written.iter().flat_map(|rules| &rules.bounds).filter(|bound| bound.is_upper == read.is_upper) {
            self.steps.take(read.limit.as_str().len() + bound.limit.as_str().len())?;
            if read.allows(&bound.limit) || (bound.is_exclusive && bound.limit.decimal() == read.limit.decimal()) {
                return Ok(true);
            }
            other = Some(bound);
        }
        let [added, tightened] = match (read.is_upper, read.is_exclusive) {
            (false, false) => ["MINIMUM_ADDED", "MINIMUM_INCREASED"],
            (false, true) => ["EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"],
            (true, false) => ["MAXIMUM_ADDED", "MAXIMUM_DECREASED"],
            (true, true) => ["EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"],
        };
        let other = other.map(|bound| (bound.keyword(), bound.limit.as_str()));
        Ok(self.tightened([added, tightened], (read.keyword(), read.limit.as_str()), other))
    }

    fn multiple_of(&mut self, read: &Number, written: &[&NumberRules], types: Types) -> Verdict {
        let one = (!types.overlaps(Types::FRACTION)).then(|| Number::from(1));
        let mut divisors = written.iter().filter_map(|rules| rules.multiple_of.as_ref());
        for divisor in divisors.clone().chain(&one) {
            self.steps.take(128 + read.as_str().len() + divisor.as_str().len())?;
            if divisor.decimal().is_multiple_of(read.decimal()) == Some(true) {
                return Ok(true);
            }
        }
        let other = divisors.next().map(|divisor| ("multipleOf", divisor.as_str()));
        Ok(self.tightened(["MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"], ("multipleOf", read.as_str()), other))
    }

    fn pattern(&mut self, read: &StringRules, written: &[&StringRules]) -> Verdict {
        let Some(read) = &read.pattern else { return Ok(true) };
        let mut other = None;
        for pattern in written.iter().filter_map(|rules| rules.pattern.as_ref()) {
            self.steps.take_for(pattern.source())?;
            if pattern == read {
                return Ok(true);
            }
            other = Some(pattern);
        }
        let rule = if other.is_some() { "PATTERN_CHANGED" } else { "PATTERN_ADDED" };
        let other = other.map_or("none".into(), |pattern| excerpt(pattern.source()));
        let read = excerpt(read.source());
        let cause = format_args!("the reader has the pattern {read}, and the writer has {other}");
        Ok(self.refuse(None, rule, cause, "patterns are compared as text; keep the writer's pattern, or remove it"))
    }

    pub(super) fn counts(&mut self, counted: Counted, read: Counts, written: Counts) -> bool {
        let (min_rules, max_rules) = match counted {
            Counted::Length => {
                (["MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"], ["MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"])
            }
            Counted::Items => (["MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"], ["MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"]),
            Counted::Properties => (
                ["MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"],
                ["MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"],
            ),
            Counted::Contains => {
                (["MIN_CONTAINS_ADDED", "MIN_CONTAINS_INCREASED"], ["MAX_CONTAINS_ADDED", "MAX_CONTAINS_DECREASED"])
            }
        };
        let ends = [
            (read.min > written.min, "min", min_rules, read.min, Some(written.min).filter(|&min| min > 0)),
            (read.max < written.max, "max", max_rules, read.max, Some(written.max).filter(|&max| max < usize::MAX)),
        ];
        for (_, end, rules, read, written) in ends.into_iter().filter(|end| end.0) {
            if self.is_reporting() {
                let (keyword, written) = (format!("{end}{counted:?}"), written.map(|count| count.to_string()));
                self.tightened(
                    rules,
                    (&keyword, &read.to_string()),
                    written.as_deref().map(|count| (&*keyword, count)),
                );
            }
        }
        ends.iter().all(|end| !end.0)
    }

    /// Reports a keyword and its value. The first rule applies if the writer has no such keyword.
    fn tightened(&mut self, rules: [&'static str; 2], read: (&str, &str), written: Option<(&str, &str)>) -> bool {
        if !self.is_reporting() {
            return false;
        }
        let text = |(keyword, value): (&str, &str)| format!("{keyword} {}", excerpt(value));
        let (read, other) = (text(read), written.map_or("none".to_owned(), text));
        let cause = format_args!("the reader has {read}, and the writer has {other}");
        self.refuse(
            None,
            rules[usize::from(written.is_some())],
            cause,
            "the reader may only loosen or remove this rule",
        )
    }
}

/// The range that remains if all of these apply.
pub fn tightest(all: impl Iterator<Item = Counts>) -> Counts {
    all.fold(Counts::default(), |a, b| Counts { min: a.min.max(b.min), max: a.max.min(b.max) })
}
