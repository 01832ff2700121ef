//! Re-adds an existing node that has lost its disk or was replaced by a machine of the same name.
//!
//! The node may have forgotten its promises as a Raft member, above all its vote. It is therefore
//! demoted and removed from the Raft membership before its token is redeemed. After that it is like
//! a newly added node, and becomes a master candidate again if the pool needs one.

use std::collections::BTreeSet;

use gantry_engine::state::ClusterState;
use gantry_model::config::{JoinOptions, JoinOptionsError, Node, NodeChange, NodeRole};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::fencing::FencingChange;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::lease::LeaseChange;
use gantry_model::names::NodeName;
use gantry_model::opcodes::NodeAdd;
use serde::{Deserialize, Serialize};

use super::check_addresses;

/// The plan for re-adding a node.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) struct ReaddPlan {
    node: NodeUuid,
    /// The node's previous role.
    role: NodeRole,
    /// Whether the node was a witness.
    witness: bool,
    change: NodeChange,
}

impl ReaddPlan {
    pub(super) fn check(
        op: &NodeAdd,
        state: &ClusterState,
        change: &NodeChange,
    ) -> Result<Self, Fault> {
        let node = check_readd(state, &op.node_name, &op.join_options, change)?;
        let master_capable = change.master_capable.unwrap_or(node.master_capable);
        let others = state.pool_status_without(&BTreeSet::from([node.uuid])).current;
        let pool_size = state.cluster.as_ref().map_or(0, |cluster| cluster.candidate_pool_size);
        let is_needed = u32::try_from(others).is_ok_and(|others| others < pool_size);
        let role =
            if master_capable && is_needed { NodeRole::Candidate } else { NodeRole::Regular };
        let address = Some(op.address.clone());
        // The node has made contact, so it is powered on.
        let powered = (!node.powered).then_some(true);
        let cpu_level = Some(op.cpu_level);
        let change = NodeChange { role: Some(role), address, powered, cpu_level, ..change.clone() };
        let mut changed = node.clone();
        change.apply_to(&mut changed);
        check_addresses(state, &changed)?;
        if changed.witness && changed.master_capable {
            let text = JoinOptionsError::CapableWitness.to_string();
            return Err(Fault::new(FaultCode::WrongInput, text));
        }
        let role = node.role();
        let witness = node.is_witness();
        Ok(Self { node: node.uuid, role, witness, change })
    }

    pub(super) fn steps(&self, name: &NodeName, redeem: ConfigDelta) -> Vec<Step> {
        let node = self.node;
        let change = |change: NodeChange| ConfigDelta::NodeChange {
            node,
            expected: None,
            change: Box::new(change),
        };
        let mut steps = Vec::new();
        let demotion = match (self.role, self.witness) {
            (NodeRole::Candidate, _) => {
                Some([NodeRole::Regular, self.role].map(NodeChange::from_role))
            }
            (_, true) => Some([false, true].map(NodeChange::from_witness)),
            (_, false) => None,
        };
        if let Some([demotion, undo]) = demotion {
            let name = format!("remove node {name} from the candidate pool");
            let step = Step::new(name, StepAction::change(change(demotion)));
            steps.push(step.undone_by(StepAction::change(change(undo))));
        }
        // Wait even if the node has no Raft role, because it may have lost it only a moment ago.
        steps.push(Step::new(
            format!("remove the log from node {name}"),
            StepAction::AwaitMembership { node, in_service: false },
        ));
        let mut lines = vec![
            format!("* adding node {name} to the cluster again"),
            " - INFO: Readding a node, the offline/drained flags were reset".to_owned(),
        ];
        if self.change.role == Some(NodeRole::Candidate) {
            lines.push(" - INFO: Node will be a master candidate".to_owned());
        }
        let mut full_change = self.change.clone();
        full_change.witness = full_change.witness.or(self.witness.then_some(true));
        // The machine may no longer know that it must arm its watchdog before it starts a guest.
        let release =
            ConfigDelta::Fencing { node, change: FencingChange::Lease(LeaseChange::Release) };
        let action = StepAction::Config(vec![redeem, change(full_change), release]);
        steps.push(
            Step::new(format!("add node {name} again"), action).with_message(lines.join("\n")),
        );
        steps
    }
}

