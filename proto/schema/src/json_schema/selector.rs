//! Finds the branches of a `oneOf` or `anyOf` that a value can match, by their `const` or `enum`.
//!
//! The constant is the value itself, as in a list of codes, or one property, such as `kind`. A selector leaves out only
//! branches that would fail, so the verdict is the same without it.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Applied, Node, NodeId};
use super::steps::{Steps, Stop};
use crate::json::Value;
use crate::limits::SELECTORS_BYTES_MAX;

/// How many schemas are searched for constants along `$ref` and `allOf`, from one branch or property.
const PARTS_MAX: usize = 16;

#[derive(PartialEq)]
pub struct Selector {
    /// `None` stands for the value itself.
    pub property: Option<String>,
    /// The schema with the constants of the first branch that has any. It explains a value that no branch lists.
    pub first: NodeId,
    /// Each canonical text with the index of a branch that lists it, in ascending order.
    listed: Box<[(String, usize)]>,
    /// The indexes of the branches without a constant, in ascending order.
    open: Box<[usize]>,
}

/// The constants of one branch.
struct Constants<'a> {
    branch: usize,
    node: NodeId,
    values: &'a [(String, Value)],
}

/// Gives the alternatives their selectors until the limit is reached. Returns their memory.
pub fn add_selectors(nodes: &mut [Node]) -> usize {
    // Each byte counts as a step, so one count limits time and memory.
    let (mut steps, mut bytes) = (Steps::new(SELECTORS_BYTES_MAX), 0);
    for id in 0..nodes.len() {
        for index in 0..nodes[id].applied.len() {
            if let Applied::Alternatives(alternatives) = &nodes[id].applied[index]
                && let Ok(Some(selector)) = Selector::new(nodes, &alternatives.branches, &mut steps)
                && let Applied::Alternatives(alternatives) = &mut nodes[id].applied[index]
            {
                bytes += selector.memory_bytes();
                alternatives.selector = Some(Box::new(selector));
            }
        }
    }
    bytes
}

impl Selector {
    fn new(nodes: &[Node], branches: &[NodeId], steps: &mut Steps) -> Result<Option<Self>, Stop> {
        let variety = |all: &[Constants<'_>]| {
            all.iter().map(|it| it.values.first().map(|value| &value.0)).collect::<BTreeSet<_>>().len()
        };
        let best = constants(nodes, branches, steps)?.into_iter().max_by_key(|it| variety(&it.1));
        let Some((property, all)) = best.filter(|it| variety(&it.1) > 1) else { return Ok(None) };
        steps.take(size_of::<Self>() + property.map_or(0, str::len) + size_of_val(branches))?;
        let mut listed = Vec::new();
        for constants in &all {
            for (text, _) in constants.values {
                steps.take(size_of::<(String, usize)>() + text.len())?;
                listed.push((text.clone(), constants.branch));
            }
        }
        listed.sort_unstable();
        let open =
            (0..branches.len()).filter(|index| all.binary_search_by_key(index, |it| it.branch).is_err()).collect();
        Ok(Some(Self { property: property.map(str::to_owned), first: all[0].node, listed: listed.into(), open }))
    }

    fn memory_bytes(&self) -> usize {
        let texts: usize = self.listed.iter().map(|it| &it.0).chain(&self.property).map(String::len).sum();
        size_of::<Self>() + size_of_val(&*self.listed) + size_of_val(&*self.open) + texts
    }

    /// The branches for the constant with this canonical text.
    pub fn select(&self, canonical: &str) -> Branches<'_> {
        let rest = &self.listed[self.listed.partition_point(|it| it.0.as_str() < canonical)..];
        Branches::Selected { listed: &rest[..rest.partition_point(|it| it.0 == canonical)], open: &self.open }
    }
}

/// Indexes of branches, in ascending order.
pub enum Branches<'a> {
    All(std::ops::Range<usize>),
    Selected { listed: &'a [(String, usize)], open: &'a [usize] },
}

impl Iterator for Branches<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        match self {
            Self::All(all) => all.next(),
            Self::Selected { listed, open } => {
                let is_open = open.first().is_some_and(|&open| listed.first().is_none_or(|it| open < it.1));
                if is_open { open.split_off_first().copied() } else { listed.split_off_first().map(|it| it.1) }
            }
        }
    }
}

/// The constants of the branches for each property, and for the value itself.
fn constants<'a>(
    nodes: &'a [Node],
    branches: &[NodeId],
    steps: &mut Steps,
) -> Result<BTreeMap<Option<&'a str>, Vec<Constants<'a>>>, Stop> {
    let mut found: BTreeMap<_, Vec<Constants<'_>>> = BTreeMap::new();
    for (branch, &id) in branches.iter().enumerate() {
        let objects = parts(nodes, id, steps)?.into_iter().filter_map(|part| nodes[part].objects.as_ref());
        let properties = objects.flat_map(|rules| &rules.properties).map(|it| (Some(it.0.as_str()), it.1));
        for (property, id) in properties.chain([(None, id)]) {
            for node in parts(nodes, id, steps)? {
                let Some(values) = &nodes[node].values else { continue };
                let compared = property.map_or(0, str::len) + values.first().map_or(0, |it| it.0.len());
                steps.take(size_of::<Constants<'_>>() + compared)?;
                let all = found.entry(property).or_default();
                // A common base may list all kinds, and the branch only its own.
                let shorter = all.pop_if(|it| it.branch == branch).filter(|it| it.values.len() <= values.len());
                all.push(shorter.unwrap_or(Constants { branch, node, values }));
            }
        }
    }
    Ok(found)
}

/// A schema, and others that every matching value also matches.
fn parts(nodes: &[Node], id: NodeId, steps: &mut Steps) -> Result<Vec<NodeId>, Stop> {
    let (mut parts, mut next) = (vec![id], 0);
    while let Some(&id) = parts.get(next) {
        steps.take(size_of::<NodeId>())?;
        let applied = nodes[id].applied.iter().take(PARTS_MAX - parts.len());
        parts.extend(applied.filter_map(|it| if let Applied::Also(other) = it { Some(*other) } else { None }));
        next += 1;
    }
    Ok(parts)
}
