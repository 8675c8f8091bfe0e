//! Whether a reader's schema accepts every value that a writer's schema allows.
//!
//! Each side is a list of parts that all apply: the schema, and what its `$ref` and `allOf` name. Each rule of the reader must
//! follow from a rule in some part of the writer. In doubt a change is refused. Two rules accept more than is safe, as in other
//! registries: a newly required property may have a default, and the branches of a `oneOf` are taken to exclude each other.
//!
//! A pair of schemas is first compared quietly, and the verdict is remembered. Only a pair that has failed is compared again,
//! to report why.

mod alternatives;
mod arrays;
mod objects;
mod scalars;

use std::collections::{HashMap, HashSet};
use std::{fmt, ptr};

use super::model::{ANY, Alternatives, Applied, Graph, Node, NodeId, Types};
use super::steps::{Steps, Stop};
use crate::limits::{COMPARISON_DEPTH_MAX, COMPARISON_STEPS_MAX, INCOMPATIBILITIES_MAX};
use crate::{Incompatibility, RecordError};

/// A step of a comparison takes about as long as this many steps of a check or a pattern.
const STEP: usize = 8;

/// How many schemas that have only a `$ref` are passed before a pair is looked up.
const ALIASES_MAX: usize = 8;

/// `Ok(false)` is an incompatibility.
type Verdict = Result<bool, Stop>;

pub fn compare(reader: &Graph, writer: &Graph) -> Vec<Incompatibility> {
    let mut comparison = Comparison {
        reader,
        writer,
        steps: Steps::new(STEP * COMPARISON_STEPS_MAX),
        depth: 0,
        known: HashMap::new(),
        accepted: Vec::new(),
        reported: HashSet::new(),
        is_quiet: false,
        is_swapped: false,
        path: Vec::new(),
        found: Vec::new(),
    };
    let verdict = comparison.reads(reader.root, writer.root, Types::ALL);
    let mut found = comparison.found;
    match verdict {
        Ok(true) => {}
        Err(Stop::UnknownClass(char)) => found.push(Incompatibility::new(
            "",
            "PATTERN_NOT_CHECKED",
            format!("a pattern has a class \\p{{…}} that cannot be checked for {char:?}"),
            "list the characters in the pattern, or set the subject's compatibility level to NONE",
        )),
        Ok(false) | Err(_) if found.is_empty() => found.push(Incompatibility::too_complex()),
        Ok(false) | Err(_) => {}
    }
    found
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    reader: NodeId,
    writer: NodeId,
    /// Only the writer's values of these types count.
    types: Types,
    is_swapped: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Known {
    /// The pair is being compared. A cycle that meets it again assumes that it is compatible.
    Open {
        is_assumed: bool,
    },
    Done(bool),
}

/// A step of the path to a field.
#[derive(Clone, Copy)]
enum Segment<'a> {
    Property(&'a str),
    Item(usize),
    OtherItems,
}

/// A schema with all that applies to the same values without a condition.
struct Parts<'a> {
    id: NodeId,
    nodes: Vec<&'a Node>,
}

impl<'a> Parts<'a> {
    fn applied(&self) -> impl Iterator<Item = &'a Applied> {
        self.nodes.iter().flat_map(|node| &node.applied)
    }

    fn alternatives(&self) -> impl Iterator<Item = &'a Alternatives> {
        self.applied().filter_map(|applied| if let Applied::Alternatives(it) = applied { Some(it) } else { None })
    }

    fn types(&self) -> Types {
        self.nodes.iter().fold(Types::ALL, |types, node| types.and(node.types))
    }

    /// The steps for looking at all parts once.
    fn size(&self) -> usize {
        self.nodes.iter().map(|node| 1 + node.applied.len()).sum()
    }
}

struct Comparison<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    steps: Steps,
    depth: usize,
    known: HashMap<Pair, Known>,
    /// The compatible pairs in the order of their verdicts.
    accepted: Vec<Pair>,
    reported: HashSet<Pair>,
    is_quiet: bool,
    /// Reader and writer are swapped, as they do within a `not`.
    is_swapped: bool,
    path: Vec<Segment<'a>>,
    found: Vec<Incompatibility>,
}

