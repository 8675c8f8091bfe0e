//! Uncut records by their offsets, as the lines of `chronik consume --json`.
//!
//! A request names offsets of one partition. The response has the records at the first few of them, and [`DONE`] says how many
//! offsets that are. The browser asks again for the others. An offset without a record has no line. Nor has a record of
//! an aborted or undecided transaction, unless the request asks for these.

use super::changes::Use;
use super::decoding::{self, Decoding};
use super::limits::LimitForEach;
use super::records::READ_FOR;
use super::schemas::Registry;
use super::search::RECORDS_TIMEOUT;
use super::stored::{self, RECORD_BYTES_MAX, Taker, too_large};
use super::{Asker, Page, no_topic, query};
use crate::http::{Answer, Error, Response, protected, refuse};
use crate::records::pieces::{self, STALL_MAX};
use bytes::Bytes;
use chronik_admin::filter::Types;
use chronik_admin::record_json::json_line;
use chronik_client::Client;
use chronik_client::leaders::Led;
use chronik_client::uncommitted::Uncommitted;
use chronik_core::ids::LogId;
use chronik_core::security::Principal;
use chronik_kafka::broker::Broker;
use chronik_wire::compression::records::StampedRecord;
use chronik_wire::schemas::decoder::Decoded;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::StatusCode;
use hyper::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, HeaderValue};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{timeout, timeout_at};

/// The header with the number of offsets that a response has dealt with, from the lowest.
const DONE: &str = "x-chronik-offsets";
/// The header with the number of uncommitted records that a response has left out.
const LEFT_OUT: &str = "x-chronik-left-out";
/// The offsets of one request: as many as the page keeps records.
const OFFSETS_MAX: usize = 500;
/// A response ends with the line that reaches this size.
const ANSWER_BYTES: usize = 2 << 20;
/// The responses that a node prepares or sends at a time. It bounds their memory. Each is for another person.
const DOWNLOADS_MAX: usize = 4;
/// How long a further request waits. With [`RECORDS_TIMEOUT`], it is below the timeout of the browser.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(4);
/// The time for sending a response. The page has given up by then.
const SEND_WITHIN: Duration = Duration::from_secs(15);

/// A complete body, or the pieces of a download.
pub(crate) type PageBody = UnsyncBoxBody<Bytes, Infallible>;

/// The parameters of a request.
#[derive(Default)]
struct Asked {
    /// The id of the topic in which the offsets were found.
    id: Option<String>,
    partition: i32,
    offsets: BTreeSet<i64>,
    decodes: bool,
    has_uncommitted: bool,
    types: Types,
}

impl Asked {
    fn parse(query: &str) -> Result<Self, String> {
        let mut asked = Self::default();
        asked.types = query::read(query, |parameter| {
            match parameter.name {
                "id" => asked.id = Some(parameter.value.to_owned()),
                "partition" => asked.partition = parameter.parse("a number")?,
                "offsets" => {
                    let offsets: Result<_, _> = parameter.value.split(',').map(str::parse).collect();
                    asked.offsets = offsets.map_err(|_| parameter.wrong("a list of numbers"))?;
                }
                "decode" => asked.decodes = parameter.parse("true or false")?,
                "uncommitted" => asked.has_uncommitted = parameter.parse("true or false")?,
                _ => {}
            }
            Ok(())
        })?;
        if !(1..=OFFSETS_MAX).contains(&asked.offsets.len()) {
            return Err(format!("it names {} offsets, but must name 1 to {OFFSETS_MAX}", asked.offsets.len()));
        }
        Ok(asked)
    }
}

/// Bounds the downloads of a node.
pub(super) struct Limiter {
    all: Arc<Semaphore>,
    /// Visitors of the admin endpoint may have no names, so their addresses tell them apart.
    own: LimitForEach<(Principal, Option<IpAddr>)>,
}

/// The permits of one response.
type DownloadPermit = [OwnedSemaphorePermit; 2];

impl Default for Limiter {
    fn default() -> Self {
        Self { all: Arc::new(Semaphore::new(DOWNLOADS_MAX)), own: LimitForEach::new(1) }
    }
}

impl Limiter {
    /// The error is a message for users.
    async fn take(&self, asker: Asker<'_>) -> Result<DownloadPermit, String> {
        let who = match asker {
            Asker::Admin(visitor) => (visitor.identity.principal.clone(), Some(visitor.peer.ip())),
            Asker::Person(person) => (person.identity.principal.clone(), None),
        };
        let deadline = tokio::time::Instant::now() + PERMIT_TIMEOUT;
        let Ok(Ok(own)) = timeout_at(deadline, self.own.of(&who).acquire_owned()).await else {
            return Err("another download of yours is running".into());
        };
        let Ok(Ok(of_node)) = timeout_at(deadline, self.all.clone().acquire_owned()).await else {
            return Err(format!("this node is busy with {DOWNLOADS_MAX} other downloads"));
        };
        Ok([own, of_node])
    }
}

/// The body of a response. Its permit is released when it has been sent or given up.
struct Lines {
    text: String,
    _permit: DownloadPermit,
}

