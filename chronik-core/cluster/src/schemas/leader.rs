//! Runs a request on the leader of the registry's topic, or on the controller while there is no topic.
//!
//! **A former leader must not answer from its old state.** It may not know that another node leads, and clients do not repeat a
//! request after 404. So before it gives an answer that a later write could have made wrong, it commits a record. Only answers that
//! name an existing version or id need no such confirmation.

use super::access::Access;
use super::reading::is_fallback;
use super::routing::unanswered;
use super::{Registry, SchemaKind, unavailable};
use crate::coordinators::shard::Shard;
use chronik_core::metadata::controller::{self, Decision};
use chronik_core::names::SCHEMAS;
use chronik_core::schemas::{Command, Done, Limits, State, decide};
use chronik_core::security::Operation;
use chronik_core::time::Monotonic;
use chronik_replicas::metadata::ProposeError;
use chronik_wire::schemas::{Answer, Error, LATEST, Request, code, subject};
use futures_util::future::BoxFuture;
use std::convert::Infallible;
use std::sync::{Arc, Weak};

/// A strong reference would keep the replies of a stopped coordinator from failing.
type WeakShard = Weak<Shard<SchemaKind>>;

/// One request, with all that is needed to decide it.
pub(super) struct Work {
    pub registry: Arc<Registry>,
    pub access: Arc<Access>,
    pub request: Arc<Request>,
    /// The request's subject or scope in its stored form; empty if it has none.
    pub subject: String,
    /// `None` without a topic.
    shard: Option<WeakShard>,
    /// See [`State::highest_id`].
    pub skipped: i32,
    pub deadline: Monotonic,
}

/// What follows from a request.
pub(super) enum Step {
    Answer(Answer),
    Write(Command),
}

fn has_moved() -> Error {
    unavailable("its leader is changing, or loads the schemas")
}

impl Work {
    /// Reads the state under its lock: keep it short.
    pub fn read<R>(&self, look: impl FnOnce(&State) -> Result<R, Error>) -> Result<R, Error> {
        match &self.shard {
            Some(shard) => shard.upgrade().ok_or_else(has_moved)?.read(|coordinator| look(coordinator.state())),
            None => look(&State::default()),
        }
    }

    pub fn context(&self) -> &str {
        subject::split(&self.subject).0
    }

    /// Checks the rights that do not depend on the state.
    fn authorize(&self) -> Result<(), Error> {
        use Request::*;
        let (access, request, subject) = (&self.access, &*self.request, self.subject.as_str());
        match request {
            Register { schema, .. } | Find { schema, .. } | Check { schema, .. } => {
                let operation = if request.is_write() { Operation::Write } else { Operation::Describe };
                access.require(request, operation, subject)?;
                let mut referenced =
                    schema.references.iter().map(|it| subject::referenced(self.context(), &it.subject));
                let hidden = referenced.find(|referenced| !access.shows(referenced));
                hidden.map_or(Ok(()), |hidden| access.require(request, Operation::Describe, &hidden))
            }
            Version { .. } | ReferencedBy { .. } | WithMetadata { .. } | Versions { .. } => {
                access.require(request, Operation::Describe, subject)
            }
            DeleteSubject { .. } | DeleteVersion { .. } => access.require(request, Operation::Delete, subject),
            _ if request.is_about_settings() => self.authorize_settings(),
            // They show only what the client may see.
            _ => Ok(()),
        }
    }

    fn step(&self) -> Result<Step, Error> {
        let subject = self.subject.clone();
        match *self.request {
            Request::Register { .. } | Request::Find { .. } | Request::Check { .. } => self.compare(),
            Request::DeleteSubject { permanent, .. } => {
                Ok(Step::Write(Command::Delete { subject, version: None, is_permanent: permanent }))
            }
            Request::DeleteVersion { version, permanent, .. } => {
                Ok(Step::Write(Command::Delete { subject, version: Some(version), is_permanent: permanent }))
            }
            _ if self.request.is_about_settings() => self.settings(),
            _ => self.look_up().map(Step::Answer),
        }
    }

    /// The answer after a write.
    fn finish(&self, done: Done) -> Result<Step, Error> {
        Ok(Step::Answer(match (done, &*self.request) {
            (Done::Registered(found), _) => self.answer_with(&found)?,
            (Done::Deleted(versions), Request::DeleteVersion { .. }) => Answer::Number(versions.into_iter().sum()),
            (Done::Deleted(versions), _) => Answer::Numbers(versions),
            (done, _) => self.after_settings(done)?,
        }))
    }

    /// Whether this outcome could be wrong if another node leads.
    fn needs_confirmation(&self, outcome: &Result<Answer, Error>) -> bool {
        match (outcome, &*self.request) {
            (Err(why), _) => matches!(why.status(), 404 | 409 | 422),
            (Ok(Answer::Resolved(resolved)), Request::Resolve { subject, .. }) => {
                self.access.is_node() && !subject::split(subject).1.is_empty() && !resolved.subjects.contains(subject)
            }
            (Ok(_), Request::Find { .. } | Request::ByGuid { .. }) => false,
            (Ok(Answer::Schema(found)), Request::ById { max_id: false, .. }) if is_fallback(&self.request, found) => {
                self.read(|state| Ok(state.named_contexts().next().is_some())).unwrap_or(true)
            }
            (Ok(_), Request::ById { max_id, .. }) => *max_id,
            (Ok(_), Request::Version { version, .. }) => *version == LATEST,
            (Ok(_), request) => !request.is_write(),
        }
    }

