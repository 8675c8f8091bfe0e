//! The threads on which the page uses a Kafka client, which blocks.

use super::Error;
use crate::http::{self, refuse};
use crate::page::guard::Visitor;
use crate::page::limits::LimitForEach;
use crate::page::{Asker, Page, Person};
use chronik_client::Client;
use chronik_core::security::{Operation, Principal, Resource};
use chronik_kafka::broker::Broker;
use chronik_node::cluster::node_stream;
use hyper::StatusCode;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// For each request to a broker. Below the time-out of the browser's request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The threads of a node. People make few changes, and a search holds the records of a fetch in each.
const THREADS_MAX: usize = 16;
/// Searches take seconds. They leave this many threads to changes and views.
const THREADS_WITHOUT_SEARCHES: usize = 4;
const THREADS_PER_PERSON_MAX: usize = 2;
const _: () = assert!(THREADS_PER_PERSON_MAX < THREADS_WITHOUT_SEARCHES, "one person must not take all of them");

/// How long a request waits for a thread. The connections of its listener bound the requests that wait.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// What a thread is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::page) enum Use {
    Change,
    /// A preview, or the data of a view.
    Short,
    /// A search or a download.
    Search,
}

/// Bounds the threads of the page.
pub(in crate::page) struct Threads {
    all: Arc<Semaphore>,
    searches: Arc<Semaphore>,
    persons: LimitForEach<Principal>,
}

impl Default for Threads {
    fn default() -> Self {
        Self {
            all: Arc::new(Semaphore::new(THREADS_MAX)),
            searches: Arc::new(Semaphore::new(THREADS_MAX - THREADS_WITHOUT_SEARCHES)),
            persons: LimitForEach::new(THREADS_PER_PERSON_MAX),
        }
    }
}

impl Threads {
    /// Waits for a thread. The visitors of the admin endpoint are no persons, and share the totals only.
    async fn take(&self, person: Option<&Principal>, usage: Use) -> Result<Vec<OwnedSemaphorePermit>, http::Error> {
        // The narrowest limit comes first, so that a request that waits holds nothing of a wider one.
        let limits = [
            person.map(|person| (self.persons.of(person), "You have other searches or changes running")),
            (usage == Use::Search).then(|| (self.searches.clone(), "This node runs too many searches")),
            Some((self.all.clone(), "This node runs too many searches and changes")),
        ];
        let deadline = tokio::time::Instant::now() + WAIT_MAX;
        let mut permits = Vec::new();
        for (limit, cause) in limits.into_iter().flatten() {
            let Ok(Ok(permit)) = tokio::time::timeout_at(deadline, limit.acquire_owned()).await else {
                return refuse(
                    StatusCode::TOO_MANY_REQUESTS,
                    format!("{cause}, so this was not begun. Try again in a moment."),
                );
            };
            permits.push(permit);
        }
        Ok(permits)
    }
}

/// What a job on one of the threads can use.
pub(in crate::page) struct Work {
    pub broker: Arc<Broker>,
    /// `None` on the admin endpoint.
    pub person: Option<Person>,
    /// The client of the admin endpoint. For a person, it has the same identity and address.
    visitor: Visitor,
    /// The listener to which the admin endpoint connects.
    kafka: SocketAddr,
    runtime: Handle,
    usage: Use,
    client: Option<Client>,
    typed_name: Option<String>,
}

impl Work {
    /// A client that acts as the person. On a broker for development, it is an ordinary client of this machine.
    pub fn client(&mut self) -> Result<&mut Client, Error> {
        let client = match self.client.take() {
            Some(client) => client,
            None if self.usage == Use::Change => self.connect()?.without_repeats(),
            None => self.connect()?,
        };
        Ok(self.client.insert(client))
    }

    fn connect(&self) -> Result<Client, Error> {
        let Some(person) = &self.person else { return Ok(Client::connect(&self.kafka.to_string(), TIMEOUT)?) };
        Ok(node_stream::client_of_caller(person.requests(&self.broker), self.runtime.clone(), TIMEOUT)?)
    }

    pub fn asker(&self) -> Asker<'_> {
        self.person.as_ref().map_or(Asker::Admin(&self.visitor), Asker::Person)
    }

    /// The person, if it has this right on the cluster. The refusal names the right, which Kafka's does not.
    pub(crate) fn require_on_cluster(&self, operation: Operation) -> Result<&Person, Error> {
        let person = self.person.as_ref().ok_or_else(|| Error::Denied("This needs a login at the console.".into()))?;
        person.require(&self.broker, operation, Resource::Cluster)?;
        Ok(person)
    }

    /// Fails unless the user has typed the name of what the change destroys.
    pub(crate) fn check_typed(&self, name: &str) -> Result<(), Error> {
        if self.typed_name.as_deref() == Some(name) {
            return Ok(());
        }
        Err(Error::Invalid(format!("Nothing was changed: this destroys data, so type the name {name} to confirm it.")))
    }

    /// Runs a change. Once it has sent something, a missing answer no longer means that nothing has happened.
    pub(super) fn change<T>(
        &mut self,
        typed_name: Option<String>,
        apply: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.typed_name = typed_name;
        match apply(self) {
            Err(Error::Unavailable(why)) if self.client.as_ref().is_some_and(Client::has_sent_change) => {
                Err(Error::Unknown(why))
            }
            result => result,
        }
    }
}

impl Page {
    /// Runs a job on a thread that may block. The job ends even if its request is dropped, and keeps its thread until then.
    pub(in crate::page) async fn work<T: Send + 'static>(
        &self,
        broker: &Arc<Broker>,
        asker: Asker<'_>,
        usage: Use,
        job: impl FnOnce(&mut Work) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, http::Error> {
        let (person, visitor) = match asker {
            Asker::Admin(visitor) => (None, visitor.clone()),
            Asker::Person(person) => {
                (Some(person.clone()), Visitor { peer: person.peer, own: None, identity: (*person.identity).clone() })
            }
        };
        let permits = self.threads.take(person.as_ref().map(|person| &person.identity.principal), usage).await?;
        let (broker, runtime) = (broker.clone(), Handle::current());
        let mut work =
            Work { broker, person, visitor, kafka: self.kafka, runtime, usage, client: None, typed_name: None };
        let running = tokio::task::spawn_blocking(move || {
            let _permits = permits;
            job(&mut work)
        });
        let interrupted = if usage == Use::Change { Error::Unknown } else { Error::Unavailable };
        Ok(running.await.map_err(|why| interrupted(why.to_string()))??)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn searches_and_single_persons_leave_threads_to_others() {
        let threads = Threads::default();
        let take = async |name: usize, usage| threads.take(Some(&Principal::user(&name.to_string())), usage).await.ok();
        let mut held = Vec::new();
        for name in 0..6 {
            held.extend([take(name, Use::Search).await, take(name, Use::Search).await]);
            assert!(take(name, Use::Change).await.is_none(), "a third thread of one person");
        }
        assert!(take(6, Use::Search).await.is_none(), "a thirteenth search");
        for name in 6..10 {
            held.push(take(name, Use::Change).await);
        }
        assert_eq!(held.iter().flatten().count(), 16);
        assert!(take(10, Use::Short).await.is_none(), "a seventeenth thread");
        held.clear();
        assert!(take(0, Use::Search).await.is_some());
        assert_eq!(threads.persons.remembered(), 1, "those without a thread are forgotten");
    }
}
