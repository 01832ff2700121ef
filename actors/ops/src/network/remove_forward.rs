//! OP_NETWORK_REMOVE_FORWARD: stops forwarding a port of the nodes.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Network;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::NetworkRemoveForward;
use gantry_model::rpc::facts::Facts;

use crate::LogicalUnit;

impl LogicalUnit for NetworkRemoveForward {
    /// The network without the forward, with its old serial.
    type Plan = Network;

    const ON_MASTER_ONLY: bool = true;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        super::lock(state, &self.network_name)
    }

    fn check(&self, state: &ClusterState, _facts: &Facts) -> Result<Network, Fault> {
        let old = state.find_network(&self.network_name)?;
        let mut new = Network::clone(old);
        if let Some(private) = &mut new.private {
            private.forwards.retain(|forward| forward.port != self.port);
        }
        if new == **old {
            let text = format!("port: {} is not forwarded into network {}", self.port, old.name);
            return Err(Fault::new(FaultCode::UnknownEntity, text));
        }
        Ok(new)
    }

    fn steps(&self, network: &Network, _done: &[StepRecord]) -> Vec<Step> {
        vec![super::store_step("modify", network, Some(network.serial)), super::await_nodes_step()]
    }
}
