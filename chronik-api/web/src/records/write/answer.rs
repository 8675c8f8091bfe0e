//! The answer to a write. **Its status is 200 only if all records are stored.**

use super::sending::{Fate, Outcome};
use crate::http::body::SMALL_BYTES;
use crate::http::{self, Response};
use crate::records::refusal::Refusal;
use crate::records::{Records, V2, pieces};
use bytes::Bytes;
use chronik_runtime::memory_budget::MemoryPermit;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::header::CONTENT_LENGTH;
use serde::Serialize;
use std::convert::Infallible;

pub type Answered = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// The failed records that have a message. A message is much longer than the smallest record.
const MESSAGES_MAX: usize = 100;

#[derive(Serialize)]
struct Answer<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    error_code: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'a str>,
    offsets: Vec<RecordResult<'a>>,
    key_schema_id: Option<i32>,
    value_schema_id: Option<i32>,
}

#[derive(Clone, Default, Serialize)]
struct RecordResult<'a> {
    partition: i32,
    offset: Option<i64>,
    error_code: Option<u32>,
    error: Option<&'a str>,
    result: &'static str,
}

/// The body, and the refusal that gives the status. `outcomes` cover all `records`. A short answer has no offsets if all are stored.
pub fn of(
    outcomes: &[Outcome],
    records: usize,
    schema_ids: [Option<i32>; 2],
    is_short: bool,
) -> (Vec<u8>, Option<&Refusal>) {
    let mut offsets = vec![RecordResult::default(); records];
    let mut worst: Option<&Refusal> = None;
    for Outcome { partition, positions, fate } in outcomes {
        let (result, base_offset, refusal) = match fate {
            Fate::Stored(base_offset) => ("stored", Some(base_offset), None),
            Fate::Refused(refusal) => ("refused", None, Some(refusal)),
            Fate::Unknown(refusal) => ("unknown", None, Some(refusal)),
        };
        // After a final error, a client would drop the records that another attempt can store.
        if refusal.is_some() && worst.is_none_or(|worst| worst.retry_after.is_none() && is_retried(refusal)) {
            worst = refusal;
        }
        for (position, delta) in positions.iter().zip(0..) {
            let offset = base_offset.map(|base| base + delta);
            let (error_code, error) = refusal.map(|refusal| (refusal.code, &*refusal.message)).unzip();
            offsets[*position] = RecordResult { partition: *partition, offset, error_code, error, result };
        }
    }
    offsets.iter_mut().filter(|entry| entry.error.is_some()).skip(MESSAGES_MAX).for_each(|entry| entry.error = None);
    if is_short && worst.is_none() {
        offsets.clear();
    }
    let (error_code, message) = worst.map(|refusal| (refusal.code, &*refusal.message)).unzip();
    let [key_schema_id, value_schema_id] = schema_ids;
    let answer = Answer { error_code, message, offsets, key_schema_id, value_schema_id };
    (serde_json::to_vec(&answer).unwrap_or_default(), worst)
}

/// A large answer keeps its part of the request's `memory`. It must not fail for lack of memory, since records are stored.
pub fn respond(records: &Records, mut text: Vec<u8>, refusal: Option<&Refusal>, memory: Vec<MemoryPermit>) -> Answered {
    let mut response = http::protected(StatusCode::OK, V2, String::new());
    if let Some(refusal) = refusal {
        response = refusal.with_status(response);
    }
    if text.len() <= SMALL_BYTES {
        return response.map(|_| Full::from(text).boxed_unsync());
    }
    response.headers_mut().insert(CONTENT_LENGTH, text.len().into());
    text.shrink_to_fit();
    let mut permits = memory.into_iter();
    let mut memory = permits.next();
    if let Some(kept) = &mut memory {
        permits.for_each(|permit| kept.merge(permit));
        kept.shrink_to(text.len());
    }
    let (sender, body) = pieces::body();
    records.broker.runtime.spawn(async move {
        pieces::send(&text, pieces::STALL_MAX, &mut 0, &sender).await;
        drop(memory);
    });
    response.map(|_| body.boxed_unsync())
}

fn is_retried(refusal: Option<&Refusal>) -> bool {
    refusal.is_some_and(|refusal| refusal.retry_after.is_some())
}
