//! The text of a schema, as Java's `Schema.toString()` prints it, and its identity.
//!
//! The text defines a named type where it is first used. The types of references stay names. Normalisation sorts
//! properties, aliases and the keys of JSON objects; the order of fields, symbols and branches is part of the format.

use std::collections::HashMap;

use super::Schema;
use super::names::Name;
use super::types::{Field, Id, Kind, Named, Type};
use crate::json::{self, Number, Value};
use crate::limits::SCHEMA_DEPTH_MAX;

/// The text, and whether it is whole. It is not if the types are nested too deeply, and the parser refuses that.
pub fn text(schema: &Schema, normalize: bool) -> (String, bool) {
    let mut printer = Printer::new(schema, normalize);
    printer.progress[..schema.first_own].fill(Progress::Defined);
    for (id, named) in schema.types.iter().enumerate().filter(|(_, it)| it.named.is_some()) {
        printer.names.insert(named.name(), id);
    }
    printer.any(schema.root, "", 0);
    (printer.out, printer.is_whole)
}

/// The root, and then a line for each named type that it needs. So it does not matter which text has defined a type.
pub fn identity(schema: &Schema, normalize: bool) -> String {
    let mut printer = Printer { needed: Some(Vec::new()), ..Printer::new(schema, normalize) };
    printer.any(schema.root, "", 0);
    while let Some(id) = printer.needed.as_mut().and_then(Vec::pop) {
        printer.out.push('\n');
        printer.definition(&schema.types[id], "", 0);
    }
    printer.out
}

/// Appends a value as Jackson prints it.
pub fn json(value: &Value, sorted: bool, out: &mut String) {
    value.write_with(out, sorted, Number::write_as_java_double);
}

/// Printed JSON with the keys of its objects sorted. An empty text stays empty.
pub fn sorted(printed: &str) -> String {
    let mut out = String::new();
    match json::parse(printed) {
        Ok(value) => json(&value, true, &mut out),
        Err(_) => out.push_str(printed),
    }
    out
}

#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Unseen,
    Begun,
    Defined,
}

struct Printer<'a> {
    types: &'a [Type],
    normalize: bool,
    progress: Vec<Progress>,
    /// By full name.
    names: HashMap<&'a str, Id>,
    /// For an identity: the named types that are still to be defined.
    needed: Option<Vec<Id>>,
    is_whole: bool,
    out: String,
}

impl<'a> Printer<'a> {
    fn new(schema: &'a Schema, normalize: bool) -> Self {
        let (types, progress) = (&schema.types, vec![Progress::Unseen; schema.types.len()]);
        Self { types, normalize, progress, names: HashMap::new(), needed: None, is_whole: true, out: String::new() }
    }

    fn any(&mut self, id: Id, namespace: &str, depth: usize) {
        let printed = &self.types[id];
        let Some(named) = &printed.named else { return self.definition(printed, namespace, depth) };
        let is_new = self.progress[id] == Progress::Unseen;
        if let Some(needed) = &mut self.needed {
            needed.extend(is_new.then_some(id));
            self.progress[id] = Progress::Defined;
            self.string("", named.name.full());
        } else if is_new {
            self.progress[id] = Progress::Begun;
            self.definition(printed, namespace, depth);
            self.progress[id] = Progress::Defined;
        } else {
            self.reference(&named.name, namespace);
        }
    }

    /// A name without a dot means the type in the namespace if that is defined, and else the one without a namespace. Java
    /// prints such a name even if it then means the wrong type. We print a longer form in that case.
    fn reference(&mut self, name: &Name, namespace: &str) {
        let is_defined = |full: &str| self.names.get(full).is_some_and(|&id| self.progress[id] == Progress::Defined);
        if namespace.is_empty() {
            self.string("", name.full());
        } else if !name.namespace().is_empty() {
            let is_hidden = !is_defined(name.full()) && is_defined(name.short());
            self.string("", if is_hidden { name.full() } else { name.within(namespace) });
        } else if is_defined(name.full()) && !is_defined(Name::new(name.short(), namespace).full()) {
            self.string("", name.full());
        } else {
            self.string("", &format!(".{}", name.full()));
        }
    }

