//! The syntax of patterns. As in browsers, a brace or an escaped sign without another meaning stands for itself.

use std::collections::HashMap;

use super::PatternError::{self, Invalid, TooLarge};
use super::class::{self, Class, Item, is_line_end};

/// How deeply groups are nested. Parsing, emitting and look-around recurse that deep.
const GROUP_DEPTH_MAX: usize = 32;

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
}

pub fn parse(source: &str) -> Result<Parsed> {
    let mut parser = Parser { rest: source, classes: Vec::new(), groups: 0, names: HashMap::new(), needed_groups: 0 };
    let term = parser.either(Flags::default(), 0)?;
    if !parser.rest.is_empty() {
        return Err(Invalid("a ) has no ("));
    }
    if parser.needed_groups > parser.groups {
        return Err(Invalid("a back-reference names no group"));
    }
    Ok(Parsed { term, classes: parser.classes, captures: if parser.needed_groups > 0 { parser.groups } else { 0 } })
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multiline: bool,
    dot_is_any: bool,
}

struct Parser<'a> {
    rest: &'a str,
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
                let atom = self.atom(&mut flags, depth)?;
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
            '.' => self.class(vec![Item::Test(|char| Some(is_line_end(char)), false)], false, false),
            '(' => self.group(flags, depth)?,
            '[' => self.brackets(*flags)?,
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
        self.classes.push(Class::new(items, is_negated, ignores_case));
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

    fn brackets(&mut self, flags: Flags) -> Result<Term> {
        let is_negated = self.take("^");
        let mut items = Vec::new();
        while !self.take("]") {
            let first = self.bracket_item()?;
            if self.rest.starts_with("-]") || !self.take("-") {
                items.push(first);
                continue;
            }
            match (first, self.bracket_item()?) {
                (Item::Range(first, _), Item::Range(last, _)) if first <= last => items.push(Item::Range(first, last)),
                (Item::Range(..), Item::Range(..)) => return Err(Invalid("a range ends below its start")),
                (first, last) => items.extend([first, Item::Range('-', '-'), last]),
            }
        }
        Ok(self.class(items, is_negated, flags.ignores_case))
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
            letter if let Some(item) = class::of_escape(letter) => return Ok(item),
            letter @ ('p' | 'P') => {
                let name = if self.take("{") { self.until('}')? } else { self.bytes(1)? };
                return Ok(Item::Test(class::of_name(name), letter == 'p'));
            }
            't' => '\t',
            'n' => '\n',
            'v' => '\u{b}',
            'f' => '\u{c}',
            'r' => '\r',
            '0' => '\0',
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
