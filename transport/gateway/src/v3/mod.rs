//! The handlers of API version 3.
//!
//! Times are in RFC 3339, sizes are in MiB unless a name says bytes, and unknown values are null.

pub(crate) mod cluster;
pub(crate) mod console;
pub(crate) mod events;
pub(crate) mod jobs;
pub(crate) mod lists;
pub(crate) mod openapi;
pub(crate) mod session;
pub(crate) mod shapes;
pub(crate) mod usage;

use hyper::header::{ETAG, IF_NONE_MATCH};
use hyper::{HeaderMap, StatusCode};
use serde_json::Value;

use crate::answer::{self, Answer, JSON, With as _};
use crate::call::Call;

pub(crate) fn json(call: &Call, value: &Value) -> Answer {
    tagged(call, "", value)
}

/// Builds a JSON response. For GET requests, the ETag is `prefix` followed by a hash of the body.
fn tagged(call: &Call, prefix: &str, value: &Value) -> Answer {
    let body = format!("{value}\n");
    if call.route.method != "GET" {
        return answer::bytes(JSON, body);
    }
    let tag = format!("\"{prefix}{}\"", gantry_wire::hex(&crate::sha256(&[body.as_bytes()])[..12]));
    unless_known(&call.headers, &tag, || answer::bytes(JSON, body))
}

pub(crate) fn unless_known(
    headers: &HeaderMap,
    tag: &str,
    answer: impl FnOnce() -> Answer,
) -> Answer {
    let known = headers.get(IF_NONE_MATCH).and_then(|it| it.to_str().ok()).unwrap_or_default();
    if known.split(',').any(|it| it.trim().trim_start_matches("W/") == tag) {
        answer::empty(StatusCode::NOT_MODIFIED).with(ETAG, tag)
    } else {
        answer().with(ETAG, tag)
    }
}
