//! Opcodes on tags.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::declare::Parameters;
use super::field::FieldRefs;
use super::ganeti_json::{GanetiFields, OpJsonError};
use crate::tags::TagObject;

/// Declares a tag opcode. Ganeti's fields `kind` and `name` are a single value here, so `opcode!`
/// cannot be used.
macro_rules! on_tags {
    ($($(#[$doc:meta])* $name:ident)*) => { $(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub struct $name {
            #[serde(flatten)]
            pub object: TagObject,
            pub tags: Vec<String>,
        }

        impl Parameters for $name {
            fn read(fields: &mut GanetiFields) -> Result<Self, OpJsonError> {
                let kind: Option<String> = fields.take_optional("kind")?;
                let document = json!({
                    "kind": fields.require("kind", kind)?,
                    "name": fields.take_optional::<String>("name")?,
                });
                let expected = "a kind of object that can have tags, with its name in \"name\"";
                let object = fields.parse_object("kind", document, expected)?;
                let tags = fields.take_optional("tags")?;
                Ok(Self { object, tags: fields.require("tags", tags)? })
            }

            fn collect_refs<'a>(&'a mut self, refs: &mut FieldRefs<'a>) {
                match &mut self.object {
                    TagObject::Node(name) => refs.nodes.push(("name", name)),
                    TagObject::Instance(name) => refs.instances.push(("name", name)),
                    TagObject::Cluster | TagObject::Nodegroup(_) | TagObject::Network(_) => {}
                }
            }

            #[cfg(test)]
            fn required_fields() -> serde_json::Map<String, serde_json::Value> {
                let document = json!({ "kind": "instance", "name": "web1", "tags": ["a"] });
                document.as_object().expect("an object").clone()
            }
        }
    )* };
}

on_tags! {
    /// Adds tags to an object. Tags that it already has are ignored.
    TagsSet
    /// Removes tags from an object, which must have all of them.
    TagsDel
}
