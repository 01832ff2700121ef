//! OP_INSTANCE_MOVE: moves an instance to another node by copying its disks.
//!
//! The copies get new UUIDs and therefore new names. Two nodes may accidentally share a directory
//! or volume group, and removing the original must never delete the copy.

use gantry_engine::jobs::LockStage;
use gantry_engine::memory;
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::{DiskKind, Reach};
use gantry_model::config::{AdminState, Disk, GuestSpec, Instance, Node, Volume};
use gantry_model::deltas::{ConfigDelta, Hardware, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{Compression, InstanceMove};
use gantry_model::rpc::calls::DiskGrow;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::Millis;
use serde::{Deserialize, Serialize};

use super::create::create_disk_step;
use super::migrate::{Migration, can_run_query, with_disks};
use super::snapshots::copy::{self, SnapshotCopy};
use crate::async_replica::reversal::Reversal;
use crate::async_replica::switchover::{self, Switchover};
use crate::steps::activation::activation_steps;
use crate::steps::changed_blocks::ChangesMove;
use crate::steps::growth::check_finished;
use crate::steps::links::RequiredSpace;
use crate::steps::live_copy::LiveCopy;
use crate::steps::mirror::{check_usable, discard_step};
use crate::steps::policy::check_new_group;
use crate::steps::relocation::keep_down_delta;
use crate::steps::transfer::CopyRoute;
use crate::steps::wipe::wipe_padding_steps;
use crate::steps::{cdrom, disk_sizes, guest};
use crate::{
    Hook, HookEnv, HookObject, HookStates, LogicalUnit, first_stage, last_stage, node, wrong_input,
    wrong_state,
};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Plan {
    Copy(Box<DiskCopies>),
    /// The target node has the instance's replica.
    Switchover(Box<Switchover>),
}

/// The plan of a move that copies whole disks.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskCopies {
    old: Instance,
    new: Instance,
    /// Whether the guest runs afterwards.
    is_up: bool,
    source: Node,
    target: Node,
    spec: GuestSpec,
    /// The steps that fetch the ISOs of a guest that restarts to the target node.
    iso_steps: Vec<Step>,
    /// The steps that take the changed blocks along, unless the move is live.
    changes_steps: Vec<Step>,
    route: CopyRoute,
    shutdown_timeout: Millis,
    log_lines: Vec<String>,
    /// Whether the cluster wipes new disks.
    wipes: bool,
    /// The migration plan, for a live move.
    migration: Option<Box<Migration>>,
    reversal: Option<Reversal>,
}

impl Plan {
    /// If the job fails while the guest is down, the watcher restarts the guest on the source node.
    pub(crate) fn steps(&self, done: &[StepRecord]) -> Vec<Step> {
        match self {
            Self::Copy(plan) => steps_of_copies(plan, done),
            Self::Switchover(plan) => plan.steps(done),
        }
    }
}

impl DiskCopies {
    fn snapshot_copy(&self) -> SnapshotCopy<'_> {
        let Self { old, new, route, .. } = self;
        SnapshotCopy { old, new, route }
    }
}

fn find_instance_and_target<'a>(
    op: &InstanceMove,
    state: &'a ClusterState,
) -> Result<(&'a Instance, &'a Node), Fault> {
    let instance = guest::find(state, &op.instance_name)?;
    let target = node::find(state, &op.target_node)?;
    let name = &instance.name;
    let template = instance.disk_template;
    let alternative = match template.rules().reach {
        Reach::Node => None,
        Reach::Pair => Some("`gnt-instance move -n PRIMARY:SECONDARY`, or `migrate`"),
        Reach::Everywhere => Some("`gnt-instance migrate -n` or `failover -n`"),
    };
    if let Some(alternative) = alternative {
        return Err(wrong_state(format!(
            "disks of template {template} are not on one node; use {alternative}"
        )));
    }
    if target.uuid == instance.primary {
        return Err(wrong_state(format!("Instance {name} is already on the node {}", target.name)));
    }
    check_usable(target)?;
    Ok((instance, target))
}

fn parse_compression(op: &InstanceMove, state: &ClusterState) -> Result<u8, Fault> {
    if op.live && op.compress != Compression::None {
        Err(wrong_input("compress: a live move cannot be compressed"))
    } else {
        crate::steps::exports::compression_level(&op.compress, state)
    }
}

