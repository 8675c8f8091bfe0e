//! The syntax of patterns. As in browsers, a brace or an escaped sign without another meaning stands for itself.

use std::collections::HashMap;

use super::PatternError::{self, Invalid, TooLarge};
use super::class::{Class, Item};
use super::tables::{DIGITS, LINE_ENDS, SPACES, Tables, WORD};

/// How deeply groups or classes are nested. Parsing, emitting and look-around recurse that deep.
const GROUP_DEPTH_MAX: usize = 32;

/// In JavaScript, `&&` and `[` within a class stand for themselves. One of these within a class shows that Java is meant.
const INTERSECTIONS: [&str; 6] = ["&&[", r"&&\p", r"&&\P", r"&&\D", r"&&\S", r"&&\W"];

pub enum Term {
    Char(char),
    /// An index of [`Parsed::classes`].
    Class(usize),
    Assert(Assertion),
    Sequence(Vec<Term>),
    Either(Vec<Term>),
    /// A group that captures. The first is 0.
    Group(usize, Box<Term>),
    /// A back-reference.
    Again(usize),
    Look(Look, Box<Term>),
    Repeat(Count, Box<Term>),
}

/// How a matcher holds a repeated class, such as `.{9}`.
#[derive(Clone, Copy, PartialEq)]
pub enum Runs {
    Counted,
    WrittenOut,
}

impl Term {
    /// The number of parts when repeated groups are written out. An empty term counts, or `((){9999}){9999}` would take long.
    pub fn size(&self, runs: Runs) -> usize {
        let sum = |terms: &[Self], start| terms.iter().map(|it| it.size(runs)).fold(start, usize::saturating_add);
        let within = match self {
            Self::Char(_) | Self::Class(_) | Self::Assert(_) | Self::Again(_) => 0,
            Self::Sequence(terms) => sum(terms, 0),
            Self::Either(branches) => sum(branches, 2 * (branches.len() - 1)),
            Self::Group(_, inner) => inner.size(runs),
            Self::Look(_, inner) => inner.size(runs).saturating_add(1),
            Self::Repeat(_, inner) if runs == Runs::Counted && matches!(**inner, Self::Class(_)) => 0,
            Self::Repeat(count, inner) => {
                let optional = if count.max == Count::ENDLESS { 1 } else { (count.max - count.min) as usize };
                inner.size(runs).saturating_mul(optional.saturating_add(count.min as usize)).saturating_add(optional)
            }
        };
        within.saturating_add(1)
    }
}

#[derive(Clone, Copy)]
pub enum Assertion {
    Start,
    End,
    LineStart,
    LineEnd,
    Boundary(bool),
}

#[derive(Clone, Copy)]
pub enum Look {
    Around { is_behind: bool, is_negated: bool },
    Atomic,
}

impl Look {
    pub fn is_backward(self, outer: bool) -> bool {
        if let Self::Around { is_behind, .. } = self { is_behind } else { outer }
    }
}

#[derive(Clone, Copy)]
pub struct Count {
    pub min: u32,
    pub max: u32,
    pub is_greedy: bool,
}

impl Count {
    pub const ENDLESS: u32 = u32::MAX;
}

pub struct Parsed {
    pub term: Term,
    pub classes: Vec<Class>,
    /// The number of groups, or 0 if no back-reference needs them.
    pub captures: usize,
    has_intersection: bool,
}

pub fn parse(source: &str, tables: &mut Tables) -> Result<Parsed> {
    let parsed = parse_as(Brackets::JavaScript, source, tables);
    // Java's meaning must not make a stored pattern invalid or too large.
    if source.contains("&&")
        && let Ok(java @ Parsed { has_intersection: true, .. }) = parse_as(Brackets::Java, source, tables)
        && !parsed.as_ref().is_ok_and(|it| it.term.size(Runs::Counted) < java.term.size(Runs::Counted))
    {
        return Ok(java);
    }
    parsed
}

fn parse_as(brackets: Brackets, source: &str, tables: &mut Tables) -> Result<Parsed> {
    let mut parser = Parser {
        rest: source,
        brackets,
        tables,
        has_intersection: false,
        classes: Vec::new(),
        groups: 0,
        names: HashMap::new(),
        needed_groups: 0,
    };
    let term = parser.either(Flags::default(), 0)?;
    if !parser.rest.is_empty() {
        return Err(Invalid("a ) has no ("));
    }
    if parser.needed_groups > parser.groups {
        return Err(Invalid("a back-reference names no group"));
    }
    let captures = if parser.needed_groups > 0 { parser.groups } else { 0 };
    Ok(Parsed { term, classes: parser.classes, captures, has_intersection: parser.has_intersection })
}

