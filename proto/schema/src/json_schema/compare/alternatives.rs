//! `anyOf`, `oneOf`, `not`, `if` and dynamic references.

use std::collections::VecDeque;

use super::{Comparison, Parts, Verdict};
use crate::json_schema::model::{Alternatives, Applied, NodeId, Types};
use crate::json_schema::steps::Stop;

/// For each branch of the reader, the index of the writer's branch that it reads.
type Partners = Vec<Option<usize>>;

impl<'a> Comparison<'a> {
    /// Only the writer has alternatives. The reader must follow from what they have in common, or accept each of them.
    pub(super) fn each_branch(&mut self, reader: &Parts<'a>, writer: &Parts<'a>, types: Types) -> Verdict {
        let was_quiet = std::mem::replace(&mut self.is_quiet, true);
        let mut holds = self.rules(reader, writer, types)?;
        for alternatives in writer.alternatives() {
            holds = holds || self.all_branches(reader.id, alternatives, types)?;
        }
        self.is_quiet = was_quiet;
        match writer.alternatives().next() {
            _ if holds || self.is_quiet => Ok(holds),
            Some(first) if !writer.nodes.iter().any(|node| node.has_rules()) => {
                self.all_branches(reader.id, first, types)
            }
            _ => self.rules(reader, writer, types),
        }
    }

    fn all_branches(&mut self, reader: NodeId, written: &Alternatives, types: Types) -> Verdict {
        self.steps.take(written.branches.len())?;
        let mut holds = true;
        for &branch in &written.branches {
            holds &= self.is_decided(holds) || self.reads(reader, branch, types)?;
        }
        Ok(holds)
    }

    pub(super) fn applied(&mut self, read: &'a Applied, writer: &Parts<'a>, types: Types) -> Verdict {
        self.step(writer.size())?;
        match read {
            Applied::Also(_) => Ok(true),
            Applied::Alternatives(read) if writer.alternatives().next().is_some() => {
                self.both_have_branches(read, writer, types)
            }
            Applied::Alternatives(read) => self.some_branch(read, writer.id, types),
            _ => self.condition(read, writer, types),
        }
    }

    /// The writer has no alternatives. Each of its types needs a branch of the reader.
    fn some_branch(&mut self, read: &Alternatives, writer: NodeId, types: Types) -> Verdict {
        self.steps.take(read.branches.len())?;
        let mut unread = Types::NONE;
        for one in types.each() {
            let mut is_read = false;
            for &branch in &read.branches {
                is_read = is_read || self.accepts(branch, writer, one)?;
            }
            unread = if is_read { unread } else { unread.or(one) };
        }
        if unread != Types::NONE && self.is_reporting() {
            let cause = format_args!("no branch of the reader's {} accepts the writer's {unread}", read.keyword());
            self.refuse(None, "SUM_TYPE_NARROWED", cause, "add a branch with the writer's schema");
            self.report_nearest(&read.branches, writer, unread)?;
        }
        Ok(unread == Types::NONE)
    }

    fn both_have_branches(&mut self, read: &'a Alternatives, writer: &Parts<'a>, types: Types) -> Verdict {
        self.step(read.branches.len())?;
        let (mut seen, mut overlaps) = (Types::NONE, false);
        for possible in read.branches.iter().map(|&branch| self.reader.nodes[branch].possible.and(types)) {
            (seen, overlaps) = (seen.or(possible), overlaps || seen.overlaps(possible));
        }
        let mut nearest: Option<(&Alternatives, Partners, Vec<usize>)> = None;
        for written in writer.alternatives().filter(|written| written.is_exclusive || !read.is_exclusive || !overlaps) {
            let (partners, alone) = self.find_partners(read, written, types)?;
            if alone.is_empty() {
                return Ok(true);
            }
            if nearest.as_ref().is_none_or(|nearest| alone.len() < nearest.2.len()) {
                nearest = Some((written, partners, alone));
            }
        }
        // The writer's alternatives may have moved into one branch, for example beside a new `null`.
        for &branch in &read.branches {
            let has_branches = self.parts(self.reader, branch)?.alternatives().next().is_some();
            if has_branches && self.accepts(branch, writer.id, types)? {
                return Ok(true);
            }
        }
        match nearest {
            Some((written, partners, alone)) => self.report_alone(read, written, &partners, &alone, types),
            None => {
                let cause = format_args!(
                    "the writer's anyOf lets a value match several branches, and the reader's oneOf does not"
                );
                Ok(self.refuse(None, "COMBINED_TYPE_CHANGED", cause, "keep anyOf in the reader"))
            }
        }
    }

    fn report_alone(
        &mut self,
        read: &Alternatives,
        written: &Alternatives,
        partners: &Partners,
        alone: &[usize],
        types: Types,
    ) -> Verdict {
        let free: Vec<NodeId> =
            read.branches.iter().zip(partners).filter(|it| it.1.is_none()).map(|it| *it.0).collect();
        let rule = if free.is_empty() { "SUM_TYPE_NARROWED" } else { "COMBINED_TYPE_SUBSCHEMAS_CHANGED" };
        for &index in alone {
            if self.is_reporting() {
                let (keyword, branch) = (written.keyword(), written.branches[index]);
                let possible = self.writer.nodes[branch].possible;
                let cause =
                    format_args!("branch {index} of the writer's {keyword} ({possible}) has no partner in the reader");
                self.refuse(None, rule, cause, "give the reader a branch of its own for each branch of the writer");
                self.report_nearest(&free, branch, types.and(possible))?;
            }
        }
        Ok(false)
    }

