//! Resolves the names in the files of a schema, and builds its [`Types`].
//!
//! The first pass declares the names of all files. The second resolves the fields, so the order of the files does not matter.

use std::collections::BTreeSet;

use super::file::{
    Declarations, Extend, Field, File, Form, Label, Message, Options, Scope, Syntax, TypeName, Value, entry_name, join,
    json_name,
};
use super::imports::{self, Loaded};
use super::names::{Names, Node, ROOT, Symbol};
use super::rules::{self, Numbers, invalid};
use super::tokens::check_name;
use super::types::{EnumType, FieldType, Kind, MessageType, Scalar, Types};
use super::{literals, options, well_known};
use crate::SchemaError;
use crate::limits::PROTOBUF_REQUIRED_FIELDS_MAX;
use crate::text::excerpt;

type Result<T> = std::result::Result<T, SchemaError>;

pub fn link(files: &mut [Loaded], declarations: &mut Declarations) -> Result<(Types, Names)> {
    let mut linker = Linker {
        names: Names::new(),
        types: Types::default(),
        extension_numbers: Vec::new(),
        file_names: files.iter().map(|loaded| loaded.name.clone()).collect(),
        file: 0,
        syntax: Syntax::Proto2,
        is_descriptor: false,
        visible: Vec::new(),
    };
    // The imports come first, so that the schema's own file gets the error for a repeated name.
    for (index, Loaded { name, file, .. }) in files.iter().enumerate().rev() {
        (linker.file, linker.syntax) = (index, file.syntax);
        let top = linker.declare_file(file, declarations);
        linker.types.top = top.map_err(|error| imports::located(error, name.as_deref()))?;
    }
    for index in (0..files.len()).rev() {
        linker.visible = imports::visible(files, index);
        let Loaded { name, file, .. } = &mut files[index];
        (linker.file, linker.syntax, linker.is_descriptor) = (index, file.syntax, file.is_descriptor);
        linker.define_file(file).map_err(|error| imports::located(error, name.as_deref()))?;
    }
    linker.types.messages.iter_mut().try_for_each(finish)?;
    require_values(&mut linker.types);
    linker.types.index();
    for message in &mut linker.types.messages {
        message.well_known = well_known::of(message);
    }
    Ok((linker.types, linker.names))
}

/// What the syntax decides, and what an edition lets each scope change.
#[derive(Clone, Copy)]
struct Features {
    is_edition: bool,
    has_presence: bool,
    is_required: bool,
    is_closed: bool,
    is_packed: bool,
    needs_utf8: bool,
    is_delimited: bool,
}

impl Features {
    fn of(file: &File) -> Self {
        let is_proto2 = file.syntax == Syntax::Proto2;
        let features = Self {
            is_edition: matches!(file.syntax, Syntax::Edition(_)),
            has_presence: file.syntax != Syntax::Proto3,
            is_required: false,
            is_closed: is_proto2,
            is_packed: !is_proto2,
            needs_utf8: !is_proto2,
            is_delimited: false,
        };
        features.with(&file.options)
    }

    fn with(mut self, options: &Options) -> Self {
        let is_edition = self.is_edition;
        for setting in options.written.iter().filter(|setting| is_edition && setting.name[0] == "features") {
            match (&setting.name[1..], &setting.value) {
                ([name], value) => self.set(name, value),
                ([], Value::Message(members)) => members.iter().for_each(|(name, value)| self.set(name, value)),
                _ => {}
            }
        }
        self
    }

    fn set(&mut self, name: &str, value: &Value) {
        let Value::Word(word) = value else { return };
        let is = |name: &str, number: i128| word == name || literals::integer(word) == Some(number);
        match name {
            "field_presence" => (self.has_presence, self.is_required) = (!is("IMPLICIT", 2), is("LEGACY_REQUIRED", 3)),
            "enum_type" => self.is_closed = is("CLOSED", 2),
            "repeated_field_encoding" => self.is_packed = is("PACKED", 1),
            "utf8_validation" => self.needs_utf8 = is("VERIFY", 2),
            "message_encoding" => self.is_delimited = is("DELIMITED", 2),
            _ => {}
        }
    }
}

/// A package or a message.
#[derive(Clone, Copy)]
struct SchemaPath<'a> {
    node: usize,
    name: &'a str,
    features: Features,
    is_entry: bool,
}

struct Linker {
    names: Names,
    types: Types,
    /// For each message.
    extension_numbers: Vec<Numbers>,
    file_names: Vec<Option<String>>,
    // The rest describes the file of the current step.
    file: usize,
    syntax: Syntax,
    is_descriptor: bool,
    visible: Vec<bool>,
}