/// The syntax within `[…]`.
#[derive(Clone, Copy, PartialEq)]
enum Brackets {
    JavaScript,
    Java,
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multiline: bool,
    dot_is_any: bool,
}

struct Parser<'a> {
    rest: &'a str,
    brackets: Brackets,
    tables: &'a mut Tables,
    has_intersection: bool,
    classes: Vec<Class>,
    groups: usize,
    names: HashMap<&'a str, usize>,
    /// The highest number in a back-reference.
    needed_groups: usize,
}

type Result<T> = std::result::Result<T, PatternError>;

impl<'a> Parser<'a> {
    fn either(&mut self, mut flags: Flags, depth: usize) -> Result<Term> {
        if depth > GROUP_DEPTH_MAX {
            return Err(TooLarge);
        }
        let mut branches = Vec::new();
        loop {
            let mut terms = Vec::new();
            while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
                let atom = if let Some(quoted) = self.quoted() {
                    terms.extend(quoted.chars().map(|char| self.single(Item::Range(char, char), flags)));
                    // A count repeats only the last character.
                    let Some(last) = terms.pop_if(|_| !quoted.is_empty()) else { continue };
                    last
                } else {
                    self.atom(&mut flags, depth)?
                };
                terms.push(self.repeated(atom)?);
            }
            branches.push(Term::Sequence(terms));
            if !self.take("|") {
                return Ok(Term::Either(branches));
            }
        }
    }

    fn atom(&mut self, flags: &mut Flags, depth: usize) -> Result<Term> {
        if self.count()?.is_some() {
            return Err(Invalid("a count, *, + or ? follows nothing that it could repeat"));
        }
        Ok(match self.next()? {
            '^' => Term::Assert(if flags.is_multiline { Assertion::LineStart } else { Assertion::Start }),
            '$' => Term::Assert(if flags.is_multiline { Assertion::LineEnd } else { Assertion::End }),
            '.' if flags.dot_is_any => self.class(Vec::new(), true, false),
            '.' => {
                let item = Item::of_table(self.tables.of_class(LINE_ENDS), false);
                self.class(vec![item], false, false)
            }
            '(' => self.group(flags, depth)?,
            '[' => {
                let class = self.brackets(*flags, 0)?;
                self.add(class)
            }
            '\\' if self.take("b") => Term::Assert(Assertion::Boundary(true)),
            '\\' if self.take("B") => Term::Assert(Assertion::Boundary(false)),
            '\\' if self.take("A") => Term::Assert(Assertion::Start),
            '\\' if self.take("z") || self.take("Z") => Term::Assert(Assertion::End),
            '\\' if self.take("k<") => {
                let name = self.until('>')?;
                self.back_reference(self.names.get(name).map_or(usize::MAX, |group| group + 1))
            }
            '\\' if self.rest.starts_with(|char| matches!(char, '1'..='9')) => {
                let number = self.number().unwrap_or(u32::MAX);
                self.back_reference(number as usize)
            }
            '\\' => {
                let item = self.escape()?;
                self.single(item, *flags)
            }
            char => self.single(Item::Range(char, char), *flags),
        })
    }

    fn back_reference(&mut self, number: usize) -> Term {
        self.needed_groups = self.needed_groups.max(number);
        Term::Again(number - 1)
    }

    fn single(&mut self, item: Item, flags: Flags) -> Term {
        match item {
            Item::Range(char, _) if !flags.ignores_case => Term::Char(char),
            _ => self.class(vec![item], false, flags.ignores_case),
        }
    }

    fn class(&mut self, items: Vec<Item>, is_negated: bool, ignores_case: bool) -> Term {
        self.add(Class::new(items, is_negated, ignores_case))
    }

    fn add(&mut self, class: Class) -> Term {
        self.classes.push(class);
        Term::Class(self.classes.len() - 1)
    }

    fn repeated(&mut self, atom: Term) -> Result<Term> {
        let Some((min, max)) = self.count()? else { return Ok(atom) };
        let atom =
            if let Term::Char(char) = atom { self.class(vec![Item::Range(char, char)], false, false) } else { atom };
        let is_greedy = !self.take("?");
        let repeat = Term::Repeat(Count { min, max, is_greedy }, Box::new(atom));
        Ok(if is_greedy && self.take("+") { Term::Look(Look::Atomic, Box::new(repeat)) } else { repeat })
    }

    fn count(&mut self) -> Result<Option<(u32, u32)>> {
        for (sign, count) in [("*", (0, Count::ENDLESS)), ("+", (1, Count::ENDLESS)), ("?", (0, 1))] {
            if self.take(sign) {
                return Ok(Some(count));
            }
        }
        let start = self.rest;
        if self.take("{")
            && let Some(min) = self.number()
        {
            let max = if self.take(",") { self.number().unwrap_or(Count::ENDLESS) } else { min };
            if self.take("}") {
                return if min <= max { Ok(Some((min, max))) } else { Err(Invalid("a count ends below its start")) };
            }
        }
        self.rest = start;
        Ok(None)
    }

    /// Parses what follows a `(`. Flags without a colon, as in `(?i)`, change those of the enclosing group.
    fn group(&mut self, outer: &mut Flags, depth: usize) -> Result<Term> {
        let around = |is_behind, is_negated| Look::Around { is_behind, is_negated };
        let looks = [
            ("?=", around(false, false)),
            ("?!", around(false, true)),
            ("?<=", around(true, false)),
            ("?<!", around(true, true)),
            ("?>", Look::Atomic),
        ];
        let look = looks.into_iter().find(|look| self.take(look.0)).map(|look| look.1);
        let mut flags = *outer;
        let mut group = None;
        if look.is_none() {
            let name = if self.take("?<") || self.take("?P<") { Some(self.until('>')?) } else { None };
            if name.is_some() || !self.take("?") {
                self.names.extend(name.map(|name| (name, self.groups)));
                group = Some(self.groups);
                self.groups += 1;
            } else if !self.flags(&mut flags)? {
                *outer = flags;
                return Ok(Term::Sequence(Vec::new()));
            }
        }
        let inner = self.either(flags, depth + 1)?;
        if !self.take(")") {
            return Err(Invalid("a ( has no )"));
        }
        Ok(match (look, group) {
            (Some(look), _) => Term::Look(look, Box::new(inner)),
            (_, Some(group)) => Term::Group(group, Box::new(inner)),
            _ => inner,
        })
    }

    /// Parses the flags after `(?`, and returns whether a group follows them.
    fn flags(&mut self, flags: &mut Flags) -> Result<bool> {
        let mut is_on = true;
        loop {
            match self.next()? {
                ':' => return Ok(true),
                ')' => return Ok(false),
                '-' => is_on = false,
                'i' => flags.ignores_case = is_on,
                'm' => flags.is_multiline = is_on,
                's' => flags.dot_is_any = is_on,
                // Case is always that of Unicode.
                'u' => {}
                _ => return Err(Invalid("(? begins an unknown kind of group")),
            }
        }
    }

    /// Parses what follows a `[`.
    fn brackets(&mut self, flags: Flags, depth: usize) -> Result<Class> {
        if depth > GROUP_DEPTH_MAX {
            return Err(TooLarge);
        }
        let (is_negated, is_java) = (self.take("^"), self.brackets == Brackets::Java);
        let (mut operands, mut items) = (Vec::new(), Vec::new());
        while !self.take("]") {
            self.has_intersection |= is_java && INTERSECTIONS.iter().any(|it| self.rest.starts_with(it));
            if let Some(quoted) = self.quoted() {
                items.extend(quoted.chars().map(|char| Item::Range(char, char)));
            } else if is_java && self.take("[") {
                items.push(Item::Intersection([self.brackets(flags, depth + 1)?].into()));
            } else if is_java && self.take("&&") {
                operands.push(std::mem::take(&mut items));
            } else {
                self.range(&mut items)?;
            }
        }
        if operands.is_empty() {
            return Ok(Class::new(items, is_negated, flags.ignores_case));
        }
        let operands = operands.into_iter().chain([items]).filter(|items| !items.is_empty());
        let all = operands.map(|items| Class::new(items, false, flags.ignores_case)).collect();
        Ok(Class::new(vec![Item::Intersection(all)], is_negated, false))
    }

    /// Parses one item of a class, or two with a `-` between them.
    fn range(&mut self, items: &mut Vec<Item>) -> Result<()> {
        // Releases up to 0.3.0 took `[\077-9]` to have the range `7-9`. A stored pattern must stay valid.
        let may_descend = self.rest.starts_with(r"\0");
        let first = self.bracket_item()?;
        let ends: &[&str] = if self.brackets == Brackets::Java { &["-]", "-[", "-&&"] } else { &["-]"] };
        if ends.iter().any(|end| self.rest.starts_with(end)) || !self.take("-") {
            items.push(first);
            return Ok(());
        }
        match (first, self.bracket_item()?) {
            (Item::Range(first, _), Item::Range(last, _)) if first <= last => items.push(Item::Range(first, last)),
            (Item::Range(..), Item::Range(..)) if !may_descend => return Err(Invalid("a range ends below its start")),
            (first, last) => items.extend([first, Item::Range('-', '-'), last]),
        }
        Ok(())
    }

    /// Takes the text from a `\Q` to the next `\E`, or to the end.
    fn quoted(&mut self) -> Option<&'a str> {
        let rest = self.rest.strip_prefix(r"\Q")?;
        let (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
        self.rest = rest;
        Some(quoted)
    }

    fn bracket_item(&mut self) -> Result<Item> {
        match self.next().or(Err(Invalid("a [ has no ]")))? {
            '\\' if self.take("b") => Ok(Item::Range('\u{8}', '\u{8}')),
            '\\' => self.escape(),
            char => Ok(Item::Range(char, char)),
        }
    }

    /// Parses what follows a backslash: one character, or a class.
    fn escape(&mut self) -> Result<Item> {
        let char = match self.next()? {
            letter @ ('d' | 'D') => return Ok(Item::of_table(self.tables.of_class(DIGITS), letter == 'd')),
            letter @ ('w' | 'W') => return Ok(Item::of_table(self.tables.of_class(WORD), letter == 'w')),
            letter @ ('s' | 'S') => return Ok(Item::of_table(self.tables.of_class(SPACES), letter == 's')),
            letter @ ('p' | 'P') => {
                let name = if self.take("{") { self.until('}')? } else { self.bytes(1)? };
                return Ok(Item::of_table(self.tables.of_name(name), letter == 'p'));
            }
            't' => '\t',
            'n' => '\n',
            'v' => '\u{b}',
            'f' => '\u{c}',
            'r' => '\r',
            // Outside a class, only a 0 gets here: other digits begin a back-reference.
            first @ '0'..='7' => self.octal(first),
            'c' if self.rest.starts_with(|char: char| char.is_ascii_alphabetic()) => {
                char::from(self.next()? as u8 % 32)
            }
            'x' | 'u' if self.take("{") => to_char(hexadecimal(self.until('}')?)?),
            'x' => to_char(hexadecimal(self.bytes(2)?)?),
            'u' => self.utf16()?,
            other if other.is_ascii_alphanumeric() => return Err(Invalid("a backslash begins an unknown escape")),
            other => other,
        };
        Ok(Item::Range(char, char))
    }

    /// Parses the rest of an octal escape, which has up to three digits and a value of one byte.
    fn octal(&mut self, first: char) -> char {
        let mut value = first as u8 - b'0';
        for _ in 0..2 {
            let Some(digit @ b'0'..=b'7') = self.rest.bytes().next() else { break };
            let Some(shifted) = value.checked_mul(8) else { break };
            value = shifted + (digit - b'0');
            self.rest = &self.rest[1..];
        }
        char::from(value)
    }

    fn utf16(&mut self) -> Result<char> {
        let first = hexadecimal(self.bytes(4)?)?;
        let second = self.rest.strip_prefix("\\u").and_then(|rest| hexadecimal(rest.get(..4)?).ok());
        Ok(to_char(match (first, second) {
            (0xd800..0xdc00, Some(second @ 0xdc00..0xe000)) => {
                self.bytes(6)?;
                0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00)
            }
            _ => first,
        }))
    }

    fn number(&mut self) -> Option<u32> {
        let (digits, rest) = self.rest.split_at(self.rest.bytes().take_while(u8::is_ascii_digit).count());
        self.rest = rest;
        (!digits.is_empty()).then(|| digits.parse().unwrap_or(u32::MAX))
    }

    fn until(&mut self, end: char) -> Result<&'a str> {
        let (text, rest) = self.rest.split_once(end).ok_or(Invalid("a name does not end"))?;
        self.rest = rest;
        Ok(text)
    }

    fn bytes(&mut self, count: usize) -> Result<&'a str> {
        let (text, rest) = self.rest.split_at_checked(count).ok_or(Invalid("an escape is incomplete"))?;
        self.rest = rest;
        Ok(text)
    }

    fn next(&mut self) -> Result<char> {
        let char = self.rest.chars().next().ok_or(Invalid("the end is missing"))?;
        self.rest = &self.rest[char.len_utf8()..];
        Ok(char)
    }

    fn take(&mut self, token: &str) -> bool {
        self.rest.strip_prefix(token).inspect(|rest| self.rest = rest).is_some()
    }
}

fn hexadecimal(digits: &str) -> Result<u32> {
    let value =
        u32::from_str_radix(digits, 16).ok().filter(|&value| value <= char::MAX.into() && !digits.starts_with('+'));
    value.ok_or(Invalid("an escape has no valid hexadecimal number"))
}

/// No text has half of a surrogate pair. The last character before these halves stands for them, so that a range stays valid.
fn to_char(code: u32) -> char {
    char::from_u32(code).unwrap_or('\u{d7ff}')
}
