//! Sets of characters: `[a-z]`, `\d`, `\p{L}`. A class only points to its tables, so its text bounds its memory.

use std::sync::Arc;

use super::tables::{Table, other_cases};
use crate::json_schema::steps::{Steps, Stop};

/// The steps for storing and sorting the two borders of a range.
const RANGE_STEPS: usize = 8;

pub enum Item {
    Range(char, char),
    /// The characters for which the table has this answer.
    Table(Arc<Table>, bool),
    /// A `\p{…}` without a table. Stored schemas may have one.
    Unknown,
    /// The characters that all of these classes have.
    Intersection(Box<[Class]>),
}

impl Item {
    pub fn of_table(table: Option<Arc<Table>>, wanted: bool) -> Self {
        table.map_or(Self::Unknown, |table| Self::Table(table, wanted))
    }
}

pub struct Class {
    items: Box<[Item]>,
    is_negated: bool,
    ignores_case: bool,
}

impl Class {
    pub fn new(items: Vec<Item>, is_negated: bool, ignores_case: bool) -> Self {
        Self { items: items.into(), is_negated, ignores_case }
    }

    pub fn memory_bytes(&self) -> usize {
        let inner = self.items.iter().flat_map(|item| if let Item::Intersection(all) = item { &**all } else { &[] });
        size_of::<Self>() + size_of_val(&*self.items) + inner.map(Self::memory_bytes).sum::<usize>()
    }

    #[inline]
    pub fn has(&self, char: char, steps: &mut Steps) -> Result<bool, Stop> {
        let is_listed = self.lists(char, steps)? || (self.ignores_case && self.lists_other_case(char, steps)?);
        Ok(is_listed != self.is_negated)
    }

    /// Adds each character beyond ASCII for which [`has`](Self::has) may answer differently than for the one before it.
    pub fn add_borders(&self, borders: &mut Vec<char>, steps: &mut Steps) -> Result<(), Stop> {
        for item in &self.items {
            let ranges = match item {
                Item::Range(first, last) => &[(*first, *last)],
                Item::Table(table, _) => &*table.ranges,
                Item::Unknown => continue,
                Item::Intersection(all) => {
                    all.iter().try_for_each(|class| class.add_borders(borders, steps))?;
                    continue;
                }
            };
            for &(first, last) in ranges {
                let others = self.ignores_case.then(|| other_cases(first, last)).into_iter().flatten();
                let letters = others.flat_map(|other| other_cases(other, other).chain([other]));
                for (first, last) in letters.map(|it| (it, it)).chain([(first, last)]) {
                    steps.take(RANGE_STEPS)?;
                    borders.extend([first, after(last)]);
                }
            }
        }
        Ok(())
    }

    #[inline]
    fn lists(&self, char: char, steps: &mut Steps) -> Result<bool, Stop> {
        steps.take(if char.is_ascii() { 1 + self.items.len() / 8 } else { 1 + self.items.len() })?;
        let mut answer = Ok(false);
        for item in &self.items {
            match item {
                Item::Range(first, last) if (*first..=*last).contains(&char) => return Ok(true),
                Item::Table(table, wanted) if table.has(char) == *wanted => return Ok(true),
                Item::Intersection(all) if is_in_all(all, char, steps)? => return Ok(true),
                Item::Unknown => answer = Err(Stop::UnknownClass(char)),
                _ => {}
            }
        }
        answer
    }

    fn lists_other_case(&self, char: char, steps: &mut Steps) -> Result<bool, Stop> {
        match char {
            'a'..='z' => self.lists(char.to_ascii_uppercase(), steps),
            'A'..='Z' => self.lists(char.to_ascii_lowercase(), steps),
            _ if char.is_ascii() => Ok(false),
            _ => other_cases(char, char).try_fold(false, |is_listed, other| Ok(is_listed || self.lists(other, steps)?)),
        }
    }
}

#[cold]
fn is_in_all(classes: &[Class], char: char, steps: &mut Steps) -> Result<bool, Stop> {
    for class in classes {
        if !class.has(char, steps)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The next character, or the last of all.
pub fn after(char: char) -> char {
    (char..=char::MAX).nth(1).unwrap_or(char)
}

pub fn is_word(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}

pub fn is_line_end(char: char) -> bool {
    matches!(char, '\n' | '\r' | '\u{2028}' | '\u{2029}')
}
