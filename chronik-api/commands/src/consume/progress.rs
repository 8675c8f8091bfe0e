//! The line on a terminal that shows how far a search is.

use chronik_admin::failure;
use chronik_admin::text::counted;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

/// More often would not be readable.
const SHOW_EVERY: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Progress {
    pub read: usize,
    pub found: usize,
    is_on: bool,
    is_visible: bool,
    shown_at: Option<Instant>,
}

impl Progress {
    pub fn new(is_search: bool) -> Self {
        Self { is_on: is_search && io::stderr().is_terminal(), ..Self::default() }
    }

    fn text(&self) -> String {
        format!("chronik: {} found in {}", self.found, counted(self.read, "record"))
    }

    /// `percent` is known if the search has an end.
    pub fn show(&mut self, percent: impl FnOnce() -> Option<u8>) {
        if self.is_on && self.shown_at.is_none_or(|at| at.elapsed() >= SHOW_EVERY) {
            let percent = percent().map(|percent| format!(" ({percent}%)")).unwrap_or_default();
            // The cursor returns to the start, so that a warning or the next program of a pipe begins there.
            let _ = write!(io::stderr(), "{}{percent}\x1b[K\r", self.text());
            (self.is_visible, self.shown_at) = (true, Some(Instant::now()));
        }
    }

    /// Removes the line, before something else is printed.
    pub fn clear(&mut self) {
        if std::mem::take(&mut self.is_visible) {
            let _ = write!(io::stderr(), "\x1b[K");
            // The next program of a pipe needs a moment to print.
            self.shown_at = Some(Instant::now());
        }
    }

    pub fn finish(&mut self) {
        self.clear();
        if self.is_on {
            failure::note(&self.text());
        }
    }
}
