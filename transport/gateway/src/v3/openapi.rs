//! Generates the OpenAPI 3.1 document from the route table, the opcode declarations and the
//! master's query fields.

use gantry_model::opcodes::{FieldDescription, OpCode};
use gantry_model::query::{FieldDef, FieldKind, Resource};
use serde_json::{Value, json};

use super::schema;
use super::schema::{Schema, type_schema};
use crate::call::Call;
use crate::response::{ApiResult, JSON};
use crate::routes::{Action, ArgumentKind, JobTemplate, Permission, ROUTES, Route};

fn sample_schema(sample: &Value) -> Value {
    match sample {
        Value::Bool(_) => type_schema("boolean"),
        Value::Number(number) => type_schema(if number.is_f64() { "number" } else { "integer" }),
        Value::String(_) => type_schema("string"),
        Value::Object(_) => type_schema("object"),
        // Tuple elements differ in type, and a disk to recreate is a number or a pair.
        Value::Array(items) => match &items[..] {
            [item] if !item.is_number() => json!({ "type": "array", "items": sample_schema(item) }),
            _ => json!({ "type": "array", "items": {} }),
        },
        Value::Null => json!({}),
    }
}

/// Returns the schema of the opcode fields that the route does not set itself.
fn opcode_schema(route: &Route, template: &JobTemplate) -> Value {
    let renamed =
        |name| template.renames.iter().find(|pair| pair.0 == name).map_or(name, |pair| pair.1);
    let constants = template.constants.iter().map(|pair| pair.0);
    let fixed = Vec::from_iter(route.parameters().map(renamed).chain(constants));
    let mut fields = OpCode::describe_fields(template.op_id);
    fields.retain(|field| !fixed.contains(&field.name));
    let property = |field: &FieldDescription| {
        let mut schema = sample_schema(&field.sample);
        let text = format!("{} Accepts {}.", field.doc, field.accepts);
        schema["description"] = json!(text.trim());
        (field.name, schema)
    };
    let mut properties = Value::from_iter(fields.iter().map(property));
    properties["priority"] =
        json!({ "enum": [-10, 0, 10], "description": "Lower is more urgent." });
    properties["dry_run"] = json!({ "type": "boolean", "description": "Only check the job." });
    properties["comment"] = type_schema("string");
    properties["depends"] =
        json!({ "type": "array", "items": {}, "description": "[job, [states]]" });
    for (name, text) in template.defaults {
        properties[name]["default"] = json!(text);
    }
    let is_required = |field: &&FieldDescription| {
        field.is_required && properties[field.name]["default"].is_null()
    };
    let required = Value::from_iter(fields.iter().filter(is_required).map(|field| field.name));
    json!({
        "type": "object", "title": template.op_id, "properties": properties, "required": required,
    })
}

fn content(description: &str, media_type: &str, schema: &Value) -> Value {
    json!({ "description": description, "content": { media_type: { "schema": schema } } })
}

fn responses(route: &Route) -> Value {
    let text = type_schema("string");
    let mut responses = match (route.response, route.response.to_json()) {
        (Schema::Submitted, Some(schema)) => json!({
            "202": content("The job is stored.", JSON, &schema),
            "200": content("With `plan`: what the job would do.", JSON, &type_schema("@Plan")),
        }),
        (_, Some(schema)) => json!({ "200": content("Done.", JSON, &schema) }),
        (Schema::Events, _) => {
            json!({ "200": content("See docs/api.md.", "text/event-stream", &text) })
        }
        (Schema::Text, _) => {
            json!({ "200": content("Done.", "text/plain", &text) })
        }
        (Schema::WebSocket, _) => {
            json!({ "101": { "description": "A WebSocket; see docs/api.md." } })
        }
        (Schema::Redirect, _) => json!({ "303": { "description": "For browsers." } }),
        _ => json!({ "204": { "description": "Done." } }),
    };
    if route.is_version_3() {
        responses["default"] =
            content("Refused.", "application/problem+json", &type_schema("@Problem"));
        if route.method == "GET" && route.response.to_json().is_some() {
            responses["304"] = json!({ "description": "It has the ETag in `If-None-Match`." });
        }
    }
    responses
}

