//! Serves the web interface, which is built from `cli/web/src` into `cli/web/dist`.

use std::sync::OnceLock;

use bytes::Bytes;
use hyper::header::{self, HeaderName};
use hyper::{Method, Request, StatusCode};

use crate::response;
use crate::response::{HttpResponse, ResponseExt as _};

/// The Content Security Policy. Nothing is loaded from other origins, and no other site may frame
/// the page. The terminal needs inline styles, and the VNC viewer draws images from data URLs.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; \
    img-src 'self' data:; connect-src 'self'; form-action 'self'; base-uri 'none'; \
    frame-ancestors 'none'";

struct File {
    name: &'static str,
    content: &'static [u8],
    /// The ETag and the gzipped content.
    prepared: OnceLock<(String, Bytes)>,
}

macro_rules! files {
    ($($name:literal)*) => {
        [$(File {
            name: $name,
            content: include_bytes!(concat!("../../../cli/web/dist/", $name)),
            prepared: OnceLock::new(),
        }),*]
    };
}

static FILES: [File; 8] = files!(
    "index.html" "index.js" "index.css" "graphs.js" "serial.js" "display.js" "icon.svg"
    "licenses.txt"
);

fn gzip(content: &[u8]) -> Bytes {
    let head = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3];
    let length = content.len() as u32;
    let tail = [crc32fast::hash(content), length].map(u32::to_le_bytes).concat();
    [&head[..], &miniz_oxide::deflate::compress_to_vec(content, 6), &tail].concat().into()
}

/// Returns the response if the request is for the web interface. These files need no login.
pub(crate) fn serve_file<B>(request: &Request<B>) -> Option<HttpResponse> {
    let path = request.uri().path();
    let headers = request.headers();
    let accepts = |name: HeaderName, word| {
        headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .is_some_and(|value| value.contains(word))
    };
    if request.method() != Method::GET {
        return None;
    }
    // Clients other than browsers get Ganeti's response for `/`.
    if path == "/ui" || (path == "/" && accepts(header::ACCEPT, "text/html")) {
        return Some(response::empty(StatusCode::SEE_OTHER).with_header(header::LOCATION, "/ui/"));
    }
    let name =
        Some(path.strip_prefix("/ui/")?).filter(|name| !name.is_empty()).unwrap_or("index.html");
    let File { content, prepared, .. } = FILES.iter().find(|file| file.name == name)?;
    let media_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let tag = || format!("\"{}\"", gantry_wire::hex(&crate::sha256(&[content])[..12]));
    let (tag, gzipped) = prepared.get_or_init(|| (tag(), gzip(content)));
    let response = crate::v3::respond_if_modified(headers, tag, || {
        if accepts(header::ACCEPT_ENCODING, "gzip") {
            response::bytes(media_type, gzipped.clone())
                .with_header(header::CONTENT_ENCODING, "gzip")
        } else {
            response::bytes(media_type, *content)
        }
    });
    Some(
        response
            .with_header(header::VARY, "Accept-Encoding")
            .with_header(header::CONTENT_SECURITY_POLICY, CSP)
            .with_header(header::REFERRER_POLICY, "same-origin"),
    )
}
