//! Options in their two forms: settings in a text, and the bytes of a message such as `FieldOptions` in a descriptor.
//!
//! Settings are made canonical by encoding them and decoding the bytes again, so a text and its descriptor end in the same form.
//! A setting that nothing declares is kept as it was written: other registries accept it, and it changes no record.

use std::sync::LazyLock;

use super::file::{Declarations, Field, File, Options, Scope, Setting, Value, check_depth, join};
use super::names::{Names, ROOT, Symbol};
use super::rules::invalid;
use super::types::{FieldType, Kind, MessageType, Scalar, Types};
use super::values::{self, Values};
use super::wire::{Raw, Writer};
use super::{imports, link, literals};
use crate::{RecordError, SchemaError};

type Result<T, E = SchemaError> = std::result::Result<T, E>;

/// The field of each options message in which a parser keeps what it has not interpreted yet.
const UNINTERPRETED: &str = "uninterpreted_option";

/// The types of the standard options, for schemas that do not import them.
static STANDARD: LazyLock<Types> = LazyLock::new(|| {
    let declarations = &mut Declarations::default();
    let files = imports::load("import \"google/protobuf/descriptor.proto\";", &[], declarations);
    files.and_then(|mut files| link::link(&mut files, declarations)).map(|(types, _)| types).unwrap_or_default()
});

/// Where options stand.
struct Owner<'a> {
    /// The options message, such as `FieldOptions`.
    message: &'static str,
    scope: &'a str,
    name: &'a str,
}

impl Owner<'_> {
    /// The options message. Only the one that the schema imports has the schema's extensions.
    fn find<'a>(&self, types: &'a Types) -> Option<(&'a Types, &'a MessageType)> {
        let name = join("google.protobuf", self.message);
        let find = |types: &'a Types| types.find(&name).map(|id| (types, types.message(id)));
        find(types).or_else(|| find(&STANDARD))
    }
}

type Visitor<'a> = dyn FnMut(&mut Options, &Owner<'_>) -> Result<()> + 'a;

/// Reads the standard options of a descriptor, which the linker needs.
pub fn read_standard(file: &mut File, declarations: &mut Declarations) -> Result<()> {
    visit(file, &mut |options, owner| {
        if let Some((types, message)) = owner.find(&STANDARD) {
            options.written = Decoder::new(types, owner, declarations).settings(message, &options.bytes)?;
        }
        Ok(())
    })
}

/// Gives all options of a linked file their bytes and their canonical form. Returns the declarations of that form.
pub fn interpret(file: &mut File, types: &Types, names: &Names) -> Result<usize> {
    let (is_descriptor, declarations) = (file.is_descriptor, &mut Declarations::default());
    visit(file, &mut |options, owner| {
        let Some((types, message)) = owner.find(types) else { return Ok(()) };
        let scope = names.below(ROOT, owner.scope).unwrap_or(ROOT);
        let (mut undeclared, mut declared_parts) = (Vec::new(), Vec::new());
        if !is_descriptor {
            for setting in &options.written {
                let mut encoder = Encoder { types, names, scope, is_complete: true };
                match encoder.setting(message, &setting.name, &setting.value) {
                    Ok(mut bytes) if encoder.is_complete => options.bytes.append(&mut bytes),
                    Ok(mut bytes) => {
                        declared_parts.append(&mut bytes);
                        undeclared.push(setting.clone());
                    }
                    Err(cause) => {
                        let cause = format!("in the option {}, {cause}; change the value", setting.name.join("."));
                        return Err(invalid(owner.scope, owner.name, &cause));
                    }
                }
            }
        }
        options.canonical = Decoder::new(types, owner, declarations).settings(message, &options.bytes)?;
        for name in options.canonical.iter_mut().map(|setting| &mut setting.name[0]) {
            if let Some(full_name) = inside(name, '[') {
                *name = format!("({}{full_name})", if names.is_hidden(scope, full_name) { "." } else { "" });
            }
        }
        options.canonical.append(&mut undeclared);
        options.bytes.append(&mut declared_parts);
        if is_descriptor {
            options.written.clone_from(&options.canonical);
        }
        Ok(())
    })?;
    Ok(declarations.0)
}

/// The name without its brackets or parentheses, if it begins with `opening`.
fn inside(name: &str, opening: char) -> Option<&str> {
    name.strip_prefix(opening)?.strip_suffix([']', ')'])
}

