"""Writes rustdoc's types and signatures as Rust, without the names of parameters."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from crates import Json, tagged


def enclosed(before: str, parts: Iterable[str], after: str = "") -> str:
    """A list with commas, or nothing if it is empty."""
    text = ", ".join(parts)
    return before + text + after if text else ""


@dataclass(frozen=True)
class Signatures:
    # The name of the definition with an id. It does not depend on how the source imports it.
    name_of: Callable[[int], str]
    # The type that is written as `Self`.
    own: str = ""

    def type(self, value: Json) -> str:
        kind, inner = tagged(value)
        if kind in ("generic", "primitive"):
            return str(inner)
        if kind == "resolved_path":
            path = self.path(inner)
            return "Self" if path == self.own else path
        if kind == "borrowed_ref":
            lifetime = f"{inner['lifetime']} " if inner["lifetime"] else ""
            return f"&{lifetime}{'mut ' * inner['is_mutable']}{self.type(inner['type'])}"
        if kind == "raw_pointer":
            return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
        if kind == "tuple":
            return f"({', '.join(map(self.type, inner))}{',' * (len(inner) == 1)})"
        if kind == "slice":
            return f"[{self.type(inner)}]"
        if kind == "array":
            return f"[{self.type(inner['type'])}; {inner['len']}]"
        if kind == "impl_trait":
            return f"impl {self.bounds(inner)}"
        if kind == "dyn_trait":
            traits = sorted(self._binder(it) + self.path(it["trait"]) for it in inner["traits"])
            return "dyn " + " + ".join(filter(None, [*traits, inner["lifetime"]]))
        if kind == "function_pointer":
            return f"{self._binder(inner)}{self._qualifiers(inner['header'])}fn{self._call(inner['sig'])}"
        if kind == "qualified_path":
            return f"{self.type(inner['self_type'])}::{inner['name']}{self._arguments(inner['args'])}"
        raise ValueError(f"unknown kind of type: {value}")

    def path(self, path: Json) -> str:
        return self.name_of(path["id"]) + self._arguments(path["args"])

    def bounds(self, bounds: Json, before: str = "") -> str:
        return before + " + ".join(sorted(map(self._bound, bounds))) if bounds else ""

    def function(self, function: Json) -> str:
        parameters, conditions = self.generics(function["generics"])
        return f"{self._qualifiers(function['header'])}fn{parameters}{self._call(function['sig'])}{conditions}"

    def generics(self, generics: Json) -> tuple[str, str]:
        """The parameters and the `where` clause. All bounds are in the clause, wherever the source has them."""
        parameters: list[str] = []
        bounds: list[tuple[str, str]] = []
        for parameter in generics["params"]:
            name, (kind, inner) = parameter["name"], tagged(parameter["kind"])
            if kind == "lifetime":
                parameters.append(name)
                bounds += [(name, it) for it in inner["outlives"]]
            elif kind == "const":
                default = f" = {inner['default']}" if inner["default"] else ""
                parameters.append(f"const {name}: {self.type(inner['type'])}{default}")
            elif not inner["is_synthetic"]:
                parameters.append(f"{name} = {self.type(inner['default'])}" if inner["default"] else name)
                bounds += [(name, self._bound(it)) for it in inner["bounds"]]
        for kind, inner in map(tagged, generics["where_predicates"]):
            if kind == "lifetime_predicate":
                bounds += [(inner["lifetime"], it) for it in inner["outlives"]]
            else:
                bounds += [(self._binder(inner) + self.type(inner["type"]), self._bound(it)) for it in inner["bounds"]]
        return enclosed("<", parameters, ">"), enclosed(" where ", map(": ".join, sorted(set(bounds))))

    def _bound(self, bound: Json) -> str:
        kind, inner = tagged(bound)
        if kind == "trait_bound":
            return self._binder(inner) + ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])
        return f"use<{', '.join(tagged(it)[1] for it in inner)}>" if kind == "use" else str(inner)

    def _arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        kind, inner = tagged(arguments)
        if kind == "parenthesized":
            return f"({', '.join(map(self.type, inner['inputs']))}){self._result(inner)}"
        return enclosed("<", [*map(self._argument, inner["args"]), *map(self._constraint, inner["constraints"])], ">")

    def _argument(self, argument: Json) -> str:
        kind, inner = tagged(argument)
        return self.type(inner) if kind == "type" else str(inner if kind == "lifetime" else inner["expr"])

    def _constraint(self, constraint: Json) -> str:
        name, (kind, inner) = constraint["name"], tagged(constraint["binding"])
        return f"{name} = {self._argument(inner)}" if kind == "equality" else f"{name}: {self.bounds(inner)}"

    def _call(self, signature: Json) -> str:
        inputs = (
            self.type(it).replace("Self", name) if name == "self" else self.type(it) for name, it in signature["inputs"]
        )
        return f"({', '.join(inputs)}){self._result(signature)}"

    def _result(self, signature: Json) -> str:
        return f" -> {self.type(signature['output'])}" if signature["output"] else ""

    @staticmethod
    def _binder(value: Json) -> str:
        return enclosed("for<", (it["name"] for it in value["generic_params"]), "> ")

    @staticmethod
    def _qualifiers(header: Json) -> str:
        abi = tagged(header["abi"])[0]
        words = "".join(f"{word} " for word in ("const", "async", "unsafe") if header[f"is_{word}"])
        return words if abi == "Rust" else f'{words}extern "{abi}" '