impl Linker {
    fn add(&mut self, at: SchemaPath<'_>, name: &str, symbol: Symbol) -> Result<usize> {
        check_name(name)?;
        let hint =
            if matches!(symbol, Symbol::Other) { " (the values of enums share the scope around them)" } else { "" };
        self.names.add(at.node, name, symbol, self.file).map_err(|file| {
            let other = if file == self.file { String::new() } else { format!(" in {}", self.file_name(file)) };
            invalid(at.name, name, &format!("the name is declared already{other}{hint}; rename one of the two"))
        })
    }

    fn file_name(&self, file: usize) -> String {
        self.file_names[file].as_ref().map_or("the schema itself".to_owned(), |name| format!("\"{}\"", excerpt(name)))
    }

    fn declare_file(&mut self, file: &File, declarations: &mut Declarations) -> Result<Vec<u32>> {
        let mut at = SchemaPath { node: ROOT, name: "", features: Features::of(file), is_entry: false };
        for part in file.package.split_terminator('.') {
            declarations.add()?;
            at.node = self.add(at, part, Symbol::Package)?;
        }
        at.name = &file.package;
        for service in &file.services {
            self.add(at, &service.name, Symbol::Other)?;
        }
        let first = self.types.messages.len();
        let top = self.declare(at, &file.scope)?;
        self.types.messages[first..].iter_mut().for_each(|message| message.package_bytes = file.package.len());
        Ok(top)
    }

    /// Returns the messages of the scope.
    fn declare(&mut self, at: SchemaPath<'_>, scope: &Scope) -> Result<Vec<u32>> {
        let full_name = |name: &str| {
            let name = join(at.name, name);
            check_name(&name).map(|()| name)
        };
        let mut ids = Vec::new();
        for message in &scope.messages {
            let (name, id) = (full_name(&message.name)?, self.types.messages.len() as u32);
            let node = self.add(at, &message.name, Symbol::Message { id, at: ids.len() })?;
            let is_entry = message.is_map_entry();
            self.extension_numbers.push(rules::message(&name, message, self.syntax)?);
            self.types.messages.push(MessageType {
                name: name.clone(),
                is_own: self.file == 0,
                is_entry,
                oneofs: message.oneofs.iter().map(|oneof| oneof.name.clone()).collect(),
                ..MessageType::default()
            });
            let inner = SchemaPath { node, name: &name, features: at.features.with(&message.options), is_entry };
            self.types.messages[id as usize].nested = self.declare(inner, &message.scope)?;
            ids.push(id);
        }
        for enumeration in &scope.enums {
            let name = full_name(&enumeration.name)?;
            let is_closed = at.features.with(&enumeration.options).is_closed;
            rules::enumeration(&name, enumeration, self.syntax, is_closed)?;
            self.add(at, &enumeration.name, Symbol::Enum(self.types.enums.len() as u32))?;
            for value in &enumeration.values {
                self.add(at, &value.name, Symbol::Other)?;
            }
            let values = enumeration.values.iter().map(|value| (value.number, value.name.clone())).collect();
            self.types.enums.push(EnumType::new(name, is_closed, values));
        }
        for field in scope.extends.iter().flat_map(|extend| &extend.fields) {
            rules::field(at.name, field, self.syntax, false)?;
            self.add(at, &field.name, Symbol::Extension(full_name(&field.name)?))?;
        }
        Ok(ids)
    }

    fn define_file(&mut self, file: &mut File) -> Result<()> {
        let node = self.names.below(ROOT, &file.package).unwrap_or(ROOT);
        let at = SchemaPath { node, name: &file.package, features: Features::of(file), is_entry: false };
        for service in &mut file.services {
            let mut seen = BTreeSet::new();
            for method in &mut service.methods {
                let name = join(&service.name, &method.name);
                for (message, _) in &mut method.messages {
                    self.resolve_message(at, &name, message)?;
                }
                if !seen.insert(&method.name) {
                    return Err(invalid(at.name, &name, "the name is declared already; rename one of the two"));
                }
            }
        }
        self.define(at, &mut file.scope, &[])
    }

