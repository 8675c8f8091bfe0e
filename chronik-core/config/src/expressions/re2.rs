//! Reads expressions in the syntax of RE2/J 1.8, and writes them for the crate `regex`.
//!
//! The two syntaxes differ in both directions. For example, only RE2/J takes `[\w-.]` and a brace that begins no repetition, and
//! only `regex` has operations on classes. So nothing is copied: the translation lists the characters of each class.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};
use std::collections::BTreeSet;

/// The largest number in a counted repetition, as in RE2/J.
const COUNT_MAX: usize = 1_000;
/// The most characters, classes and groups that counted repetitions may add. The time for a match increases with them.
pub const COPIES_MAX: usize = 5_000;
/// The most ranges of characters in all classes `\p{…}` together. `\pL` has about 700, and `regex` needs memory for each before it
/// applies its own limit.
const RANGES_MAX: usize = 20_000;

/// The characters of the texts that an expression is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alphabet {
    /// `\p{Cs}` and `\p{Unknown}` are refused, because the program lacks their tables.
    Unicode,
    /// Letters and digits of ASCII, `.`, `_` and `-`.
    TopicNames,
}

/// The characters of topic names, as pairs of the first and the last of a range.
const IN_NAMES: &str = "-.09AZ__az";
/// The same, and the two other characters that are a letter of ASCII if case is ignored.
const IN_NAMES_IGNORING_CASE: &str = "-.09AZ__az\u{17f}\u{17f}\u{212a}\u{212a}";

/// The categories and scripts of RE2/J that have no character of topic names.
const FOREIGN_CLASSES: &str = "C Cc Cf Co Cs Lm Lo Lt M Mc Me Mn Nl No Pe Pf Pi Ps S Sc Sk Sm So Z Zl Zp Zs Arabic Armenian \
    Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille Buginese Buhid Canadian_Aboriginal Carian Cham Cherokee Coptic \
    Cuneiform Cypriot Cyrillic Deseret Devanagari Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek Gujarati \
    Gurmukhi Han Hangul Hanunoo Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi Inscriptional_Parthian Javanese \
    Kaithi Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Lepcha Limbu Linear_B Lisu Lycian Lydian Malayalam Mandaic \
    Meetei_Mayek Mongolian Myanmar New_Tai_Lue Nko Ogham Ol_Chiki Old_Italic Old_Persian Old_South_Arabian Old_Turkic Oriya \
    Osmanya Phags_Pa Phoenician Rejang Runic Samaritan Saurashtra Shavian Sinhala Sundanese Syloti_Nagri Syriac Tagalog Tagbanwa \
    Tai_Le Tai_Tham Tai_Viet Tamil Telugu Thaana Thai Tibetan Tifinagh Ugaritic Unknown Vai Yi";

/// The characters of topic names in `\p{name}`.
fn in_names(name: &str) -> Option<&'static str> {
    Some(match name {
        "Any" => IN_NAMES,
        "L" | "Latin" => "AZaz",
        "Lu" => "AZ",
        "Ll" => "az",
        "N" | "Nd" => "09",
        "P" => "-.__",
        "Pc" => "__",
        "Pd" => "--",
        "Po" => "..",
        "Common" => "-.09__",
        _ => FOREIGN_CLASSES.split(' ').find(|known| *known == name).map(|_| "")?,
    })
}

/// The characters of `[:name:]`.
fn posix(name: &str) -> Option<&'static str> {
    Some(match name {
        "alnum" => "09AZaz",
        "alpha" => "AZaz",
        "ascii" => "\0\x7f",
        "blank" => "\t\t  ",
        "cntrl" => "\0\x1f\x7f\x7f",
        "digit" => "09",
        "graph" => "!~",
        "lower" => "az",
        "print" => " ~",
        "punct" => "!/:@[`{~",
        "space" => "\t\r  ",
        "upper" => "AZ",
        "word" => "09AZ__az",
        "xdigit" => "09AFaf",
        _ => return None,
    })
}

/// `pairs` has the first and the last character of each range.
fn ranges(pairs: &str) -> ClassUnicode {
    let (first, last) = (pairs.chars().step_by(2), pairs.chars().skip(1).step_by(2));
    ClassUnicode::new(first.zip(last).map(|(first, last)| ClassUnicodeRange::new(first, last)))
}

