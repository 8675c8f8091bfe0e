//! The dispatcher of a broker for tests: applies the rules to each request, and passes the rest to the ordinary dispatcher.
//!
//! A fault that closes the connection does so after the earlier responses were sent, and no later request is read. So it
//! affects only the request that it hits, also if the client sends several at once.

use super::apis::{self, Reading, Refused, Subject};
use super::rule::{Effect, Lost, Selection};
use super::share_sessions::ShareSessions;
use super::{Control, OBSERVER, effects};
use bytes::Bytes;
use chronik_cluster::sasl::unauthenticated::UnauthenticatedConnection;
use chronik_kafka::answer::{Answer, Close, Dispatch, Encoded, Working};
use chronik_kafka::context::ConnectionContext;
use chronik_kafka::dispatch::Dispatcher;
use chronik_kafka::{file_parts, first_batches, handlers};
use chronik_proto_kafka::api::fetch::{FetchRequest, FetchResponse};
use chronik_proto_kafka::api::produce::ProduceRequest;
use chronik_proto_kafka::api::share_fetch::ShareFetchRequest;
use chronik_proto_kafka::{Decoder, ErrorCode, Part, Request, RequestHeader, decode_response, encode_response};
use chronik_replicas::partitions::ack_latency::AckSampleSlot;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The epoch of a fetch without a session.
const NO_SESSION: i32 = -1;

pub struct WithFaults {
    pub inner: Dispatcher,
    pub control: Arc<Control>,
    share_sessions: ShareSessions,
}

impl Dispatch for WithFaults {
    fn dispatch(&mut self, frame: Bytes) -> Result<Answer, Close> {
        // A client that has not logged in may send frames that are no requests.
        if self.inner.unauthenticated()?.is_some() {
            return self.inner.dispatch(frame);
        }
        let has_rules = self.control.rules().are_live(Instant::now());
        let frame = self.with_share_session(&frame, has_rules).unwrap_or(frame);
        if !has_rules {
            return self.inner.dispatch(frame);
        }
        // The ordinary dispatcher reports what is malformed.
        let described = self.describe(&frame).filter(|(_, subject)| subject.client_id != OBSERVER);
        let Some((header, subject)) = described else { return self.inner.dispatch(frame) };
        match header.api_key {
            FetchRequest::KEY => self.fetch(frame, header, subject),
            ShareFetchRequest::KEY => self.apply_and_count::<ShareFetchRequest>(frame, header, subject, apis::acquired),
            _ => self.apply_rules(frame, subject),
        }
    }

    fn pause(&self) -> Duration {
        self.inner.pause()
    }

    fn ack_sample(&self) -> Option<&AckSampleSlot> {
        self.inner.ack_sample()
    }

    fn connection(&self) -> Option<&Arc<ConnectionContext>> {
        self.inner.connection()
    }

    fn unauthenticated(&mut self) -> Result<Option<&mut UnauthenticatedConnection>, Close> {
        self.inner.unauthenticated()
    }
}

impl WithFaults {
    pub fn new(inner: Dispatcher, control: Arc<Control>) -> Self {
        Self { inner, control, share_sessions: ShareSessions::default() }
    }

    /// A ShareFetch with all partitions of its session. `None` if the frame can stay as it is.
    fn with_share_session(&mut self, frame: &Bytes, has_rules: bool) -> Option<Bytes> {
        let is_share_fetch = frame.starts_with(&ShareFetchRequest::KEY.to_be_bytes());
        let (header, body) = is_share_fetch.then(|| self.open(frame))??;
        let mut request = apis::read(&header, body)?;
        // Each partition may need an element for its topic, too.
        let is_changed = self.share_sessions.complete(&mut request, has_rules, self.inner.elements_max / 2);
        is_changed.then(|| apis::frame(&header, &request))
    }

    /// The header of a request, and a decoder for its body.
    fn open(&self, frame: &Bytes) -> Option<(RequestHeader, Decoder)> {
        let mut input = Decoder::new(frame.clone()).with_elements_max(self.inner.elements_max);
        Some((RequestHeader::decode(&mut input).ok()?, input))
    }

