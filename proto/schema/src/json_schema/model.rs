//! A compiled JSON Schema. The differences between the drafts, and all annotations but `default`, are gone.

use std::fmt;

use super::pattern::Pattern;
use super::selector::Selector;
use crate::json::{Number, Value};

/// An index of [`Graph::nodes`].
pub type NodeId = usize;

/// The schema `true`, which accepts everything.
pub const ANY: NodeId = 0;

/// The schema `false`.
pub const NEVER: NodeId = 1;

/// A document, or a part of one with an `$id` of its own.
pub type ResourceId = usize;

/// Nodes refer to each other by index, so they can form cycles.
#[derive(PartialEq)]
pub struct Graph {
    pub root: NodeId,
    pub nodes: Vec<Node>,
    /// For each name of a `$dynamicAnchor`, the resources that have it, in ascending order.
    pub dynamic_anchors: Vec<Vec<(ResourceId, NodeId)>>,
}

/// One schema. A value must meet all of its parts. The rules for one type say nothing about values of other types.
#[derive(Default, PartialEq)]
pub struct Node {
    pub resource: ResourceId,
    /// From `type`.
    pub types: Types,
    /// The types that remain after `values` and `applied`. It may have too many, but never too few.
    pub possible: Types,
    pub has_default: bool,
    /// From `enum` and `const`, ordered by their canonical texts.
    pub values: Option<Vec<(String, Value)>>,
    pub numbers: Option<Box<NumberRules>>,
    pub strings: Option<Box<StringRules>>,
    pub arrays: Option<Box<ArrayRules>>,
    pub objects: Option<Box<ObjectRules>>,
    pub applied: Vec<Applied>,
}

impl Node {
    pub fn has_rules(&self) -> bool {
        self.values.is_some()
            || self.numbers.is_some()
            || self.strings.is_some()
            || self.arrays.is_some()
            || self.objects.is_some()
    }

    /// Whether `values` has this canonical text.
    pub fn lists(&self, canonical: &str) -> bool {
        self.values.as_ref().is_some_and(|values| values.binary_search_by(|it| it.0.as_str().cmp(canonical)).is_ok())
    }
}

/// Other schemas that apply to the same value.
#[derive(PartialEq)]
pub enum Applied {
    /// A `$ref`, or one part of an `allOf`.
    Also(NodeId),
    Alternatives(Alternatives),
    Not(NodeId),
    If {
        condition: NodeId,
        then: NodeId,
        otherwise: NodeId,
    },
    /// A `$dynamicRef` or `$recursiveRef`. `anchors` is an index of [`Graph::dynamic_anchors`].
    Dynamic {
        target: NodeId,
        anchors: usize,
    },
}

#[derive(PartialEq)]
pub struct Alternatives {
    /// `oneOf`, and not `anyOf`.
    pub is_exclusive: bool,
    pub branches: Vec<NodeId>,
    pub selector: Option<Box<Selector>>,
}

impl Alternatives {
    pub fn keyword(&self) -> &'static str {
        if self.is_exclusive { "oneOf" } else { "anyOf" }
    }
}

#[derive(Default, PartialEq)]
pub struct NumberRules {
    pub bounds: Vec<Bound>,
    pub multiple_of: Option<Number>,
}

#[derive(PartialEq)]
pub struct Bound {
    pub limit: Number,
    pub is_upper: bool,
    pub is_exclusive: bool,
}

impl Bound {
    pub fn keyword(&self) -> &'static str {
        match (self.is_upper, self.is_exclusive) {
            (false, false) => "minimum",
            (false, true) => "exclusiveMinimum",
            (true, false) => "maximum",
            (true, true) => "exclusiveMaximum",
        }
    }

    pub fn allows(&self, number: &Number) -> bool {
        let order = number.decimal().cmp(&self.limit.decimal());
        if order.is_eq() { !self.is_exclusive } else { order.is_lt() == self.is_upper }
    }
}

/// The range of a length, or of a number of items or properties. Both ends belong to it.
#[derive(Clone, Copy, PartialEq)]
pub struct Counts {
    pub min: usize,
    pub max: usize,
}

impl Default for Counts {
    fn default() -> Self {
        Self { min: 0, max: usize::MAX }
    }
}

