//! Parses the bodies of requests, and finds the field that an error is about.

use gantry_api as api;
use gantry_manifest::blame::{child, find_field};
use gantry_model::accounts::PASSWORD_LENGTHS;
use gantry_model::params::PrivateParams;
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::Segment;

use crate::response::{ApiError, ApiResult};
use crate::submit;

/// The body of a request that takes none.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoBody {}

pub(crate) fn parse_body<B: DeserializeOwned>(body: &Value) -> ApiResult<B> {
    serde_path_to_error::deserialize(submit::body_fields(body)?).map_err(|error| {
        let mut pointer = String::new();
        for segment in error.path() {
            pointer = match segment {
                Segment::Seq { index } => child(&pointer, &index.to_string()),
                key => child(&pointer, &key.to_string()),
            };
        }
        let problem = error.inner().to_string();
        match problem.strip_prefix("missing field ") {
            Some(field) => {
                ApiError::invalid(&child(&pointer, field.trim_matches('`')), "it is required")
            }
            None => ApiError::invalid(&pointer, problem),
        }
    })
}

/// Parses the text at `pointer` into a name, an address or a word of the cluster.
pub(super) fn parse<T: DeserializeOwned>(pointer: &str, text: &str) -> ApiResult<T> {
    Ok(gantry_manifest::parse(pointer, text)?)
}

pub(super) fn parse_optional<T: DeserializeOwned>(
    pointer: &str,
    text: Option<String>,
) -> ApiResult<Option<T>> {
    Ok(gantry_manifest::parse_optional(pointer, text)?)
}

pub(super) fn parse_list<T: DeserializeOwned, C: FromIterator<T>>(
    pointer: &str,
    texts: &[String],
) -> ApiResult<C> {
    Ok(gantry_manifest::parse_list(pointer, texts)?)
}

pub(super) fn non_empty(changes: api::Parameters) -> Option<api::Parameters> {
    (!changes.is_empty()).then_some(changes)
}

/// Collects those secrets that were given.
pub(super) fn secrets<'a>(
    values: impl IntoIterator<Item = (&'a str, Option<String>)>,
) -> PrivateParams {
    values.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

pub(super) fn check_password(pointer: &str, password: &str) -> ApiResult<()> {
    if PASSWORD_LENGTHS.contains(&password.chars().count()) {
        return Ok(());
    }
    let (min, max) = PASSWORD_LENGTHS.into_inner();
    Err(ApiError::invalid(pointer, format!("it must have {min} to {max} characters")))
}

/// Adds the field of `body` that an error of the master mentions. The master knows only opcodes, so
/// this goes by its words; an error that mentions no field gets no pointer.
pub(super) fn blame(body: &Value, mut error: ApiError) -> ApiError {
    let is_about_input = matches!(error.status.as_u16(), 400 | 403 | 404 | 409);
    if error.pointer.is_some() || !is_about_input {
        return error;
    }
    if error.code == "already_exists" && body["name"].is_string() {
        return error.at("/name");
    }
    let only_field = body
        .as_object()
        .filter(|fields| fields.len() == 1 && error.status == StatusCode::BAD_REQUEST);
    let only_field = only_field.and_then(|fields| fields.keys().next()).map(|key| child("", key));
    let Some(pointer) = find_field(body, &error.text).or(only_field) else { return error };
    // Status 404 is for the object in the path.
    if error.status == StatusCode::NOT_FOUND {
        error.status = StatusCode::BAD_REQUEST;
    }
    error.at(&pointer)
}
