//! Whether one schema reads the records of another.
//!
//! Messages are matched by their names without the package, and fields by number. Imported messages are compared where a
//! field uses them. Each pair of messages is compared once, from a list, so nothing recurses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Schema;
use super::file::{Label, join};
use super::types::{FieldType, Kind, MessageType, Scalar, Types};
use crate::Incompatibility;
use crate::limits::{COMPARISON_STEPS_MAX, INCOMPATIBILITIES_MAX};

const NEW_NUMBER: &str = "keep the type, or add a field with a new number and reserve the old one";

pub fn reads(reader: &Schema, writer: &Schema) -> Vec<Incompatibility> {
    let mut comparison =
        Comparison { reader, writer, found: Vec::new(), seen: BTreeSet::new(), waiting: VecDeque::new() };
    comparison.files();
    let mut steps = 0;
    while let Some((ours, theirs)) = comparison.waiting.pop_front() {
        let (ours, theirs) = (reader.types.message(ours), writer.types.message(theirs));
        // Many packages can have a message of one name, so a message can be in many pairs.
        steps += 1 + ours.fields.len() + ours.oneofs.len() + theirs.fields.len();
        if steps > COMPARISON_STEPS_MAX {
            comparison.found.push(Incompatibility::too_complex());
            break;
        }
        comparison.messages(ours, theirs);
    }
    comparison.found
}

struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    found: Vec<Incompatibility>,
    /// Pairs of a reader's and a writer's message.
    seen: BTreeSet<(u32, u32)>,
    waiting: VecDeque<(u32, u32)>,
}