impl<'a> Comparison<'a> {
    /// Compares two schemas, and reports the differences unless the comparison is quiet.
    fn reads(&mut self, reader: NodeId, writer: NodeId, types: Types) -> Verdict {
        if self.accepts(reader, writer, types)? {
            return Ok(true);
        }
        let pair = self.pair(reader, writer, types);
        if self.is_reporting() && self.reported.insert(pair) {
            self.compare(pair)?;
        }
        Ok(false)
    }

    /// Compares two schemas quietly.
    fn accepts(&mut self, reader: NodeId, writer: NodeId, types: Types) -> Verdict {
        self.step(1)?;
        let pair = self.pair(reader, writer, types);
        if pair.reader == ANY || pair.types == Types::NONE {
            return Ok(true);
        }
        match self.known.get_mut(&pair) {
            Some(Known::Done(verdict)) => return Ok(*verdict),
            Some(Known::Open { is_assumed }) => {
                *is_assumed = true;
                return Ok(true);
            }
            None => _ = self.known.insert(pair, Known::Open { is_assumed: false }),
        }
        let earlier = self.accepted.len();
        let was_quiet = std::mem::replace(&mut self.is_quiet, true);
        let verdict = self.compare(pair)?;
        self.is_quiet = was_quiet;
        let before = self.known.insert(pair, Known::Done(verdict));
        if verdict {
            self.accepted.push(pair);
        } else if before == Some(Known::Open { is_assumed: true }) {
            // These verdicts may rest on the wrong assumption.
            self.accepted.drain(earlier..).for_each(|pair| _ = self.known.remove(&pair));
        }
        Ok(verdict)
    }

    /// Whether the writer's schema accepts all that the reader's allows.
    fn accepts_swapped(&mut self, reader: NodeId, writer: NodeId, types: Types) -> Verdict {
        self.swap();
        let verdict = self.accepts(writer, reader, types);
        self.swap();
        verdict
    }

    fn swap(&mut self) {
        std::mem::swap(&mut self.reader, &mut self.writer);
        self.is_swapped = !self.is_swapped;
    }

