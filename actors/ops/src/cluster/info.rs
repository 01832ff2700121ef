//! OP_CLUSTER_QUERY: returns the cluster's configuration.

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::opcodes::ClusterQuery;
use gantry_model::rpc::facts::Facts;

use crate::master;
use crate::read_only::ReadOnlyOpcode;
use crate::steps::guest;

impl ReadOnlyOpcode for ClusterQuery {
    fn compute(&self, state: &ClusterState, _facts: &Facts) -> Result<Self::Output, Fault> {
        Ok(gantry_model::compat::cluster_json(guest::cluster(state)?, master(state)?))
    }
}
