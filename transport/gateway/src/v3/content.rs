//! What a route answers with. The schema of a JSON answer comes from its handler's return type, so
//! the two cannot disagree.

use std::marker::PhantomData;

use gantry_api::List;
use hyper::StatusCode;
use hyper::header::HeaderName;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;

use crate::call::Call;
use crate::response::{HttpResponse, ResponseExt as _};

pub(crate) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Content {
    /// Ganeti's documentation describes it.
    Ganeti,
    Json(SchemaFn),
    /// The id of a job, or its plan.
    Submitted,
    Empty,
    Redirect,
    Text,
    Events,
    WebSocket,
}

/// What a handler can return.
pub(crate) trait Answer {
    const CONTENT: Content;

    fn into_http(self) -> HttpResponse;
}

/// In version 3, the route table must say what such a handler returns.
impl Answer for HttpResponse {
    const CONTENT: Content = Content::Ganeti;

    fn into_http(self) -> HttpResponse {
        self
    }
}

impl Answer for () {
    const CONTENT: Content = Content::Empty;

    fn into_http(self) -> HttpResponse {
        crate::response::empty(StatusCode::NO_CONTENT)
    }
}

pub(crate) type JsonList<T> = Json<List<T>>;

impl<T: Serialize> JsonList<T> {
    pub(crate) fn list(call: &Call, items: impl IntoIterator<Item = T>) -> Self {
        Self::new(call, &List { items: items.into_iter().collect() })
    }
}

/// A response whose body is a `T`, or status 304 if the client has that already.
pub(crate) struct Json<T>(HttpResponse, PhantomData<T>);

impl<T: Serialize> Json<T> {
    pub(crate) fn new(call: &Call, body: &T) -> Self {
        Self::with_etag_prefix(call, "", body)
    }

    pub(crate) fn with_etag_prefix(call: &Call, prefix: &str, body: &T) -> Self {
        Self(super::json_with_etag(call, prefix, body), PhantomData)
    }

    pub(crate) fn with_header(self, name: HeaderName, value: &str) -> Self {
        Self(self.0.with_header(name, value), PhantomData)
    }
}

impl<T: JsonSchema> Answer for Json<T> {
    const CONTENT: Content = Content::Json(SchemaGenerator::subschema_for::<T>);

    fn into_http(self) -> HttpResponse {
        self.0
    }
}