/// Returns the guest's spec on the target node, without the disks and ISOs that the job copies.
pub(crate) fn target_spec(
    state: &ClusterState,
    instance: &Instance,
    target: &Node,
) -> Result<GuestSpec, Fault> {
    Ok(with_disks::spec_for_query(instance, &guest::spec_for_target(state, instance, target)?))
}

impl LogicalUnit for InstanceMove {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        guest::check_timeout(self.shutdown_timeout.0)
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let (instance, target) = find_instance_and_target(self, state)?;
        Ok(match stage {
            0 => first_stage([(LockName::instance(&instance.name), LockMode::Exclusive)]),
            _ => last_stage(guest::node_locks([instance.primary, target.uuid].into_iter())),
        })
    }

    fn stops_guest(&self) -> Option<(&InstanceName, Millis)> {
        (!self.live).then_some((&self.instance_name, self.shutdown_timeout.0))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let (instance, target) = find_instance_and_target(self, state)?;
        guest::primary(state, instance)?;
        let mut queries: Vec<_> = guest::other_node_queries(state, instance).collect();
        queries.extend(disk_sizes::queries(instance));
        if switchover::applies(instance, target.uuid) {
            queries = switchover::queries(state, instance)?;
        } else {
            queries.extend(RequiredSpace::for_disks(&instance.disks).queries(target.uuid));
        }
        if self.live {
            queries.extend(with_disks::queries(instance, target));
        }
        if self.live || instance.admin_state == AdminState::Up {
            queries.push((target.uuid, FactQuery::Node));
            queries.push((
                target.uuid,
                TypedQuery::can_run(target_spec(state, instance, target)?).into(),
            ));
        }
        Ok(queries)
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        let found = find_instance_and_target(self, state).ok().filter(|_| self.live);
        let query =
            found.and_then(|(instance, target)| can_run_query(state, facts, instance, target));
        query.into_iter().collect()
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let (old, target) = find_instance_and_target(self, state)?;
        let source = guest::primary(state, old)?.as_ref();
        let compression = parse_compression(self, state)?;
        if switchover::applies(old, target.uuid) {
            return Ok(Plan::Switchover(Box::new(Switchover::new(self, state, facts, old)?)));
        }
        check_finished(old)?;
        guest::check_not_running_elsewhere(state, facts, old, None)?;
        let mut log_lines =
            Vec::from_iter(check_new_group(state, source, target, old, self.ignore_ipolicy)?);
        log_lines.extend(crate::steps::affinity::warnings(state, old, target.uuid));
        let mut balloon = None;
        // A live move checks the guest as it runs instead.
        let restarts = state.should_run(old) && !self.live;
        if restarts {
            let minmem = memory::min_memory(state, old);
            balloon = guest::check_can_run(
                state,
                facts,
                target,
                &target_spec(state, old, target)?,
                minmem,
            )?;
        }
        let mut new =
            Instance { primary: target.uuid, ..disk_sizes::with_actual_sizes(facts, source, old)? };
        RequiredSpace::for_instance(&new).check(facts, target)?;
        crate::steps::exclusive::check(state, [target.uuid], &new.disks)?;
        for disk in &mut new.disks {
            disk.origin = Some(disk.stable_id());
            disk.uuid = DiskUuid(guest::derive_uuid(facts, "disk", disk.index));
            disk.location = disk.location.copy_location(disk.uuid, disk.index);
        }
        new.snapshots = copy::plan(old, &new)?;
        let mut spec = GuestSpec { balloon, ..guest::spec_for_target(state, &new, target)? };
        let iso_steps =
            if restarts { cdrom::prepare_start(state, &mut spec, target)? } else { Vec::new() };
        let live = || {
            with_disks::check(
                state,
                facts,
                LiveCopy { old, new: &new },
                target,
                self.ignore_ipolicy,
            )
        };
        if old.replica_node() == Some(target.uuid) {
            // The copy replaces the replica, which may be intact.
            crate::backup::export::check_readable(old)?;
        }
        Ok(Plan::Copy(Box::new(DiskCopies {
            reversal: Reversal::new(state, facts, old, target.uuid),
            shutdown_timeout: self.shutdown_timeout.0,
            migration: self.live.then(live).transpose()?.map(Box::new),
            changes_steps: ChangesMove { old, new: &new, source, target, is_live: false }
                .steps(state),
            route: CopyRoute { compression, ..CopyRoute::new(state, source, target) },
            old: old.clone(),
            is_up: restarts || self.live,
            new,
            source: source.clone(),
            target: target.clone(),
            spec,
            iso_steps,
            log_lines,
            wipes: guest::cluster(state)?.settings.prealloc_wipe_disks,
        })))
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        let (instance, target) = find_instance_and_target(self, state).ok()?;
        let nodes = state.master.into_iter().chain([instance.primary, target.uuid]);
        Some(Hook::for_nodes("instance-move", HookObject::Instance, nodes.collect()))
    }

    fn hook_env(&self, states: &HookStates<'_>, _plan: &Plan) -> HookEnv {
        let env = states.instance(&self.instance_name).set("TARGET_NODE", &self.target_node);
        env.set("SHUTDOWN_TIMEOUT", self.shutdown_timeout.0.seconds())
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        plan.steps(done)
    }
}