impl AsRef<[u8]> for Lines {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

/// One request, in the thread that reads.
struct Download<'a> {
    led: &'a Led,
    types: Types,
    decoding: Option<Decoding>,
    has_uncommitted: bool,
    left_out: usize,
    lines: Lines,
    deadline: Instant,
}

impl Taker for Download<'_> {
    fn take(&mut self, read: &StampedRecord<'_>, state: Option<Uncommitted>) -> Result<(), String> {
        if state.is_some() && !self.has_uncommitted {
            self.left_out += 1;
            return Ok(());
        }
        let StampedRecord { offset, record, .. } = read;
        let mut decoded_bytes = 0;
        let line = json_line(self.led, read, state, self.types, |part| {
            let Some(decoding) = &mut self.decoding else { return Decoded::Plain };
            let decoded = decoding.decode(record, part, &[]);
            if let Decoded::Json { json, .. } = &decoded {
                decoded_bytes += json.len();
            }
            if decoded_bytes > RECORD_BYTES_MAX { Decoded::Plain } else { decoded }
        });
        if decoded_bytes > RECORD_BYTES_MAX {
            return Err(too_large(*offset));
        }
        if let Some(why) = self.decoding.as_ref().and_then(|decoding| decoding.blocker.as_ref()) {
            return Err(format!("the record at offset {offset} was not decoded: {}", why.trim_end_matches('.')));
        }
        self.lines.text.extend([&line, "\n"]);
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.lines.text.len() >= ANSWER_BYTES || Instant::now() >= self.deadline
    }
}

impl Page {
    pub(super) async fn download(&self, broker: &Arc<Broker>, asker: Asker<'_>, name: &str, query: &str) -> Answer {
        let image = broker.metadata.image();
        let Some(topic) = image.topic(name) else { return no_topic(name, matches!(asker, Asker::Person(_))) };
        let Asked { id, partition, mut offsets, decodes, has_uncommitted, types } =
            Asked::parse(query).map_err(|why| query::impossible("download", why))?;
        if id.is_some_and(|id| id != topic.id.to_string()) {
            let why = format!("Topic {name} was deleted and created again, so the list is outdated. Search again.");
            return refuse(StatusCode::CONFLICT, why);
        }
        let Some(facts) = topic.partition(partition) else {
            return refuse(StatusCode::NOT_FOUND, format!("Topic {name} has no partition {partition}."));
        };
        let unavailable = |why: String| {
            let why = format!("Partition {partition} was not read: {why}. Try again in a moment.");
            Error(StatusCode::SERVICE_UNAVAILABLE, why)
        };
        let found = facts.leader.and_then(|leader| Some((leader, self.address(broker, &image, leader)?)));
        let (leader, address) = found.ok_or_else(|| unavailable("it has no leader".into()))?;
        let permit = self.downloads.take(asker).await.map_err(unavailable)?;
        let led =
            Led { id: LogId { topic: topic.id, partition }, topic: topic.name.clone(), leader: leader.0, epoch: -1 };
        let registry = Registry::of(broker, asker);
        let qualified = decoding::qualified(&image, topic).filter(|_| decodes);
        let asked = offsets.len();
        let read = move |client: &mut Client| {
            let mut download = Download {
                led: &led,
                types,
                decoding: qualified.map(|topic| Decoding::new(registry, topic)),
                has_uncommitted,
                left_out: 0,
                lines: Lines { text: String::new(), _permit: permit },
                deadline: Instant::now() + READ_FOR,
            };
            let read = stored::read(client, &led, &mut offsets, &mut download)?;
            Ok(read.map(|()| (asked - offsets.len(), download.left_out, download.lines)))
        };
        let read = match asker {
            Asker::Admin(_) => {
                self.sampler.readers.ask(leader, &address, RECORDS_TIMEOUT, read).await.map_err(unavailable)?
            }
            Asker::Person(_) => self.work(broker, asker, Use::Search, |work| Ok(read(work.client()?)?)).await?,
        };
        let (done, left_out, lines) = read.map_err(|why| {
            let why =
                format!("Partition {partition} was not read: {why}. `chronik consume --json` prints its records.");
            Error(StatusCode::UNPROCESSABLE_ENTITY, why)
        })?;
        let mut response = protected(StatusCode::OK, "application/x-ndjson", String::new());
        let headers = response.headers_mut();
        headers.insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
        headers.insert(CONTENT_LENGTH, lines.text.len().into());
        headers.insert(DONE, done.into());
        headers.insert(LEFT_OUT, left_out.into());
        Ok(response.map(|_| Bytes::from_owner(lines).into()))
    }

    /// Prepares a response of the page for its connection. A download goes there in pieces, so that its permit is also
    /// released if the client does not read.
    pub(crate) fn for_sending(response: Response) -> Response<PageBody> {
        if !response.headers().contains_key(DONE) {
            return response.map(BodyExt::boxed_unsync);
        }
        response.map(|whole| {
            let (sender, body) = pieces::body();
            tokio::spawn(timeout(SEND_WITHIN, async move {
                let Ok(whole) = whole.collect().await;
                pieces::send(&whole.to_bytes(), STALL_MAX, &mut 0, &sender).await
            }));
            body.boxed_unsync()
        })
    }
}
