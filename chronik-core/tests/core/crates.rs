//! Keeps the table of crates in `README.md`: each crate imports the crates that its row names, and no others of chronik.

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
fn crates_import_what_the_table_says() {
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
    let mut table = BTreeMap::new();
    for row in rows {
        let cells: Vec<&str> = row.split('|').collect();
        table.extend(marked(cells[1], '`').map(|folder| (folder, marked(cells[3], '`').collect::<BTreeSet<_>>())));
    }
    // The broker may import all others, and none imports it.
    assert!(table.remove("chronik-api").is_some() && imports.remove("chronik-api").is_some());
    for folder in imports.keys().chain(table.keys()) {
        assert_eq!(imports.get(folder), table.get(folder), "the imports of {folder}, and its row in the table");
    }
}