    fn read<R: Request>(&self, frame: &Bytes) -> Option<R> {
        self.open(frame)
            .filter(|(header, _)| header.api_key == R::KEY)
            .and_then(|(header, body)| apis::read(&header, body))
    }

    fn describe(&self, frame: &Bytes) -> Option<(RequestHeader, Subject)> {
        let ((header, body), broker) = (self.open(frame)?, self.control.broker());
        let client_id = header.client_id.as_deref().unwrap_or_default().to_owned();
        let mut subject = Subject { api: header.api_key, client_id, ..Subject::default() };
        if let Some(api) = apis::find(header.api_key) {
            (api.describe)(Reading { header: &header, image: &broker.metadata.image() }, body, &mut subject)?;
        }
        let group = subject.groups.first().map(String::as_str);
        subject.member.take_if(|member| effects::group_of(&broker.coordinators, group, member).is_none());
        Some((header, subject))
    }

    /// While a rule needs the partitions of fetches, the client gets no session, as if the broker had no free slot for
    /// one.
    fn fetch(&mut self, mut frame: Bytes, header: RequestHeader, subject: Subject) -> Result<Answer, Close> {
        let needs_full = self.control.rules().need_full_fetches(&subject, Instant::now());
        match self.read::<FetchRequest>(&frame).filter(|_| needs_full) {
            Some(request) if request.session_epoch > 0 => {
                let response =
                    FetchResponse { error_code: ErrorCode::FETCH_SESSION_ID_NOT_FOUND.0, ..Default::default() };
                return Ok(Answer::Ready(encode_response::<FetchRequest>(
                    header.correlation_id,
                    header.api_version,
                    &response,
                )));
            }
            Some(request) => frame = apis::frame(&header, &FetchRequest { session_epoch: NO_SESSION, ..request }),
            None => {}
        }
        self.apply_and_count::<FetchRequest>(frame, header, subject, apis::fetched)
    }

    /// Applies the rules to a request for records, and counts those of the response if a rule waits for them.
    fn apply_and_count<R: Request + 'static>(
        &mut self,
        frame: Bytes,
        header: RequestHeader,
        subject: Subject,
        parts_of: fn(Reading<'_>, &R::Response) -> Vec<apis::Part>,
    ) -> Result<Answer, Close> {
        let counts = self.control.rules().await_fetched_records(R::KEY, Instant::now());
        let answer = self.apply_rules(frame, subject.clone())?;
        if !counts {
            return Ok(answer);
        }
        let control = self.control.clone();
        Ok(then(answer, async move |encoded| {
            let Some(response) = in_memory(encoded).await? else { return Ok(None) };
            if let Ok((_, read)) = decode_response::<R>(response.slice(4..), header.api_version) {
                let parts = parts_of(Reading { header: &header, image: &control.broker().metadata.image() }, &read);
                control.rules().count(&Subject { parts, ..subject });
            }
            Ok(Some([Part::Bytes(response)].into_iter().collect()))
        }))
    }

    fn apply_rules(&mut self, frame: Bytes, subject: Subject) -> Result<Answer, Close> {
        let decided = self.control.rules().decide(&subject, Instant::now());
        let Some((effect, selection)) = decided else { return self.pass(frame, &subject) };
        let api = handlers::find(subject.api).map_or("unknown", |api| api.name);
        tracing::info!(api, client_id = subject.client_id, "a rule of /faults hits a request: {effect}");
        match effect {
            Effect::Error(code) => self.refuse(frame, subject, &selection, code),
            Effect::Delay(delay) => Ok(then(self.pass(frame, &subject)?, async move |encoded| {
                tokio::time::sleep(delay).await;
                Ok(encoded)
            })),
            Effect::Lose(Lost::Request) => Ok(close(Answer::Nothing, "a rule of /faults has lost a request")),
            Effect::Lose(Lost::Response) => {
                Ok(close(self.pass(frame, &subject)?, "a rule of /faults has lost a response"))
            }
            Effect::LeaderChange => {
                let selected = subject.parts.iter().filter(|part| selection.contains(&part.topic, part.partition));
                let partitions = selected.filter_map(|part| Some((part.topic.clone(), part.partition?))).collect();
                let answer = working(self.refuse(frame, subject, &selection, ErrorCode::NOT_LEADER_OR_FOLLOWER)?);
                // In a task, since the change must also happen if the client disconnects.
                let changed = tokio::spawn(effects::change_leaders(self.control.requests.clone(), partitions));
                Ok(Answer::Exclusive(Box::pin(async move {
                    let response = answer.await;
                    // The task logs its failure.
                    let _ = changed.await;
                    response
                })))
            }
            Effect::Expire(_) => {
                if let Some((group, member)) = subject.groups.first().zip(subject.member.clone()) {
                    effects::expire(&self.control.broker().coordinators, group, vec![member]);
                }
                self.pass(frame, &subject)
            }
        }
    }

