//! Generates the OpenAPI 3.1 document of version 3 from the route table and the types of
//! `gantry_api`. A test keeps `transport/api/openapi.json` equal to it.

use std::sync::LazyLock;

use gantry_api as api;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::content::{Content, Json};
use super::views;
use crate::call::{Call, PAGE_ITEMS_MAX};
use crate::response::{ApiResult, JSON};
use crate::routes::{ArgumentKind, Mode, Permission, ROUTES, Route};

static DOCUMENT: LazyLock<api::Object> = LazyLock::new(|| views::object(document()));

const SCHEMAS_PATH: &str = "/components/schemas/";

/// The schema of a type that refers to no other.
fn schema_of<T: JsonSchema>() -> Value {
    T::json_schema(&mut SchemaGenerator::default()).into()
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
        Content::Ganeti => unreachable!("{} does not say what it returns", route.id),
        Content::Json(schema) => cacheable(schema(schemas).into()),
        Content::Submitted if route.mode == Mode::Upload => {
            let job = schemas.subschema_for::<api::Submitted>();
            json!({ "202": content("The file and its job are stored.", JSON, job.as_value()) })
        }
        Content::Accepted => {
            let answer = schemas.subschema_for::<api::Submitted>();
            json!({ "202": content("The change is complete.", JSON, answer.as_value()) })
        }
        Content::Submitted => {
            let job = schemas.subschema_for::<api::Submitted>();
            let plan = schemas.subschema_for::<api::Plan>();
            json!({
                "202": content("The job is stored, or none is needed.", JSON, job.as_value()),
                "200": content("With `plan`: what the job would do.", JSON, plan.as_value()),
            })
        }
        Content::Events => {
            json!({ "200": content("See docs/api-reference.md.", "text/event-stream", &text) })
        }
        Content::Text => json!({ "200": content("Done.", "text/plain", &text) }),
        Content::WebSocket => {
            json!({ "101": { "description": "A WebSocket; see docs/api-reference.md." } })
        }
        Content::Redirect => json!({ "303": { "description": "For browsers." } }),
        Content::Empty => json!({ "204": { "description": "Done." } }),
    };
    let problem = schemas.subschema_for::<api::Problem>();
    responses["default"] = content("Refused.", "application/problem+json", problem.as_value());
    responses
}

fn parameters(schemas: &mut SchemaGenerator, route: &Route) -> Value {
    let parameter = |location: &str, name: &str, schema: Value, doc: &str| {
        json!({
            "in": location, "name": name, "required": location == "path",
            "schema": schema,
            "description": doc,
        })
    };
    let mut parameters = Vec::from_iter(route.parameters().map(|name| {
        let is_number = ["job_id", "workflow_id"].contains(&name);
        let schema = if is_number { schema_of::<u64>() } else { schema_of::<String>() };
        parameter("path", name, schema, "")
    }));
    parameters.extend(route.arguments.iter().map(|argument| {
        let schema = match argument.kind {
            ArgumentKind::Flag => schema_of::<bool>(),
            ArgumentKind::Number => {
                json!({ "type": "integer", "minimum": 1, "maximum": PAGE_ITEMS_MAX })
            }
            ArgumentKind::Choice(schema) => schema(schemas).into(),
            ArgumentKind::Text => schema_of::<String>(),
            ArgumentKind::Texts => schema_of::<Vec<String>>(),
        };
        parameter("query", argument.name, schema, argument.doc)
    }));
    let is_change = matches!(route.response, Content::Submitted | Content::Accepted);
    if (is_change && route.mode != Mode::Upload) || route.id == "create_token" {
        let doc = "The same request with the same key is carried out once; another is refused.";
        parameters.push(parameter("header", "Idempotency-Key", schema_of::<String>(), doc));
        if let Some(kind) = super::names::kind_in_path(route.path) {
            let doc = format!("An ETag of the {kind}; the change is refused if that is outdated.");
            parameters.push(parameter("header", "If-Match", schema_of::<String>(), &doc));
        }
    }
    parameters.into()
}

/// The value of `x-right`.
fn describe(permission: Permission) -> String {
    match permission {
        Permission::Nothing => "none".to_owned(),
        Permission::Login => "login".to_owned(),
        Permission::Cluster(level) => level.as_str().to_owned(),
        Permission::Instance(level) => format!("{}:instance", level.as_str()),
        Permission::SomeInstances(level) => format!("{}:some", level.as_str()),
    }
}

