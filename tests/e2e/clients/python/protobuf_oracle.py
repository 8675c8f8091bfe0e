"""Compares chronik's Protobuf with protoc and its library for Python.

    protobuf_oracle.py generate DIRECTORY SEED COUNT    writes COUNT random files with records to cases.json
    protobuf_oracle.py collect DIRECTORY                writes the files of Google's packages there instead
    protobuf_oracle.py verify DIRECTORY                 checks answers.json
    protobuf_oracle.py built-in DIRECTORY FILE          compares the built-in imports in FILE with the originals
"""

import base64
import json
import os
import struct
import sys
import tempfile
from pathlib import Path
from random import Random

import grpc_tools
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet
from grpc_tools import protoc

import protobuf_cases

PACKAGES = Path(grpc_tools.__file__).parent.parent
INCLUDES = [PACKAGES / "grpc_tools" / "_proto", PACKAGES]
RECORDS_IN_A_FILE = 10


def run_protoc(roots, arguments, stdin=b""):
    """Runs protoc in this process, which is much faster than starting it. Returns its output."""
    with tempfile.TemporaryFile() as source, tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as errors:
        source.write(stdin)
        source.seek(0)
        saved = [os.dup(number) for number in range(3)]
        for number, file in enumerate([source, out, errors]):
            os.dup2(file.fileno(), number)
        status = protoc.main(["protoc", *(f"-I{root}" for root in roots), *arguments])
        for number, copy in enumerate(saved):
            os.dup2(copy, number)
            os.close(copy)
        out.seek(0)
        errors.seek(0)
        assert status == 0, errors.read().decode()
        return out.read()


class Compiled:
    """A file and its imports, compiled by protoc."""

    def __init__(self, directory, name, text):
        self.name, self.roots = name, [directory / "own", directory, *INCLUDES]
        path = directory / "own" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
        output = directory / "descriptors"
        run_protoc(self.roots, ["--include_imports", "--retain_options", f"-o{output}", name])
        self.files = descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file
        self.descriptor = self.files[-1].SerializeToString()
        self.pool = descriptor_pool.DescriptorPool()
        for file in self.files:
            self.pool.Add(file)
        self.path = path

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.path.unlink()

    def type(self, name):
        return message_factory.GetMessageClass(self.pool.FindMessageTypeByName(name))

    def shown(self, descriptor):
        """A descriptor as a dictionary, with the custom options, and without what only the spelling decides."""
        has_options = any(file.name == "google/protobuf/descriptor.proto" for file in self.files)
        kind = self.type("google.protobuf.FileDescriptorProto") if has_options else descriptor_pb2.FileDescriptorProto
        return plain(json_format.MessageToDict(kind.FromString(descriptor))) | {"name": ""}

    def text_of(self, message, record):
        return run_protoc(self.roots, [f"--decode={message}", self.name], record)


def plain(value):
    if isinstance(value, list):
        return [plain(item) for item in value]
    if not isinstance(value, dict):
        return value
    if value.get("type") in ("TYPE_FLOAT", "TYPE_DOUBLE") and "defaultValue" in value:
        value["defaultValue"] = struct.pack(value["type"][5].lower(), float(value["defaultValue"])).hex()
    return {key: plain(member) for key, member in value.items() if (key, member) != ("options", {})}


def meaning(value):
    """A shown descriptor without the orders that printing may change. The positions of declared messages remain."""
    if isinstance(value, list):
        return [meaning(item) for item in value]
    if not isinstance(value, dict):
        return value
    for field in value.get("field", []):
        if "oneofIndex" in field:
            field["oneofIndex"] = value["oneofDecl"][field["oneofIndex"]]["name"]
    value = {key: meaning(member) for key, member in value.items()}
    if "publicDependency" in value:
        value["publicDependency"] = sorted(value["dependency"][index] for index in value["publicDependency"])
    if "nestedType" in value:
        groups = {field["typeName"].split(".")[-1] for field in value.get("field", []) if field["type"] == "TYPE_GROUP"}
        is_implied = lambda message: message["name"] in groups or message.get("options", {}).get("mapEntry")
        value["positions"] = [None if is_implied(message) else message["name"] for message in value["nestedType"]]
    if isinstance(value.get("value"), list) and "name" in value:
        value["default"] = value["value"][0]
    for key in "dependency field oneofDecl nestedType value extension reservedRange reservedName extensionRange".split():
        if isinstance(value.get(key), list):
            value[key] = sorted(value[key], key=lambda item: json.dumps(item, sort_keys=True))
    return value