    fn definition(&mut self, printed: &Type, namespace: &str, depth: usize) {
        match &printed.kind {
            Kind::Array(_) | Kind::Map(_) | Kind::Record(_) if depth >= SCHEMA_DEPTH_MAX => {
                self.is_whole = false;
                return;
            }
            Kind::Union(union) => {
                self.out.push('[');
                for (position, &branch) in union.branches.iter().enumerate() {
                    self.out.push_str(comma(position));
                    self.any(branch, namespace, depth);
                }
                return self.out.push(']');
            }
            Kind::Record(record) if record.is_error => self.string("{\"type\":", "error"),
            Kind::Array(_) | Kind::Map(_) => self.string("{\"type\":", printed.kind.name()),
            kind if printed.named.is_none() && printed.properties.is_empty() => return self.string("", kind.name()),
            kind => self.string("{\"type\":", kind.name()),
        }
        let namespace = printed.named.as_ref().map_or(namespace, |named| self.heading(named, namespace));
        match &printed.kind {
            Kind::Array(inner) | Kind::Map(inner) => {
                self.out.push_str(if matches!(printed.kind, Kind::Map(_)) { ",\"values\":" } else { ",\"items\":" });
                self.any(*inner, namespace, depth + 1);
            }
            Kind::Record(record) => {
                self.out.push_str(",\"fields\":[");
                for (position, field) in record.fields.iter().enumerate() {
                    self.out.push_str(comma(position));
                    self.field(field, namespace, depth + 1);
                }
                self.out.push(']');
            }
            Kind::Enum(symbols) => {
                self.strings(",\"symbols\":[", symbols.symbols.iter().map(|symbol| &**symbol).collect());
                self.optional(",\"default\":", symbols.default.map(|position| &*symbols.symbols[position]));
            }
            Kind::Fixed(size) => self.out.push_str(&format!(",\"size\":{size}")),
            _ => {}
        }
        self.properties(&printed.properties);
        if let Some(named) = &printed.named {
            self.aliases(named.aliases.iter().map(|alias| alias.name.within(namespace)).collect());
        }
        self.out.push('}');
    }

    /// Prints name, namespace and doc, and returns the namespace.
    fn heading<'n>(&mut self, named: &'n Named, outer_namespace: &str) -> &'n str {
        let namespace = named.name.namespace();
        self.string(",\"name\":", named.name.short());
        self.optional(",\"namespace\":", (namespace != outer_namespace).then_some(namespace));
        self.optional(",\"doc\":", named.doc.as_deref());
        namespace
    }

    fn field(&mut self, field: &Field, namespace: &str, depth: usize) {
        self.string("{\"name\":", &field.name);
        self.out.push_str(",\"type\":");
        self.any(field.of_type, namespace, depth);
        self.optional(",\"doc\":", field.doc.as_deref());
        if let Some(default) = &field.default {
            self.out.push_str(",\"default\":");
            self.out.push_str(&if self.normalize { sorted(default) } else { default.to_string() });
        }
        self.optional(",\"order\":", field.order);
        self.aliases(field.aliases.iter().map(|alias| &**alias).collect());
        self.properties(&field.properties);
        self.out.push('}');
    }

    fn properties(&mut self, object: &str) {
        if !object.is_empty() {
            let object = if self.normalize { &sorted(object) } else { object };
            self.out.push(',');
            self.out.push_str(&object[1..object.len() - 1]);
        }
    }

    fn aliases(&mut self, mut aliases: Vec<&str>) {
        if self.normalize {
            aliases.sort_unstable();
        }
        if !aliases.is_empty() {
            self.strings(",\"aliases\":[", aliases);
        }
    }

    fn strings(&mut self, opening: &str, strings: Vec<&str>) {
        self.out.push_str(opening);
        for (position, string) in strings.into_iter().enumerate() {
            self.string(comma(position), string);
        }
        self.out.push(']');
    }

    fn optional(&mut self, before: &str, string: Option<&str>) {
        if let Some(string) = string {
            self.string(before, string);
        }
    }

    fn string(&mut self, before: &str, string: &str) {
        self.out.push_str(before);
        json::write_string(&mut self.out, string);
    }
}

fn comma(position: usize) -> &'static str {
    if position == 0 { "" } else { "," }
}
