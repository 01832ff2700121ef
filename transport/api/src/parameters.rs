//! Names for the schemas of the maps of parameters. Their keys are declared with the cluster's own
//! types, so `gantry-manifest` adds them to the schemas.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

macro_rules! parameter_maps {
    ($($name:ident = $description:literal,)*) => { $(
        pub(crate) struct $name;

        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({
                    "description": $description,
                    "type": "object",
                    "additionalProperties": { "type": "string" },
                })
            }
        }
    )* };
}

parameter_maps! {
    HypervisorParameters = "Parameters of the hypervisor. The value `default` resets one.",
    BackendParameters = "Parameters for all hypervisors. The value `default` resets one.",
    InstanceSettings = "How an instance is operated. The value `default` resets a setting.",
}
