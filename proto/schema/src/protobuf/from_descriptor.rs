//! Reads a `FileDescriptorProto` in base64, as the clients for Python, Node.js and .NET send it.
//!
//! The numbers are those of `descriptor.proto`. The result is printed and stored as text, so every name is checked here.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;

use super::file::{
    Declarations, DefaultValue, EDITIONS, Enum, EnumValue, Extend, FIELD_NUMBER_MAX, Field, File, Form, ImportKind,
    Label, Message, Method, Oneof, Ranges, Scope, Service, Syntax, TypeName, Value, Visibility, check_depth,
    is_identifier, json_name,
};
use super::tokens::{check_name, is_name_part};
use super::types::{Kind, Scalar};
use super::wire::{Raw, Reader};
use super::{literals, parse};
use crate::SchemaError;
use crate::text::excerpt;

type Result<T> = std::result::Result<T, SchemaError>;

/// Whether a text has only the characters of base64. A `.proto` file has others: a semicolon or a brace.
pub fn is_base64(text: &str) -> bool {
    let text = text.trim();
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte))
}

pub fn read(text: &str, declarations: &mut Declarations) -> Result<File> {
    let bytes = STANDARD_PAD_INDIFFERENT.decode(text.trim().replace(['\r', '\n'], ""));
    let bytes = bytes.map_err(|_| invalid("the base64 is damaged"))?;
    Descriptor { declarations, syntax: Syntax::Proto2 }.file(&bytes)
}

fn invalid(cause: &str) -> SchemaError {
    SchemaError::Invalid(format!(
        "invalid Protobuf descriptor: {cause}; send the text of a .proto file, or one FileDescriptorProto in base64"
    ))
}

/// Calls `each` with the number and the value of each field of a message.
fn fields<'a>(message: Raw<'a>, each: &mut dyn FnMut(u32, Raw<'a>) -> Result<()>) -> Result<()> {
    let mut reader = Reader(message.bytes());
    while let Some((number, _, value)) = reader.field().map_err(|damage| invalid(&damage.to_string()))? {
        each(number, value)?;
    }
    Ok(())
}

fn text(value: Raw<'_>) -> Result<String> {
    String::from_utf8(value.bytes().to_vec()).map_err(|_| invalid("a name is not valid UTF-8"))
}

fn checked(name: &str) -> Result<()> {
    check_name(name)?;
    if is_identifier(name) { Ok(()) } else { Err(invalid(&format!("\"{}\" is no valid name", excerpt(name)))) }
}

fn type_name(written: String) -> Result<TypeName> {
    let name = written.strip_prefix('.').unwrap_or(&written);
    check_name(name)?;
    name.split('.').try_for_each(|part| if is_name_part(part) { Ok(()) } else { checked(part) })?;
    Ok(TypeName::named(written))
}

fn visibility(value: Raw<'_>) -> Visibility {
    [Visibility::Local, Visibility::Export].into_iter().find(|it| *it as u64 == value.bits()).unwrap_or_default()
}

struct Descriptor<'a> {
    declarations: &'a mut Declarations,
    syntax: Syntax,
}

