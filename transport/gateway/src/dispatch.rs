//! Request dispatch. Each request is checked in this order: origin, login, limits, rights, body,
//! and rights again.

use std::sync::Arc;
use std::time::Duration;

use axum::RequestPartsExt as _;
use axum::body::{Body, to_bytes};
use axum::extract::{RawPathParams, Request};
use hyper::header::{self, HeaderName};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::timeout;
use tracing::Instrument as _;
use uuid::Uuid;

use crate::Gateway;
use crate::auth::Caller;
use crate::auth::oidc::is_secure;
use crate::auth::rights::Right;
use crate::auth::users::REALM;
use crate::call::{self, Call};
use crate::response::{ApiError, ApiResult, HttpResponse, JSON, ResponseExt as _};
use crate::routes::{Action, Mode, Permission, Route};
use crate::server::Peer;

/// The timeout for a response. It is longer than the client retries a submission, whose outcome
/// would otherwise be unknown.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// The timeout for an upload. It allows a DVD at 1 Mbit/s.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(12 * 3_600);

/// The timeout for receiving a request body. A lower value cuts off large bodies on slow links. A
/// higher value lets a client hold a permit by sending slowly.
const BODY_TIMEOUT: Duration = Duration::from_secs(20);

/// Body size limit for users with write access. Enough for a few thousand new instances.
const WRITER_BODY_BYTES_MAX: usize = 4 << 20;

/// Body size limit for all other users. It fits the user data of cloud-init.
const BODY_BYTES_MAX: usize = 96 << 10;

pub(crate) async fn respond(
    gateway: Arc<Gateway>,
    route: &'static Route,
    request: Request,
) -> HttpResponse {
    let is_script = request.headers().get("sec-fetch-mode").is_some_and(|mode| mode != "navigate");
    let timed_out =
        || ApiError::new(StatusCode::GATEWAY_TIMEOUT, "deadline_exceeded", "no answer in time");
    let limit = if route.mode == Mode::Upload { UPLOAD_TIMEOUT } else { RESPONSE_TIMEOUT };
    let result = timeout(limit, run_request(gateway, route, request)).await;
    result.unwrap_or_else(|_| Err(timed_out())).unwrap_or_else(|error| {
        let response = error.to_response(route.path);
        match error.status {
            // With this header, a browser would show its own login dialog over the web interface.
            StatusCode::UNAUTHORIZED if !is_script => {
                response.with_header(header::WWW_AUTHENTICATE, &format!("Basic realm=\"{REALM}\""))
            }
            StatusCode::TOO_MANY_REQUESTS => response.with_header(header::RETRY_AFTER, "6"),
            _ => response,
        }
    })
}

/// The decoded path parameters, in the order of the path.
async fn extract_parameters(
    route: &Route,
    head: &mut Parts,
) -> ApiResult<Vec<(&'static str, String)>> {
    let values: RawPathParams = head.extract().await.map_err(|_| ApiError::unknown_path())?;
    // To a handler, an empty name would mean the cluster or all objects.
    if values.iter().any(|(_, value)| value.is_empty()) {
        return Err(ApiError::unknown_path());
    }
    Ok(route.parameters().zip(values.iter().map(|(_, value)| value.to_owned())).collect())
}

