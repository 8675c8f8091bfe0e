//! The grammar of a `.proto` file: proto2, proto3 and the editions. Whether the declarations make sense is left to the linker.

use super::file::{
    Declarations, DefaultValue, EDITIONS, Enum, EnumValue, Extend, FIELD_NUMBER_MAX, Field, File, Form, ImportKind,
    Label, Message, Method, Oneof, Options, Ranges, Scope, Service, Setting, Syntax, TypeName, Value, Visibility,
    check_depth, entry_name, is_identifier,
};
use super::tokens::Tokens;
use super::types::{Kind, Scalar};
use crate::SchemaError;
use crate::text::excerpt;

type Result<T> = std::result::Result<T, SchemaError>;

/// A descriptor repeats the options of a statement for each of its ranges.
const RANGES_WITH_OPTIONS_MAX: usize = 16;

pub fn parse(text: &str, declarations: &mut Declarations) -> Result<File> {
    let mut tokens = Tokens::new(text, declarations)?;
    if tokens.next.is_empty() {
        return Err(SchemaError::Invalid("the Protobuf schema is empty; send the text of a .proto file".to_owned()));
    }
    let mut file = File::default();
    if let "syntax" | "edition" = tokens.next {
        file.syntax = syntax(&mut tokens)?;
        file.states_syntax = true;
    }
    while !tokens.next.is_empty() {
        if tokens.accept(";")?
            || option(&mut tokens, &mut file.options)?
            || declaration(&mut tokens, &mut file.scope, 0)?
        {
            continue;
        }
        match tokens.next {
            "package" if !file.package.is_empty() => return Err(tokens.error("the file has a package already")),
            "package" => {
                tokens.take()?;
                if tokens.next == "." {
                    return Err(tokens.expected("the name of the package"));
                }
                file.package = tokens.dotted_name("the name of the package")?;
                tokens.expect(";")?;
            }
            "import" => file.imports.push(import(&mut tokens)?),
            "service" => file.services.push(service(&mut tokens)?),
            "syntax" | "edition" => {
                return Err(tokens.error(&format!("\"{}\" must be the first statement", tokens.next)));
            }
            "{" | "[" if !file.states_syntax => {
                return Err(tokens.error("the text looks like JSON; for Avro or JSON Schema, name that type of schema"));
            }
            _ => return Err(tokens.expected("message, enum, import, package, option, extend or service")),
        }
    }
    Ok(file)
}

fn syntax(tokens: &mut Tokens<'_>) -> Result<Syntax> {
    let keyword = tokens.take()?;
    tokens.expect("=")?;
    let name = tokens.string("the version")?;
    let edition = EDITIONS.iter().find(|(year, _)| year.to_string() == name);
    let syntax = match (keyword, name.as_str(), edition) {
        ("syntax", "proto2", _) => Syntax::Proto2,
        ("syntax", "proto3", _) => Syntax::Proto3,
        ("edition", _, Some((year, _))) => Syntax::Edition(*year),
        _ => return Err(tokens.error(&unsupported(&format!("the {keyword} \"{}\"", excerpt(&name))))),
    };
    tokens.expect(";").map(|()| syntax)
}

pub fn unsupported(syntax: &str) -> String {
    format!("{syntax} is not supported; use the syntax proto2 or proto3, or the edition 2023 or 2024")
}

fn import(tokens: &mut Tokens<'_>) -> Result<(ImportKind, String)> {
    tokens.declarations.add()?;
    tokens.take()?;
    let kind = match tokens.next {
        "public" => ImportKind::Public,
        "weak" => ImportKind::Weak,
        "option" => ImportKind::Option,
        _ => ImportKind::Plain,
    };
    if kind != ImportKind::Plain {
        tokens.take()?;
    }
    let name = tokens.string("the name of a file")?;
    tokens.expect(";").map(|()| (kind, name))
}

/// Reads an `option` statement, if one is next.
fn option(tokens: &mut Tokens<'_>, options: &mut Options) -> Result<bool> {
    if !tokens.accept("option")? {
        return Ok(false);
    }
    options.written.push(tokens.setting()?);
    tokens.expect(";").map(|()| true)
}

/// Reads options in brackets, if there are any.
fn option_list(tokens: &mut Tokens<'_>) -> Result<Options> {
    let mut options = Options::default();
    if tokens.accept("[")? {
        options.written.push(tokens.setting()?);
        while tokens.accept(",")? {
            options.written.push(tokens.setting()?);
        }
        tokens.expect("]")?;
    }
    Ok(options)
}

