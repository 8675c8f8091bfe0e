//! Writes a linked file as the `FileDescriptorProto` that protoc makes of it. The numbers are those of `descriptor.proto`.

use std::collections::BTreeSet;

use super::file::{
    EDITIONS, Enum, Field, File, Form, ImportKind, Label, Message, Options, Ranges, Scope, Service, Syntax, TypeName,
    Value, Visibility, json_name,
};
use super::from_descriptor::GROUP;
use super::literals;
use super::types::{Kind, Scalar, Types};
use super::wire::Writer;

/// A registry does not know the name of a file. Clients expect this one, or replace it.
const FILE_NAME: &str = "default";

pub fn write(file: &File, types: &Types) -> Vec<u8> {
    let descriptor = Descriptor { types, syntax: file.syntax };
    let mut out = Writer::default();
    out.text(1, FILE_NAME);
    if !file.package.is_empty() {
        out.text(2, &file.package);
    }
    let imports = || file.imports.iter().filter(|(kind, _)| *kind != ImportKind::Option);
    imports().for_each(|(_, name)| out.text(3, name));
    descriptor.scope(&mut out, &file.scope, [4, 5, 7]);
    file.services.iter().for_each(|service| out.bytes(6, &descriptor.service(service)));
    options(&mut out, 8, &file.options);
    for (position, (kind, _)) in imports().enumerate().filter(|(_, (kind, _))| *kind != ImportKind::Plain) {
        out.integer(if *kind == ImportKind::Public { 10 } else { 11 }, position as i64);
    }
    if file.syntax == Syntax::Proto3 {
        out.text(12, "proto3");
    }
    if let Some((_, number)) = EDITIONS.iter().find(|(year, _)| file.syntax == Syntax::Edition(*year)) {
        out.text(12, "editions");
        out.integer(14, *number as i64);
    }
    file.imports.iter().filter(|(kind, _)| *kind == ImportKind::Option).for_each(|(_, name)| out.text(15, name));
    out.0
}

fn named(name: &str) -> Writer {
    let mut out = Writer::default();
    out.text(1, name);
    out
}

fn options(out: &mut Writer, number: u32, options: &Options) {
    if !options.bytes.is_empty() {
        out.bytes(number, &options.bytes);
    }
}

/// `past` is 1 for a message, whose ranges end before their `end`, and 0 for an enum.
fn ranges(out: &mut Writer, number: u32, statements: &[Ranges], past: i64) {
    for statement in statements {
        for (first, last) in &statement.numbers {
            let mut range = Writer::default();
            range.integer(1, (*first).into());
            range.integer(2, i64::from(*last) + past);
            options(&mut range, 3, &statement.options);
            out.bytes(number, &range.0);
        }
    }
}

/// The reserved ranges, the reserved names and the visibility have three consecutive numbers.
fn reserved_and_visibility(out: &mut Writer, first: u32, reserved: &[Ranges], past: i64, visibility: Visibility) {
    ranges(out, first, reserved, past);
    reserved.iter().flat_map(|statement| &statement.names).for_each(|name| out.text(first + 1, name));
    if visibility != Visibility::Unset {
        out.integer(first + 2, visibility as i64);
    }
}

fn enumeration(enumeration: &Enum) -> Vec<u8> {
    let mut out = named(&enumeration.name);
    for value in &enumeration.values {
        let mut inner = named(&value.name);
        inner.integer(2, value.number.into());
        options(&mut inner, 3, &value.options);
        out.bytes(2, &inner.0);
    }
    options(&mut out, 3, &enumeration.options);
    reserved_and_visibility(&mut out, 4, &enumeration.reserved, 0, enumeration.visibility);
    out.0
}

struct Descriptor<'a> {
    types: &'a Types,
    syntax: Syntax,
}

