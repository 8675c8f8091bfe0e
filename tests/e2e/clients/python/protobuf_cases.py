"""Random .proto files, and random records for their messages. protobuf_oracle.py uses them."""

import struct

from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.json_format import ParseDict

KEYS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string".split()
SCALARS = KEYS + ["float", "double", "bytes"]
WELL_KNOWN = {
    "any": ["Any"],
    "duration": ["Duration"],
    "empty": ["Empty"],
    "field_mask": ["FieldMask"],
    "struct": ["Struct", "Value", "ListValue"],
    "timestamp": ["Timestamp"],
    "wrappers": ["BoolValue", "BytesValue", "DoubleValue", "FloatValue", "Int32Value", "StringValue", "UInt64Value"],
}

# Each file imports this one.
COMMON = """syntax = "proto2";
package common;
import "google/protobuf/descriptor.proto";
message Money { optional sint64 cents = 1; optional string currency = 2 [default = "EUR"]; }
message Rule {
  optional sint32 min = 1; optional double max = 2; repeated string words = 3; optional Rule inner = 4;
  map<string, int32> weights = 5; optional Level level = 6; optional bytes mark = 7; extensions 100 to max;
}
enum Level { LOW = 1; HIGH = 2; }
extend Rule { optional fixed64 extra = 100; }
extend google.protobuf.FieldOptions { optional Rule rule = 50000; repeated int32 codes = 50001; }
extend google.protobuf.MessageOptions { optional string owner = 50000; }
extend google.protobuf.OneofOptions { optional bool needed = 50000; }
extend google.protobuf.EnumValueOptions { optional float rank = 50000; }
"""
FIELD_OPTIONS = [
    "deprecated = true",
    "(common.codes) = -0x10, (.common.codes) = 017",
    "(common.rule).inner.min = -5, (common.rule).words = 'a' \"b\"",
    "(common.rule) = { level: HIGH max: -inf words: ['x', '\\303\\244\\n'] mark: '\\xff\\0' }",
    "(common.rule) = { weights [{ key: 'z' value: 1 }, { key: 'a' value: 0 }], inner < max: 1e-7 >; [common.extra]: 9 }",
]
DEFAULTS = {"bool": ["true"], "string": ["'\\t\\u00e4\"'"], "bytes": ["'\\001\\xfe\\''"], "float": ["0.1", "-inf", "16"]}
DEFAULTS["double"] = ["1e300", "nan", "-.5", "0x10"]


