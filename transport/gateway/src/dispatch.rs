//! Request dispatch. Each request is checked in this order: route, origin, login, limits, rights,
//! body, and rights again.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderName};
use hyper::{HeaderMap, Request, StatusCode};
use serde_json::{Value, json};
use tokio::time::timeout;
use tracing::Instrument as _;
use uuid::Uuid;

use crate::answer::{Answer, JSON, Outcome, Refusal, With as _};
use crate::auth::Caller;
use crate::auth::oidc::is_secure;
use crate::auth::rights::Level;
use crate::auth::users::REALM;
use crate::call::{self, Call};
use crate::routes::{Action, Need, ROUTES, Route, is_version_3};
use crate::server::Peer;
use crate::{Gateway, web};

/// Longer than the client retries a submission, whose outcome would otherwise be unknown.
const ANSWER_TIME: Duration = Duration::from_secs(90);

/// A lower value cuts off large bodies on slow links. A higher value lets a client hold a permit
/// by sending slowly.
const BODY_TIME: Duration = Duration::from_secs(20);

/// Body size limit for users with write access. Enough for a few thousand new instances.
const WRITER_BODY_BYTES_MAX: usize = 4 << 20;

/// Body size limit for all other users.
const BODY_BYTES_MAX: usize = 64 << 10;

pub(crate) async fn respond(
    gateway: Arc<Gateway>,
    request: Request<Incoming>,
    peer: Arc<Peer>,
) -> Answer {
    let is_v3 = is_version_3(request.uri().path());
    let is_script = request.headers().get("sec-fetch-mode").is_some_and(|mode| mode != "navigate");
    let timed_out =
        || Refusal::new(StatusCode::GATEWAY_TIMEOUT, "deadline_exceeded", "no answer in time");
    let result = match web::file(&request) {
        Some(file) => Ok(file),
        None => timeout(ANSWER_TIME, routed(gateway, request, &peer))
            .await
            .unwrap_or_else(|_| Err(timed_out())),
    };
    let response = result.unwrap_or_else(|error| {
        let response = if is_v3 { error.in_version_3() } else { error.in_version_2() };
        match error.status {
            // With this header, a browser would show its own login dialog over the web interface.
            StatusCode::UNAUTHORIZED if !is_script => {
                response.with(header::WWW_AUTHENTICATE, &format!("Basic realm=\"{REALM}\""))
            }
            StatusCode::TOO_MANY_REQUESTS => response.with(header::RETRY_AFTER, "6"),
            _ => response,
        }
    });
    let is_cacheable = response.headers().contains_key(header::ETAG);
    response
        .with(header::SERVER, concat!("Gantry ", env!("CARGO_PKG_VERSION")))
        .with(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
        .with(header::CACHE_CONTROL, if is_cacheable { "private, no-cache" } else { "no-store" })
}

fn find(method: &str, path: &str) -> Outcome<(&'static Route, Vec<(&'static str, String)>)> {
    let mut allowed_methods = Vec::new();
    for route in ROUTES.iter() {
        match route.read(path) {
            Some(parameters) if route.method == method => return Ok((route, parameters)),
            Some(_) => allowed_methods.push(route.method),
            None => {}
        }
    }
    let text = format!(
        "Method {method} is unsupported for path {path}; use {}",
        allowed_methods.join(" or ")
    );
    Err(match (allowed_methods.is_empty(), is_version_3(path)) {
        (true, _) => Refusal::not_found("Nothing matches the given URI"),
        (false, true) => Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "wrong_input", text),
        (false, false) => Refusal::new(StatusCode::NOT_IMPLEMENTED, "wrong_input", text),
    })
}

/// Detects CSRF: browsers attach cookies and saved passwords to requests that other sites trigger.
fn is_from_another_site(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    match (text("sec-fetch-site"), text("origin")) {
        (Some(site), _) => site != "same-origin" && site != "none",
        (None, Some(origin)) => {
            // An attacker on the network can serve a page for the same host without TLS.
            origin.split_once("://").map(|(_, host)| host) != text("host") || !is_secure(origin)
        }
        (None, None) => false,
    }
}

