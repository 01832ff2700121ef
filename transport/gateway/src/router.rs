//! Builds axum's router from the route table, so that no request can bypass [`dispatch`].

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::middleware::from_fn;
use axum::routing::{MethodFilter, MethodRouter};
use hyper::header::{self, HeaderValue};
use hyper::{Method, StatusCode, Uri};
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::set_header::SetResponseHeaderLayer;

use crate::response::{ApiError, HttpResponse, ResponseExt as _};
use crate::routes::{ROUTES, Route, is_version_3};
use crate::{Gateway, dispatch, web};

const SERVER: HeaderValue = HeaderValue::from_static(concat!("Gantry ", env!("CARGO_PKG_VERSION")));
const NO_SNIFF: HeaderValue = HeaderValue::from_static("nosniff");

pub(crate) fn build(gateway: &Arc<Gateway>) -> Router {
    build_with(|route| {
        let gateway = Arc::clone(gateway);
        move |request: Request| dispatch::respond(gateway, route, request)
    })
}

fn build_with<H: Handler<T, ()>, T: 'static>(handler_for: impl Fn(&'static Route) -> H) -> Router {
    let mut by_path = BTreeMap::<&str, Vec<&Route>>::new();
    for route in ROUTES.iter() {
        by_path.entry(route.path).or_default().push(route);
    }
    let mut router = web::router();
    for (path, routes) in by_path {
        let mut methods = rejecting_router(path, &routes);
        for route in routes {
            let filter = MethodFilter::try_from(route.method.clone()).expect("a standard method");
            methods = methods.on(filter, handler_for(route));
        }
        if path == "/" {
            methods = methods.layer(from_fn(web::redirect_browsers));
        }
        router = router.route(path, methods);
    }
    router
        .fallback(async |uri: Uri| ApiError::unknown_path().to_response(uri.path()))
        .layer((
            SetResponseHeaderLayer::overriding(header::SERVER, SERVER),
            SetResponseHeaderLayer::overriding(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF),
            SetResponseHeaderLayer::overriding(header::CACHE_CONTROL, cache_control),
            CatchPanicLayer::custom(respond_to_panic),
        ))
        // Otherwise axum would rebuild the layers of a handler for each request.
        .with_state(())
}

/// Answers the methods that `routes`, which share `path`, do not have.
fn rejecting_router(path: &'static str, routes: &[&'static Route]) -> MethodRouter {
    let allowed = Vec::from_iter(routes.iter().map(|route| route.method.as_str()));
    let status = if is_version_3(path) {
        StatusCode::METHOD_NOT_ALLOWED
    } else {
        StatusCode::NOT_IMPLEMENTED
    };
    let reject = move |method: Method, uri: Uri| async move {
        let text = format!(
            "Method {method} is unsupported for path {}; use {}",
            uri.path(),
            allowed.join(" or ")
        );
        let response = ApiError::new(status, "wrong_input", text).to_response(path);
        response.with_header(header::ALLOW, &allowed.join(", "))
    };
    let router = MethodRouter::new().fallback(reject.clone());
    // axum would treat HEAD as GET, and some of those requests submit a job in version 2.
    if is_version_3(path) { router } else { router.head(reject) }
}

fn cache_control<B>(response: &hyper::Response<B>) -> Option<HeaderValue> {
    let is_cacheable = response.headers().contains_key(header::ETAG);
    Some(HeaderValue::from_static(if is_cacheable { "private, no-cache" } else { "no-store" }))
}

fn respond_to_panic(_payload: Box<dyn Any + Send>) -> HttpResponse {
    ApiError::internal("the gateway has a bug; its log has the details").to_v3_response()
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use tower::ServiceExt as _;

    use super::*;

    /// A router in which each route answers with its method and path.
    fn echo_router() -> Router {
        build_with(|route| move || async move { format!("{} {}", route.method, route.path) })
    }

    async fn send(router: &Router, method: &str, path: &str) -> HttpResponse {
        let request = Request::builder().method(method).uri(path).body(Body::empty());
        router.clone().oneshot(request.expect("valid")).await.expect("it cannot fail")
    }

    #[tokio::test]
    async fn each_request_reaches_its_own_route() {
        let router = echo_router();
        for Route { method, path, .. } in ROUTES.iter() {
            let response = send(&router, method.as_str(), &path.replace(['{', '}'], "")).await;
            let body = to_bytes(response.into_body(), 1_000).await.expect("short");
            assert_eq!(body, format!("{method} {path}"));
        }
    }

    // covers: X5
    #[tokio::test]
    async fn wrong_method_is_501_in_v2_and_405_in_v3() {
        let router = echo_router();
        for (method, path, status) in [
            ("HEAD", "/2/info", 501),
            ("PATCH", "/2/info", 501),
            ("HEAD", "/3/nodes", 200),
            ("PUT", "/3/nodes", 405),
        ] {
            assert_eq!(send(&router, method, path).await.status(), status, "{method} {path}");
        }
    }

    #[tokio::test]
    async fn a_path_must_match_fully() {
        let router = echo_router();
        for path in ["/2/info/", "/2/nodes/", "/2/nodes/a/", "//2/nodes/a", "/ui/..%2fpackage.json"]
        {
            assert_eq!(send(&router, "GET", path).await.status(), 404, "{path}");
        }
    }
}
