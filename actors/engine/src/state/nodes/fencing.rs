//! Changes the nodes' fencing records, and derives from them how each node can be fenced.

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_model::config::drills::is_drill_copy;
use gantry_model::config::{Instance, Node, NodeChange, NodeParams, NodeRole};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::fencing::{
    AbsenceKind, ControllerProblem, Fenced, FencingChange, FencingRecord, Proof,
};
use gantry_model::ids::NodeUuid;
use gantry_model::lease::{LEASE_VOTERS_MIN, WatchdogTimeout};
use gantry_model::san_lock::SanLock;
use gantry_model::units::Timestamp;

use crate::state::{ClusterState, n_voters, not_known_fault};

impl ClusterState {
    pub(crate) fn change_fencing(
        &mut self,
        uuid: NodeUuid,
        change: &FencingChange,
        at: Timestamp,
    ) -> Result<(), Fault> {
        if let FencingChange::SanLock(new) = *change {
            self.check_san_lock(uuid, new)?;
        }
        let node = self.nodes.get_mut(&uuid);
        let node = node.ok_or_else(|| not_known_fault("Node", &uuid.to_string()))?;
        let record = &mut Arc::make_mut(node).fencing;
        match *change {
            FencingChange::Lease(change) => {
                record.lease = change.apply_to(record.lease, self.revision);
            }
            FencingChange::Announce(absence) => record.absence = Some(absence),
            FencingChange::Return(ended) => {
                record.absence.take_if(|absence| *absence == ended);
            }
            FencingChange::Controller(ref problem) => record.controller_problem.clone_from(problem),
            FencingChange::SanLock(new) => record.san_lock = new,
            FencingChange::Fence(proof) => {
                if let Proof::LeaseExpired(id) = proof
                    && record.armed_lease().is_none_or(|lease| lease.id != id)
                {
                    let text = "the node's lease was released, so its expiry proves nothing";
                    return Err(Fault::new(FaultCode::WrongState, text));
                }
                record.lease = None;
                record.absence = None;
                record.san_lock.revoke();
                record.fenced = Some(Fenced { proof, at, last_job: self.last_job });
                let powered = (proof == Proof::PoweredOff).then_some(false);
                let offline = NodeChange { powered, ..NodeChange::from_role(NodeRole::Offline) };
                return self.change_node(uuid, None, &offline, at);
            }
        }
        Ok(())
    }

    fn check_san_lock(&self, uuid: NodeUuid, new: SanLock) -> Result<(), Fault> {
        let old = self.nodes.get(&uuid).map(|node| node.fencing.san_lock).unwrap_or_default();
        let is_taken = self.san_lock_holder().is_some_and(|holder| holder.uuid != uuid);
        if new != old.changed_to(new.is_held) || (new.is_held && is_taken) {
            return Err(Fault::new(FaultCode::WrongState, "the lock on the SAN has changed"));
        }
        Ok(())
    }

    /// The only node that may be changing the metadata of a volume group on a SAN.
    #[must_use]
    pub fn san_lock_holder(&self) -> Option<&Node> {
        self.nodes.values().map(AsRef::as_ref).find(|node| node.fencing.san_lock.is_held)
    }

    /// After a recovery, the lost entries may have released any lease and brought back any node.
    pub(in crate::state) fn forget_fencing_records(&mut self) {
        for (uuid, mut node) in self.nodes.clone() {
            // Its holder may still be frozen in the middle of a command.
            let san_lock = node.fencing.san_lock;
            Arc::make_mut(&mut node).fencing =
                FencingRecord { san_lock, ..FencingRecord::default() };
            self.nodes.insert(uuid, node);
        }
    }

