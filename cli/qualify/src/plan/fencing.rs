//! Decides whether a node may be switched off, and plans its test.

use super::{GuestTrial, Placement, PlanError, Planner, Step, can_fail_over};
use crate::site::Number;

/// With fewer voters, the cluster has no master while one of them is off.
const VOTERS_MIN: usize = 3;

impl Planner<'_> {
    pub(super) fn add_fencing_trials(&mut self) -> Result<(), PlanError> {
        for &number in &self.selection.fenced {
            let placement = self.place_for_fencing(number).map_err(|reason| {
                PlanError::Fencing { node: self.site.node(number).name.clone(), reason }
            })?;
            self.plan.fencing.push(GuestTrial { placement, steps: vec![Step::Write, Step::Fence] });
        }
        Ok(())
    }

    fn place_for_fencing(&self, number: Number) -> Result<Placement, &'static str> {
        let site = self.site;
        let node = site.node(number);
        let voters: Vec<_> = site.nodes.iter().filter(|node| node.is_voter).collect();
        let has_spare_voter =
            voters.len() >= VOTERS_MIN && voters.iter().all(|voter| voter.system.is_some());
        let conditions = [
            (!node.has_instances, "it is the primary or secondary node of an instance"),
            (!node.is_master, "it is the master; run `gantry cluster master-failover` elsewhere"),
            (self.nodes.contains(&number), "it is not among the nodes that are tested"),
            (site.has_auto_failover, "automatic failover is off"),
            (node.can_be_fenced_by_power, "it has no working power control"),
            (!node.is_voter || has_spare_voter, "the cluster needs its vote"),
        ];
        if let Some((_, reason)) = conditions.into_iter().find(|(holds, _)| !holds) {
            return Err(reason);
        }
        let peer = self.neighbour(number).ok_or("no other node of its group is tested")?;
        let hypervisor = self.hypervisors.first().ok_or("no hypervisor can run the test guest")?;
        self.place_anywhere(*hypervisor, number, Some(peer), can_fail_over)
            .ok_or("no tested storage is shared or mirrored")
    }
}
