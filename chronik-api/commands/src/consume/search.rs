//! The search of `chronik consume`: its filter, and the hints that say why it finds nothing.

use super::decode::Decoding;
use chronik_admin::failure;
use chronik_admin::filter::Filter;
use chronik_admin::java_types::JavaType;
use chronik_client::leaders::Led;
use chronik_schema::framing;
use chronik_wire::compression::records::StampedRecord;
use chronik_wire::printable;
use chronik_wire::schemas::decoder::Part;

const ADD_DECODE: &str =
    "some values seem to have a schema. --grep sees their numbers and field names only with --decode";

pub(super) struct Search {
    filter: Filter,
    /// Whether `--grep` sees values only as they are stored.
    greps_stored_values: bool,
    has_met_schema: bool,
    has_found: bool,
    /// The hints that were printed while the command waited for new records.
    said: Option<Vec<String>>,
}

impl Search {
    pub fn new(filter: Filter, greps_without_decode: bool) -> Self {
        let is_decoded = filter.type_of(Part::Value).is_some() || !filter.paths(Part::Value).is_empty();
        let greps_stored_values = greps_without_decode && !is_decoded;
        Self { filter, greps_stored_values, has_met_schema: false, has_found: false, said: None }
    }

    pub fn matches(&mut self, led: &Led, read: &StampedRecord<'_>, mut decoding: Option<&mut Decoding>) -> bool {
        let record = &read.record;
        if self.greps_stored_values && !self.has_met_schema {
            self.has_met_schema = record.value.is_some_and(|value| framing::split(value).is_ok())
                || record.headers().any(|header| header.key == Part::Value.header().as_bytes());
        }
        let is_match =
            self.filter.matches(record, &mut |part, paths| decoding.as_mut()?.for_search(led, read, part, paths));
        self.has_found |= is_match;
        is_match
    }

    /// Prints the hints the first time that the command waits for records. Without an end, the user would never see them.
    pub fn hint_while_waiting(&mut self, clear_line: impl FnOnce()) {
        if self.said.is_none() {
            clear_line();
            self.said = Some(self.print_hints());
        }
    }

    /// Prints the hints that were not printed before, and returns them.
    pub fn print_hints(&self) -> Vec<String> {
        let mut hints: Vec<String> = self.filter.hints(JavaType::option).into_iter().filter_map(|it| it.text).collect();
        if self.has_met_schema && !self.has_found {
            hints.push(ADD_DECODE.into());
        }
        hints.retain(|hint| !self.said.as_ref().is_some_and(|said| said.contains(hint)));
        for hint in &hints {
            failure::note(&format!("chronik: hint: {}", printable(hint)));
        }
        hints
    }
}
