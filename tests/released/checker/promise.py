"""Decides which differences from a release break the promise in chronik-core/README.md."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from crates import Crates, Foreign, Item
from facts import UNNAMED, Describer, Interface, foreign_name

# Plug-ins, transports and users of `chronik::testing` construct or match these types, and the types in these modules. So they
# get no new field or variant. The structs of the C interface are not here: they carry their size, and grow at their end.
CLOSED = (
    "chronik_api::testing",
    "chronik_base::ids",
    "chronik_base::payload",
    "chronik_base::pending",
    "chronik_base::time",
    "chronik_base::wal",
    "chronik_config::TopicAtStart",
    "chronik_link::link",
    "chronik_link::path",
    "chronik_link::port",
    "chronik_link::tcp",
    "chronik_link::tls::Certified",
)


def violations(released: Interface, crates: Crates, closed: Sequence[str] = CLOSED) -> list[str]:
    """One message for each difference that is not allowed."""
    uses = {
        path: fact.removeprefix("is use ") for path in released for fact in released[path] if fact.startswith("is use ")
    }
    found = {path: crates.resolve(path) for path in released if path not in uses and not path.startswith(UNNAMED)}
    items = {path: item if isinstance(item, Item) else None for path, item in found.items()}
    current = Describer(crates, items, with_hidden=False).interface()
    # Hidden members keep no released fact, but they count as additions.
    for path, facts in Describer(crates, items, with_hidden=True).interface().items():
        if path in current:
            current[path] |= facts - released.get(path, set())
    closed_items = _closed_items(crates, closed)

    messages = [
        f"{path}: is in CLOSED of promise.py, and does not exist" for path in closed if not crates.resolve(path)
    ]
    for path, facts in sorted(released.items()):
        if path in uses:
            messages += _changed_use(path, uses[path], released, crates)
        elif path not in current:
            messages.append(f"{path}: is gone")
        else:
            messages += (
                f"{path}: {it}" for it in _changed_facts(facts, current[path], items.get(path) in closed_items)
            )
    return messages


def _closed_items(crates: Crates, closed: Sequence[str]) -> list[Item]:
    items = [item for item in map(crates.resolve, closed) if isinstance(item, Item)]
    for item in items:
        if item.kind == "module":
            targets = [export.target for export in crates.exports(item).values()]
            items += [it for it in targets if isinstance(it, Item) and it not in items]
    return items


def _changed_use(path: str, first: str, released: Interface, crates: Crates) -> Iterator[str]:
    found, wanted = crates.resolve(path), crates.resolve(first)
    if found is None:
        yield f"{path}: is gone"
    elif found == wanted or (isinstance(found, Foreign) and foreign_name(found) == first):
        return
    elif isinstance(found, Item) and found.kind == "module" and first in released:
        # Another module may take the place of a re-exported one, if it has the same items.
        for parent, _, name in (it.rpartition("::") for it in sorted(released)):
            if parent == first:
                yield from _changed_use(f"{path}::{name}", f"{first}::{name}", released, crates)
    else:
        yield f"{path}: is no longer the same item as {first}"


def _changed_facts(released: set[str], current: set[str], is_closed: bool) -> Iterator[str]:
    # A function may become `const`, and a required member of a trait may get a default.
    kept = current | {fact.replace("const fn", "fn", 1) for fact in current}
    added = sorted(current - released)
    lost = sorted(released - kept)
    # If the declaration has changed, the other differences mostly follow from that.
    for fact in [it for it in lost if it.startswith("is ")] or lost:
        successors = [it for it in added if _subject(it) == _subject(fact)]
        if successors:
            yield f"has changed\n    released: {fact}\n    now:      {successors[0]}"
        elif fact.startswith("exhaustive"):
            yield "has a new private field, or has become #[non_exhaustive]"
        elif not fact.startswith("requires "):
            yield f"has lost `{fact}`"
    is_closed = is_closed and "exhaustive" in released
    for fact in added:
        if fact.startswith("requires "):
            yield f"`{fact.removeprefix('requires ')}` needs a default, because released implementations lack it"
        elif is_closed and fact.startswith(("field ", "variant ")) and _subject(fact) not in map(_subject, released):
            yield f"must not get `{fact}`, because plug-ins, transports or tests construct or match this type"


def _subject(fact: str) -> str:
    """The beginning of a fact that says what it is about, such as `field port`."""
    found = re.match(r"(field|variant|requires) [\w.]+|impl [\w:]+|\w+:?", fact)
    return found[0] if found else fact
