"""Reads rustdoc's JSON of several crates, and resolves paths through their re-exports."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any

# The values of `format_version` that this code was tested with, and a Rust release that writes each.
FORMATS = {61: "1.100"}
RUSTDOC = Path(__file__).resolve().with_name("rustdoc-json")
FLAGS = [
    "-Zunstable-options",
    "--output-format=json",
    # A released item may move to a hidden module.
    "--document-hidden-items",
    # Without it, rustdoc leaves out the methods of public types that have no public path.
    "--document-private-items",
    # The part `docs` checks the links.
    "--cap-lints=allow",
]

# Rust has three namespaces. A suffix keeps a function or a macro apart from a module of the same name.
SUFFIXES = {"function": "()", "macro": "!", "proc_macro": "!"}


class UnknownFormat(Exception):
    """rustdoc has written a format that is not in `FORMATS`."""


@dataclass(eq=False)
class Item:
    """A definition in one of the crates that were read. There is one object for each."""

    crate: Crate
    name: str
    kind: str
    inner: Json
    attributes: list[Json]
    is_public: bool

    @property
    def is_hidden(self) -> bool:
        return {"other": "#[doc(hidden)]"} in self.attributes


@dataclass(frozen=True)
class Foreign:
    """A definition in any other crate."""

    path: tuple[str, ...]


LOCAL = Foreign(("local",))


@dataclass(frozen=True)
class Export:
    """What a name in a module stands for."""

    target: Item | Foreign
    is_hidden: bool
    is_definition: bool


def tagged(value: Json) -> tuple[str, Json]:
    """The variant of an enum in the JSON, and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


class Crate:
    def __init__(self, file: Path) -> None:
        document = json.loads(file.read_bytes())
        if document["format_version"] not in FORMATS:
            raise UnknownFormat(document["format_version"])
        self.paths: dict[int, Json] = {int(key): value for key, value in document["paths"].items()}
        self.items: dict[int, Item] = {}
        for item in document["index"].values():
            kind, inner = tagged(item["inner"])
            # rustdoc repeats each blanket impl for all types that it applies to.
            if item["crate_id"] == 0 and not (kind == "impl" and inner["blanket_impl"]):
                is_public = item["visibility"] in ("public", "default")
                self.items[item["id"]] = Item(self, item["name"], kind, inner, item["attrs"], is_public)
        self.root = self.items[document["root"]]

    def public(self, ids: Iterable[int | None]) -> list[Item]:
        """The items with these ids, without the private ones."""
        return [self.items[key] for key in ids if key in self.items and self.items[key].is_public]


class Crates:
    def __init__(self, files: Iterable[Path]) -> None:
        self.by_name = {crate.root.name: crate for crate in map(Crate, files)}
        self._exports: dict[Item, dict[str, Export]] = {}
        # Ids differ between the files, so a reference to another crate is found by the path of the definition.
        self._definitions = {
            (summary["kind"], *summary["path"]): crate.items[key]
            for crate in self.by_name.values()
            for key, summary in crate.paths.items()
            if key in crate.items
        }

    def target(self, crate: Crate, key: int) -> Item | Foreign:
        """The definition that an id in `crate` refers to."""
        if key in crate.items:
            return crate.items[key]
        if key not in crate.paths:
            # A type in the body of a function. Only its impls are in the JSON.
            return LOCAL
        summary = crate.paths[key]
        return self._definitions.get((summary["kind"], *summary["path"])) or Foreign(tuple(summary["path"]))

    def impls(self) -> Iterator[Item]:
        return (item for crate in self.by_name.values() for item in crate.items.values() if item.kind == "impl")

    def exports(self, module: Item) -> dict[str, Export]:
        """The public names of a module, or the variants of an enum."""
        if module in self._exports:
            return self._exports[module]
        names = self._exports[module] = {}
        globs: list[tuple[Item, Item]] = []
        for item in module.crate.public(module.inner["variants" if module.kind == "enum" else "items"]):
            if item.kind == "use":
                target = self.target(module.crate, item.inner["id"])
                if isinstance(target, Foreign):
                    name = f"{item.inner['name']}*" if item.inner["is_glob"] else item.inner["name"]
                    names[name] = Export(target, item.is_hidden, False)
                elif item.inner["is_glob"]:
                    globs.append((item, target))
                else:
                    name = item.inner["name"] + SUFFIXES.get(target.kind, "")
                    # An item that has moved to another crate may be hidden there.
                    is_hidden = item.is_hidden or (target.is_hidden and target.crate is module.crate)
                    names[name] = Export(target, is_hidden, False)
            elif item.kind != "impl":
                names[item.name + SUFFIXES.get(item.kind, "")] = Export(item, item.is_hidden, True)
        for use, source in globs:
            for name, export in list(self.exports(source).items()):
                names.setdefault(name, Export(export.target, use.is_hidden or export.is_hidden, False))
        return names

    def resolve(self, path: str) -> Item | Foreign | None:
        """What a program gets that names this path. A hidden path counts as gone: the next list would lack it."""
        first, *names = path.split("::")
        found: Item | Foreign | None = self.by_name[first].root if first in self.by_name else None
        for name in names:
            export = self.exports(found).get(name) if isinstance(found, Item) and found.kind == "module" else None
            found = export.target if export and not export.is_hidden else None
        return found

    def public_paths(self) -> tuple[dict[Item, str], dict[str, Item | Foreign]]:
        """One path for each item that is not hidden, and the other paths. The path of the definition is preferred."""
        paths = {crate.root: name for name, crate in sorted(self.by_name.items()) if not crate.root.is_hidden}
        others: dict[str, Item | Foreign] = {}
        for only_definitions in (True, False):
            modules = [item for item in paths if item.kind == "module"]
            for module in modules:
                for name, export in sorted(self.exports(module).items()):
                    path, target = f"{paths[module]}::{name}", export.target
                    if export.is_hidden or (only_definitions and not export.is_definition):
                        continue
                    if isinstance(target, Item) and target not in paths:
                        paths[target] = path
                        if target.kind == "module":
                            modules.append(target)
                    elif isinstance(target, Foreign) or paths[target] != path:
                        others[path] = target
        return paths, others
