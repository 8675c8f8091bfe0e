//! The characters of `\d` and `\p{L}`, and the cases of letters. Unicode's tables are those of the `regex` crate.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

/// `\d`, `\w`, `\s` and the opposite of `.` as JavaScript defines them, in the syntax of the `regex` crate.
pub const DIGITS: &str = "[0-9]";
pub const WORD: &str = "[0-9A-Za-z_]";
pub const SPACES: &str = r"[\t-\r\p{Zs}\u2028\u2029\ufeff]";
pub const LINE_ENDS: &str = r"[\n\r\u2028\u2029]";

/// Java's names for the classes of POSIX, which have only ASCII. `Alpha`, `Lower` and `Upper` are not among them: in
/// JavaScript, they are properties of Unicode.
const POSIX: [&str; 9] = ["Alnum", "Blank", "Cntrl", "Digit", "Graph", "Print", "Punct", "Space", "XDigit"];

pub struct Table {
    /// The first and the last character of each range, in ascending order.
    pub ranges: Box<[(char, char)]>,
    /// A bit for each character of ASCII.
    ascii: u128,
}

impl Table {
    fn parse(class: &str) -> Option<Self> {
        let ranges: Box<[_]> = match regex_syntax::parse(class).ok()?.kind() {
            HirKind::Class(Class::Unicode(class)) => class.iter().map(|it| (it.start(), it.end())).collect(),
            HirKind::Class(class) if class.is_empty() => Box::default(),
            HirKind::Literal(only) => str::from_utf8(&only.0).ok()?.chars().map(|it| (it, it)).collect(),
            _ => return None,
        };
        let ascii = ranges.iter().flat_map(|range| range.0..=range.1).take_while(char::is_ascii);
        Some(Self { ascii: ascii.fold(0, |bits, char| bits | 1 << u32::from(char)), ranges })
    }

    pub fn has(&self, char: char) -> bool {
        if char.is_ascii() {
            return self.ascii >> u32::from(char) & 1 == 1;
        }
        self.ranges.get(self.ranges.partition_point(|range| range.1 < char)).is_some_and(|range| range.0 <= char)
    }
}

/// The tables that the patterns of one schema share.
#[derive(Default)]
pub struct Tables(HashMap<String, Arc<Table>>);

impl Tables {
    /// The table of a class in the syntax of the `regex` crate.
    pub fn of_class(&mut self, class: &str) -> Option<Arc<Table>> {
        if !self.0.contains_key(class) {
            self.0.insert(class.to_owned(), Arc::new(Table::parse(class)?));
        }
        self.0.get(class).cloned()
    }

    /// The table of `\p{name}`.
    pub fn of_name(&mut self, name: &str) -> Option<Arc<Table>> {
        let name = ["General_Category=", "gc=", "Is"].iter().find_map(|it| name.strip_prefix(it)).unwrap_or(name);
        // The crate takes any number of spellings of a name. They must not get a table each.
        let plain = name.replace(['_', '-', ' '], "").to_ascii_lowercase();
        match plain.as_str() {
            _ if POSIX.contains(&name) => self.of_class(&format!("[[:{plain}:]]")),
            "cs" | "surrogate" => self.of_class(r"\P{any}"),
            // The crate has no blocks. Schemas that come from XML use these two.
            "basiclatin" | "inbasiclatin" => self.of_class(r"[\x00-\x7f]"),
            "latin1supplement" | "inlatin1supplement" => self.of_class(r"[\x80-\xff]"),
            _ if plain.chars().all(|it| it.is_ascii_alphanumeric() || it == '=') => {
                self.of_class(&format!(r"\p{{{plain}}}"))
            }
            _ => None,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.values().map(|table| size_of::<Table>() + size_of_val(&*table.ranges)).sum()
    }
}

/// The other cases of the letters beyond ASCII in this range. None is in ASCII, or `(?i)\W` would match `s` because of `ſ`.
pub fn other_cases(first: char, last: char) -> impl Iterator<Item = char> {
    static PAIRS: LazyLock<Vec<(char, char)>> = LazyLock::new(|| {
        let letters = Table::parse(r"[\p{Changes_When_Casemapped}--\p{ASCII}]").into_iter().flat_map(|it| it.ranges);
        let mut pairs = Vec::new();
        for letter in letters.flat_map(|range| range.0..=range.1) {
            let mut cases = ClassUnicode::new([ClassUnicodeRange::new(letter, letter)]);
            cases.case_fold_simple();
            let cases = cases.iter().flat_map(|range| range.start()..=range.end());
            pairs.extend(cases.filter(|&other| other != letter && !other.is_ascii()).map(|other| (letter, other)));
        }
        pairs
    });
    let pairs = &PAIRS[PAIRS.partition_point(|pair| pair.0 < first)..];
    pairs.iter().take_while(move |pair| pair.0 <= last).map(|pair| pair.1)
}
