//! A request that has passed its checks, as a handler gets it.

use std::net::IpAddr;
use std::sync::Arc;

use gantry_client::Client;
use gantry_model::ids::JobId;
use gantry_model::query::Resource;
use hyper::HeaderMap;
use hyper::header::AsHeaderName;
use hyper::upgrade::OnUpgrade;
use serde_json::{Value, json};

use crate::answer::{Outcome, Refusal};
use crate::auth::Caller;
use crate::auth::rights::{Level, Subject};
use crate::routes::{Kind, Route};
use crate::{Gateway, tables};

pub(crate) struct Call {
    pub(crate) gateway: Arc<Gateway>,
    /// With a trace of its own.
    pub(crate) client: Client,
    pub(crate) route: &'static Route,
    pub(crate) caller: Caller,
    pub(crate) from: IpAddr,
    pub(crate) path: String,
    pub(crate) parameters: Vec<(&'static str, String)>,
    /// Those of the route's arguments that were given, with their types.
    pub(crate) arguments: serde_json::Map<String, Value>,
    pub(crate) headers: HeaderMap,
    /// Null if there is none.
    pub(crate) body: Value,
    /// The instance in the path, if the user has rights on that one and not on all.
    pub(crate) subject: Option<Subject>,
    pub(crate) upgrade: Option<OnUpgrade>,
}

/// Version 2 ignores unknown arguments, as Ganeti does. Version 3 refuses them.
pub(crate) fn arguments(route: &Route, query: &str) -> Outcome<serde_json::Map<String, Value>> {
    let mut all = serde_json::Map::new();
    for (name, text) in form_urlencoded::parse(query.as_bytes()) {
        let Some(argument) = route.arguments.iter().find(|it| it.name == name) else {
            // Ganeti ignores it here, and makes the change.
            if ["dry-run", "dry_run"].contains(&&*name) && text != "0" && route.method != "GET" {
                return Err(Refusal::bad(format!(
                    "this request has no argument {name:?}; nothing was changed"
                )));
            }
            // Providers add arguments of their own.
            if route.is_version_3() && route.path != "/3/oidc/callback" {
                return Err(Refusal::bad(format!("this request has no argument {name:?}")));
            }
            continue;
        };
        let form = if matches!(argument.kind, Kind::Flag) { "0 or 1" } else { "a number" };
        let wrong =
            || Refusal::bad(format!("Invalid value for the '{name}' parameter: it must be {form}"));
        let value = match (argument.kind, &*text) {
            (Kind::Flag, "true" | "false") if route.is_version_3() => json!(text == "true"),
            (Kind::Flag, _) => json!(text.parse::<i64>().map_err(|_| wrong())? != 0),
            (Kind::Number, _) => json!(text.parse::<u64>().map_err(|_| wrong())?),
            (Kind::Text, _) => json!(text),
            (Kind::Texts, _) => json!([]),
        };
        if let Value::Array(texts) = all.entry(argument.name).or_insert(value) {
            texts.push(json!(text));
        }
    }
    Ok(all)
}

/// The instance, if the user has `level` for it. One that the user may not see does not exist.
pub(crate) async fn authorize(
    client: &Client,
    caller: &Caller,
    name: &str,
    level: Level,
) -> Outcome<Subject> {
    let unknown = || Refusal::not_found(format!("Instance '{name}' not known"));
    let lacks = || {
        Refusal::forbidden(format!(
            "this request needs the right {} for this instance",
            level.as_str()
        ))
    };
    if caller.rights.highest() < Some(level) {
        return Err(lacks());
    }
    let subject = match tables::subjects(client, vec![name.to_owned()], None).await {
        // The complaint about an ambiguous name would list other instances.
        Err(refusal) if refusal.status.is_client_error() => None,
        found => found?.pop(),
    };
    // An abbreviation stops working when a hidden instance begins in the same way.
    let subject = subject.filter(|it| it.name.eq_ignore_ascii_case(name) || it.uuid == name);
    match subject.map(|it| (caller.rights.on(&it), it)) {
        Some((Some(own), subject)) if own >= level => Ok(subject),
        Some((Some(_), _)) => Err(lacks()),
        _ => Err(unknown()),
    }
}

/// For the audit log. It has room for the longest name in a path.
pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(320).collect()
}

impl Call {
    /// The first parameter of the path; empty if it has none.
    pub(crate) fn name(&self) -> &str {
        self.parameters.first().map_or("", |(_, value)| value)
    }

    /// What to ask the master for. An id cannot come to mean another instance after the check.
    pub(crate) fn key(&self) -> &str {
        self.subject.as_ref().map_or(self.name(), |subject| &subject.uuid)
    }

    pub(crate) fn job_id(&self) -> Outcome<JobId> {
        self.name().parse().map_err(|_| Refusal::not_found(format!("{:?} is no job", self.name())))
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.arguments.get(name).is_some_and(|value| value == true)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.arguments.get(name)?.as_str()
    }

    /// An argument that is a list with commas.
    pub(crate) fn words(&self, name: &str) -> Option<Vec<String>> {
        Some(self.text(name)?.split(',').map(|word| word.trim().to_owned()).collect())
    }

    pub(crate) fn header(&self, name: impl AsHeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The object in the path, with these fields.
    pub(crate) async fn object(&self, resource: Resource, fields: &[&str]) -> Outcome<Value> {
        let names = Vec::from_iter(self.parameters.first().map(|_| self.key().to_owned()));
        let found = tables::objects(self.client.query(resource, fields, &names).await?).next();
        found.ok_or_else(|| Refusal::not_found("Nothing matches the given URI"))
    }

    /// The beginning of a line of the audit log.
    pub(crate) fn audit_entry(&self) -> Value {
        json!({
            "user": self.caller.name,
            "address": self.from,
            "request": format!("{} {}", self.route.method, shortened(&self.path)),
            "trace": self.client.trace().0.simple().to_string(),
        })
    }

    /// Makes a change, between its two lines in the audit log. `what` must have no secret.
    pub(crate) async fn change(
        &self,
        what: Value,
        change: impl Future<Output = Outcome<Value>>,
    ) -> Outcome<Value> {
        // Some routes ignore their body, and some changes are no jobs.
        let is_set = |value: &Value| !value.is_null() && *value != false && *value != 0;
        let wants_dry_run =
            self.flag("dry-run") || is_set(&self.body["dry_run"]) || is_set(&self.body["dry-run"]);
        let is_dry_run =
            what.as_array().is_some_and(|ops| ops.iter().all(|op| op["dry_run"] == true));
        if wants_dry_run && !is_dry_run {
            return Err(Refusal::bad(
                "dry_run: this request has no such field; nothing was changed",
            ));
        }
        self.gateway.access.count_change(&self.caller)?;
        self.gateway.audit.around(self.audit_entry(), what, change).await
    }
}