def declared(messages, scope, path=()):
    """The full names and the paths of messages."""
    for index, message in enumerate(messages):
        if not message.options.map_entry:
            name = f"{scope}.{message.name}".lstrip(".")
            yield name, (*path, index)
            yield from declared(message.nested_type, name, (*path, index))


def case(compiled, text, references, records=()):
    descriptor = base64.b64encode(compiled.descriptor).decode()
    return {"name": compiled.name, "text": text, "descriptor": descriptor, "references": references, "records": records}


def generate(directory, seed, count):
    (directory / "common.proto").write_text(protobuf_cases.COMMON)
    for number in range(int(count)):
        random = Random(f"{seed} {number}")
        text = protobuf_cases.Text(random).file()
        with Compiled(directory, "case.proto", text) as compiled:
            messages = list(declared(compiled.files[-1].message_type, compiled.files[-1].package))
            imported = [it for file in compiled.files if "duration" in file.name for it in declared(file.message_type, file.package)]
            classes = [compiled.type(name) for name, _ in messages + imported]
            records = []
            for name, path in random.choices(messages, k=RECORDS_IN_A_FILE):
                parts = [compiled.type(name)() for _ in range(2)]
                for part in parts:
                    protobuf_cases.fill(random, part, classes)
                whole, more = (part.SerializeToString(deterministic=True) for part in parts)
                damaged = bytearray(whole or b"\0")
                damaged[random.randrange(len(damaged))] ^= 1 << random.randrange(8)
                prefix = b"\0" if path == (0,) else bytes(2 * index for index in (len(path), *path))
                # Two messages after each other are one, merged.
                for kind, body in [("whole", whole), ("merged", whole + more), ("changed", damaged), ("changed", whole[:-1])]:
                    records.append({"kind": kind, "message": name, "path": prefix.hex(), "body": body.hex()})
            yield case(compiled, text, {"common.proto": protobuf_cases.COMMON}, records)


def originals():
    return {str(path.relative_to(root)): path for root in INCLUDES for path in sorted(root.glob("google/**/*.proto"))}


def collect(directory):
    paths = originals()
    for name, path in paths.items():
        text = path.read_text(encoding="utf-8")
        with Compiled(directory, name, text) as compiled:
            imports = [file.name for file in compiled.files[:-1] if not file.name.startswith(("google/protobuf/", "google/type/"))]
            yield case(compiled, text, {name: paths[name].read_text(encoding="utf-8") for name in imports})


def is_doubtful(message):
    """Whether the library keeps something as unknown, or a string that is not UTF-8."""
    if len(UnknownFieldSet(message)) > 0:
        return True
    for field, value in message.ListFields():
        is_map = field.message_type and field.message_type.GetOptions().map_entry
        if is_map:
            key, field = field.message_type.fields
            if key.type == key.TYPE_STRING and any(isinstance(it, bytes) for it in value):
                return True
        values = list(value.values()) if is_map else value if field.is_repeated else [value]
        if any(is_doubtful(it) if field.message_type else field.type == field.TYPE_STRING and isinstance(it, bytes) for it in values):
            return True
    return False


def same_json(ours, theirs):
    if isinstance(theirs, dict):
        return isinstance(ours, dict) and ours.keys() == theirs.keys() and all(same_json(ours[key], theirs[key]) for key in theirs)
    if isinstance(theirs, list):
        return isinstance(ours, list) and len(ours) == len(theirs) and all(map(same_json, ours, theirs))
    if isinstance(theirs, float) and isinstance(ours, float) and max(abs(ours), abs(theirs)) < 3.5e38:
        # The library writes a float with at least 6 digits. The encoded bytes show that all bits of a double are kept.
        return struct.pack("f", ours) == struct.pack("f", theirs)
    return ours == theirs and isinstance(ours, bool) == isinstance(theirs, bool)


