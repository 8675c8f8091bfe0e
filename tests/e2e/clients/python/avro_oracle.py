"""Compares chronik's Avro records with fastavro's. The parts of a line are separated by tabs.

write SEED  For each line with a schema, prints some random records. Each is its bytes in hexadecimal, and then Avro's own
            JSON for it.
judge       Each line has a schema, a record's bytes, chronik's JSON for them, and other bytes that chronik has encoded.
            Prints "ok" if all have the same value, and else the difference.
"""

import datetime
import decimal
import io
import json
import random
import struct
import sys
import uuid

import fastavro

RECORDS = 5
EPOCH = datetime.datetime(1970, 1, 1)
UNITS = {"millis": 10**3, "micros": 10**6, "nanos": 10**9}


class Types:
    """A parsed schema with its named types."""

    def __init__(self, text):
        self.named = {}
        self.root = fastavro.parse_schema(json.loads(text), self.named)

    def resolve(self, schema):
        """The kind of a type, and its attributes."""
        if isinstance(schema, list):
            return "union", schema
        schema = self.named.get(schema, {"type": schema}) if isinstance(schema, str) else schema
        return schema["type"], schema

    def name(self, schema):
        kind, schema = self.resolve(schema)
        return schema["name"] if kind in ("record", "enum", "fixed") else kind

    def read(self, payload, **options):
        stream = io.BytesIO(bytes.fromhex(payload))
        value = fastavro.schemaless_reader(stream, self.root, **options)
        assert not stream.read(), "bytes are left"
        return value