/// Calls `visitor` for all options of a file that are not empty.
fn visit(file: &mut File, visitor: &mut Visitor<'_>) -> Result<()> {
    let visitor: &mut Visitor<'_> = &mut |options, owner| {
        if options.written.is_empty() && options.bytes.is_empty() { Ok(()) } else { visitor(options, owner) }
    };
    let scope = &file.package;
    visitor(&mut file.options, &Owner { message: "FileOptions", scope, name: "" })?;
    for service in &mut file.services {
        visitor(&mut service.options, &Owner { message: "ServiceOptions", scope, name: &service.name })?;
        for method in &mut service.methods {
            visitor(&mut method.options, &Owner { message: "MethodOptions", scope, name: &method.name })?;
        }
    }
    visit_scope(scope, &mut file.scope, &mut [], visitor)
}

fn visit_scope(scope: &str, members: &mut Scope, fields: &mut [Field], visitor: &mut Visitor<'_>) -> Result<()> {
    for field in fields.iter_mut().chain(members.extends.iter_mut().flat_map(|extend| &mut extend.fields)) {
        visitor(&mut field.options, &Owner { message: "FieldOptions", scope, name: &field.name })?;
    }
    for enumeration in &mut members.enums {
        visitor(&mut enumeration.options, &Owner { message: "EnumOptions", scope, name: &enumeration.name })?;
        for value in &mut enumeration.values {
            visitor(&mut value.options, &Owner { message: "EnumValueOptions", scope, name: &value.name })?;
        }
    }
    for message in &mut members.messages {
        let (name, inner) = (&message.name, &join(scope, &message.name));
        visitor(&mut message.options, &Owner { message: "MessageOptions", scope, name })?;
        for ranges in &mut message.extension_ranges {
            visitor(&mut ranges.options, &Owner { message: "ExtensionRangeOptions", scope, name })?;
        }
        for oneof in &mut message.oneofs {
            visitor(&mut oneof.options, &Owner { message: "OneofOptions", scope: inner, name: &oneof.name })?;
        }
        visit_scope(inner, &mut message.scope, &mut message.fields, visitor)?;
    }
    Ok(())
}

struct Encoder<'a> {
    types: &'a Types,
    names: &'a Names,
    scope: usize,
    /// Whether each name was declared. The others are left out.
    is_complete: bool,
}

impl<'a> Encoder<'a> {
    fn setting(&mut self, message: &'a MessageType, path: &[String], value: &Value) -> Result<Vec<u8>, String> {
        let (name, rest) = (&path[0], &path[1..]);
        let Some(field) = self.field(message, name) else {
            self.is_complete = false;
            return Ok(Vec::new());
        };
        let mut out = Writer::default();
        match (rest, field.kind.message()) {
            ([], _) => self.value(field, value, &mut out)?,
            (_, Some(inner)) => {
                let bytes = self.setting(self.types.message(inner), rest, value)?;
                out.field(field.number, field.wire_type, Raw::Bytes(&bytes));
            }
            (_, None) => return Err(format!("{name} is no message")),
        }
        Ok(out.0)
    }

    fn field(&self, message: &'a MessageType, name: &str) -> Option<&'a FieldType> {
        let Some(extension) = inside(name, '(').or_else(|| inside(name, '[')) else {
            // The text format names a group by its type.
            let group =
                || message.field_named(&name.to_ascii_lowercase()).filter(|it| matches!(it.kind, Kind::Group(_)));
            return message.field_named(name).or_else(group).filter(|_| name != UNINTERPRETED);
        };
        match &self.names.find(self.scope, extension, &|node| matches!(node.symbol, Symbol::Extension(_)))?.symbol {
            Symbol::Extension(full_name) => message.field_named(&format!("[{full_name}]")),
            _ => None,
        }
    }

    fn value(&mut self, field: &'a FieldType, value: &Value, out: &mut Writer) -> Result<(), String> {
        match (value, field.kind.message()) {
            (Value::List(items), _) if field.is_repeated() => {
                items.iter().try_for_each(|item| self.value(field, item, out))?;
            }
            (Value::Message(members), Some(id)) => {
                let mut inner = Writer::default();
                for (name, value) in members {
                    inner.0.append(&mut self.setting(self.types.message(id), std::slice::from_ref(name), value)?);
                }
                out.field(field.number, field.wire_type, Raw::Bytes(&inner.0));
            }
            _ => {
                let wrong = || format!("{} needs a value of {}", field.name, self.types.name(field.kind));
                out.field(field.number, field.wire_type, to_raw(self.types, field.kind, value).ok_or_else(wrong)?);
            }
        }
        Ok(())
    }
}

/// A scalar or an enum value on the wire, if the value is of that type.
fn to_raw<'a>(types: &Types, kind: Kind, value: &'a Value) -> Option<Raw<'a>> {
    let bits = match (kind, value) {
        (Kind::Scalar(Scalar::String | Scalar::Bytes), Value::Text(bytes)) => return Some(Raw::Bytes(bytes)),
        (Kind::Scalar(Scalar::String | Scalar::Bytes), _) => return None,
        (Kind::Scalar(Scalar::Bool), Value::Word(word)) => literals::boolean(word)?.into(),
        (Kind::Scalar(float @ (Scalar::Float | Scalar::Double)), Value::Word(word)) => {
            float.parse_float(&literals::float(word))?.0
        }
        (Kind::Scalar(scalar), Value::Word(word)) => scalar.bits(literals::integer(word)?)?,
        (Kind::Enum(id), Value::Word(word)) => {
            let number = types.enumeration(id).number_of(word).map(i128::from);
            Scalar::Int32.bits(number.or_else(|| literals::integer(word))?)?
        }
        _ => return None,
    };
    Some(Raw::Bits(bits))
}