    /// Lets the broker handle a request.
    fn pass(&mut self, frame: Bytes, subject: &Subject) -> Result<Answer, Close> {
        self.control.rules().count(subject);
        self.inner.dispatch(frame)
    }

    fn refuse(
        &mut self,
        frame: Bytes,
        mut subject: Subject,
        selection: &Selection,
        code: ErrorCode,
    ) -> Result<Answer, Close> {
        let image = self.control.broker().metadata.image();
        let refused = self.open(&frame).and_then(|(header, body)| {
            (apis::find(header.api_key)?.refuse)(Reading { header: &header, image: &image }, body, selection, code)
        });
        let Some(Refused { rest, respond }) = refused else { return self.inner.dispatch(frame) };
        self.control.broker().metrics.api(subject.api).error(code.0);
        subject.parts.retain(|part| !selection.contains(&part.topic, part.partition));
        let rest = rest.map(|rest| self.pass(rest, &subject)).transpose()?.unwrap_or(Answer::Nothing);
        let produce = self.read::<ProduceRequest>(&frame);
        if let Some(request) = &produce {
            let is_refused = |topic: &str, partition| selection.contains(topic, Some(partition));
            first_batches::record_refused_by_rule(self.control.broker(), request, is_refused, code);
        }
        if produce.is_some_and(|request| request.acks == 0) {
            // As in Kafka: it is the only way to tell the producer.
            return Ok(close(rest, "a rule of /faults has refused records with acks=0"));
        }
        Ok(then(rest, async move |rest| {
            let response = respond(in_memory(rest).await?.map(|rest| rest.slice(4..)));
            response.map(Some).ok_or_else(|| Close("internal error: the broker's own response cannot be read".into()))
        }))
    }
}

/// A response with its length prefix. **Copies.**
async fn in_memory(encoded: Option<Encoded>) -> Result<Option<Bytes>, Close> {
    let Some(encoded) = encoded else { return Ok(None) };
    file_parts::read_all(encoded).await.map(Some).map_err(|why| Close(format!("records cannot be read: {why}")))
}

fn working(answer: Answer) -> Working {
    match answer {
        Answer::Ready(encoded) => Box::pin(ready(Ok(Some(encoded)))),
        Answer::Nothing => Box::pin(ready(Ok(None))),
        Answer::Later(working) | Answer::InOrder(working) | Answer::Exclusive(working) => working,
    }
}

/// Changes the response of an answer when it is complete.
fn then<Changed: Future<Output = Result<Option<Encoded>, Close>> + Send>(
    answer: Answer,
    change: impl FnOnce(Option<Encoded>) -> Changed + Send + 'static,
) -> Answer {
    let kind = match answer {
        Answer::InOrder(_) => Answer::InOrder,
        Answer::Exclusive(_) => Answer::Exclusive,
        Answer::Ready(_) | Answer::Nothing | Answer::Later(_) => Answer::Later,
    };
    let response = working(answer);
    kind(Box::pin(async move { change(response.await?).await }))
}

/// Closes the connection in the place of the response.
fn close(answer: Answer, why: &'static str) -> Answer {
    let response = working(answer);
    Answer::Exclusive(Box::pin(async move { response.await.and(Err(Close(why.into()))) }))
}
