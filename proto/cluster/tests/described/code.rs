//! Reads the types that derive prost's traits from all Rust files of the workspace.

use crate::Types;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, ExprLit, GenericArgument, Item, ItemEnum, Lit, Meta, PathArguments, Type};

const WORKSPACE: &str = "../..";

/// The Protobuf package of the types in each directory or file. The first match counts.
const PACKAGES: [(&str, &str); 6] = [
    ("chronik-core/src/partition/outcomes.rs", "chronik.metadata"),
    ("chronik-core/src/metadata", "chronik.metadata"),
    ("chronik-core/src/partition", "chronik.partition"),
    ("chronik-core/src/schemas", "chronik.schemas"),
    ("proto/cluster", "chronik.link"),
    ("proto/raft", "chronik.raft"),
];

pub fn types() -> Types {
    let mut types = Types::new();
    for path in rust_files(Path::new(WORKSPACE)) {
        let text = fs::read_to_string(&path).expect("a source file");
        // Parsing all files would take many seconds.
        let may_derive = |line: &str| line.contains("derive(") && line.contains("Message");
        if !(text.contains("prost") || text.contains("Enumeration") || text.lines().any(may_derive)) {
            continue;
        }
        let path = path.strip_prefix(WORKSPACE).expect("in the workspace");
        let file = syn::parse_file(&text).unwrap_or_else(|why| panic!("{path:?}: {why}"));
        let mut found = Items { path, items: Vec::new() };
        found.visit_file(&file);
        for (kind, name, members) in found.declarations() {
            let Some((_, package)) = PACKAGES.iter().find(|(directory, _)| path.starts_with(directory)) else {
                panic!("{path:?}: describe {name} in proto/cluster/*.proto, and add its directory to PACKAGES");
            };
            let former = types.insert(format!("{kind} {package}.{name}"), members);
            assert!(former.is_none(), "{path:?}: {package} has another {name}; rename this one");
        }
    }
    types
}

fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let entry = entry.expect("an entry");
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || name == "target" {
            continue;
        }
        if entry.file_type().is_ok_and(|it| it.is_dir()) {
            files.extend(rust_files(&entry.path()));
        } else if name.ends_with(".rs") {
            files.push(entry.path());
        }
    }
    files
}

/// The items of a file, also those in modules and functions.
struct Items<'a> {
    path: &'a Path,
    items: Vec<&'a Item>,
}

impl<'a> Visit<'a> for Items<'a> {
    fn visit_item(&mut self, item: &'a Item) {
        self.items.push(item);
        visit::visit_item(self, item);
    }

    fn visit_macro(&mut self, call: &'a syn::Macro) {
        let has_fields = call.tokens.to_string().replace(' ', "").contains("#[prost(");
        assert!(!has_fields, "{:?}: declare prost types outside macros, so that this test can read them", self.path);
    }
}

impl Items<'_> {
    /// The kind, the name and the members of each message and enum.
    fn declarations(&self) -> Vec<(&'static str, String, BTreeSet<String>)> {
        let mut oneofs = BTreeMap::from_iter(self.items.iter().filter_map(|item| match item {
            Item::Enum(item) if derives(&item.attrs, "Oneof") => Some((item.ident.to_string(), item)),
            _ => None,
        }));
        let mut declared = Vec::new();
        for item in &self.items {
            match item {
                Item::Struct(item) if is_message(item) => {
                    let members = item.fields.iter().flat_map(|field| members(field, &mut oneofs));
                    declared.push(("message", item.ident.to_string(), members.collect()));
                }
                Item::Enum(item) if derives(&item.attrs, "Enumeration") => {
                    declared.push(("enum", item.ident.to_string(), values(item)));
                }
                _ => {}
            }
        }
        assert!(oneofs.is_empty(), "{:?}: no message of this file has the oneofs {:?}", self.path, oneofs.keys());
        declared
    }
}

/// The attributes of the fields also identify a message whose derive macro is imported with another name.
fn is_message(item: &syn::ItemStruct) -> bool {
    derives(&item.attrs, "Message") || item.fields.iter().any(|field| !options(&field.attrs).is_empty())
}

fn derives(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| match &attribute.meta {
        Meta::List(list) if list.path.is_ident("derive") || list.path.is_ident("cfg_attr") => {
            list.tokens.to_string().split(|it: char| !it.is_alphanumeric()).any(|word| word == name)
        }
        _ => false,
    })
}

