//! `chronik consume --key-type` and `--value-type`: prints what the serializers of Java have written.

use super::decode::WARNINGS_MAX;
use super::format::{self, Format};
use chronik_admin::failure::{self, Failure};
use chronik_admin::filter::{Filter, Types};
use chronik_admin::java_types::JavaType;
use chronik_admin::record_json::{Readable, stored};
use chronik_client::leaders::Led;
use chronik_wire::compression::records::StampedRecord;
use chronik_wire::schemas::decoder::Part;

pub(super) struct Typing {
    types: Types,
    /// Whether the format prints keys, and values.
    is_printed: [bool; 2],
    /// The keys and values that do not fit their type.
    misfits: usize,
}

impl Typing {
    /// Refuses a type that would have no effect.
    pub fn new(format: &Format, filter: &Filter) -> Result<Self, Failure> {
        let is_printed = [format.prints(&format::Part::Key), format.prints(&format::Part::Value)];
        for (part, placeholder) in [(Part::Key, "%k"), (Part::Value, "%v")] {
            if filter.type_of(part).is_some() && !is_printed[part as usize] && !filter.looks_at(part) {
                return Err(Failure::usage(format!(
                    "{} has no effect, since no {} is printed or searched: add {placeholder} to --format",
                    JavaType::option(part),
                    part.name()
                )));
            }
        }
        Ok(Self { types: [Part::Key, Part::Value].map(|part| filter.type_of(part)), is_printed, misfits: 0 })
    }

    /// Warns of a key or a value that does not fit its type. A search must also say it of records that it does not print.
    pub fn check(&mut self, led: &Led, read: &StampedRecord<'_>) {
        for part in [Part::Key, Part::Value] {
            let Some((of_type, bytes)) = self.types[part as usize].zip(stored(read, part)) else { continue };
            let Err(why) = of_type.read(bytes) else { continue };
            self.misfits += 1;
            if self.misfits <= WARNINGS_MAX {
                let what = format!("the {} at offset {} of {led}", part.name(), read.offset);
                failure::note(&format!("chronik: warning: {what} is taken as bytes: {why}"));
            }
        }
    }

    /// Replaces what is printed of the key and the value, if they have a type.
    pub fn apply(&self, read: &StampedRecord<'_>, parts: &mut [Readable; 2]) {
        for part in [Part::Key, Part::Value].into_iter().filter(|part| self.is_printed[*part as usize]) {
            let Some((of_type, bytes)) = self.types[part as usize].zip(stored(read, part)) else { continue };
            parts[part as usize] = Readable::of_type(of_type, bytes);
        }
    }

    /// Says how many keys and values had no warning.
    pub fn report(&self) {
        if let Some(more @ 1..) = self.misfits.checked_sub(WARNINGS_MAX) {
            failure::note(&format!("chronik: warning: {more} more keys and values do not fit their type"));
        }
    }
}
