//! OP_CLUSTER_QUERY: returns the cluster's configuration.

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::opcodes::ClusterQuery;
use gantry_model::rpc::facts::Facts;

use crate::master;
use crate::read_only::Inquiry;
use crate::steps::guest;

impl Inquiry for ClusterQuery {
    fn answer(&self, state: &ClusterState, _facts: &Facts) -> Result<Self::Output, Fault> {
        Ok(gantry_model::compat::cluster(guest::cluster(state)?, master(state)?))
    }
}
