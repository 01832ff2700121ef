//! OP_NETWORK_ADD_FORWARD: forwards a port of the nodes to an instance in a private network.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::Network;
use gantry_model::config::disks::{PORT_FIRST, PORT_LAST};
use gantry_model::config::private_network::{
    FORWARDS_MAX, NodePort, PortForward, Transport, VXLAN_PORT,
};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::opcodes::NetworkAddForward;
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use super::survey::{self, Surveys};
use crate::{LogicalUnit, log_entry, one_stage, wrong_input, wrong_state};

/// The network with the new forward and its old serial, and lines for the job log.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    network: Network,
    log_lines: Vec<String>,
}

/// What Gantry itself needs the port for on some node, even if nothing listens there now.
fn own_use(state: &ClusterState, port: NodePort) -> Option<&'static str> {
    let number = port.number.get();
    let suffix = format!(":{number}");
    match (port.transport, number) {
        (_, 53) | (Transport::Udp, 67 | 547) => Some("DNS or DHCP"),
        (Transport::Udp, VXLAN_PORT) => Some("the tunnels of private networks"),
        (Transport::Udp, _) => state
            .nodes
            .values()
            .any(|node| node.address.ends_with(&suffix))
            .then_some("its daemons"),
        (Transport::Tcp, _) => {
            (PORT_FIRST..=PORT_LAST).contains(&number).then_some("displays and DRBD")
        }
    }
}

/// A forward takes the port away from the node's own programs, such as sshd.
fn check_unused(state: &ClusterState, surveys: &Surveys<'_>, port: NodePort) -> Result<(), Fault> {
    for (network, private) in state.private_networks() {
        if let Some(forward) = private.forwards.iter().find(|forward| forward.port == port) {
            let text = format!(
                "port: {port} is already forwarded to {}; end that with `gantry network \
                 remove-forward {} {port}`",
                state.name_of(forward.instance.0).unwrap_or_default(),
                network.name
            );
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        }
    }
    if let Some(purpose) = own_use(state, port) {
        return Err(wrong_input(format!(
            "port: Gantry needs {port} for {purpose}; choose another"
        )));
    }
    match surveys.answers.iter().find(|(_, survey)| survey.ports.contains(&port)) {
        Some((node, _)) => Err(wrong_state(format!(
            "port: a program on node {} listens on {port}; choose another port",
            node.name
        ))),
        None => Ok(()),
    }
}

impl LogicalUnit for NetworkAddForward {
    type Plan = Plan;

    const ON_MASTER_ONLY: bool = true;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let instance = state.find_instance(self.instance_name.as_str())?;
        let network = state.find_network(&self.network_name)?;
        Ok(one_stage([
            (LockName::instance(&instance.name), LockMode::Shared),
            (LockName::network(network.uuid), LockMode::Exclusive),
        ]))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        Ok(survey::queries(state))
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = state.find_instance(self.instance_name.as_str())?;
        let mut network = Network::clone(state.find_network(&self.network_name)?);
        let name = &network.name;
        let Some(private) = &mut network.private else {
            return Err(wrong_state(format!(
                "network {name} is not private; ports are only forwarded into a network from \
                 `gantry network create`"
            )));
        };
        if instance.nics.iter().all(|nic| nic.network != Some(network.uuid)) {
            return Err(wrong_state(format!(
                "{} has no interface in network {name}",
                instance.name
            )));
        }
        if private.forwards.len() >= FORWARDS_MAX {
            let text = format!("a network can have at most {FORWARDS_MAX} forwarded ports");
            return Err(Fault::new(FaultCode::InsufficientResources, text));
        }
        let surveys = survey::read(state, facts)?;
        check_unused(state, &surveys, self.port)?;
        private.forwards.push(PortForward {
            port: self.port,
            instance: instance.uuid,
            guest_port: self.guest_port.unwrap_or(self.port.number),
            keeps_source: self.keep_source,
        });
        private.forwards.sort_by_key(|forward| forward.port);
        Ok(Plan { network, log_lines: surveys.warnings })
    }

    fn steps(&self, Plan { network, log_lines }: &Plan, _done: &[StepRecord]) -> Vec<Step> {
        let store = super::store_step("modify", network, Some(network.serial));
        vec![store.with_optional_message(log_entry(log_lines)), super::await_nodes_step()]
    }
}
