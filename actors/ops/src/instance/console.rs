//! OP_INSTANCE_CONSOLE: returns how to connect to the console of a running instance.

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::opcodes::InstanceConsole;
use gantry_model::rpc::facts::{FactQuery, Facts};

use crate::read_only::ReadOnlyOpcode;
use crate::steps::guest;
use crate::{require_answer, wrong_state};

impl ReadOnlyOpcode for InstanceConsole {
    fn queries(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = state.find_instance(self.instance_name.as_str())?;
        Ok(vec![(instance.primary, guest::guest_query(instance))])
    }

    fn compute(&self, state: &ClusterState, facts: &Facts) -> Result<Self::Output, Fault> {
        let instance = state.find_instance(self.instance_name.as_str())?;
        let node = guest::primary(state, instance)?;
        match require_answer(facts, node, &guest::typed_guest_query(instance))? {
            Some(report) if !report.state.has_ended() => {
                Ok(gantry_engine::query::console_info(state, instance))
            }
            _ => Err(wrong_state(format!("instance {} is not running", instance.name))),
        }
    }
}
