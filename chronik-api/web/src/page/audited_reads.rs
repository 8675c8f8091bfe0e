//! The searches and downloads of persons, and their events in the audit log.
//!
//! A search has many requests, and more while it shows new records. The browser gives them the same parameter `run`, and only
//! the first has an event. **A client cannot read without an event:** the node remembers what it has recorded, and another topic,
//! filter or result has its own.

use super::changes::Error;
use super::{Asker, Page, Person};
use crate::http::{self, Answer};
use chronik_core::security::{Operation, Resource};
use chronik_kafka::broker::Broker;
use chronik_runtime::lock;
use hyper::StatusCode;
use std::collections::VecDeque;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// The runs that a node remembers. One that it has forgotten gets another event.
const RUNS_MAX: usize = 4_096;
/// As long as a session lasts.
const REMEMBERED_FOR: Duration = Duration::from_secs(8 * 60 * 60);
/// The parameters that differ between the requests of a run.
const POSITIONS: [&str; 5] = ["before", "from", "until", "partition", "offsets"];

#[derive(Clone, Copy, Hash)]
pub(super) enum Read {
    Search,
    Download,
}

/// The runs that have an event.
#[derive(Default)]
pub(super) struct Runs {
    hasher: RandomState,
    /// The oldest first. It is locked only to find or add an entry.
    recorded: Mutex<VecDeque<(u64, Instant)>>,
}

impl Runs {
    /// Whether a request needs an event. `facts` are those of the event that the query does not have.
    fn is_new(&self, facts: impl Hash, query: &str) -> bool {
        let parameters = form_urlencoded::parse(query.as_bytes()).filter(|(name, _)| !POSITIONS.contains(&&**name));
        let parameters = Vec::from_iter(parameters);
        if !parameters.iter().any(|(name, value)| name == "run" && !value.is_empty()) {
            return true;
        }
        let run = self.hasher.hash_one((facts, parameters));
        let mut recorded = lock(&self.recorded);
        if recorded.iter().rfind(|(other, _)| *other == run).is_some_and(|(_, at)| at.elapsed() < REMEMBERED_FOR) {
            return false;
        }
        if recorded.len() == RUNS_MAX {
            recorded.pop_front();
        }
        recorded.push_back((run, Instant::now()));
        true
    }
}

impl Page {
    pub(super) async fn read_as(
        &self,
        broker: &Arc<Broker>,
        person: &Person,
        read: Read,
        topic: &str,
        query: &str,
    ) -> Answer {
        let (asker, resource) = (Asker::Person(person), Resource::Topic(topic));
        // The leaders check it again. Before them, the answer could tell that a topic exists.
        let allowed = person.require(broker, Operation::Read, resource);
        let is_denied = allowed.is_err();
        let answer = match (allowed, read) {
            (Err(refusal), _) => Err(refusal),
            (Ok(()), Read::Search) => self.records(broker, asker, topic, query).await,
            (Ok(()), Read::Download) => self.download(broker, asker, topic, query).await,
        };
        let status = answer.as_ref().err().map(|error| error.0);
        let principal = person.identity.principal.to_string();
        if self.runs.is_new((principal, person.peer.ip(), read, is_denied, status), query) {
            let failure = answer.as_ref().err().map(|error| audited(error, is_denied));
            let (route, action) = match read {
                Read::Search => ("GET /page/records", "search"),
                Read::Download => ("GET /page/download", "download"),
            };
            let result = failure.as_ref().map_or(Ok(()), Err);
            self.audit(broker, asker, route, action, resource.type_and_name(), topic.to_owned(), result);
        }
        answer
    }
}

fn audited(http::Error(status, why): &http::Error, is_denied: bool) -> Error {
    match *status {
        _ if is_denied => Error::Denied("the user lacks the right Read".into()),
        // The message may quote what the person searches for.
        StatusCode::BAD_REQUEST => Error::Invalid("a parameter is wrong".into()),
        _ => http::Error(*status, why.clone()).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_further_requests_of_a_run_have_no_event() {
        let runs = Runs::default();
        assert!(runs.is_new("ann", "name=a&run=1&before=0:90"));
        assert!(!runs.is_new("ann", "name=a&run=1&from=0:90"));
        for (person, query) in [
            ("bob", "name=a&run=1"),
            ("ann", "name=a&run=2"),
            ("ann", "name=b&run=1"),
            ("ann", "name=a&run=1&text=x"),
            ("ann", "name=a&run="),
            ("ann", "name=a&run="),
        ] {
            assert!(runs.is_new(person, query), "{person} {query}");
        }
        tokio::time::advance(REMEMBERED_FOR).await;
        assert!(runs.is_new("ann", "name=a&run=1"));
        assert!(!runs.is_new("ann", "name=a&run=1"));
    }
}
