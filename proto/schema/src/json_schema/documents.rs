//! The JSON of a schema and of its references, and what a `$ref` names in them.
//!
//! A value is identified by its address in memory. Paths are not stored: one is computed only for an error.

use std::collections::HashMap;
use std::ptr;

use super::model::ResourceId;
use super::{meta, uri};
use crate::SchemaError;
use crate::json::Value;
use crate::limits::{PARSING_BYTES_MAX, SCHEMA_DEPTH_MAX};
use crate::text::excerpt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    fn named_in(schema: &Value) -> Option<Self> {
        let (address, _) = uri::split_fragment(schema.get("$schema")?.as_str()?);
        match address.split_once("://json-schema.org/")?.1 {
            "draft-04/schema" => Some(Self::V4),
            "draft-06/schema" => Some(Self::V6),
            "draft-07/schema" => Some(Self::V7),
            "draft/2019-09/schema" => Some(Self::V2019),
            "draft/2020-12/schema" => Some(Self::V2020),
            _ => None,
        }
    }

    fn id_keyword(self) -> &'static str {
        if self == Self::V4 { "id" } else { "$id" }
    }
}

/// A value that is used as a schema.
#[derive(Clone, Copy)]
pub struct SchemaPath<'a> {
    pub value: &'a Value,
    pub resource: ResourceId,
}

struct Resource<'a> {
    uri: String,
    root: &'a Value,
    draft: Draft,
    /// The resource that is the whole document.
    document: ResourceId,
    /// The name of the reference that has it.
    reference: Option<&'a str>,
}

#[derive(Default)]
pub struct Documents<'a> {
    /// The first is the schema itself.
    resources: Vec<Resource<'a>>,
    by_root: HashMap<*const Value, ResourceId>,
    by_uri: HashMap<String, ResourceId>,
    by_reference: HashMap<&'a str, ResourceId>,
    anchors: HashMap<(ResourceId, &'a str), &'a Value>,
    /// A `$recursiveAnchor` has the empty name.
    dynamic_anchors: HashMap<&'a str, Vec<SchemaPath<'a>>>,
    used_bytes: usize,
}

impl<'a> Documents<'a> {
    /// `used_bytes` is the memory of the values.
    pub fn new(root: &'a Value, references: &'a [(&'a str, Value)], used_bytes: usize) -> Result<Self, SchemaError> {
        let mut documents = Self { used_bytes, ..Self::default() };
        documents.add_document(root, None)?;
        // Direct references come last, and win if two have the same name or id.
        for (name, value) in references.iter().rev() {
            documents.add_document(value, Some(name))?;
        }
        Ok(documents)
    }

    pub fn root(&self) -> SchemaPath<'a> {
        SchemaPath { value: self.resources[0].root, resource: 0 }
    }

    pub fn draft(&self, path: SchemaPath<'a>) -> Draft {
        self.resources[path.resource].draft
    }

    /// The schema path of a value within `parent`.
    pub fn child(&self, parent: SchemaPath<'a>, value: &'a Value) -> SchemaPath<'a> {
        SchemaPath { value, resource: self.by_root.get(&ptr::from_ref(value)).copied().unwrap_or(parent.resource) }
    }

    pub fn dynamic_anchors(&self, name: &str) -> &[SchemaPath<'a>] {
        self.dynamic_anchors.get(name).map_or(&[], Vec::as_slice)
    }

