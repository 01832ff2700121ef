//! OP_QUERY_FIELDS: lists the fields of a query resource.

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::opcodes::QueryFields;
use gantry_model::query::Resource;
use gantry_model::rpc::facts::Facts;

use crate::read_only::ReadOnlyOpcode;
use crate::wrong_input;

impl ReadOnlyOpcode for QueryFields {
    fn compute(&self, _state: &ClusterState, _facts: &Facts) -> Result<Self::Output, Fault> {
        let unknown = || wrong_input(format!("what: there is no table {:?}", self.what));
        let resource = Resource::from_name(&self.what).ok_or_else(unknown)?;
        Ok(gantry_model::compat::fields_json(&gantry_engine::query::field_definitions(
            resource,
            &self.fields,
        )?))
    }
}