/// Checks that a node can be re-added with these options, and returns its current configuration.
///
/// It is called when the token is issued, so that the operator sees errors immediately, and again
/// when the node joins. The messages and their order are Ganeti's.
pub fn check_readd<'a>(
    state: &'a ClusterState,
    name: &NodeName,
    options: &JoinOptions,
    change: &NodeChange,
) -> Result<&'a Node, Fault> {
    let refuse = |code, text: String| Err(Fault::new(code, text));
    let Some(node) = state.node_by_name(name) else {
        return refuse(
            FaultCode::UnknownEntity,
            format!("Node {name} is not in the configuration"),
        );
    };
    if state.master == Some(node.uuid) {
        return refuse(FaultCode::WrongState, "Cannot readd the master node".into());
    }
    if options.group.is_some() {
        let text = "Cannot pass a node group when a node is being readded";
        return refuse(FaultCode::WrongInput, text.into());
    }
    let requested = JoinOptions {
        secondary_ip: change.secondary_ip,
        ndparams: change.ndparams.clone().unwrap_or_default(),
        hv_state: change.hv_state.clone().unwrap_or_default(),
        disk_state: change.disk_state.clone().unwrap_or_default(),
        ..JoinOptions::default()
    };
    requested.check().map_err(|error| Fault::new(FaultCode::WrongInput, error.to_string()))?;
    let has_instances =
        state.instances.values().any(|instance| instance.nodes().any(|uuid| uuid == node.uuid));
    if change.vm_capable == Some(false) && has_instances {
        let text = format!(
            "Node {name} being re-added with vm_capable flag set to false, but it already holds \
             instances"
        );
        return refuse(FaultCode::WrongState, text);
    }
    Ok(node)
}

#[cfg(test)]
mod tests {
    use gantry_model::config::JoinTokenRecord;

    use super::*;
    use crate::fixture::{Fixture, join_token, node_id, node_name};
    use crate::samples::{readd_node, with_token_for_candidate};

    fn with_change(change: NodeChange) -> (Fixture, NodeAdd) {
        let mut fixture = Fixture::with_instance();
        let op = NodeAdd { readd: Some(Box::new(change)), ..readd_node() };
        let readd = op.readd.clone();
        let token =
            JoinTokenRecord { node_name: node_name(2), node: node_id(2), readd, ..join_token() };
        fixture.apply_config(&[ConfigDelta::TokenIssue(Box::new(token))]).expect("a new token");
        (fixture, op)
    }

    // covers: O22 S139
    #[test]
    fn node_leaves_raft_before_its_token_is_redeemed() {
        let mut fixture = with_token_for_candidate();
        let names = [
            "remove node node2 from the candidate pool",
            "remove the log from node node2",
            "add node node2 again",
        ];
        assert_eq!(fixture.step_names(readd_node()), names);
        fixture.run(readd_node());
        let node = fixture.state.node_by_name(&node_name(2)).expect("a member");
        // The candidate pool has room for the node.
        assert_eq!((node.role(), node.address.as_str()), (NodeRole::Candidate, "192.0.2.9:1811"));
        assert_eq!(fixture.step_names(readd_node()), [""; 0], "the same key again changes nothing");
    }

    // covers: O22 P32 S139
    #[test]
    fn offline_node_comes_back_online_and_keeps_its_params() {
        let (mut fixture, op) = with_change(NodeChange::default());
        fixture.change_node(2, |node| {
            node.offline = true;
            node.master_capable = false;
            node.ndparams.ssh_port = Some(2222);
        });
        fixture.run(op);
        let node = fixture.state.node_by_name(&node_name(2)).expect("a member");
        assert_eq!((node.role(), node.master_capable), (NodeRole::Regular, false));
        assert_eq!(node.ndparams.ssh_port, Some(2222));
    }

    // covers: O22
    #[test]
    fn node_with_instances_must_stay_vm_capable() {
        let (fixture, op) =
            with_change(NodeChange { vm_capable: Some(false), ..NodeChange::default() });
        let text = "Node node2 being re-added with vm_capable flag set to false, but it already \
                    holds instances";
        assert_eq!(fixture.check_error(op), (FaultCode::WrongState, text.into()));
    }
}
