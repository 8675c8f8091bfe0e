//! Checks the layers that a crate's `src/lib.rs` lists: a module imports only from layers above its own in that list.
//!
//! Comments and unit tests may name any module.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The number of each module's layer, from the numbered list in the documentation of the crate. The first mention counts.
fn layers(lib: &str) -> BTreeMap<String, usize> {
    let mut layers = BTreeMap::new();
    let mut layer = None;
    for line in lib.lines().map_while(|line| line.strip_prefix("//!")) {
        let number = line.split_once(". ").and_then(|(number, _)| number.trim().parse().ok());
        layer = number.or(layer).filter(|_| !line.is_empty());
        let Some(layer) = layer else { continue };
        for name in line.split('`').skip(1).step_by(2) {
            layers.entry(name.to_owned()).or_insert(layer);
        }
    }
    layers
}

/// The modules that `lib.rs` declares.
fn modules(lib: &str) -> impl Iterator<Item = &str> {
    let declared = lib.lines().filter_map(|line| line.trim_start_matches("pub ").strip_prefix("mod "));
    declared.map(|name| name.trim_end_matches(';'))
}

/// The modules of this crate that the code names in `crate::…` paths, with the numbers of the lines.
fn imports(code: &str) -> Vec<(usize, String)> {
    let mut imports = Vec::new();
    for (at, _) in code.match_indices("crate::") {
        let before = &code[..at];
        let in_comment = before[before.rfind('\n').map_or(0, |end| end + 1)..].contains("//");
        // `pub(in crate::…)` imports nothing, and `$crate` and `some_crate` are other words.
        let is_path = !before.ends_with("in ") && !before.ends_with(['_', '$']);
        if in_comment || !is_path {
            continue;
        }
        let path = &code[at + "crate::".len()..];
        let number = before.lines().count();
        match path.strip_prefix('{') {
            Some(group) => imports.extend(first_names(group).map(|name| (number, name))),
            None => imports.push((number, name(path))),
        }
    }
    imports
}

/// The first name of each path in a group, up to its closing brace.
fn first_names(group: &str) -> impl Iterator<Item = String> {
    let mut depth = 0;
    let end = group.find(|letter| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        depth < 0
    });
    let mut depth = 0;
    let paths = group[..end.unwrap_or(group.len())].split(move |letter| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        depth == 0 && letter == ','
    });
    paths.map(|path| name(path.trim_start())).filter(|name| !name.is_empty())
}

fn name(path: &str) -> String {
    path.chars().take_while(|letter| letter.is_alphanumeric() || *letter == '_').collect()
}

/// All source files below a directory, without those that contain only tests.
fn sources(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("the directory is readable") {
        let path = entry.expect("the directory is readable").path();
        if path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with("tests")) {
            continue;
        }
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Panics if a module of the package in this directory has no layer, or imports against their order.
pub fn check(package: &str) {
    let root = Path::new(package).join("src");
    let lib = fs::read_to_string(root.join("lib.rs")).expect("lib.rs is readable");
    let layers = layers(&lib);
    let without_layer: Vec<_> = modules(&lib).filter(|module| !layers.contains_key(*module)).collect();
    assert!(without_layer.is_empty(), "the list of layers in src/lib.rs lacks {without_layer:?}");

    let mut files = Vec::new();
    sources(&root, &mut files);
    let mut broken = Vec::new();
    for file in files.iter().filter(|file| !file.ends_with("src/lib.rs") && !file.ends_with("src/main.rs")) {
        let relative = file.strip_prefix(&root).expect("it is below the root");
        let module = name(&relative.to_string_lossy());
        let code = fs::read_to_string(file).expect("the file is readable");
        // Unit tests are the last part of a file.
        let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let depth = relative.components().count() - usize::from(relative.ends_with("mod.rs"));
        for (line, import) in imports(&code.replace(&"super::".repeat(depth), "crate::")) {
            let (own, other) = (layers[&module], layers.get(&import));
            if import != module && other.is_some_and(|other| *other >= own) {
                broken.push(format!(
                    "{}:{line} imports crate::{import}: {module} is in layer {own}, and {import} in layer {}",
                    relative.display(),
                    layers[&import]
                ));
            }
        }
    }
    assert!(broken.is_empty(), "modules may import only from layers with lower numbers:\n{}", broken.join("\n"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_numbered_list_gives_layers() {
        let lib = "//! `before`\n//!\n//! 1. [`a`]: one.\n//!    `b`: two.\n//! 2. `c`: uses `a`.\n//!\n//! `after`\n";
        assert_eq!(layers(lib), BTreeMap::from([("a".into(), 1), ("b".into(), 1), ("c".into(), 2)]));
    }

    #[test]
    fn imports_are_found_in_all_forms() {
        let code = "use crate::one::{A, b::C};\nuse crate::{two, three::{self, D}, four::E};\n// crate::comment\nfn f() { crate::five::g() }\n\
                pub(in crate::six) fn h() {}\n";
        let names: Vec<_> = imports(code).into_iter().map(|(line, name)| format!("{line} {name}")).collect();
        assert_eq!(names, ["1 one", "2 two", "2 three", "2 four", "4 five"]);
    }
}
