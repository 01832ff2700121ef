//! OP_CLUSTER_QUERY (row O3).

use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::facts::Facts;
use gantry_model::opcodes::ClusterQuery;

use crate::lu::inquiry::Inquiry;
use crate::lu::{guest, master};

impl Inquiry for ClusterQuery {
    fn answer(&self, state: &ClusterState, _facts: &Facts) -> Result<Self::Output, Fault> {
        Ok(gantry_model::in_ganeti::cluster(guest::cluster(state)?, master(state)?))
    }
}