class Text:
    """The text of one random file."""

    def __init__(self, random):
        self.random = random
        self.syntax = random.choice(["proto2", "proto3", "proto3", "2023", "2024"])
        self.is_edition = self.syntax.isdigit()
        self.package = random.choice(["", "shop", "shop.v1"])
        self.imports = random.sample(sorted(WELL_KNOWN), 3)
        self.count = 0
        # The types that a field can have, with their full names.
        self.messages = [f"google.protobuf.{name}" for file in self.imports for name in WELL_KNOWN[file]] + ["common.Money"]
        self.enums = {}

    def chance(self, probability):
        return self.random.random() < probability

    def name(self, prefix):
        self.count += 1
        return f"{prefix}{self.count}"

    def file(self):
        lines = [f'{"edition" if self.is_edition else "syntax"} = "{self.syntax}"; // A comment.']
        lines += [f"package {self.package};"] if self.package else []
        lines += [f'import {self.random.choice(["", "public"])} "common.proto";']
        lines += [f'import "google/protobuf/{name}.proto";' for name in self.imports]
        lines += self.random.sample(['option java_package = "a.b";', "option optimize_for = CODE_SIZE;", "", ""], 2)
        if self.syntax == "2024":
            lines.append("option features.enforce_naming_style = STYLE_LEGACY;")
            lines.append("option features.default_symbol_visibility = EXPORT_ALL;")
        if self.is_edition:
            features = ["message_encoding = DELIMITED", "repeated_field_encoding = EXPANDED", "utf8_validation = NONE"]
            lines += [f"option features.{feature};" for feature in features if self.chance(0.3)]
        lines.append(self.enum(self.package))
        names = [self.name("Message") for _ in range(self.random.randint(1, 3))]
        lines += [self.message(self.package, name, 0) for name in names]
        if self.chance(0.3):
            lines.append(f"service Api {{ rpc Get ({names[0]}) returns (stream common.Money) {{ option deprecated = true; }} }}")
        return "\n".join(lines)

    def enum(self, scope):
        name = self.name("Enum")
        is_closed = self.syntax == "proto2" or self.is_edition and self.chance(0.3)
        numbers = [0] + self.random.sample([-2147483648, -1, 1, 2, 300, 2147483647], 3)
        lines = ["option features.enum_type = CLOSED;"] if is_closed and self.is_edition else []
        if self.chance(0.2):
            lines.append("option allow_alias = true;")
            numbers.append(numbers[1])
        values = [self.name("VALUE_") for _ in numbers]
        lines += [f"{value} = {number}{' [(common.rank) = 0.3]' * self.chance(0.1)};" for value, number in zip(values, numbers)]
        lines += ["reserved 5 to 9, -7;"] * self.chance(0.2)
        self.enums[f"{scope}.{name}".lstrip(".")] = values
        return f"{'export ' * (self.syntax == '2024')}enum {name} {{ {' '.join(lines)} }}"

    def message(self, scope, name, depth):
        return f"message {name} {self.body(f'{scope}.{name}'.lstrip('.'), depth)}"

    def body(self, scope, depth):
        numbers = self.random.sample([*range(1, 20), 127, 2048, 18999, 536870911], 23)
        lines = []
        for _ in range(self.random.randint(0, 7)):
            kind = self.random.choice(["field"] * 6 + ["map", "map", "oneof", "message", "message", "enum", "group"])
            if kind == "message" and depth < 2:
                lines.append(self.message(scope, self.name("Nested"), depth + 1))
            elif kind == "enum":
                lines.append(self.enum(scope))
            elif kind == "map":
                value = self.spelled(self.type(scope), scope)
                lines.append(f"map<{self.random.choice(KEYS)}, {value}> {self.name('by_key')} = {numbers.pop()};")
            elif kind == "oneof":
                fields = [self.field(scope, numbers.pop(), None) for _ in range(self.random.randint(1, 3))]
                lines.append(f"oneof {self.name('choice')} {{ {'option (common.needed) = true;' * self.chance(0.2)} {' '.join(fields)} }}")
            elif kind == "group" and self.syntax == "proto2":
                label = self.random.choice(["optional", "repeated"])
                lines.append(f"{label} group {self.name('Group')} = {numbers.pop()} {{ {self.field(scope, 1, 'optional')} }}")
            else:
                lines.append(self.field(scope, numbers.pop(), self.random.choice(["", "optional", "repeated", "required"])))
        if self.chance(0.2):
            lines.append(f"reserved 30, 40 to 50; reserved {'old' if self.is_edition else repr('old')};")
        if self.syntax != "proto3" and self.chance(0.2):
            label = "optional" * (self.syntax == "proto2")
            lines.append(f"extensions 1000 to 1999, 3000; extend .{scope} {{ {label} sint32 {self.name('more')} = 1000; }}")
        lines += ["option (common.owner) = /* inside */ 'team';"] * self.chance(0.2)
        self.messages.append(scope)
        return "{\n" + "\n".join(lines) + "\n}"

    def type(self, scope):
        return self.random.choice(self.random.choice([SCALARS, SCALARS, self.messages + [scope], list(self.enums)]))

    def spelled(self, name, scope):
        """A full name, or one that is relative to a scope around `scope`. All declared names are unique."""
        if name in SCALARS:
            return name
        parts = scope.split(".")
        prefixes = [".".join(parts[:count]) + "." for count in range(1, len(parts) + 1)]
        return self.random.choice(["." + name, name] + [name[len(prefix) :] for prefix in prefixes if name.startswith(prefix)])

    def field(self, scope, number, label):
        """`label` is None in a oneof."""
        kind = self.type(scope)
        is_message = kind not in SCALARS and kind not in self.enums
        options = [self.random.choice(FIELD_OPTIONS)] * self.chance(0.2)
        options += [f'json_name = "{self.name("Other ")}"'] * self.chance(0.1)
        if label == "required" and (is_message or self.syntax == "proto3"):
            label = ""
        is_implicit = False
        if self.is_edition and label in ("", "optional", "required"):
            is_implicit = label == "" and kind in SCALARS
            presence = "IMPLICIT" if is_implicit else "LEGACY_REQUIRED" if label == "required" else None
            options += [f"features.field_presence = {presence}"] if presence else []
            label = ""
        elif self.syntax == "proto2" and label == "":
            label = "optional"
        if label == "repeated" and not (is_message or self.is_edition or kind in ("string", "bytes")):
            options += self.random.choice([[], ["packed = true"], ["packed = false"]])
        if label != "repeated" and self.syntax != "proto3" and not (is_message or is_implicit) and self.chance(0.3):
            options.append("default = " + self.random.choice(self.enums.get(kind) or DEFAULTS.get(kind, ["0x7f", "010"])))
        name = self.name(self.random.choice(["field", "two_words_", "mixedCase", "_under__scores"]))
        brackets = f" [{', '.join(options)}]" if options else ""
        return f"{label or ''} {self.spelled(kind, scope)} {name} = {number}{brackets};"