fn steps_of_copies(plan: &DiskCopies, done: &[StepRecord]) -> Vec<Step> {
    let DiskCopies { old, new, source, target, spec, log_lines, migration, .. } = plan;
    let mut steps: Vec<Step> =
        new.disks.iter().map(|disk| create_disk_step(new, target, disk)).collect();
    if plan.wipes {
        steps.extend(wipe_padding_steps(new, done));
    }
    steps.extend(plan.snapshot_copy().steps(done));
    if let Some(migration) = migration {
        steps.extend(with_disks::steps(migration, new, None, vec![assign_step(plan, done)], done));
    } else {
        steps.extend(plan.iso_steps.iter().cloned());
        let stopping = format!("* shutting down the instance on node {}", source.name);
        let message = log_lines.iter().chain([&stopping]).cloned().collect::<Vec<_>>().join("\n");
        steps.push(guest::stop_step(old, plan.shutdown_timeout, false).with_message(message));
        if old.disk_template.rules().kind != DiskKind::Fake {
            // This fails while a disk is mounted.
            steps.extend(activation_steps(old, source.uuid, false));
            let pairs = old.disks.iter().zip(&new.disks);
            steps.extend(pairs.flat_map(|(from, to)| copy_steps(plan, from, to, done)));
        }
        steps.push(assign_step(plan, done));
        steps.extend(plan.changes_steps.iter().cloned());
    }
    if let Some(reversal) = &plan.reversal {
        steps.extend(reversal.cleanup_steps(old, done));
    } else {
        let originals = old.volumes(source.uuid).into_iter();
        steps.extend(originals.map(|disk| discard_step("the original of disk", source.uuid, disk)));
    }
    if plan.is_up && migration.is_none() {
        let message = format!("* starting the instance on node {}", target.name);
        steps.push(guest::start_step(spec, target, false).with_message(message));
    }
    steps
}

/// Returns the step that assigns the new node and the new disks to the instance atomically.
fn assign_step(plan: &DiskCopies, done: &[StepRecord]) -> Step {
    let DiskCopies { old, new, is_up, target, spec, .. } = plan;
    let new = &disk_sizes::with_allocated_sizes(new, done);
    let primary = target.uuid;
    let epoch = spec.epoch;
    let changes = [
        (Some(old.serial), InstanceChange::Hardware(Box::new(Hardware::from_instance(new)))),
        (None, InstanceChange::Move { primary, secondary: None, epoch, stopped: true }),
    ];
    let delta =
        |(expected, change)| ConfigDelta::InstanceChange { instance: old.uuid, expected, change };
    let snapshots = (!new.snapshots.is_empty())
        .then(|| (None, InstanceChange::Snapshots(new.snapshots.clone())));
    let deltas =
        changes.into_iter().chain(snapshots).map(delta).chain(keep_down_delta(old, *is_up));
    let reversal = plan.reversal.iter().flat_map(|reversal| reversal.deltas(old));
    let action = StepAction::Config(deltas.chain(reversal).collect());
    Step::new(format!("assign the instance to node {}", target.name), action).settles()
}

/// Returns the steps that copy one disk.
fn copy_steps(plan: &DiskCopies, from: &Disk, to: &Disk, done: &[StepRecord]) -> Vec<Step> {
    let source = plan.source.uuid;
    let mut steps = Vec::new();
    if to.size > from.size {
        // Chunks are whole MiB, but a file that a script has enlarged may end inside one.
        let disk = Volume { size: to.size, ..plan.old.volume(from, source) };
        let name = format!("round disk {} up", to.index);
        steps.push(Step::new(name, StepAction::call(source, DiskGrow { disk })));
    }
    steps.extend(plan.snapshot_copy().present_steps(from, to, done));
    steps
}
