//! Prints a linked file as text, without comments.
//!
//! The layout is that of Confluent's registry, because a guid is computed from the text. There is one exception. Python and
//! Go count the entries of maps in a message's path, so a message that was declared before a map is printed before it.

use std::collections::{BTreeMap, VecDeque};

use super::file::{
    Enum, Extend, FIELD_NUMBER_MAX, Field, File, Form, ImportKind, Label, Message, Options, Ranges, Scope, Service,
    Setting, Syntax, TypeName, Value, Visibility, json_name,
};
use super::literals::quote;
use super::types::{Kind, Types};

#[derive(Clone, Copy)]
pub struct Style {
    /// Nothing depends on how the file was spelled: names are full, options are canonical and sorted.
    pub is_canonical: bool,
    /// Imports, fields and the values of enums are sorted.
    pub is_sorted: bool,
    /// Messages keep their positions among the entries of maps. Other registries lose those.
    pub keeps_paths: bool,
    /// The printer stops when the text is longer.
    pub bytes_max: usize,
}

pub fn print(file: &File, types: &Types, style: Style) -> String {
    let mut printer = Printer { out: String::new(), depth: 0, file, types, style };
    printer.file();
    if printer.out.is_empty() { "syntax = \"proto2\";\n".to_owned() } else { printer.out }
}

/// The messages of a scope that are not printed yet, and not printed as a part of a field.
struct Waiting<'a> {
    all: &'a [Message],
    /// Each with the number of maps and groups that were declared before it.
    messages: VecDeque<(usize, &'a Message)>,
    inline_printed: usize,
}

struct Printer<'a> {
    out: String,
    depth: usize,
    file: &'a File,
    types: &'a Types,
    style: Style,
}

/// The items, sorted by their keys if `is_sorted`, and else in their order.
fn ordered<T>(items: Vec<T>, is_sorted: bool, key: impl Fn(&T) -> (i32, &str)) -> Vec<T> {
    if !is_sorted {
        return items;
    }
    let positions = sorted_positions(items.iter().map(key).collect());
    let mut items: Vec<_> = items.into_iter().map(Some).collect();
    positions.into_iter().filter_map(|position| items[position].take()).collect()
}

/// It is not generic, so that the program has the sort only once.
fn sorted_positions(keys: Vec<(i32, &str)>) -> Vec<usize> {
    let mut positions: Vec<_> = (0..keys.len()).collect();
    positions.sort_unstable_by_key(|&position| (keys[position], position));
    positions
}

impl<'a> Printer<'a> {
    /// Appends the parts, and indents each line that they begin, also an empty one.
    fn put(&mut self, parts: &[&str]) {
        if self.out.len() > self.style.bytes_max {
            return;
        }
        for line in parts.iter().flat_map(|part| part.split_inclusive('\n')) {
            if self.out.ends_with('\n') {
                self.out.extend(std::iter::repeat_n("  ", self.depth));
            }
            self.out.push_str(line);
        }
    }

    fn open(&mut self, parts: &[&str]) {
        self.put(parts);
        self.depth += 1;
    }

    fn close(&mut self, end: &str) {
        self.depth -= 1;
        self.put(&[end]);
    }

    /// Ends the line of an opening brace, or leaves an empty line.
    fn section(&mut self, is_empty: bool) {
        if !is_empty {
            // An empty line has the indentation of the block's first line.
            let depth = self.depth;
            self.depth = depth.saturating_sub(1);
            self.put(&["\n"]);
            self.depth = depth;
        }
    }