def scalar(random, field):
    if field.enum_type:
        unknown = [] if field.enum_type.is_closed or field.enum_type.name == "NullValue" else [77]
        return random.choice([value.number for value in field.enum_type.values] + unknown)
    if field.type == Field.TYPE_STRING:
        return "".join(random.choices('ab ä€😀"\\\n\0\x7f{[', k=random.choice([0, 1, 5, 200])))
    if field.type == Field.TYPE_BYTES:
        return random.randbytes(random.randint(0, 5))
    if field.type == Field.TYPE_BOOL:
        return random.random() < 0.5
    if field.type in (Field.TYPE_FLOAT, Field.TYPE_DOUBLE):
        form = "f" if field.type == Field.TYPE_FLOAT else "d"
        value = struct.unpack(form, random.randbytes(struct.calcsize(form)))[0]
        # JSON has only one NaN.
        return random.choice([0.0, -0.0, 0.1, 100.0, float("inf"), float("-inf")] + [value if value == value else float("nan")] * 4)
    bits = 32 if field.cpp_type in (Field.CPPTYPE_INT32, Field.CPPTYPE_UINT32) else 64
    low = 0 if field.cpp_type in (Field.CPPTYPE_UINT32, Field.CPPTYPE_UINT64) else -(2 ** (bits - 1))
    return random.choice([0, 1, low, low + 2**bits - 1, random.randrange(low, low + 2**bits), random.randrange(300)])


def json_value(random, depth):
    kinds = [None, True, 1.5, -3.0, "text", "NaN"]
    if depth < 2:
        kinds += [[json_value(random, depth + 1) for _ in range(2)], {"k": json_value(random, depth + 1)}, [], {}]
    return random.choice(kinds)


def fill(random, message, classes, depth=0):
    """Gives the message random values that the JSON mapping can show. `classes` are the types that an Any can hold."""
    message.SetInParent()
    nanos = random.choice([0, 5, 5000, 5000000, 999999999])
    match message.DESCRIPTOR.full_name.removeprefix("google.protobuf."):
        case "Timestamp":
            message.seconds, message.nanos = random.randint(-62135596800, 253402300799), nanos
        case "Duration":
            sign = random.choice([1, -1])
            message.seconds, message.nanos = sign * random.choice([0, 7, 315576000000]), sign * nanos
        case "FieldMask":
            message.paths.extend(random.sample(["a", "b_c.d_e", "f1"], random.randint(0, 3)))
        case "Struct":
            message.update({"a": json_value(random, 0), "": json_value(random, 1)})
        case "ListValue":
            message.extend([json_value(random, 0) for _ in range(random.randint(0, 3))])
        case "Value":
            ParseDict(json_value(random, 0), message)
        case "Any":
            if depth < 4:
                inner = random.choice(classes)()
                fill(random, inner, classes, depth + 1)
                message.Pack(inner, deterministic=True)
        case _:
            fill_fields(random, message, classes, depth)


def fill_fields(random, message, classes, depth):
    for field in message.DESCRIPTOR.file.pool.FindAllExtensions(message.DESCRIPTOR):
        message.Extensions[field] = scalar(random, field)
    for field in message.DESCRIPTOR.fields:
        if not field.is_required and random.random() < (0.3 if depth < 3 or not field.message_type else 1):
            continue
        target = getattr(message, field.name)
        if field.message_type and field.message_type.GetOptions().map_entry:
            key, value = field.message_type.fields
            for _ in range(random.randint(1, 2)):
                chosen = scalar(random, key)
                if value.message_type:
                    fill(random, target[chosen], classes, depth + 1)
                else:
                    target[chosen] = scalar(random, value)
        elif field.is_repeated and field.message_type:
            for _ in range(random.randint(1, 2)):
                fill(random, target.add(), classes, depth + 1)
        elif field.is_repeated:
            target.extend(scalar(random, field) for _ in range(random.randint(1, 4)))
        elif field.message_type:
            fill(random, target, classes, depth + 1)
        else:
            setattr(message, field.name, scalar(random, field))
