//! Finds the matches in the texts of a record, which the page highlights.
//!
//! The matches are ranges of bytes. They are sorted, not empty and apart from each other, and do not split a character.

use super::comparison::Value;
use super::condition::Subject;
use super::{Filter, fields, has_own_spellings};
use chronik_wire::schemas::decoder::{Format, Part};
use std::ops::Range;

/// The maximum number of matches of one condition or pattern in one text. Finding each may read the rest of the text.
const MATCHES_MAX: usize = 20;

impl Filter {
    /// The matches in a key or a value. `format` is that of its schema, if the text is decoded for [`Filter::paths`].
    pub fn highlights(&self, part: Part, text: &str, format: Option<Format>) -> Vec<Range<usize>> {
        let mut ranges = Vec::new();
        for condition in &self.conditions {
            match &condition.subject {
                Subject::Whole(of) if *of == part => ranges.push(0..text.len()),
                Subject::Field(of, path) if *of == part => {
                    let most = ranges.len() + MATCHES_MAX;
                    fields::any(text.as_bytes(), path, &mut |json| {
                        if condition.comparison.is_met_by(&Value::of_json(json, format.is_some_and(has_own_spellings)))
                        {
                            // `json` is a slice of `text`.
                            let start = json.as_ptr().addr() - text.as_ptr().addr();
                            ranges.push(start..start + json.len());
                        }
                        ranges.len() == most
                    });
                }
                _ => {}
            }
        }
        self.with_patterns(text, ranges)
    }

    /// The matches in the name of a header.
    pub fn highlights_in_header_name(&self, name: &str) -> Vec<Range<usize>> {
        self.with_patterns(name, Vec::new())
    }

    /// The matches in the value of a header.
    pub fn highlights_in_header(&self, name: &[u8], text: &str) -> Vec<Range<usize>> {
        let mut ranges = Vec::new();
        for condition in &self.conditions {
            if matches!(&condition.subject, Subject::Header(wanted) if wanted.as_bytes() == name)
                && condition.comparison.is_met_by(&Value::Bytes(text.as_bytes()))
            {
                ranges.push(0..text.len());
            }
        }
        self.with_patterns(text, ranges)
    }

    /// Adds the matches of the patterns, and joins those that touch.
    fn with_patterns(&self, text: &str, mut ranges: Vec<Range<usize>>) -> Vec<Range<usize>> {
        for pattern in &self.patterns {
            ranges.extend(pattern.ranges(text.as_bytes(), MATCHES_MAX));
        }
        ranges.retain(|range| !range.is_empty());
        ranges.sort_by_key(|range| range.start);
        let mut joined: Vec<Range<usize>> = Vec::new();
        for range in ranges {
            let range = text.floor_char_boundary(range.start)..text.ceil_char_boundary(range.end);
            match joined.last_mut() {
                Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
                _ => joined.push(range),
            }
        }
        joined
    }
}