/// Detects CSRF: browsers attach cookies and saved passwords to requests that other sites trigger.
fn is_cross_site(headers: &HeaderMap) -> bool {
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

async fn run_request(gateway: Arc<Gateway>, route: &'static Route, request: Request) -> ApiResult {
    let (mut head, body) = request.into_parts();
    let peer: Arc<Peer> = head.extensions.remove().expect("the server adds it");
    let parameters = extract_parameters(route, &mut head).await?;
    if is_cross_site(&head.headers) && route.mode != Mode::SingleSignOn {
        return Err(ApiError::forbidden("requests from other web sites are not accepted"));
    }
    let upgrade = head.extract().await.ok();
    let mut call = Call {
        client: gateway.client.clone().with_request_ids(Arc::new(Uuid::new_v4)),
        gateway: Arc::clone(&gateway),
        route,
        caller: Caller::anonymous(),
        client_address: gateway.options.trusted_proxies.client_address(peer.address, &head.headers),
        path: head.uri.path().to_owned(),
        parameters,
        arguments: serde_json::Map::new(),
        headers: head.headers,
        body: Value::Null,
        subject: None,
        version: None,
        upgrade,
        upload: Default::default(),
    };
    let permit = match admit(&mut call).await {
        Ok(permit) => permit,
        // A member who has removed an instance has no right to it, but may repeat the request.
        Err(error) if error.status == StatusCode::NOT_FOUND && route.method == Method::DELETE => {
            call.arguments = call::parse_arguments(route, head.uri.query().unwrap_or_default())?;
            return crate::submit::find_earlier_answer(&call).await?.ok_or(error);
        }
        Err(error) => return Err(audit_denial(&call, error).await),
    };
    // Users without read access stay under the connection limit for unauthenticated peers.
    if call.caller.rights.has(Right::Read) {
        peer.mark_authenticated();
    }
    call.arguments = call::parse_arguments(route, head.uri.query().unwrap_or_default())?;
    if route.mode == Mode::Upload {
        call.upload = body.into();
    } else {
        call.body = read_body(&call, body).await?;
    }
    // The client can delay getting the permit and sending the body, and lose its rights meanwhile.
    if let Err(error) = recheck_rights(&mut call).await {
        return Err(audit_denial(&call, error).await);
    }
    let permit = permit.filter(|_| route.mode != Mode::LongPoll);
    if let Some(client) = crate::submit::idempotent_client(&call) {
        call.client = client;
    }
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
            Action::Handle(handle) => handle_within_scope(call, handle).await,
        };
        let status = result.as_ref().map_or_else(|error| error.status, HttpResponse::status);
        tracing::Span::current().record("status", status.as_u16());
        result
    };
    // A change and its audit log entry are completed even if the client disconnects.
    let result = match (&route.method, &route.action) {
        (&Method::GET, Action::Handle(_)) => tokio::select! {
            biased;
            result = handler.instrument(span) => result,
            error = gateway.outage.wait_for_outage(),
                if route.permission != Permission::Nothing => Err(error),
        },
        _ => {
            gantry_tasks::spawn_once(handler.instrument(span)).await.map_err(ApiError::internal)?
        }
    };
    Ok(result?.with_header(HeaderName::from_static("gantry-trace"), &trace))
}

/// Runs the handler and checks the scope again, because the instance may have been given to
/// another user between the first check and the read.
async fn handle_within_scope<F: Future<Output = ApiResult>>(
    call: Call,
    handle: impl Fn(Call) -> F,
) -> ApiResult {
    let (Some(subject), Permission::Instance(level)) = (&call.subject, call.route.permission)
    else {
        return handle(call).await;
    };
    // A job has preconditions instead, and it may have removed the instance by now.
    if call.route.method != Method::GET && !call.flag("plan") {
        return handle(call).await;
    }
    let client = call.client.clone();
    let caller = call.caller.clone();
    let uuid = subject.uuid.clone();
    let result = handle(call).await;
    call::authorize(&client, &caller, &uuid, level).await.and(result)
}

/// Authenticates the user, waits for a request permit and checks the rights.
async fn admit(call: &mut Call) -> ApiResult<Option<tokio::sync::OwnedSemaphorePermit>> {
    let access = &call.gateway.access;
    let permission = call.route.permission;
    if permission == Permission::Nothing {
        return Ok(None);
    }
    call.caller = access.identify(&call.headers, call.client_address).await?;
    call.gateway.outage.check()?;
    let permit = access.acquire_request_permit(&call.caller).await?;
    check_rights(call).await?;
    Ok(Some(permit))
}

