//! The HTML document of the page, and the security headers of its responses.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};

const HTML: &str = include_str!("web/page.html");
const STYLE: &str = include_str!("web/page.css");
/// They are concatenated to one script, in this order.
const SCRIPTS: [&str; 7] = [
    include_str!("web/text.js"),
    include_str!("web/elements.js"),
    include_str!("web/overview.js"),
    include_str!("web/changes.js"),
    include_str!("web/topics.js"),
    include_str!("web/groups.js"),
    include_str!("web/main.js"),
];

/// Headers of all responses for the page. They forbid other sites to embed or read them.
const SECURITY_HEADERS: [(&str, &str); 6] = [
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// The HTML document. Its content security policy allows only the script and the styles that carry the random nonce of
/// this response.
pub(super) fn document() -> Response<Full<Bytes>> {
    let nonce: String = chronik_host::runtime::random::identity().iter().map(|byte| format!("{byte:02x}")).collect();
    let text = HTML.replace("{style}", STYLE).replace("{script}", &SCRIPTS.concat()).replace("{nonce}", &nonce);
    let mut response = response(StatusCode::OK, "text/html; charset=utf-8", text.into());
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    );
    // Hexadecimal digits are valid in a header.
    if let Ok(policy) = HeaderValue::from_str(&policy) {
        response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    }
    response
}

pub(super) fn response(status: StatusCode, kind: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    response
}