    /// What a `$ref` in the schema at `from` names.
    pub fn resolve(&mut self, from: SchemaPath<'a>, reference: &str) -> Result<SchemaPath<'a>, SchemaError> {
        let (address, fragment) = uri::split_fragment(reference);
        let resource = if address.is_empty() {
            Some(from.resource)
        } else if let Some(&named) = self.by_reference.get(address) {
            Some(named)
        } else {
            let uri = self.resolve_uri(from.resource, address)?;
            self.resource_at(&uri)?
        };
        let Some(resource) = resource else {
            let cause = format!(
                "has a $ref to \"{}\", which is not among the references; register that schema, and add a reference with this \
                 name. Files and URLs are never opened",
                excerpt(address)
            );
            return Err(self.invalid(from, &cause));
        };
        let fragment = uri::decode_percents(fragment);
        // Some generators give each property an `$id`, and still mean the document with `#/definitions`.
        let in_document = || self.find(self.resources[resource].document, &fragment).filter(|_| address.is_empty());
        self.find(resource, &fragment).or_else(in_document).ok_or_else(|| {
            self.invalid(from, &format!("has a $ref to \"{}\", which does not exist; correct it", excerpt(reference)))
        })
    }

    /// An error that names the schema path. `cause` continues the sentence.
    pub fn invalid(&self, path: SchemaPath<'a>, cause: &str) -> SchemaError {
        let resource = &self.resources[path.resource];
        let mut pointer = String::from("#");
        for step in path_to(self.resources[resource.document].root, path.value).unwrap_or_default().iter().rev() {
            pointer += &match step {
                Step::Key(key) => format!("/{}", excerpt(key).replace('~', "~0").replace('/', "~1")),
                Step::Index(index) => format!("/{index}"),
            };
        }
        let error = SchemaError::Invalid(format!("{pointer} {cause}"));
        match resource.reference {
            Some(name) => error.in_reference(name),
            None => error,
        }
    }

    /// A meta-schema is added when it is first named, unless a given text has its URI.
    fn resource_at(&mut self, uri: &str) -> Result<Option<ResourceId>, SchemaError> {
        if let Some(&known) = self.by_uri.get(uri) {
            return Ok(Some(known));
        }
        let Some((uri, root)) = meta::find(uri) else { return Ok(None) };
        if !self.by_uri.contains_key(uri) {
            self.add_document(root, Some(uri))?;
        }
        Ok(self.by_uri.get(uri).copied())
    }

    fn find(&self, resource: ResourceId, fragment: &str) -> Option<SchemaPath<'a>> {
        let root = SchemaPath { value: self.resources[resource].root, resource };
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self.anchors.get(&(resource, fragment)).map(|&value| SchemaPath { value, resource });
        }
        fragment.split('/').skip(1).try_fold(root, |path, token| {
            let value = match path.value {
                Value::Array(items) => items.get(token.parse::<usize>().ok()?),
                other => other.get(&token.replace("~1", "/").replace("~0", "~")),
            };
            Some(self.child(path, value?))
        })
    }

    fn add_document(&mut self, root: &'a Value, reference: Option<&'a str>) -> Result<(), SchemaError> {
        let document = self.resources.len();
        let draft = Draft::named_in(root).unwrap_or(Draft::V7);
        let mut uri = String::new();
        if let Some(name) = reference {
            let (name, _) = uri::split_fragment(name);
            self.by_reference.entry(name).or_insert(document);
            uri = self.resolve_uri(0, name)?;
            self.by_uri.entry(uri.clone()).or_insert(document);
        }
        self.resources.push(Resource { uri, root, draft, document, reference });
        if let Some(id) = root.get(draft.id_keyword()).and_then(Value::as_str) {
            self.resources[document].uri = self.resolve_uri(document, uri::split_fragment(id).0)?;
        }
        self.by_uri.entry(self.resources[document].uri.clone()).or_insert(document);
        let scanned = self.scan(SchemaPath { value: root, resource: document }, 0);
        scanned.map_err(|error| reference.into_iter().fold(error, SchemaError::in_reference))
    }

    /// Records the ids and anchors of a schema and of those within it.
    fn scan(&mut self, mut path: SchemaPath<'a>, depth: usize) -> Result<(), SchemaError> {
        let Value::Object(schema) = path.value else { return Ok(()) };
        if depth > SCHEMA_DEPTH_MAX {
            return Err(SchemaError::TooLarge(format!(
                "the schema is nested more than {SCHEMA_DEPTH_MAX} levels deep; move inner schemas to definitions, and use $ref"
            )));
        }
        let text = |keyword| schema.get(keyword).and_then(Value::as_str);
        let outer = self.draft(path);
        // Before 2019-09 the keywords beside a `$ref` have no meaning.
        let id = text(outer.id_keyword()).filter(|_| outer >= Draft::V2019 || schema.get("$ref").is_none());
        let (address, fragment) = uri::split_fragment(id.unwrap_or(""));
        if depth > 0 && !address.is_empty() {
            let uri = self.resolve_uri(path.resource, address)?;
            let Resource { document, reference, .. } = self.resources[path.resource];
            let draft = Draft::named_in(path.value).unwrap_or(outer);
            path.resource = self.resources.len();
            self.by_root.insert(path.value, path.resource);
            self.by_uri.entry(uri.clone()).or_insert(path.resource);
            self.resources.push(Resource { uri, root: path.value, draft, document, reference });
        }
        let dynamic = dynamic_anchor(path.value, self.draft(path));
        for name in [Some(fragment), text("$anchor"), dynamic].into_iter().flatten().filter(|name| !name.is_empty()) {
            self.anchors.entry((path.resource, name)).or_insert(path.value);
        }
        let is_root = ptr::eq(path.value, self.resources[path.resource].root);
        if let Some(name) = dynamic.filter(|name| is_root || !name.is_empty()) {
            self.dynamic_anchors.entry(name).or_default().push(path);
        }
        for (keyword, value) in schema.iter() {
            let mut scan = |value| self.scan(SchemaPath { value, resource: path.resource }, depth + 1);
            match value {
                Value::Object(named) if NAMED_SCHEMAS.contains(&keyword) => {
                    named.iter().try_for_each(|it| scan(it.1))?
                }
                Value::Array(schemas) if SCHEMAS.contains(&keyword) => schemas.iter().try_for_each(scan)?,
                Value::Object(_) if SCHEMAS.contains(&keyword) => scan(value)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Counts the result, because many short references can each repeat a long base.
    fn resolve_uri(&mut self, base: ResourceId, reference: &str) -> Result<String, SchemaError> {
        let base = &self.resources[base].uri;
        self.used_bytes += 2 * (base.len() + reference.len());
        check_memory(self.used_bytes)?;
        Ok(uri::resolve(base, reference))
    }
}

/// The keywords whose value is a schema, or an array of schemas.
const SCHEMAS: [&str; 15] = [
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "contains",
    "else",
    "if",
    "items",
    "not",
    "oneOf",
    "prefixItems",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];

/// The keywords whose value is an object of schemas.
const NAMED_SCHEMAS: [&str; 6] =
    ["$defs", "definitions", "dependencies", "dependentSchemas", "patternProperties", "properties"];

/// The name of the schema's `$dynamicAnchor`, or the empty name for a `$recursiveAnchor`.
pub fn dynamic_anchor(schema: &Value, draft: Draft) -> Option<&str> {
    match draft {
        Draft::V2019 => schema.get("$recursiveAnchor")?.as_bool()?.then_some(""),
        Draft::V2020 => schema.get("$dynamicAnchor")?.as_str().filter(|name| !name.is_empty()),
        _ => None,
    }
}

pub fn check_memory(used_bytes: usize) -> Result<(), SchemaError> {
    if used_bytes <= PARSING_BYTES_MAX {
        return Ok(());
    }
    Err(SchemaError::TooLarge(format!(
        "the schema and its references take more than {PARSING_BYTES_MAX} bytes when they are parsed; use fewer values, or \
         shorter ids"
    )))
}

pub enum Step<'a> {
    Key(&'a str),
    Index(usize),
}

/// The steps from `root` to a value within it, the last one first.
pub fn path_to<'a>(root: &'a Value, target: &Value) -> Option<Vec<Step<'a>>> {
    if ptr::eq(root, target) {
        return Some(Vec::new());
    }
    let (mut path, step) = match root {
        Value::Array(items) => (0..).zip(items).find_map(|(at, item)| Some((path_to(item, target)?, Step::Index(at)))),
        Value::Object(object) => object.iter().find_map(|(key, it)| Some((path_to(it, target)?, Step::Key(key)))),
        _ => None,
    }?;
    path.push(step);
    Some(path)
}
