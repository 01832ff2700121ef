//! What a route answers with. The schema of a JSON answer comes from its handler's return type, so
//! the two cannot disagree.

use std::marker::PhantomData;

use gantry_api::{List, Submitted};
use gantry_model::objects::Version;
use hyper::StatusCode;
use hyper::header::{HeaderName, LOCATION};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;

use crate::call::Call;
use crate::response::{self, ApiError, ApiResult, HttpResponse, ResponseExt as _};

pub(crate) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Content {
    /// Ganeti's documentation describes it.
    Ganeti,
    Json(SchemaFn),
    /// The id of a job, or its plan.
    Submitted,
    /// Like `Submitted`, for a change that has no plan.
    Accepted,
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
        response::empty(StatusCode::NO_CONTENT)
    }
}

/// The answer to a change.
pub(crate) struct Accepted(pub(crate) Submitted);

impl Accepted {
    pub(crate) const UNCHANGED: Self = Self(Submitted { job: None, changed: false });
}

impl Answer for Accepted {
    const CONTENT: Content = Content::Accepted;

    fn into_http(self) -> HttpResponse {
        let response = response::bytes(response::JSON, response::to_json_line(&self.0));
        let response = response.with_status(StatusCode::ACCEPTED);
        match self.0.job {
            Some(job) => response.with_header(LOCATION, &format!("/3/jobs/{job}")),
            None => response,
        }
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
        Self::with_version(call, call.version.as_ref(), body)
    }

    pub(crate) fn with_version(call: &Call, version: Option<&Version>, body: &T) -> Self {
        let prefix = version.map(|version| format!("{}.", version.0)).unwrap_or_default();
        Self(super::json_with_etag(call, &prefix, body), PhantomData)
    }

    /// Answers with `found`, or says that there is no `what`.
    pub(crate) fn found(call: &Call, found: Option<T>, what: &str) -> ApiResult<Self> {
        let body = found.ok_or_else(|| ApiError::not_found(format!("there is no {what}")))?;
        Ok(Self::new(call, &body))
    }

    /// Answers with the item that the path names.
    pub(crate) fn named(
        call: &Call,
        items: impl IntoIterator<Item = T>,
        name_of: fn(&T) -> &String,
    ) -> ApiResult<Self> {
        let object = super::names::object_in_path(call)?;
        let found = items.into_iter().find(|item| name_of(item) == object.name());
        Self::found(call, found, &object.to_string())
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