    async fn confirm(&self) -> Result<(), Error> {
        let Some(shard) = &self.shard else { return Ok(()) };
        let confirmed = {
            let shard = shard.upgrade().ok_or_else(has_moved)?;
            // No other node can lead a partition that has no other replica.
            if shard.partition().with_leader(|leader| leader.replicas().followers().next().is_none()) == Some(true) {
                return Ok(());
            }
            shard.request(|coordinator, _, key| coordinator.confirm(key))
        };
        confirmed.await.map_err(|_| has_moved())??;
        Ok(())
    }

    async fn write(&self, command: Command) -> Result<Done, Error> {
        let Some(shard) = &self.shard else {
            // A request that would be refused creates no topic.
            decide(&State::default(), Limits::default(), &command)?;
            return Err(self.registry.create_topic().await);
        };
        let stored =
            shard.upgrade().ok_or_else(has_moved)?.request(|coordinator, _, key| coordinator.execute(command, key));
        match stored.await {
            Ok(Err(why)) if why.code == code::OUTCOME_UNKNOWN => {
                Err(unanswered(&self.request, "too few replicas of __chronik_schemas are in sync"))
            }
            Ok(done) => Ok(done?),
            Err(_) => Err(unanswered(&self.request, "its leader has changed")),
        }
    }

    /// Runs a step here if it is short, and otherwise in the blocking pool.
    async fn run(self: &Arc<Self>, done: Option<Done>) -> Result<Step, Error> {
        use Request::*;
        let (registry, is_serialized) = (&self.registry, self.request.is_serialized());
        let permits = match *self.request {
            Register { .. } | Find { .. } | Check { .. } if done.is_none() => {
                if !is_serialized && let Some(answer) = self.find_equal_text()? {
                    return Ok(Step::Answer(answer));
                }
                Some(&registry.checks)
            }
            Subjects { .. } | Schemas { .. } | Contexts { .. } | WithSettings { .. } | WithMetadata { .. } => {
                Some(&registry.reads)
            }
            _ => is_serialized.then_some(&registry.reads),
        };
        let work = self.clone();
        let step = move || done.map_or_else(|| work.step(), |done| work.finish(done));
        match permits {
            Some(permits) => registry.compute(permits, Box::new(step)).await,
            None => step(),
        }
    }

    async fn answer(self: &Arc<Self>) -> Result<Answer, Error> {
        let mut done = None;
        loop {
            match self.run(done).await? {
                Step::Answer(answer) => return Ok(answer),
                Step::Write(command) => done = Some(self.write(command).await?).filter(|it| *it != Done::Outdated),
            }
        }
    }
}

impl Registry {
    /// `is_enabled`: the node that the client has asked has the registry switched on.
    pub(super) fn lead<'a>(
        self: &'a Arc<Self>,
        access: &'a Arc<Access>,
        request: &'a Arc<Request>,
        is_enabled: bool,
        deadline: Monotonic,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move {
            let (shard, skipped) = self.own_shard()?;
            if shard.is_none() {
                self.check_empty(is_enabled).await?;
            }
            let (registry, access, subject) = (self.clone(), access.clone(), request.stored_subject()?);
            let work = Arc::new(Work { registry, access, request: request.clone(), subject, shard, skipped, deadline });
            work.authorize()?;
            let outcome = work.answer().await;
            if work.needs_confirmation(&outcome) {
                work.confirm().await?;
            }
            outcome
        })
    }

    /// The loaded coordinator, unless there is no topic, and the ids that were skipped until its epoch.
    pub(super) fn own_shard(&self) -> Result<(Option<WeakShard>, i32), Error> {
        let image = self.metadata.image();
        let Some(topic) = image.registry_topic() else { return Ok((None, image.schema_ids_skipped())) };
        let facts = topic.partition(0).filter(|facts| facts.leader == Some(self.peers.own)).ok_or_else(has_moved)?;
        let shard = self.coordinators.find_partition(topic, 0).map_err(|_| {
            // The log may have just been opened.
            self.coordinators.update(image.clone());
            has_moved()
        })?;
        if !shard.is_loaded() || facts.leader_epoch != shard.epoch() {
            return Err(has_moved());
        }
        Ok((Some(Arc::downgrade(&shard)), image.schema_ids_skipped()))
    }

    /// Checks that the registry is on, and that the newest metadata has no topic for it.
    async fn check_empty(&self, is_enabled: bool) -> Result<(), Error> {
        if !is_enabled && !self.is_enabled {
            let remedy = "Set registry.listen in the broker's configuration, or start `chronik dev --registry`.";
            return Err(Error::new(code::OFF, format!("The schema registry is switched off. {remedy}")));
        }
        if self.metadata.image().topic(SCHEMAS).is_some_and(|topic| !topic.internal) {
            let why = format!("The schema registry needs the name {SCHEMAS}, which another topic has.");
            return Err(Error::new(code::OFF, format!("{why} Copy its records to a new topic, and delete it.")));
        }
        let Some(client) = &self.peers.controller_client else { return Ok(()) };
        let exists =
            |image: &chronik_core::metadata::Image| Decision::new(Vec::new(), image.registry_topic().is_some());
        match client.is_controller()
            && matches!(self.metadata.propose_infallible::<_, Infallible>(exists).await, Ok(false))
        {
            true => Ok(()),
            false => Err(has_moved()),
        }
    }

    /// Returns the error for the request, which is repeated then.
    async fn create_topic(&self) -> Error {
        let (replicas, id) = (self.replicas, self.runtime.topic_id());
        match self.metadata.propose(move |image| controller::create_registry_topic(image, replicas, id)).await {
            Ok(()) => has_moved(),
            Err(ProposeError::Refused(why)) => unavailable(why),
            Err(why) => unavailable(format_args!("{SCHEMAS} cannot be created: {why}")),
        }
    }
}
