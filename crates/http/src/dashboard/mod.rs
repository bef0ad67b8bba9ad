//! Serves the dashboard's files, which are embedded from this crate's `dashboard/src` directory.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::Router;
use axum::body::Body;
use axum::extract::OriginalUri;
use axum::http::header::{CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$((concat!("/dashboard/", $name), include_str!(concat!("../../dashboard/src/", $name)))),*]
    };
}

const PAGE: &str = include_str!("../../dashboard/src/index.html");
/// The path and content of each file that the page loads.
const FILES: &[(&str, &str)] = files![
    "data/api.js",
    "data/catalog.js",
    "data/cluster.js",
    "data/doctor.js",
    "data/json.js",
    "data/kinds.js",
    "data/poll.js",
    "data/shape.js",
    "data/stream.js",
    "data/writer.js",
    "dom.js",
    "format.js",
    "icon.svg",
    "live.js",
    "main.js",
    "pages/content.js",
    "pages/entries.js",
    "pages/groups.js",
    "pages/holders.js",
    "pages/journal.js",
    "pages/key_filter.js",
    "pages/members.js",
    "pages/new_entry.js",
    "pages/overview.js",
    "pages/queue_actions.js",
    "pages/queue_list.js",
    "pages/resources.js",
    "pages/sessions.js",
    "pages/task.js",
    "pages/task_details.js",
    "pages/task_groups.js",
    "pages/tasks.js",
    "pages/tree.js",
    "pages/variables.js",
    "pages/writes.js",
    "parts/blocks.js",
    "parts/chart.js",
    "parts/clients.js",
    "parts/dialog.js",
    "parts/editor.js",
    "parts/frame.js",
    "parts/scope.js",
    "parts/text.js",
    "parts/time.js",
    "parts/trace.js",
    "route.js",
    "styles/pages.css",
    "styles/parts.css",
    "styles/tasks.css",
    "styles/theme.css",
];

/// The content security policy. It blocks inline scripts and styles, prevents strings from being interpreted
/// as HTML, and prevents other pages from framing the dashboard.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";
const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", POLICY),
    // Make browsers revalidate each file, so that they never mix cached files from two versions.
    ("cache-control", "no-cache"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];
/// The characters to percent-encode in a URL prefix so that it is safe to insert into HTML.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'%')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'@')
    .remove(b':');

pub(crate) fn files() -> Router {
    FILES.iter().fold(Router::new().route("/", get(page)), |router, &(path, content)| {
        let kind = match path.rsplit('.').next() {
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            _ => "image/svg+xml",
        };
        router.route(path, get(async move |request: HeaderMap| respond(&request, kind, content)))
    })
}

async fn page(OriginalUri(uri): OriginalUri, request: HeaderMap) -> Response {
    // If the page is served at `/prefix` without a trailing slash, a browser resolves relative URLs against
    // the parent path. Add the last path segment to the page's URLs to compensate.
    let page = match uri.path().rsplit('/').next() {
        None | Some("") => PAGE.into(),
        Some(last) => {
            PAGE.replace("\"dashboard/", &format!("\"./{}/dashboard/", utf8_percent_encode(last, ESCAPED)))
        }
    };
    respond(&request, "text/html; charset=utf-8", page)
}

fn respond(request: &HeaderMap, kind: &'static str, content: impl Hash + Into<Body>) -> Response {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    let tag = format!("\"{:016x}\"", hasher.finish());
    // Search for the hash as a substring, because a proxy that compresses the response may add a prefix or a
    // suffix to the `ETag`.
    let known = request.get(IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    if known.is_some_and(|tags| tags.contains(tag.trim_matches('"'))) {
        return (StatusCode::NOT_MODIFIED, HEADERS, [(ETAG, tag)]).into_response();
    }
    (HEADERS, [(ETAG, tag)], [(CONTENT_TYPE, kind)], content.into()).into_response()
}