/// An optional field may be left out of a request, but is always present in an answer.
struct Generators {
    requests: SchemaGenerator,
    answers: SchemaGenerator,
}

impl Generators {
    fn new() -> Self {
        // Generators of clients reject the schema `true`, and take a field with a default for a
        // required one.
        let mut no_booleans = ReplaceBoolSchemas::default();
        no_booleans.skip_additional_properties = true;
        let no_defaults = RecursiveTransform(|schema: &mut Schema| drop(schema.remove("default")));
        let mut settings = SchemaSettings::draft2020_12()
            .with_transform(no_booleans)
            .with_transform(no_defaults)
            .with_transform(RecursiveTransform(add_maximum));
        settings.definitions_path = SCHEMAS_PATH.into();
        Self {
            requests: settings.clone().for_deserialize().into_generator(),
            answers: settings.for_serialize().into_generator(),
        }
    }
}

/// JSON Schema does not know the format `uint32`, so validators need its limit spelled out.
fn add_maximum(schema: &mut Schema) {
    if schema.get("format").is_some_and(|format| format == "uint32") {
        schema.ensure_object().entry("maximum").or_insert(u32::MAX.into());
    }
}

fn operation(generators: &mut Generators, route: &Route) -> Value {
    let mut operation = json!({
        "operationId": route.id,
        "summary": route.summary,
        "tags": [route.tag],
        "x-right": describe(route.permission),
        "parameters": parameters(&mut generators.requests, route),
        "responses": responses(&mut generators.answers, route),
    });
    if route.permission == Permission::Nothing {
        operation["security"] = json!([]);
    }
    if let Some(schema) = route.body {
        let reference = Value::from(schema(&mut generators.requests));
        let name = reference["$ref"].as_str().and_then(|path| path.rsplit('/').next());
        let definition = &generators.requests.definitions()[name.expect("a body is a struct")];
        operation["requestBody"] = content("", JSON, &reference);
        operation["requestBody"]["required"] = json!(definition["required"].is_array());
    } else if route.mode == Mode::Upload {
        let file = json!({ "type": "string", "format": "binary" });
        operation["requestBody"] = content("The file.", "application/octet-stream", &file);
        operation["requestBody"]["required"] = json!(true);
    }
    operation
}

pub(crate) async fn show(call: Call) -> ApiResult<Json<api::Object>> {
    Ok(Json::new(&call, &DOCUMENT))
}

fn document() -> Value {
    let mut generators = Generators::new();
    let mut paths = json!({});
    let mut version_2 = json!({});
    for route in ROUTES.iter() {
        let method = route.method.as_str().to_lowercase();
        if route.is_version_3() {
            paths[route.path][method] = operation(&mut generators, route);
        } else {
            version_2[route.path][method] =
                json!({ "summary": route.summary, "x-right": describe(route.permission) });
        }
    }
    generators.answers.subschema_for::<api::JobEvent>();
    generators.answers.subschema_for::<api::ObjectEvent>();
    // For a type that is used in both directions, the stricter schema is correct in both.
    let mut schemas = generators.requests.take_definitions(true);
    schemas.extend(generators.answers.take_definitions(true));
    gantry_manifest::schema::name_parameters(&mut schemas, &json!("string"));
    let security_schemes = json!({
        "password": { "type": "http", "scheme": "basic" },
        "token": { "type": "http", "scheme": "bearer" },
        "session": { "type": "apiKey", "in": "cookie", "name": crate::auth::cookies::SESSION.name },
    });
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Gantry", "version": env!("CARGO_PKG_VERSION") },
        "security": [{ "password": [] }, { "token": [] }, { "session": [] }],
        "paths": paths,
        "x-version-2": version_2,
        "components": { "schemas": schemas, "securitySchemes": security_schemes },
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_committed_document_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../api/openapi.json");
        let current = format!("{:#}\n", super::document());
        if std::env::var_os("GANTRY_BLESS").is_some() {
            std::fs::write(path, &current).unwrap();
        }
        let committed = std::fs::read_to_string(path).unwrap();
        assert!(committed == current, "run this test with GANTRY_BLESS=1, then `cargo xtask web`");
    }
}