fn parameters(route: &Route) -> Value {
    let parameter = |location: &str, name: &str, kind: &str, doc: &str| {
        json!({
            "in": location, "name": name, "required": location == "path",
            "schema": type_schema(kind),
            "description": doc,
        })
    };
    let mut parameters =
        Vec::from_iter(route.parameters().map(|name| parameter("path", name, "string", "")));
    parameters.extend(route.arguments.iter().map(|argument| {
        let kind = match argument.kind {
            ArgumentKind::Flag if route.is_version_3() => "boolean",
            ArgumentKind::Flag | ArgumentKind::Number => "integer",
            ArgumentKind::Text => "string",
            ArgumentKind::Texts => "[]string",
        };
        parameter("query", argument.name, kind, argument.doc)
    }));
    if route.response == Schema::Submitted {
        let doc = "The same request with the same key gets the same job.";
        parameters.push(parameter("header", "Idempotency-Key", "string", doc));
        if route.path.contains("{instance_name}") {
            let doc = "An ETag of the instance; the job fails if its configuration has changed.";
            parameters.push(parameter("header", "If-Match", "string", doc));
        }
    }
    parameters.into()
}

fn operation(route: &Route) -> Value {
    let right = match route.permission {
        Permission::Nothing => "none".to_owned(),
        Permission::Login => "login".to_owned(),
        Permission::Cluster(level) => level.as_str().to_owned(),
        Permission::Instance(level) => format!("{}:instance", level.as_str()),
        Permission::SomeInstances(level) => format!("{}:some", level.as_str()),
    };
    let words =
        route.path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let id =
        Vec::from_iter([route.method.as_str()].into_iter().chain(words)).join("_").to_lowercase();
    let mut operation = json!({
        "operationId": id,
        "summary": route.summary,
        "tags": [if route.is_version_3() { "version 3" } else { "version 2 (Ganeti)" }],
        "x-right": right,
        "parameters": parameters(route),
        "responses": responses(route),
    });
    if route.permission == Permission::Nothing {
        operation["security"] = json!([]);
    }
    let body = match &route.action {
        Action::Job(template) if route.is_version_3() => Some(opcode_schema(route, template)),
        Action::Job(template) => {
            operation["description"] =
                json!(format!("Submits {}; see rapi(7) of Ganeti.", template.op_id));
            None
        }
        Action::Handle(_) => route.body.and_then(Schema::to_json),
    };
    if let Some(schema) = body {
        operation["requestBody"] = content("", JSON, &schema);
        operation["requestBody"]["required"] = json!(schema["required"][0].is_string());
    }
    operation
}

fn table_schema(resource: Resource, fields: &[FieldDef]) -> Value {
    let property = |field: &FieldDef| {
        let mut schema = type_schema(match field.kind {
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
    let default_fields = super::lists::default_fields(resource).join(", ");
    json!({
        "type": "object",
        "description": format!("Without the argument `fields`, it has: {default_fields}."),
        "properties": Value::from_iter(fields.iter().map(property)),
    })
}

pub(crate) async fn show(call: Call) -> ApiResult {
    let mut schemas = Value::from_iter(schema::named_schemas());
    let mut paths = json!({});
    for resource in [Resource::Instance, Resource::Node, Resource::Group, Resource::Network] {
        let fields = call.client.query_fields(resource, &[]).await?.fields;
        schemas[schema::schema_name(resource)] = table_schema(resource, &fields);
    }
    for route in ROUTES.iter() {
        paths[route.path][route.method.as_str().to_lowercase()] = operation(route);
    }
    let security_schemes = json!({
        "password": { "type": "http", "scheme": "basic" },
        "token": { "type": "http", "scheme": "bearer", "description": "From the OIDC provider." },
        "session": { "type": "apiKey", "in": "cookie", "name": crate::auth::cookies::SESSION.name },
    });
    let document = json!({
        "openapi": "3.1.0",
        "info": { "title": "Gantry", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "password": [] }, { "token": [] }, { "session": [] }],
        "paths": paths,
        "components": { "schemas": schemas, "securitySchemes": security_schemes },
    });
    Ok(super::json(&call, &document))
}
