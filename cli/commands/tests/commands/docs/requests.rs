//! Checks the HTTP requests of the manual against `openapi.json`.
//!
//! A test of the gateway keeps that file equal to its route table. For version 2 it has only the
//! methods and paths.

use serde_json::{Value, json};

use super::page::{read_manual, repository};

const METHODS: &[&str] = &["GET", "POST", "PUT", "PATCH", "DELETE"];

/// The monitoring agent has no route table. `tests/gateway` requests this path from it.
const AGENT_PATH: &str = "/1/report/all";

#[derive(Debug)]
struct Request<'a> {
    /// A path in a sentence may be without one.
    method: Option<&'a str>,
    /// The path and the query.
    target: String,
    body: Option<&'a str>,
}

/// Returns the path and the query, if `word` is a path or a URL of the gateway.
fn gateway_target(word: &str) -> Option<String> {
    let target = match word.split_once("://") {
        Some((_, rest)) => &rest[rest.find('/')?..],
        None => word,
    };
    let is_ours = ["/1/", "/2/", "/3/", "/metrics"].iter().any(|start| target.starts_with(start));
    is_ours.then(|| target.to_owned())
}

/// Recognizes `curl`, the shell function `api` of `docs/api.md`, `METHOD PATH`, and a bare path.
fn to_request(words: &[String]) -> Option<Request<'_>> {
    let (first, rest) = words.split_first()?;
    let target = match first.as_str() {
        "api" => format!("/3/{}", rest.first()?),
        "curl" => rest.iter().find_map(|word| gateway_target(word))?,
        method if METHODS.contains(&method) => {
            let target = rest.first().filter(|target| target.starts_with('/'))?.clone();
            return Some(Request { method: Some(method), target, body: None });
        }
        word => return Some(Request { method: None, target: gateway_target(word)?, body: None }),
    };
    let value_of =
        |option: &str| rest.windows(2).find(|pair| pair[0] == option).map(|pair| pair[1].as_str());
    let body = value_of("--json");
    let implied_method = match (body, value_of("-T")) {
        (Some(_), _) => "POST",
        (None, Some(_)) => "PUT",
        (None, None) => "GET",
    };
    Some(Request { method: value_of("-X").or(Some(implied_method)), target, body })
}

fn matches_template(path: &str, template: &str) -> bool {
    let segments: Vec<&str> = path.split('/').collect();
    let patterns: Vec<&str> = template.split('/').collect();
    let mut pairs = segments.iter().zip(&patterns);
    segments.len() == patterns.len()
        && pairs.all(|(segment, pattern)| segment == pattern || pattern.starts_with('{'))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The OpenAPI document.
struct Api(Value);

impl Api {
    fn read() -> Self {
        let text = std::fs::read_to_string(repository().join("transport/api/openapi.json"));
        Self(serde_json::from_str(&text.expect("the document")).expect("JSON"))
    }

    fn check(&self, request: &Request<'_>) -> Result<(), String> {
        let (path, query) = request.target.split_once('?').unwrap_or((request.target.as_str(), ""));
        if path == AGENT_PATH {
            return Ok(());
        }
        let operation =
            self.find_operation(request.method, path).ok_or("there is no such route")?;
        if path.starts_with("/2/") {
            return Ok(());
        }
        for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            let parameters = items(&operation["parameters"]);
            let parameter = parameters.iter().find(|parameter| parameter["name"] == name);
            let schema = &parameter.ok_or(format!("there is no argument {name}"))?["schema"];
            let parsed = serde_json::from_str::<Value>(value).unwrap_or(json!(value));
            if !self.accepts(schema, &parsed) {
                return Err(format!("{name} cannot be {value}"));
            }
        }
        if let Some(body) = request.body {
            let body: Value = serde_json::from_str(body).map_err(|error| error.to_string())?;
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            if schema.is_null() || !self.accepts(schema, &body) {
                return Err(format!("the body does not match {schema}"));
            }
        }
        Ok(())
    }

    fn find_operation(&self, method: Option<&str>, path: &str) -> Option<&Value> {
        let table = if path.starts_with("/2/") { "x-version-2" } else { "paths" };
        let routes = self.0[table].as_object()?.iter();
        let mut routes = routes.filter(|(template, _)| matches_template(path, template));
        routes.find_map(|(_, operations)| match method {
            Some(method) => operations.get(method.to_lowercase()),
            None => operations.as_object()?.values().next(),
        })
    }

    /// Checks types, choices and the names of fields, but not ranges and formats.
    fn accepts(&self, schema: &Value, value: &Value) -> bool {
        if let Some(reference) = schema["$ref"].as_str() {
            let schema = self.0.pointer(reference.trim_start_matches('#')).expect(reference);
            return self.accepts(schema, value);
        }
        if let Some(choices) = schema.get("anyOf").or(schema.get("oneOf")) {
            return items(choices).iter().any(|choice| self.accepts(choice, value));
        }
        if let Some(choices) = schema.get("enum") {
            return items(choices).contains(value);
        }
        if let Some(constant) = schema.get("const") {
            return constant == value;
        }
        let Some(types) = schema.get("type") else { return schema.as_bool().unwrap_or(true) };
        let allows = |name: &str| *types == name || items(types).contains(&json!(name));
        match value {
            Value::Null => allows("null"),
            Value::Bool(_) => allows("boolean"),
            Value::Number(number) => allows("number") || (allows("integer") && !number.is_f64()),
            Value::String(_) => allows("string"),
            Value::Array(list) => {
                allows("array") && list.iter().all(|item| self.accepts(&schema["items"], item))
            }
            Value::Object(fields) => {
                let mut required = items(&schema["required"]).iter().filter_map(Value::as_str);
                let other_fields = &schema["additionalProperties"];
                allows("object")
                    && required.all(|name| fields.contains_key(name))
                    && fields.iter().all(|(name, field)| {
                        self.accepts(schema["properties"].get(name).unwrap_or(other_fields), field)
                    })
            }
        }
    }
}

#[test]
fn every_request_matches_a_route_and_its_schema() {
    let api = Api::read();
    let mut n_requests = 0;
    let mut n_bodies = 0;
    let mut failures = Vec::new();
    for page in read_manual().iter().filter(|page| page.is_for_operators()) {
        for words in page.block_commands().into_iter().chain(page.inline_commands()) {
            let Some(request) = to_request(&words) else { continue };
            n_requests += 1;
            n_bodies += usize::from(request.body.is_some());
            if let Err(reason) = api.check(&request) {
                failures.push(format!("{}: {request:?}: {reason}", page.name));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(n_requests > 15 && n_bodies > 3, "{n_requests} requests, {n_bodies} bodies");
}

#[test]
fn a_wrong_request_is_noticed() {
    let api = Api::read();
    for line in [
        "GET /3/instance",
        "GET /2/query",
        "DELETE /3/events",
        "api instances?serch=web",
        "api instances?sort=colour",
        "api instances --json {}",
        r#"api instances --json {"name":"web1","colour":"red"}"#,
        r#"api instances/web1 -X PATCH --json {"settings":{"protected":true}}"#,
    ] {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        assert!(api.check(&to_request(&words).expect(line)).is_err(), "{line}");
    }
}
