//! A client that was written for a release must keep working with the remote API.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::compare::{Change, compare};
use super::list_releases;

/// Clients ignore the fields and tolerate the variants that a response has gained.
const ALLOWED_IN_RESPONSES: [Change; 3] =
    [Change::RequiredFieldAdded, Change::BecameRequired, Change::VariantAdded];

/// Reads an OpenAPI document as a lock file, with a format for each request and response.
fn read_formats(path: &Path) -> Value {
    let text = std::fs::read_to_string(path).expect("an OpenAPI document");
    let document: Value =
        serde_json::from_str(&text.replace("#/components/schemas/", "#/$defs/")).expect("JSON");
    let mut formats = Map::new();
    for (path, methods) in entries(&document["paths"]) {
        for (method, operation) in entries(methods) {
            let request = json!({ "schema": describe_request(operation) });
            formats.insert(format!("request {method} {path}"), request);
            for (status, response) in entries(&operation["responses"]) {
                let schema = json!({ "schema": response["content"]["application/json"]["schema"] });
                formats.insert(format!("response {status} {method} {path}"), schema);
            }
        }
    }
    json!({ "formats": formats, "$defs": document["components"]["schemas"] })
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// The schema of an object whose fields are the parameters and the body.
fn describe_request(operation: &Value) -> Value {
    let body = &operation["requestBody"]["content"]["application/json"]["schema"];
    let mut fields = Map::from_iter([("body".to_owned(), body.clone())]);
    let mut required = Vec::new();
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let name = parameter["name"].as_str().unwrap_or_default();
        fields.insert(name.to_owned(), parameter["schema"].clone());
        required.extend((parameter["required"] == true).then_some(name));
    }
    json!({ "type": "object", "properties": fields, "required": required })
}

fn list_breaking_changes(old: &Value, new: &Value) -> Vec<String> {
    let mut breaking = Vec::new();
    for (name, _) in entries(&old["formats"]) {
        let allowed: &[Change] = if name.starts_with("response") {
            &ALLOWED_IN_RESPONSES
        } else {
            &[Change::VariantAdded]
        };
        let changes = compare(old, new, name).into_iter();
        let changes = changes.filter(|found| !allowed.contains(&found.change));
        breaking.extend(changes.map(|found| format!("{name}: {found}")));
    }
    breaking
}

fn read_current_formats() -> Value {
    read_formats(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../transport/api/openapi.json"))
}

#[test]
fn the_api_still_serves_the_clients_of_each_release() {
    let current = read_current_formats();
    for release in list_releases() {
        let released = read_formats(&release.join("openapi.json"));
        assert_eq!(list_breaking_changes(&released, &current), [""; 0], "{}", release.display());
    }
}

#[test]
fn a_removed_request_or_field_is_noticed() {
    let released = read_current_formats();
    let mut changed = released.clone();
    changed["formats"]["request get /3/instances"].take();
    let fields = changed["$defs"]["Instance"]["properties"].as_object_mut().expect("fields");
    fields.remove("name").expect("it has a name");

    let breaking = list_breaking_changes(&released, &changed).join("\n");

    assert!(breaking.contains("request get /3/instances: "), "{breaking}");
    assert!(breaking.contains(".name: field removed"), "{breaking}");
}
