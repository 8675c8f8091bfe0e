//! The rule about damage in the few bytes that hold a value or a number, which random damage rarely hits.

use super::{files_of, found_in, io_failure};
use crate::actor::Actor;
use crate::history::History;
use crate::judge::Judge;
use crate::process::{closed, temp_dir};
use crate::snapshot::{Expected, KEYS};
use crate::step::{Shape, Step};
use chronik_conformance::wal::copy_tree;
use std::fs;
use std::path::{Path, PathBuf};

/// Numbers and texts that occur nowhere else in the files.
const BASE: i64 = 0x41_a7_c3_d9_10;
const RECORDS: i64 = 1 << 20;
const START: i64 = 0x41_a7_c5_e2_b7;
const EPOCH: i32 = 0x2b_9d_e1_c7;
const TIME: i64 = 0x01_a3_f4_b8_96_d5;
const VALUE: &str = "a-value-to-damage";
/// The same bytes are damaged in at most this many positions. The last ones are the most likely to be in use.
const POSITIONS_MAX: usize = 4;

/// What is damaged, and the bytes by which it is found.
fn patterns() -> Vec<(&'static str, Vec<u8>)> {
    let mut patterns = vec![("a value", VALUE.into()), ("the bytes of a run", format!("<{BASE}+").into_bytes())];
    patterns.push(("a key", KEYS[1].into()));
    let numbers = [
        ("the base of a run", BASE),
        ("the end of a run", BASE + RECORDS),
        ("the start", START),
        ("an epoch", EPOCH.into()),
        ("a timestamp", TIME),
    ];
    for (what, number) in numbers {
        // The low four bytes, which every width has.
        patterns.extend([(what, (number as u32).to_le_bytes().into()), (what, (number as u32).to_be_bytes().into())]);
    }
    patterns
}

/// A log that has each of the numbers. Returns it with the number of its steps whose effects must not be lost silently.
fn history() -> (History, usize) {
    let mut history = History::after(Expected::default(), 1);
    history.add([Step::Reset(BASE), Step::Put(VALUE.to_owned(), "another".to_owned())]);
    history.append(Shape { base: BASE, records: RECORDS, epoch: EPOCH, time: TIME, bytes: 30 });
    history.add([Step::Sync, Step::Prefix(START)]);
    history.appends(2);
    history.add([Step::Sync]);
    let kept = history.steps.len();
    // An engine may take damage in what it has synced last for an incomplete write.
    history.appends(1);
    history.add([Step::Sync]);
    (history, kept)
}

/// The files and positions at which the pattern occurs.
fn positions(files: &[(PathBuf, Vec<u8>)], pattern: &[u8]) -> Vec<(PathBuf, usize)> {
    let mut positions = Vec::new();
    for (name, content) in files {
        let found = content.windows(pattern.len()).enumerate().rev().filter(|(_, bytes)| *bytes == pattern);
        positions.extend(found.take(POSITIONS_MAX).map(|(at, _)| (name.clone(), at)));
    }
    positions
}

/// The files without the zeros at their ends, which may be many megabytes.
fn contents(directory: &Path) -> std::io::Result<Vec<(PathBuf, Vec<u8>)>> {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut contents = Vec::new();
    for name in files_of(directory)? {
        let mut content = fs::read(directory.join(&name))?;
        while content.ends_with(&ZEROS) {
            content.truncate(content.len() - ZEROS.len());
        }
        contents.push((name, content));
    }
    Ok(contents)
}

pub(crate) fn flipped(judge: &Judge) {
    let scratch = temp_dir();
    let (history, kept) = history();
    let mut actor = Actor::start(&judge.subject, scratch.path());
    history.steps.iter().for_each(|step| actor.must(step));
    closed(&actor.engine);
    let possible = Expected::default().moments(&history.steps).split_off(kept);
    let files = contents(scratch.path()).unwrap_or_else(|error| io_failure(error));
    for (what, pattern) in patterns() {
        for (name, at) in positions(&files, &pattern) {
            let copy = temp_dir();
            let file = copy.path().join(&name);
            let damaged =
                copy_tree(scratch.path(), copy.path()).and_then(|()| fs::read(&file)).and_then(|mut content| {
                    content[at + 1] ^= 1;
                    fs::write(&file, content)
                });
            damaged.unwrap_or_else(|error| io_failure(error));
            let Some(found) = found_in(judge, copy.path()) else { continue };
            if possible.iter().all(|moment| moment.snapshot() != found) {
                panic!(
                    "{}\nOne bit of {what} was changed, at byte {} of {}, and no call has returned CK_CORRUPT.",
                    found.difference(&history.expected.snapshot()).unwrap_or_default(),
                    at + 1,
                    name.display()
                );
            }
        }
    }
}
