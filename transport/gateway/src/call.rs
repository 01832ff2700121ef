//! The context of an authorized request, as passed to its handler.

use std::fmt::Display;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use axum::extract::WebSocketUpgrade;
use gantry_client::Client;
use gantry_model::accounts::Accounts;
use gantry_model::ids::JobId;
use gantry_model::names::InstanceName;
use gantry_model::query::Resource;
use hyper::HeaderMap;
use hyper::header::AsHeaderName;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::auth::accounts::Freshness;
use crate::auth::rights::{Right, Subject};
use crate::auth::{Caller, Credential};
use crate::response::{ApiError, ApiResult};
use crate::routes::{ArgumentKind, Mode, Route};
use crate::{Gateway, tables};

/// The maximum number of items on a page. A higher limit would allow pages of several megabytes.
pub(crate) const PAGE_ITEMS_MAX: u64 = 1_000;

pub(crate) struct Call {
    pub(crate) gateway: Arc<Gateway>,
    /// A client with its own trace ID for this request.
    pub(crate) client: Client,
    pub(crate) route: &'static Route,
    pub(crate) caller: Caller,
    pub(crate) client_address: IpAddr,
    pub(crate) path: String,
    pub(crate) parameters: Vec<(&'static str, String)>,
    /// The query arguments that were given, parsed according to the route's definition.
    pub(crate) arguments: serde_json::Map<String, Value>,
    pub(crate) headers: HeaderMap,
    /// Null if the request has no body.
    pub(crate) body: Value,
    /// The instance in the path, if the user's right to it comes from a scope.
    pub(crate) subject: Option<Subject>,
    /// The version that the object in the path had before it was read, for the ETag.
    pub(crate) version: Option<gantry_model::objects::Version>,
    pub(crate) upgrade: Option<WebSocketUpgrade>,
    /// The unread body of an upload. The mutex only makes the call `Sync`.
    pub(crate) upload: parking_lot::Mutex<axum::body::Body>,
}

/// Parses the query string. API version 2 ignores unknown arguments, as in Ganeti; version 3
/// rejects them.
pub(crate) fn parse_arguments(
    route: &Route,
    query: &str,
) -> ApiResult<serde_json::Map<String, Value>> {
    let mut parsed = serde_json::Map::new();
    for (name, text) in form_urlencoded::parse(query.as_bytes()) {
        let Some(argument) = route.arguments.iter().find(|argument| argument.name == name) else {
            // Ganeti would ignore the argument on this route and make the change anyway.
            if ["dry-run", "dry_run"].contains(&&*name) && text != "0" && route.method != "GET" {
                return Err(ApiError::bad_request(format!(
                    "this request has no argument {name:?}; nothing was changed"
                )));
            }
            // OIDC providers add their own arguments to the callback.
            if route.is_version_3() && route.mode != Mode::SingleSignOn {
                return Err(ApiError::bad_request(format!(
                    "this request has no argument {name:?}"
                )));
            }
            continue;
        };
        let expected =
            if matches!(argument.kind, ArgumentKind::Flag) { "0 or 1" } else { "a number" };
        let invalid = || {
            ApiError::bad_request(format!(
                "Invalid value for the '{name}' parameter: it must be {expected}"
            ))
        };
        let value = match (argument.kind, &*text) {
            (ArgumentKind::Flag, "true" | "false") if route.is_version_3() => json!(text == "true"),
            (ArgumentKind::Flag, _) => json!(text.parse::<i64>().map_err(|_| invalid())? != 0),
            (ArgumentKind::Number, _) => json!(text.parse::<u64>().map_err(|_| invalid())?),
            (ArgumentKind::Text | ArgumentKind::Choice(_), _) => json!(text),
            (ArgumentKind::Texts, _) => json!([]),
        };
        if let Value::Array(texts) = parsed.entry(argument.name).or_insert(value) {
            texts.push(json!(text));
        }
    }
    Ok(parsed)
}

/// Returns the instance if the user has `level` for it. An instance that the user may not see is
/// reported as unknown.
pub(crate) async fn authorize(
    client: &Client,
    caller: &Caller,
    name: &str,
    level: Right,
) -> ApiResult<Subject> {
    let unknown = || ApiError::not_found(format!("Instance '{name}' not known"));
    let forbidden = || {
        ApiError::forbidden(format!(
            "this request needs the right {} for this instance",
            level.as_str()
        ))
    };
    if caller.rights.highest_level() < Some(level) {
        return Err(forbidden());
    }
    let subject = match tables::query_subjects_by_name(client, vec![name.to_owned()], None).await {
        // The error for an ambiguous name would list other instances.
        Err(error) if error.status.is_client_error() => None,
        result => result?.pop(),
    };
    // Reject abbreviations: a user could detect hidden instances with the same prefix.
    let subject =
        subject.filter(|subject| subject.name.eq_ignore_ascii_case(name) || subject.uuid == name);
    match subject.map(|subject| (caller.rights.level_for(&subject), subject)) {
        Some((Some(granted), subject)) if granted >= level => Ok(subject),
        Some((Some(_), _)) => Err(forbidden()),
        _ => Err(unknown()),
    }
}

/// Truncates text for the audit log. The limit fits a path with the longest name.
pub(crate) fn truncate_for_audit(text: &str) -> String {
    text.chars().take(320).collect()
}

impl Call {
    /// The first path parameter, or an empty string if there is none.
    pub(crate) fn name(&self) -> &str {
        self.parameters.first().map_or("", |(_, value)| value)
    }

