//! OP_INSTANCE_ACTIVATE_DISKS: activates an instance's disks.
//!
//! For a running instance, it only starts and reconnects the replication.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::replicas::Handover;
use gantry_model::config::{Instance, ReplicaProblem};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepRecord};
use gantry_model::names::NodeName;
use gantry_model::opcodes::{ActivatedDisk, InstanceActivateDisks};
use gantry_model::rpc::calls::{DiskActivate, ReplicaChange};
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use crate::steps::activation::activation_steps;
use crate::steps::mirror::Replicas;
use crate::steps::replica_checks::Consent;
use crate::steps::{guest, replica_checks};
use crate::{LogicalUnit, wrong_state};

const NOT_CONNECTED: &str = " - WARNING: The replicas are not connected. They try to connect now; \
                             `activate-disks --wait-for-sync` shows whether they can";

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    instance: Instance,
    primary: NodeName,
    /// The secondary node, unless it is offline.
    secondary: Option<NodeUuid>,
    /// The secondary replicas that are missing the guest's writes.
    lagging: Option<Replicas>,
    /// The disks whose primary replica is used although it has missed writes.
    forced: Vec<u32>,
    /// Warnings about the writes that the forced disks lose.
    warnings: Vec<String>,
}

impl LogicalUnit for InstanceActivateDisks {
    type Plan = Plan;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let primary_replicas = Replicas::for_node(instance, guest::primary(state, instance)?.uuid);
        let replicas = if self.ignore_consistency {
            replica_checks::queries(state, instance)
        } else {
            primary_replicas.queries().collect()
        };
        Ok(guest::other_node_queries(state, instance).chain(replicas).collect())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let primary = guest::primary(state, instance)?.name.clone();
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        let secondary = guest::online_secondary(state, instance).map(|node| node.uuid);
        if self.wait_for_sync && secondary != instance.secondary {
            return Err(wrong_state("wait_for_sync: the secondary node is offline"));
        }
        let primary_replicas = Replicas::for_node(instance, instance.primary);
        let lagging = secondary.map(|node| {
            Replicas::for_node(instance, node).keep_behind_peers(&primary_replicas, facts)
        });
        let mut plan = Plan {
            instance: Instance::clone(instance),
            primary,
            secondary,
            lagging,
            forced: Vec::new(),
            warnings: Vec::new(),
        };
        if self.ignore_consistency {
            plan_force(state, facts, instance, &mut plan)?;
        }
        Ok(plan)
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let instance = &plan.instance;
        let secondary = plan.secondary.map(|node| Replicas::for_node(instance, node));
        // This comes first: if the primary node dies now, a failover must know what it would lose.
        let outdate_steps =
            plan.lagging.iter().flat_map(|behind| behind.change_steps(&ReplicaChange::Outdate));
        let mut steps: Vec<Step> = outdate_steps.map(Step::may_fail).collect();
        if let Some(first) = steps.first_mut().filter(|_| !self.wait_for_sync) {
            first.log_message = Some(NOT_CONNECTED.to_owned());
        }
        steps.extend(
            Replicas::for_node(instance, instance.primary).change_steps(&ReplicaChange::Connect),
        );
        let connects =
            secondary.iter().flat_map(|secondary| secondary.change_steps(&ReplicaChange::Connect));
        steps.extend(connects.map(|step| step.may_fail_if(!self.wait_for_sync)));
        let [forced, _] = Replicas::for_node(instance, instance.primary).split(&plan.forced);
        steps.extend(forced.force_primary_steps());
        let record = forced.handover_step(Handover::Forced);
        steps.extend(record.map(|step| step.with_message(plan.warnings.join("\n")).settles()));
        steps.extend(activation_steps(instance, instance.primary, true));
        if let Some(secondary) = secondary.filter(|_| self.wait_for_sync) {
            steps.extend(secondary.await_full_sync_steps(instance, done));
            steps.extend(Replicas::for_node(instance, instance.primary).report_step());
        }
        steps
    }

    fn result(&self, plan: &Plan, done: &[StepRecord]) -> Result<Self::Output, Fault> {
        let row = |record: &StepRecord| {
            let index = record.call::<DiskActivate>()?.disk.index;
            Some(ActivatedDisk {
                node: plan.primary.to_string(),
                disk: format!("disk/{index}"),
                device: record.answer::<DiskActivate>().cloned(),
            })
        };
        Ok(done.iter().filter_map(row).collect())
    }
}

/// Chooses the stale primary replicas whose peers cannot bring them up to date.
fn plan_force(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
    plan: &mut Plan,
) -> Result<(), Fault> {
    let node = guest::primary(state, instance)?;
    for disk in &instance.disks {
        if state.stale_replica(disk.uuid, node.uuid).is_none() {
            continue;
        }
        let is_peer_gone = plan.secondary.is_none_or(|peer| {
            let replica = replica_checks::reported_mirror_state(facts, instance, disk, peer);
            replica.is_some_and(|replica| replica.trouble == Some(ReplicaProblem::StorageFailed))
        });
        if !is_peer_gone {
            return Err(wrong_state(format!(
                "ignore_consistency: the secondary node has the current data of disk {}; connect \
                 it, or mark it offline if it is lost",
                disk.index
            )));
        }
        plan.warnings.extend(replica_checks::check_usable_alone(
            state,
            facts,
            instance,
            disk,
            node,
            Consent::Forced,
        )?);
        plan.forced.push(disk.index);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use gantry_engine::automation::ReconnectScheduler;
    use gantry_model::config::ReplicaProblem;
    use gantry_model::units::Timestamp;

    use super::*;
    use crate::fixture::{node_id, web1};
    use crate::samples::disks::with_drbd;

    // covers: O44 I24
    #[test]
    fn a_replica_is_marked_as_outdated_first_and_only_if_its_peer_writes_alone() {
        let mut fixture = with_drbd();
        let op = InstanceActivateDisks {
            instance_name: web1(),
            wait_for_sync: false,
            ignore_consistency: false,
        };
        assert!(fixture.step_names(op.clone()).iter().all(|step| !step.contains("outdated")));
        fixture.replica_problems.insert(node_id(2), ReplicaProblem::Disconnected);
        assert_eq!(
            fixture.step_names(op.clone())[0],
            "mark as outdated the secondary replica of disk 0"
        );
        fixture.in_sync = false;
        assert!(fixture.step_names(op).iter().all(|step| !step.contains("outdated")));
    }

    // covers: S176
    #[test]
    fn watcher_reconnects_immediately_and_then_backs_off() {
        let fixture = with_drbd();
        let mut watcher = ReconnectScheduler::default();
        let disconnected = [fixture.instance().uuid].into();
        let submits = |minute: &u64| {
            !watcher.step(&fixture.state, &disconnected, Timestamp(minute * 61_000_000)).is_empty()
        };
        assert_eq!((0..10).filter(submits).collect::<Vec<_>>(), [0, 1, 3, 7]);
    }
}
