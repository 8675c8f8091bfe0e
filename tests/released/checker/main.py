"""Compares the public Rust interface with the list of the last release, or writes that list."""

from __future__ import annotations

import argparse
import gc
import json
import os
import subprocess
import sys
from pathlib import Path

import cases
import listing
from crates import FLAGS, FORMATS, RUSTDOC, Crates, Json, UnknownFormat
from facts import describe
from promise import violations

LIST = Path("tests/released/list")
# The runner reports a command with this exit status as not run.
NOT_RUN = 77

ADVICE = """
Programs that compile with the last release must still compile.
- If an item has moved or has a new name, re-export it at its released path with `pub use`. Do not hide that path.
- If you need another signature or type, keep the released item and add a new one.
- If a type must not get a field or a variant, add a type, or a trait method with a default.
tests/released/README.md has the rules, and says what to do if a reported difference breaks no program."""


def is_promised(package: Json, root: str) -> bool:
    """Not the tools for chronik's own tests, and not the replacements of third-party crates."""
    is_tool = Path(package["manifest_path"]).is_relative_to(Path(root, "tests"))
    return bool(package["name"] == "chronik-conformance" or (package["name"].startswith("chronik") and not is_tool))


def document(workspace: Json) -> Crates:
    packages = [it for it in workspace["packages"] if is_promised(it, workspace["workspace_root"])]
    names = [
        it["name"]
        for package in packages
        for it in package["targets"]
        if {"lib", "rlib", "proc-macro"} & set(it["kind"])
    ]
    # With `chronik-released`, all crates have the same features as in the other parts, so none is checked again.
    selection = [f"--package={name}" for name in ["chronik-released", *(it["name"] for it in packages)]]
    variables = {"RUSTDOC": str(RUSTDOC), "RUSTDOCFLAGS": " ".join(FLAGS)}
    subprocess.run(
        ["cargo", "doc", "--locked", "--no-deps", "--lib", *selection], env=os.environ | variables, check=True
    )
    return Crates(Path(workspace["target_directory"], "doc", f"{name}.json") for name in names)


def run(command: str) -> int:
    if failures := cases.failures():
        print("The checker fails its own cases:", *failures, sep="\n", file=sys.stderr)
        return 1
    released = listing.read(LIST)
    if not released and command == "check":
        print(f"{LIST} is empty: restore it from git.", file=sys.stderr)
        return 1
    workspace = json.loads(
        subprocess.check_output(["cargo", "metadata", "--locked", "--no-deps", "--format-version=1"])
    )
    crates = document(workspace)
    if messages := violations(released, crates):
        print(*messages, f"\nDifferences from {LIST}: {len(messages)}.{ADVICE}", sep="\n", file=sys.stderr)
        return 1
    print(f"All {len(released)} released paths are unchanged.")
    if command == "write":
        release = next(it["version"] for it in workspace["packages"] if it["name"] == "chronik")
        listing.write(describe(crates), LIST, release)
        print(f"{LIST} now describes release {release}.")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/released/interface", description=__doc__)
    parser.add_argument("command", choices=["check", "write"], help="`write` checks first")
    # The collector would scan 200 MB of JSON many times, which takes most of the run.
    gc.disable()
    try:
        return run(parser.parse_args().command)
    except subprocess.CalledProcessError as error:
        print(f"The interface was not compared: {error.cmd[0]} has failed.", file=sys.stderr)
        return 1
    except UnknownFormat as error:
        print(
            f"rustdoc writes the unknown JSON format {error}. Set RUSTUP_TOOLCHAIN={FORMATS[max(FORMATS)]}, or add the format "
            "to FORMATS in tests/released/checker/crates.py and see that the check passes.",
            file=sys.stderr,
        )
        return NOT_RUN


if __name__ == "__main__":
    sys.exit(main())
