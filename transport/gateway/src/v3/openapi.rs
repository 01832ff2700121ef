//! Generates the OpenAPI 3.1 document from the route table, the opcode declarations and the
//! master's query fields.

use gantry_model::opcodes::{FieldDescription, OpCode};
use gantry_model::query::{FieldDef, FieldKind, Resource};
use serde_json::{Value, json};

use super::shapes::{self, Shape, of_type};
use crate::answer::{JSON, Outcome};
use crate::call::Call;
use crate::routes::{Action, JobForm, Kind, Need, ROUTES, Route};

fn of_sample(sample: &Value) -> Value {
    match sample {
        Value::Bool(_) => of_type("boolean"),
        Value::Number(number) => of_type(if number.is_f64() { "number" } else { "integer" }),
        Value::String(_) => of_type("string"),
        Value::Object(_) => of_type("object"),
        // Tuple elements differ in type, and a disk to recreate is a number or a pair.
        Value::Array(items) => match &items[..] {
            [item] if !item.is_number() => json!({ "type": "array", "items": of_sample(item) }),
            _ => json!({ "type": "array", "items": {} }),
        },
        Value::Null => json!({}),
    }
}

/// Returns the schema of the opcode fields that the route does not set itself.
fn of_opcode(route: &Route, form: &JobForm) -> Value {
    let renamed = |name| form.renames.iter().find(|it| it.0 == name).map_or(name, |it| it.1);
    let constants = form.constants.iter().map(|it| it.0);
    let fixed = Vec::from_iter(route.parameters().map(renamed).chain(constants));
    let mut fields = OpCode::described(form.op_id);
    fields.retain(|field| !fixed.contains(&field.name));
    let property = |field: &FieldDescription| {
        let mut schema = of_sample(&field.sample);
        let text = format!("{} Accepts {}.", field.meaning, field.accepts);
        schema["description"] = json!(text.trim());
        (field.name, schema)
    };
    let mut properties = Value::from_iter(fields.iter().map(property));
    properties["priority"] =
        json!({ "enum": [-10, 0, 10], "description": "Lower is more urgent." });
    properties["dry_run"] = json!({ "type": "boolean", "description": "Only check the job." });
    properties["comment"] = of_type("string");
    properties["depends"] =
        json!({ "type": "array", "items": {}, "description": "[job, [states]]" });
    for (name, text) in form.defaults {
        properties[name]["default"] = json!(text);
    }
    let is_required =
        |it: &&FieldDescription| it.is_required && properties[it.name]["default"].is_null();
    let required = Value::from_iter(fields.iter().filter(is_required).map(|it| it.name));
    json!({ "type": "object", "title": form.op_id, "properties": properties, "required": required })
}

fn content(description: &str, media_type: &str, schema: &Value) -> Value {
    json!({ "description": description, "content": { media_type: { "schema": schema } } })
}

fn responses(route: &Route) -> Value {
    let text = of_type("string");
    let mut all = match (route.answer, route.answer.schema()) {
        (Shape::Submitted, Some(schema)) => json!({
            "202": content("The job is stored.", JSON, &schema),
            "200": content("With `plan`: what the job would do.", JSON, &of_type("@Plan")),
        }),
        (_, Some(schema)) => json!({ "200": content("Done.", JSON, &schema) }),
        (Shape::Events, _) => {
            json!({ "200": content("See docs/api.md.", "text/event-stream", &text) })
        }
        (Shape::Text, _) => {
            json!({ "200": content("Done.", "application/openmetrics-text", &text) })
        }
        (Shape::Socket, _) => json!({ "101": { "description": "A WebSocket; see docs/api.md." } }),
        (Shape::Redirect, _) => json!({ "303": { "description": "For browsers." } }),
        _ => json!({ "204": { "description": "Done." } }),
    };
    if route.is_version_3() {
        all["default"] = content("Refused.", "application/problem+json", &of_type("@Problem"));
        if route.method == "GET" && route.answer.schema().is_some() {
            all["304"] = json!({ "description": "It has the ETag in `If-None-Match`." });
        }
    }
    all
}

