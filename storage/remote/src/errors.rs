//! What the errors of `object_store` mean, and their texts.

use chronik_base::remote::store::{Refusal, StoreError};
use http::header::{AUTHORIZATION, PROXY_AUTHORIZATION};
use http::{HeaderMap, HeaderValue, StatusCode};
use object_store::RetryError;
use std::error::Error;

/// Errors contain the response of the store, which may be a whole web page.
const ERROR_BYTES_MAX: usize = 600;
/// The part of that for the response.
const REASON_BYTES_MAX: usize = 400;
/// The codes with which stores report that they have the bucket, but not the object.
const NO_OBJECT: [&str; 4] = ["NoSuchKey", "BlobNotFound", "NoSuchObject", "NotFound"];
const NO_BUCKET: [&str; 2] = ["NoSuchBucket", "ContainerNotFound"];
const BAD_TOKEN: [&str; 3] = ["ExpiredToken", "InvalidToken", "TokenRefreshRequired"];
const OTHER_REGION: [&str; 2] = ["AuthorizationHeaderMalformed", "IllegalLocationConstraintException"];
/// S3 reports a transfer that has failed with status 400.
const BAD_TRANSFER: [&str; 3] = ["RequestTimeout", "IncompleteBody", "BadDigest"];
/// Azure reports these with status 409, which otherwise means a conflict with another request.
const UNUSABLE_BLOB: [&str; 2] = ["BlobArchived", "BlobImmutableDueToPolicy"];
/// A text with so many consecutive bytes of a token quotes it, although it may cut or escape it.
const QUOTE_BYTES_MIN: usize = 8;

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |cause| (*cause).source())
}

/// The status and the body of the response that has caused an error.
fn response<'a>(error: &'a (dyn Error + 'static)) -> Option<(StatusCode, &'a str)> {
    let error = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>())?;
    Some((error.status()?, error.body().unwrap_or_default().trim()))
}

/// The text of an element of an XML document.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once(&format!("</{name}>"))?.0.trim())
}

/// What a request carries that an error page must not bring into messages.
pub enum Secret {
    /// A proxy can also quote it decoded.
    ProxyLogin,
    Token(HeaderValue),
}

impl Secret {
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        if headers.contains_key(PROXY_AUTHORIZATION) {
            return Some(Self::ProxyLogin);
        }
        let bearer = headers.get(AUTHORIZATION).filter(|it| it.as_bytes().starts_with(b"Bearer "));
        headers.get("x-amz-security-token").or(bearer).cloned().map(Self::Token)
    }

    fn may_be_in(&self, text: &str) -> bool {
        let Self::Token(token) = self else { return true };
        let length = token.len().clamp(1, QUOTE_BYTES_MIN);
        token.as_bytes().windows(length).any(|part| text.contains(&*String::from_utf8_lossy(part)))
    }

    /// Reduces the body of an error to the store's code, and its message if that is safe. [`if_found`] decides the same for both.
    pub fn removed_from(&self, body: &str) -> String {
        let code = element(body, "Code").filter(|code| code.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'.'));
        let message = element(body, "Message").map(|it| &it[..it.floor_char_boundary(REASON_BYTES_MAX)]);
        match (code, message.filter(|it| !self.may_be_in(it))) {
            (Some(code), Some(message)) => format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"),
            (Some(code), None) => format!("<Error><Code>{code}</Code></Error>"),
            (None, _) if body.trim().is_empty() => String::new(),
            (None, _) => "the response is not shown, since it may quote a login or a token".into(),
        }
    }
}

/// What a response with this status and this code means. `None`: a failure that may pass.
fn refusal(status: StatusCode, code: &str) -> Option<Refusal> {
    Some(match status.as_u16() {
        429 | 503 => Refusal::Busy,
        _ if NO_BUCKET.contains(&code) => Refusal::NoBucket,
        _ if BAD_TOKEN.contains(&code) => Refusal::Expired,
        _ if OTHER_REGION.contains(&code) => Refusal::Elsewhere,
        _ if BAD_TRANSFER.contains(&code) => return None,
        _ if UNUSABLE_BLOB.contains(&code) => Refusal::Invalid,
        _ if code == "NotImplemented" => Refusal::NotImplemented,
        501 => Refusal::NotImplemented,
        301 | 302 | 307 | 308 => Refusal::Elsewhere,
        401 | 403 => Refusal::Denied,
        408 | 409 | 499 => return None,
        400..=499 => Refusal::Invalid,
        _ => return None,
    })
}

/// The message in one line, with the causes that it does not contain. The store's reason comes first, so that it is never cut.
pub fn failed(error: &(dyn Error + 'static)) -> StoreError {
    let mut text = error.to_string();
    for cause in causes(error).skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    if let Some((status, body)) = response(error).filter(|(_, body)| !body.is_empty()) {
        let reason = match (element(body, "Code"), element(body, "Message")) {
            (Some(code), _) if NO_BUCKET.contains(&code) => format!("{code}: the bucket does not exist"),
            (Some(code), Some(message)) => format!("{code}: {message}"),
            (code, _) => code.unwrap_or(body).to_owned(),
        };
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
        // The rest of the body may repeat the request, with its session token.
        let request = text.rsplit_once(body).map_or(&*text, |(before, _)| before).trim_end_matches([':', ' ', '\n']);
        text = format!("{status}: {reason} ({request})");
    } else if let Some((status, _)) = response(error) {
        text = format!("{status} ({text})");
    }
    let mut text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
    match response(error).and_then(|(status, body)| refusal(status, element(body, "Code").unwrap_or_default())) {
        Some(kind) => StoreError::Refused { kind, why: text },
        None => StoreError::Failed(text),
    }
}

/// `None` if the object is missing. A missing bucket, or a proxy that knows no store, also answers 404, but is a failure.
pub fn if_found<T>(outcome: object_store::Result<T>) -> object_store::Result<Option<T>> {
    let is_of_object = |body: &str| body.is_empty() || element(body, "Code").is_some_and(|it| NO_OBJECT.contains(&it));
    match outcome {
        Err(ref why @ object_store::Error::NotFound { .. })
            if response(why).is_none_or(|(_, body)| is_of_object(body)) =>
        {
            Ok(None)
        }
        outcome => outcome.map(Some),
    }
}

/// Whether the object ends before the range that was to be read.
pub fn is_beyond_end(error: &object_store::Error) -> bool {
    response(error).is_some_and(|(status, _)| status == StatusCode::RANGE_NOT_SATISFIABLE)
}
