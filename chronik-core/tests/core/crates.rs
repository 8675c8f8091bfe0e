//! Keeps the table of crates in `README.md`: each crate has a row, and imports only from rows above it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

fn read(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    fs::read_to_string(&path).unwrap_or_else(|why| panic!("{}: {why}", path.display()))
}

/// The parts of a text that stand between these marks.
fn marked(text: &str, mark: char) -> impl Iterator<Item = &str> {
    text.split(mark).skip(1).step_by(2)
}

#[test]
fn crates_import_only_from_rows_above_them() {
    let workspace = read("Cargo.toml");
    let folders: BTreeMap<&str, &str> = (workspace.lines().filter(|line| line.starts_with("chronik")))
        .filter_map(|line| Some((line.split_once(" = { path")?.0, marked(line, '"').next()?)))
        .collect();
    let members = workspace.split_once("members = [").and_then(|(_, rest)| rest.split_once(']')).expect("members").0;
    let mut imports = BTreeMap::new();
    for member in marked(members, '"').filter(|member| !member.starts_with("tests/")) {
        let manifest = read(&format!("{member}/Cargo.toml"));
        let sections = manifest.split("\n[").filter(|section| !section.starts_with("dev-"));
        let lines = sections.filter(|section| section.contains("dependencies]")).flat_map(str::lines);
        let imported = lines.filter_map(|line| folders.get(line.split(['.', ' ']).next()?).copied());
        imports.insert(member, imported.collect::<BTreeSet<_>>());
    }

    let page = read("chronik-core/README.md");
    let rows = page.lines().skip_while(|line| !line.starts_with("| Crate |")).skip(2).take_while(|it| !it.is_empty());
    let mut above = BTreeSet::new();
    for row in rows {
        let folders = Vec::from_iter(marked(row.split('|').nth(1).expect("a cell"), '`'));
        for folder in &folders {
            let imported = imports.remove(folder).unwrap_or_else(|| panic!("{folder} is no crate, or has two rows"));
            let wrong = Vec::from_iter(imported.difference(&above).filter(|it| !it.starts_with("tests/")));
            assert!(wrong.is_empty(), "{folder} imports {wrong:?}, whose rows are not above its own");
        }
        above.extend(folders);
    }
    assert!(imports.is_empty(), "the table lacks {:?}", imports.keys());
}
