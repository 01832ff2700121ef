//! OP_INSTANCE_RESOLVE_SPLIT_BRAIN: keeps one of two replicas that were written independently.
//!
//! Only the blocks that either side has changed are copied.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::replicas::ReplicaUpdate;
use gantry_model::config::{Instance, Node, ReplicaProblem};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::InstanceResolveSplitBrain;
use gantry_model::rpc::calls::ReplicaChange;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::Timestamp;
use serde::{Deserialize, Serialize};

use crate::steps::mirror::Replicas;
use crate::steps::{guest, replica_checks};
use crate::{LogicalUnit, node, require_answer, wrong_input, wrong_state};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    instance: Instance,
    survivor: NodeUuid,
    victim: NodeUuid,
    /// The disks that have a split brain.
    disks: Vec<u32>,
    warning: String,
}

/// Returns the survivor and the victim, in DRBD's split brain terms.
fn survivor_and_victim<'a>(
    op: &InstanceResolveSplitBrain,
    state: &'a ClusterState,
    instance: &Instance,
) -> Result<[&'a Node; 2], Fault> {
    let name = &instance.name;
    let primary = guest::primary(state, instance)?;
    let Some(secondary) = guest::secondary(state, instance)? else {
        return Err(wrong_input(format!("instance {name} has no mirrored disks")));
    };
    match node::find(state, &op.keep_node)?.uuid {
        kept if kept == primary.uuid => Ok([primary, secondary]),
        kept if kept == secondary.uuid => Ok([secondary, primary]),
        _ => Err(wrong_input(format!(
            "keep_node: the replicas of instance {name} are on {} and {}",
            primary.name, secondary.name
        ))),
    }
}

impl LogicalUnit for InstanceResolveSplitBrain {
    type Plan = Plan;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        survivor_and_victim(self, state, instance)?;
        Ok([guest::all_guest_queries(state, instance)?, replica_checks::queries(state, instance)]
            .concat())
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let name = &instance.name;
        let [survivor, victim] = survivor_and_victim(self, state, instance)?;
        let mut disks = Vec::new();
        for disk in &instance.disks {
            let replica_on = |node: &Node| {
                require_answer(facts, node, &TypedQuery::mirror(instance.volume(disk, node.uuid)))
            };
            replica_on(victim)?;
            let kept = replica_on(survivor)?;
            if !replica_checks::is_split_brain(facts, instance, disk) {
                continue;
            }
            if kept.is_inconsistent || kept.trouble == Some(ReplicaProblem::StorageFailed) {
                return Err(wrong_state(format!(
                    "keep_node: node {} has no complete copy of disk {}",
                    survivor.name, disk.index
                )));
            }
            disks.push(disk.index);
        }
        if disks.is_empty() {
            return Err(wrong_state(format!(
                "the replicas of instance {name} do not refuse each other; if they are not \
                 connected, run `gnt-instance activate-disks --wait-for-sync {name}`"
            )));
        }
        if victim.uuid == instance.primary {
            guest::check_stopped(state, facts, instance, "discard the data of its primary node")?;
        }
        guest::check_not_running_elsewhere(state, facts, instance, None)?;

        let records =
            instance.disks.iter().filter_map(|disk| state.replicas.get(&disk.uuid)?.stale);
        let since = records.map(|stale| stale.since).min();
        let since = since.map_or("the replicas lost each other".into(), Timestamp::to_utc_text);
        let warning = format!(
            " - WARNING: Discarding what was written on node {} since {since}",
            victim.name
        );
        Ok(Plan {
            instance: Instance::clone(instance),
            survivor: survivor.uuid,
            victim: victim.uuid,
            disks,
            warning,
        })
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let [survivors, _] = Replicas::for_node(&plan.instance, plan.survivor).split(&plan.disks);
        let [discarded, _] = Replicas::for_node(&plan.instance, plan.victim).split(&plan.disks);
        let record = StepAction::Config(
            survivors.update_deltas(&ReplicaUpdate::Resolve { keep: plan.survivor }),
        );

        // This fails while a disk is mounted.
        let mut steps = discarded.demote_steps();
        steps.push(
            Step::new("record which replicas are kept", record)
                .with_message(&plan.warning)
                .settles(),
        );
        steps.extend(discarded.change_steps(&ReplicaChange::Discard));
        steps.extend(survivors.change_steps(&ReplicaChange::Connect));
        steps.extend(discarded.await_full_sync_steps(&plan.instance, done));
        steps.extend(survivors.report_step());
        steps
    }
}
