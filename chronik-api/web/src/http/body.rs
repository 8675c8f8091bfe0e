//! Reads the bodies of requests, and bounds the memory of bodies in both directions.

use super::server::Timeouts;
use super::{Error, JSON, refuse};
use bytes::Bytes;
use chronik_runtime::memory_budget::{MemoryBudget, MemoryPermit};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_TYPE, EXPECT};
use hyper::{HeaderMap, StatusCode};
use std::time::Duration;
use tokio::time::timeout;

/// How long the rest of a refused body is read and dropped. Most clients read the refusal only after they have sent everything.
const DISCARD_WITHIN: Duration = Duration::from_secs(1);
/// Bodies up to this size take nothing from a budget, so that large ones cannot block them. The number of connections bounds them.
pub const SMALL_BYTES: usize = 16 * 1024;
/// The memory that a request needs for each byte of its body: the growing buffer, and the parsed form.
pub(crate) const MEMORY_PER_BYTE: usize = 3;

/// The body that a route takes.
#[derive(Clone, Copy)]
pub struct Takes {
    /// Empty for a route that takes any.
    pub media_types: &'static [&'static str],
    pub bytes_max: usize,
    /// The status for a larger body.
    pub too_large: StatusCode,
}

impl Takes {
    /// Forms and scripts of other web sites cannot declare a body as JSON. The size is the default maximum of a record.
    pub const JSON: Self = Self { media_types: &[JSON], bytes_max: 1 << 20, too_large: StatusCode::BAD_REQUEST };

    pub async fn read(self, headers: &HeaderMap, body: Incoming) -> Result<Bytes, Error> {
        self.read_with(headers, body, None, Timeouts::USUAL.body).await
    }

    /// With a budget, the body takes memory from it as its bytes arrive, and until it is dropped.
    pub(crate) async fn read_with(
        self,
        headers: &HeaderMap,
        mut body: Incoming,
        memory: Option<&MemoryBudget>,
        within: Duration,
    ) -> Result<Bytes, Error> {
        if let Err(refusal) = self.check(headers, &body) {
            leave_unread(headers, body);
            return Err(refusal);
        }
        let Ok(received) = timeout(within, self.receive(&mut body, memory)).await else {
            return refuse(StatusCode::REQUEST_TIMEOUT, format!("the body must arrive within {within:?}"));
        };
        received.inspect_err(|_| discard(body))
    }

    fn check(self, headers: &HeaderMap, body: &Incoming) -> Result<(), Error> {
        let is_sent = |known: &&str| known.eq_ignore_ascii_case(media_type(headers));
        if !self.media_types.is_empty() && !self.media_types.iter().any(is_sent) {
            let why = format!("the request needs the header Content-Type: {}", self.media_types.join(" or "));
            return refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, why);
        }
        if body.size_hint().lower() > self.bytes_max as u64 {
            return Err(self.refuse_size());
        }
        Ok(())
    }

    fn refuse_size(self) -> Error {
        Error(self.too_large, format!("the body must have at most {} bytes", self.bytes_max))
    }

    async fn receive(self, body: &mut Incoming, memory: Option<&MemoryBudget>) -> Result<Bytes, Error> {
        let (mut held, mut reserved) = (Held { bytes: Vec::new(), permits: Vec::new() }, SMALL_BYTES);
        while let Some(frame) = body.frame().await {
            let frame =
                frame.map_err(|why| Error(StatusCode::BAD_REQUEST, format!("the body is incomplete: {why}")))?;
            let Some(data) = frame.data_ref() else { continue };
            let length = held.bytes.len() + data.len();
            if length > self.bytes_max {
                return Err(self.refuse_size());
            }
            if let Some(memory) = memory.filter(|_| length > reserved) {
                let more = (length - reserved).next_multiple_of(SMALL_BYTES);
                held.permits.push(take(memory, more * MEMORY_PER_BYTE)?);
                reserved += more;
            }
            held.bytes.extend_from_slice(data);
        }
        Ok(Bytes::from_owner(held))
    }
}

/// `Content-Type` without its parameters. Empty if there is none.
pub(crate) fn media_type(headers: &HeaderMap) -> &str {
    headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()?.split(';').next()).unwrap_or_default().trim()
}

/// For a request that is refused before its body is read.
pub(crate) fn leave_unread(headers: &HeaderMap, body: Incoming) {
    // With this header, the client waits before it sends the body.
    if !headers.contains_key(EXPECT) && !body.is_end_stream() {
        discard(body);
    }
}

/// Drops the rest of a body while the refusal is sent.
fn discard(mut body: Incoming) {
    tokio::spawn(timeout(DISCARD_WITHIN, async move { while let Some(Ok(_)) = body.frame().await {} }));
}

/// The body of a response. It takes memory from the budget until the client has read it.
pub(crate) fn with_memory(mut bytes: Vec<u8>, memory: &MemoryBudget) -> Result<Bytes, Error> {
    if bytes.len() <= SMALL_BYTES {
        return Ok(bytes.into());
    }
    let permit = take(memory, bytes.len())?;
    bytes.shrink_to_fit();
    Ok(Bytes::from_owner(Held { bytes, permits: vec![permit] }))
}

/// It does not wait: requests that each hold a part of the budget would wait for each other.
pub fn take(memory: &MemoryBudget, bytes: usize) -> Result<MemoryPermit, Error> {
    let why = "the memory for large requests and answers is in use. Try again, or raise limits.memory_bytes";
    memory.try_take(bytes).ok_or_else(|| Error(StatusCode::SERVICE_UNAVAILABLE, why.into()))
}

struct Held {
    bytes: Vec<u8>,
    permits: Vec<MemoryPermit>,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
