//! Validates changes to a node's flags and computes its new role.

use std::collections::BTreeSet;

use gantry_engine::state::ClusterState;
use gantry_model::config::{JoinOptionsError, Node, NodeRole};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::opcodes::NodeSetParams;

/// Whether the opcode may demote a master candidate.
pub(super) fn might_demote(op: &NodeSetParams) -> bool {
    op.master_candidate == Some(false)
        || op.offline == Some(true)
        || op.drained == Some(true)
        || op.master_capable == Some(false)
}

/// A requested node change, together with the current state.
pub(super) struct ChangeRequest<'a> {
    pub(super) op: &'a NodeSetParams,
    pub(super) state: &'a ClusterState,
    pub(super) node: &'a Node,
}

impl ChangeRequest<'_> {
    /// Rejects invalid flag changes. The checks are in Ganeti's order, so that the same error is
    /// reported when several apply.
    pub(super) fn check_flags(&self) -> Result<(), Fault> {
        let Self { op, state, node } = self;
        let name = &node.name;
        let refuse = |code, text: String| Err(Fault::new(code, text));
        let is_master = state.master == Some(node.uuid);
        // Unlike in Ganeti, setting a flag to the value that the master already has is accepted, so
        // a script that brings nodes back need not know which of them has become the master.
        let sets_role =
            op.master_candidate == Some(false) || [op.drained, op.offline].contains(&Some(true));
        if sets_role && is_master {
            let text = "The master role can be changed only via master-failover";
            return refuse(FaultCode::WrongInput, text.into());
        }
        if op.master_candidate == Some(true) && !node.master_capable {
            let text =
                format!("Node {name} is not master capable, cannot make it a master candidate");
            return refuse(FaultCode::WrongState, text);
        }
        let hosts = || {
            state.instances.values().any(|instance| instance.nodes().any(|uuid| uuid == node.uuid))
        };
        if op.vm_capable == Some(false) && hosts() {
            let text = format!("Node {name} hosts instances, cannot unset the vm_capable flag");
            return refuse(FaultCode::WrongState, text);
        }
        if node.master_candidate && might_demote(op) && !op.auto_promote {
            let rest = state.pool_status_without(&BTreeSet::from([node.uuid]));
            if rest.current < rest.desired {
                let text = "Not enough master candidates, please pass auto promote option to \
                            allow promotion (--auto-promote or RAPI auto_promote=True)";
                return refuse(FaultCode::WrongState, text.into());
            }
        }
        self.check_power()?;
        let is_capable = op.master_capable.unwrap_or(node.master_capable);
        if op.witness.unwrap_or(node.witness) && is_capable {
            return refuse(FaultCode::WrongInput, JoinOptionsError::CapableWitness.to_string());
        }
        if op.master_capable == Some(false) && is_master {
            return refuse(FaultCode::WrongState, "Master must remain master capable".into());
        }
        Ok(())
    }

    /// A node that was powered off cannot go online until it is powered on. The power state can be
    /// set only for nodes with out-of-band management.
    fn check_power(&self) -> Result<(), Fault> {
        let Self { op, state, node } = self;
        let name = &node.name;
        let has_oob = state.has_power_control(node);
        // Clearing `offline` on a node that is already online changes nothing.
        let comes_back = op.offline == Some(false) && node.offline;
        // Without a fence agent, only the operator can tell that the lock's holder is off.
        let frees_san_lock = node.fencing.san_lock.is_held
            && op.powered == Some(false)
            && op.offline.unwrap_or(node.offline);
        let text = if has_oob && comes_back && !(node.powered || op.powered == Some(true)) {
            format!(
                "Node {name} needs to be turned on before its offline status can be reset; if it \
                 is on, add --node-powered yes"
            )
        } else if !has_oob && op.powered.is_some() && !frees_san_lock {
            format!(
                "Unable to change powered state for node {name} as it does not support \
                 out-of-band handling"
            )
        } else {
            return Ok(());
        };
        Err(Fault::new(FaultCode::WrongState, text))
    }

    /// Returns the node's new role and lines for the job log. A node that returns to service
    /// becomes a master candidate if the pool needs one.
    pub(super) fn compute_new_role(&self) -> (NodeRole, Vec<String>) {
        let Self { op, state, node } = self;
        let mut lines = Vec::new();
        let mut effective = |name: &str, requested: Option<bool>, current: bool| {
            if requested == Some(false) && !current {
                let text = format!(" - INFO: Ignoring request to unset flag {name}, already unset");
                lines.push(text);
                return None;
            }
            requested
        };
        let mut candidate =
            effective("master_candidate", op.master_candidate, node.master_candidate);
        let drained = effective("drained", op.drained, node.drained);
        let offline = effective("offline", op.offline, node.offline);
        let comes_back = drained == Some(false)
            || offline == Some(false)
            || (op.master_capable == Some(true) && !node.master_capable);
        let is_eligible = op.master_capable.unwrap_or(node.master_capable)
            && drained != Some(true)
            && offline != Some(true)
            && (drained == Some(false) || !node.drained)
            && (offline == Some(false) || !node.offline);
        if comes_back && is_eligible && candidate.is_none() && state.pool_needs_candidate() {
            candidate = Some(true);
            lines.push(" - INFO: Auto-promoting node to master candidate".into());
        }
        if op.master_capable == Some(false) && node.master_candidate {
            candidate = Some(false);
            lines.push(" - INFO: Demoting from master candidate".into());
        }
        let new = match (candidate, drained, offline) {
            (Some(true), ..) => NodeRole::Candidate,
            (_, Some(true), _) => NodeRole::Drained,
            (.., Some(true)) => NodeRole::Offline,
            (None, None, None) => node.role(),
            _ => NodeRole::Regular,
        };
        (new, lines)
    }

    /// Whether the change brings an offline node back online.
    pub(super) fn brings_online(&self) -> bool {
        self.node.role() == NodeRole::Offline && self.compute_new_role().0 != NodeRole::Offline
    }

    /// Whether the node goes offline without `--force`, so that it must not be running guests.
    pub(super) fn must_be_idle(&self) -> bool {
        self.op.offline == Some(true) && !self.node.offline && !self.op.force
    }
}