def verify_record(compiled, record, answer, counts):
    kind, body = compiled.type(record["message"]), bytes.fromhex(record["body"])
    try:
        message = kind.FromString(body)
    except DecodeError:
        message = None
    if message is None or not message.IsInitialized():
        assert "error" in answer, "the library refuses the record"
        counts["refused by both"] += 1
        return
    if record["kind"] == "changed":
        # chronik also refuses a known field with another wire type or an unknown value, which the library takes as unknown.
        is_overwritten = "error" in answer and "required" in answer["error"] and kind.FromString(body).ByteSize() != len(body)
        assert "error" not in answer or is_doubtful(message) or is_overwritten, "the library accepts the record"
        return
    assert "error" not in answer, "the record is valid"
    try:
        expected = json_format.MessageToDict(message, descriptor_pool=compiled.pool)
    except (json_format.Error, ValueError, DecodeError):
        # Merging can give a duration with two signs, or an Any with the bytes of another type.
        assert record["kind"] == "merged"
        return
    if record["kind"] == "merged" and "@bytes" in answer["json"]:
        return
    assert same_json(json.loads(answer["json"]), expected), f"the library decodes {json.dumps(expected)}"
    counts["decoded"] += 1
    if record["kind"] == "whole":
        assert answer["encoded"].startswith(record["path"]), "the path differs"
        ours = bytes.fromhex(answer["encoded"].removeprefix(record["path"]))
        again = json_format.MessageToDict(kind.FromString(ours), descriptor_pool=compiled.pool)
        assert again == expected and len(ours) == len(body), f"the library reads {json.dumps(again)}"
        counts["encoded"] += 1
        # protoc shows the bytes of an Any, in which the order of a map is free.
        if counts["encoded"] % 5 == 0 and "@type" not in answer["json"]:
            assert compiled.text_of(record["message"], ours) == compiled.text_of(record["message"], body)
            counts["read by protoc"] += 1


def verify(directory):
    cases, answers = (json.loads((directory / name).read_text(encoding="utf-8")) for name in ["cases.json", "answers.json"])
    counts = dict.fromkeys(["files", "decoded", "encoded", "read by protoc", "refused by both"], 0)
    for case, answer in zip(cases, answers, strict=True):
        step = ""
        try:
            with Compiled(directory, case["name"], case["text"]) as compiled:
                step = "serialized"
                ours, theirs = compiled.shown(base64.b64decode(answer["serialized"])), compiled.shown(compiled.descriptor)
                assert ours == theirs, f"\n{json.dumps(ours)}\n{json.dumps(theirs)}"
                for step in zip(case["records"], answer["records"], strict=True):
                    verify_record(compiled, *step, counts)
            expected = meaning(theirs)
            for step in answer["printed"]:
                with Compiled(directory, case["name"], step) as printed:
                    ours = meaning(printed.shown(printed.descriptor))
                    assert ours == expected, f"\n{json.dumps(ours)}\n{json.dumps(expected)}"
        except AssertionError as error:
            sys.exit(f"{case['name']}:\n{case['text']}\n\n{step}\n\n{error}")
        counts["files"] += 1
    print(json.dumps(counts))


def facts(file):
    """The names, numbers and types of a file's declarations."""

    def of_scope(scope, messages, fields):
        return {
            "messages": {it.name: of_scope(it, it.nested_type, it.field) for it in messages},
            "enums": {it.name: [(value.name, value.number) for value in it.value] for it in scope.enum_type},
            "fields": {
                it.number: (it.name, it.label, it.type, it.type_name, it.HasField("oneof_index"), it.extendee)
                for it in [*fields, *scope.extension]
            },
        }

    return file.package, file.syntax, sorted(file.dependency), of_scope(file, file.message_type, [])


def built_in(directory, path):
    ours = dict(file.split("\n", 1) for file in Path(path).read_text().split("\n// file: ")[1:])
    names = [name for name in originals() if name.startswith(("google/protobuf/", "google/type/"))]
    assert sorted(names) == sorted(name for name in ours if name.startswith("google/"))
    for name in names:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(ours[name])
    output, results = directory / "descriptors", []
    for roots in [[directory], INCLUDES]:
        run_protoc(roots, [f"-o{output}", *names])
        results.append({file.name: facts(file) for file in descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file})
    for name in names:
        assert results[0][name] == results[1][name], name
    print(json.dumps({"files": len(names)}))


def main(command, directory, *arguments):
    directory = Path(directory)
    result = {"generate": generate, "collect": collect, "verify": verify, "built-in": built_in}[command](directory, *arguments)
    if result is not None:
        (directory / "cases.json").write_text(json.dumps(list(result)))


main(*sys.argv[1:])
