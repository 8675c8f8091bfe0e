//! Finds cells by their position below a header, in tables that are aligned with spaces.
//!
//! Counting the words of a line does not work there: an empty cell leaves no word, and another cell may have several.
//!
//! **Invariant:** a word is a cell only if it is alone below its heading, and cannot be a part of a longer value.

/// A word, and its position in the line in characters.
#[derive(Clone, Copy)]
struct Word<'a> {
    text: &'a str,
    start: usize,
    end: usize,
}

impl Word<'_> {
    /// Texts are aligned on the left, and numbers on either side.
    fn is_aligned_with(&self, heading: &Self) -> bool {
        self.start == heading.start || self.end == heading.end
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.start < other.end && other.start < self.end
    }

    /// Whether only one space is between them, as in `1 200` or `END OFFSET`.
    fn touches(&self, other: &Self) -> bool {
        self.end + 1 == other.start || other.end + 1 == self.start
    }
}

/// The words of a header or of a row.
pub(super) struct Line<'a>(Vec<Word<'a>>);

impl<'a> Line<'a> {
    pub fn new(line: &'a str) -> Self {
        let mut words = Vec::new();
        let mut start = 0;
        for text in line.split(char::is_whitespace) {
            let end = start + text.chars().count();
            if !text.is_empty() {
                words.push(Word { text, start, end });
            }
            start = end + 1;
        }
        Self(words)
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The cell of a column whose values have no spaces.
    pub fn cell(&self, header: &Line<'_>, column: usize) -> Option<&'a str> {
        let heading = header.0.get(column)?;
        let at = self.0.iter().position(|word| word.overlaps(heading))?;
        let word = &self.0[at];
        let next = self.0.get(at + 1);
        let is_alone = word.is_aligned_with(heading) && !next.is_some_and(|next| next.overlaps(heading));
        // A text before the cell may have several words, of which only the first is aligned.
        let is_number = word.text.bytes().all(|byte| byte.is_ascii_digit());
        let previous = self.before(at).filter(|_| is_number);
        let has_more = previous.into_iter().chain(next).any(|other| other.touches(word) && !header.aligns(other));
        let mut beside = header.before(column).into_iter().chain(header.0.get(column + 1));
        let has_longer_heading = beside.any(|other| other.touches(heading) && !self.aligns(other));
        (is_alone && !has_more && !has_longer_heading).then_some(word.text)
    }

    /// The cell of a column of texts, which may have spaces.
    pub fn text(&self, header: &Line<'_>, column: usize) -> String {
        let start = header.0.get(column).map_or(usize::MAX, |heading| heading.start);
        let end = header.0.get(column + 1).map_or(usize::MAX, |next| next.start);
        let words = self.0.iter().filter(|word| word.end > start && word.start < end);
        words.map(|word| word.text).collect::<Vec<_>>().join(" ")
    }

    /// Whether nothing is below this heading, and the word that a count would give it is below another one.
    pub fn is_empty_at(&self, header: &Line<'_>, column: usize) -> bool {
        let Some(heading) = header.0.get(column) else { return false };
        !self.0.iter().any(|word| word.overlaps(heading))
            && self.0.get(column).is_some_and(|word| word.start > heading.end && header.aligns(word))
    }

    fn before(&self, at: usize) -> Option<&Word<'a>> {
        self.0.get(at.checked_sub(1)?)
    }

    /// Whether one of these words is aligned with the other one.
    fn aligns(&self, other: &Word<'_>) -> bool {
        self.0.binary_search_by_key(&other.start, |word| word.start).is_ok()
            || self.0.binary_search_by_key(&other.end, |word| word.end).is_ok()
    }
}