    /// Whether the reader's schema accepts one of several that all apply to the writer's values.
    fn accepts_any(&mut self, reader: NodeId, writers: &[NodeId], types: Types) -> Verdict {
        for &writer in if writers.is_empty() { &[ANY] } else { writers } {
            if self.accepts(reader, writer, types)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn pair(&self, reader: NodeId, writer: NodeId, types: Types) -> Pair {
        let (reader, writer) = (behind_aliases(self.reader, reader), behind_aliases(self.writer, writer));
        Pair { reader, writer, types: types.and(self.writer.nodes[writer].possible), is_swapped: self.is_swapped }
    }

    fn compare(&mut self, pair: Pair) -> Verdict {
        if self.depth == COMPARISON_DEPTH_MAX {
            return Err(Stop::Depth);
        }
        let (reader, writer) = (self.parts(self.reader, pair.reader)?, self.parts(self.writer, pair.writer)?);
        let types = pair.types.and(writer.types());
        self.depth += 1;
        let verdict = if !self.types(&reader, types) {
            Ok(false)
        } else if let Some(values) = writer.nodes.iter().find_map(|node| node.values.as_ref()) {
            self.listed_values(reader.id, writer.id, values, types)
        } else if reader.alternatives().next().is_none() && writer.alternatives().next().is_some() {
            self.each_branch(&reader, &writer, types)
        } else {
            self.rules(&reader, &writer, types)
        };
        self.depth -= 1;
        verdict
    }

    /// Whether each rule of the reader follows from the writer's parts.
    fn rules(&mut self, reader: &Parts<'a>, writer: &Parts<'a>, types: Types) -> Verdict {
        let mut holds = true;
        let size = writer.size();
        for &node in &reader.nodes {
            self.step(size)?;
            holds &= self.scalars(node, writer, types)?;
            if let Some(rules) = node.objects.as_deref().filter(|_| types.overlaps(Types::OBJECT)) {
                holds &= self.objects(node, rules, writer)?;
            }
            if let Some(rules) = node.arrays.as_deref().filter(|_| types.overlaps(Types::ARRAY)) {
                holds &= self.arrays(node, rules, writer)?;
            }
            for applied in node.applied.iter().filter(|applied| !matches!(applied, Applied::Also(_))) {
                holds &= self.is_decided(holds) || self.applied(applied, writer, types)?;
            }
        }
        Ok(holds)
    }

    fn parts(&mut self, graph: &'a Graph, id: NodeId) -> Result<Parts<'a>, Stop> {
        Ok(Parts { id, nodes: self.reachable(graph, &graph.nodes[id], false)? })
    }

    /// A schema and those that apply to the same value. `with_conditions` adds those that apply only to some values.
    fn reachable(&mut self, graph: &'a Graph, first: &'a Node, with_conditions: bool) -> Result<Vec<&'a Node>, Stop> {
        let mut nodes = vec![first];
        let mut seen = HashSet::new();
        let mut next = Vec::new();
        let mut done = 0;
        while let Some(&node) = nodes.get(done) {
            done += 1;
            for applied in &node.applied {
                match applied {
                    Applied::Also(id) => next.push(*id),
                    _ if !with_conditions => {}
                    Applied::Alternatives(alternatives) => next.extend(&alternatives.branches),
                    Applied::If { condition, then, otherwise } => next.extend([condition, then, otherwise]),
                    Applied::Dynamic { target, .. } => next.push(*target),
                    Applied::Not(_) => {}
                }
            }
            if let Some(rules) = node.objects.as_ref().filter(|_| with_conditions) {
                next.extend(rules.dependent_schemas.iter().map(|dependency| dependency.1));
            }
            self.step(1 + next.len())?;
            let new = next.drain(..).filter(|&id| seen.insert(id)).map(|id| &graph.nodes[id]);
            nodes.extend(new.filter(|&node| !ptr::eq(node, first)));
        }
        Ok(nodes)
    }

    /// Whether a quiet comparison has failed already, so that the rest cannot change its verdict.
    fn is_decided(&self, holds: bool) -> bool {
        !holds && self.is_quiet
    }

    fn is_reporting(&self) -> bool {
        !self.is_quiet && self.found.len() < INCOMPATIBILITIES_MAX
    }

    fn step(&mut self, count: usize) -> Result<(), Stop> {
        self.steps.take(STEP * count)
    }

    /// Like [`Self::reads`], for a property or an item.
    fn reads_within(&mut self, segment: Segment<'a>, reader: NodeId, writer: NodeId) -> Verdict {
        self.path.push(segment);
        let verdict = self.reads(reader, writer, Types::ALL);
        self.path.pop();
        verdict
    }

    /// Reports an incompatibility of the current field, or of one within it, and returns false.
    fn refuse(
        &mut self,
        within: Option<Segment<'_>>,
        rule: &'static str,
        cause: fmt::Arguments<'_>,
        remedy: &str,
    ) -> bool {
        if self.is_reporting() {
            let segments = within.iter().chain(self.path.iter().rev());
            let path = segments.fold(RecordError::new(""), |path, segment| match *segment {
                Segment::Property(name) => path.in_field(name),
                Segment::Item(index) => path.in_item(index),
                Segment::OtherItems => path.in_field("[]"),
            });
            self.found.push(Incompatibility::new(path.field, rule, cause.to_string(), remedy));
        }
        false
    }
}

fn behind_aliases(graph: &Graph, mut id: NodeId) -> NodeId {
    for _ in 0..ALIASES_MAX {
        let node = &graph.nodes[id];
        match node.applied[..] {
            _ if node.types != Types::ALL || node.has_rules() => break,
            [] => return ANY,
            [Applied::Also(target)] => id = target,
            _ => break,
        }
    }
    id
}
