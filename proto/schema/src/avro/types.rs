//! The types of a parsed schema.
//!
//! Properties and defaults are kept as the JSON text that is printed, because parsed JSON takes up to 16 times the memory.

use super::logical::{Logical, Shape};
use super::names::{Index, Name};
use crate::text::excerpt;

/// The position of a type in its schema's list.
pub type Id = usize;

/// Each schema's list begins with these.
pub const PRIMITIVES: [Kind; 8] =
    [Kind::Null, Kind::Boolean, Kind::Int, Kind::Long, Kind::Float, Kind::Double, Kind::Bytes, Kind::String];

pub struct Type {
    pub kind: Kind,
    /// Records, enums and fixed types have it.
    pub named: Option<Box<Named>>,
    pub logical: Option<Logical>,
    /// A JSON object, or empty.
    pub properties: Box<str>,
}

pub enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(Id),
    Map(Id),
    Union(Union),
    Record(Record),
    Enum(Enum),
    Fixed(usize),
}

pub struct Named {
    pub name: Name,
    pub doc: Option<Box<str>>,
    pub aliases: Box<[Alias]>,
}

pub struct Alias {
    pub name: Name,
    /// It was written as `.Name`, in a type with a namespace. Java prints it without the dot, and matches no writer with it.
    pub is_ignored: bool,
}

/// No branch is a union, and no two have the same name.
pub struct Union {
    pub branches: Box<[Id]>,
    pub by_name: Index,
}

#[derive(Default)]
pub struct Record {
    pub fields: Box<[Field]>,
    pub by_name: Index,
    /// Protocols call some records `error`.
    pub is_error: bool,
}

pub struct Field {
    pub name: Box<str>,
    pub of_type: Id,
    pub doc: Option<Box<str>>,
    /// JSON.
    pub default: Option<Box<str>>,
    /// `descending` or `ignore`.
    pub order: Option<&'static str>,
    pub aliases: Box<[Box<str>]>,
    /// A JSON object, or empty.
    pub properties: Box<str>,
}

pub struct Enum {
    pub symbols: Box<[Box<str>]>,
    pub by_name: Index,
    /// The position of the symbol that replaces unknown ones.
    pub default: Option<usize>,
}

impl Kind {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum(_) => "enum",
            Self::Fixed(_) => "fixed",
        }
    }

    pub fn is_like(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }
}

impl Type {
    pub fn plain(kind: Kind) -> Self {
        Self { kind, named: None, logical: None, properties: Box::default() }
    }

    /// The full name, or else the name of the kind. It identifies a branch of a union.
    pub fn name(&self) -> &str {
        self.named.as_ref().map_or(self.kind.name(), |named| named.name.full())
    }

    /// The type in a message: `int`, `record shop.Order`, `[null, string]`.
    pub fn describe(&self, types: &[Type]) -> String {
        match &self.kind {
            Kind::Union(union) => format!("[{}]", listed(union.branches.iter().map(|&id| types[id].name()))),
            kind if self.named.is_some() => format!("{} {}", kind.name(), excerpt(self.name())),
            kind => kind.name().to_owned(),
        }
    }

    /// The kind of JSON value that usually stands for a value of this type. For a union it has no meaning.
    pub fn shape(&self) -> Shape {
        match (&self.logical, &self.kind) {
            (Some(Logical::Decimal(_)), _) => Shape::Number,
            (Some(_), _) | (_, Kind::Bytes | Kind::String | Kind::Enum(_) | Kind::Fixed(_)) => Shape::String,
            (_, Kind::Null | Kind::Union(_)) => Shape::Null,
            (_, Kind::Boolean) => Shape::Boolean,
            (_, Kind::Int | Kind::Long | Kind::Float | Kind::Double) => Shape::Number,
            (_, Kind::Array(_)) => Shape::Array,
            (_, Kind::Map(_) | Kind::Record(_)) => Shape::Object,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        // The pointer, the allocator's rounding, and an entry of an index.
        let text = |text: &str| text.len() + 32;
        let optional = |it: &Option<Box<str>>| it.as_deref().map_or(0, text);
        let list = |list: &[Box<str>]| list.iter().map(|it| text(it)).sum::<usize>();
        let named = self.named.as_ref().map_or(0, |named| {
            let aliases = named.aliases.iter().map(|alias| size_of::<Alias>() + text(alias.name.full()));
            size_of::<Named>() + text(named.name.full()) + optional(&named.doc) + aliases.sum::<usize>()
        });
        let field = |field: &Field| {
            let texts = text(&field.name) + optional(&field.doc) + optional(&field.default) + field.properties.len();
            size_of::<Field>() + texts + list(&field.aliases)
        };
        let parts = match &self.kind {
            Kind::Union(union) => union.branches.len() * 2 * size_of::<Id>(),
            Kind::Record(record) => record.fields.iter().map(field).sum(),
            Kind::Enum(symbols) => list(&symbols.symbols),
            _ => 0,
        };
        size_of::<Self>() + self.properties.len() + named + parts
    }
}

impl Union {
    /// The position of the branch with this name.
    pub fn position(&self, name: &str, types: &[Type]) -> Option<usize> {
        self.by_name.find(name, &|position| types[self.branches[position]].name())
    }
}

impl Record {
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.by_name.find(name, &|position| &self.fields[position].name).map(|position| &self.fields[position])
    }
}

impl Enum {
    pub fn position(&self, symbol: &str) -> Option<usize> {
        self.by_name.find(symbol, &|position| &self.symbols[position])
    }
}

/// The first few names, for a message.
pub fn listed<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let mut text = String::new();
    for name in names.by_ref().take(8) {
        text += if text.is_empty() { "" } else { ", " };
        text += &excerpt(name);
    }
    text + if names.next().is_some() { ", …" } else { "" }
}
