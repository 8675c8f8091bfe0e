//! Which mutants a run tests, and the file that lets it continue after an interruption.

use super::{Mutant, Runs};
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

/// The mutants whose names begin with one of `prefixes`, which are separated by commas. With a file of passes, only those that must
/// still be found.
pub(super) fn select(mut mutants: Vec<Mutant>, prefixes: &str, passes: Option<&Path>) -> io::Result<Vec<Mutant>> {
    for prefix in prefixes.split(',') {
        if !mutants.iter().any(|mutant| mutant.name.starts_with(prefix)) {
            return Err(io::Error::other(format!("no name in tests/sim/mutants begins with {prefix:?}")));
        }
    }
    mutants.retain(|mutant| prefixes.split(',').any(|prefix| mutant.name.starts_with(prefix)));
    let Some(passes) = passes else { return Ok(mutants) };

    let text = match fs::read_to_string(passes) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => String::new(),
        other => other?,
    };
    // A search in vain takes an hour.
    let is_searched = |mutant: &Mutant| matches!(mutant.runs, Runs::Seeds { .. });
    let excused = mutants.extract_if(.., |mutant| is_searched(mutant) && mutant.excuse().is_some()).count();
    let found_before = mutants.extract_if(.., |mutant| text.lines().any(|line| line == mutant.name)).count();
    println!("mutants: {} to test, {found_before} found before, {excused} that need not be found", mutants.len());
    Ok(mutants)
}

pub(super) fn add_pass(passes: &Path, mutant: &Mutant) -> io::Result<()> {
    OpenOptions::new().create(true).append(true).open(passes)?.write_all(format!("{}\n", mutant.name).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mutant(name: &str, line: &str) -> Mutant {
        let text = format!("guard: g\nwhy: w\nfile: f\n{line}\n--- has\nold\n+++ has\nMUTANT\n");
        crate::mutants::parse(name, &text).expect("a mutant")
    }

    fn names(prefixes: &str, passes: Option<&Path>) -> io::Result<Vec<String>> {
        let all = [("a-1", ""), ("a-10", ""), ("a-2", "rare: r"), ("a-3", "beside: b"), ("b-a-1", ""), ("c", "")];
        let all = all.map(|(name, line)| mutant(name, line));
        Ok(select(all.into(), prefixes, passes)?.into_iter().map(|mutant| mutant.name).collect())
    }

    #[test]
    fn a_prefix_selects_by_the_beginning_and_must_match() {
        assert_eq!(names("a-1,c", None).expect("both match"), ["a-1", "a-10", "c"]);
        assert_eq!(names("", None).expect("all match").len(), 6);
        let why = names("a-,d", None).expect_err("a typing error");
        assert_eq!(why.to_string(), "no name in tests/sim/mutants begins with \"d\"");
    }

    #[test]
    fn a_run_with_passes_tests_only_what_must_still_be_found() {
        let directory = tempfile::tempdir().expect("a directory");
        let passes = directory.path().join("passes");
        assert_eq!(names("a-", Some(&passes)).expect("there is no pass"), ["a-1", "a-10"]);
        add_pass(&passes, &mutant("a-10", "")).expect("written");
        assert_eq!(names("a-", Some(&passes)).expect("there is one pass"), ["a-1"]);
    }
}
