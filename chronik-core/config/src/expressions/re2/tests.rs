//! Compares the translation with RE2/J. `Cases.java` has recorded its results.

use super::*;
use regex::Regex;

fn compile(pattern: &str, alphabet: Alphabet) -> Result<Regex, String> {
    translate(pattern, alphabet).map(|translated| Regex::new(&format!(r"\A(?:{translated})\z")).expect(pattern))
}

#[test]
fn generated_expressions_are_valid_and_match_as_in_re2j() {
    let mut lines = include_str!("cases.txt").lines();
    let names: Vec<&str> = lines.next().expect("the names").split(' ').collect();
    let mut differences = Vec::new();
    for (expected, pattern) in lines.map(|line| line.split_once(' ').expect("two fields")) {
        let has_tables = !pattern.contains("{Cs}") && !pattern.contains("{Unknown}");
        for alphabet in [Alphabet::TopicNames].into_iter().chain(has_tables.then_some(Alphabet::Unicode)) {
            let found: String = match compile(pattern, alphabet) {
                Ok(regex) => names.iter().map(|name| if regex.is_match(name) { '1' } else { '0' }).collect(),
                Err(_) => "invalid".into(),
            };
            if found != expected {
                differences.push(format!("{pattern} with {alphabet:?}: {found}, not {expected}"));
            }
        }
    }
    assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
}

#[test]
fn counted_repetitions_are_limited_together() {
    assert!(compile(r"(\w{1,249}\.){10}", Alphabet::TopicNames).is_ok());
    for pattern in ["(.{1000}){6}", "(((){100}){100}){100}", &"a{1000}".repeat(6)] {
        assert!(translate(pattern, Alphabet::TopicNames).is_err_and(|why| why.contains("5000")), "{pattern}");
    }
}

#[test]
fn classes_of_unicode_are_limited_together() {
    assert!(translate(&r"\pL".repeat(20), Alphabet::Unicode).is_ok());
    let many = r"\pL".repeat(10_000);
    for pattern in [format!("[{many}]"), many] {
        assert!(translate(&pattern, Alphabet::Unicode).is_err_and(|why| why.contains("20000 ranges")));
    }
}

#[test]
fn other_texts_than_topic_names_have_the_classes_of_unicode() {
    assert!(compile(r"\p{Lu}\p{Greek}\p{Zl}", Alphabet::Unicode).is_ok_and(|regex| regex.is_match("Üα\u{2028}")));
    assert!([r"\p{Cs}", r"\p{Unknown}"].iter().all(|class| compile(class, Alphabet::Unicode).is_err()));
    assert!(compile(r"\p{Any}\p{Nd}", Alphabet::Unicode).is_ok_and(|regex| regex.is_match("ü٣")));
}
