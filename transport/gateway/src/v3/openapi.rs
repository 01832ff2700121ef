//! Generates the OpenAPI 3.1 document from the route table, the types of `gantry_api`, the opcode
//! declarations and the master's query fields.

use gantry_api as api;
use gantry_model::opcodes::{FieldDescription, OpCode};
use gantry_model::query::{FieldDef, FieldKind, Resource};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use super::content::{Content, Json};
use super::views;
use crate::call::Call;
use crate::response::{ApiResult, JSON};
use crate::routes::{Action, ArgumentKind, JobTemplate, Permission, ROUTES, Route};

const SCHEMAS_PATH: &str = "/components/schemas/";

/// The schema of a type that refers to no other.
fn schema_of<T: JsonSchema>() -> Value {
    T::json_schema(&mut SchemaGenerator::default()).into()
}

fn row_name(resource: Resource) -> String {
    let (first, rest) = resource.as_str().split_at(1);
    first.to_uppercase() + rest
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#{SCHEMAS_PATH}{name}") })
}

fn sample_schema(sample: &Value) -> Value {
    match sample {
        Value::Bool(_) => schema_of::<bool>(),
        Value::Number(number) if number.is_f64() => schema_of::<f64>(),
        Value::Number(_) => schema_of::<i64>(),
        Value::String(_) => schema_of::<String>(),
        Value::Object(_) => schema_of::<api::Object>(),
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
    properties["comment"] = schema_of::<String>();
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

fn responses(schemas: &mut SchemaGenerator, route: &Route) -> Value {
    let text = schema_of::<String>();
    let cacheable = |schema: Value| {
        let mut responses = json!({ "200": content("Done.", JSON, &schema) });
        if route.method == "GET" {
            responses["304"] = json!({ "description": "It has the ETag in `If-None-Match`." });
        }
        responses
    };
    let mut responses = match route.response {
        Content::Ganeti => return json!({ "200": content("Done.", JSON, &json!({})) }),
        Content::Json(schema) => cacheable(schema(schemas).into()),
        Content::Row(resource) => cacheable(reference(&row_name(resource))),
        Content::Rows(resource) => cacheable(reference(&format!("{}Page", row_name(resource)))),
        Content::Submitted => {
            let job = schemas.subschema_for::<api::Submitted>();
            let plan = schemas.subschema_for::<api::Plan>();
            json!({
                "202": content("The job is stored.", JSON, job.as_value()),
                "200": content("With `plan`: what the job would do.", JSON, plan.as_value()),
            })
        }
        Content::Events => {
            json!({ "200": content("See docs/api.md.", "text/event-stream", &text) })
        }
        Content::Text => json!({ "200": content("Done.", "text/plain", &text) }),
        Content::WebSocket => json!({ "101": { "description": "A WebSocket; see docs/api.md." } }),
        Content::Redirect => json!({ "303": { "description": "For browsers." } }),
        Content::Empty => json!({ "204": { "description": "Done." } }),
    };
    let problem = schemas.subschema_for::<api::Problem>();
    responses["default"] = content("Refused.", "application/problem+json", problem.as_value());
    responses
}

fn parameters(route: &Route) -> Value {
    let parameter = |location: &str, name: &str, schema: Value, doc: &str| {
        json!({
            "in": location, "name": name, "required": location == "path",
            "schema": schema,
            "description": doc,
        })
    };
    let mut parameters = Vec::from_iter(
        route.parameters().map(|name| parameter("path", name, schema_of::<String>(), "")),
    );
    parameters.extend(route.arguments.iter().map(|argument| {
        let schema = match argument.kind {
            ArgumentKind::Flag if route.is_version_3() => schema_of::<bool>(),
            ArgumentKind::Flag | ArgumentKind::Number => schema_of::<u64>(),
            ArgumentKind::Text => schema_of::<String>(),
            ArgumentKind::Texts => schema_of::<Vec<String>>(),
        };
        parameter("query", argument.name, schema, argument.doc)
    }));
    if matches!(route.response, Content::Submitted) {
        let doc = "The same request with the same key gets the same job.";
        parameters.push(parameter("header", "Idempotency-Key", schema_of::<String>(), doc));
        if route.path.contains("{instance_name}") {
            let doc = "An ETag of the instance; the job fails if its configuration has changed.";
            parameters.push(parameter("header", "If-Match", schema_of::<String>(), doc));
        }
    }
    parameters.into()
}

fn operation(schemas: &mut SchemaGenerator, route: &Route) -> Value {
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
        "responses": responses(schemas, route),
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
        Action::Handle(_) => route.body.map(|schema| schema(schemas).into()),
    };
    if let Some(schema) = body {
        operation["requestBody"] = content("", JSON, &schema);
        let is_required = route.body.is_some() || schema["required"][0].is_string();
        operation["requestBody"]["required"] = json!(is_required);
    }
    operation
}

fn table_schema(resource: Resource, fields: &[FieldDef]) -> Value {
    let property = |field: &FieldDef| {
        let mut schema = match field.kind {
            FieldKind::Text => schema_of::<Option<String>>(),
            FieldKind::Number | FieldKind::Float => schema_of::<Option<f64>>(),
            FieldKind::Unit => schema_of::<Option<i64>>(),
            FieldKind::Bool => schema_of::<Option<bool>>(),
            FieldKind::Timestamp => schema_of::<Option<api::Time>>(),
            FieldKind::Other => json!({}),
        };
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

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Object>> {
    let mut tables = Vec::new();
    for resource in [Resource::Instance, Resource::Node, Resource::Group, Resource::Network] {
        tables.push((resource, call.client.query_fields(resource, &[]).await?.fields));
    }
    Ok(Json::new(&call, &views::object(document(&tables))))
}

fn document(tables: &[(Resource, Vec<FieldDef>)]) -> Value {
    let mut settings = SchemaSettings::draft2020_12().for_serialize();
    settings.definitions_path = SCHEMAS_PATH.into();
    let mut generator = settings.into_generator();
    let mut paths = json!({});
    for route in ROUTES.iter() {
        paths[route.path][route.method.as_str().to_lowercase()] = operation(&mut generator, route);
    }
    let mut schemas = generator.take_definitions(true);
    for (resource, fields) in tables {
        let name = row_name(*resource);
        let mut page = Value::from(api::Page::<api::Object>::json_schema(&mut generator));
        page["properties"]["items"]["items"] = reference(&name);
        schemas.insert(format!("{name}Page"), page);
        schemas.insert(name, table_schema(*resource, fields));
    }
    let security_schemes = json!({
        "password": { "type": "http", "scheme": "basic" },
        "token": { "type": "http", "scheme": "bearer", "description": "From the OIDC provider." },
        "session": { "type": "apiKey", "in": "cookie", "name": crate::auth::cookies::SESSION.name },
    });
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Gantry", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "password": [] }, { "token": [] }, { "session": [] }],
        "paths": paths,
        "components": { "schemas": schemas, "securitySchemes": security_schemes },
    })
}
