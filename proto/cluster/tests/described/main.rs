//! The `.proto` files describe all prost types of the workspace, and released fields do not change.
//!
//! Most of the types are private, so the tests read source files. Paths are relative to the directory of this package.

mod code;
mod files;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// The members of each type. A key is like `message chronik.link.Hello`, and a member like `repeated bytes ids = 14`.
type Types = BTreeMap<String, BTreeSet<String>>;

/// One line for each type: `KEY: MEMBER; MEMBER`.
const RELEASED: &str = "tests/described/released.txt";

/// One line for each type or member that `types` has and `others` lacks.
fn only_in(side: &str, types: &Types, others: &Types) -> String {
    let mut lines = Vec::new();
    for (key, members) in types {
        match others.get(key) {
            None => lines.push(format!("only in {side}: {key}\n")),
            Some(others) => lines.extend(members.difference(others).map(|it| format!("only in {side}: {key}: {it}\n"))),
        }
    }
    lines.concat()
}

#[test]
fn the_files_and_the_code_declare_the_same_types() {
    let (code, files) = (code::types(), files::types());
    let differences = only_in("the code", &code, &files) + &only_in("the files", &files, &code);
    assert!(differences.is_empty(), "proto/cluster/*.proto and the code differ:\n{differences}");
}

#[test]
fn released_fields_are_unchanged() {
    let text = fs::read_to_string(RELEASED).expect(RELEASED);
    let released = Types::from_iter(text.lines().map(|line| {
        let (key, members) = line.split_once(':').expect("a colon follows the type");
        (key.to_owned(), members.split_terminator(';').map(|it| it.trim().to_owned()).collect())
    }));
    let code = code::types();
    let changed = only_in(RELEASED, &released, &code);
    assert!(changed.is_empty(), "earlier releases use these. Restore them, and add new fields instead:\n{changed}");
    if std::env::var_os("CHRONIK_UPDATE_RELEASED").is_some() {
        let lines = code.iter().map(|(key, members)| {
            format!("{key}:{}\n", Vec::from_iter(members.iter().map(|it| format!(" {it}"))).join(";"))
        });
        fs::write(RELEASED, String::from_iter(lines)).expect(RELEASED);
    } else {
        assert!(!released.is_empty(), "{RELEASED} is empty");
    }
}
