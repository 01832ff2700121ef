//! OP_TAGS_GET: lists the tags of an object.

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::opcodes::TagsGet;
use gantry_model::rpc::facts::Facts;

use crate::read_only::ReadOnlyOpcode;
use crate::wrong_input;

impl ReadOnlyOpcode for TagsGet {
    fn compute(&self, state: &ClusterState, _facts: &Facts) -> Result<Self::Output, Fault> {
        let name = self.name.as_ref().filter(|name| !name.is_empty());
        let object = serde_json::json!({ "kind": self.kind, "name": name });
        let object = serde_json::from_value(object)
            .map_err(|error| wrong_input(format!("kind and name: {error}")))?;
        Ok(super::tags_of(super::resolve(&object, state)?, state).to_vec())
    }
}
