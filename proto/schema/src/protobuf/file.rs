//! A `.proto` file as it was written. The text and the descriptor of a file are both read into this form.
//!
//! As in a descriptor, the entry of a map and the body of a group are nested messages, in the order of the text. Records name
//! their message by its position, so that order must never change.

use super::literals;
use super::types::Kind;
use crate::SchemaError;
use crate::limits::{PROTOBUF_DECLARATIONS_MAX, SCHEMA_DEPTH_MAX};

pub const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

/// The editions with their numbers in a descriptor.
pub const EDITIONS: [(u16, u64); 2] = [(2023, 1000), (2024, 1001)];

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Syntax {
    #[default]
    Proto2,
    Proto3,
    Edition(u16),
}

#[derive(Default)]
pub struct File {
    pub syntax: Syntax,
    /// A file without the statement is proto2.
    pub states_syntax: bool,
    pub is_descriptor: bool,
    pub package: String,
    pub imports: Vec<(ImportKind, String)>,
    pub options: Options,
    pub scope: Scope,
    pub services: Vec<Service>,
}

/// In the order in which they are printed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImportKind {
    Plain,
    Public,
    Weak,
    /// Only for the options that the file declares.
    Option,
}

/// What both a file and a message can declare.
#[derive(Default)]
pub struct Scope {
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub extends: Vec<Extend>,
}

/// The values are those of a descriptor.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Visibility {
    #[default]
    Unset = 0,
    Local = 1,
    Export = 2,
}

#[derive(Default)]
pub struct Message {
    pub name: String,
    pub visibility: Visibility,
    pub options: Options,
    pub fields: Vec<Field>,
    pub oneofs: Vec<Oneof>,
    pub reserved: Vec<Ranges>,
    pub extension_ranges: Vec<Ranges>,
    pub scope: Scope,
}

impl Message {
    pub fn is_map_entry(&self) -> bool {
        self.options.flag("map_entry") == Some(true)
    }
}

#[derive(Default)]
pub struct Oneof {
    pub name: String,
    pub options: Options,
}

pub struct Extend {
    pub target: TypeName,
    pub fields: Vec<Field>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Label {
    #[default]
    None,
    Optional,
    Required,
    Repeated,
}

impl Label {
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Optional => "optional",
            Self::Required => "required",
            Self::Repeated => "repeated",
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Form {
    #[default]
    Plain,
    /// Written as `map<K, V>`. Java's clients write a repeated field and its entry instead.
    Map,
    Group,
}

#[derive(Default)]
pub struct Field {
    pub name: String,
    pub number: i32,
    pub label: Label,
    pub form: Form,
    pub type_name: TypeName,
    pub oneof: Option<usize>,
    pub default: Option<Box<DefaultValue>>,
    pub json_name: Option<String>,
    pub options: Options,
    /// The position of a map's entry or a group's body among the messages of the scope. The linker sets it.
    pub body: Option<usize>,
}

pub struct DefaultValue {
    pub written: Value,
    /// The same for all spellings of a value. The linker sets it.
    pub canonical: Value,
}

impl DefaultValue {
    pub fn new(written: Value) -> Box<Self> {
        Box::new(Self { canonical: written.clone(), written })
    }
}

#[derive(Default)]
pub struct TypeName {
    pub written: String,
    /// It is known for a scalar at once, and for the others after linking.
    pub kind: Option<Kind>,
}

impl TypeName {
    pub fn named(written: String) -> Self {
        Self { written, kind: None }
    }
}

/// One `reserved` or `extensions` statement.
#[derive(Default)]
pub struct Ranges {
    /// The first and the last number of each range.
    pub numbers: Vec<(i32, i32)>,
    pub names: Vec<String>,
    pub options: Options,
}

#[derive(Default)]
pub struct Enum {
    pub name: String,
    pub visibility: Visibility,
    pub options: Options,
    pub values: Vec<EnumValue>,
    pub reserved: Vec<Ranges>,
}

#[derive(Default)]
pub struct EnumValue {
    pub name: String,
    pub number: i32,
    pub options: Options,
}

#[derive(Default)]
pub struct Service {
    pub name: String,
    pub options: Options,
    pub methods: Vec<Method>,
}

#[derive(Default)]
pub struct Method {
    pub name: String,
    /// The request and the response, and whether each is a stream.
    pub messages: [(TypeName, bool); 2],
    pub options: Options,
}

#[derive(Default)]
pub struct Options {
    pub written: Vec<Setting>,
    /// The same for all spellings and orders of the settings. The linker sets it for the schema's own file.
    pub canonical: Vec<Setting>,
    /// The settings as a descriptor has them. Those that nothing declares have no number, and are missing.
    pub bytes: Vec<u8>,
}

impl Options {
    /// The value of a standard option of type `bool`.
    pub fn flag(&self, name: &str) -> Option<bool> {
        let setting = self.written.iter().rfind(|setting| setting.name == [name])?;
        if let Value::Word(word) = &setting.value { literals::boolean(word) } else { None }
    }
}

#[derive(Clone)]
pub struct Setting {
    /// The parts between the dots. An extension has its parentheses.
    pub name: Vec<String>,
    pub value: Value,
}

/// The value of an option, in Protobuf's text format.
#[derive(Clone)]
pub enum Value {
    /// A number or an identifier, with its sign.
    Word(String),
    Text(Vec<u8>),
    /// The key of an extension has its brackets.
    Message(Vec<(String, Value)>),
    List(Vec<Value>),
}

/// Counts the declarations of a schema and its imports, because each takes much more memory than its text.
#[derive(Default)]
pub struct Declarations(pub usize);

impl Declarations {
    pub fn add(&mut self) -> Result<(), SchemaError> {
        self.0 += 1;
        if self.0 <= PROTOBUF_DECLARATIONS_MAX {
            return Ok(());
        }
        Err(SchemaError::TooLarge(format!(
            "the schema and its imports have more than {PROTOBUF_DECLARATIONS_MAX} types, fields, values and options; import \
             only the files that it needs"
        )))
    }
}

pub fn check_depth(what: &str, depth: usize) -> Result<(), SchemaError> {
    if depth <= SCHEMA_DEPTH_MAX {
        return Ok(());
    }
    Err(SchemaError::TooLarge(format!("{what} are nested more than {SCHEMA_DEPTH_MAX} levels deep; nest them less")))
}

/// The name of a field in JSON, unless it has the option `json_name`.
pub fn json_name(field: &str) -> String {
    camel_case(field, false)
}

/// The name of the message that holds one key and value of a map.
pub fn entry_name(field: &str) -> String {
    camel_case(field, true) + "Entry"
}

fn camel_case(name: &str, mut upper: bool) -> String {
    let mut result = String::with_capacity(name.len());
    for char in name.chars() {
        if char != '_' {
            result.push(if upper { char.to_ascii_uppercase() } else { char });
        }
        upper = char == '_';
    }
    result
}

pub fn is_identifier(text: &str) -> bool {
    text.starts_with(|first: char| !first.is_ascii_digit())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// The full name of a declaration in a package or message.
pub fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { [scope, ".", name].concat() }
}
