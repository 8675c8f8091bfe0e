//! The count that bounds the time of a check or a comparison.

/// Why a check ends without a verdict. No `anyOf` or `not` may take this for a mismatch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Steps,
    Depth,
    /// A pattern asks whether this character is in a class of Unicode for which there is no table.
    UnknownClass(char),
}

pub struct Steps {
    left: usize,
}

impl Steps {
    /// Comparing, copying or hashing this many bytes counts as a step.
    const BYTES: usize = 16;

    pub fn new(limit: usize) -> Self {
        Self { left: limit }
    }

    pub fn left(&self) -> usize {
        self.left
    }

    #[inline]
    pub fn take(&mut self, count: usize) -> Result<(), Stop> {
        self.left = self.left.saturating_sub(count);
        if self.left == 0 { Err(Stop::Steps) } else { Ok(()) }
    }

    /// Takes one step, and more for a long text.
    #[inline]
    pub fn take_for(&mut self, text: &str) -> Result<(), Stop> {
        self.take(1 + text.len() / Self::BYTES)
    }

    /// Takes the steps for finding a name in a sorted list.
    #[inline]
    pub fn take_for_search(&mut self, name: &str) -> Result<(), Stop> {
        self.take(4 * (1 + name.len() / Self::BYTES))
    }
}