/// What [`Counts`] counts. The name is the end of the keywords, as in `minLength`.
#[derive(Clone, Copy, Debug)]
pub enum Counted {
    Length,
    Items,
    Properties,
    Contains,
}

#[derive(Default, PartialEq)]
pub struct StringRules {
    pub length: Counts,
    pub pattern: Option<Pattern>,
}

#[derive(Default, PartialEq)]
pub struct ArrayRules {
    pub count: Counts,
    pub is_unique: bool,
    /// The schemas of the first items of a tuple.
    pub prefix: Vec<NodeId>,
    /// The schema of the items after `prefix`.
    pub rest: Option<NodeId>,
    pub contains: Option<Contains>,
    pub unevaluated: Option<NodeId>,
}

#[derive(PartialEq)]
pub struct Contains {
    pub schema: NodeId,
    pub count: Counts,
    /// Whether the matching items count as evaluated, as they do since 2020-12.
    pub evaluates: bool,
}

/// All lists with names are sorted by them.
#[derive(Default, PartialEq)]
pub struct ObjectRules {
    pub count: Counts,
    pub properties: Vec<(String, NodeId)>,
    pub patterns: Vec<(Pattern, NodeId)>,
    pub additional: Option<NodeId>,
    pub unevaluated: Option<NodeId>,
    pub names: Option<NodeId>,
    pub required: Vec<String>,
    /// If an object has the first property, it needs the others.
    pub dependent_names: Vec<(String, Vec<String>)>,
    /// If an object has the property, it must match the schema.
    pub dependent_schemas: Vec<(String, NodeId)>,
}

/// The entry of a list that is sorted by names.
pub fn named<'a, T>(list: &'a [(String, T)], name: &str) -> Option<&'a T> {
    list.binary_search_by(|entry| entry.0.as_str().cmp(name)).ok().map(|index| &list[index].1)
}

/// A set of the types of JSON values. A number is either an integer or a fraction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Types(u8);

impl Types {
    pub const NONE: Self = Self(0);
    pub const NULL: Self = Self(1);
    pub const BOOLEAN: Self = Self(2);
    pub const STRING: Self = Self(4);
    pub const ARRAY: Self = Self(8);
    pub const OBJECT: Self = Self(16);
    pub const INTEGER: Self = Self(32);
    pub const FRACTION: Self = Self(64);
    pub const NUMBER: Self = Self(32 | 64);
    pub const ALL: Self = Self(127);

    const NAMES: [(&'static str, Self); 7] = [
        ("null", Self::NULL),
        ("boolean", Self::BOOLEAN),
        ("string", Self::STRING),
        ("array", Self::ARRAY),
        ("object", Self::OBJECT),
        ("number", Self::NUMBER),
        ("integer", Self::INTEGER),
    ];

    pub fn from_name(name: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|entry| entry.0 == name).map(|entry| entry.1)
    }

    pub fn of(value: &Value) -> Self {
        match value {
            Value::Null => Self::NULL,
            Value::Bool(_) => Self::BOOLEAN,
            Value::String(_) => Self::STRING,
            Value::Array(_) => Self::ARRAY,
            Value::Object(_) => Self::OBJECT,
            Value::Number(number) if number.is_integer() || number.decimal().is_whole() => Self::INTEGER,
            Value::Number(_) => Self::FRACTION,
        }
    }

    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Each type alone.
    pub fn each(self) -> impl Iterator<Item = Self> {
        (0..7).map(|bit| Self(1 << bit)).filter(move |one| one.overlaps(self))
    }
}

impl Default for Types {
    fn default() -> Self {
        Self::ALL
    }
}

impl fmt::Display for Types {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NONE => return f.write_str("no value"),
            Self::ALL => return f.write_str("any type"),
            _ => {}
        }
        let numbers = if self.overlaps(Self::FRACTION) { Self::INTEGER } else { Self::NUMBER };
        let names = Self::NAMES.into_iter().filter(|entry| entry.1.overlaps(*self) && entry.1 != numbers);
        f.write_str(&names.map(|entry| entry.0).collect::<Vec<_>>().join(" or "))
    }
}
