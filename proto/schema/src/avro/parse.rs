//! From JSON to types. The references are read first, and all texts share one table of names.
//!
//! As in Java, a name may be used before its definition, and a type may be defined again in the same way. Clients do that
//! when they send a schema with its references written inline.

use std::collections::{HashMap, HashSet};

use super::logical::Logical;
use super::names::{self, Index, Name};
use super::types::{Alias, Enum, Field, Id, Kind, Named, PRIMITIVES, Record, Type, Union};
use super::{Schema, check, defaults, print};
use crate::json::{self, Object, Options, Value};
use crate::limits::{AVRO_NAMES_BYTES_MAX, SCHEMA_BYTES_MAX, SCHEMA_DEPTH_MAX};
use crate::text::excerpt;
use crate::{SchemaError, Source};

/// The keys that are no properties. Java drops them where they have no meaning.
const ENUM_KEYS: &[&str] =
    &["default", "type", "name", "namespace", "doc", "aliases", "fields", "items", "values", "size", "symbols"];
const TYPE_KEYS: &[&str] = ENUM_KEYS.split_at(1).1;
const FIELD_KEYS: &[&str] = &["type", "name", "doc", "aliases", "default", "order"];

/// Java's largest array.
const FIXED_BYTES_MAX: u64 = i32::MAX as u64 - 8;

pub fn schema(text: &str, references: &[Source<'_>]) -> Result<Schema, SchemaError> {
    let mut parser = Parser { types: PRIMITIVES.map(Type::plain).into(), ..Parser::default() };
    for reference in references {
        parser.text(reference.text).map_err(|error| error.in_reference(reference.name))?;
    }
    let first_own = parser.types.len();
    parser.flaw = None;
    let root = parser.text(text)?;
    let plan = check::Plan::new(&parser.types, root);
    let schema = Schema { types: parser.types.into(), first_own, root, flaw: parser.flaw, plan };

    // The printed text is stored and parsed again. It can be longer, and it defines each type where it is first used.
    let (printed, is_whole) = print::text(&schema, false);
    if !is_whole || (!parser.used_early.is_empty() && json::parse(&printed).is_err()) {
        return Err(too_deep());
    }
    if printed.len() > SCHEMA_BYTES_MAX {
        return Err(SchemaError::TooLarge(format!(
            "the schema has {} bytes as the registry prints it, and the limit is {SCHEMA_BYTES_MAX}; move some of its \
             types to a referenced schema",
            printed.len()
        )));
    }
    Ok(schema)
}

fn too_deep() -> SchemaError {
    SchemaError::TooLarge(format!(
        "the records, arrays and maps are nested more than {SCHEMA_DEPTH_MAX} levels deep; move the inner types to a \
         referenced schema"
    ))
}

#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Used,
    Begun,
    Defined,
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    /// By full name.
    names: HashMap<Box<str>, (Id, Progress)>,
    /// The types of the current text that were used before their definition, each with the schema path of its first
    /// use.
    used_early: Vec<(Id, String)>,
    names_bytes: usize,
    flaw: Option<String>,
}

/// A schema path in a text.
#[derive(Clone, Copy, Default)]
struct SchemaPath<'a> {
    namespace: &'a str,
    /// The full name of the innermost named type, or empty.
    owner: &'a str,
    field: Option<&'a str>,
    depth: usize,
}

