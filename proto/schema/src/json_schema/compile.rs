//! Turns JSON into a [`Graph`], and refuses keywords with wrong values.
//!
//! Only the schemas that the root uses are compiled. Each gets its node's id when it is first named, and waits in a list, so
//! nothing recurses along references. Keywords that the schema's draft does not have are ignored, as the drafts demand.

use std::collections::HashMap;
use std::ptr;

use super::documents::{Documents, Draft, SchemaPath, check_memory, dynamic_anchor};
use super::model::{
    ANY, Alternatives, Applied, ArrayRules, Bound, Contains, Counts, Graph, NEVER, Node, NodeId, NumberRules,
    ObjectRules, ResourceId, StringRules, Types,
};
use super::pattern::{Pattern, PatternError, Patterns};
use super::selector::add_selectors;
use super::uri;
use crate::json::{self, Decimal, Number, Value};
use crate::limits::{PATTERN_INSTRUCTIONS_MAX, SUBSCHEMAS_MAX};
use crate::text::excerpt;
use crate::{SchemaError, Source};

/// How often [`Node::possible`] is refined. One pass covers a chain of schemas that were first named in that order.
const TYPE_PASSES_MAX: usize = 16;

type Result<T> = std::result::Result<T, SchemaError>;

pub struct Compiled {
    pub graph: Graph,
    /// An estimate.
    pub memory_bytes: usize,
    /// The first wrong value of a keyword that has no effect on the schema's type.
    pub flaw: Option<SchemaError>,
}

