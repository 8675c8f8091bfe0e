//! `chronik consume --decode`: prints keys and values that name a schema as JSON.
//!
//! What cannot be decoded is printed as bytes, with a warning. If the registry does not answer, the command ends instead, so that a
//! group does not commit a valid record that was printed as bytes.
//!
//! A search for a field decodes also without `--decode`. If it lacks the registry for a record, it continues, and fails at its end.

use super::ConsumeArgs;
use super::format::{self, Format};
use crate::schema::registry::Registry;
use crate::schema::{contexts, in_context};
use chronik_admin::failure::{self, Failure};
use chronik_admin::filter::Filter;
use chronik_admin::java_types::JavaType;
use chronik_admin::record_json::stored;
use chronik_client::leaders::Led;
use chronik_wire::compression::records::StampedRecord;
use chronik_wire::printable;
use chronik_wire::schemas::decoder::{self, Decoded, Decoder, Numbers, Part};
use chronik_wire::schemas::subject;
use std::collections::BTreeMap;

/// Further failures are only counted. All keys of a topic may be numbers that look like ids.
pub(super) const WARNINGS_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Parts {
    All,
    Keys,
    Values,
}

pub(super) struct Decoding {
    registry: Registry,
    decoder: Decoder,
    /// The name of each topic with its context, like `:.name:orders`.
    qualified: BTreeMap<String, String>,
    keys: bool,
    values: bool,
    /// Whether keys, and values, are decoded for the filter.
    searched: [bool; 2],
    failures: usize,
    /// The keys and values that were searched as bytes: since they are not valid, and for lack of the registry.
    invalid: usize,
    unsearched: usize,
}

impl Decoding {
    /// `None` if nothing is to be decoded.
    pub fn new(
        args: &ConsumeArgs,
        topics: &[String],
        format: &Format,
        filter: &Filter,
    ) -> Result<Option<Self>, Failure> {
        // A part with a type has no schema.
        let keys = matches!(args.decode, Some(Parts::All | Parts::Keys)) && args.key_type.is_none();
        let values = matches!(args.decode, Some(Parts::All | Parts::Values)) && args.value_type.is_none();
        if args.decode.is_some() && !keys && !values {
            return Err(Failure::usage(
                "--decode has no effect on keys and values that have a type: leave out one option",
            ));
        }
        let fields = [Part::Key, Part::Value].map(|part| !filter.paths(part).is_empty());
        let searched = [keys || fields[0], values || fields[1]];
        if !searched.contains(&true) {
            if args.context.is_some() {
                return Err(Failure::usage("--context has no effect without --decode"));
            }
            return args.registry.0.refuse_without("--decode").map(|()| None);
        }
        let (keys, values) = (keys && format.prints(&format::Part::Key), values && format.prints(&format::Part::Value));
        if !keys && !values && args.grep.is_empty() && !fields.contains(&true) {
            return Err(Failure::usage("--format prints nothing that --decode decodes: add %k or %v"));
        }
        let mut registry = Registry::beside(&args.registry.0, &args.client)?;
        let contexts = match &args.context {
            Some(name) => vec![subject::split(&in_context(Some(name))).0.to_owned(); topics.len()],
            None => contexts::of_topics(&mut registry, &args.client, topics, "Name one with --context.")?,
        };
        let topics = topics.iter().zip(contexts);
        // Unless the default context is named, the registry also searches the others.
        let join = |context: &str, topic: &str| {
            if args.context.is_some() { format!(":.{context}:{topic}") } else { subject::join(context, topic) }
        };
        let qualified = topics.map(|(topic, context)| (topic.clone(), join(&context, topic))).collect();
        let decoder = Decoder::new(Numbers::Plain);
        Ok(Some(Self { registry, decoder, qualified, keys, values, searched, failures: 0, invalid: 0, unsearched: 0 }))
    }

    /// The JSON of a key or a value, for the filter. The first failure of each kind gets a warning.
    pub fn for_search(
        &mut self,
        led: &Led,
        read: &StampedRecord<'_>,
        part: Part,
        paths: &[String],
    ) -> Option<(String, decoder::Format)> {
        if !self.searched[part as usize] {
            return None;
        }
        let topic = self.qualified.get(&*led.topic).map_or(&*led.topic, String::as_str);
        match self.decoder.decode_for_paths(&mut self.registry, topic, part, &read.record, paths) {
            Decoded::Json { json, origin, .. } => Some((json, origin.format)),
            Decoded::Plain => None,
            Decoded::Failed { why, is_transient, .. } => {
                let count = if is_transient { &mut self.unsearched } else { &mut self.invalid };
                *count += 1;
                if *count == 1 {
                    let what = format!("the {} at offset {} of {led}", part.name(), read.offset);
                    failure::note(&format!(
                        "chronik: warning: {what} is searched as bytes: {}",
                        explain(&why, read, part)
                    ));
                }
                None
            }
        }
    }

    /// Fails if the search may have missed valid records.
    pub fn check_search(&self) -> Result<(), Failure> {
        match self.unsearched {
            0 => Ok(()),
            count => Err(Failure::Unavailable(format!(
                "the search is incomplete: no registry has answered for {count} of the keys and values. \
                 Repeat it, or name the registry with --registry"
            ))),
        }
    }

    /// Returns the key and the value.
    pub fn decode(&mut self, led: &Led, read: &StampedRecord<'_>) -> Result<[Decoded; 2], Failure> {
        let topic = self.qualified.get(&*led.topic).map_or(&*led.topic, String::as_str);
        let mut decode = |part: Part, is_wanted: bool| {
            if !is_wanted {
                return Ok(Decoded::Plain);
            }
            let decoded = self.decoder.decode(&mut self.registry, topic, part, &read.record);
            let Decoded::Failed { why, is_transient, .. } = &decoded else { return Ok(decoded) };
            let what = format!("the {} at offset {} of {led}", part.name(), read.offset);
            if *is_transient {
                return Err(Failure::Unavailable(format!("{what} cannot be decoded: {why}{}", type_hint(read, part))));
            }
            self.failures += 1;
            if self.failures <= WARNINGS_MAX {
                failure::note(&format!("chronik: warning: {what} is printed as bytes: {}", explain(why, read, part)));
            }
            Ok(decoded)
        };
        Ok([decode(Part::Key, self.keys)?, decode(Part::Value, self.values)?])
    }

    /// Says how many failures had no warning.
    pub fn report(&self) {
        if self.invalid > 1 {
            failure::note(&format!(
                "chronik: warning: {} keys and values could only be searched as bytes",
                self.invalid
            ));
        }
        if let Some(more @ 1..) = self.failures.checked_sub(WARNINGS_MAX) {
            failure::note(&format!(
                "chronik: warning: {more} more keys and values were printed as bytes. --json shows the reason for each."
            ));
        }
    }
}

fn explain(why: &str, read: &StampedRecord<'_>, part: Part) -> String {
    printable(why) + &type_hint(read, part)
}

/// A small `Long` begins with zeros, and so looks like the id of a schema.
fn type_hint(read: &StampedRecord<'_>, part: Part) -> String {
    match stored(read, part).map(|bytes| JavaType::Long.read(bytes)) {
        Some(Ok(long)) => format!("\n  If it is the Long {} of Java, add {} long.", long.text, JavaType::option(part)),
        _ => String::new(),
    }
}