fn from_raw(types: &Types, kind: Kind, raw: Raw<'_>) -> Value {
    let bits = raw.bits();
    Value::Word(match kind {
        Kind::Scalar(Scalar::String | Scalar::Bytes) | Kind::Message(_) | Kind::Group(_) => {
            return Value::Text(raw.bytes().to_vec());
        }
        Kind::Scalar(Scalar::Bool) => (bits != 0).to_string(),
        Kind::Scalar(float @ (Scalar::Float | Scalar::Double)) => {
            let mut text = String::new();
            float.write_float(bits, &mut text);
            text.strip_suffix(".0").unwrap_or(&text).to_ascii_lowercase()
        }
        Kind::Scalar(scalar) => scalar.integer(bits).to_string(),
        Kind::Enum(id) => types.enumeration(id).name_of(bits as i32).map_or((bits as i32).to_string(), str::to_owned),
    })
}

/// The one spelling of a field's default, if it is a value of the field's type.
pub fn canonical_default(types: &Types, kind: Kind, value: &Value) -> Option<Value> {
    match (kind, value) {
        (Kind::Enum(id), Value::Word(name)) => types.enumeration(id).number_of(name).map(|_| value.clone()),
        _ => to_raw(types, kind, value).map(|raw| from_raw(types, kind, raw)),
    }
}

struct Decoder<'a> {
    types: &'a Types,
    owner: &'a Owner<'a>,
    declarations: &'a mut Declarations,
    values: Values,
}

impl<'a> Decoder<'a> {
    fn new(types: &'a Types, owner: &'a Owner<'a>, declarations: &'a mut Declarations) -> Self {
        Self { types, owner, declarations, values: Values::default() }
    }

    /// One setting for each value. The name of an extension has brackets.
    fn settings(&mut self, message: &'a MessageType, bytes: &'a [u8]) -> Result<Vec<Setting>> {
        let mut settings = Vec::new();
        for (name, values) in self.members(message, &[Raw::Bytes(bytes)], 1)? {
            settings.extend(values.into_iter().map(|value| Setting { name: vec![name.to_owned()], value }));
        }
        Ok(settings)
    }

    fn members(
        &mut self,
        message: &'a MessageType,
        parts: &[Raw<'a>],
        depth: usize,
    ) -> Result<Vec<(&'a str, Vec<Value>)>> {
        let (types, owner) = (self.types, self.owner);
        let damaged =
            |error: RecordError| invalid(owner.scope, owner.name, &format!("the options are damaged: {error}"));
        let mut members = Vec::new();
        for mut present in self.values.read(message, parts).map_err(damaged)? {
            let field = present.field;
            if field.name == UNINTERPRETED {
                continue;
            }
            check_depth("the values of an option", depth)?;
            if let Some((key, _)) = types.map(field) {
                let entries = values::entries(key, &present.values).map_err(damaged)?;
                present.values = entries.into_iter().map(|(_, entry)| entry).collect();
            }
            let mut items = Vec::new();
            for parts in present.values.chunks(if field.is_repeated() { 1 } else { present.values.len() }) {
                // As many as the parser counts for the printed setting: the name and the value.
                self.declarations.add()?;
                self.declarations.add()?;
                items.push(match field.kind.message() {
                    Some(id) => self.message(id, parts, depth)?,
                    None => from_raw(types, field.kind, parts[0]),
                });
            }
            let group =
                field.kind.message().map(|id| types.message(id)).filter(|it| it.is_group && !field.is_extension());
            let name = group.filter(|_| matches!(field.kind, Kind::Group(_))).and_then(|it| it.name.rsplit('.').next());
            members.push((name.unwrap_or(&field.name), items));
        }
        Ok(members)
    }

    fn message(&mut self, id: u32, parts: &[Raw<'a>], depth: usize) -> Result<Value> {
        let member = |(name, mut items): (&str, Vec<Value>)| {
            (name.to_owned(), if items.len() == 1 { items.remove(0) } else { Value::List(items) })
        };
        Ok(Value::Message(self.members(self.types.message(id), parts, depth + 1)?.into_iter().map(member).collect()))
    }
}
