//! The tables of a linked schema: all messages and enums of its file and its imports. Records and comparisons use only these.

use std::fmt::Write;

use super::file::Label;
use super::wire::{self, WireType};

/// The values are those of a descriptor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scalar {
    Double = 1,
    Float = 2,
    Int64 = 3,
    Uint64 = 4,
    Int32 = 5,
    Fixed64 = 6,
    Fixed32 = 7,
    Bool = 8,
    String = 9,
    Bytes = 12,
    Uint32 = 13,
    Sfixed32 = 15,
    Sfixed64 = 16,
    Sint32 = 17,
    Sint64 = 18,
}

impl Scalar {
    pub const ALL: [(Self, &'static str); 15] = [
        (Self::Double, "double"),
        (Self::Float, "float"),
        (Self::Int64, "int64"),
        (Self::Uint64, "uint64"),
        (Self::Int32, "int32"),
        (Self::Fixed64, "fixed64"),
        (Self::Fixed32, "fixed32"),
        (Self::Bool, "bool"),
        (Self::String, "string"),
        (Self::Bytes, "bytes"),
        (Self::Uint32, "uint32"),
        (Self::Sfixed32, "sfixed32"),
        (Self::Sfixed64, "sfixed64"),
        (Self::Sint32, "sint32"),
        (Self::Sint64, "sint64"),
    ];

    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(scalar, _)| *scalar == self).map_or("", |(_, name)| name)
    }

    /// The value of an integer or `bool` on the wire. Bits beyond the type's width are dropped, as all readers do.
    pub fn integer(self, bits: u64) -> i128 {
        match self {
            Self::Int32 | Self::Sfixed32 => (bits as i32).into(),
            Self::Uint32 | Self::Fixed32 => (bits as u32).into(),
            Self::Int64 | Self::Sfixed64 => (bits as i64).into(),
            Self::Sint32 => wire::from_zigzag((bits as u32).into()).into(),
            Self::Sint64 => wire::from_zigzag(bits).into(),
            Self::Bool => (bits != 0).into(),
            _ => bits.into(),
        }
    }

    /// The reverse of [`integer`](Self::integer), if the type holds the value.
    pub fn bits(self, value: i128) -> Option<u64> {
        let bits =
            if matches!(self, Self::Sint32 | Self::Sint64) { wire::to_zigzag(value as i64) } else { value as u64 };
        (self.integer(bits) == value).then_some(bits)
    }

    /// Appends the shortest text that gives the same `float` or `double`: a number, `inf`, `-inf` or `NaN`.
    pub fn write_float(self, bits: u64, out: &mut String) {
        _ = match self {
            Self::Float => write!(out, "{:?}", f32::from_bits(bits as u32)),
            _ => write!(out, "{:?}", f64::from_bits(bits)),
        };
    }

    /// The bits of the `float` or `double` that is nearest to the text, and whether it is finite.
    pub fn parse_float(self, text: &str) -> Option<(u64, bool)> {
        match self {
            Self::Float => text.parse::<f32>().ok().map(|value| (value.to_bits().into(), value.is_finite())),
            _ => text.parse::<f64>().ok().map(|value| (value.to_bits(), value.is_finite())),
        }
    }
}

/// The type of a field. The numbers are positions in [`Types`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Scalar(Scalar),
    Enum(u32),
    Message(u32),
    /// A message between two tags, instead of one after its length.
    Group(u32),
}

impl Kind {
    pub fn wire_type(self) -> WireType {
        match self {
            Self::Scalar(Scalar::Double | Scalar::Fixed64 | Scalar::Sfixed64) => WireType::Fixed64,
            Self::Scalar(Scalar::Float | Scalar::Fixed32 | Scalar::Sfixed32) => WireType::Fixed32,
            Self::Scalar(Scalar::String | Scalar::Bytes) | Self::Message(_) => WireType::Bytes,
            Self::Scalar(_) | Self::Enum(_) => WireType::Varint,
            Self::Group(_) => WireType::GroupStart,
        }
    }