impl Comparison<'_> {
    fn refuse(&mut self, field: String, rule: &'static str, cause: String, remedy: &str) {
        if self.found.len() < INCOMPATIBILITIES_MAX {
            self.found.push(Incompatibility::new(field, rule, cause, remedy));
        }
    }

    fn compare_later(&mut self, ours: u32, theirs: u32) {
        if self.seen.insert((ours, theirs)) {
            self.waiting.push_back((ours, theirs));
        }
    }

    fn files(&mut self) {
        let (reader, writer) = (self.reader, self.writer);
        let (ours, theirs) = (&reader.file.package, &writer.file.package);
        if ours != theirs {
            let cause = format!("the package is \"{ours}\" in the reader and \"{theirs}\" in the writer");
            self.refuse(String::new(), "PACKAGE_CHANGED", cause, "keep the package, or use another subject");
        }
        let mut declared: VecDeque<u32> = writer.types.top.iter().copied().collect();
        while let Some(id) = declared.pop_front() {
            let message = writer.types.message(id);
            // These are parts of a field.
            if message.is_entry || message.is_group {
                continue;
            }
            match self.own_counterpart(message) {
                Some(counterpart) => {
                    self.compare_later(counterpart, id);
                    declared.extend(&message.nested);
                }
                None => self.refuse(
                    String::new(),
                    "MESSAGE_REMOVED",
                    format!("the writer declares the message {}, and the reader does not", message.name),
                    "keep the message in the file under its name, because records can be of that type",
                ),
            }
        }
    }

    /// The reader's message for one that the writer's own file declares. A changed package is reported only once.
    fn own_counterpart(&self, theirs: &MessageType) -> Option<u32> {
        let found = self.reader.types.find(&join(&self.reader.file.package, theirs.local_name()));
        found.filter(|id| self.reader.types.message(*id).is_own && !self.reader.types.message(*id).is_entry)
    }

    fn messages(&mut self, ours: &MessageType, theirs: &MessageType) {
        for field in ours.fields.iter().filter(|field| !field.is_extension()) {
            let written = declared(theirs, field.number);
            if let Some(written) = written {
                self.fields(&ours.name, field, written);
            }
            if field.label == Label::Required && written.is_none_or(|written| written.label != Label::Required) {
                self.refuse(
                    join(&ours.name, &field.name),
                    "REQUIRED_FIELD_ADDED",
                    format!("the reader requires the field with the number {}, and the writer does not", field.number),
                    "add only optional fields, and do not remove a required one or change its label",
                );
            }
        }
        for field in theirs.fields.iter().filter(|it| it.label == Label::Required && ours.field(it.number).is_none()) {
            self.refuse(
                join(&theirs.name, &field.name),
                "REQUIRED_FIELD_REMOVED",
                format!(
                    "the writer requires the field with the number {}, and the reader does not have it",
                    field.number
                ),
                "add only optional fields, and do not remove a required one",
            );
        }
        self.joined_fields(ours, theirs);
        self.removed_alternatives(ours, theirs);
    }

    fn fields(&mut self, message: &str, ours: &FieldType, theirs: &FieldType) {
        let (reader, writer) = (&self.reader.types, &self.writer.types);
        let fault = match (reader.map(ours), writer.map(theirs)) {
            (Some((our_key, our_value)), Some((their_key, their_value))) => {
                self.kinds(our_key.kind, their_key.kind).or(self.kinds(our_value.kind, their_value.kind))
            }
            (None, None) => self.kinds(ours.kind, theirs.kind),
            _ => Some("TYPE_CHANGED"),
        };
        let (number, labels) = (ours.number, [ours.label, theirs.label]);
        if let Some(rule) = fault {
            let (our_type, their_type) = (describe(reader, ours), describe(writer, theirs));
            let cause = format!("the number {number} is {our_type} in the reader and {their_type} in the writer");
            self.refuse(join(message, &ours.name), rule, cause, NEW_NUMBER);
        } else if ours.kind.is_number() && ours.label != theirs.label && !labels.contains(&Label::None) {
            let [our_label, their_label] = labels.map(Label::name);
            let cause = format!("the number {number} is {our_label} in the reader and {their_label} in the writer");
            let remedy = "keep the label, or add a field with a new number and reserve the old one";
            self.refuse(join(message, &ours.name), "LABEL_CHANGED", cause, remedy);
        }
    }

    /// The rule that a change of the type breaks.
    fn kinds(&mut self, ours: Kind, theirs: Kind) -> Option<&'static str> {
        match (ours, theirs) {
            (Kind::Message(ours), Kind::Message(theirs)) | (Kind::Group(ours), Kind::Group(theirs)) => {
                let (read, written) = (self.reader.types.message(ours), self.writer.types.message(theirs));
                if read.name != written.name && read.local_name() != written.local_name() {
                    return Some("MESSAGE_TYPE_CHANGED");
                }
                self.compare_later(ours, theirs);
                None
            }
            _ if family(ours).is_some() && family(ours) == family(theirs) => None,
            _ => Some("TYPE_CHANGED"),
        }
    }

    /// A oneof keeps only one of its fields, so the writer must not be able to set two of them.
    fn joined_fields(&mut self, ours: &MessageType, theirs: &MessageType) {
        let mut first_written: BTreeMap<u32, &FieldType> = BTreeMap::new();
        for field in &ours.fields {
            let (Some(oneof), Some(written)) = (field.oneof, declared(theirs, field.number)) else { continue };
            let first = *first_written.entry(oneof).or_insert(written);
            if first.number != written.number && (written.oneof.is_none() || written.oneof != first.oneof) {
                let (oneof, first, second) = (&ours.oneofs[oneof as usize], &first.name, &written.name);
                self.refuse(
                    join(&ours.name, &field.name),
                    "FIELDS_JOINED_IN_ONEOF",
                    format!(
                        "the writer can set both {first} and {second}, and the reader's oneof {oneof} keeps only one"
                    ),
                    "keep these fields as they were; a new oneof can have one existing field, and any new ones",
                );
            }
        }
    }

    /// A reader takes an alternative that it does not know for a oneof that is not set. A field that only leaves the oneof
    /// is still read.
    fn removed_alternatives(&mut self, ours: &MessageType, theirs: &MessageType) {
        let our_names: BTreeSet<&String> = ours.oneofs.iter().collect();
        let our_oneof = |field: &FieldType| Some(&ours.oneofs[ours.field(field.number)?.oneof? as usize]);
        // Those with a field that is in one of the reader's oneofs, perhaps under another name.
        let continued: BTreeSet<u32> = theirs.fields.iter().filter_map(|it| our_oneof(it).and(it.oneof)).collect();
        for field in &theirs.fields {
            let Some(oneof) = field.oneof else { continue };
            let name = &theirs.oneofs[oneof as usize];
            if ours.field(field.number).is_none() && (our_names.contains(name) || continued.contains(&oneof)) {
                self.refuse(
                    join(&theirs.name, &field.name),
                    "ONEOF_FIELD_REMOVED",
                    format!("the writer's oneof {name} has the number {}, and the reader's does not", field.number),
                    "keep the field in the oneof in both schemas; the option deprecated marks one that is no longer used",
                );
            }
        }
    }
}

fn declared(message: &MessageType, number: u32) -> Option<&FieldType> {
    message.field(number).filter(|field| !field.is_extension())
}

/// The first of the scalar types that read each other's values.
fn family(kind: Kind) -> Option<Scalar> {
    Some(match kind {
        Kind::Message(_) | Kind::Group(_) => return None,
        Kind::Enum(_) | Kind::Scalar(Scalar::Int64 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool) => Scalar::Int32,
        Kind::Scalar(Scalar::Sint64) => Scalar::Sint32,
        Kind::Scalar(Scalar::Bytes) => Scalar::String,
        Kind::Scalar(Scalar::Sfixed32) => Scalar::Fixed32,
        Kind::Scalar(Scalar::Sfixed64) => Scalar::Fixed64,
        Kind::Scalar(first) => first,
    })
}

fn describe(types: &Types, field: &FieldType) -> String {
    match (types.map(field), field.kind) {
        (Some((key, value)), _) => format!("map<{}, {}>", types.name(key.kind), types.name(value.kind)),
        (None, Kind::Group(_)) => format!("group {}", types.name(field.kind)),
        (None, kind) => types.name(kind).to_owned(),
    }
}
