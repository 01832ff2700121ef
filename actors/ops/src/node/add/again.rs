//! Re-adds an existing node that has lost its disk or was replaced by a machine of the same name.
//!
//! The node may have forgotten its promises as a Raft member, above all its vote. It is therefore
//! demoted and removed from the Raft membership before its token is redeemed. After that it is like
//! a newly added node, and becomes a master candidate again if the pool needs one.

use std::collections::BTreeSet;

use gantry_engine::state::ClusterState;
use gantry_model::config::{Node, NodeChange, NodeRole, NodeTerms, NodeTermsError};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Act, Step};
use gantry_model::names::NodeName;
use gantry_model::opcodes::NodeAdd;
use serde::{Deserialize, Serialize};

use super::check_addresses;

/// The plan for re-adding a node.
#[derive(Serialize, Deserialize)]
pub(super) struct Again {
    node: NodeUuid,
    /// The node's previous role.
    role: NodeRole,
    /// Whether the node was a witness.
    witness: bool,
    change: NodeChange,
}

impl Again {
    pub(super) fn decide(
        op: &NodeAdd,
        state: &ClusterState,
        change: &NodeChange,
    ) -> Result<Self, Fault> {
        let node = check_readd(state, &op.node_name, &op.terms, change)?;
        let master_capable = change.master_capable.unwrap_or(node.master_capable);
        let others = state.pool_without(&BTreeSet::from([node.uuid])).now;
        let wanted = state.cluster.as_ref().map_or(0, |cluster| cluster.candidate_pool_size);
        let is_needed = u32::try_from(others).is_ok_and(|others| others < wanted);
        let role =
            if master_capable && is_needed { NodeRole::Candidate } else { NodeRole::Regular };
        let address = Some(op.address.clone());
        // The node has made contact, so it is powered on.
        let powered = (!node.powered).then_some(true);
        let cpu_level = Some(op.cpu_level);
        let change = NodeChange { role: Some(role), address, powered, cpu_level, ..change.clone() };
        let mut changed = node.clone();
        change.make(&mut changed);
        check_addresses(state, &changed)?;
        if changed.witness && changed.master_capable {
            let text = NodeTermsError::CapableWitness.to_string();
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
        let out = match (self.role, self.witness) {
            (NodeRole::Candidate, _) => Some([NodeRole::Regular, self.role].map(NodeChange::role)),
            (_, true) => Some([false, true].map(NodeChange::witness)),
            (_, false) => None,
        };
        if let Some([out, back]) = out {
            let name = format!("remove node {name} from the candidate pool");
            let step = Step::new(name, Act::change(change(out)));
            steps.push(step.undone_by(Act::change(change(back))));
        }
        // Wait even if the node has no Raft role, because it may have lost it only a moment ago.
        steps.push(Step::new(
            format!("remove the log from node {name}"),
            Act::AwaitHolder { node, in_service: false },
        ));
        let mut says = vec![
            format!("* adding node {name} to the cluster again"),
            " - INFO: Readding a node, the offline/drained flags were reset".to_owned(),
        ];
        if self.change.role == Some(NodeRole::Candidate) {
            says.push(" - INFO: Node will be a master candidate".to_owned());
        }
        let mut whole = self.change.clone();
        whole.witness = whole.witness.or(self.witness.then_some(true));
        let again = Act::Config(vec![redeem, change(whole)]);
        steps.push(Step::new(format!("add node {name} again"), again).says(says.join("\n")));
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
    terms: &NodeTerms,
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
    if terms.group.is_some() {
        let text = "Cannot pass a node group when a node is being readded";
        return refuse(FaultCode::WrongInput, text.into());
    }
    let said = NodeTerms {
        secondary_ip: change.secondary_ip,
        ndparams: change.ndparams.clone().unwrap_or_default(),
        hv_state: change.hv_state.clone().unwrap_or_default(),
        disk_state: change.disk_state.clone().unwrap_or_default(),
        ..NodeTerms::default()
    };
    said.check().map_err(|error| Fault::new(FaultCode::WrongInput, error.to_string()))?;
    let holds = state.instances.values().any(|i| i.nodes().any(|n| n == node.uuid));
    if change.vm_capable == Some(false) && holds {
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
    use crate::rig::{Rig, node_id, node_name, token};
    use crate::samples::{readd_node, with_token_for_candidate};

    fn with_change(change: NodeChange) -> (Rig, NodeAdd) {
        let mut rig = Rig::with_instance();
        let op = NodeAdd { readd: Some(Box::new(change)), ..readd_node() };
        let readd = op.readd.clone();
        let token = JoinTokenRecord { node_name: node_name(2), node: node_id(2), readd, ..token() };
        rig.config(&[ConfigDelta::TokenIssue(token)]).expect("a new token");
        (rig, op)
    }

    // covers: O22 S139
    #[test]
    fn the_log_is_taken_from_it_before_the_token_counts() {
        let mut rig = with_token_for_candidate();
        let names = [
            "remove node node2 from the candidate pool",
            "remove the log from node node2",
            "add node node2 again",
        ];
        assert_eq!(rig.step_names(readd_node()), names);
        rig.run(readd_node());
        let node = rig.state.node_by_name(&node_name(2)).expect("a member");
        // The candidate pool has room for the node.
        assert_eq!((node.role(), node.address.as_str()), (NodeRole::Candidate, "192.0.2.9:1811"));
        assert_eq!(rig.step_names(readd_node()), [""; 0], "the same key again changes nothing");
    }

    // covers: O22 P32 S139
    #[test]
    fn a_node_that_was_out_of_use_is_in_use_and_keeps_its_parameters() {
        let (mut rig, op) = with_change(NodeChange::default());
        rig.change_node(2, |node| {
            node.offline = true;
            node.master_capable = false;
            node.ndparams.ssh_port = Some(2222);
        });
        rig.run(op);
        let node = rig.state.node_by_name(&node_name(2)).expect("a member");
        assert_eq!((node.role(), node.master_capable), (NodeRole::Regular, false));
        assert_eq!(node.ndparams.ssh_port, Some(2222));
    }

    // covers: O22
    #[test]
    fn it_does_not_lose_what_its_instances_need() {
        let (rig, op) =
            with_change(NodeChange { vm_capable: Some(false), ..NodeChange::default() });
        let text = "Node node2 being re-added with vm_capable flag set to false, but it already \
                    holds instances";
        assert_eq!(rig.refusal(op), (FaultCode::WrongState, text.into()));
    }
}