async fn routed(gateway: Arc<Gateway>, mut request: Request<Incoming>, peer: &Peer) -> Outcome {
    let (route, parameters) = find(request.method().as_str(), request.uri().path())?;
    if is_from_another_site(request.headers()) && !route.path.starts_with("/3/oidc/") {
        return Err(Refusal::forbidden("requests from other web sites are not accepted"));
    }
    let upgrade = request.extensions_mut().remove();
    let (head, body) = request.into_parts();
    let mut call = Call {
        client: gateway.client.clone().with_request_ids(Arc::new(Uuid::new_v4)),
        gateway: Arc::clone(&gateway),
        route,
        caller: Caller::nobody(),
        from: peer.address,
        path: head.uri.path().to_owned(),
        parameters,
        arguments: serde_json::Map::new(),
        headers: head.headers,
        body: Value::Null,
        subject: None,
        upgrade,
    };
    let permit = match admit(&mut call).await {
        Ok(permit) => permit,
        Err(error) => return Err(recorded(&call, error).await),
    };
    // Users without read access stay under the connection limit for unauthenticated peers.
    if call.caller.rights.has(Level::Read) {
        peer.has_logged_in();
    }
    call.arguments = call::arguments(route, head.uri.query().unwrap_or_default())?;
    call.body = read_body(&call, body).await?;
    // The client can delay getting the permit and sending the body, and lose its rights meanwhile.
    if let Err(error) = admit_again(&mut call).await {
        return Err(recorded(&call, error).await);
    }
    // Long-polling requests count as streams instead.
    let permit = permit.filter(|_| !route.path.ends_with("/wait"));
    crate::submit::use_idempotency_key(&mut call);
    let trace = call.client.trace().0.simple().to_string();
    let span = tracing::debug_span!(
        target: crate::TRACE_TARGET,
        "request",
        trace,
        name = format!("{} {}", route.method, route.path),
        user = call.caller.name,
        traceparent = call.header("traceparent"),
        status = tracing::field::Empty
    );
    let handler = async move {
        let _permit = permit;
        let result = match &route.action {
            Action::Job(template) => crate::submit::handle(&call, template).await,
            Action::Handle(handle) => within_scope(call, handle).await,
        };
        let status = result.as_ref().map_or_else(|error| error.status, Answer::status);
        tracing::Span::current().record("status", status.as_u16());
        result
    };
    // A change and its audit log entry are completed even if the client disconnects.
    let result = match (route.method, &route.action) {
        ("GET", Action::Handle(_)) => tokio::select! {
            biased;
            result = handler.instrument(span) => result,
            error = gateway.outage.begun(), if route.permission != Need::Nothing => Err(error),
        },
        _ => tokio::spawn(handler.instrument(span)).await.map_err(Refusal::internal)?,
    };
    Ok(result?.with(HeaderName::from_static("gantry-trace"), &trace))
}

/// Runs the handler and checks the scope again, because the instance may have been given to
/// another user between the first check and the read.
async fn within_scope<F: Future<Output = Outcome>>(
    call: Call,
    handle: impl Fn(Call) -> F,
) -> Outcome {
    let (Some(subject), Need::Instance(level)) = (&call.subject, call.route.permission) else {
        return handle(call).await;
    };
    let client = call.client.clone();
    let caller = call.caller.clone();
    let uuid = subject.uuid.clone();
    let result = handle(call).await;
    call::authorize(&client, &caller, &uuid, level).await.and(result)
}

/// Authenticates the user, waits for a request permit and checks the rights.
async fn admit(call: &mut Call) -> Outcome<Option<tokio::sync::OwnedSemaphorePermit>> {
    let access = &call.gateway.access;
    let permission = call.route.permission;
    if permission == Need::Nothing {
        return Ok(None);
    }
    call.caller = access.identify(&call.headers, call.from).await?;
    call.gateway.outage.check()?;
    let permit = access.turn(&call.caller).await?;
    check_rights(call).await?;
    Ok(Some(permit))
}

async fn admit_again(call: &mut Call) -> Outcome<()> {
    if call.route.permission != Need::Nothing {
        call.caller = call.gateway.access.again(&call.caller).await?;
    }
    check_rights(call).await
}