async fn recheck_rights(call: &mut Call) -> ApiResult<()> {
    if call.route.permission != Permission::Nothing {
        call.caller = call.gateway.access.revalidate(&call.caller).await?;
    }
    check_rights(call).await
}

async fn check_rights(call: &mut Call) -> ApiResult<()> {
    call.subject = None;
    match call.route.permission {
        Permission::Nothing | Permission::Login => {}
        _ if call.caller.rights.has(Right::Write) => {}
        Permission::Cluster(level) if call.caller.rights.has(level) => {}
        // A member is subject to the rules of the instance's project, so that must be looked up.
        Permission::Instance(level)
            if call.caller.rights.has(level) && call.caller.rights.projects.is_empty() => {}
        Permission::SomeInstances(level) if call.caller.rights.highest_level() >= Some(level) => {}
        _ if call.caller.is_anonymous() => return Err(ApiError::unauthorized("log in for this")),
        Permission::Cluster(level) => {
            let text = format!("this request needs the right {} for the cluster", level.as_str());
            return Err(ApiError::forbidden(text));
        }
        Permission::SomeInstances(level) => {
            let text = format!("this request needs the right {}", level.as_str());
            return Err(ApiError::forbidden(text));
        }
        Permission::Instance(level) => {
            let subject = call::authorize(&call.client, &call.caller, call.name(), level).await?;
            call.parameters[0].1.clone_from(&subject.name);
            call.subject = Some(subject);
        }
    }
    Ok(())
}

/// Records wrong credentials and forbidden changes in the audit log, and returns the error.
pub(crate) async fn audit_denial(call: &Call, error: ApiError) -> ApiError {
    let has_credentials = call.headers.contains_key(header::AUTHORIZATION) || !call.body.is_null();
    let should_log = match error.status {
        StatusCode::UNAUTHORIZED => has_credentials,
        StatusCode::FORBIDDEN => call.route.method != "GET",
        _ => false,
    };
    let access = &call.gateway.access;
    if should_log && access.count_denial(call.client_address) {
        let mut entry = call.audit_entry();
        entry["error"] = json!(call::truncate_for_audit(&error.text));
        if error.status == StatusCode::UNAUTHORIZED {
            entry["user"] =
                json!(access.find_attempted_user(&call.headers, call.body["user"].as_str()));
        }
        call.gateway.audit.record_rejection(entry).await;
    }
    error
}

async fn read_body(call: &Call, body: Body) -> ApiResult<Value> {
    let bytes_max =
        if call.caller.rights.has(Right::Write) { WRITER_BODY_BYTES_MAX } else { BODY_BYTES_MAX };
    let reject = |status, text: &str| ApiError::new(status, "wrong_input", text);
    let read = timeout(BODY_TIMEOUT, to_bytes(body, bytes_max)).await;
    let read = read.map_err(|_| reject(StatusCode::REQUEST_TIMEOUT, "the body did not arrive"))?;
    let text = format!("the body is incomplete, or has more than {bytes_max} bytes");
    let bytes = read.map_err(|_| reject(StatusCode::PAYLOAD_TOO_LARGE, &text))?;
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    let media_type = call.header(header::CONTENT_TYPE).and_then(|value| value.split(';').next());
    if !media_type.is_some_and(|value| value.trim().eq_ignore_ascii_case(JSON)) {
        let text = "the body needs the header Content-Type: application/json";
        return Err(reject(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| ApiError::bad_request(format!("Unable to parse JSON data: {error}")))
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
            is_cross_site(&pairs.map(pair).collect())
        };
        assert!(!is_rejected(&[]) && !is_rejected(&[("origin", "https://a.example:5080")]));
        assert!(!is_rejected(&[("sec-fetch-site", "same-origin"), ("origin", "https://proxy")]));
        assert!(
            is_rejected(&[("origin", "https://a.example")]) && is_rejected(&[("origin", "null")])
        );
        assert!(is_rejected(&[("sec-fetch-site", "same-site")]));
        assert!(is_rejected(&[("origin", "http://a.example:5080")]));
    }
}