    /// `fields` are those of the message that has the scope, and are resolved already.
    fn define(&mut self, at: SchemaPath<'_>, scope: &mut Scope, fields: &[Field]) -> Result<()> {
        for extend in &mut scope.extends {
            self.extend(at, extend)?;
        }
        let mut uses = vec![0; scope.messages.len()];
        let extensions = scope.extends.iter().flat_map(|extend| &extend.fields);
        fields.iter().chain(extensions).filter_map(|field| field.body).for_each(|body| uses[body] += 1);
        for (message, uses) in scope.messages.iter_mut().zip(uses) {
            if uses > 1 || uses == 0 && message.is_map_entry() {
                let cause =
                    "exactly one field must use the entry of a map or the body of a group; write map<K, V> instead";
                return Err(invalid(at.name, &message.name, cause));
            }
            self.define_message(at, message)?;
        }
        Ok(())
    }

    fn define_message(&mut self, outer: SchemaPath<'_>, message: &mut Message) -> Result<()> {
        let node = self.names.below(outer.node, &message.name).unwrap_or(ROOT);
        let Symbol::Message { id, .. } = self.names.node(node).symbol else { return Ok(()) };
        let name = join(outer.name, &message.name);
        let features = outer.features.with(&message.options);
        let at = SchemaPath { node, name: &name, features, is_entry: message.is_map_entry() };
        let mut seen = BTreeSet::new();
        for member in message.fields.iter().map(|it| &it.name).chain(message.oneofs.iter().map(|it| &it.name)) {
            check_name(member)?;
            if !seen.insert(member) || self.names.below(node, member).is_some() {
                return Err(invalid(&name, member, "the name is declared already; rename one of the two"));
            }
        }
        let of_oneofs: Vec<_> = message.oneofs.iter().map(|oneof| features.with(&oneof.options)).collect();
        for field in &mut message.fields {
            let features = field.oneof.map_or(features, |oneof| of_oneofs[oneof]);
            let field = self.field(SchemaPath { features, ..at }, field)?;
            self.types.messages[id as usize].fields.push(field);
        }
        self.define(at, &mut message.scope, &message.fields)
    }

    fn extend(&mut self, at: SchemaPath<'_>, extend: &mut Extend) -> Result<()> {
        let target = self.resolve_message(at, "", &mut extend.target)? as usize;
        for field in &mut extend.fields {
            let linked = self.field(at, field)?;
            let fail = |cause: &str| Err(invalid(at.name, &field.name, cause));
            if !self.extension_numbers[target].contains(field.number) {
                let (target, number) = (&self.types.messages[target].name, field.number);
                return fail(&format!(
                    "{target} does not leave the number {number} to extensions; choose one that it does"
                ));
            }
            if linked.label == Label::Required || field.form != Form::Group && field.body.is_some() {
                return fail("an extension cannot be required or a map; use an optional or repeated field");
            }
            let name = format!("[{}]", join(at.name, &field.name));
            let has_presence = !linked.is_repeated();
            self.types.messages[target].fields.push(FieldType {
                json_name: name.clone(),
                name,
                has_presence,
                ..linked
            });
        }
        Ok(())
    }

    /// Sets the kind of the type that `user` names, and returns the node of the type.
    fn resolve(&self, at: SchemaPath<'_>, user: &str, type_name: &mut TypeName) -> Result<&Node> {
        let name = &type_name.written;
        let is_type = |node: &Node| matches!(node.symbol, Symbol::Message { .. } | Symbol::Enum(_));
        let Some(node) = self.names.find(at.node, name, &|node| is_type(node) && self.visible[node.file]) else {
            let cause = match self.names.find(at.node, name, &is_type) {
                Some(node) => format!("the type {name} is declared in {}; import that file", self.file_name(node.file)),
                None => format!("the type {name} is unknown; declare it, or import the file that does"),
            };
            return Err(invalid(at.name, user, &cause));
        };
        type_name.kind = match node.symbol {
            Symbol::Message { id, .. } => Some(Kind::Message(id)),
            Symbol::Enum(id) => Some(Kind::Enum(id)),
            _ => None,
        };
        Ok(node)
    }

    fn resolve_message(&self, at: SchemaPath<'_>, user: &str, type_name: &mut TypeName) -> Result<u32> {
        match self.resolve(at, user, type_name)?.symbol {
            Symbol::Message { id, .. } if !self.types.message(id).is_entry => Ok(id),
            _ => Err(invalid(at.name, user, &format!("{} is no message; name a message", type_name.written))),
        }
    }

