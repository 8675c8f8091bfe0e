//! The crate's dependencies cannot keep the standard library out, so this test does: no file, socket, clock, thread,
//! environment or unordered map in the code of the state machines.

use std::path::{Path, PathBuf};

/// What the code must not name. IP addresses are data, and `BufRead` reads from memory.
const FORBIDDEN: [&str; 10] = [
    "std::fs",
    "std::thread",
    "std::process",
    "std::env",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "SystemTime",
    "HashMap",
    "HashSet",
];

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // Modules that exist only in tests.
        let of_tests = name.contains("tests") || name.starts_with("simulation") || name == "rng.rs";
        match path.is_dir() {
            _ if of_tests => {}
            true => sources(&path, found),
            false => found.push(path),
        }
    }
}

/// The words of a line that the crate must not use. `Instant` is a word of its own, since `Instantaneous` is none.
fn forbidden(line: &str) -> Vec<&'static str> {
    let code = line.split("//").next().unwrap_or_default();
    let names = code.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == "Instant");
    let clock = names.then_some("Instant");
    FORBIDDEN.into_iter().filter(|word| code.contains(word)).chain(clock).collect()
}

#[test]
fn the_state_machines_have_no_side_effects() {
    let mut files = Vec::new();
    for folder in ["src", "base/src"] {
        sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &mut files);
    }
    assert!(files.len() > 80, "the sources are elsewhere: only {} files", files.len());
    let mut wrong = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).expect("text");
        // Tests are the last part of a file.
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        for (number, line) in (1..).zip(lines) {
            for word in forbidden(line) {
                wrong.push(format!("{}:{number}: {word}", file.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "chronik-core must not use these:\n{}", wrong.join("\n"));
}

#[test]
fn forbidden_words_are_found() {
    assert_eq!(forbidden("use std::collections::HashMap; // HashSet"), ["HashMap"]);
    assert_eq!(forbidden("let now = Instant::now();"), ["Instant"]);
    assert_eq!(forbidden("use std::net::IpAddr; // no Instant"), Vec::<&str>::new());
}
