//! HTTP responses and errors, in the format of each API version.

use std::convert::Infallible;
use std::io;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use gantry_client::ClientError;
use gantry_client::wording::with_gantry_names;
use gantry_manifest::InputError;
use gantry_model::errors::{Fault, FaultCode, FaultDetail};
use gantry_wire::ErrorChain;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use serde_json::Value;

use crate::routes::is_version_3;

pub(crate) type HttpResponse = Response<Body>;
pub(crate) type ApiResult<T = HttpResponse> = Result<T, ApiError>;

pub(crate) const JSON: &str = "application/json";

pub(crate) fn bytes(media_type: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    Response::new(Body::from(body.into())).with_header(CONTENT_TYPE, media_type)
}

pub(crate) fn empty(status: StatusCode) -> HttpResponse {
    HttpResponse::default().with_status(status)
}

/// A response that streams server-sent events.
pub(crate) fn events(pieces: impl Stream<Item = Bytes> + Send + 'static) -> HttpResponse {
    let body = Body::from_stream(pieces.map(Ok::<_, Infallible>));
    // nginx would otherwise buffer the events.
    let unbuffered = HeaderName::from_static("x-accel-buffering");
    Response::new(body).with_header(CONTENT_TYPE, "text/event-stream").with_header(unbuffered, "no")
}

pub(crate) fn to_json_line(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("the keys of the API's maps are strings") + "\n"
}

/// A JSON response in the format of API version 2.
pub(crate) fn python_json_response(value: &Value) -> HttpResponse {
    let mut body = Vec::new();
    write_python_json(&mut body, value);
    body.push(b'\n');
    bytes(JSON, body)
}

pub(crate) trait ResponseExt {
    /// Adds a header, unless `value` is not a valid header value.
    fn with_header(self, name: HeaderName, value: &str) -> Self;
    fn with_status(self, status: StatusCode) -> Self;
}

impl ResponseExt for HttpResponse {
    fn with_header(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers_mut().append(name, value);
        }
        self
    }

    fn with_status(mut self, status: StatusCode) -> Self {
        *self.status_mut() = status;
        self
    }
}

/// Writes JSON as Python does: with a space after each comma and colon, and only ASCII.
pub(crate) fn write_python_json(out: &mut Vec<u8>, value: &Value) {
    let mut serializer = serde_json::Serializer::with_formatter(out, PythonFormatter);
    serde::Serialize::serialize(value, &mut serializer).expect("memory takes any value");
}

struct PythonFormatter;

impl serde_json::ser::Formatter for PythonFormatter {
    fn begin_array_value<W: io::Write + ?Sized>(
        &mut self,
        out: &mut W,
        first: bool,
    ) -> io::Result<()> {
        out.write_all(if first { b"" } else { b", " })
    }

    fn begin_object_key<W: io::Write + ?Sized>(
        &mut self,
        out: &mut W,
        first: bool,
    ) -> io::Result<()> {
        self.begin_array_value(out, first)
    }

    fn begin_object_value<W: io::Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        out.write_all(b": ")
    }

    fn write_string_fragment<W: io::Write + ?Sized>(
        &mut self,
        out: &mut W,
        text: &str,
    ) -> io::Result<()> {
        if text.is_ascii() {
            return out.write_all(text.as_bytes());
        }
        text.encode_utf16().try_for_each(|unit| match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => out.write_all(&[byte]),
            _ => write!(out, "\\u{unit:04x}"),
        })
    }
}

