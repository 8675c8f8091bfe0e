//! Translates the regular expressions of other libraries, which Kafka's users write, into those of the crate `regex`.
//!
//! `\w`, `\d`, `\s` and `\b` mean ASCII characters in Java (`\b` since version 19) and RE2, but all of Unicode in `regex`. With Java, this also
//! applies to case-insensitive matching, `\p{Alpha}` and similar classes; the flags `(?u)` and `(?U)` switch to Unicode.
//!
//! For Java, the translation replaces only the parts that have another meaning. Constructs that `regex` does not know are refused.
//! RE2/J has a parser of its own: [`re2`].

pub mod re2;

use regex_syntax::ast::{
    AssertionKind, Ast, ClassAsciiKind, ClassPerl, ClassPerlKind, ClassSet, ClassSetItem, ClassUnicode,
    ClassUnicodeKind, Comment, Flag, Flags, FlagsItemKind, GroupKind, Literal, LiteralKind, Span, SpecialLiteralKind,
    WithComments, parse,
};

/// The library that an expression was written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// `java.util.regex`.
    Java,
    /// RE2/J.
    Re2,
}

/// Returns the expression with the same meaning for `regex`, or why it is not valid.
pub fn translate(pattern: &str, dialect: Dialect) -> Result<String, String> {
    if dialect == Dialect::Re2 {
        return re2::translate(pattern, re2::Alphabet::Unicode);
    }
    let pattern = &unquote(pattern);
    let WithComments { ast, comments } =
        parse::Parser::new().parse_with_comments(pattern).map_err(|why| why.kind().to_string())?;
    let mut translation = Translation { pattern, translated: String::new(), copied: 0, mode: Mode::default() };
    translation.visit(&ast);
    // With `(?x)`, a comment at the end would hide what the caller adds.
    let is_last = |comment: &&Comment| comment.span.end.offset == pattern.len();
    translation.copy_until(comments.last().filter(is_last).map_or(pattern.len(), |comment| comment.span.start.offset));
    Ok(translation.translated)
}

/// Escapes each part between `\Q` and `\E`, which Java takes literally.
fn unquote(pattern: &str) -> String {
    let (mut unquoted, mut rest) = (String::with_capacity(pattern.len()), pattern);
    while let Some((before, after)) = rest.split_once('\\') {
        unquoted.push_str(before);
        rest = match after.strip_prefix('Q') {
            Some(quoted) => {
                let (literal, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
                unquoted.push_str(&regex_syntax::escape(literal));
                after
            }
            None => {
                // The next character is escaped, also if it is a backslash.
                let escaped = after.chars().next().map_or(0, char::len_utf8);
                unquoted.push('\\');
                unquoted.push_str(&after[..escaped]);
                &after[escaped..]
            }
        };
    }
    unquoted + rest
}

/// Java's flags at one position of the expression.
#[derive(Clone, Copy, Debug, Default)]
struct Mode {
    ignores_case: bool,
    /// `(?u)`: case is ignored for all of Unicode.
    unicode_case: bool,
    /// `(?U)`: classes contain all of Unicode.
    unicode_classes: bool,
    dot_matches_line_end: bool,
}

struct Translation<'a> {
    pattern: &'a str,
    translated: String,
    /// The part of the pattern that is in `translated`.
    copied: usize,
    mode: Mode,
}

/// The characters that end a line in Java.
const JAVA_LINE_ENDS: &str = r"\n\r\x{85}\x{2028}\x{2029}";