/// The characters between two code points. Surrogates are no characters.
fn between(first: u32, last: u32) -> ClassUnicode {
    let (first, last) = (char::from_u32(first).unwrap_or('\u{e000}'), char::from_u32(last).unwrap_or('\u{d7ff}'));
    ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last)))
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multiline: bool,
    dot_matches_line_end: bool,
}

/// Where a part of the translation begins: its position, and the number of items before it.
#[derive(Clone, Copy)]
struct Start {
    at: usize,
    items: usize,
}

struct Parser<'a> {
    rest: &'a str,
    alphabet: Alphabet,
    flags: Flags,
    translated: String,
    /// The open groups, with the flags outside them.
    open: Vec<(Start, Flags)>,
    /// The part that a repetition would repeat.
    last: Option<Start>,
    /// The characters, classes and groups so far, and how many of them are copies.
    items: usize,
    copies: usize,
    /// Counted for [`RANGES_MAX`].
    ranges: usize,
    group_names: BTreeSet<&'a str>,
}

/// Returns the expression with the same meaning for `regex`, or why it is not valid.
pub fn translate(pattern: &str, alphabet: Alphabet) -> Result<String, String> {
    let mut parser = Parser {
        rest: pattern,
        alphabet,
        flags: Flags::default(),
        translated: String::new(),
        open: Vec::new(),
        last: None,
        items: 0,
        copies: 0,
        ranges: 0,
        group_names: BTreeSet::new(),
    };
    let mut follows_repetition = false;
    while let Some(first) = parser.rest.chars().next() {
        match parser.repetition()? {
            Some(_) if follows_repetition => return Err("a repetition follows a repetition or a brace".into()),
            Some((least, most)) => parser.repeat(least, most)?,
            None => parser.part()?,
        }
        follows_repetition = matches!(first, '*' | '+' | '?' | '{');
    }
    if parser.open.is_empty() { Ok(parser.translated) } else { Err("a group is not closed".into()) }
}

