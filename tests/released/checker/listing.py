"""The files of the list, one for each crate.

A module's path stands at the margin. Its items are indented by one space, and their facts by two. Facts that begin with the
same word of `JOINED` share a line.
"""

from __future__ import annotations

from collections import defaultdict
from pathlib import Path

from facts import UNNAMED, Interface

JOINED = ("field", "variant", "requires", "impl")
SEPARATOR = " | "


def write(interface: Interface, folder: Path, release: str) -> None:
    modules: dict[str, list[str]] = defaultdict(list)
    for path, facts in sorted(interface.items()):
        module, _, name = path.rpartition("::")
        if module:
            first, *others = _lines(facts)
            modules[module] += [f" {name} {first}", *(f"  {line}" for line in others)]
    files: dict[str, list[str]] = defaultdict(
        lambda: [f"# Release {release}. Written by `tests/released/interface write`."]
    )
    for module, lines in sorted(modules.items()):
        files[module.split("::")[0]] += [module, *lines]
    folder.mkdir(exist_ok=True)
    for file in folder.glob("*.txt"):
        file.unlink()
    for crate, lines in files.items():
        (folder / f"{crate}.txt").write_text("\n".join(lines) + "\n", encoding="utf-8")


def _lines(facts: set[str]) -> list[str]:
    lines = sorted((it for it in facts if it.split()[0] not in JOINED), key=lambda it: (not it.startswith("is "), it))
    for word in JOINED:
        if parts := sorted(it.removeprefix(f"{word} ") for it in facts if it.split()[0] == word):
            lines.append(f"{word} {SEPARATOR.join(parts)}")
    return lines


def read(folder: Path) -> Interface:
    interface: Interface = {}
    module = path = ""
    for file in sorted(folder.glob("*.txt")):
        for line in file.read_text(encoding="utf-8").splitlines()[1:]:
            word, _, rest = line.strip().partition(" ")
            if line.startswith("  "):
                interface[path].update(
                    [f"{word} {it}" for it in rest.split(SEPARATOR)] if word in JOINED else [line.strip()]
                )
            elif line.startswith(" "):
                path = f"{module}::{word}"
                interface[path] = {rest}
            else:
                module = word
                if module != UNNAMED:
                    interface[module] = {"is module"}
    return interface