impl SchemaPath<'_> {
    fn message(&self, cause: &str) -> String {
        match self.field {
            Some(field) => format!("field {} of {}: {cause}", excerpt(field), excerpt(self.owner)),
            None if self.owner.is_empty() => cause.to_owned(),
            None => format!("type {}: {cause}", excerpt(self.owner)),
        }
    }

    fn invalid(&self, cause: &str) -> SchemaError {
        SchemaError::Invalid(self.message(cause))
    }

    fn deeper(self) -> Result<Self, SchemaError> {
        if self.depth < SCHEMA_DEPTH_MAX { Ok(Self { depth: self.depth + 1, ..self }) } else { Err(too_deep()) }
    }

    /// The error for a key that is missing or has the wrong kind of value.
    fn needs(&self, object: &Object, what: &str, key: &str, wanted: &str) -> SchemaError {
        let found =
            object.get(key).map_or("it is missing".to_owned(), |it| format!("it is {}", excerpt(&it.to_string())));
        self.invalid(&format!("{what} needs \"{key}\" with {wanted}, but {found}"))
    }

    fn strings<'v>(&self, object: &'v Object, what: &str, key: &str) -> Result<Vec<&'v str>, SchemaError> {
        let items = object.get(key).and_then(Value::as_array);
        let strings = items.and_then(|items| items.iter().map(Value::as_str).collect());
        strings.ok_or_else(|| self.needs(object, what, key, "an array of strings"))
    }

    fn aliases<'v>(&self, object: &'v Object) -> Result<Vec<&'v str>, SchemaError> {
        if object.get("aliases").is_none() {
            return Ok(Vec::new());
        }
        let (mut aliases, mut seen) = (self.strings(object, "a list of other names", "aliases")?, HashSet::new());
        aliases.retain(|alias| seen.insert(*alias));
        Ok(aliases)
    }
}

impl Parser {
    fn text(&mut self, text: &str) -> Result<Id, SchemaError> {
        let value = json::parse_with(text, Options { comments: true, ..Options::default() })?;
        self.used_early.clear();
        let root = self.any(&value, SchemaPath::default())?;
        for (id, path) in &self.used_early {
            let name = self.types[*id].name();
            if self.defined(name).is_none() {
                return Err(SchemaError::Invalid(format!(
                    "{path}the type \"{}\" is not defined; correct the name, define the type, or add a reference to its \
                     schema. The primitive types are null, boolean, int, long, float, double, bytes and string",
                    excerpt(name)
                )));
            }
        }
        Ok(root)
    }

    fn any(&mut self, value: &Value, path: SchemaPath<'_>) -> Result<Id, SchemaError> {
        match value {
            Value::String(name) => self.by_name(name, path),
            Value::Array(branches) => self.union(branches, path),
            Value::Object(object) => self.object(object, path),
            other => Err(path
                .invalid(&format!("a type is a name in quotes, an object or an array, but this is {}", other.kind()))),
        }
    }

    fn by_name(&mut self, written: &str, path: SchemaPath<'_>) -> Result<Id, SchemaError> {
        if let Some(id) = primitive(written) {
            return Ok(id);
        }
        let name = self.name(written, path.namespace)?;
        if written.starts_with('.') {
            self.record_flaw(path, &format!("the name \"{}\" begins with a dot; remove the dot", excerpt(written)));
        }
        let begun = || self.names.get(name.full()).map(|&(id, _)| id);
        if let Some(id) = self.defined(name.full()).or_else(|| self.defined(written)).or_else(begun) {
            return Ok(id);
        }
        let (id, path) = (self.reserve(name), path.message(""));
        self.count(path.len())?;
        self.used_early.push((id, path));
        Ok(id)
    }

    fn union(&mut self, values: &[Value], path: SchemaPath<'_>) -> Result<Id, SchemaError> {
        let mut branches = Vec::with_capacity(values.len());
        for value in values {
            if value.as_array().is_some() {
                return Err(path.invalid("a union contains a union; list all branches in one array"));
            }
            branches.push(self.any(value, path)?);
        }
        let by_name =
            Index::new(branches.len(), &|position| self.types[branches[position]].name()).map_err(|name| {
                path.invalid(&format!(
                    "a union has two branches of the type {}; remove one, or put it in a record",
                    excerpt(name)
                ))
            })?;
        Ok(self.add(Type::plain(Kind::Union(Union { branches: branches.into(), by_name }))))
    }