    /// Whether it is a number, a `bool` or an enum. Only lists of these can be packed.
    pub fn is_number(self) -> bool {
        !matches!(self.wire_type(), WireType::Bytes | WireType::GroupStart)
    }

    pub fn message(self) -> Option<u32> {
        if let Self::Message(id) | Self::Group(id) = self { Some(id) } else { None }
    }
}

#[derive(Default)]
pub struct Types {
    pub messages: Vec<MessageType>,
    pub enums: Vec<EnumType>,
    /// The top-level messages of the schema's own file.
    pub top: Vec<u32>,
    by_name: Vec<u32>,
}

impl Types {
    pub fn message(&self, id: u32) -> &MessageType {
        &self.messages[id as usize]
    }

    pub fn enumeration(&self, id: u32) -> &EnumType {
        &self.enums[id as usize]
    }

    /// The message with this full name.
    pub fn find(&self, name: &str) -> Option<u32> {
        search(&self.by_name, name, &|id| &self.messages[id].name)
    }

    /// The name of a scalar, or the full name of another type.
    pub fn name(&self, kind: Kind) -> &str {
        match kind {
            Kind::Scalar(scalar) => scalar.name(),
            Kind::Enum(id) => &self.enumeration(id).name,
            Kind::Message(id) | Kind::Group(id) => &self.message(id).name,
        }
    }

    /// The key and the value, if the field is a map.
    pub fn map(&self, field: &FieldType) -> Option<(&FieldType, &FieldType)> {
        let entry = self.message(field.kind.message()?);
        if entry.is_entry { entry.field(1).zip(entry.field(2)) } else { None }
    }

    /// Builds the indexes. The fields of each message must be ordered by number.
    pub fn index(&mut self) {
        self.by_name = sorted(self.messages.len(), &|id| &self.messages[id].name);
        for message in &mut self.messages {
            let fields = &message.fields;
            message.by_name = sorted(fields.len(), &|index| &fields[index].name);
            message.by_json_name = sorted(fields.len(), &|index| &fields[index].json_name);
            let last = fields.last().map_or(0, |field| field.number as usize);
            message.by_number = vec![u32::MAX; 1 + last.min(4 * fields.len())];
            for (index, field) in fields.iter().enumerate() {
                if let Some(slot) = message.by_number.get_mut(field.number as usize) {
                    *slot = index as u32;
                }
            }
            message.fields.shrink_to_fit();
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let field = |field: &FieldType| size_of::<FieldType>() + 48 + field.name.len() + field.json_name.len();
        let message = |message: &MessageType| {
            let oneofs: usize = message.oneofs.iter().map(|name| size_of::<String>() + name.len()).sum();
            size_of::<MessageType>()
                + 64
                + message.name.len()
                + oneofs
                + message.fields.iter().map(field).sum::<usize>()
        };
        let enumeration = |enumeration: &EnumType| {
            let values: usize = enumeration.values.iter().map(|(_, name)| 48 + name.len()).sum();
            size_of::<EnumType>() + enumeration.name.len() + values
        };
        self.messages.iter().map(message).sum::<usize>() + self.enums.iter().map(enumeration).sum::<usize>()
    }
}

#[derive(Default)]
pub struct MessageType {
    /// The full name, without a dot at its start.
    pub name: String,
    /// The length of the package at the start of the name.
    pub package_bytes: usize,
    /// Whether the schema's own file declares it.
    pub is_own: bool,
    pub is_entry: bool,
    pub is_group: bool,
    pub well_known: Option<WellKnown>,
    /// Ordered by number, with the extensions.
    pub fields: Vec<FieldType>,
    pub oneofs: Vec<String>,
    pub required_count: usize,
    pub nested: Vec<u32>,
    /// The positions of the fields with low numbers.
    pub by_number: Vec<u32>,
    pub by_name: Vec<u32>,
    pub by_json_name: Vec<u32>,
}

impl MessageType {
    /// The name without the package.
    pub fn local_name(&self) -> &str {
        self.name[self.package_bytes..].trim_start_matches('.')
    }

