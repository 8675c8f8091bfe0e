//! Finds the matches in the texts of a record, which the page highlights.
//!
//! The matches are ranges of bytes. They are sorted, not empty and apart from each other, and do not split a character.

use super::comparison::Value;
use super::condition::Subject;
use super::{Filter, fields, has_own_spellings};
use chronik_wire::schemas::decoder::{Format, Part};
use std::ops::Range;

/// The maximum number of matches of one condition or pattern in one text. Finding each may read the rest of the text.
const PLACES_MAX: usize = 20;

impl Filter {
    /// The matches in a key or a value. `format` is that of its schema, if the text is decoded for [`Filter::paths`].
    pub fn marks(&self, part: Part, text: &str, format: Option<Format>) -> Vec<Range<usize>> {
        let mut places = Vec::new();
        for condition in &self.conditions {
            match &condition.subject {
                Subject::Whole(of) if *of == part => places.push(0..text.len()),
                Subject::Field(of, path) if *of == part => {
                    let most = places.len() + PLACES_MAX;
                    fields::any(text.as_bytes(), path, &mut |json| {
                        if condition.comparison.is_met_by(&Value::of_json(json, format.is_some_and(has_own_spellings)))
                        {
                            // `json` is a slice of `text`.
                            let start = json.as_ptr().addr() - text.as_ptr().addr();
                            places.push(start..start + json.len());
                        }
                        places.len() == most
                    });
                }
                _ => {}
            }
        }
        self.with_patterns(text, places)
    }

    /// The matches in the name of a header.
    pub fn marks_in_header_name(&self, name: &str) -> Vec<Range<usize>> {
        self.with_patterns(name, Vec::new())
    }

    /// The matches in the value of a header.
    pub fn marks_in_header(&self, name: &[u8], text: &str) -> Vec<Range<usize>> {
        let mut places = Vec::new();
        for condition in &self.conditions {
            if matches!(&condition.subject, Subject::Header(wanted) if wanted.as_bytes() == name)
                && condition.comparison.is_met_by(&Value::Bytes(text.as_bytes()))
            {
                places.push(0..text.len());
            }
        }
        self.with_patterns(text, places)
    }

    /// Adds the matches of the patterns, and joins those that touch.
    fn with_patterns(&self, text: &str, mut places: Vec<Range<usize>>) -> Vec<Range<usize>> {
        for pattern in &self.patterns {
            places.extend(pattern.places(text.as_bytes(), PLACES_MAX));
        }
        places.retain(|place| !place.is_empty());
        places.sort_by_key(|place| place.start);
        let mut joined: Vec<Range<usize>> = Vec::new();
        for place in places {
            let place = text.floor_char_boundary(place.start)..text.ceil_char_boundary(place.end);
            match joined.last_mut() {
                Some(last) if place.start <= last.end => last.end = last.end.max(place.end),
                _ => joined.push(place),
            }
        }
        joined
    }
}
