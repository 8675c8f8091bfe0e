//! Answers `GET /topics/T/records` with one page, or with a stream of server-sent events.
//!
//! A task holds the page, and gives the connection small copies. So it can free the page when the client does not read.

use super::cursor::Cursor;
use super::page::Page;
use super::query::{Query, Start};
use super::reader::Reader;
use crate::http::router::Request;
use crate::http::{self, JSON, Response};
use crate::records::Records;
use crate::records::pieces::{self, Pieces, STALL_MAX};
use crate::records::refusal::{Refusal, code};
use bytes::Bytes;
use chronik_admin::values::now_ms;
use chronik_kafka::callers::CallerError;
use chronik_node::kafka::listener::stopped;
use chronik_proto_kafka::api::fetch::FetchRequest;
use futures_util::{FutureExt, Stream, StreamExt};
use http_body_util::StreamBody;
use hyper::StatusCode;
use hyper::body::Frame;
use hyper::header::{ACCEPT, CONTENT_LENGTH, HeaderValue};
use serde_json::json;
use std::future::ready;
use std::io::{self, ErrorKind, Write};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};

const EVENTS: &str = "text/event-stream";
/// A stream ends before its connection is closed for its age.
const STREAM_LIFE: Duration = Duration::from_secs(540);
/// An idle stream has a comment this often. Proxies close connections after 30 to 60 s of silence.
const COMMENT_EVERY: Duration = Duration::from_secs(15);
/// How long a poll waits for its first record while other readers keep the node busy, also without the parameter `wait`.
const SHORTAGE_WITHIN: Duration = Duration::from_secs(20);
/// A stream frees its memory if its client needs longer for a page.
const PAGE_KEPT_FOR: Duration = Duration::from_millis(200);

pub async fn records(
    records: Arc<Records>,
    request: Request,
) -> Result<Response<StreamBody<impl Stream<Item = io::Result<Frame<Bytes>>>>>, Refusal> {
    let invalid = |why: String| Refusal::new(code::BAD_REQUEST, why);
    let mut query = Query::parse(request.uri.query().unwrap_or_default(), now_ms()).map_err(invalid)?;
    let is_stream =
        request.headers.get_all(ACCEPT).iter().any(|kinds| kinds.to_str().is_ok_and(|kinds| kinds.contains(EVENTS)));
    // A client that connects again sends its first URL, too.
    if let Some(id) = request.headers.get("last-event-id").filter(|id| !id.is_empty()) {
        let cursor = Cursor::parse(&String::from_utf8_lossy(id.as_bytes()));
        query.from =
            Start::Cursor(cursor.map_err(|why| invalid(format!("The header Last-Event-ID is invalid: {why}.")))?);
    }
    if is_stream && query.wait.is_some() {
        return Err(invalid("A stream always waits for records. Leave out the parameter wait.".into()));
    }
    // EventSource gives up after a status other than 200. So a stream waits for its quota.
    if !is_stream && let Some(pause) = records.caller(&request).pause::<FetchRequest>() {
        return Err(CallerError::Throttled(pause).into());
    }
    let until = Instant::now()
        + query.wait.unwrap_or_default().min(records.broker.config.http.wait_ms.duration()).min(STREAM_LIFE);
    let mut reader = Reader::open(records.clone(), request, query, is_stream).await?;
    let (pieces, body) = pieces::body();
    let (cut, was_cut) = oneshot::channel();
    let mut response = http::protected(StatusCode::OK, if is_stream { EVENTS } else { JSON }, String::new());
    if is_stream {
        // Without it, nginx holds events back.
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
        records.broker.runtime.spawn(Box::pin(stream(reader, pieces, cut, records.stopping.clone())));
    } else {
        let until = if reader.progress.has_met_shortage { until.max(Instant::now() + SHORTAGE_WITHIN) } else { until };
        reader.wait(end(until, &mut records.stopping.clone())).await?;
        let page = finish(reader)?;
        response.headers_mut().insert(CONTENT_LENGTH, page.text.len().into());
        records.broker.runtime.spawn(async move { _ = send(&page, &mut 0, &pieces).await });
    }
    // A stream has no length, so only a broken connection shows that its last event is not whole.
    let failure = was_cut.into_stream().filter_map(|cut| ready(cut.ok().map(|()| Err(ErrorKind::TimedOut.into()))));
    let frames = body.map(|Ok(frame)| io::Result::Ok(frame)).chain(failure);
    Ok(response.map(|_| StreamBody::new(frames)))
}

