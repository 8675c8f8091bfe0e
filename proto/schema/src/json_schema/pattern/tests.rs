use super::*;
use crate::limits::{AUTOMATA_BYTES_MAX, PATTERN_CHOICES_MAX};

fn compile(source: &str) -> Result<Pattern, PatternError> {
    Patterns::new().compile(source)
}

fn has_automaton(pattern: &Pattern) -> bool {
    matches!(pattern.0.engine, Engine::Automaton(_))
}

/// The verdict on which both matchers agree.
fn find(source: &str, text: &str) -> Result<bool, Stop> {
    let found = compile(source).unwrap().is_found_in(text, &mut Steps::new(100_000));
    let program = Program::new(parse::parse(source, &mut Tables::default()).unwrap());
    assert_eq!(program.is_found_in(text, &mut Steps::new(100_000)), found, "{source} in {text}");
    found
}

fn assert_tells_apart(cases: &[(&str, &str, &str)]) {
    for (source, matching, other) in cases {
        assert_eq!((find(source, matching), find(source, other)), (Ok(true), Ok(false)), "{source}");
    }
}

#[test]
fn each_construct_matches_one_text_and_not_the_other() {
    let cases = [
        ("b", "abc", "ac"),
        ("^ab$", "ab", "ab\n"),
        ("^.$", "😀", "\n"),
        ("^(?:ab|a)c$|^d", "ac", "bd"),
        ("^a*ab$", "aaab", "b"),
        ("^a+?b??c$", "aabc", "bc"),
        ("^a{2,3}$", "aaa", "aaaa"),
        ("^a{2}b{1,}$", "aab", "ab"),
        ("^(ab){1,2}$", "abab", "ababab"),
        ("^(a*)*b$", "aab", "aa"),
        ("^(|a)+$", "aa", "b"),
        ("^a{,2}}$", "a{,2}}", "a}"),
        (r"^[a-c\-\]x-]+$", "b-]x", "d"),
        (r"^[^\d\s]$", "a", "\u{a0}"),
        (r"^[\w-.]+$", "a-_.", "ä"),
        (r"^\d\D\W\S$", "1a a", "٣a a"),
        ("^[^]$|[]", "\n", ""),
        (r"\bcat\B", "a cats", "a cat"),
        (r"^\x41\u00e4\u{1F600}\ud83d\ude00\t\cJ\0\/$", "Aä😀😀\t\n\0/", "A"),
        (r"^(?=.*\d)(?!.*x).{3}$", "a1b", "a1x"),
        (r"(?<=a+b)c", "aabc", "bc"),
        (r"(?<!ä)c", "äbc", "äc"),
        (r"^(a|b)\1$", "bb", "ab"),
        (r#"^(?<quote>['"]).*\k<quote>$"#, "'a'", "'a\""),
        (r"^(?:(?=(a))ax|a)\1$", "a", "aa"),
        (r"^\p{Lu}\p{Ll}+\P{L}\pN$", "Äß ½", "äß ½"),
        (r"^[\p{L}\p{M}\p{P}]+$", "né!", "a+"),
        (r"(?i)\Aä[b-c](?-i:d)\z", "ÄBd", "ÄBD"),
        (r"(?s)a.(?m)^b$", "a\nb\nc", "a b"),
        (r"^a++b|^(?>c|cd)e", "aab", "cde"),
    ];
    assert_tells_apart(&cases);
}

#[test]
fn classes_have_the_tables_of_unicode() {
    assert_tells_apart(&[
        (r"^[\p{L}\p{M} ]{1,100}$", "लक्ष्मी शर्मा", "लक्ष्मी १"),
        (r"^\p{Nd}+ \p{Sc}$", "9 €", "9 ©"),
        (r"^\p{S}\p{P}\p{Zl}\P{Cs}$", "€„\u{2028}a", "€„\u{2029}a"),
        (r"^\p{Script=Greek}\p{IsLatin}\p{gc=Lt}$", "αéǅ", "aéǅ"),
        (r"^\p{Alpha}+$", "aäλ字", "a1"),
        (r"^\p{Lower}\p{Upper}\p{IsAlpha}$", "äÄé", "Ääé"),
        (r"^\p{Alnum}\p{InBasicLatin}\p{IsLatin-1Supplement}$", "a!ä", "ä!ä"),
        (r"^\s\b\w", "\u{feff}a", "\u{85}a"),
        (r"(?i)^σ+[^\W]$", "Σςs", "Σςſ"),
        (r"(?i)^\P{Ll}$", "ÿ", "ĸ"),
        (r"^[\u{e000}-\u{10ffff}]$", "\u{10ffff}", "\u{d7ff}"),
    ]);
}

#[test]
fn octal_escapes_are_those_of_javascript() {
    assert_tells_apart(&[
        (r"^[^\012]*$", "room 12", "a\nb"),
        (r"^\012+$", "\n\n", "\x0012"),
        (r"^\0\07\08$", "\0\x07\x008", "\0\x007\x008"),
        (r"^\0101$", "\x081", "A"),
        (r"^[\000-\037\177-\377]+$", "\0\x1f\x7fÿ", "7"),
        (r"^[\400]+$", " 0", "\u{100}"),
        (r"^(a)\1[\1]$", "aa\x01", "aaa"),
        (r"^[\077-9]+$", "?-9", "8"),
    ]);
    assert!(matches!(compile(r"\101"), Err(PatternError::Invalid(_))));
}

#[test]
fn quotes_and_intersections_are_those_of_java() {
    assert_tells_apart(&[
        (r"^\Q(a|\.\E+\Q\E$", r"(a|\..", r"(a|\.b"),
        (r"^[\Qa-c]\E]+\Q$", "-]$", "b$"),
        ("^[a-z&&[^x]]+$", "abc", "axc"),
        ("^[[a-c][0-9]&&[^b]&&[^1]]+$", "a0", "a1"),
        ("^[^a-z&&[^x]]+$", "x1", "a"),
        ("(?i)^[a-z&&[^x]]$", "A", "X"),
        (r"^[\p{L}&&\P{Lu}]$", "ä", "Ä"),
        (r"^[\w-&&[^_]]$", "-", "_"),
    ]);
}

#[test]
fn other_ampersands_and_brackets_stand_for_themselves() {
    assert_tells_apart(&[("^[$&&*]+$", "$&*", "a"), ("^[a&&[]+$", "a&[", "b"), ("^&&[[a]]$", "&&[]", "&&a")]);
    assert!(compile(&format!("[a&&{}]", "[".repeat(100_000))).is_ok());
}

#[test]
fn an_automaton_takes_one_step_for_each_character() {
    let text = "a".repeat(10_000) + "!";
    for source in ["^(a+)+$", r".*\.png$", r"\p{L}{1,100}\d", r"(?i)\w+@\w+\b", r"^(\w+\s?)*$"] {
        assert_eq!(compile(source).unwrap().is_found_in(&text, &mut Steps::new(10_003)), Ok(false), "{source}");
    }
    assert_eq!(compile("b").unwrap().is_found_in(&text, &mut Steps::new(9_000)), Err(Stop::Steps));
}

#[test]
fn backtracking_does_not_repeat_a_leading_run() {
    let line = "word ".repeat(1_000);
    for source in [r".*\d(?!x)", r"(?=.*w)(?!x)(?=.*\d).{2,}"] {
        assert_tells_apart(&[(source, &format!("{line}\nw1"), &line)]);
    }
}

#[test]
fn a_pattern_with_too_large_an_automaton_still_works() {
    let letters: String = ('一'..).take(200).collect();
    for (source, text) in [("a.{30}$", "a".repeat(31)), ("^.{2,65535}$", "aa".into()), (&letters, letters.clone())] {
        let pattern = compile(source).unwrap();
        let found = [text.as_str(), "a"].map(|text| pattern.is_found_in(text, &mut Steps::new(1_000)));
        assert_eq!((has_automaton(&pattern), found), (false, [Ok(true), Ok(false)]), "{source}");
    }
}

#[test]
fn the_patterns_of_a_schema_share_their_memory() {
    let spelling = |number: usize| format!("{number:b}").replace('0', "_").replace('1', "-");
    let sources: Vec<_> = (0..5_000).map(|number| format!(r"^\p{{L{}}}+{number}$", spelling(number))).collect();
    let mut patterns = Patterns::new();
    let compiled: Vec<_> = sources.iter().map(|source| patterns.compile(source).unwrap()).collect();
    assert!(patterns.memory_bytes() < AUTOMATA_BYTES_MAX + 500 * sources.len(), "{}", patterns.memory_bytes());
    assert!(has_automaton(&compiled[100]) && !has_automaton(&compiled[4_999]));
    assert_eq!(compiled[4_999].is_found_in("ä4999", &mut Steps::new(100)), Ok(true));
    assert!(has_automaton(&patterns.compile(&sources[0]).unwrap()));
}

#[test]
fn wrong_syntax_is_refused() {
    let sources = [
        "(", ")", "[a", "[b-a]", "*", "a**", "a{2,1}", "\\", r"\E", r"\1", r"\k<a>", r"\u12", r"\xä", r"\p{L", "(?x)",
        "(?",
    ];
    for source in sources {
        assert!(matches!(compile(source), Err(PatternError::Invalid(_))), "{source}");
    }
}

#[test]
fn size_and_depth_are_limited() {
    assert!(compile("^.{1,4000000000}$").is_ok());
    for source in ["((ab){9999}){9999}", "((){99999}){99999}", "(a){0,4000000000}", &"(".repeat(100_000)] {
        assert_eq!(compile(source).err(), Some(PatternError::TooLarge));
    }
}

#[test]
fn a_match_ends_when_its_steps_or_its_memory_are_used_up() {
    assert_eq!(find("^(?=a)(a+)+$", &("a".repeat(100) + "!")), Err(Stop::Steps));
    let choices =
        compile("^(?=a)(a)*$").unwrap().is_found_in(&"a".repeat(PATTERN_CHOICES_MAX), &mut Steps::new(usize::MAX));
    assert_eq!(choices, Err(Stop::Steps));
}

#[test]
fn an_unknown_class_gives_no_verdict() {
    assert_eq!(find(r"\p{InGreek}", "α"), Err(Stop::UnknownClass('α')));
    assert_eq!(find(r"[a\p{Nothing}]", "a"), Ok(true));
}