    /// Resolves the type of a field, and finds the entry of a map or the body of a group.
    fn kind(&mut self, at: SchemaPath<'_>, field: &mut Field) -> Result<Kind> {
        if let Some(scalar) = field.type_name.kind {
            return Ok(scalar);
        }
        let node = self.resolve(at, &field.name, &mut field.type_name)?;
        let (id, body) = match node.symbol {
            Symbol::Message { id, at: body } => (id, (node.parent == at.node).then_some(body)),
            Symbol::Enum(id) if field.form != Form::Group => return Ok(Kind::Enum(id)),
            _ => return Err(invalid(at.name, &field.name, "the type of a group must be a message")),
        };
        let message = &mut self.types.messages[id as usize];
        let short_name = message.name.rsplit('.').next().unwrap_or_default();
        if message.is_entry {
            let is_its_map = field.label == Label::Repeated && field.form != Form::Group;
            if body.is_none() || !is_its_map || short_name != entry_name(&field.name) {
                let cause = format!("{short_name} is the entry of another map; write map<K, V> instead");
                return Err(invalid(at.name, &field.name, &cause));
            }
            field.body = body;
            if self.is_descriptor {
                field.form = Form::Map;
            }
        } else if field.form == Form::Group {
            if body.is_none() || short_name.to_ascii_lowercase() != field.name {
                let cause = "a group must have the name of a message in its scope, in lower case";
                return Err(invalid(at.name, &field.name, cause));
            }
            (field.body, message.is_group) = (body, true);
            return Ok(Kind::Group(id));
        } else if at.features.is_delimited && !at.is_entry {
            return Ok(Kind::Group(id));
        }
        Ok(Kind::Message(id))
    }

    fn field(&mut self, at: SchemaPath<'_>, field: &mut Field) -> Result<FieldType> {
        let features = at.features.with(&field.options);
        let kind = self.kind(SchemaPath { features, ..at }, field)?;
        let fail = |cause: &str| invalid(at.name, &field.name, cause);
        if let Some(default) = &mut field.default {
            default.canonical = options::canonical_default(&self.types, kind, &default.written)
                .ok_or_else(|| fail(&format!("the default is no value of {}; change it", self.types.name(kind))))?;
        }
        let is_repeated = field.label == Label::Repeated;
        let packed = field.options.flag("packed");
        if packed == Some(true) && !(is_repeated && kind.is_number()) {
            return Err(fail("only repeated numbers, bools and enums can be packed; remove the option"));
        }
        let is_marked = features.has_presence || field.label != Label::None || field.oneof.is_some();
        Ok(FieldType {
            name: field.name.clone(),
            json_name: field.json_name.clone().unwrap_or_else(|| json_name(&field.name)),
            number: field.number as u32,
            kind,
            wire_type: kind.wire_type(),
            label: if features.is_required && !is_repeated && !at.is_entry { Label::Required } else { field.label },
            required_index: 0,
            oneof: field.oneof.map(|oneof| oneof as u32),
            is_packed: is_repeated && kind.is_number() && packed.unwrap_or(features.is_packed),
            has_presence: !is_repeated && (kind.message().is_some() || is_marked && !at.is_entry),
            needs_utf8: features.needs_utf8 && kind == Kind::Scalar(Scalar::String),
        })
    }
}

/// An entry of a map without a value has an empty message, which is invalid if that has required fields.
fn require_values(types: &mut Types) {
    for id in 0..types.messages.len() {
        let value = types.messages[id].fields.get(1).and_then(|value| value.kind.message());
        if types.messages[id].is_entry && value.is_some_and(|value| types.message(value).required_count > 0) {
            let entry = &mut types.messages[id];
            (entry.fields[1].label, entry.required_count) = (Label::Required, 1);
        }
    }
}

/// Orders the fields of a message, which now has its extensions.
fn finish(message: &mut MessageType) -> Result<()> {
    message.fields.sort_unstable_by_key(|field| field.number);
    if let Some([first, second]) = message.fields.windows(2).find(|pair| pair[0].number == pair[1].number) {
        let cause = format!("{} and {} have the number {}; change one", first.name, second.name, first.number);
        return Err(invalid(&message.name, "", &cause));
    }
    for field in message.fields.iter_mut().filter(|field| field.label == Label::Required) {
        field.required_index = message.required_count as u16;
        message.required_count += 1;
    }
    if message.required_count > PROTOBUF_REQUIRED_FIELDS_MAX {
        return Err(SchemaError::TooLarge(format!(
            "the message {} has more than {PROTOBUF_REQUIRED_FIELDS_MAX} required fields; make some optional",
            message.name
        )));
    }
    // proto2 allows two fields with one name in JSON. Such a message has its declared names there.
    let mut seen = BTreeSet::new();
    if !message.fields.iter().all(|field| seen.insert(&field.json_name)) {
        message.fields.iter_mut().for_each(|field| field.json_name.clone_from(&field.name));
    }
    Ok(())
}