/// The values of an enum begin with its name, because Protobuf puts them into the scope of the package.
fn values(item: &ItemEnum) -> BTreeSet<String> {
    let values = item.variants.iter().map(|variant| {
        let name = snake_case(&format!("{}{}", item.ident, variant.ident)).to_uppercase();
        let (_, number) = variant.discriminant.as_ref().expect("prost requires a number");
        format!("{name} = {}", literal(number))
    });
    values.collect()
}

/// The field, or all fields of its oneof, which is removed from `oneofs`.
fn members(field: &syn::Field, oneofs: &mut BTreeMap<String, &ItemEnum>) -> Vec<String> {
    let name = field.ident.as_ref().expect("the fields of messages have names").to_string().replace("r#", "");
    let own = options(&field.attrs);
    let Some(oneof) = own.get("oneof") else { return vec![member(&name, &field.ty, own)] };
    let item = oneofs.remove(oneof).unwrap_or_else(|| panic!("{oneof} must belong to one message of its file"));
    // prost writes the tag of a variant, but reads only the tags in this list.
    let listed = BTreeSet::from_iter(own["tags"].split(',').map(|tag| tag.trim().to_owned()));
    let tags = BTreeSet::from_iter(item.variants.iter().filter_map(|variant| options(&variant.attrs).remove("tag")));
    assert_eq!(listed, tags, "the tags of the field {name} and of the variants of {oneof} differ");
    let members = item.variants.iter().map(|variant| {
        let content = &variant.fields.iter().next().expect("prost requires one field").ty;
        format!("oneof {name} {}", member(&snake_case(&variant.ident.to_string()), content, options(&variant.attrs)))
    });
    members.collect()
}

fn member(name: &str, rust_type: &Type, mut options: BTreeMap<String, String>) -> String {
    let number = options.remove("tag").unwrap_or_else(|| panic!("the field {name} needs a tag"));
    let label = ["optional ", "repeated "].into_iter().find(|label| options.remove(label.trim()).is_some());
    // proto3 has no `required`. A message field without a label stands for it.
    if options.contains_key("message") {
        options.remove("required");
    }
    let is_option = segment(rust_type).is_some_and(|it| it.ident == "Option");
    let label = label.unwrap_or(if is_option { "optional " } else { "" });
    options.remove("boxed");
    assert!(options.len() == 1, "the field {name} has options that this test does not support: {options:?}");
    let kind = match options.pop_first().expect("one is left") {
        (kind, _) if kind == "message" => message_name(rust_type),
        (kind, enumeration) if kind == "enumeration" => enumeration,
        (scalar, _) => scalar,
    };
    format!("{label}{kind} {name} = {number}")
}

/// The name of a type without `Option`, `Vec` and `Box`. The only message without a path is `()`.
fn message_name(rust_type: &Type) -> String {
    let Some(segment) = segment(rust_type) else { return ".google.protobuf.Empty".to_owned() };
    if let PathArguments::AngleBracketed(arguments) = &segment.arguments
        && let Some(GenericArgument::Type(inner)) = arguments.args.first()
    {
        return message_name(inner);
    }
    segment.ident.to_string()
}

/// The last segment of a type's path.
fn segment(rust_type: &Type) -> Option<&syn::PathSegment> {
    if let Type::Path(named) = rust_type { named.path.segments.last() } else { None }
}

/// The content of prost's attributes. An option without a value has an empty one.
fn options(attributes: &[Attribute]) -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    for attribute in attributes.iter().filter(|it| it.path().is_ident("prost")) {
        let parsed = attribute.parse_nested_meta(|option| {
            let value = match option.value() {
                Ok(input) => literal(&input.parse()?),
                Err(_) => String::new(),
            };
            options.insert(option.path.require_ident()?.to_string(), value);
            Ok(())
        });
        parsed.expect("prost's options have the form `name` or `name = value`");
    }
    options
}

fn literal(expression: &Expr) -> String {
    match expression {
        Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => text.value(),
        Expr::Lit(ExprLit { lit: Lit::Int(number), .. }) => number.base10_digits().to_owned(),
        _ => panic!("this test supports only strings and unsigned numbers in prost's options and enums"),
    }
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