fn parameters(route: &Route) -> Value {
    let one = |place: &str, name: &str, kind: &str, doc: &str| {
        json!({
            "in": place, "name": name, "required": place == "path", "schema": of_type(kind),
            "description": doc,
        })
    };
    let mut all = Vec::from_iter(route.parameters().map(|name| one("path", name, "string", "")));
    all.extend(route.arguments.iter().map(|it| {
        let kind = match it.kind {
            Kind::Flag if route.is_version_3() => "boolean",
            Kind::Flag | Kind::Number => "integer",
            Kind::Text => "string",
            Kind::Texts => "[]string",
        };
        one("query", it.name, kind, it.doc)
    }));
    if route.answer == Shape::Submitted {
        let doc = "The same request with the same key gets the same job.";
        all.push(one("header", "Idempotency-Key", "string", doc));
        if route.path.contains("{instance_name}") {
            let doc = "An ETag of the instance; the job fails if its configuration has changed.";
            all.push(one("header", "If-Match", "string", doc));
        }
    }
    all.into()
}

fn operation(route: &Route) -> Value {
    let right = match route.need {
        Need::Nothing => "none".to_owned(),
        Need::Login => "login".to_owned(),
        Need::Cluster(level) => level.as_str().to_owned(),
        Need::Instance(level) => format!("{}:instance", level.as_str()),
        Need::SomeInstances(level) => format!("{}:some", level.as_str()),
    };
    let words = route.path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|it| !it.is_empty());
    let id = Vec::from_iter([route.method].into_iter().chain(words)).join("_").to_lowercase();
    let mut operation = json!({
        "operationId": id,
        "summary": route.summary,
        "tags": [if route.is_version_3() { "version 3" } else { "version 2 (Ganeti)" }],
        "x-right": right,
        "parameters": parameters(route),
        "responses": responses(route),
    });
    if route.need == Need::Nothing {
        operation["security"] = json!([]);
    }
    let body = match &route.action {
        Action::Job(form) if route.is_version_3() => Some(of_opcode(route, form)),
        Action::Job(form) => {
            operation["description"] =
                json!(format!("Submits {}; see rapi(7) of Ganeti.", form.op_id));
            None
        }
        Action::Handle(_) => route.body.and_then(Shape::schema),
    };
    if let Some(schema) = body {
        operation["requestBody"] = content("", JSON, &schema);
        operation["requestBody"]["required"] = json!(schema["required"][0].is_string());
    }
    operation
}

fn of_table(resource: Resource, fields: &[FieldDef]) -> Value {
    let property = |field: &FieldDef| {
        let mut schema = of_type(match field.kind {
            FieldKind::Text => "string?",
            FieldKind::Number | FieldKind::Float => "number?",
            FieldKind::Unit => "integer?",
            FieldKind::Bool => "boolean?",
            FieldKind::Timestamp => "time?",
            FieldKind::Other => "any",
        });
        let unit = if field.kind == FieldKind::Unit { ", in MiB" } else { "" };
        schema["description"] = json!(format!("{}{unit}", field.doc));
        (field.name.clone(), schema)
    };
    let usual = super::lists::usual(resource).join(", ");
    json!({
        "type": "object",
        "description": format!("Without the argument `fields`, it has: {usual}."),
        "properties": Value::from_iter(fields.iter().map(property)),
    })
}

pub(crate) async fn show(call: Call) -> Outcome {
    let mut schemas = Value::from_iter(shapes::named());
    let mut paths = json!({});
    for resource in [Resource::Instance, Resource::Node, Resource::Group, Resource::Network] {
        let fields = call.client.fields(resource, &[]).await?.fields;
        schemas[shapes::name_of(resource)] = of_table(resource, &fields);
    }
    for route in ROUTES.iter() {
        paths[route.path][route.method.to_lowercase()] = operation(route);
    }
    let logins = json!({
        "password": { "type": "http", "scheme": "basic" },
        "token": { "type": "http", "scheme": "bearer", "description": "From the OIDC provider." },
        "session": { "type": "apiKey", "in": "cookie", "name": crate::auth::SESSION_COOKIE },
    });
    let document = json!({
        "openapi": "3.1.0",
        "info": { "title": "Gantry", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "password": [] }, { "token": [] }, { "session": [] }],
        "paths": paths,
        "components": { "schemas": schemas, "securitySchemes": logins },
    });
    Ok(super::json(&call, &document))
}