/// An error response of the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    /// A machine-readable code. It is Ganeti's ECODE where one exists.
    pub(crate) code: &'static str,
    pub(crate) text: String,
    /// The JSON pointer to the wrong field of the body.
    pub(crate) pointer: Option<String>,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, code: &'static str, text: impl ToString) -> Self {
        Self { status, code, text: text.to_string(), pointer: None }
    }

    /// An error about the field of the body at `pointer`.
    pub(crate) fn invalid(pointer: &str, problem: impl std::fmt::Display) -> Self {
        Self::bad_request(format!("{}: {problem}", pointer.trim_start_matches('/'))).at(pointer)
    }

    pub(crate) fn at(self, pointer: &str) -> Self {
        Self { pointer: Some(pointer.to_owned()), ..self }
    }

    pub(crate) fn bad_request(text: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "wrong_input", text)
    }

    pub(crate) fn unauthorized(text: impl ToString) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "unauthorized", text)
    }

    pub(crate) fn forbidden(text: impl ToString) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", text)
    }

    pub(crate) fn not_found(text: impl ToString) -> Self {
        Self::new(StatusCode::NOT_FOUND, "unknown_entity", text)
    }

    pub(crate) fn unknown_path() -> Self {
        Self::not_found("Nothing matches the given URI")
    }

    pub(crate) fn too_many_requests(text: impl ToString) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "too_many_requests", text)
    }

    pub(crate) fn unavailable(text: impl ToString) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", text)
    }

    pub(crate) fn internal(text: impl ToString) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal_error", text)
    }

    fn title(&self) -> &'static str {
        self.status.canonical_reason().unwrap_or_default()
    }

    /// The error in the format of the API version that `path` belongs to.
    pub(crate) fn to_response(&self, path: &str) -> HttpResponse {
        if is_version_3(path) { self.to_v3_response() } else { self.to_v2_response() }
    }

    /// The error in Ganeti's RAPI format, whose text is escaped for HTML.
    pub(crate) fn to_v2_response(&self) -> HttpResponse {
        let escapes =
            [("&", "&amp;"), ("<", "&lt;"), (">", "&gt;"), ("\"", "&quot;"), ("'", "&#x27;")];
        let explain = escapes
            .iter()
            .fold(self.text.clone(), |text, (character, entity)| text.replace(character, entity));
        let code = self.status.as_u16();
        let message = self.title();
        let mut text = Vec::new();
        write_python_json(&mut text, &explain.into());
        let text = String::from_utf8_lossy(&text);
        let body =
            format!("{{\"code\": {code}, \"message\": \"{message}\", \"explain\": {text}}}\n");
        bytes(JSON, body).with_status(self.status)
    }

    /// The error as problem details (RFC 9457).
    pub(crate) fn to_v3_response(&self) -> HttpResponse {
        let problem = gantry_api::Problem {
            status: self.status.as_u16(),
            title: self.title().to_owned(),
            code: self.code.to_owned(),
            detail: with_gantry_names(&self.text),
            pointer: self.pointer.clone(),
        };
        bytes("application/problem+json", to_json_line(&problem)).with_status(self.status)
    }
}

pub(crate) fn error_code(fault: &Fault) -> &'static str {
    match fault.detail.as_deref() {
        Some(FaultDetail::ClaimRefused(Some(_))) => "quota_exceeded",
        Some(FaultDetail::KeyReused) => "idempotency_key_reused",
        _ if fault.code == FaultCode::ChangedMeanwhile => "changed_meanwhile",
        _ => fault.code.as_str(),
    }
}

impl From<Fault> for ApiError {
    fn from(fault: Fault) -> Self {
        use FaultCode as Code;
        let is_key_reused = fault.detail.as_deref() == Some(&FaultDetail::KeyReused);
        let status = match fault.code {
            _ if is_key_reused => StatusCode::UNPROCESSABLE_ENTITY,
            Code::UnknownEntity => StatusCode::NOT_FOUND,
            Code::WrongInput | Code::InvalidTag | Code::PolicyViolation | Code::ResolverError => {
                StatusCode::BAD_REQUEST
            }
            Code::WrongState
            | Code::AlreadyExists
            | Code::ResourceNotUnique
            | Code::InsufficientResources
            | Code::EnvironmentError
            | Code::HooksAbort
            | Code::Canceled => StatusCode::CONFLICT,
            Code::QueueFull | Code::QueueDrained | Code::TempInsufficientResources => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Code::ChangedMeanwhile => StatusCode::PRECONDITION_FAILED,
            Code::Forbidden => StatusCode::FORBIDDEN,
            Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            Code::InternalError | Code::LuDiverged => StatusCode::INTERNAL_SERVER_ERROR,
            Code::NotMaster
            | Code::NotDelivered
            | Code::NotStarted
            | Code::OutcomeUnknown
            | Code::StaleToken => StatusCode::BAD_GATEWAY,
        };
        Self::new(status, error_code(&fault), fault.one_line())
    }
}

impl From<InputError> for ApiError {
    fn from(error: InputError) -> Self {
        Self::invalid(&error.pointer, error.problem)
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        match (error.fault(), error.ask_error()) {
            (Some(fault), _) => fault.clone().into(),
            (None, Some(error)) => Fault::from_ask(error).into(),
            (None, None) => Self::new(StatusCode::BAD_GATEWAY, "not_delivered", ErrorChain(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    // covers: X1
    #[test]
    fn version_2_is_written_as_python_writes_it() {
        let mut out = Vec::new();
        write_python_json(&mut out, &json!({ "a": [1, null, 0.5], "b": "é\n😀" }));
        assert_eq!(out, br#"{"a": [1, null, 0.5], "b": "\u00e9\n\ud83d\ude00"}"#);
    }
}