pub fn compile(root: &Value, references: &[Source<'_>]) -> Result<Compiled> {
    let mut used_bytes = root.memory_bytes();
    let mut parsed = Vec::new();
    for Source { name, text } in references {
        let value = json::parse(text).map_err(|error| SchemaError::from(error).in_reference(name))?;
        used_bytes += value.memory_bytes();
        check_memory(used_bytes)?;
        parsed.push((*name, value));
    }
    let never = Node { types: Types::NONE, ..Node::default() };
    let mut compiler = Compiler {
        documents: Documents::new(root, &parsed, used_bytes)?,
        nodes: vec![Node::default(), never],
        ids: HashMap::new(),
        waiting: Vec::new(),
        dynamic_names: HashMap::new(),
        dynamic_anchors: Vec::new(),
        patterns: Patterns::new(),
        rules_bytes: 0,
        flaw: None,
    };
    let root = compiler.node_of(compiler.documents.root())?;
    while let Some((id, path)) = compiler.waiting.pop() {
        compiler.nodes[id] = compiler.node(path)?;
    }
    let Compiler { mut nodes, dynamic_anchors, patterns, rules_bytes, flaw, .. } = compiler;
    nodes.shrink_to_fit();
    narrow_possible_types(&mut nodes);
    let selectors_bytes = add_selectors(&mut nodes);
    let memory_bytes = nodes.len() * size_of::<Node>() + rules_bytes + patterns.memory_bytes() + selectors_bytes;
    Ok(Compiled { graph: Graph { root, nodes, dynamic_anchors }, memory_bytes, flaw })
}

fn narrow_possible_types(nodes: &mut [Node]) {
    for node in nodes.iter_mut() {
        let listed = node.values.as_ref().map(|all| all.iter().fold(Types::NONE, |sum, it| sum.or(Types::of(&it.1))));
        node.possible = node.types.and(listed.unwrap_or(Types::ALL));
    }
    for _ in 0..TYPE_PASSES_MAX {
        let mut has_changed = false;
        for id in (0..nodes.len()).rev() {
            let any_of = |branches: &[NodeId]| branches.iter().fold(Types::NONE, |sum, &it| sum.or(nodes[it].possible));
            let possible = nodes[id].applied.iter().fold(nodes[id].possible, |possible, applied| match applied {
                Applied::Also(other) => possible.and(nodes[*other].possible),
                Applied::Alternatives(alternatives) => possible.and(any_of(&alternatives.branches)),
                Applied::If { then, otherwise, .. } => possible.and(any_of(&[*then, *otherwise])),
                Applied::Not(_) | Applied::Dynamic { .. } => possible,
            });
            has_changed |= possible != nodes[id].possible;
            nodes[id].possible = possible;
        }
        if !has_changed {
            break;
        }
    }
}

struct Compiler<'a> {
    documents: Documents<'a>,
    nodes: Vec<Node>,
    ids: HashMap<*const Value, NodeId>,
    waiting: Vec<(NodeId, SchemaPath<'a>)>,
    /// The index in `dynamic_anchors` for each name.
    dynamic_names: HashMap<&'a str, usize>,
    dynamic_anchors: Vec<Vec<(ResourceId, NodeId)>>,
    patterns: Patterns<'a>,
    rules_bytes: usize,
    flaw: Option<SchemaError>,
}

impl<'a> Compiler<'a> {
    fn node_of(&mut self, path: SchemaPath<'a>) -> Result<NodeId> {
        match path.value {
            Value::Bool(false) => return Ok(NEVER),
            Value::Bool(true) => return Ok(ANY),
            Value::Object(schema) if schema.is_empty() => return Ok(ANY),
            Value::Object(_) => {}
            _ => return Err(self.wrong(path, "a schema: an object, true or false")),
        }
        if let Some(&id) = self.ids.get(&ptr::from_ref(path.value)) {
            return Ok(id);
        }
        if self.ids.len() == SUBSCHEMAS_MAX {
            return Err(SchemaError::TooLarge(format!(
                "the schema has more than {SUBSCHEMAS_MAX} schemas within it; define repeated parts once, and use $ref"
            )));
        }
        let id = self.nodes.len();
        self.nodes.push(Node::default());
        self.ids.insert(path.value, id);
        self.waiting.push((id, path));
        Ok(id)
    }

    fn node(&mut self, at: SchemaPath<'a>) -> Result<Node> {
        let has_default = at.value.get("default").is_some();
        let mut node = Node { resource: at.resource, has_default, ..Node::default() };
        if let Some(target) = self.reference(at, "$ref", Draft::V4)? {
            node.applied.push(Applied::Also(self.node_of(target)?));
            if self.documents.draft(at) < Draft::V2019 {
                return Ok(node);
            }
        }
        node.types = self.types(at)?;
        node.values = self.values(at)?;
        node.numbers = self.rules(at, node.types.overlaps(Types::NUMBER), Self::numbers)?;
        node.strings = self.rules(at, node.types.overlaps(Types::STRING), Self::strings)?;
        node.arrays = self.rules(at, node.types.overlaps(Types::ARRAY), Self::arrays)?;
        node.objects = self.rules(at, node.types.overlaps(Types::OBJECT), Self::objects)?;
        self.add_applied(at, &mut node.applied)?;
        self.rules_bytes += node.applied.capacity() * size_of::<Applied>();
        Ok(node)
    }

    /// The rules for one type, if there are any and the schema allows that type.
    fn rules<T: Default + PartialEq>(
        &mut self,
        at: SchemaPath<'a>,
        is_allowed: bool,
        compile: fn(&mut Self, SchemaPath<'a>) -> Result<T>,
    ) -> Result<Option<Box<T>>> {
        // Each error searches the document for its path, so only the first is made.
        if !is_allowed && self.flaw.is_some() {
            return Ok(None);
        }
        match compile(self, at) {
            Ok(rules) if is_allowed && rules != T::default() => {
                self.rules_bytes += size_of::<T>();
                Ok(Some(Box::new(rules)))
            }
            Ok(_) => Ok(None),
            Err(error @ SchemaError::Invalid(_)) if !is_allowed => {
                self.flaw = Some(error);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn types(&self, at: SchemaPath<'a>) -> Result<Types> {
        let Some(path) = self.keyword(at, "type", Draft::V4) else { return Ok(Types::ALL) };
        let names = path.value.as_array().unwrap_or(std::slice::from_ref(path.value));
        names.iter().try_fold(Types::NONE, |sum, name| match name.as_str().and_then(Types::from_name) {
            Some(types) => Ok(sum.or(types)),
            None if name.as_str() == Some("record") => {
                Err(self.documents.invalid(path, "is \"record\", which is a type of Avro; register the schema as AVRO"))
            }
            None => Err(self.wrong(
                SchemaPath { value: name, ..path },
                r#""null", "boolean", "object", "array", "number", "integer" or "string""#,
            )),
        })
    }

    fn values(&mut self, at: SchemaPath<'a>) -> Result<Option<Vec<(String, Value)>>> {
        let with_text = |value: &Value| {
            let mut text = String::new();
            value.write_canonical(&mut text);
            (text, value.clone())
        };
        let constant = self.keyword(at, "const", Draft::V6).map(|path| with_text(path.value));
        let mut values = match self.keyword(at, "enum", Draft::V4) {
            Some(path) => self.array(path)?.iter().map(with_text).collect(),
            None if constant.is_none() => return Ok(None),
            None => Vec::from_iter(constant.clone()),
        };
        values.retain(|value| constant.as_ref().is_none_or(|constant| constant.0 == value.0));
        // A value can also be named as a schema that has values, so these copies are not bounded by the size of the text.
        self.rules_bytes += values.iter().map(|it| 32 + it.0.len() + it.1.memory_bytes()).sum::<usize>();
        check_memory(self.rules_bytes)?;
        Ok(Some(sorted(values)))
    }

    fn numbers(&mut self, at: SchemaPath<'a>) -> Result<NumberRules> {
        let mut rules = NumberRules::default();
        for (is_upper, inclusive, exclusive) in
            [(false, "minimum", "exclusiveMinimum"), (true, "maximum", "exclusiveMaximum")]
        {
            let mut is_exclusive = false;
            match self.keyword(at, exclusive, Draft::V4) {
                Some(path) if self.documents.draft(at) == Draft::V4 => is_exclusive = self.boolean(path)?,
                Some(path) if path.value.as_bool().is_some() => {
                    return Err(self.wrong(path, "a number, unless $schema names draft 4"));
                }
                Some(path) => rules.bounds.push(Bound { limit: self.number(path)?, is_upper, is_exclusive: true }),
                None => {}
            }
            if let Some(path) = self.keyword(at, inclusive, Draft::V4) {
                rules.bounds.push(Bound { limit: self.number(path)?, is_upper, is_exclusive });
            }
        }
        if let Some(path) = self.keyword(at, "multipleOf", Draft::V4) {
            let divisor = self.number(path)?;
            if divisor.decimal().sign() <= 0 || divisor.decimal().is_multiple_of(divisor.decimal()).is_none() {
                return Err(self.wrong(path, &format!("above 0, with at most {} digits", Decimal::DIVISOR_DIGITS_MAX)));
            }
            rules.multiple_of = Some(divisor);
        }
        Ok(rules)
    }

    fn strings(&mut self, at: SchemaPath<'a>) -> Result<StringRules> {
        let pattern = match self.keyword(at, "pattern", Draft::V4) {
            Some(path) => Some(self.pattern(path, self.string(path)?)?),
            None => None,
        };
        Ok(StringRules { length: self.counts(at, ["minLength", "maxLength"], Draft::V4, 0)?, pattern })
    }

    fn arrays(&mut self, at: SchemaPath<'a>) -> Result<ArrayRules> {
        let has_prefix_items = self.documents.draft(at) >= Draft::V2020;
        let is_tuple = at.value.get("items").is_some_and(|items| items.as_array().is_some());
        let (prefix, rest) = match (has_prefix_items, is_tuple) {
            (true, true) => {
                return Err(self.documents.invalid(at, "has an array in items; in 2020-12, name it prefixItems"));
            }
            (true, false) => (self.schemas(at, "prefixItems")?, "items"),
            (false, true) => (self.schemas(at, "items")?, "additionalItems"),
            (false, false) => (None, "items"),
        };
        let count = self.counts(at, ["minContains", "maxContains"], Draft::V2019, 1)?;
        let contains = self.schema(at, "contains", Draft::V6)?;
        Ok(ArrayRules {
            count: self.counts(at, ["minItems", "maxItems"], Draft::V4, 0)?,
            is_unique: self.keyword(at, "uniqueItems", Draft::V4).map_or(Ok(false), |path| self.boolean(path))?,
            prefix: prefix.unwrap_or_default(),
            rest: self.schema(at, rest, Draft::V4)?,
            contains: contains.map(|schema| Contains { schema, count, evaluates: has_prefix_items }),
            unevaluated: self.schema(at, "unevaluatedItems", Draft::V2019)?,
        })
    }

    fn objects(&mut self, at: SchemaPath<'a>) -> Result<ObjectRules> {
        let mut rules = ObjectRules {
            count: self.counts(at, ["minProperties", "maxProperties"], Draft::V4, 0)?,
            additional: self.schema(at, "additionalProperties", Draft::V4)?,
            unevaluated: self.schema(at, "unevaluatedProperties", Draft::V2019)?,
            names: self.schema(at, "propertyNames", Draft::V6)?,
            required: self.keyword(at, "required", Draft::V4).map_or(Ok(Vec::new()), |path| self.names(path))?,
            ..ObjectRules::default()
        };
        for (name, path) in self.members(at, "properties", Draft::V4)? {
            rules.properties.push((name.to_owned(), self.node_of(path)?));
        }
        for (source, path) in self.members(at, "patternProperties", Draft::V4)? {
            rules.patterns.push((self.pattern(path, source)?, self.node_of(path)?));
        }
        for (name, path) in self.members(at, "dependentRequired", Draft::V2019)? {
            rules.dependent_names.push((name.to_owned(), self.names(path)?));
        }
        for (name, path) in self.members(at, "dependentSchemas", Draft::V2019)? {
            rules.dependent_schemas.push((name.to_owned(), self.node_of(path)?));
        }
        // 2019-09 has replaced this keyword by the two above, and allows that it still works.
        if rules.dependent_names.is_empty() && rules.dependent_schemas.is_empty() {
            for (name, path) in self.members(at, "dependencies", Draft::V4)? {
                match path.value {
                    Value::Array(_) => rules.dependent_names.push((name.to_owned(), self.names(path)?)),
                    _ => rules.dependent_schemas.push((name.to_owned(), self.node_of(path)?)),
                }
            }
        }
        Ok(rules)
    }

    fn add_applied(&mut self, at: SchemaPath<'a>, applied: &mut Vec<Applied>) -> Result<()> {
        for (keyword, draft) in [("$recursiveRef", Draft::V2019), ("$dynamicRef", Draft::V2020)] {
            if self.documents.draft(at) == draft
                && let Some(target) = self.reference(at, keyword, draft)?
            {
                let reference = at.value.get(keyword).and_then(Value::as_str).unwrap_or("");
                applied.push(self.dynamic_reference(target, uri::split_fragment(reference).1)?);
            }
        }
        applied.extend(self.schemas(at, "allOf")?.into_iter().flatten().filter(|&it| it != ANY).map(Applied::Also));
        for (keyword, is_exclusive) in [("anyOf", false), ("oneOf", true)] {
            applied.extend(self.schemas(at, keyword)?.map(|branches| match branches[..] {
                [only] => Applied::Also(only),
                _ => Applied::Alternatives(Alternatives { is_exclusive, branches, selector: None }),
            }));
        }
        applied.extend(self.schema(at, "not", Draft::V4)?.map(Applied::Not));
        if let Some(condition) = self.schema(at, "if", Draft::V7)? {
            let then = self.schema(at, "then", Draft::V7)?.unwrap_or(ANY);
            applied.push(Applied::If {
                condition,
                then,
                otherwise: self.schema(at, "else", Draft::V7)?.unwrap_or(ANY),
            });
        }
        Ok(())
    }

    /// A dynamic reference is an ordinary one, unless its target has the anchor and another resource has it too.
    fn dynamic_reference(&mut self, path: SchemaPath<'a>, name: &'a str) -> Result<Applied> {
        let target = self.node_of(path)?;
        let has_anchor = dynamic_anchor(path.value, self.documents.draft(path)) == Some(name);
        if !has_anchor || self.documents.dynamic_anchors(name).len() < 2 {
            return Ok(Applied::Also(target));
        }
        if !self.dynamic_names.contains_key(name) {
            let mut anchors = Vec::new();
            for path in self.documents.dynamic_anchors(name).to_vec() {
                anchors.push((path.resource, self.node_of(path)?));
            }
            anchors.sort_unstable();
            self.dynamic_names.insert(name, self.dynamic_anchors.len());
            self.dynamic_anchors.push(anchors);
        }
        Ok(Applied::Dynamic { target, anchors: self.dynamic_names[name] })
    }

    fn pattern(&mut self, path: SchemaPath<'a>, source: &'a str) -> Result<Pattern> {
        self.patterns.compile(source).map_err(|error| match error {
            PatternError::Invalid(cause) => self.documents.invalid(
                path,
                &format!("has the pattern \"{}\", in which {cause}; use the syntax of JavaScript", excerpt(source)),
            ),
            PatternError::TooLarge => SchemaError::TooLarge(format!(
                "the pattern \"{}\" is nested too deeply, or the schema's patterns have more than {PATTERN_INSTRUCTIONS_MAX} \
                 parts; use smaller counts for groups, or maxLength",
                excerpt(source)
            )),
        })
    }

    /// The value of a keyword, if the schema has it and its draft is at least `since`.
    fn keyword(&self, at: SchemaPath<'a>, keyword: &str, since: Draft) -> Option<SchemaPath<'a>> {
        let value = at.value.get(keyword).filter(|_| self.documents.draft(at) >= since)?;
        Some(self.documents.child(at, value))
    }

    fn reference(&mut self, at: SchemaPath<'a>, keyword: &str, since: Draft) -> Result<Option<SchemaPath<'a>>> {
        let Some(path) = self.keyword(at, keyword, since) else { return Ok(None) };
        self.documents.resolve(at, self.string(path)?).map(Some)
    }

    fn schema(&mut self, at: SchemaPath<'a>, keyword: &str, since: Draft) -> Result<Option<NodeId>> {
        self.keyword(at, keyword, since).map(|path| self.node_of(path)).transpose()
    }

    fn schemas(&mut self, at: SchemaPath<'a>, keyword: &str) -> Result<Option<Vec<NodeId>>> {
        let Some(path) = self.keyword(at, keyword, Draft::V4) else { return Ok(None) };
        let schemas = self.array(path)?;
        self.rules_bytes += schemas.len() * size_of::<NodeId>();
        schemas.iter().map(|value| self.node_of(self.documents.child(at, value))).collect::<Result<_>>().map(Some)
    }

    /// The members of the keyword's object, sorted by their names.
    fn members(&mut self, at: SchemaPath<'a>, keyword: &str, since: Draft) -> Result<Vec<(&'a str, SchemaPath<'a>)>> {
        let Some(path) = self.keyword(at, keyword, since) else { return Ok(Vec::new()) };
        let object = path.value.as_object().ok_or_else(|| self.wrong(path, "an object"))?;
        self.rules_bytes += object.iter().map(|member| 64 + member.0.len()).sum::<usize>();
        let mut members: Vec<_> = object.iter().map(|(name, value)| (name, self.documents.child(at, value))).collect();
        members.sort_unstable_by_key(|member| member.0);
        Ok(members)
    }

    fn names(&mut self, path: SchemaPath<'a>) -> Result<Vec<String>> {
        let names = path.value.as_array().and_then(|all| all.iter().map(|it| Some(it.as_str()?.to_owned())).collect());
        let mut names: Vec<String> = names.ok_or_else(|| self.wrong(path, "an array with names of properties"))?;
        self.rules_bytes += path.value.memory_bytes();
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    fn counts(&self, at: SchemaPath<'a>, keywords: [&str; 2], since: Draft, min: usize) -> Result<Counts> {
        let count = |keyword, default| {
            let Some(path) = self.keyword(at, keyword, since) else { return Ok(default) };
            match path.value.as_number().map(Number::decimal) {
                Some(count) if count.sign() >= 0 && count.is_whole() => {
                    Ok(count.as_i128().and_then(|count| count.try_into().ok()).unwrap_or(usize::MAX))
                }
                _ => Err(self.wrong(path, "an integer that is not negative")),
            }
        };
        Ok(Counts { min: count(keywords[0], min)?, max: count(keywords[1], usize::MAX)? })
    }

    fn array(&self, path: SchemaPath<'a>) -> Result<&'a [Value]> {
        path.value.as_array().ok_or_else(|| self.wrong(path, "an array"))
    }

    fn string(&self, path: SchemaPath<'a>) -> Result<&'a str> {
        path.value.as_str().ok_or_else(|| self.wrong(path, "a string"))
    }

    fn number(&self, path: SchemaPath<'a>) -> Result<Number> {
        path.value.as_number().cloned().ok_or_else(|| self.wrong(path, "a number"))
    }

    fn boolean(&self, path: SchemaPath<'a>) -> Result<bool> {
        path.value.as_bool().ok_or_else(|| self.wrong(path, "true or false"))
    }

    fn wrong(&self, path: SchemaPath<'a>, expected: &str) -> SchemaError {
        self.documents.invalid(path, &format!("is {}; it must be {expected}", excerpt(&path.value.to_string())))
    }
}

fn sorted(mut values: Vec<(String, Value)>) -> Vec<(String, Value)> {
    values.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    values.dedup_by(|a, b| a.0 == b.0);
    values
}
