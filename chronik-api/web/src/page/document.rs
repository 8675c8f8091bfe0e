//! The HTML document of the page.

use crate::http::{Response, protected};
use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};

const HTML: &str = include_str!("web/page.html");
const STYLE: &str = include_str!("web/page.css");
/// They are concatenated to one script, in this order.
const SCRIPTS: &[&str] = &[
    include_str!("web/text.js"),
    include_str!("web/elements.js"),
    include_str!("web/parts.js"),
    include_str!("web/charts.js"),
    include_str!("web/marks.js"),
    include_str!("web/json.js"),
    include_str!("web/commands.js"),
    include_str!("web/dialogs.js"),
    include_str!("web/overview.js"),
    include_str!("web/disks.js"),
    include_str!("web/racks.js"),
    include_str!("web/moves.js"),
    include_str!("web/mirrors.js"),
    include_str!("web/changes.js"),
    include_str!("web/search.js"),
    include_str!("web/downloads.js"),
    include_str!("web/writing.js"),
    include_str!("web/records.js"),
    include_str!("web/topics.js"),
    include_str!("web/groups.js"),
    include_str!("web/clients.js"),
    include_str!("web/schemas.js"),
    include_str!("web/registering.js"),
    include_str!("web/access.js"),
    include_str!("web/acls.js"),
    include_str!("web/users.js"),
    include_str!("web/quotas.js"),
    include_str!("web/jump.js"),
    include_str!("web/login.js"),
    include_str!("web/main.js"),
];

/// The HTML document. Its content security policy allows only the script and the styles that carry the random nonce of
/// this response.
pub(super) fn document() -> Response {
    let nonce = chronik_core::text::hex(chronik_runtime::random::identity().iter());
    let html = HTML.replace("{release}", env!("CARGO_PKG_VERSION"));
    let text = html.replace("{style}", STYLE).replace("{script}", &SCRIPTS.concat()).replace("{nonce}", &nonce);
    let mut response = protected(StatusCode::OK, "text/html; charset=utf-8", text);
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