async fn end(at: Instant, stopping: &mut watch::Receiver<bool>) {
    if at > Instant::now() {
        tokio::select! {
            () = sleep_until(at) => {}
            () = stopped(stopping) => {}
        }
    }
}

/// The answer of a poll. An empty one would hide that a partition cannot be read.
fn finish(reader: Reader) -> Result<Page, Refusal> {
    let needs_cursor = reader.needs_its_cursor();
    let mut page = reader.progress.page;
    let has_more = !reader.progress.behind.is_empty();
    if let Some(trouble) = reader.trouble.filter(|_| has_more && page.text.is_empty() && !needs_cursor) {
        return Err(trouble);
    }
    let head = format!("{{\"cursor\":\"{}\",\"more\":{has_more},\"records\":[\n", reader.progress.cursor);
    page.text = [head.as_bytes(), &page.text, b"]}\n"].concat();
    Ok(page)
}

async fn stream(mut reader: Reader, pieces: Pieces, cut: oneshot::Sender<()>, mut stopping: watch::Receiver<bool>) {
    let last = Instant::now() + STREAM_LIFE;
    // The cursor that the client has.
    let mut known = Cursor::default();
    // The time after which clients connect again, in milliseconds.
    let _ = pieces.try_send(Bytes::from_static(b"retry: 500\n\n"));
    loop {
        let mut page = take(&mut reader.progress.page);
        if page.text.is_empty() {
            let cursor = &reader.progress.cursor;
            // Otherwise a client that began at the end would begin there again. Some clients ignore an id without data.
            if *cursor != known {
                let _ = write!(page.text, "event: cursor\nid: {cursor}\ndata: {cursor}\n\n");
            }
            let trouble = reader.trouble.take().filter(|_| !reader.progress.behind.is_empty());
            let _ = write!(
                page.text,
                ": {}\n\n",
                trouble.map_or("idle".into(), |why| why.message.replace(['\n', '\r'], " "))
            );
        }
        let mut sent = 0;
        let in_time = timeout(PAGE_KEPT_FOR, send(&page, &mut sent, &pieces)).await;
        let is_sent = if let Ok(is_sent) = in_time {
            drop(page);
            is_sent
        } else if let Some(rest) = reader.set_back(page, sent) {
            send(&rest, &mut 0, &pieces).await
        } else {
            false
        };
        if !is_sent {
            let _ = cut.send(());
            return;
        }
        known.clone_from(&reader.progress.cursor);
        if Instant::now() >= last || *stopping.borrow() {
            return;
        }
        let read = tokio::select! {
            read = reader.wait(end(last.min(Instant::now() + COMMENT_EVERY), &mut stopping)) => read,
            () = pieces.closed() => return,
        };
        if let Err(Refusal { code, message, .. }) = read {
            drop(reader);
            let event = format!("event: error\ndata: {}\n\n", json!({ "error_code": code, "message": message }));
            return drop(pieces.send(event.into()).await);
        }
    }
}

/// Returns whether the connection has taken all of the page. `sent` counts its bytes.
async fn send(page: &Page, sent: &mut usize, pieces: &Pieces) -> bool {
    let patience = if page.holds_memory() { STALL_MAX } else { STREAM_LIFE };
    pieces::send(&page.text, patience, sent, pieces).await
}