async fn check_rights(call: &mut Call) -> Outcome<()> {
    call.subject = None;
    match call.route.permission {
        Need::Nothing | Need::Login => {}
        Need::Cluster(level) | Need::Instance(level) if call.caller.rights.has(level) => {}
        Need::SomeInstances(level) if call.caller.rights.highest() >= Some(level) => {}
        _ if call.caller.is_anonymous() => return Err(Refusal::unauthorized("log in for this")),
        Need::Cluster(level) => {
            let text = format!("this request needs the right {} for the cluster", level.as_str());
            return Err(Refusal::forbidden(text));
        }
        Need::SomeInstances(level) => {
            let text = format!("this request needs the right {}", level.as_str());
            return Err(Refusal::forbidden(text));
        }
        Need::Instance(level) => {
            let subject = call::authorize(&call.client, &call.caller, call.name(), level).await?;
            call.parameters[0].1.clone_from(&subject.name);
            call.subject = Some(subject);
        }
    }
    Ok(())
}

/// Records wrong credentials and forbidden changes in the audit log, and returns the error.
pub(crate) async fn recorded(call: &Call, error: Refusal) -> Refusal {
    let has_credentials = call.headers.contains_key(header::AUTHORIZATION) || !call.body.is_null();
    let should_log = match error.status {
        StatusCode::UNAUTHORIZED => has_credentials,
        StatusCode::FORBIDDEN => call.route.method != "GET",
        _ => false,
    };
    let access = &call.gateway.access;
    if should_log && access.count_refusal(call.from) {
        let mut entry = call.audit_entry();
        entry["error"] = json!(call::shortened(&error.text));
        if error.status == StatusCode::UNAUTHORIZED {
            entry["user"] = json!(access.user_tried(&call.headers, call.body["user"].as_str()));
        }
        call.gateway.audit.refused(entry).await;
    }
    error
}

async fn read_body(call: &Call, body: Incoming) -> Outcome<Value> {
    let bytes_max =
        if call.caller.rights.has(Level::Write) { WRITER_BODY_BYTES_MAX } else { BODY_BYTES_MAX };
    let reject = |status, text: &str| Refusal::new(status, "wrong_input", text);
    let read = timeout(BODY_TIME, Limited::new(body, bytes_max).collect()).await;
    let read = read.map_err(|_| reject(StatusCode::REQUEST_TIMEOUT, "the body did not arrive"))?;
    let text = format!("the body is incomplete, or has more than {bytes_max} bytes");
    let bytes = read.map_err(|_| reject(StatusCode::PAYLOAD_TOO_LARGE, &text))?.to_bytes();
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    let media_type = call.header(header::CONTENT_TYPE).and_then(|value| value.split(';').next());
    if !media_type.is_some_and(|value| value.trim().eq_ignore_ascii_case(JSON)) {
        let text = "the body needs the header Content-Type: application/json";
        return Err(reject(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| Refusal::bad(format!("Unable to parse JSON data: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cross_site_requests_are_rejected() {
        let is_rejected = |pairs: &[(&'static str, &'static str)]| {
            let pairs = [("host", "a.example:5080")].iter().chain(pairs);
            let pair =
                |(name, value): &(&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
            is_from_another_site(&pairs.map(pair).collect())
        };
        assert!(!is_rejected(&[]) && !is_rejected(&[("origin", "https://a.example:5080")]));
        assert!(!is_rejected(&[("sec-fetch-site", "same-origin"), ("origin", "https://proxy")]));
        assert!(
            is_rejected(&[("origin", "https://a.example")]) && is_rejected(&[("origin", "null")])
        );
        assert!(is_rejected(&[("sec-fetch-site", "same-site")]));
        assert!(is_rejected(&[("origin", "http://a.example:5080")]));
    }

    // covers: X5
    #[test]
    fn wrong_method_is_501_in_v2_and_405_in_v3() {
        let status = |method, path| find(method, path).err().map(|error| error.status.as_u16());
        assert_eq!(status("HEAD", "/2/info"), Some(501));
        assert_eq!(status("PUT", "/3/nodes"), Some(405));
        assert_eq!(status("GET", "/2/info/"), Some(404));
    }
}