    /// If only one of these branches has the writer's type, reports why it does not read the writer.
    fn report_nearest(&mut self, branches: &[NodeId], writer: NodeId, types: Types) -> Result<(), Stop> {
        let mut similar = branches.iter().filter(|&&branch| self.reader.nodes[branch].possible.overlaps(types));
        if let (Some(&only), None) = (similar.next(), similar.next()) {
            self.reads(only, writer, types)?;
        }
        Ok(())
    }

    /// Gives as many of the writer's branches as possible a partner of their own, and returns those that stay alone.
    fn find_partners(
        &mut self,
        read: &Alternatives,
        written: &Alternatives,
        types: Types,
    ) -> Result<(Partners, Vec<usize>), Stop> {
        let count = read.branches.len();
        self.steps.take(count + written.branches.len())?;
        let mut partners = vec![None; count];
        let mut alone = Vec::new();
        // Branches usually keep their order, so the search begins after the last partner.
        let mut start = 0;
        'branches: for (index, &branch) in written.branches.iter().enumerate() {
            if !self.writer.nodes[branch].possible.overlaps(types) {
                continue;
            }
            for candidate in (start..count).chain(0..start) {
                self.steps.take(1)?;
                if partners[candidate].is_none() && self.accepts(read.branches[candidate], branch, types)? {
                    (partners[candidate], start) = (Some(index), candidate + 1);
                    continue 'branches;
                }
            }
            if !self.take_over(read, written, index, &mut partners, types)? {
                alone.push(index);
            }
        }
        Ok((partners, alone))
    }

    /// Searches a chain in which `new` takes the partner of a branch that can take another, until one takes a free partner.
    fn take_over(
        &mut self,
        read: &Alternatives,
        written: &Alternatives,
        new: usize,
        partners: &mut Partners,
        types: Types,
    ) -> Verdict {
        // For each visited branch of the reader: the writer's branch that wants it, and the partner which that one gives up.
        let mut wanted: Vec<Option<(usize, Option<usize>)>> = vec![None; partners.len()];
        let mut searching = VecDeque::from([(new, None)]);
        while let Some((index, given_up)) = searching.pop_front() {
            self.steps.take(partners.len())?;
            for candidate in 0..partners.len() {
                if wanted[candidate].is_some()
                    || !self.accepts(read.branches[candidate], written.branches[index], types)?
                {
                    continue;
                }
                wanted[candidate] = Some((index, given_up));
                if let Some(holder) = partners[candidate] {
                    searching.push_back((holder, Some(candidate)));
                    continue;
                }
                let mut free = Some(candidate);
                while let Some(partner) = free
                    && let Some((taker, given_up)) = wanted[partner]
                {
                    (partners[partner], free) = (Some(taker), given_up);
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A `not`, `if` or dynamic reference of the reader needs one of the writer, unless it refuses none of the writer's values.
    fn condition(&mut self, read: &'a Applied, writer: &Parts<'a>, types: Types) -> Verdict {
        let is_harmless = match *read {
            Applied::Not(refused) => !self.reader.nodes[refused].possible.overlaps(types),
            Applied::If { then, otherwise, .. } => {
                self.accepts(then, writer.id, types)? && self.accepts(otherwise, writer.id, types)?
            }
            _ => false,
        };
        if is_harmless {
            return Ok(true);
        }
        let mut has_one = false;
        for written in
            writer.applied().filter(|written| std::mem::discriminant(*written) == std::mem::discriminant(read))
        {
            has_one = true;
            if self.follows(read, written, types)? {
                return Ok(true);
            }
        }
        let (keyword, rules, remedy) = match read {
            Applied::Not(_) => ("not", ["NOT_ADDED", "NOT_TYPE_EXTENDED"], "the reader's not may only refuse less"),
            Applied::If { .. } => {
                ("if", ["CONDITION_ADDED", "CONDITION_CHANGED"], "keep the schema in if, and only loosen then and else")
            }
            _ => (
                "dynamic reference",
                ["DYNAMIC_REF_ADDED", "DYNAMIC_REF_CHANGED"],
                "only loosen the schemas with its anchor",
            ),
        };
        let cause = format_args!("the reader's {keyword} may refuse values that the writer allows");
        Ok(self.refuse(None, rules[usize::from(has_one)], cause, remedy))
    }

    fn follows(&mut self, read: &Applied, written: &Applied, types: Types) -> Verdict {
        Ok(match (read, written) {
            (Applied::Not(read), Applied::Not(written)) => self.accepts_swapped(*read, *written, types)?,
            (
                Applied::If { condition, then, otherwise },
                Applied::If { condition: other, then: first, otherwise: second },
            ) => {
                self.accepts(*condition, *other, types)?
                    && self.accepts_swapped(*condition, *other, types)?
                    && self.accepts(*then, *first, types)?
                    && self.accepts(*otherwise, *second, types)?
            }
            (Applied::Dynamic { target, anchors }, Applied::Dynamic { target: other, anchors: others }) => {
                let (read, written) = (&self.reader.dynamic_anchors[*anchors], &self.writer.dynamic_anchors[*others]);
                self.steps.take(read.len())?;
                let mut holds = read.len() == written.len() && self.accepts(*target, *other, types)?;
                for (read, written) in read.iter().zip(written) {
                    holds = holds && self.accepts(read.1, written.1, types)?;
                }
                holds
            }
            _ => false,
        })
    }
}
