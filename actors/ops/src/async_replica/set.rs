//! OP_INSTANCE_SET_REPLICA: adds, changes or removes the replica of an instance. Rounds create and
//! fill its volumes.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::async_replica::{
    AsyncReplica, DEFAULT_INTERVAL, INTERVALS, format_interval,
};
use gantry_model::config::{Instance, Node};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::InstanceSetReplica;
use gantry_model::rpc::facts::{FactQuery, Facts};
use serde::{Deserialize, Serialize};

use super::old_disks::OldDisks;
use super::{
    check_own_disks, check_supported, find, only_copy_fault, set_point_delta, set_replica_delta,
};
use crate::instance::settings::check_unprotected;
use crate::steps::links::RequiredSpace;
use crate::steps::mirror::check_usable;
use crate::steps::{disk_sizes, exclusive, guest};
use crate::{LogicalUnit, node, wrong_input};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    instance: Instance,
    new: Option<AsyncReplica>,
    /// The replica that is removed.
    old: Option<OldDisks>,
    message: String,
}

/// The node that is to get a new replica, if there is one.
fn find_new_node<'a>(
    op: &InstanceSetReplica,
    state: &'a ClusterState,
    instance: &Instance,
) -> Result<Option<&'a Node>, Fault> {
    let Some(name) = &op.target_node else { return Ok(None) };
    let node = node::find(state, name)?;
    if instance.replica_node() == Some(node.uuid) {
        return Ok(None);
    }
    check_supported(state, instance)?;
    if node.uuid == instance.primary {
        let name = &instance.name;
        return Err(wrong_input(format!(
            "target_node: instance {name} is on {}; choose another",
            node.name
        )));
    }
    if state.group_of(instance.primary) != Some(node.group) {
        return Err(wrong_input(format!("target_node: {} is in another node group", node.name)));
    }
    check_usable(node)?;
    Ok(Some(node))
}

fn describe(state: &ClusterState, replica: &AsyncReplica) -> String {
    let failover = match replica.loss_max {
        Some(loss) => format!("may lose up to {} of writes", format_interval(loss)),
        None => "needs --ignore-consistency".to_owned(),
    };
    format!(
        " - INFO: The replica on node {} is updated every {}. A failover from a dead node \
         {failover}",
        state.name_of_node(replica.node),
        format_interval(replica.interval)
    )
}

impl LogicalUnit for InstanceSetReplica {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.interval.is_some_and(|interval| !INTERVALS.contains(&interval.0)) {
            let [min, max] = [*INTERVALS.start(), *INTERVALS.end()].map(format_interval);
            return Err(wrong_input(format!("interval must be from {min} to {max}")));
        }
        let sets = self.target_node.is_some() || self.interval.is_some() || self.max_loss.is_some();
        if sets == self.remove {
            return Err(wrong_input(
                "either remove the replica, or give target_node, interval or max_loss",
            ));
        }
        Ok(())
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let mut queries = Vec::new();
        if let Some(node) = find_new_node(self, state, instance)? {
            queries.extend(RequiredSpace::for_disks(&instance.disks).queries(node.uuid));
        }
        let drops_replica = self.remove || self.target_node.is_some();
        if drops_replica && guest::primary(state, instance).is_ok() {
            queries.extend(disk_sizes::queries(instance));
        }
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?.as_ref();
        let new_node = find_new_node(self, state, instance)?;
        let old = OldDisks::of_replica(state, facts, instance)
            .filter(|_| self.remove || new_node.is_some());
        if old.is_some()
            && state.recovery_point(instance).is_some()
            && let Err(fault) = check_own_disks(state, facts, instance)
        {
            check_unprotected(instance, "remove its replica")?;
            if !self.remove {
                return Err(only_copy_fault(instance, &fault.one_line()));
            }
        }
        let mut new = match (new_node, instance.async_replica.as_deref()) {
            (None, _) => find(state, instance)?.0.clone(),
            (Some(node), present) => {
                RequiredSpace::for_disks(&instance.disks).check(facts, node)?;
                exclusive::check(state, [node.uuid], &instance.disks)?;
                AsyncReplica {
                    node: node.uuid,
                    interval: present.map_or(DEFAULT_INTERVAL, |replica| replica.interval),
                    loss_max: present.and_then(|replica| replica.loss_max),
                    disks: Vec::new(),
                }
            }
        };
        new.interval = self.interval.map_or(new.interval, |interval| interval.0);
        new.loss_max = self.max_loss.map(|loss| loss.0).or(new.loss_max).filter(|loss| loss.0 > 0);
        if new.loss_max.is_some_and(|loss| loss <= new.interval) {
            return Err(wrong_input(format!(
                "max_loss must be longer than the interval of {}, and should also cover the time \
                 that fencing takes",
                format_interval(new.interval)
            )));
        }
        let new = (!self.remove).then_some(new);
        let message = match &new {
            Some(replica) => describe(state, replica),
            None => " - INFO: Removing the replica".to_owned(),
        };
        Ok(Plan { instance: instance.clone(), new, old, message })
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let Plan { instance, new, old, message } = plan;
        let mut deltas = vec![set_replica_delta(instance, new.clone())];
        if let Some(old) = old {
            deltas.push(set_point_delta(instance, None));
            deltas.extend(old.deltas());
        }
        let record = Step::new("record the replica", StepAction::Config(deltas));
        let mut steps = vec![record.with_message(message).settles()];
        steps.extend(old.iter().flat_map(|old| old.replica_removal_steps(instance, done)));
        steps
    }
}