impl Descriptor<'_> {
    fn type_name(&self, out: &mut Writer, number: u32, name: &TypeName) {
        if let Some(kind) = name.kind {
            out.text(number, &format!(".{}", self.types.name(kind)));
        }
    }

    fn scope(&self, out: &mut Writer, scope: &Scope, [messages, enums, extensions]: [u32; 3]) {
        scope.messages.iter().for_each(|message| out.bytes(messages, &self.message(message)));
        scope.enums.iter().for_each(|it| out.bytes(enums, &enumeration(it)));
        for extend in &scope.extends {
            extend
                .fields
                .iter()
                .for_each(|field| out.bytes(extensions, &self.field(field, Some(&extend.target), None)));
        }
    }

    fn is_proto3_optional(&self, field: &Field) -> bool {
        self.syntax == Syntax::Proto3 && field.label == Label::Optional
    }

    fn message(&self, message: &Message) -> Vec<u8> {
        let mut out = named(&message.name);
        let mut oneofs = Vec::new();
        for oneof in &message.oneofs {
            let mut inner = named(&oneof.name);
            options(&mut inner, 2, &oneof.options);
            oneofs.push(inner);
        }
        let names = message.fields.iter().map(|it| &it.name).chain(message.oneofs.iter().map(|it| &it.name));
        let mut taken: BTreeSet<String> = names.cloned().collect();
        for field in &message.fields {
            let mut oneof = field.oneof;
            // Such a field is the only one of a oneof, which follows the declared ones.
            if self.is_proto3_optional(field) {
                let mut name = format!("_{}", field.name.strip_prefix('_').unwrap_or(&field.name));
                while !taken.insert(name.clone()) {
                    name.insert(0, 'X');
                }
                oneof = Some(oneofs.len());
                oneofs.push(named(&name));
            }
            out.bytes(2, &self.field(field, None, oneof));
        }
        self.scope(&mut out, &message.scope, [3, 4, 6]);
        ranges(&mut out, 5, &message.extension_ranges, 1);
        options(&mut out, 7, &message.options);
        oneofs.iter().for_each(|oneof| out.bytes(8, &oneof.0));
        reserved_and_visibility(&mut out, 9, &message.reserved, 1, message.visibility);
        out.0
    }

    fn field(&self, field: &Field, target: Option<&TypeName>, oneof: Option<usize>) -> Vec<u8> {
        let mut out = named(&field.name);
        if let Some(target) = target {
            self.type_name(&mut out, 2, target);
        }
        out.integer(3, field.number.into());
        let label = match field.label {
            Label::None | Label::Optional => 1,
            Label::Required => 2,
            Label::Repeated => 3,
        };
        out.integer(4, label);
        let (number, is_named) = match field.type_name.kind {
            Some(Kind::Scalar(scalar)) => (scalar as i64, false),
            Some(Kind::Enum(_)) => (14, true),
            _ if field.form == Form::Group => (GROUP as i64, true),
            _ => (11, true),
        };
        out.integer(5, number);
        if is_named {
            self.type_name(&mut out, 6, &field.type_name);
        }
        match field.default.as_ref().map(|default| &default.canonical) {
            Some(Value::Text(bytes)) if number == Scalar::Bytes as i64 => out.text(7, &literals::escape_bytes(bytes)),
            Some(Value::Text(bytes)) => out.bytes(7, bytes),
            Some(Value::Word(word)) => out.text(7, word),
            _ => {}
        }
        options(&mut out, 8, &field.options);
        if let Some(oneof) = oneof {
            out.integer(9, oneof as i64);
        }
        out.text(10, &field.json_name.clone().unwrap_or_else(|| json_name(&field.name)));
        if self.is_proto3_optional(field) {
            out.integer(17, 1);
        }
        out.0
    }

    fn service(&self, service: &Service) -> Vec<u8> {
        let mut out = named(&service.name);
        for method in &service.methods {
            let mut inner = named(&method.name);
            for (number, (message, is_stream)) in (2..).zip(&method.messages) {
                self.type_name(&mut inner, number, message);
                if *is_stream {
                    inner.integer(number + 3, 1);
                }
            }
            options(&mut inner, 4, &method.options);
            out.bytes(2, &inner.0);
        }
        options(&mut out, 3, &service.options);
        out.0
    }
}