    fn object(&mut self, object: &Object, path: SchemaPath<'_>) -> Result<Id, SchemaError> {
        let Some(kind) = object.get("type").and_then(Value::as_str) else {
            return Err(path.needs(object, "an object that describes a type", "type", "a name such as \"record\""));
        };
        let inner = |key| object.get(key).ok_or_else(|| path.needs(object, &format!("the {kind}"), key, "a type"));
        let kind = match kind {
            "record" | "error" | "enum" | "fixed" => return self.named(object, kind, path),
            "array" => Kind::Array(self.any(inner("items")?, path.deeper()?)?),
            "map" => Kind::Map(self.any(inner("values")?, path.deeper()?)?),
            name => match PRIMITIVES.into_iter().find(|kind| kind.name() == name) {
                Some(kind) => kind,
                None => return self.name_in_object(name, path),
            },
        };
        let (logical, properties) = (Logical::of(&kind, object), properties(object, TYPE_KEYS));
        Ok(self.add(Type { kind, named: None, logical, properties }))
    }

    /// `{"type": "Name"}`, which Java accepts up to release 1.11 and since 1.12.1.
    fn name_in_object(&mut self, name: &str, path: SchemaPath<'_>) -> Result<Id, SchemaError> {
        let shown = excerpt(name);
        let id = self.by_name(name, path)?;
        if self.names.get(self.types[id].name()).is_some_and(|&(_, progress)| progress == Progress::Used) {
            return Err(path.invalid(&format!(
                "\"{shown}\" is not a type of Avro; use record, enum, array, map, fixed or a primitive type. For a JSON \
                 Schema, set the schema's type to JSON"
            )));
        }
        Ok(id)
    }

    fn named(&mut self, object: &Object, kind: &str, outer: SchemaPath<'_>) -> Result<Id, SchemaError> {
        let Some(written) = object.get("name").and_then(Value::as_str) else {
            return Err(outer.needs(object, &format!("the {kind}"), "name", "a string"));
        };
        let name = self.name(written, object.get("namespace").and_then(Value::as_str).unwrap_or(outer.namespace))?;
        if name.short().is_empty() || primitive(name.full()).is_some() {
            return Err(
                outer.invalid(&format!("the {kind} cannot have the name \"{}\"; choose another", excerpt(written)))
            );
        }
        let path = SchemaPath { namespace: name.namespace(), owner: name.full(), field: None, depth: outer.depth };
        name.full().split('.').for_each(|part| self.check_name(part, path));
        let redefined =
            || path.invalid("it has two different definitions; rename one, or use the name alone the second time");
        let (id, progress) = match self.names.get(name.full()) {
            Some((_, Progress::Begun)) => return Err(redefined()),
            Some(&known) => known,
            None => (self.reserve(name.clone()), Progress::Used),
        };
        if progress == Progress::Used {
            self.names.insert(name.full().into(), (id, Progress::Begun));
        }
        let kind = match kind {
            "enum" => Kind::Enum(self.symbols(object, path)?),
            "fixed" => Kind::Fixed(size(object, path)?),
            _ => Kind::Record(self.record(object, kind == "error", path.deeper()?)?),
        };
        let named = Named { name: name.clone(), doc: doc(object), aliases: self.type_aliases(object, path)? };
        let properties = properties(object, if matches!(kind, Kind::Enum(_)) { ENUM_KEYS } else { TYPE_KEYS });
        let defined = Type { logical: Logical::of(&kind, object), kind, named: Some(Box::new(named)), properties };
        if progress == Progress::Defined {
            return if self.is_same(&self.types[id], &defined) { Ok(id) } else { Err(redefined()) };
        }
        self.types[id] = defined;
        self.names.insert(name.full().into(), (id, Progress::Defined));
        Ok(id)
    }

