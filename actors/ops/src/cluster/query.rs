//! OP_QUERY: queries the `cluster` table. As in Ganeti, clients query other tables without a job.

use gantry_engine::state::ClusterState;
use gantry_model::config::os::API_NEWEST;
use gantry_model::errors::Fault;
use gantry_model::messages::{ClusterInfo, Versions};
use gantry_model::opcodes::Query;
use gantry_model::query::Resource;
use gantry_model::rpc::facts::Facts;

use crate::read_only::ReadOnlyOpcode;
use crate::steps::guest;
use crate::{master, wrong_input};

impl ReadOnlyOpcode for Query {
    fn compute(&self, state: &ClusterState, _facts: &Facts) -> Result<Self::Output, Fault> {
        if self.what != "cluster" {
            return Err(wrong_input(
                "what must be cluster; other tables have queries, or OP_OS_DIAGNOSE",
            ));
        }
        let info = ClusterInfo {
            cluster: guest::cluster(state)?.as_ref().clone(),
            master: master(state)?.as_ref().clone(),
            groups: Vec::new(),
            term: state.term,
            revision: state.revision,
            software_version: env!("CARGO_PKG_VERSION").to_owned(),
            architecture: std::env::consts::ARCH.to_owned(),
            versions: Versions {
                protocol: gantry_link::protocol_version().into(),
                configuration: state.level,
                os_api: API_NEWEST,
                ..Versions::default()
            },
            level: Default::default(),
            raft_members: Default::default(),
            master_ip: Default::default(),
            unreported_nodes: Vec::new(),
            detached: Vec::new(),
        };
        let table = gantry_engine::query::query_config(
            state,
            Some(&info),
            Resource::Cluster,
            &self.fields,
            &[],
        )?;
        Ok(gantry_model::compat::table_json(table))
    }
}