impl Descriptor<'_> {
    fn file(&mut self, bytes: &[u8]) -> Result<File> {
        let mut file = File { is_descriptor: true, ..File::default() };
        // The syntax is at the end, and decides how the fields are read.
        let (mut syntax, mut edition, mut marks) = (String::new(), 0, Vec::new());
        fields(Raw::Bytes(bytes), &mut |number, value| {
            match number {
                // A FileDescriptorSet has a whole file here.
                1 if text(value).is_ok_and(|name| !name.contains(char::is_control)) => {}
                1 => return Err(invalid("it does not begin with the name of a file, so it may be a set of files")),
                2 => file.package = text(value)?,
                3 => file.imports.push((ImportKind::Plain, self.declarations.add().and_then(|()| text(value))?)),
                10 | 11 => marks.push((if number == 10 { ImportKind::Public } else { ImportKind::Weak }, value)),
                12 => syntax = text(value)?,
                14 => edition = value.bits(),
                _ => {}
            }
            Ok(())
        })?;
        for (kind, positions) in marks {
            let mut mark = |position: u64| {
                let import = usize::try_from(position).ok().and_then(|position| file.imports.get_mut(position));
                import.map(|import| import.0 = kind).ok_or_else(|| invalid("a public or weak import does not exist"))
            };
            let mut packed = Reader(positions.bytes());
            while !packed.is_empty() {
                mark(packed.varint().unwrap_or(u64::MAX))?;
            }
            if let Raw::Bits(position) = positions {
                mark(position)?;
            }
        }
        self.syntax = match (syntax.as_str(), EDITIONS.iter().find(|(_, number)| *number == edition)) {
            ("" | "proto2", _) => Syntax::Proto2,
            ("proto3", _) => Syntax::Proto3,
            ("editions", Some((year, _))) => Syntax::Edition(*year),
            ("editions", None) => return Err(SchemaError::Invalid(parse::unsupported("the descriptor's edition"))),
            _ => return Err(SchemaError::Invalid(parse::unsupported(&format!("the syntax \"{}\"", excerpt(&syntax))))),
        };
        (file.syntax, file.states_syntax) = (self.syntax, true);
        if !file.package.is_empty() {
            check_name(&file.package)?;
            file.package.split('.').try_for_each(|part| if is_name_part(part) { Ok(()) } else { checked(part) })?;
        }
        let mut is_empty = true;
        fields(Raw::Bytes(bytes), &mut |number, value| {
            is_empty &= number > 15;
            match number {
                4 => file.scope.messages.push(self.message(value, 1)?),
                5 => file.scope.enums.push(self.enumeration(value)?),
                6 => file.services.push(self.service(value)?),
                7 => self.extension(value, &mut file.scope)?,
                8 => file.options.bytes.extend_from_slice(value.bytes()),
                15 => file.imports.push((ImportKind::Option, self.declarations.add().and_then(|()| text(value))?)),
                _ => {}
            }
            Ok(())
        })?;
        if is_empty { Err(invalid("it has no field of a file")) } else { Ok(file) }
    }

    fn message(&mut self, bytes: Raw<'_>, depth: usize) -> Result<Message> {
        // The entry of a map is one level deeper than in the text. It has no nested messages.
        check_depth("messages", depth - 1)?;
        self.declarations.add()?;
        let (mut message, mut oneofs) = (Message::default(), Vec::new());
        fields(bytes, &mut |number, value| {
            match number {
                1 => message.name = text(value)?,
                2 => message.fields.push(self.field(value)?.0),
                3 => message.scope.messages.push(self.message(value, depth + 1)?),
                4 => message.scope.enums.push(self.enumeration(value)?),
                5 => message.extension_ranges.push(self.range(value, true)?),
                6 => self.extension(value, &mut message.scope)?,
                7 => message.options.bytes.extend_from_slice(value.bytes()),
                8 => oneofs.push((self.declarations.add().map(|()| value)?, None)),
                9 => message.reserved.push(self.range(value, true)?),
                10 => message.reserved.push(self.reserved_name(value)?),
                11 => message.visibility = visibility(value),
                _ => {}
            }
            Ok(())
        })?;
        checked(&message.name)?;
        if message.options.bytes != MAP_ENTRY {
            check_depth("messages", depth)?;
        }
        // Only oneofs with a field remain. The others stand for `optional` in proto3.
        for position in message.fields.iter_mut().filter_map(|field| field.oneof.as_mut()) {
            let (bytes, kept) =
                oneofs.get_mut(*position).ok_or_else(|| invalid("the oneof of a field does not exist"))?;
            if kept.is_none() {
                message.oneofs.push(oneof(*bytes)?);
            }
            *position = *kept.get_or_insert(message.oneofs.len() - 1);
        }
        Ok(message)
    }

    /// Returns the field, and the message that it extends.
    fn field(&mut self, bytes: Raw<'_>) -> Result<(Field, String)> {
        self.declarations.add()?;
        let mut field = Field::default();
        let (mut target, mut named, mut default) = (String::new(), String::new(), None);
        let (mut label, mut kind, mut is_optional) = (0, 0, false);
        fields(bytes, &mut |number, value| {
            match number {
                1 => field.name = text(value)?,
                2 => target = text(value)?,
                3 => field.number = value.bits() as i32,
                4 => label = value.bits(),
                5 => kind = value.bits(),
                6 => named = text(value)?,
                7 => default = Some(value),
                8 => field.options.bytes.extend_from_slice(value.bytes()),
                9 => field.oneof = Some(value.bits() as usize),
                10 => field.json_name = Some(text(value)?),
                17 => is_optional = value.bits() != 0,
                _ => {}
            }
            Ok(())
        })?;
        checked(&field.name)?;
        // protoc fills in this name for some outputs and not for others.
        field.json_name.take_if(|name| *name == json_name(&field.name));
        field.oneof.take_if(|_| is_optional || !target.is_empty());
        field.label = match label {
            2 => Label::Required,
            3 => Label::Repeated,
            _ if is_optional || self.syntax == Syntax::Proto2 && field.oneof.is_none() => Label::Optional,
            _ => Label::None,
        };
        field.type_name = match Scalar::ALL.iter().find(|(scalar, _)| *scalar as u64 == kind) {
            Some((scalar, name)) => TypeName { written: (*name).to_owned(), kind: Some(Kind::Scalar(*scalar)) },
            None if named.is_empty() => return Err(invalid(&format!("the field {} has no type", field.name))),
            None => type_name(named)?,
        };
        if kind == GROUP && self.syntax == Syntax::Proto2 {
            field.form = Form::Group;
        }
        if let Some(default) = default {
            field.default = Some(DefaultValue::new(match field.type_name.kind {
                Some(Kind::Scalar(Scalar::String)) => Value::Text(default.bytes().to_vec()),
                Some(Kind::Scalar(Scalar::Bytes)) => {
                    Value::Text(literals::unescape(&text(default)?).ok_or_else(|| invalid("a default is damaged"))?)
                }
                _ => Value::Word(text(default)?),
            }));
        }
        Ok((field, target))
    }

    fn extension(&mut self, bytes: Raw<'_>, scope: &mut Scope) -> Result<()> {
        let (field, target) = self.field(bytes)?;
        match scope.extends.last_mut().filter(|last| last.target.written == target) {
            Some(last) => last.fields.push(field),
            None => {
                self.declarations.add()?;
                scope.extends.push(Extend { target: type_name(target)?, fields: vec![field] });
            }
        }
        Ok(())
    }

    /// The range of a message ends before its `end`, and that of an enum with it.
    fn range(&mut self, bytes: Raw<'_>, is_of_message: bool) -> Result<Ranges> {
        self.declarations.add()?;
        let (mut ranges, mut start, mut end) = (Ranges::default(), 0, 0);
        fields(bytes, &mut |number, value| {
            match number {
                1 => start = value.bits() as i32,
                2 => end = value.bits() as i32,
                3 => ranges.options.bytes.extend_from_slice(value.bytes()),
                _ => {}
            }
            Ok(())
        })?;
        ranges.numbers.push((start, if is_of_message { end.saturating_sub(1).min(FIELD_NUMBER_MAX) } else { end }));
        Ok(ranges)
    }

    fn reserved_name(&mut self, value: Raw<'_>) -> Result<Ranges> {
        self.declarations.add()?;
        Ok(Ranges { names: vec![text(value)?], ..Ranges::default() })
    }

    fn enumeration(&mut self, bytes: Raw<'_>) -> Result<Enum> {
        self.declarations.add()?;
        let mut enumeration = Enum::default();
        fields(bytes, &mut |number, value| {
            match number {
                1 => enumeration.name = text(value)?,
                2 => enumeration.values.push(self.enum_value(value)?),
                3 => enumeration.options.bytes.extend_from_slice(value.bytes()),
                4 => enumeration.reserved.push(self.range(value, false)?),
                5 => enumeration.reserved.push(self.reserved_name(value)?),
                6 => enumeration.visibility = visibility(value),
                _ => {}
            }
            Ok(())
        })?;
        checked(&enumeration.name).map(|()| enumeration)
    }

    fn enum_value(&mut self, bytes: Raw<'_>) -> Result<EnumValue> {
        self.declarations.add()?;
        let mut result = EnumValue::default();
        fields(bytes, &mut |number, value| {
            match number {
                1 => result.name = text(value)?,
                2 => result.number = value.bits() as i32,
                3 => result.options.bytes.extend_from_slice(value.bytes()),
                _ => {}
            }
            Ok(())
        })?;
        // In a text, these words begin other statements.
        if let "option" | "reserved" = result.name.as_str() {
            return Err(invalid(&format!("a value of an enum cannot have the name {}", result.name)));
        }
        checked(&result.name).map(|()| result)
    }

    fn service(&mut self, bytes: Raw<'_>) -> Result<Service> {
        self.declarations.add()?;
        let mut service = Service::default();
        fields(bytes, &mut |number, value| {
            match number {
                1 => service.name = text(value)?,
                2 => service.methods.push(self.method(value)?),
                3 => service.options.bytes.extend_from_slice(value.bytes()),
                _ => {}
            }
            Ok(())
        })?;
        checked(&service.name).map(|()| service)
    }

    fn method(&mut self, bytes: Raw<'_>) -> Result<Method> {
        self.declarations.add()?;
        let mut method = Method::default();
        fields(bytes, &mut |number, value| {
            match number {
                1 => method.name = text(value)?,
                2 | 3 => method.messages[number as usize - 2].0 = type_name(text(value)?)?,
                4 => method.options.bytes.extend_from_slice(value.bytes()),
                5 | 6 => method.messages[number as usize - 5].1 = value.bits() != 0,
                _ => {}
            }
            Ok(())
        })?;
        if method.messages.iter().any(|(message, _)| message.written.is_empty()) {
            return Err(invalid("a method has no request or no response"));
        }
        checked(&method.name).map(|()| method)
    }
}

/// `FieldDescriptorProto.Type.TYPE_GROUP`
pub const GROUP: u64 = 10;

/// `MessageOptions` with only `map_entry = true`.
const MAP_ENTRY: [u8; 2] = [7 << 3, 1];

fn oneof(bytes: Raw<'_>) -> Result<Oneof> {
    let mut oneof = Oneof::default();
    fields(bytes, &mut |number, value| {
        match number {
            1 => oneof.name = text(value)?,
            2 => oneof.options.bytes.extend_from_slice(value.bytes()),
            _ => {}
        }
        Ok(())
    })?;
    checked(&oneof.name).map(|()| oneof)
}