impl<'a> Parser<'a> {
    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    /// Takes the text before `end`, and `end`.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (before, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(before)
    }

    fn start(&self) -> Start {
        Start { at: self.translated.len(), items: self.items }
    }

    fn write(&mut self, item: &str) {
        self.last = Some(self.start());
        self.items += 1;
        self.translated.push_str(item);
    }

    fn write_class(&mut self, mut class: ClassUnicode) {
        if self.alphabet == Alphabet::TopicNames {
            class.intersect(&ranges(IN_NAMES));
        }
        let range = |it: &ClassUnicodeRange| format!(r"\x{{{:x}}}-\x{{{:x}}}", it.start() as u32, it.end() as u32);
        let all: String = class.iter().map(range).collect();
        self.write(&format!("[{}]", if all.is_empty() { "a&&b" } else { &all }));
    }

    fn write_literal(&mut self, code: u32) {
        self.write_class(self.with_cases(between(code, code), false));
    }

    /// Adds the other cases if case is ignored, and then negates the class.
    fn with_cases(&self, mut class: ClassUnicode, is_negated: bool) -> ClassUnicode {
        if self.flags.ignores_case {
            if self.alphabet == Alphabet::TopicNames {
                // The search for other cases visits each character.
                class.intersect(&ranges(IN_NAMES_IGNORING_CASE));
            }
            class.case_fold_simple();
        }
        if is_negated {
            class.negate();
        }
        class
    }

    /// Takes a repetition, if one follows. Returns its least and its greatest count.
    fn repetition(&mut self) -> Result<Option<(usize, Option<usize>)>, String> {
        let counts = match self.rest.chars().next() {
            Some('*') => (0, None),
            Some('+') => (1, None),
            Some('?') => (0, Some(1)),
            Some('{') => {
                let Some((counts, rest)) = counts(&self.rest[1..]) else { return Ok(None) };
                self.rest = rest;
                counts
            }
            _ => return Ok(None),
        };
        // The sign, or the closing brace. Whether a repetition is greedy does not change what matches.
        self.next();
        self.skip("?");
        if (counts.0..=COUNT_MAX).contains(&counts.1.unwrap_or(counts.0)) {
            Ok(Some(counts))
        } else {
            Err(format!("the counts of a repetition must increase, and be at most {COUNT_MAX}"))
        }
    }

    fn repeat(&mut self, least: usize, most: Option<usize>) -> Result<(), String> {
        let last = self.last.ok_or("a repetition has nothing to repeat")?;
        let copies = (self.items - last.items) * most.unwrap_or(least).saturating_sub(1);
        (self.items, self.copies) = (self.items + copies, self.copies + copies);
        if self.copies > COPIES_MAX {
            return Err(format!("its counted repetitions add more than {COPIES_MAX} characters; use * or + instead"));
        }
        self.translated.insert_str(last.at, "(?:");
        self.translated += &format!("){{{least},{}}}", most.map(|most| most.to_string()).unwrap_or_default());
        Ok(())
    }

    /// Takes anything but a repetition.
    fn part(&mut self) -> Result<(), String> {
        if let Some(class) = self.escaped_class()? {
            self.write_class(class);
            return Ok(());
        }
        match self.next() {
            Some('(') => self.group()?,
            Some(')') => {
                let (start, flags) = self.open.pop().ok_or("a group is closed that was not opened")?;
                (self.last, self.flags) = (Some(start), flags);
                self.translated.push(')');
            }
            Some('|') => {
                self.write("|");
                self.last = None;
            }
            Some('^') => self.write(if self.flags.is_multiline { "(?m:^)" } else { r"\A" }),
            Some('$') => self.write(if self.flags.is_multiline { "(?m:$)" } else { r"\z" }),
            Some('.') => {
                let mut class = ranges(if self.flags.dot_matches_line_end { "" } else { "\n\n" });
                class.negate();
                self.write_class(class);
            }
            Some('[') => self.bracketed()?,
            Some('\\') if self.skip("A") => self.write(r"\A"),
            Some('\\') if self.skip("z") => self.write(r"\z"),
            Some('\\') if self.skip("b") => self.write(r"(?-u:\b)"),
            Some('\\') if self.skip("B") => self.write(r"(?-u:\B)"),
            Some('\\') if self.skip("Q") => {
                let quoted = self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
                quoted.chars().for_each(|literal| self.write_literal(literal.into()));
            }
            Some('\\') => {
                let code = self.escaped()?;
                self.write_literal(code);
            }
            Some(literal) => self.write_literal(literal.into()),
            None => {}
        }
        Ok(())
    }

    /// Takes the beginning of a group after its parenthesis, or a change of flags.
    fn group(&mut self) -> Result<(), String> {
        let outside = (self.start(), self.flags);
        if self.skip("?P<") || self.skip("?<") {
            let is_valid =
                |name: &&str| !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
            let name = self.until(">").filter(is_valid).ok_or("a group has an invalid name, or looks behind")?;
            if !self.group_names.insert(name) {
                return Err("two groups have the same name".into());
            }
        } else if self.skip("?") && self.set_flags()? == ')' {
            return Ok(());
        }
        self.open.push(outside);
        self.write("(?:");
        self.last = None;
        Ok(())
    }

    /// Returns the character after the flags.
    fn set_flags(&mut self) -> Result<char, String> {
        let (mut is_on, mut needs_flag) = (true, false);
        loop {
            let next = self.next();
            match next {
                Some('i') => self.flags.ignores_case = is_on,
                Some('m') => self.flags.is_multiline = is_on,
                Some('s') => self.flags.dot_matches_line_end = is_on,
                Some('U') => {}
                Some('-') if is_on => is_on = false,
                Some(end @ (':' | ')')) if !needs_flag => return Ok(end),
                _ => return Err("a group looks ahead, or has other flags than i, m, s and U".into()),
            }
            needs_flag = next == Some('-');
        }
    }

    /// Takes a class after its opening bracket.
    fn bracketed(&mut self) -> Result<(), String> {
        let (is_negated, mut all, mut is_first) = (self.skip("^"), Vec::new(), true);
        // A closing bracket in the first position is a member.
        while std::mem::take(&mut is_first) || !self.skip("]") {
            let class = if self.rest.starts_with("[:") && self.rest.contains(":]") {
                let name = self.until(":]").and_then(|text| text.strip_prefix("[:")).unwrap_or_default();
                let pairs = posix(name.strip_prefix('^').unwrap_or(name)).ok_or("a class [:…:] has an unknown name")?;
                self.with_cases(ranges(pairs), name.starts_with('^'))
            } else if let Some(class) = self.escaped_class()? {
                class
            } else {
                let first = self.member()?;
                let last = if !self.rest.starts_with("-]") && self.skip("-") { self.member()? } else { first };
                if last < first {
                    return Err("a range of characters ends before it begins".into());
                }
                self.with_cases(between(first, last), false)
            };
            all.extend(class.iter().copied());
        }
        let mut class = ClassUnicode::new(all);
        if is_negated {
            class.negate();
        }
        self.write_class(class);
        Ok(())
    }

    /// Takes a character in brackets.
    fn member(&mut self) -> Result<u32, String> {
        match self.next().ok_or("a class is not closed")? {
            '\\' => self.escaped(),
            member => Ok(member.into()),
        }
    }

    /// Takes a class such as `\w` or `\p{L}`, if one follows.
    fn escaped_class(&mut self) -> Result<Option<ClassUnicode>, String> {
        let [b'\\', letter, ..] = self.rest.as_bytes() else { return Ok(None) };
        let mut is_negated = letter.is_ascii_uppercase();
        let pairs = match letter.to_ascii_lowercase() {
            b'd' => Some("09"),
            b's' => Some("\t\n\x0c\r  "),
            b'w' => Some("09AZ__az"),
            b'p' => None,
            _ => return Ok(None),
        };
        self.rest = &self.rest[2..];
        if let Some(pairs) = pairs {
            return Ok(Some(self.with_cases(ranges(pairs), is_negated)));
        }
        let name = if self.skip("{") { self.until("}").map(str::to_owned) } else { self.next().map(String::from) };
        let name = name.unwrap_or_default();
        is_negated ^= name.starts_with('^');
        let class = self.unicode_class(name.strip_prefix('^').unwrap_or(&name));
        let class = class.ok_or(r"a class \p{…} has an unknown or unsupported name")?;
        self.ranges += class.ranges().len();
        if self.alphabet == Alphabet::Unicode && self.ranges > RANGES_MAX {
            return Err(format!(r"the classes \p{{…}} have more than {RANGES_MAX} ranges of characters: use fewer"));
        }
        Ok(Some(self.with_cases(class, is_negated)))
    }

    fn unicode_class(&self, name: &str) -> Option<ClassUnicode> {
        let pairs = in_names(name)?;
        match self.alphabet {
            Alphabet::TopicNames => Some(ranges(pairs)),
            Alphabet::Unicode if name == "Any" => Some(between(0, char::MAX.into())),
            Alphabet::Unicode => match regex_syntax::parse(&format!(r"\p{{{name}}}")).ok()?.into_kind() {
                HirKind::Class(Class::Unicode(class)) => Some(class),
                // A class of one character.
                HirKind::Literal(only) => Some(ranges(&String::from_utf8_lossy(&only.0).repeat(2))),
                _ => None,
            },
        }
    }

    /// Takes a character after its backslash, and returns its code point.
    fn escaped(&mut self) -> Result<u32, String> {
        let octal = self.rest.bytes().take(3).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
        // A single digit would refer to a group.
        let code = if octal > 1 || self.rest.starts_with('0') {
            self.number(octal, 8)
        } else if self.skip("x{") {
            self.rest.find('}').and_then(|digits| self.number(digits, 16)).filter(|_| self.skip("}"))
        } else {
            match self.next() {
                Some('x') => self.number(2, 16),
                Some('a') => Some(7),
                Some('t') => Some(9),
                Some('n') => Some(10),
                Some('v') => Some(11),
                Some('f') => Some(12),
                Some('r') => Some(13),
                other => other.filter(|other| !other.is_ascii_alphanumeric()).map(u32::from),
            }
        };
        code.filter(|code| *code <= char::MAX.into()).ok_or_else(|| "it has an invalid escape sequence".into())
    }

    fn number(&mut self, digits: usize, radix: u32) -> Option<u32> {
        let (digits, rest) = self.rest.split_at_checked(digits).filter(|(digits, _)| !digits.starts_with('+'))?;
        self.rest = rest;
        u32::from_str_radix(digits, radix).ok()
    }
}

/// The counts after an opening brace, and the text from the closing brace on. `None` if the brace is an ordinary character.
fn counts(text: &str) -> Option<((usize, Option<usize>), &str)> {
    fn count(text: &str) -> Option<(usize, &str)> {
        let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
        let is_count = digits.len() == 1 || !digits.is_empty() && !digits.starts_with('0');
        is_count.then(|| (digits.parse().unwrap_or(usize::MAX), rest))
    }
    let (least, rest) = count(text)?;
    let (most, rest) = match rest.strip_prefix(',') {
        None => (Some(least), rest),
        Some(rest) => count(rest).map_or((None, rest), |(most, rest)| (Some(most), rest)),
    };
    rest.starts_with('}').then_some(((least, most), rest))
}

#[cfg(test)]
mod tests;
