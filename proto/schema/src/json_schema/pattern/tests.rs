use super::*;
use crate::limits::PATTERN_INSTRUCTIONS_MAX;

fn compile(source: &str) -> Result<Pattern, PatternError> {
    Pattern::new(source, &mut PATTERN_INSTRUCTIONS_MAX.clone())
}

fn find(source: &str, text: &str) -> Result<bool, Stop> {
    compile(source).unwrap().is_found_in(text, &mut Steps::new(100_000))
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
    for (source, matching, other) in cases {
        assert_eq!((find(source, matching), find(source, other)), (Ok(true), Ok(false)), "{source}");
    }
}

#[test]
fn wrong_syntax_is_refused() {
    let sources = [
        "(", ")", "[a", "[b-a]", "*", "a**", "a{2,1}", "\\", r"\Q", r"\1", r"\k<a>", r"\u12", r"\xä", r"\p{L", "(?x)",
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
    assert_eq!(find("^(a+)+$", &("a".repeat(100) + "!")), Err(Stop::Steps));
    let choices = compile("^(a)*$").unwrap().is_found_in(&"a".repeat(PATTERN_CHOICES_MAX), &mut Steps::new(usize::MAX));
    assert_eq!(choices, Err(Stop::Steps));
}

#[test]
fn an_unknown_class_gives_no_verdict() {
    assert_eq!(find(r"\p{Script=Greek}", "α"), Err(Stop::UnknownClass('α')));
    assert_eq!(find(r"\p{S}", "€"), Err(Stop::UnknownClass('€')));
}
