//! Decodes keys and values for the page. It runs in the thread that reads the records.

use super::schemas::{Registry, TIMEOUT, context_of};
use chronik_core::batch::Record;
use chronik_core::metadata::{Image, Topic};
use chronik_wire::schemas::decoder::{Decoded, Decoder, Numbers, Part};
use chronik_wire::schemas::{Answer, Error, Request, Source, subject};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// The time after which records are shown as bytes. A few bytes can take long to decode. Less than the timeout for reading.
const DECODE_FOR: Duration = Duration::from_secs(5);
/// The schemas that one reading loads. Other bytes can look like thousands of ids.
const LOOK_UPS_MAX: usize = 200;

/// The name of a topic with the context of its subjects. `None` without a registry, and for internal topics: there, no bytes
/// are a schema id.
pub(super) fn qualified(image: &Image, topic: &Topic) -> Option<String> {
    let has_schemas = image.registry_topic().is_some() && !topic.internal;
    has_schemas.then(|| subject::join(context_of(image, &topic.name), &topic.name))
}

/// The registry, for a thread that may block.
pub(super) struct Blocking {
    registry: Registry,
    runtime: Handle,
    /// For all requests together. Without it, each has the usual time-out.
    deadline: Option<Instant>,
}

impl Blocking {
    pub fn new(registry: Registry) -> Self {
        Self { registry, runtime: Handle::current(), deadline: None }
    }

    pub fn within(registry: Registry, timeout: Duration) -> Self {
        Self { deadline: Some(Instant::now() + timeout), ..Self::new(registry) }
    }
}

impl Source for Blocking {
    fn ask(&mut self, request: &Request) -> Result<Answer, Error> {
        let timeout = self.deadline.map_or(TIMEOUT, |deadline| deadline.saturating_duration_since(Instant::now()));
        self.runtime.block_on(self.registry.ask_within(request.clone(), timeout))
    }
}

/// The decoding of one topic's records for one visitor.
pub(super) struct Decoding {
    source: Blocking,
    decoder: Decoder,
    /// With the context of its subjects.
    topic: String,
    deadline: Instant,
    /// Why records that may be valid were not decoded.
    pub blocker: Option<String>,
}

impl Decoding {
    /// To be called in the thread that decodes.
    pub fn new(registry: Registry, topic: String) -> Self {
        // As for `chronik consume`. The browser gets the JSON as a text, and so rounds no number.
        let decoder = Decoder::new(Numbers::Plain).with_look_ups_max(LOOK_UPS_MAX);
        let (source, deadline) = (Blocking::new(registry), Instant::now() + DECODE_FOR);
        Self { source, decoder, topic, deadline, blocker: None }
    }

    /// The name of the Protobuf message in a part that was just decoded.
    pub fn message(&self, record: &Record<'_>, part: Part) -> Option<&str> {
        self.decoder.message(&self.topic, part, record)
    }

    pub fn has_unknown_fields(&self, record: &Record<'_>, part: Part) -> bool {
        self.decoder.has_unknown_fields(&self.topic, part, record)
    }

    /// `paths` are those of the search.
    pub fn decode(&mut self, record: &Record<'_>, part: Part, paths: &[String]) -> Decoded {
        if Instant::now() > self.deadline {
            self.blocker.get_or_insert_with(|| "It took too long.".into());
            return Decoded::Plain;
        }
        let decoded = self.decoder.decode_for_paths(&mut self.source, &self.topic, part, record, paths);
        if let Decoded::Failed { why, is_transient: true, .. } = &decoded {
            self.blocker.get_or_insert_with(|| why.clone());
        }
        decoded
    }
}