def integer(bits):
    limit = 1 << random.choice([3, 7, bits // 2, bits - 1])
    return random.choice([-limit, limit - 1, random.randrange(-limit, limit)])


def text():
    return "".join(random.choices('ab1."\\\n\0äß€😀', k=random.choice([0, 1, 3, 70])))


def draw(types, schema, depth):
    """A value for fastavro's writer, and the same value in Avro's own JSON."""
    kind, schema = types.resolve(schema)
    length = random.randrange(4) if depth < 5 else 0
    if kind == "union":
        nulls = [branch for branch in schema if types.name(branch) == "null"]
        branch = random.choice(nulls if nulls and depth >= 5 else schema)
        name, (value, own) = types.name(branch), draw(types, branch, depth)
        return (name, value), None if name == "null" else {name: own}
    if kind == "array":
        items = [draw(types, schema["items"], depth + 1) for _ in range(length)]
        return [item[0] for item in items], [item[1] for item in items]
    if kind in ("map", "record"):
        # Keys that look like the names of branches are the hard case.
        keys = {random.choice([text(), "map", "null", "string"]): schema.get("values") for _ in range(length)}
        inner = keys if kind == "map" else {field["name"]: field["type"] for field in schema["fields"]}
        drawn = {key: draw(types, inner[key], depth + 1) for key in inner}
        return {key: drawn[key][0] for key in drawn}, {key: drawn[key][1] for key in drawn}
    value = scalar(kind, schema)
    if isinstance(value, decimal.Decimal):
        unscaled = int(value.scaleb(schema.get("scale", 0)))
        own = unscaled.to_bytes(schema.get("size", unscaled.bit_length() // 8 + 1), "big", signed=True)
        return value, own.decode("latin-1")
    if isinstance(value, float) and value - value != 0:
        return value, json.dumps(value)
    return value, value.decode("latin-1") if isinstance(value, bytes) else value


def scalar(kind, schema):
    logical = schema.get("logicalType", "")
    unit = UNITS.get(logical.split("-")[-1])
    if logical == "decimal":
        limit = 10 ** random.randint(1, schema["precision"])
        return decimal.Decimal(random.randrange(1 - limit, limit)).scaleb(-schema.get("scale", 0))
    if logical == "uuid" and kind == "string":
        return str(uuid.UUID(bytes=random.randbytes(16)))
    if logical == "date":
        return random.randint(-719162, 2932896)
    if logical.startswith("time-"):
        return random.randrange(86400 * unit)
    if "timestamp" in logical:
        return random.randint(max(-62135596800 * unit, -(2**63)), min(253402300799 * unit, 2**63 - 1))
    if kind in ("float", "double"):
        code = "f" if kind == "float" else "d"
        [number] = struct.unpack(code, random.randbytes(struct.calcsize(code)))
        return random.choice([0.0, -0.0, 1.5, float("-inf"), float("nan")] + [number if number == number else 2.0] * 5)
    return {
        "null": lambda: None,
        "boolean": lambda: random.random() < 0.5,
        "int": lambda: integer(32),
        "long": lambda: integer(64),
        "string": text,
        "bytes": lambda: random.randbytes(random.randrange(6)),
        "fixed": lambda: random.randbytes(schema["size"]),
        "enum": lambda: random.choice(schema["symbols"]),
    }[kind]()


def agrees(types, schema, ours, theirs):
    """Whether chronik's JSON is the value that fastavro has read."""
    kind, schema = types.resolve(schema)
    if kind == "union":
        for branch in schema:
            wrapped = isinstance(ours, dict) and list(ours) == [types.name(branch)]
            if agrees(types, branch, ours, theirs) or wrapped and agrees(types, branch, *ours.values(), theirs):
                return True
        return False
    if kind == "array":
        both = isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs)
        return both and all(agrees(types, schema["items"], *pair) for pair in zip(ours, theirs))
    if kind in ("map", "record"):
        if not (isinstance(ours, dict) and isinstance(theirs, dict) and list(ours) == list(theirs)):
            return False
        inner = dict.fromkeys(ours, schema.get("values")) if kind == "map" else {f["name"]: f["type"] for f in schema["fields"]}
        return list(inner) == list(ours) and all(agrees(types, inner[key], ours[key], theirs[key]) for key in ours)
    if isinstance(theirs, float) and kind in ("float", "double"):
        if not isinstance(ours, decimal.Decimal) and ours not in ("NaN", "Infinity", "-Infinity"):
            return False
        return abs(float(ours)) > 3.5e38 and float(ours) == theirs or bits(kind, float(ours)) == bits(kind, theirs)
    return not isinstance(ours, (list, dict)) and isinstance(ours, bool) == isinstance(theirs, bool) and ours == shown(schema, theirs)


def bits(kind, number):
    return struct.pack("f" if kind == "float" and not abs(number) > 3.402824e38 else "d", number)


def shown(schema, value):
    """The JSON that is expected for a simple value."""
    logical = schema.get("logicalType", "")
    precision = "milliseconds" if logical.endswith("millis") else "microseconds"
    if isinstance(value, (datetime.datetime, datetime.time)):
        return value.isoformat(timespec=precision).replace("+00:00", "Z")
    if isinstance(value, int) and logical.endswith("nanos"):
        moment = EPOCH + datetime.timedelta(seconds=value // 10**9)
        return f"{moment.isoformat()}.{value % 10**9:09}{'' if logical.startswith('local') else 'Z'}"
    if isinstance(value, bytes):
        return str(uuid.UUID(bytes=value)) if logical == "uuid" and len(value) == 16 else value.decode("latin-1")
    return str(value) if isinstance(value, (datetime.date, uuid.UUID)) else value


def write(line):
    types, parts = Types(line), []
    for _ in range(RECORDS):
        value, own = draw(types, types.root, 0)
        stream = io.BytesIO()
        fastavro.schemaless_writer(stream, types.root, value)
        parts += [stream.getvalue().hex(), json.dumps(own)]
    return "\t".join(parts)


def judge(line):
    schema, payload, decoded, *encoded = line.split("\t")
    types = Types(schema)
    value = types.read(payload)
    if not agrees(types, types.root, json.loads(decoded, parse_float=decimal.Decimal), value):
        return f"fastavro has read {value!r}"
    expected = repr(types.read(payload, return_named_type=True))
    for other in encoded:
        if (found := repr(types.read(other, return_named_type=True))) != expected:
            return f"{other} is {found} instead of {expected}"
    return "ok"


def main():
    sys.stdin.reconfigure(encoding="utf-8", newline="\n")
    sys.stdout.reconfigure(encoding="utf-8")
    decimal.getcontext().prec = 100
    random.seed(sys.argv[-1])
    for line in sys.stdin:
        try:
            print({"write": write, "judge": judge}[sys.argv[1]](line.rstrip("\n")))
        except Exception:
            print(line, file=sys.stderr)
            raise


main()