    #[must_use]
    pub fn has_auto_failover(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.settings.auto_failover)
    }

    /// The parameters of a node, including the inherited ones.
    #[must_use]
    pub fn node_parameters(&self, node: &Node) -> NodeParams {
        match self.defaults_in(node.group) {
            Some(defaults) => defaults.node_parameters(&node.ndparams),
            None => node.ndparams.filled(),
        }
    }

    /// A node's limit for bulk data, per second; 0 for none.
    #[must_use]
    pub fn transfer_bandwidth(&self, node: NodeUuid) -> gantry_model::units::MiB {
        let limit = self.nodes.get(&node).map(|node| self.node_parameters(node).transfer_bandwidth);
        gantry_model::units::MiB(limit.unwrap_or_default())
    }

    /// The timeout of a node's watchdog, if its group uses watchdogs.
    #[must_use]
    pub fn watchdog_timeout(&self, node: &Node) -> Option<WatchdogTimeout> {
        self.groups.get(&node.group)?.settings.ndparams.enabled_watchdog()
    }

    /// Whether the configuration provides for enough voters to grant leases.
    #[must_use]
    pub fn has_voters_for_leases(&self) -> bool {
        let candidates = self.nodes.values().filter(|node| node.role() == NodeRole::Candidate);
        let has_witness = self.nodes.values().any(|node| node.is_witness());
        n_voters(candidates.count() + usize::from(has_witness)) >= LEASE_VOTERS_MIN
    }

    /// Whether `voters` can still renew leases once those that have announced it are gone.
    #[must_use]
    pub fn can_keep_leases(
        &self,
        voters: &BTreeSet<NodeUuid>,
        is_reachable: impl Fn(NodeUuid) -> bool,
    ) -> bool {
        let nodes = voters.iter().filter_map(|voter| self.nodes.get(voter));
        let staying =
            nodes.filter(|node| node.fencing.absence.is_none() && is_reachable(node.uuid));
        voters.len() >= LEASE_VOTERS_MIN && staying.count() * 2 > voters.len()
    }

    /// The timeout of the lease that a node should hold, provided that [`Self::can_keep_leases`].
    #[must_use]
    pub fn wanted_lease(&self, node: &Node) -> Option<WatchdogTimeout> {
        let timeout = self.watchdog_timeout(node)?;
        let absence = node.fencing.absence.map(|absence| absence.kind);
        if !self.has_auto_failover() || node.offline || absence == Some(AbsenceKind::DaemonStop) {
            return None;
        }
        self.protected_instances(node).next().map(|_| timeout)
    }

    /// The instances that should run on a node, and would fail over once it is fenced.
    pub(crate) fn protected_instances(&self, node: &Node) -> impl Iterator<Item = &Instance> {
        self.instances.values().map(AsRef::as_ref).filter(|instance: &&Instance| {
            instance.primary == node.uuid
                && self.should_run(instance)
                && self.instance_blocker(instance).is_none()
        })
    }

    /// Whether a power-off through the node's controller would prove that the node is off.
    #[must_use]
    pub fn can_fence_by_power(&self, node: &Node) -> bool {
        let problem = node.fencing.controller_problem.as_ref();
        self.has_power_control(node) && !problem.is_some_and(ControllerProblem::forbids_fencing)
    }

    /// Whether a node has power control in which the last check has found no problem.
    #[must_use]
    pub fn has_working_power_control(&self, node: &Node) -> bool {
        self.has_power_control(node) && node.fencing.controller_problem.is_none()
    }

    /// Whether a node has power control, or should use its watchdog.
    #[must_use]
    pub fn has_fencing_method(&self, node: &Node) -> bool {
        self.has_power_control(node) || self.watchdog_timeout(node).is_some()
    }

    /// The value of the column `fencing`.
    pub(crate) fn describe_fencing(&self, node: &Node) -> &'static str {
        if node.fencing.fenced.is_some() {
            return "fenced";
        }
        let by_power = self.has_auto_failover() && self.has_working_power_control(node);
        match (by_power, node.fencing.armed_lease()) {
            (true, Some(_)) => "both",
            (true, None) => "power",
            (false, Some(_)) => "watchdog",
            (false, None) => "none",
        }
    }

    /// Returns why an instance would stay down if its node died, even with `auto_failover` enabled.
    /// Returns `None` if it would fail over.
    #[must_use]
    pub fn failover_blocker(&self, instance: &Instance) -> Option<String> {
        if let Some(reason) = self.instance_blocker(instance) {
            return Some(reason);
        }
        let primary = self.nodes.get(&instance.primary)?;
        (!self.has_fencing_method(primary)).then(|| {
            format!(
                "Gantry cannot confirm that node {} is dead: it has no oob_program, fence_agent or \
                 watchdog",
                primary.name
            )
        })
    }

    fn instance_blocker(&self, instance: &Instance) -> Option<String> {
        if is_drill_copy(instance) {
            return Some("it is the temporary copy of a restore drill".to_owned());
        }
        let template = instance.disk_template;
        if let Some(replica) = &instance.async_replica {
            if replica.loss_max.is_none() {
                return Some(
                    "a start on its replica would lose writes; --max-loss allows that".to_owned(),
                );
            }
        } else if !template.is_mirrored() && !template.is_reachable_everywhere() {
            return Some(format!("no other node can access its disks ({template})"));
        }
        // As in Ganeti, N+1 capacity is only reserved for instances with `auto_balance`.
        if !instance.beparams.apply_to(&self.cluster.as_ref()?.beparams).auto_balance {
            return Some("its backend parameter auto_balance is off".to_owned());
        }
        None
    }
}