    /// The name or UUID to send to the master. Scoped users get the UUID, because a name could
    /// refer to another instance after the permission check.
    pub(crate) fn key(&self) -> &str {
        self.subject.as_ref().map_or(self.name(), |subject| &subject.uuid)
    }

    /// Parses a path parameter. An invalid name is that of an object that does not exist.
    pub(crate) fn parameter<T: FromStr<Err: Display>>(&self, name: &str) -> ApiResult<T> {
        let (_, text) =
            self.parameters.iter().find(|(known, _)| *known == name).expect("the route has it");
        text.parse().map_err(|error| ApiError::not_found(format!("{name}: {error}")))
    }

    pub(crate) fn instance_name(&self) -> ApiResult<InstanceName> {
        self.parameter("instance_name")
    }

    /// Parses an argument that is one of the words of an enum.
    pub(crate) fn choice<T: DeserializeOwned>(&self, name: &str) -> ApiResult<Option<T>> {
        let parsed = self.arguments.get(name).map(T::deserialize).transpose();
        parsed.map_err(|error| ApiError::bad_request(format!("{name}: {error}")))
    }

    /// The number of items on a page.
    pub(crate) fn limit(&self) -> ApiResult<usize> {
        match self.arguments.get("limit").and_then(Value::as_u64).unwrap_or(100) {
            limit @ 1..=PAGE_ITEMS_MAX => Ok(limit as usize),
            _ => Err(ApiError::bad_request(format!("limit must be from 1 to {PAGE_ITEMS_MAX}"))),
        }
    }

    /// The cluster's current users, tokens and projects.
    pub(crate) async fn accounts(&self) -> ApiResult<Arc<Accounts>> {
        self.gateway.access.accounts.get(Freshness::Current).await
    }

    pub(crate) fn job_id(&self) -> ApiResult<JobId> {
        self.name().parse().map_err(|_| ApiError::not_found(format!("{:?} is no job", self.name())))
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.arguments.get(name).is_some_and(|value| value == true)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.arguments.get(name)?.as_str()
    }

    /// Splits a comma-separated argument.
    pub(crate) fn comma_list(&self, name: &str) -> Option<Vec<String>> {
        Some(self.text(name)?.split(',').map(|word| word.trim().to_owned()).collect())
    }

    pub(crate) fn header(&self, name: impl AsHeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Queries `fields` of the object that the path names.
    pub(crate) async fn query_object(
        &self,
        resource: Resource,
        fields: &[&str],
    ) -> ApiResult<Value> {
        let names = Vec::from_iter(self.parameters.first().map(|_| self.key().to_owned()));
        let found = tables::to_objects(self.client.query(resource, fields, &names).await?).next();
        found.ok_or_else(ApiError::unknown_path)
    }

    /// The fields that all audit log entries for this request share.
    pub(crate) fn audit_entry(&self) -> Value {
        let mut entry = json!({
            "user": self.caller.name,
            "address": self.client_address,
            "request": format!("{} {}", self.route.method, truncate_for_audit(&self.path)),
            "trace": self.client.trace().0.simple().to_string(),
        });
        if let Credential::Token(id) = self.caller.credential {
            entry["token"] = json!(id);
        }
        entry
    }

    /// Runs `change` and writes an audit log entry before and after it. `details` is logged, so it
    /// must not contain secrets.
    pub(crate) async fn run_audited(
        &self,
        details: Value,
        change: impl Future<Output = ApiResult<Value>>,
    ) -> ApiResult<Value> {
        // Some routes ignore their body and some changes are not jobs, so they cannot do a dry run.
        let is_set = |value: &Value| !value.is_null() && *value != false && *value != 0;
        let wants_dry_run =
            self.flag("dry-run") || is_set(&self.body["dry_run"]) || is_set(&self.body["dry-run"]);
        let is_dry_run =
            details.as_array().is_some_and(|ops| ops.iter().all(|op| op["dry_run"] == true));
        if wants_dry_run && !is_dry_run {
            return Err(ApiError::bad_request(
                "dry_run: this request has no such field; nothing was changed",
            ));
        }
        self.gateway.access.count_change(&self.caller)?;
        self.gateway.audit.record_change(self.audit_entry(), details, change).await
    }
}
