//! JSON schemas of parameter sets, for the test that locks the stored formats.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, json};

use super::set::{Overrides, ParamSpec, ParameterSet};
use super::value::ParamRef;

/// The schema of a parameter set: an object whose properties are all optional.
pub(super) fn object_schema<P: ParameterSet>() -> Schema {
    let property = |spec: &ParamSpec| {
        let json_type = match spec.default {
            ParamRef::Flag(_) => "boolean",
            ParamRef::Number(_) => "integer",
            ParamRef::Text(_) => "string",
        };
        (spec.name.to_owned(), json!({ "type": json_type }))
    };
    let properties: Map<_, _> = P::SPECS.iter().map(property).collect();
    json_schema!({ "type": "object", "properties": properties })
}

/// Overrides have the same schema as their parameter set.
impl<P: ParameterSet + JsonSchema> JsonSchema for Overrides<P> {
    fn schema_name() -> Cow<'static, str> {
        P::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        P::json_schema(generator)
    }
}