/// Reads the keyword, the name and the opening brace of a declaration.
fn opening(tokens: &mut Tokens<'_>) -> Result<String> {
    tokens.declarations.add()?;
    tokens.take()?;
    let name = tokens.identifier("a name")?;
    tokens.expect("{").map(|()| name)
}

/// Whether a block has another statement. It skips empty ones, and the closing brace.
fn continues(tokens: &mut Tokens<'_>) -> Result<bool> {
    while tokens.accept(";")? {}
    if tokens.next.is_empty() { Err(tokens.expected("\"}\"")) } else { tokens.accept("}").map(|ended| !ended) }
}

/// Reads a message, an enum or an `extend` block, if one is next. `depth` counts the messages around it.
fn declaration(tokens: &mut Tokens<'_>, scope: &mut Scope, depth: usize) -> Result<bool> {
    let mut visibility = Visibility::Unset;
    if matches!(tokens.next, "export" | "local") && matches!(tokens.second(), "message" | "enum") {
        visibility = if tokens.take()? == "export" { Visibility::Export } else { Visibility::Local };
    }
    match tokens.next {
        "message" => {
            let name = opening(tokens)?;
            scope.messages.push(Message { visibility, ..message(tokens, name, depth + 1)? });
        }
        "enum" => scope.enums.push(Enum { visibility, ..enumeration(tokens)? }),
        "extend" => {
            tokens.declarations.add()?;
            tokens.take()?;
            let target = TypeName::named(tokens.dotted_name("the name of a message")?);
            let mut fields = Vec::new();
            tokens.expect("{")?;
            while continues(tokens)? {
                fields.push(field(tokens, scope, depth)?);
            }
            scope.extends.push(Extend { target, fields });
        }
        _ => return Ok(false),
    }
    Ok(true)
}

/// Reads what follows the opening brace of a message or group.
fn message(tokens: &mut Tokens<'_>, name: String, depth: usize) -> Result<Message> {
    check_depth("messages", depth)?;
    let mut message = Message { name, ..Message::default() };
    while continues(tokens)? {
        if option(tokens, &mut message.options)? || declaration(tokens, &mut message.scope, depth)? {
            continue;
        }
        match tokens.next {
            "reserved" => message.reserved.push(ranges(tokens, FIELD_NUMBER_MAX)?),
            "extensions" => message.extension_ranges.push(ranges(tokens, FIELD_NUMBER_MAX)?),
            "oneof" => {
                let mut oneof = Oneof { name: opening(tokens)?, options: Options::default() };
                while continues(tokens)? {
                    if !option(tokens, &mut oneof.options)? {
                        let field = field(tokens, &mut message.scope, depth)?;
                        message.fields.push(Field { oneof: Some(message.oneofs.len()), ..field });
                    }
                }
                message.oneofs.push(oneof);
            }
            _ => message.fields.push(field(tokens, &mut message.scope, depth)?),
        }
    }
    // Most lists are short, and a short list has room for four.
    message.fields.shrink_to_fit();
    message.scope.messages.shrink_to_fit();
    Ok(message)
}

/// Reads a field. The entry of a map and the body of a group are added to `scope`.
fn field(tokens: &mut Tokens<'_>, scope: &mut Scope, depth: usize) -> Result<Field> {
    tokens.declarations.add()?;
    let mut field = Field::default();
    let labels = [Label::Optional, Label::Required, Label::Repeated];
    if let Some(label) = labels.into_iter().find(|label| label.name() == tokens.next) {
        field.label = label;
        tokens.take()?;
    }
    let mut key_and_value = Vec::new();
    if tokens.next == "map" && tokens.second() == "<" {
        if field.label != Label::None {
            return Err(tokens.error(&format!("a map cannot be {}; remove that word", field.label.name())));
        }
        tokens.take()?;
        for (name, number, before) in [("key", 1, "<"), ("value", 2, ",")] {
            tokens.expect(before)?;
            key_and_value.push(Field {
                name: name.to_owned(),
                number,
                type_name: type_name(tokens)?,
                ..Field::default()
            });
        }
        tokens.expect(">")?;
        (field.form, field.label) = (Form::Map, Label::Repeated);
    } else if tokens.accept("group")? {
        field.form = Form::Group;
    } else {
        field.type_name = type_name(tokens)?;
    }
    field.name = tokens.identifier("the name of the field")?;
    tokens.expect("=")?;
    field.number = tokens.integer("the number of the field")?;
    for setting in option_list(tokens)?.written {
        if setting.name == ["default"] {
            field.default = Some(DefaultValue::new(setting.value));
        } else if setting.name == ["json_name"] {
            let name = if let Value::Text(name) = setting.value { String::from_utf8(name).ok() } else { None };
            field.json_name = Some(name.ok_or_else(|| tokens.error("json_name must be a text in quotes"))?);
        } else {
            field.options.written.push(setting);
        }
    }
    if field.form == Form::Group {
        tokens.declarations.add()?;
        tokens.expect("{")?;
        scope.messages.push(message(tokens, field.name.clone(), depth + 1)?);
        field.type_name = TypeName::named(field.name.clone());
        field.name.make_ascii_lowercase();
        return Ok(field);
    }
    tokens.expect(";")?;
    if field.form == Form::Map {
        field.type_name = TypeName::named(entry_name(&field.name));
        scope.messages.push(entry(&field, key_and_value, tokens.declarations)?);
    }
    Ok(field)
}

