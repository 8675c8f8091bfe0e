//! Sets of characters: `[a-z]`, `\d`, `\p{L}`.
//!
//! The classes of Unicode come from the standard library, which has few. So `\p{L}`, `\p{Lu}` and `\p{Ll}` are the slightly
//! larger properties Alphabetic, Uppercase and Lowercase, and most others have an answer only for some characters.

use crate::json_schema::steps::{Steps, Stop};

/// Whether a character is in a class, if that is known.
pub type Test = fn(char) -> Option<bool>;

#[derive(Clone, Copy)]
pub enum Item {
    Range(char, char),
    /// The characters for which the test has this answer.
    Test(Test, bool),
}

pub struct Class {
    items: Vec<Item>,
    is_negated: bool,
    ignores_case: bool,
}

impl Class {
    pub fn new(items: Vec<Item>, is_negated: bool, ignores_case: bool) -> Self {
        Self { items, is_negated, ignores_case }
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.items.capacity() * size_of::<Item>()
    }

    pub fn has(&self, char: char, steps: &mut Steps) -> Result<bool, Stop> {
        let mut is_listed = self.lists(char, steps)?;
        if self.ignores_case && !is_listed {
            let (lower, upper) = (char.to_lowercase(), char.to_uppercase());
            for other in
                lower.filter(|_| char.to_lowercase().len() == 1).chain(upper.filter(|_| char.to_uppercase().len() == 1))
            {
                is_listed |= self.lists(other, steps)?;
            }
        }
        Ok(is_listed != self.is_negated)
    }

    fn lists(&self, char: char, steps: &mut Steps) -> Result<bool, Stop> {
        steps.take(if char.is_ascii() { 1 + self.items.len() / 8 } else { 1 + self.items.len() })?;
        let mut answer = Ok(false);
        for item in &self.items {
            match *item {
                Item::Range(first, last) if (first..=last).contains(&char) => return Ok(true),
                Item::Range(..) => {}
                Item::Test(test, wanted) => match test(char) {
                    Some(found) if found == wanted => return Ok(true),
                    Some(_) => {}
                    None => answer = Err(Stop::UnknownClass(char)),
                },
            }
        }
        answer
    }
}

pub fn is_word(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}

pub fn is_line_end(char: char) -> bool {
    matches!(char, '\n' | '\r' | '\u{2028}' | '\u{2029}')
}

/// The class of `\d`, `\w` or `\s`, or of their opposites in upper case.
pub fn of_escape(letter: char) -> Option<Item> {
    let test: Test = match letter.to_ascii_lowercase() {
        'd' => |char| Some(char.is_ascii_digit()),
        'w' => |char| Some(is_word(char)),
        's' => |char| Some(char == '\u{feff}' || (char.is_whitespace() && char != '\u{85}')),
        _ => return None,
    };
    Some(Item::Test(test, letter.is_ascii_lowercase()))
}

/// The class of `\p{name}`.
pub fn of_name(name: &str) -> Test {
    match ["General_Category=", "gc=", "Is"].iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name) {
        "L" | "Letter" => |char| Some(char.is_alphabetic() && !char.is_numeric()),
        "Alphabetic" => |char| Some(char.is_alphabetic()),
        "Lu" | "Uppercase_Letter" | "Uppercase" => |char| Some(char.is_uppercase()),
        "Ll" | "Lowercase_Letter" | "Lowercase" => |char| Some(char.is_lowercase()),
        "N" | "Number" => |char| Some(char.is_numeric()),
        "Nd" | "Decimal_Number" | "digit" => {
            |char| (char.is_ascii() || !char.is_numeric()).then_some(char.is_ascii_digit())
        }
        "Z" | "Separator" => |char| Some(char.is_whitespace() && !char.is_control()),
        "Zs" | "Space_Separator" => |char| Some(char.is_whitespace() && !char.is_control() && !is_line_end(char)),
        "White_Space" => |char| Some(char.is_whitespace()),
        "Cc" | "Control" => |char| Some(char.is_control()),
        "C" | "Other" => |char| is_plain(char).then_some(char.is_control()),
        "M" | "Mark" | "Mn" | "Mc" | "Me" => |char| is_plain(char).then_some(false),
        "P" | "Punctuation" => |char| is_plain(char).then_some(char.is_ascii_punctuation() && !is_ascii_symbol(char)),
        "S" | "Symbol" => |char| is_plain(char).then_some(is_ascii_symbol(char)),
        "Any" => |_| Some(true),
        // Java's names for the classes of POSIX.
        "ASCII" => |char| Some(char.is_ascii()),
        "Alpha" => |char| Some(char.is_ascii_alphabetic()),
        "Alnum" => |char| Some(char.is_ascii_alphanumeric()),
        "Digit" => |char| Some(char.is_ascii_digit()),
        "XDigit" => |char| Some(char.is_ascii_hexdigit()),
        "Lower" => |char| Some(char.is_ascii_lowercase()),
        "Upper" => |char| Some(char.is_ascii_uppercase()),
        "Punct" => |char| Some(char.is_ascii_punctuation()),
        "Graph" => |char| Some(char.is_ascii_graphic()),
        "Print" => |char| Some(char.is_ascii_graphic() || char == ' '),
        "Blank" => |char| Some(char == ' ' || char == '\t'),
        "Space" => |char| Some(char.is_ascii() && char.is_whitespace()),
        "Cntrl" => |char| Some(char.is_ascii_control()),
        _ => |_| None,
    }
}

/// Whether the standard library tells the kind of the character.
fn is_plain(char: char) -> bool {
    char.is_ascii() || char.is_alphanumeric() || char.is_whitespace() || char.is_control()
}

fn is_ascii_symbol(char: char) -> bool {
    "$+<=>^`|~".contains(char)
}
