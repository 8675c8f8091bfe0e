//! `chronik consume --decode`: prints keys and values that name a schema as JSON.
//!
//! What cannot be decoded is printed as bytes, with a warning. If the registry does not answer, the command ends instead, so that a
//! group does not commit a valid record that was printed as bytes.

use super::ConsumeArgs;
use super::format::{self, Format};
use crate::output::{self, Failure, printable};
use crate::schema::registry::Registry;
use crate::schema::{contexts, in_context};
use chronik_client::compression::records::StampedRecord;
use chronik_client::leaders::Led;
use chronik_client::schemas::decoder::{Decoded, Decoder, Numbers, Part};
use chronik_client::schemas::subject;
use std::collections::BTreeMap;

/// Further failures are only counted. All keys of a topic may be numbers that look like ids.
const WARNINGS_MAX: usize = 10;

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
    failures: usize,
}

impl Decoding {
    /// `None` without `--decode`.
    pub fn new(args: &ConsumeArgs, format: &Format) -> Result<Option<Self>, Failure> {
        let Some(parts) = args.decode else { return args.registry.0.refuse_without("--decode").map(|()| None) };
        let keys = parts != Parts::Values && format.prints(&format::Part::Key);
        let values = parts != Parts::Keys && format.prints(&format::Part::Value);
        if !keys && !values {
            return Err(Failure::usage("--format prints nothing that --decode decodes: add %k or %v"));
        }
        let mut registry = Registry::beside(&args.registry.0, &args.client)?;
        let contexts = match &args.context {
            Some(name) => vec![subject::split(&in_context(Some(name))).0.to_owned(); args.topics.len()],
            None => contexts::of_topics(&mut registry, &args.client, &args.topics, "Name one with --context.")?,
        };
        let topics = args.topics.iter().zip(contexts);
        // Unless the default context is named, the registry also searches the others.
        let join = |context: &str, topic: &str| {
            if args.context.is_some() { format!(":.{context}:{topic}") } else { subject::join(context, topic) }
        };
        let qualified = topics.map(|(topic, context)| (topic.clone(), join(&context, topic))).collect();
        Ok(Some(Self { registry, decoder: Decoder::new(Numbers::Plain), qualified, keys, values, failures: 0 }))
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
                return Err(Failure::Unavailable(format!("{what} cannot be decoded: {why}")));
            }
            self.failures += 1;
            if self.failures <= WARNINGS_MAX {
                output::note(&format!("chronik: warning: {what} is printed as bytes: {}", printable(why)));
            }
            Ok(decoded)
        };
        Ok([decode(Part::Key, self.keys)?, decode(Part::Value, self.values)?])
    }

    /// Says how many failures had no warning.
    pub fn report(&self) {
        if let Some(more @ 1..) = self.failures.checked_sub(WARNINGS_MAX) {
            output::note(&format!(
                "chronik: warning: {more} more keys and values were printed as bytes. --json shows the reason for each."
            ));
        }
    }
}
