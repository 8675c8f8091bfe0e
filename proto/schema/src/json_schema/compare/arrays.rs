//! Items. The positions of a tuple follow the same rules as the properties of an object.

use super::scalars::tightest;
use super::{Comparison, Parts, Segment, Verdict};
use crate::json_schema::model::{ANY, ArrayRules, Contains, Counted, Graph, NEVER, Node, NodeId, Types};
use crate::json_schema::steps::Stop;

/// The schema of all items from a position on.
#[derive(Clone, Copy)]
struct Rest {
    schema: NodeId,
    from: usize,
}

/// The rules of all parts of the writer.
struct Written<'a> {
    rules: Vec<&'a ArrayRules>,
    rests: Vec<Rest>,
}

impl Written<'_> {
    /// The schemas of an item. Those of tuples come first.
    fn applying(&self, index: usize) -> Vec<NodeId> {
        let listed = self.rules.iter().filter_map(|rules| rules.prefix.get(index).copied());
        listed.chain(self.rests.iter().filter(|rest| rest.from <= index).map(|rest| rest.schema)).collect()
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn arrays(&mut self, node: &'a Node, read: &'a ArrayRules, writer: &Parts<'a>) -> Verdict {
        let mut written = Written { rules: Vec::new(), rests: Vec::new() };
        for &node in &writer.nodes {
            written.rules.extend(node.arrays.as_deref());
            written.rests.extend(self.rest_of_items(self.writer, node)?);
        }
        self.steps.take(read.prefix.len())?;
        let count = tightest(written.rules.iter().map(|rules| rules.count));
        let mut holds = self.counts(Counted::Items, read.count, count);
        if read.is_unique && count.max > 1 && !written.rules.iter().any(|rules| rules.is_unique) {
            let cause = format_args!("the reader has uniqueItems, and the writer does not");
            holds = self.refuse(None, "UNIQUE_ITEMS_ADDED", cause, "remove uniqueItems from the reader");
        }
        for (index, &schema) in read.prefix.iter().enumerate().take(count.max) {
            holds &= self.is_decided(holds) || self.item(index, schema, &written)?;
        }
        if let Some(rest) = self.rest_of_items(self.reader, node)? {
            let tuples = written.rules.iter().map(|rules| rules.prefix.len());
            let listed = tuples.chain(written.rests.iter().map(|rest| rest.from)).fold(rest.from, usize::max);
            self.steps.take(listed)?;
            for index in rest.from..listed.min(count.max) {
                holds &= self.is_decided(holds) || self.removed_item(index, rest.schema, &written)?;
            }
            holds &= self.is_decided(holds) || listed >= count.max || self.other_items(rest.schema, &written)?;
        }
        if let Some(contains) = &read.contains {
            holds &= self.is_decided(holds) || self.contains(contains, &written)?;
        }
        Ok(holds)
    }

    /// There is none if any items may follow.
    fn rest_of_items(&mut self, graph: &'a Graph, node: &'a Node) -> Result<Option<Rest>, Stop> {
        let Some(own) = node.arrays.as_deref() else { return Ok(None) };
        let rest = match (own.rest, own.unevaluated) {
            (Some(schema), _) => Rest { schema, from: own.prefix.len() },
            (None, Some(schema)) => {
                let listed: Vec<_> =
                    self.reachable(graph, node, true)?.iter().filter_map(|it| it.arrays.as_deref()).collect();
                if listed[1..].iter().any(|rules| rules.rest.or(rules.unevaluated).is_some_and(|it| it != NEVER)) {
                    return Ok(None);
                }
                Rest { schema, from: listed.iter().fold(0, |from, rules| from.max(rules.prefix.len())) }
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(rest).filter(|rest| rest.schema != ANY))
    }

    fn item(&mut self, index: usize, read: NodeId, written: &Written<'a>) -> Verdict {
        self.steps.take(written.rules.len())?;
        let schemas = written.applying(index);
        if self.accepts_any(read, &schemas, Types::ALL)? {
            return Ok(true);
        }
        let field = Segment::Item(index);
        let Some(&first) = schemas.first() else {
            let cause = format_args!(
                "only the reader has this item, and the writer is open, so its arrays may have any value here"
            );
            let remedy =
                "an item can be added only if the writer allows no further items, as with \"additionalItems\": false";
            return Ok(self.refuse(Some(field), "ITEM_ADDED_TO_OPEN_CONTENT_MODEL", cause, remedy));
        };
        if written.rules.iter().all(|rules| rules.prefix.len() <= index) {
            let cause = format_args!("only the reader has this item, and refuses values that the writer allows for it");
            let remedy = "accept what the writer allows for further items";
            self.refuse(Some(field), "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", cause, remedy);
        }
        self.reads_within(field, read, first)
    }

    fn removed_item(&mut self, index: usize, rest: NodeId, written: &Written<'a>) -> Verdict {
        self.steps.take(written.rules.len())?;
        let schemas = written.applying(index);
        if self.accepts_any(rest, &schemas, Types::ALL)? {
            return Ok(true);
        }
        let field = Segment::Item(index);
        if rest == NEVER {
            let cause = format_args!("only the writer has this item, and the reader is closed, so it refuses the item");
            let remedy = "keep the item in the reader, or allow further items";
            return Ok(self.refuse(Some(field), "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL", cause, remedy));
        }
        let cause = format_args!("only the writer has this item, and the reader's schema for further items refuses it");
        let remedy = "keep the item in the reader, or loosen that schema";
        self.refuse(Some(field), "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", cause, remedy);
        self.reads_within(field, rest, schemas.first().map_or(ANY, |first| *first))
    }

    fn other_items(&mut self, rest: NodeId, written: &Written<'a>) -> Verdict {
        let schemas = written.applying(usize::MAX);
        if self.accepts_any(rest, &schemas, Types::ALL)? {
            return Ok(true);
        }
        match schemas.first() {
            Some(&first) if rest != NEVER => self.reads_within(Segment::OtherItems, rest, first),
            _ => {
                let rule = if rest == NEVER { "ADDITIONAL_ITEMS_REMOVED" } else { "ADDITIONAL_ITEMS_NARROWED" };
                let cause = format_args!("the writer allows items that it does not list, and the reader refuses some");
                Ok(self.refuse(None, rule, cause, "keep the writer's items or additionalItems in the reader"))
            }
        }
    }

    fn contains(&mut self, read: &Contains, written: &Written<'a>) -> Verdict {
        let has_max = read.count.max < usize::MAX;
        if read.count.min == 0 && !has_max {
            return Ok(true);
        }
        let mut counts = Vec::new();
        for other in written.rules.iter().filter_map(|rules| rules.contains.as_ref()) {
            // A wider schema matches more items, which only an upper limit can refuse.
            if self.accepts(read.schema, other.schema, Types::ALL)?
                && (!has_max || self.accepts_swapped(read.schema, other.schema, Types::ALL)?)
            {
                counts.push(other.count);
            }
        }
        if counts.is_empty() {
            let cause = format_args!("the reader's contains refuses arrays that the writer allows");
            return Ok(self.refuse(None, "CONTAINS_NARROWED", cause, "the reader may only loosen or remove contains"));
        }
        Ok(self.counts(Counted::Contains, read.count, tightest(counts.into_iter())))
    }
}
