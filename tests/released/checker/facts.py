"""Describes items as sets of facts. A fact is one line about something that a program can depend on.

Types are named after the paths that the caller gives. So a type that has moved, and still has its path, gives the same facts.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from crates import LOCAL, Crate, Crates, Foreign, Item, Json, tagged
from signatures import Signatures, enclosed

# The facts of each path.
Interface = dict[str, set[str]]

# In place of a module, for types that occur in signatures and have no public path.
UNNAMED = "unnamed"
# These names of the standard library are written without their module.
COMMON = set(
    "Arc AsRef BTreeMap BTreeSet Box Clone Copy Debug Default Display Duration Eq Fn FnMut FnOnce From Future Hash Into "
    "IntoIterator Iterator Option Ord PartialEq PartialOrd Pin Result Send Sized String Sync Unpin Vec".split()
)
# One third-party crate may have several types with these names.
AMBIGUOUS = {"Error", "Receiver", "Result", "Sender"}
# Unstable traits, and those that change with most private fields.
IGNORED_TRAITS = {"Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin", "UnwindSafe"}


def foreign_name(foreign: Foreign) -> str:
    """Leaves out inner modules, which are mostly private and change with updates."""
    path, name = foreign.path, foreign.path[-1]
    if path[0] in ("alloc", "core", "std") and len(path) > 2:
        is_common = name in COMMON and (name != "Result" or path[1] == "result")
        return name if is_common else f"std::{path[1]}::{name}"
    return "::".join(path) if name in AMBIGUOUS or len(path) == 1 else f"{path[0]}::{name}"


def short_names(paths: Iterable[str]) -> dict[str, str]:
    """For each path, its shortest end that no other has."""
    ends = {path: [path.split("::", cut)[-1] for cut in range(path.count("::"), -1, -1)] for path in paths}
    counts = Counter(end for some in [*ends.values(), COMMON] for end in some)
    return {path: next((end for end in some if counts[end] == 1), path) for path, some in ends.items()}


class Describer:
    def __init__(self, crates: Crates, items: dict[str, Item | None], with_hidden: bool) -> None:
        """`items` has `None` for a path that is gone, so that the short names of the others stay."""
        self._crates, self._with_hidden = crates, with_hidden
        self._queue = [(path, item) for path, item in items.items() if item]
        short = short_names(items)
        self._names = {item: short[path] for path, item in self._queue}
        self._named = set(self._names)
        self._impls: dict[Item, list[Item]] = defaultdict(list)
        for impl in crates.impls():
            ours = self._our_items_in(impl)
            # An impl belongs to its type. For a foreign type it belongs to the trait, or to an argument of the trait.
            # It is left out if it also needs an item that programs cannot name.
            if ours and self._is_shown(impl) and all(it is ours[0] or it in self._named for it in ours):
                self._impls[ours[0]].append(impl)

    def interface(self) -> Interface:
        interface: Interface = defaultdict(set)
        while self._queue:
            path, item = self._queue.pop()
            interface[path].update(self._definition(item))
            for impl in self._impls[item]:
                interface[path].update(self._impl(impl, self._names[item]))
        return dict(interface)

    def _our_items_in(self, impl: Item) -> list[Item]:
        found: list[Item | Foreign] = []

        def record(key: int) -> str:
            found.append(self._crates.target(impl.crate, key))
            return ""

        Signatures(record).type(impl.inner["for"])
        if impl.inner["trait"]:
            Signatures(record).path(impl.inner["trait"])
        return [] if LOCAL in found else [it for it in found if isinstance(it, Item)]

    def _signatures(self, crate: Crate, own: str = "") -> Signatures:
        def name_of(key: int) -> str:
            target = self._crates.target(crate, key)
            if isinstance(target, Foreign):
                return foreign_name(target)
            if target not in self._names:
                self._names[target] = f"{UNNAMED}::{target.name}"
                self._queue.append((self._names[target], target))
            return self._names[target]

        return Signatures(name_of, own)

    def _is_shown(self, item: Item) -> bool:
        return self._with_hidden or not item.is_hidden

    def _shown(self, parent: Item, ids: Json) -> list[Item]:
        return list(filter(self._is_shown, parent.crate.public(ids)))

    def _definition(self, item: Item) -> Iterator[str]:
        write, inner = self._signatures(item.crate, self._names[item]), item.inner
        if item.kind == "macro":
            yield "is macro"
            rules = (" ".join(it.split()) for it in inner.split("{", 1)[1].split("=> { ... };")[:-1])
            # By convention, only the macro itself calls a rule that begins with `@`.
            yield from (f"rule {it}" for it in rules if not it.lstrip("( ").startswith("@"))
        elif item.kind in ("module", "proc_macro", "variant"):
            yield f"is {item.kind}"
        elif item.kind in ("struct", "enum"):
            yield f"is {item.kind}{''.join(write.generics(inner['generics']))}"
            for layout in (content for kind, content in map(tagged, item.attributes) if kind == "repr"):
                yield f"repr {layout['int'] or layout['kind']}"
            yield from self._struct(item, write) if item.kind == "struct" else self._enum(item, write)
        elif item.kind == "trait":
            yield from self._trait(item, write)
        else:
            yield f"is {self._signature(item, write)}"

    def _struct(self, item: Item, write: Signatures) -> Iterator[str]:
        kind, inner = tagged(item.inner["kind"])
        ids = inner["fields"] if kind == "plain" else inner or []
        fields = self._shown(item, ids)
        yield from (f"field {field.name}: {write.type(field.inner)}" for field in fields)
        if len(item.crate.public(ids)) == len(ids) and "non_exhaustive" not in item.attributes:
            yield {"plain": "exhaustive", "unit": "exhaustive unit", "tuple": f"exhaustive tuple of {len(ids)}"}[kind]

    def _enum(self, item: Item, write: Signatures) -> Iterator[str]:
        if "non_exhaustive" not in item.attributes:
            yield "exhaustive"
        for variant in self._shown(item, item.inner["variants"]):
            kind, inner = tagged(variant.inner["kind"])
            shape = ""
            if kind == "tuple":
                shape = f"({', '.join(write.type(field.inner) for field in item.crate.public(inner))})"
            elif kind == "struct":
                shape = " {}"
                for field in self._shown(item, inner["fields"]):
                    yield f"field {variant.name}.{field.name}: {write.type(field.inner)}"
            yield f"variant {variant.name}{shape}{' non_exhaustive' * ('non_exhaustive' in variant.attributes)}"

    def _trait(self, item: Item, write: Signatures) -> Iterator[str]:
        inner = item.inner
        parameters, conditions = write.generics(inner["generics"])
        yield f"is {'unsafe ' * inner['is_unsafe']}trait{parameters}{write.bounds(inner['bounds'], ': ')}{conditions}"
        if inner["is_dyn_compatible"]:
            yield "dyn-compatible"
        for member in item.crate.public(inner["items"]):
            has_default = member.inner[
                {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
            ]
            if not has_default:
                yield f"requires {member.name}"
            if self._is_shown(member):
                yield f"{member.name}: {self._signature(member, write)}"

    def _impl(self, impl: Item, owner: str) -> Iterator[str]:
        inner = impl.inner
        own = self._signatures(impl.crate).type(inner["for"])
        write = self._signatures(impl.crate, own)
        members = self._shown(impl, inner["items"])
        if not inner["trait"]:
            facts = [f"{member.name}: {self._signature(member, write)}" for member in members]
        elif inner["is_negative"] or write.path(inner["trait"]).split("::")[-1] in IGNORED_TRAITS:
            facts = []
        else:
            types = sorted(f"{it.name} = {write.type(it.inner['type'])}" for it in members if it.kind == "assoc_type")
            facts = [f"impl {write.path(inner['trait'])}{enclosed(' {', types, '}')}"]
        for fact in facts:
            yield fact + f" for {own}" * (own != owner) + write.generics(inner["generics"])[1]

    @staticmethod
    def _signature(item: Item, write: Signatures) -> str:
        inner = item.inner
        if item.kind == "function":
            return write.function(inner)
        if item.kind in ("constant", "assoc_const", "static"):
            text = f"{'static' if item.kind == 'static' else 'const'} {write.type(inner['type'])}"
            return re.sub(r"; [^;\]]+\]$", "; _]", text) if item.name in ("ALL", "LOGGERS", "TRANSPORTS") else text
        if item.kind in ("type_alias", "assoc_type"):
            parameters, conditions = write.generics(inner["generics"])
            value = f" = {write.type(inner['type'])}" if inner["type"] else ""
            return f"type{parameters}{write.bounds(inner.get('bounds'), ': ')}{value}{conditions}"
        raise ValueError(f"unknown kind of item: {item.kind} {item.name}")


def describe(crates: Crates) -> Interface:
    """Everything that is public and not hidden. A second path of an item has only the fact `is use FIRST_PATH`."""
    paths, others = crates.public_paths()
    interface = Describer(crates, {path: item for item, path in paths.items()}, with_hidden=False).interface()
    for path, target in others.items():
        interface[path] = {f"is use {paths[target] if isinstance(target, Item) else foreign_name(target)}"}
    return interface
