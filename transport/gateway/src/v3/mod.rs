//! The handlers of API version 3.
//!
//! Times are in RFC 3339, sizes are in MiB unless a name says bytes, and unknown values are null.

pub(crate) mod backups;
pub(crate) mod bin;
pub(crate) mod change;
pub(crate) mod cluster;
pub(crate) mod console;
pub(crate) mod content;
mod created;
pub(crate) mod devices;
pub(crate) mod events;
pub(crate) mod firewall;
pub(crate) mod groups;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod images;
pub(crate) mod input;
pub(crate) mod instances;
pub(crate) mod jobs;
pub(crate) mod manifests;
pub(crate) mod names;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod notifications;
pub(crate) mod openapi;
pub(crate) mod pci;
pub(crate) mod projects;
pub(crate) mod replicas;
pub(crate) mod repositories;
pub(crate) mod second_factor;
pub(crate) mod session;
pub(crate) mod snapshots;
pub(crate) mod usage;
pub(crate) mod users;
pub(crate) mod views;
pub(crate) mod workflows;

use hyper::header::{ETAG, IF_NONE_MATCH};
use hyper::{HeaderMap, StatusCode};
use serde::Serialize;

use crate::call::Call;
use crate::response;
use crate::response::{HttpResponse, JSON, ResponseExt as _};

/// Builds a JSON response. For GET requests, the ETag is `prefix` followed by a hash of the body.
fn json_with_etag(call: &Call, prefix: &str, value: &impl Serialize) -> HttpResponse {
    let body = response::to_json_line(value);
    if call.route.method != "GET" {
        return response::bytes(JSON, body);
    }
    let tag = format!("\"{prefix}{}\"", hash_body(&body));
    respond_if_modified(&call.headers, &tag, || response::bytes(JSON, body))
}

/// The end of an ETag.
fn hash_body(body: &str) -> String {
    gantry_wire::hex(&crate::sha256(&[body.as_bytes()])[..12])
}

pub(crate) fn respond_if_modified(
    headers: &HeaderMap,
    tag: &str,
    respond: impl FnOnce() -> HttpResponse,
) -> HttpResponse {
    let client_tags =
        headers.get(IF_NONE_MATCH).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if client_tags.split(',').any(|value| value.trim().trim_start_matches("W/") == tag) {
        response::empty(StatusCode::NOT_MODIFIED).with_header(ETAG, tag)
    } else {
        respond().with_header(ETAG, tag)
    }
}
