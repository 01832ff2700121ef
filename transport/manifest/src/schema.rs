//! Completes the schemas of `gantry-api` with the parameters that the cluster knows.

use gantry_client::wording::with_gantry_names;
use gantry_model::config::InstanceSettings;
use gantry_model::params::{BackendParams, HypervisorKind, ParamSpec, ParameterSet as _};
use serde_json::{Map, Value, json};

/// The settings that are fields of an instance in the API.
pub const SETTINGS_WITH_FIELDS: [&str; 3] = ["project", "notes", "protected"];

/// Names and describes each parameter in the `definitions` of a schema. `value_type` is the JSON
/// type of the values.
pub fn name_parameters(definitions: &mut Map<String, Value>, value_type: &Value) {
    let described = |spec: &ParamSpec| (spec.name, spec.description.trim());
    // Where several hypervisors have a parameter, the description for kvm comes last and counts.
    let kinds = HypervisorKind::ALL.into_iter().chain([HypervisorKind::Kvm]);
    let hypervisor = kinds.flat_map(HypervisorKind::specs).map(described).collect();
    let backend = BackendParams::SPECS.iter().map(described).collect();
    let settings = InstanceSettings::default().all_rows().map(|(name, _)| name).into_iter();
    let settings = settings.filter(|name| !SETTINGS_WITH_FIELDS.contains(name));
    let settings = settings.map(|name| (name, InstanceSettings::describe(name))).collect();
    let maps: [(&str, Vec<(&str, &str)>); 3] = [
        ("HypervisorParameters", hypervisor),
        ("BackendParameters", backend),
        ("InstanceSettings", settings),
    ];
    for (map, parameters) in maps {
        let Some(schema) = definitions.get_mut(map) else { continue };
        schema["additionalProperties"] = json!({ "type": value_type });
        for (name, description) in parameters {
            schema["properties"][name] =
                json!({ "type": value_type, "description": with_gantry_names(description) });
        }
    }
}

/// The JSON Schema of a manifest, for editors.
#[must_use]
pub fn manifest_schema() -> Value {
    let mut schema = Value::from(schemars::schema_for!(gantry_api::Manifest));
    if let Some(definitions) = schema["$defs"].as_object_mut() {
        // YAML needs no quotes around `true` or `10`.
        name_parameters(definitions, &json!(["string", "number", "boolean"]));
    }
    schema
}