    fn file(&mut self) {
        let file = self.file;
        match file.syntax {
            Syntax::Proto2 if self.style.is_canonical || !file.states_syntax => {}
            Syntax::Proto2 => self.put(&["syntax = \"proto2\";\n"]),
            Syntax::Proto3 => self.put(&["syntax = \"proto3\";\n"]),
            Syntax::Edition(year) => self.put(&["edition = \"", &year.to_string(), "\";\n"]),
        }
        if !file.package.is_empty() {
            self.put(&["package ", &file.package, ";\n"]);
        }
        self.section(file.imports.is_empty());
        let imports = ordered(file.imports.iter().collect(), self.style.is_sorted, |(_, name)| (0, name));
        for (kind, name) in ordered(imports, true, |(kind, _)| (*kind as i32, "")) {
            let kind = match kind {
                ImportKind::Plain => "",
                ImportKind::Public => "public ",
                ImportKind::Weak => "weak ",
                ImportKind::Option => "option ",
            };
            self.put(&["import ", kind, &quote(name.as_bytes()), ";\n"]);
        }
        self.option_section(&file.options);
        let mut waiting = self.waiting(&file.scope, &[]);
        self.section(waiting.messages.is_empty() && file.scope.enums.is_empty());
        self.messages(&mut waiting, 0);
        file.scope.enums.iter().for_each(|enumeration| self.enumeration(enumeration));
        self.extends(&file.scope.extends, &mut waiting);
        self.messages(&mut waiting, usize::MAX);
        self.section(file.services.is_empty());
        file.services.iter().for_each(|service| self.service(service));
    }

    /// The position of the message that is printed as a part of the field.
    fn inline_body(&self, field: &Field) -> Option<usize> {
        field.body.filter(|_| field.form != Form::Plain || self.style.is_canonical)
    }

