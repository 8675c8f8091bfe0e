"""Tests of the checker with the installed rustdoc. They run before each check, so a checker that finds nothing cannot pass.

Each case is a module of a small crate. The crate is documented before and after the changes.
"""

from __future__ import annotations

import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

import listing
from crates import FLAGS, RUSTDOC, Crates
from facts import describe
from promise import violations


class Case(NamedTuple):
    before: str
    after: str
    # A part of the expected message, or `None` if the change is allowed.
    message: str | None = None


MOVED = "#[derive(Clone)] pub struct S { pub a: u8 } impl S { pub fn new() -> S { S { a: 0 } } }"
OTHER_CRATE = f"mod private {{ {MOVED} }} #[doc(hidden)] pub mod hidden {{ pub use crate::private::S; }}"
TWO = "pub mod a { pub struct S; } pub mod b { pub struct S; }"
MACRO = "macro_rules! section { ($t:ty) => { pub struct S { pub a: $t } } }"
PRIVATE = "mod p { pub struct Private; } pub fn f(_: p::Private) {}"
STRUCT = "pub struct S { pub a: u8 }"

CASES = {
    "moved_to_a_crate": Case(MOVED + "pub fn f(_: S) {}", "pub use other::hidden::*; pub fn f(_: S) {}"),
    "renamed": Case("pub struct S; pub fn f(_: S) {}", "pub struct T; pub use T as S; pub fn f(_: T) {}"),
    "module_replaced": Case(TWO + "pub use a as c;", TWO + "pub mod c { pub use super::a::S; }"),
    "other_spelling": Case("pub fn f<T: Copy>(a: T) {}", "pub const fn f<T>(b: T) where T: Copy {}"),
    "new_field": Case(STRUCT, "pub struct S { pub a: u8, pub b: u8 }"),
    "new_variant": Case("pub enum E { A }", "pub enum E { A, B }"),
    "new_defaults": Case("pub trait T { fn a(&self); }", "pub trait T { fn a(&self) {} fn b(&self) {} }"),
    "longer_all": Case("pub const ALL: [u8; 1] = [1];", "pub const ALL: [u8; 2] = [1, 2];"),
    "hidden_removed": Case("#[doc(hidden)] pub fn f() {}", ""),
    "hidden": Case("pub fn f() {}", "#[doc(hidden)] pub fn f() {}", "is gone"),
    "hidden_method": Case(MOVED, MOVED.replace("pub fn", "#[doc(hidden)] pub fn"), "has lost `new"),
    "removed": Case("pub fn f() {} pub mod f {}", "pub mod f {}", "f(): is gone"),
    "private_module": Case(TWO + "pub use a::*;", TWO.removeprefix("pub") + "pub use a::*;", "a::S: is gone"),
    "use_removed": Case(TWO + "pub use a::S;", TWO, "S: is gone"),
    "use_changed": Case(TWO + "pub use a::S;", TWO + "pub use b::S;", "no longer the same"),
    "module_emptied": Case(TWO + "pub use a as c;", TWO + "pub mod c {}", "c::S: is gone"),
    "parameter": Case("pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "fn(u16)"),
    "same_name": Case(TWO + "use a::S; pub fn f(_: S) {}", TWO + "use b::S; pub fn f(_: S) {}", "b::S)"),
    "bound": Case("pub fn f<T>(_: T) {}", "pub fn f<T: Send>(_: T) {}", "T: Send"),
    "method": Case(MOVED, MOVED.replace("new()", "new(&self)"), "new: fn(&self)"),
    "from_a_macro": Case(MACRO + "section!(u8);", MACRO + "section!(i8);", "field a: i8"),
    "derive": Case("#[derive(Clone)]" + STRUCT, STRUCT, "impl Clone"),
    "auto_trait": Case("pub struct S(u8);", "pub struct S(*const u8);", "impl Send"),
    "foreign_type": Case("pub trait T {} impl T for u8 {}", "pub trait T {}", "for u8"),
    "required": Case("pub trait T {}", "pub trait T { fn a(&self); }", "needs a default"),
    "not_dyn": Case("pub trait T {}", "pub trait T { fn a() {} }", "dyn-compatible"),
    "private_field": Case(STRUCT, "pub struct S { pub a: u8, b: u8 }", "private field"),
    "non_exhaustive": Case("pub enum E { A }", "#[non_exhaustive] pub enum E { A }", "#[non_exhaustive]"),
    "longer_tuple": Case("pub enum E { A(u8) }", "pub enum E { A(u8, u8) }", "A(u8, u8)"),
    "closed_struct": Case(STRUCT, "pub struct S { pub a: u8, pub b: u8 }", "must not get `field b"),
    "closed_enum": Case("pub enum E { A }", "pub enum E { A, #[doc(hidden)] B }", "must not get `variant B"),
    "unnamed": Case(PRIVATE + "impl p::Private { pub fn g() {} }", PRIVATE, "has lost `g"),
}


def _compile(program: list[str], folder: Path, name: str, source: str) -> Path:
    """Returns the path of the JSON that rustdoc writes."""
    options = ["--edition=2024", "--crate-type=lib", f"--crate-name={name}", f"--out-dir={folder}", f"-L{folder}", "-"]
    subprocess.run([*program, *options], input=source, text=True, check=True)
    return folder / f"{name}.json"


def failures() -> list[str]:
    rustdoc = [str(RUSTDOC), *FLAGS, "--extern=other"]
    before = "\n".join(f"pub mod {name} {{ {case.before} }}" for name, case in CASES.items())
    after = "\n".join(f"pub mod {name} {{ {case.after} }}" for name, case in CASES.items())
    with tempfile.TemporaryDirectory() as directory:
        folder = Path(directory)
        _compile(["rustc", "--emit=metadata"], folder, "other", OTHER_CRATE)
        listing.write(describe(Crates([_compile(rustdoc, folder, "cases", before)])), folder, "1")
        crates = Crates([_compile(rustdoc, folder, "cases", after), _compile(rustdoc, folder, "other", OTHER_CRATE)])
        messages = violations(listing.read(folder), crates, ["cases::closed_struct", "cases::closed_enum::E"])
    failed = []
    for name, case in CASES.items():
        found = "\n".join(it for it in messages if it.removeprefix("cases::").startswith(f"{name}::"))
        if not (case.message in found if case.message else found == ""):
            failed.append(f"{name}: expected {case.message!r}, found {found!r}")
    return failed