    #[inline]
    pub fn field(&self, number: u32) -> Option<&FieldType> {
        match self.by_number.get(number as usize) {
            Some(&index) => self.fields.get(index as usize),
            None => {
                self.fields.binary_search_by_key(&number, |field| field.number).ok().map(|index| &self.fields[index])
            }
        }
    }

    pub fn field_named(&self, name: &str) -> Option<&FieldType> {
        search(&self.by_name, name, &|index| &self.fields[index].name).map(|index| &self.fields[index as usize])
    }

    pub fn field_in_json(&self, key: &str) -> Option<&FieldType> {
        let found = search(&self.by_json_name, key, &|index| &self.fields[index].json_name);
        found.map(|index| &self.fields[index as usize]).or_else(|| self.field_named(key))
    }
}

/// The messages of `google.protobuf` that have a form of their own in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WellKnown {
    Any,
    Timestamp,
    Duration,
    FieldMask,
    Value,
    /// The wrappers, `Struct` and `ListValue`: the value of the only field stands for the message.
    Wrapper,
}

pub struct FieldType {
    /// An extension has its full name in brackets, here and in JSON.
    pub name: String,
    pub json_name: String,
    pub number: u32,
    pub kind: Kind,
    pub wire_type: WireType,
    /// As it was written, but `Required` also where a feature of an edition says so.
    pub label: Label,
    /// The position among the message's required fields.
    pub required_index: u16,
    pub oneof: Option<u32>,
    pub is_packed: bool,
    /// Whether the default value differs from no value.
    pub has_presence: bool,
    pub needs_utf8: bool,
}

impl FieldType {
    pub fn is_repeated(&self) -> bool {
        self.label == Label::Repeated
    }

    pub fn is_extension(&self) -> bool {
        self.name.starts_with('[')
    }
}

pub struct EnumType {
    pub name: String,
    /// Whether only the declared numbers are valid, as in proto2.
    pub is_closed: bool,
    /// Ordered by number.
    pub values: Vec<(i32, String)>,
    /// The number of the value that was declared first.
    pub default: i32,
    by_name: Vec<u32>,
}

impl EnumType {
    pub fn new(name: String, is_closed: bool, mut values: Vec<(i32, String)>) -> Self {
        let default = values.first().map_or(0, |(number, _)| *number);
        // The sort is stable, so the first of several names for a number stays the first.
        values.sort_by_key(|(number, _)| *number);
        let by_name = sorted(values.len(), &|index| &values[index].1);
        Self { name, is_closed, values, default, by_name }
    }

    pub fn name_of(&self, number: i32) -> Option<&str> {
        let (found, name) = self.values.get(self.values.partition_point(|(other, _)| *other < number))?;
        (*found == number).then_some(name)
    }

    pub fn number_of(&self, name: &str) -> Option<i32> {
        search(&self.by_name, name, &|index| &self.values[index].1).map(|index| self.values[index as usize].0)
    }

    /// Whether JSON has `null` for it.
    pub fn is_null(&self) -> bool {
        self.name == "google.protobuf.NullValue"
    }
}

/// The positions of `count` things, ordered by their names.
fn sorted<'a>(count: usize, name: &dyn Fn(usize) -> &'a String) -> Vec<u32> {
    let mut positions: Vec<u32> = (0..count as u32).collect();
    positions.sort_unstable_by_key(|&position| name(position as usize));
    positions
}

fn search<'a>(sorted: &[u32], wanted: &str, name: &dyn Fn(usize) -> &'a String) -> Option<u32> {
    sorted.binary_search_by(|&position| name(position as usize).as_str().cmp(wanted)).ok().map(|index| sorted[index])
}