    fn waiting(&self, scope: &'a Scope, fields: &[Field]) -> Waiting<'a> {
        let mut is_inline = vec![false; scope.messages.len()];
        let fields = fields.iter().chain(scope.extends.iter().flat_map(|extend| &extend.fields));
        fields.filter_map(|field| self.inline_body(field)).for_each(|body| is_inline[body] = true);
        let (mut messages, mut inline_before) = (VecDeque::new(), 0);
        for (message, is_inline) in scope.messages.iter().zip(is_inline) {
            if !is_inline {
                messages.push_back((inline_before, message));
            } else if self.style.keeps_paths {
                inline_before += 1;
            }
        }
        Waiting { all: &scope.messages, messages, inline_printed: 0 }
    }

    /// Prints the messages that were declared after at most this many maps and groups.
    fn messages(&mut self, waiting: &mut Waiting<'a>, inline_max: usize) {
        while let Some((_, message)) = waiting.messages.pop_front_if(|(inline_before, _)| *inline_before <= inline_max)
        {
            self.put(&[visibility(message.visibility), "message ", &message.name]);
            self.body(message);
        }
    }

    /// Prints the messages that must stand before these fields.
    fn messages_before(&mut self, fields: &[&Field], waiting: &mut Waiting<'a>) {
        if self.style.keeps_paths && fields.iter().any(|field| self.inline_body(field).is_some()) {
            self.messages(waiting, waiting.inline_printed);
        }
    }

    fn body(&mut self, message: &'a Message) {
        self.open(&[" {"]);
        self.ranges("reserved ", &message.reserved, FIELD_NUMBER_MAX);
        self.option_section(&message.options);
        let mut waiting = self.waiting(&message.scope, &message.fields);
        let mut oneofs: Vec<_> = message.oneofs.iter().map(|oneof| (oneof, Vec::new())).collect();
        self.section(message.fields.iter().all(|field| field.oneof.is_some()));
        for field in ordered(message.fields.iter().collect(), self.style.is_sorted, |field| (field.number, "")) {
            if let Some(oneof) = field.oneof {
                oneofs[oneof].1.push(field);
            } else {
                self.messages_before(&[field], &mut waiting);
                self.field(field, &mut waiting);
            }
        }
        self.section(oneofs.is_empty());
        for (oneof, fields) in ordered(oneofs, self.style.is_sorted, |(_, fields)| (fields[0].number, "")) {
            self.messages_before(&fields, &mut waiting);
            self.open(&["oneof ", &oneof.name, " {"]);
            self.option_section(&oneof.options);
            self.block(&fields, &mut waiting);
        }
        self.ranges("extensions ", &message.extension_ranges, FIELD_NUMBER_MAX);
        self.extends(&message.scope.extends, &mut waiting);
        self.section(waiting.messages.is_empty() && message.scope.enums.is_empty());
        self.messages(&mut waiting, usize::MAX);
        message.scope.enums.iter().for_each(|enumeration| self.enumeration(enumeration));
        self.close("}\n");
    }

    /// The fields of a oneof or an `extend` block, and its end.
    fn block(&mut self, fields: &[&'a Field], waiting: &mut Waiting<'a>) {
        self.section(fields.is_empty());
        fields.iter().for_each(|field| self.field(field, waiting));
        self.close("}\n");
    }

    fn extends(&mut self, extends: &'a [Extend], waiting: &mut Waiting<'a>) {
        // A descriptor has no blocks, so the canonical form has one for each extended message.
        let mut blocks: Vec<(String, Vec<&Field>)> = Vec::new();
        let mut positions = BTreeMap::new();
        for extend in extends.iter().filter(|extend| !extend.fields.is_empty()) {
            let (target, mut position) = (self.type_name(&extend.target), blocks.len());
            if self.style.is_canonical {
                position = *positions.entry(target.clone()).or_insert(position);
            }
            if position == blocks.len() {
                blocks.push((target, Vec::new()));
            }
            blocks[position].1.extend(&extend.fields);
        }
        self.section(blocks.is_empty());
        for (target, fields) in blocks {
            self.messages_before(&fields, waiting);
            self.open(&["extend ", &target, " {"]);
            self.block(&ordered(fields, self.style.is_sorted, |field| (field.number, "")), waiting);
        }
    }

    fn type_name(&self, name: &TypeName) -> String {
        match name.kind.filter(|kind| !matches!(kind, Kind::Scalar(_))) {
            Some(kind) if self.style.is_canonical || self.file.is_descriptor => format!(".{}", self.types.name(kind)),
            _ => name.written.clone(),
        }
    }

    fn field(&mut self, field: &'a Field, waiting: &mut Waiting<'a>) {
        let body = self.inline_body(field).map(|body| &waiting.all[body]);
        waiting.inline_printed += usize::from(body.is_some());
        let group = body.filter(|_| field.form == Form::Group);
        if field.label != Label::None && (body.is_none() || group.is_some()) {
            self.put(&[field.label.name(), " "]);
        }
        match body {
            Some(group) if field.form == Form::Group => self.put(&["group ", &group.name]),
            Some(entry) => {
                let part =
                    |number| entry.fields.iter().find(|it| it.number == number).map(|it| self.type_name(&it.type_name));
                let (key, value) = (part(1).unwrap_or_default(), part(2).unwrap_or_default());
                self.put(&["map<", &key, ", ", &value, "> ", &field.name]);
            }
            None => self.put(&[&self.type_name(&field.type_name), " ", &field.name]),
        }
        self.put(&[" = ", &field.number.to_string()]);
        let is_canonical = self.style.is_canonical;
        let mut special = Vec::new();
        if let Some(default) = &field.default {
            let value = if is_canonical || self.file.is_descriptor { &default.canonical } else { &default.written };
            special.push(Setting { name: vec!["default".to_owned()], value: value.clone() });
        }
        if let Some(name) = field.json_name.as_ref().filter(|name| !is_canonical || **name != json_name(&field.name)) {
            special.push(Setting { name: vec!["json_name".to_owned()], value: Value::Text(name.clone().into_bytes()) });
        }
        self.option_list(&field.options, &special);
        match group {
            Some(group) => self.body(group),
            None => self.put(&[";\n"]),
        }
    }

    fn ranges(&mut self, keyword: &str, statements: &[Ranges], max: i32) {
        self.section(statements.is_empty());
        let mut lines = Vec::new();
        for statement in statements {
            let numbers = statement.numbers.iter().map(|&(first, last)| match last {
                _ if last == first => (first, first.to_string()),
                _ if last == max => (first, format!("{first} to max")),
                _ => (first, format!("{first} to {last}")),
            });
            let names = statement.names.iter().map(|name| match self.file.syntax {
                Syntax::Edition(_) => (i32::MAX, name.clone()),
                _ => (i32::MAX, quote(name.as_bytes())),
            });
            // One statement cannot have both numbers and names.
            for items in [numbers.collect::<Vec<_>>(), names.collect()] {
                for line in items.chunks(if self.style.is_canonical { 1 } else { usize::MAX }) {
                    let text = line.iter().map(|(_, text)| text.as_str()).collect::<Vec<_>>().join(", ");
                    lines.push((line[0].0, text, &statement.options));
                }
            }
        }
        for (_, text, options) in ordered(lines, self.style.is_canonical, |(first, text, _)| (*first, text)) {
            self.put(&[keyword, &text]);
            self.option_list(options, &[]);
            self.put(&[";\n"]);
        }
    }

    fn enumeration(&mut self, enumeration: &Enum) {
        self.open(&[visibility(enumeration.visibility), "enum ", &enumeration.name, " {"]);
        self.ranges("reserved ", &enumeration.reserved, i32::MAX);
        self.section(!enumeration.reserved.is_empty());
        self.option_statements(&enumeration.options);
        // The first value is the default, and the first name of a number is the one in JSON, so both stay first.
        let (first, others) = enumeration.values.split_at(enumeration.values.len().min(1));
        for value in first.iter().chain(ordered(others.iter().collect(), self.style.is_sorted, |it| (it.number, ""))) {
            self.put(&[&value.name, " = ", &value.number.to_string()]);
            self.option_list(&value.options, &[]);
            self.put(&[";\n"]);
        }
        self.close("}\n");
    }

    fn service(&mut self, service: &Service) {
        self.open(&["service ", &service.name, " {"]);
        self.option_section(&service.options);
        self.section(service.methods.is_empty());
        for method in &service.methods {
            self.put(&["rpc ", &method.name]);
            for (before, (message, is_stream)) in [" (", " returns ("].into_iter().zip(&method.messages) {
                self.put(&[before, if *is_stream { "stream " } else { "" }, &self.type_name(message), ")"]);
            }
            if !self.settings(&method.options, &[]).is_empty() {
                self.open(&[" {\n"]);
                self.option_statements(&method.options);
                self.close("}");
            }
            self.put(&[";\n"]);
        }
        self.close("}\n");
    }

    fn settings<'b>(&self, options: &'b Options, special: &'b [Setting]) -> Vec<&'b Setting> {
        let settings = if self.style.is_canonical { &options.canonical } else { &options.written };
        let settings = settings.iter().chain(special).collect();
        ordered(settings, self.style.is_canonical, |setting| (0, setting.name[0].trim_matches(['(', ')'])))
    }

    fn option_section(&mut self, options: &Options) {
        self.section(self.settings(options, &[]).is_empty());
        self.option_statements(options);
    }

    fn option_statements(&mut self, options: &Options) {
        for setting in self.settings(options, &[]) {
            self.put(&["option "]);
            self.setting(setting);
            self.put(&[";\n"]);
        }
    }

    fn option_list(&mut self, options: &Options, special: &[Setting]) {
        match self.settings(options, special)[..] {
            [] => {}
            [setting] => {
                self.put(&[" ["]);
                self.setting(setting);
                self.put(&["]"]);
            }
            ref settings => {
                self.lines([" [\n", "]"], settings.len(), &|printer, index| printer.setting(settings[index]))
            }
        }
    }

    fn setting(&mut self, setting: &Setting) {
        self.put(&[&setting.name.join("."), " = "]);
        self.value(&setting.value);
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Word(word) => self.put(&[word]),
            Value::Text(bytes) => self.put(&[&quote(bytes)]),
            Value::List(items) => self.lines(["[\n", "]"], items.len(), &|printer, index| printer.value(&items[index])),
            Value::Message(members) => {
                let members = ordered(members.iter().collect(), self.style.is_canonical, |(name, _)| (0, name));
                self.lines(["{\n", "}"], members.len(), &|printer, index| {
                    printer.put(&[&members[index].0, ": "]);
                    printer.value(&members[index].1);
                });
            }
        }
    }

    /// Prints items between brackets, each in its own line, with commas between them.
    fn lines(&mut self, [opening, closing]: [&str; 2], count: usize, item: &dyn Fn(&mut Self, usize)) {
        self.open(&[opening]);
        for index in 0..count {
            item(self, index);
            self.put(&[if index + 1 < count { ",\n" } else { "\n" }]);
        }
        self.close(closing);
    }
}

fn visibility(visibility: Visibility) -> &'static str {
    match visibility {
        Visibility::Unset => "",
        Visibility::Local => "local ",
        Visibility::Export => "export ",
    }
}