    fn type_aliases(&mut self, object: &Object, path: SchemaPath<'_>) -> Result<Box<[Alias]>, SchemaError> {
        let mut aliases: Vec<Alias> = Vec::new();
        let mut positions: HashMap<Box<str>, usize> = HashMap::new();
        for written in path.aliases(object)? {
            let undotted = written.strip_prefix('.').filter(|rest| !rest.contains('.'));
            let name = self.name(undotted.unwrap_or(written), path.namespace)?;
            self.check_name(name.short(), path);
            let is_ignored = undotted.is_some() && !path.namespace.is_empty();
            let position = *positions.entry(name.full().into()).or_insert(aliases.len());
            match aliases.get_mut(position) {
                Some(earlier) => earlier.is_ignored &= is_ignored,
                None => aliases.push(Alias { name, is_ignored }),
            }
        }
        Ok(aliases.into())
    }

    fn record(&mut self, object: &Object, is_error: bool, path: SchemaPath<'_>) -> Result<Record, SchemaError> {
        let Some(values) = object.get("fields").and_then(Value::as_array) else {
            return Err(path.needs(object, "a record", "fields", "an array"));
        };
        let mut fields = Vec::with_capacity(values.len());
        for value in values {
            let not_a_field =
                || path.invalid(&format!("a field is an object with a name and a type, but one is {}", value.kind()));
            fields.push(self.field(value.as_object().ok_or_else(not_a_field)?, path)?);
        }
        let by_name = Index::new(fields.len(), &|position| &fields[position].name)
            .map_err(|name| path.invalid(&format!("two fields have the name \"{}\"; rename one", excerpt(name))))?;
        Ok(Record { fields: fields.into(), by_name, is_error })
    }

    fn field(&mut self, object: &Object, path: SchemaPath<'_>) -> Result<Field, SchemaError> {
        let name = object.get("name").and_then(Value::as_str);
        let name = name.ok_or_else(|| path.needs(object, "each field", "name", "a string"))?;
        self.check_name(name, path);
        let path = SchemaPath { field: Some(name), ..path };
        let of_type = object.get("type").ok_or_else(|| path.needs(object, "a field", "type", "a type"))?;
        let of_type = self.any(of_type, path)?;
        let order = match object.get("order").map(|order| order.as_str().unwrap_or_default().to_lowercase()).as_deref()
        {
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            Some(_) => return Err(path.needs(object, "a sorted field", "order", "ascending, descending or ignore")),
        };
        Ok(Field {
            name: name.into(),
            of_type,
            doc: doc(object),
            default: object.get("default").map(|value| defaults::printed(value, &self.types[of_type].kind).into()),
            order,
            aliases: path.aliases(object)?.into_iter().map(Box::from).collect(),
            properties: properties(object, FIELD_KEYS),
        })
    }

    fn symbols(&mut self, object: &Object, path: SchemaPath<'_>) -> Result<Enum, SchemaError> {
        let symbols = path.strings(object, "an enum", "symbols")?;
        symbols.iter().for_each(|symbol| self.check_name(symbol, path));
        let by_name = Index::new(symbols.len(), &|position| symbols[position])
            .map_err(|symbol| path.invalid(&format!("the symbol \"{}\" occurs twice; remove one", excerpt(symbol))))?;
        let mut parsed = Enum { symbols: symbols.into_iter().map(Box::from).collect(), by_name, default: None };
        if let Some(default) = object.get("default").and_then(Value::as_str) {
            let unknown =
                || path.invalid(&format!("the default \"{}\" is not a symbol; choose one of them", excerpt(default)));
            parsed.default = Some(parsed.position(default).ok_or_else(unknown)?);
        }
        Ok(parsed)
    }

