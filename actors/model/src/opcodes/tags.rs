//! Opcodes on tags.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::declare::{FieldDescription, Parameters};
use super::field::Found;
use super::ganeti_json::{GanetiFields, OpJsonError};
use crate::tags::TagObject;

const KINDS: &str = "`cluster`, `node`, `nodegroup`, `instance` or `network`.";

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
                let kind: Option<String> = fields.optional("kind")?;
                let document = json!({
                    "kind": fields.needed("kind", kind)?,
                    "name": fields.optional::<String>("name")?,
                });
                let expected = "a kind of object that can have tags, with its name in \"name\"";
                let object = fields.object("kind", document, expected)?;
                let tags = fields.optional("tags")?;
                Ok(Self { object, tags: fields.needed("tags", tags)? })
            }

            fn find<'a>(&'a mut self, found: &mut Found<'a>) {
                match &mut self.object {
                    TagObject::Node(name) => found.nodes.push(("name", name)),
                    TagObject::Instance(name) => found.instances.push(("name", name)),
                    TagObject::Cluster | TagObject::Nodegroup(_) | TagObject::Network(_) => {}
                }
            }

            fn described() -> Vec<FieldDescription> {
                vec![
                    FieldDescription::of::<String>("kind", KINDS, false),
                    FieldDescription::of::<String>("name", "Not for the cluster.", true),
                    FieldDescription::of::<Vec<String>>("tags", "", false),
                ]
            }

            #[cfg(test)]
            fn smallest() -> serde_json::Map<String, serde_json::Value> {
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
