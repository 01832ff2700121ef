//! Serves the web interface, which is built from `cli/web/src` into `cli/web/dist`.

use std::collections::HashMap;
use std::io::Read as _;
use std::sync::{LazyLock, OnceLock};

use axum::Router;
use axum::extract::{Path, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Redirect};
use axum::routing::get;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzEncoder;
use hyper::{HeaderMap, Method, header};

use crate::response::{ApiError, HttpResponse, ResponseExt as _};

const HOME: &str = "/ui/";

/// The Content Security Policy. Nothing is loaded from other origins, and no other site may frame
/// the page. The terminal needs inline styles, and the VNC viewer draws images from data URLs.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; \
    img-src 'self' data:; font-src 'self'; connect-src 'self'; form-action 'self'; \
    base-uri 'none'; frame-ancestors 'none'";

#[derive(rust_embed::Embed)]
#[folder = "../../cli/web/dist"]
struct Files;

/// Each file is compressed only once, because anyone may ask for it.
static GZIPPED: LazyLock<HashMap<String, OnceLock<Bytes>>> =
    LazyLock::new(|| Files::iter().map(|name| (name.into_owned(), OnceLock::new())).collect());

/// Compresses the files that the page loads first, before a visitor has to wait for that.
pub(crate) fn compress_first_files() {
    let Some(page) = Files::get("index.html") else { return };
    let page = String::from_utf8_lossy(&page.data);
    for (name, cached) in GZIPPED.iter().filter(|(name, _)| page.contains(*name)) {
        if let Some(file) = Files::get(name) {
            cached.get_or_init(|| gzip(&file.data));
        }
    }
}

/// These routes need no login.
pub(crate) fn router() -> Router {
    let serve_named =
        async |Path(name): Path<String>, headers: HeaderMap| serve_file(&name, &headers);
    Router::new()
        .route("/ui", get(Redirect::to(HOME)))
        .route(HOME, get(async |headers: HeaderMap| serve_file("index.html", &headers)))
        .route("/ui/{name}", get(serve_named))
}

/// Sends browsers to the web interface. Other clients get Ganeti's response for `/`.
pub(crate) async fn redirect_browsers(request: Request, next: Next) -> HttpResponse {
    if request.method() == Method::GET && mentions(request.headers(), header::ACCEPT, "text/html") {
        return Redirect::to(HOME).into_response();
    }
    next.run(request).await
}

fn mentions(headers: &HeaderMap, name: header::HeaderName, word: &str) -> bool {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|value| value.contains(word))
}

fn gzip(content: &[u8]) -> Bytes {
    let mut compressed = Vec::new();
    GzEncoder::new(content, Compression::default())
        .read_to_end(&mut compressed)
        .expect("it reads memory");
    compressed.into()
}

fn serve_file(name: &str, headers: &HeaderMap) -> HttpResponse {
    let Some(file) = Files::get(name) else { return ApiError::unknown_path().to_response(HOME) };
    let tag = format!("\"{}\"", gantry_wire::hex(&file.metadata.sha256_hash()[..12]));
    let media_type = format!("{}; charset=utf-8", file.metadata.mimetype());
    let content = || {
        let content_type = [(header::CONTENT_TYPE, media_type)];
        match GZIPPED.get(name).filter(|_| mentions(headers, header::ACCEPT_ENCODING, "gzip")) {
            Some(cached) => {
                let body = cached.get_or_init(|| gzip(&file.data)).clone();
                (content_type, [(header::CONTENT_ENCODING, "gzip")], body).into_response()
            }
            None => (content_type, file.data).into_response(),
        }
    };
    crate::v3::respond_if_modified(headers, &tag, content)
        .with_header(header::VARY, "Accept-Encoding")
        .with_header(header::CONTENT_SECURITY_POLICY, CSP)
        .with_header(header::REFERRER_POLICY, "same-origin")
}
