//! What all moves to a replica share: its volumes become the instance's disks.

use gantry_engine::memory;
use gantry_engine::state::ClusterState;
use gantry_model::config::async_replica::{AsyncReplica, RecoveryPoint};
use gantry_model::config::{AdminState, Disk, GuestSpec, Instance, Node};
use gantry_model::deltas::{ConfigDelta, Hardware, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use super::old_disks::remove_logs_step;
use super::{find, set_point_delta, set_replica_delta};
use crate::instance::r#move::target_spec;
use crate::steps::mirror::check_usable;
use crate::steps::policy::check_new_group;
use crate::steps::relocation::{find_outdated_guest, keep_down_delta, stop_outdated_step};
use crate::steps::{cdrom, disk_sizes, guest};

/// An instance before and after it has moved to its replica.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct Takeover {
    pub(crate) old: Instance,
    pub(crate) new: Instance,
    pub(crate) target: Node,
    spec: GuestSpec,
    /// Whether the guest runs afterwards, and whether it must be started for that.
    pub(super) is_up: bool,
    starts: bool,
    /// They stop outdated guests, and fetch ISOs.
    pub(crate) first_steps: Vec<Step>,
    pub(crate) log_lines: Vec<String>,
}

pub(crate) fn queries(
    state: &ClusterState,
    instance: &Instance,
) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
    let (_, target) = find(state, instance)?;
    check_usable(target)?;
    let mut queries: Vec<_> = guest::other_node_queries(state, instance).collect();
    queries
        .extend([instance.primary, target.uuid].map(|node| (node, guest::guest_query(instance))));
    if instance.admin_state == AdminState::Up {
        queries.push((target.uuid, FactQuery::Node));
        queries
            .push((target.uuid, TypedQuery::can_run(target_spec(state, instance, target)?).into()));
    }
    Ok(queries)
}

impl Takeover {
    /// Plans the takeover of a guest that migrates. `disks` are the volumes of the replica.
    pub(super) fn new(
        state: &ClusterState,
        facts: &Facts,
        old: &Instance,
        disks: Vec<Disk>,
        ignore_ipolicy: bool,
    ) -> Result<Self, Fault> {
        let (_, target) = find(state, old)?;
        let source = guest::primary_even_if_offline(state, old)?;
        guest::check_not_running_elsewhere(state, facts, old, Some(target.uuid))?;
        let new = Instance { primary: target.uuid, disks, ..old.clone() };
        let outdated = find_outdated_guest(facts, old, target)?;
        Ok(Self {
            old: old.clone(),
            spec: guest::spec_for_target(state, &new, target)?,
            first_steps: Vec::from_iter(
                outdated.map(|epoch| stop_outdated_step(&new, target.uuid, epoch)),
            ),
            new,
            target: target.clone(),
            is_up: true,
            starts: false,
            log_lines: Vec::from_iter(check_new_group(state, source, target, old, ignore_ipolicy)?),
        })
    }

    /// Boots the guest on the target instead of migrating it, if it should run.
    pub(super) fn with_start(mut self, state: &ClusterState, facts: &Facts) -> Result<Self, Fault> {
        self.is_up = state.should_run(&self.old);
        self.starts = self.is_up;
        if self.starts {
            let Self { old, target, spec, log_lines, first_steps, .. } = &mut self;
            let min_memory = memory::min_memory(state, old);
            let query = target_spec(state, old, target)?;
            spec.balloon = guest::check_can_run(state, facts, target, &query, min_memory)?;
            // The guest of a dead node must not wait for a copy, which may also fail.
            if guest::primary_even_if_offline(state, old)?.offline {
                log_lines.extend(cdrom::eject_missing_isos(state, spec, target.uuid));
            }
            first_steps.extend(cdrom::prepare_start(state, spec, target)?);
        }
        Ok(self)
    }

    pub(super) fn change(&self, change: InstanceChange) -> ConfigDelta {
        ConfigDelta::InstanceChange { instance: self.old.uuid, expected: None, change }
    }

    /// The changes that give the instance its new node and disks, and the old node the replica.
    pub(super) fn deltas(
        &self,
        done: &[StepRecord],
        stopped: bool,
        replica: AsyncReplica,
        point: Option<RecoveryPoint>,
    ) -> Vec<ConfigDelta> {
        let Self { old, target, spec, .. } = self;
        let hardware = Hardware::from_instance(&disk_sizes::with_allocated_sizes(&self.new, done));
        let (primary, epoch) = (target.uuid, spec.epoch);
        let mut deltas = vec![
            self.change(InstanceChange::Hardware(Box::new(hardware))),
            self.change(InstanceChange::Move { primary, secondary: None, epoch, stopped }),
            set_replica_delta(old, Some(replica)),
            set_point_delta(old, point),
        ];
        deltas.extend(keep_down_delta(old, self.is_up));
        deltas
    }

    pub(super) fn epoch(&self) -> gantry_model::ids::RunEpoch {
        self.spec.epoch
    }

    pub(super) fn assign_step(&self, deltas: Vec<ConfigDelta>) -> Step {
        let name = format!("assign the instance to node {}", self.target.name);
        Step::new(name, StepAction::Config(deltas)).settles()
    }

    pub(super) fn final_steps(&self) -> Vec<Step> {
        let mut steps = vec![remove_logs_step(&self.new, self.target.uuid)];
        if self.starts {
            let message = format!("* starting the instance on node {}", self.target.name);
            steps.push(guest::start_step(&self.spec, &self.target, false).with_message(message));
        }
        steps
    }
}
