//! The files of the pages, which are a part of the program, and the headers of every response.

use axum::Router;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use axum::routing::get;

/// No inline code, no other origin, and no way from a string to markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

macro_rules! files {
    ($($name:literal),* $(,)?) => { &[$((concat!("/", $name), include_str!(concat!("../web/", $name)))),*] };
}

const FILES: &[(&str, &str)] = files![
    "index.html",
    "icon.svg",
    "style.css",
    "main.js",
    "actions.js",
    "address.js",
    "api.js",
    "chart.js",
    "dom.js",
    "format.js",
    "widgets.js",
    "pages/cluster.js",
    "pages/jobs.js",
    "pages/keys.js",
    "pages/milvus.js",
    "pages/overview.js",
    "pages/point.js",
    "pages/timeline.js",
    "pages/trends.js",
];

pub(crate) fn router() -> Router {
    FILES.iter().fold(Router::new(), |router, &(path, content)| {
        let (path, kind) = match path.rsplit('.').next() {
            Some("html") => ("/", "text/html; charset=utf-8"),
            Some("css") => (path, "text/css; charset=utf-8"),
            Some("svg") => (path, "image/svg+xml"),
            _ => (path, "text/javascript; charset=utf-8"),
        };
        router.route(path, get(([(header::CONTENT_TYPE, kind)], content)))
    })
}

pub(crate) async fn secured(mut response: Response) -> Response {
    for (name, value) in [
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