/// The entry of a map, as protoc makes it. The key and the value have the features of the map.
fn entry(map: &Field, mut fields: Vec<Field>, declarations: &mut Declarations) -> Result<Message> {
    for field in &mut fields {
        field.options.written = map.options.written.iter().filter(|it| it.name[0] == "features").cloned().collect();
        declarations.add()?;
    }
    declarations.add()?;
    let mut entry = Message { name: map.type_name.written.clone(), fields, ..Message::default() };
    entry.options.written = vec![Setting { name: vec!["map_entry".to_owned()], value: Value::Word("true".to_owned()) }];
    Ok(entry)
}

fn type_name(tokens: &mut Tokens<'_>) -> Result<TypeName> {
    let written = tokens.dotted_name("the type of a field")?;
    let kind = Scalar::ALL.iter().find(|(_, name)| *name == written).map(|(scalar, _)| Kind::Scalar(*scalar));
    Ok(TypeName { written, kind })
}

/// Reads a `reserved` or `extensions` statement.
fn ranges(tokens: &mut Tokens<'_>, max: i32) -> Result<Ranges> {
    let is_reserved = tokens.take()? == "reserved";
    let mut ranges = Ranges::default();
    loop {
        tokens.declarations.add()?;
        if is_reserved && tokens.is_string() {
            ranges.names.push(tokens.string("a name")?);
        } else if is_reserved && is_identifier(tokens.next) {
            ranges.names.push(tokens.identifier("a name")?);
        } else {
            let first = tokens.integer("a number")?;
            let last = match tokens.accept("to")? {
                false => first,
                true if tokens.accept("max")? => max,
                true => tokens.integer("a number or \"max\"")?,
            };
            ranges.numbers.push((first, last));
        }
        if !tokens.accept(",")? {
            break;
        }
    }
    if !is_reserved {
        ranges.options = option_list(tokens)?;
        if ranges.numbers.len() > RANGES_WITH_OPTIONS_MAX && !ranges.options.written.is_empty() {
            return Err(SchemaError::TooLarge(format!(
                "more than {RANGES_WITH_OPTIONS_MAX} ranges of extensions share their options; use several statements"
            )));
        }
    }
    tokens.expect(";").map(|()| ranges)
}

fn enumeration(tokens: &mut Tokens<'_>) -> Result<Enum> {
    let mut enumeration = Enum { name: opening(tokens)?, ..Enum::default() };
    while continues(tokens)? {
        if tokens.next == "reserved" {
            enumeration.reserved.push(ranges(tokens, i32::MAX)?);
        } else if !option(tokens, &mut enumeration.options)? {
            tokens.declarations.add()?;
            let name = tokens.identifier("the name of a value")?;
            tokens.expect("=")?;
            let number = tokens.integer("a number that fits into 32 bits")?;
            enumeration.values.push(EnumValue { name, number, options: option_list(tokens)? });
            tokens.expect(";")?;
        }
    }
    Ok(enumeration)
}

fn service(tokens: &mut Tokens<'_>) -> Result<Service> {
    let mut service = Service { name: opening(tokens)?, ..Service::default() };
    while continues(tokens)? {
        if option(tokens, &mut service.options)? {
            continue;
        }
        tokens.declarations.add()?;
        tokens.expect("rpc")?;
        let mut method = Method { name: tokens.identifier("the name of a method")?, ..Method::default() };
        for (index, message) in method.messages.iter_mut().enumerate() {
            if index == 1 {
                tokens.expect("returns")?;
            }
            tokens.expect("(")?;
            let is_stream = tokens.accept("stream")?;
            *message = (TypeName::named(tokens.dotted_name("the name of a message")?), is_stream);
            tokens.expect(")")?;
        }
        if !tokens.accept(";")? {
            tokens.expect("{")?;
            while continues(tokens)? {
                if !option(tokens, &mut method.options)? {
                    return Err(tokens.expected("\"option\" or \"}\""));
                }
            }
        }
        service.methods.push(method);
    }
    Ok(service)
}