impl Translation<'_> {
    fn copy_until(&mut self, end: usize) {
        self.translated.push_str(&self.pattern[self.copied..end]);
        self.copied = end;
    }

    fn replace(&mut self, span: &Span, text: &str) {
        self.copy_until(span.start.offset);
        self.translated.push_str(text);
        self.copied = span.end.offset;
    }

    /// Whether case is ignored for ASCII letters only.
    fn ignores_ascii_case(&self) -> bool {
        self.mode.ignores_case && !self.mode.unicode_case
    }

    /// The parser limits the depth.
    fn visit(&mut self, ast: &Ast) {
        match ast {
            Ast::Empty(_) => {}
            Ast::Flags(set) => {
                let flags = self.set_flags(&set.flags);
                self.replace(&set.span, &format!("(?{flags}{})", if flags.is_empty() { ":" } else { "" }));
            }
            Ast::Literal(literal) => self.literal(literal),
            Ast::Dot(span) if !self.mode.dot_matches_line_end => {
                self.replace(span, &format!("[^{JAVA_LINE_ENDS}]"));
            }
            Ast::Dot(_) => {}
            Ast::Assertion(assertion) => match assertion.kind {
                AssertionKind::WordBoundary | AssertionKind::NotWordBoundary if self.mode.unicode_classes => {}
                AssertionKind::WordBoundary => self.replace(&assertion.span, r"(?-u:\b)"),
                AssertionKind::NotWordBoundary => self.replace(&assertion.span, r"(?-u:\B)"),
                // An escaped character that needs no escape.
                AssertionKind::WordBoundaryStartAngle => self.replace(&assertion.span, "<"),
                AssertionKind::WordBoundaryEndAngle => self.replace(&assertion.span, ">"),
                _ => {}
            },
            Ast::ClassUnicode(class) => self.unicode_class(class),
            Ast::ClassPerl(class) => self.perl_class(class),
            Ast::ClassBracketed(class) => {
                let ignores_unicode_case = self.mode.ignores_case && self.mode.unicode_case;
                self.copy_until(class.span.start.offset);
                self.translated.push_str(if ignores_unicode_case { "(?i:" } else { "" });
                self.class_set(&class.kind);
                self.copy_until(class.span.end.offset);
                self.translated.push_str(if ignores_unicode_case { ")" } else { "" });
            }
            Ast::Repetition(repetition) => self.visit(&repetition.ast),
            Ast::Group(group) => {
                let outer = self.mode;
                if let GroupKind::NonCapturing(flags) = &group.kind {
                    let text = self.set_flags(flags);
                    self.replace(&flags.span, &text);
                }
                self.visit(&group.ast);
                self.mode = outer;
            }
            Ast::Alternation(alternation) => alternation.asts.iter().for_each(|ast| self.visit(ast)),
            Ast::Concat(concat) => concat.asts.iter().for_each(|ast| self.visit(ast)),
        }
    }

    /// Applies flags of Java, and returns those that `regex` must know.
    fn set_flags(&mut self, flags: &Flags) -> String {
        let (mut on, mut off, mut is_on) = (String::new(), String::new(), true);
        for item in &flags.items {
            let FlagsItemKind::Flag(flag) = &item.kind else {
                is_on = false;
                continue;
            };
            let kept = match flag {
                Flag::CaseInsensitive => {
                    self.mode.ignores_case = is_on;
                    continue;
                }
                Flag::Unicode => {
                    self.mode.unicode_case = is_on;
                    continue;
                }
                // In Java, this letter stands for Unicode.
                Flag::SwapGreed => {
                    (self.mode.unicode_case, self.mode.unicode_classes) = (is_on, is_on);
                    continue;
                }
                Flag::DotMatchesNewLine => {
                    self.mode.dot_matches_line_end = is_on;
                    's'
                }
                Flag::MultiLine => 'm',
                Flag::IgnoreWhitespace => 'x',
                Flag::CRLF => 'R',
            };
            if is_on { &mut on } else { &mut off }.push(kept);
        }
        if off.is_empty() { on } else { format!("{on}-{off}") }
    }

    fn literal(&mut self, literal: &Literal) {
        match literal {
            Literal { span, kind: LiteralKind::Special(SpecialLiteralKind::VerticalTab), .. } => {
                self.replace(span, &format!(r"[\x0B\f{JAVA_LINE_ENDS}]"));
            }
            Literal { span, c, .. } if self.ignores_ascii_case() && c.is_ascii_alphabetic() => {
                self.replace(span, &format!("[{}{}]", c.to_ascii_lowercase(), c.to_ascii_uppercase()));
            }
            Literal { span, .. } if self.mode.ignores_case && self.mode.unicode_case => {
                let text = &self.pattern[span.start.offset..span.end.offset];
                self.replace(span, &format!("(?i:{text})"));
            }
            _ => {}
        }
    }

    fn perl_class(&mut self, class: &ClassPerl) {
        if self.mode.unicode_classes {
            return;
        }
        let characters = match class.kind {
            ClassPerlKind::Digit => "0-9",
            ClassPerlKind::Word => "0-9A-Z_a-z",
            ClassPerlKind::Space => r"\t-\r\x20",
        };
        self.replace(&class.span, &format!("[{}{characters}]", if class.negated { "^" } else { "" }));
    }

    /// `\p{…}`: Java's names for ASCII classes.
    fn unicode_class(&mut self, class: &ClassUnicode) {
        let ClassUnicodeKind::Named(name) = &class.kind else { return };
        if self.mode.unicode_classes {
            return;
        }
        let characters = match name.as_str() {
            "Lower" | "Upper" if self.mode.ignores_case => "A-Za-z",
            "Lower" => "a-z",
            "Upper" => "A-Z",
            "ASCII" => r"\x00-\x7F",
            "Alpha" => "A-Za-z",
            "Digit" => "0-9",
            "Alnum" => "0-9A-Za-z",
            "Punct" => r"!-/:-@\[-`{-\~",
            "Graph" => r"!-\~",
            "Print" => r"\x20-\~",
            "Blank" => r"\t\x20",
            "Cntrl" => r"\x00-\x1F\x7F",
            "XDigit" => "0-9A-Fa-f",
            "Space" => r"\t-\r\x20",
            _ => return,
        };
        self.replace(&class.span, &format!("[{}{characters}]", if class.negated { "^" } else { "" }));
    }

    fn class_set(&mut self, set: &ClassSet) {
        match set {
            ClassSet::Item(item) => self.class_item(item),
            ClassSet::BinaryOp(both) => {
                self.class_set(&both.lhs);
                self.class_set(&both.rhs);
            }
        }
    }

    fn class_item(&mut self, item: &ClassSetItem) {
        match item {
            ClassSetItem::Empty(_) => {}
            ClassSetItem::Literal(literal) if literal.c.is_ascii_alphabetic() => {
                self.add_other_case(&literal.span, literal.c, literal.c);
            }
            ClassSetItem::Literal(literal) => {
                if matches!(literal.kind, LiteralKind::Special(SpecialLiteralKind::VerticalTab)) {
                    self.literal(literal);
                }
            }
            ClassSetItem::Range(range) => self.add_other_case(&range.span, range.start.c, range.end.c),
            ClassSetItem::Ascii(class) => {
                let has_case = matches!(class.kind, ClassAsciiKind::Lower | ClassAsciiKind::Upper);
                if has_case && self.ignores_ascii_case() {
                    self.replace(&class.span, if class.negated { "[:^alpha:]" } else { "[:alpha:]" });
                }
            }
            ClassSetItem::Unicode(class) => self.unicode_class(class),
            ClassSetItem::Perl(class) => self.perl_class(class),
            ClassSetItem::Bracketed(class) => self.class_set(&class.kind),
            ClassSetItem::Union(union) => union.items.iter().for_each(|item| self.class_item(item)),
        }
    }

    /// Adds the other case of the ASCII letters in a range of a class, if case is ignored for them.
    fn add_other_case(&mut self, span: &Span, first: char, last: char) {
        if !self.ignores_ascii_case() {
            return;
        }
        self.copy_until(span.end.offset);
        for (from, until) in [('a', 'z'), ('A', 'Z')] {
            let (from, until) = (first.max(from), last.min(until));
            if from <= until {
                // The bit that distinguishes the cases in ASCII.
                let other = |c: char| char::from(c as u8 ^ 0x20);
                self.translated.push_str(&format!("{}-{}", other(from), other(until)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use regex::Regex;

    fn matches(pattern: &str, dialect: Dialect, text: &str) -> bool {
        let translated = translate(pattern, dialect).expect(pattern);
        Regex::new(&format!(r"\A(?:{translated})\z")).expect(&translated).is_match(text)
    }

    /// The results are those of `String.matches` in Java 25.
    #[test]
    fn expressions_have_their_meaning_in_java() {
        for (pattern, matching, others) in [
            (r"\w+", "aZ_9", "ü"),
            (r"\W", "ü", "a"),
            (r"\d", "7", "٣"),
            (r"[^\D]", "7", "٣"),
            (r"\s", "\u{b}", "\u{a0}"),
            (r"[\w.-]+", "a.b-c", "é"),
            (r"[^\W_]", "a", "_"),
            (r"a\bü", "aü", "ü"),
            (r"ü\Bü", "üü", "ü"),
            (r"(?U)\w\b", "ü", "-"),
            ("(?i)kü", "Kü", "KÜ"),
            ("(?i)kü", "kü", "\u{212a}ü"),
            ("(?iu)kü", "KÜ", "KU"),
            ("(?i)a(?-i)b|c", "Ab", "C"),
            ("(?i:a)b", "Ab", "aB"),
            ("(?i)[a-fx]+", "aFX", "g"),
            ("(?i)[^k]", "\u{212a}", "K"),
            ("(?i)[X-b]+", "zAYb", "c"),
            ("(?iu)[ü]", "Ü", "u"),
            ("(?iu:[ü])(?i)ü", "Üü", "ÜÜ"),
            ("(?ix) a b # AB", "AB", "A B"),
            (r"\p{Alpha}\P{Alpha}", "aä", "ää"),
            (r"[\p{Alnum}\p{Punct}]+", "a~[1", "§"),
            (r"(?i)\p{Lower}", "A", "1"),
            (r"\<\>", "<>", "a"),
            (".", "ü", "\u{85}"),
            ("(?s).", "\u{2028}", "ab"),
            (r"\v", "\u{2029}", "v"),
            (r"(?<user>\w+)", "a", "ä"),
        ] {
            assert!(matches(pattern, Dialect::Java, matching), "{pattern:?} {matching:?}");
            assert!(!matches(pattern, Dialect::Java, others), "{pattern:?} {others:?}");
        }
    }

    #[test]
    fn expressions_have_their_meaning_in_re2() {
        for (pattern, matching, others) in [
            (r"\w+", "aZ_9", "ü"),
            (r"\s", "\t", "\u{b}"),
            ("(?i)kü", "\u{212a}Ü", "ku"),
            (r"(?U)a\w*", "ab", "ä"),
            (".", "\u{85}", "\n"),
        ] {
            assert!(matches(pattern, Dialect::Re2, matching), "{pattern:?} {matching:?}");
            assert!(!matches(pattern, Dialect::Re2, others), "{pattern:?} {others:?}");
        }
    }

    #[test]
    fn invalid_expressions_are_refused() {
        assert_eq!(translate("a)(b", Dialect::Java), Err("unopened group".into()));
        assert!(translate(r"(?=a)", Dialect::Java).expect_err("it looks ahead").contains("look-around"));
        assert!(translate(&"(".repeat(1_000), Dialect::Java).is_err());
    }
}