    /// Whether a second definition is allowed. As in Java, docs, aliases and the default of an enum may differ.
    fn is_same(&self, first: &Type, second: &Type) -> bool {
        let same_type = |a: Id, b: Id| {
            let (first, second) = (&self.types[a], &self.types[b]);
            a == b || (first.named.is_none() && second.named.is_none() && self.is_same(first, second))
        };
        let same_json = |a: &str, b: &str| a == b || print::sorted(a) == print::sorted(b);
        let same_field = |(a, b): (&Field, &Field)| {
            (a.name == b.name && a.order == b.order && same_type(a.of_type, b.of_type))
                && same_json(&a.properties, &b.properties)
                && same_json(a.default.as_deref().unwrap_or_default(), b.default.as_deref().unwrap_or_default())
        };
        same_json(&first.properties, &second.properties)
            && match (&first.kind, &second.kind) {
                (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => same_type(*a, *b),
                (Kind::Union(Union { branches: a, .. }), Kind::Union(Union { branches: b, .. })) => {
                    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same_type(*a, *b))
                }
                (Kind::Record(Record { fields: a, .. }), Kind::Record(Record { fields: b, .. })) => {
                    a.len() == b.len() && a.iter().zip(b).all(same_field)
                }
                (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
                (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
                (a, b) => a.is_like(b),
            }
    }

    fn defined(&self, full_name: &str) -> Option<Id> {
        self.names.get(full_name).filter(|(_, progress)| *progress == Progress::Defined).map(|&(id, _)| id)
    }

    fn add(&mut self, new: Type) -> Id {
        self.types.push(new);
        self.types.len() - 1
    }

    /// Gives a name the position that its definition will take.
    fn reserve(&mut self, name: Name) -> Id {
        self.names.insert(name.full().into(), (self.types.len(), Progress::Used));
        let named = Some(Box::new(Named { name, doc: None, aliases: Box::default() }));
        self.add(Type { named, ..Type::plain(Kind::Record(Record::default())) })
    }

    fn name(&mut self, written: &str, namespace: &str) -> Result<Name, SchemaError> {
        self.count(written.len() + namespace.len())?;
        Ok(Name::new(written, namespace))
    }

    fn count(&mut self, bytes: usize) -> Result<(), SchemaError> {
        self.names_bytes += bytes;
        if self.names_bytes <= AVRO_NAMES_BYTES_MAX {
            return Ok(());
        }
        Err(SchemaError::TooLarge(format!(
            "the names of the types have more than {AVRO_NAMES_BYTES_MAX} bytes with their namespaces; shorten the namespaces"
        )))
    }

    fn check_name(&mut self, name: &str, path: SchemaPath<'_>) {
        if self.flaw.is_none() && !names::is_valid(name) {
            let rule = "begin it with a letter or _, and use only letters, digits and _";
            self.record_flaw(path, &format!("\"{}\" is not a valid name; {rule}", excerpt(name)));
        }
    }

    fn record_flaw(&mut self, path: SchemaPath<'_>, flaw: &str) {
        self.flaw.get_or_insert_with(|| path.message(flaw));
    }
}

fn primitive(name: &str) -> Option<Id> {
    const KINDS: &[Kind] = &PRIMITIVES;
    KINDS.iter().position(|kind| kind.name() == name)
}

fn doc(object: &Object) -> Option<Box<str>> {
    object.get("doc")?.as_str().map(Box::from)
}

fn size(object: &Object, path: SchemaPath<'_>) -> Result<usize, SchemaError> {
    match object.get("size").and_then(|size| size.as_number()?.as_u64()) {
        Some(size @ ..=FIXED_BYTES_MAX) => Ok(size as usize),
        _ => Err(path.needs(object, "a fixed type", "size", &format!("a whole number from 0 to {FIXED_BYTES_MAX}"))),
    }
}

/// The members with other keys than `known`, as a JSON object. Empty if there are none.
fn properties(object: &Object, known: &[&str]) -> Box<str> {
    let mut text = String::new();
    for (key, value) in object.iter() {
        if !known.contains(&key) {
            text.push(if text.is_empty() { '{' } else { ',' });
            json::write_string(&mut text, key);
            text.push(':');
            print::json(value, false, &mut text);
        }
    }
    text += if text.is_empty() { "" } else { "}" };
    text.into()
}
