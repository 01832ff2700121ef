//! Serves the web interface, which is built from `cli/web/src` into `cli/web/dist`.

use axum::Router;
use axum::extract::{Path, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Redirect};
use axum::routing::get;
use hyper::{HeaderMap, Method, header};
use tower_http::compression::{CompressionLayer, CompressionLevel};

use crate::response::{ApiError, HttpResponse, ResponseExt as _};

const HOME: &str = "/ui/";

/// The Content Security Policy. Nothing is loaded from other origins, and no other site may frame
/// the page. The terminal needs inline styles, and the VNC viewer draws images from data URLs.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; \
    img-src 'self' data:; connect-src 'self'; form-action 'self'; base-uri 'none'; \
    frame-ancestors 'none'";

#[derive(rust_embed::Embed)]
#[folder = "../../cli/web/dist"]
struct Files;

/// These routes need no login. Only they are compressed: the length of a compressed API response
/// could reveal a secret in it.
pub(crate) fn router() -> Router {
    let serve_named =
        async |Path(name): Path<String>, headers: HeaderMap| serve_file(&name, &headers);
    Router::new()
        .route("/ui", get(Redirect::to(HOME)))
        .route(HOME, get(async |headers: HeaderMap| serve_file("index.html", &headers)))
        .route("/ui/{name}", get(serve_named))
        .layer(CompressionLayer::new().quality(CompressionLevel::Precise(3)))
}

/// Sends browsers to the web interface. Other clients get Ganeti's response for `/`.
pub(crate) async fn redirect_browsers(request: Request, next: Next) -> HttpResponse {
    let accepted = request.headers().get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if request.method() == Method::GET && accepted.is_some_and(|types| types.contains("text/html"))
    {
        return Redirect::to(HOME).into_response();
    }
    next.run(request).await
}

fn serve_file(name: &str, headers: &HeaderMap) -> HttpResponse {
    let Some(file) = Files::get(name) else { return ApiError::unknown_path().to_response(HOME) };
    let tag = format!("\"{}\"", gantry_wire::hex(&file.metadata.sha256_hash()[..12]));
    let media_type = format!("{}; charset=utf-8", file.metadata.mimetype());
    let content = || ([(header::CONTENT_TYPE, media_type)], file.data).into_response();
    crate::v3::respond_if_modified(headers, &tag, content)
        .with_header(header::CONTENT_SECURITY_POLICY, CSP)
        .with_header(header::REFERRER_POLICY, "same-origin")
}
