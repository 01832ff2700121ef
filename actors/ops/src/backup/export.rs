//! OP_BACKUP_EXPORT: exports an instance to a node.
//!
//! The job holds only the instance's lock, so unlike in Ganeti, other jobs on all nodes continue.

use gantry_engine::jobs::LockStage;
use gantry_engine::memory;
use gantry_engine::state::ClusterState;
use gantry_model::config::disks::DiskKind;
use gantry_model::config::exports::ExportConfig;
use gantry_model::config::os::OsScript;
use gantry_model::config::{AdminState, Disk, GuestSpec, Instance, Node, Volume};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord, StepResult};
use gantry_model::names::InstanceName;
use gantry_model::opcodes::{BackupExport, ExportStatus, InstanceRemove};
use gantry_model::params::SecretParams;
use gantry_model::rpc::calls::{DumpDirection, InstanceCapture, InstanceDump, NodeExport};
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::rpc::report::GuestState;
use gantry_model::units::{MiB, Millis};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ExportLocation, find_exports, remove_export_step};
use crate::node::listing::{QueriedNodes, find_online};
use crate::os::{HelperGuest, OsScripts, has_scripts};
use crate::steps::disk_damage::{check_intact, check_not_reverting};
use crate::steps::exports::{compression_level, ini};
use crate::steps::growth::check_finished;
use crate::steps::mirror::Replicas;
use crate::steps::transfer::with_retries;
use crate::steps::{disk_sizes, guest};
use crate::{
    Hook, HookEnv, HookObject, HookStates, LogicalUnit, format_names, log_entry, require_answer,
    wrong_input, wrong_state,
};

/// Everything that the steps of an export need.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    instance: Instance,
    node: Node,
    target: Node,
    config: ExportConfig,
    /// The real size of each disk, rounded up.
    sizes: Vec<MiB>,
    /// The OS export scripts. Without them, whole disks are copied.
    scripts: Option<OsScripts>,
    compression: u8,
    /// Whether the guest must be stopped first. This includes a guest that has shut itself down but
    /// that the hypervisor still has.
    stops_guest: bool,
    /// Whether the disks are read from snapshots.
    uses_snapshots: bool,
    zeroing: Option<HelperGuest>,
    restart: Option<GuestSpec>,
    /// Whether the guest was paused, so that the restarted one must not execute either.
    was_paused: bool,
    leftovers: Vec<Step>,
    /// The other nodes that have an export of the instance.
    old_exports: Vec<ExportLocation>,
    removal: Option<<InstanceRemove as LogicalUnit>::Plan>,
    warnings: Vec<String>,
}

fn remove_opcode(op: &BackupExport) -> InstanceRemove {
    InstanceRemove {
        instance_name: op.instance_name.clone(),
        shutdown_timeout: op.shutdown_timeout,
        ignore_failures: op.ignore_remove_failures,
        serial: None,
        use_bin: Some(false),
    }
}

fn runs_script(op: &BackupExport, instance: &Instance) -> bool {
    !op.raw && has_scripts(&instance.os, instance.disk_template, instance.disks.len())
}

fn may_restart(op: &BackupExport, instance: &Instance) -> bool {
    op.shutdown && !op.remove_instance && instance.admin_state == AdminState::Up
}

/// Pairs each disk with its snapshot, or returns `None` if a disk does not support snapshots.
///
/// Every export uses the same snapshot IDs, so it replaces the leftovers of a failed export.
pub(crate) fn snapshot_pairs(instance: &Instance) -> Option<Vec<(Volume, Volume)>> {
    let pair = |disk: Volume| {
        let id = DiskUuid(Uuid::from_u128(disk.uuid.0.as_u128() ^ u128::from(u32::MAX)));
        disk.data_volume().zip(disk.snapshot(id))
    };
    instance.volumes(instance.primary).into_iter().map(pair).collect()
}

/// Returns a message for each disk whose replica on `node` is out of sync. A snapshot reads the
/// volume below DRBD, so it would contain stale data.
pub(super) fn describe_stale_replicas(
    facts: &Facts,
    instance: &Instance,
    node: &Node,
) -> Result<Vec<String>, Fault> {
    let mut messages = Vec::new();
    for disk in Replicas::for_node(instance, node.uuid).iter() {
        if !require_answer(facts, node, &TypedQuery::mirror(disk.clone()))?.in_sync {
            messages.push(format!("disk {} is not up to date on node {}", disk.index, node.name));
        }
    }
    Ok(messages)
}

/// Returns the reason why the disks cannot have temporary snapshots, if there is one. It needs the
/// state of the replicas on `node`, and its providers if the disks have any.
pub(crate) fn find_capture_obstacle(
    facts: &Facts,
    instance: &Instance,
    node: &Node,
) -> Result<Option<String>, Fault> {
    let mut obstacle = (snapshot_pairs(instance).is_none())
        .then(|| format!("disks of template {} cannot be captured", instance.disk_template));
    for name in instance.disks.iter().filter_map(|disk| disk.location.provider()) {
        let provider_info = require_answer(facts, node, &TypedQuery::providers())?
            .iter()
            .find(|info| info.name == name);
        if !provider_info.is_some_and(|info| info.has_snapshots) {
            obstacle = Some(format!("provider {name} has no snapshot script"));
        }
    }
    Ok(describe_stale_replicas(facts, instance, node)?.pop().or(obstacle))
}

/// Decides whether to take snapshots of a guest that is meant to run during the export.
///
/// If snapshots are impossible, returns `false` with `long_sleep` and `WrongState` without it.
fn should_use_snapshots(
    op: &BackupExport,
    facts: &Facts,
    instance: &Instance,
    node: &Node,
) -> Result<bool, Fault> {
    match find_capture_obstacle(facts, instance, node)? {
        None => Ok(true),
        Some(_) if op.long_sleep => Ok(false),
        Some(reason) => Err(wrong_state(format!(
            "instance {} cannot run during its export, because {reason}; {}--long-sleep keeps it \
             down until the export has ended",
            instance.name,
            if op.shutdown { "" } else { "instead of --noshutdown, " }
        ))),
    }
}

fn plan_zeroing(
    op: &BackupExport,
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Result<Option<HelperGuest>, Fault> {
    if !op.zero_free_space {
        return Ok(None);
    }
    let size: u64 = instance.disks.iter().map(|disk| disk.size.0).sum();
    let fixed = op.zeroing_timeout_fixed.map_or(0, |timeout| timeout.0.0);
    let per_mib = op.zeroing_timeout_per_mib.map_or(0, |timeout| timeout.0.0);
    let timeout = Millis(per_mib.saturating_mul(size).saturating_add(fixed));
    HelperGuest::for_zeroing(state, facts, instance, timeout).map(Some)
}

fn private_params_warning(op: &BackupExport, instance: &Instance) -> Option<String> {
    let names = format_names(instance.osparams_private.names())?;
    Some(if op.include_private {
        format!(" - WARNING: The export has these private parameters in plain text: {names}")
    } else {
        format!(
            " - WARNING: The export lacks the private parameters {names}; give them to the import \
             with --os-parameters-private"
        )
    })
}

fn check_exportable(instance: &Instance, target: &Node) -> Result<(), Fault> {
    if target.drained {
        return Err(wrong_state(format!("Can't use drained node {}", target.name)));
    }
    check_readable(instance)
}

/// An export replaces those with the same name. A member who takes the name of a removed instance
/// must not destroy its last copy that way.
fn check_replaceable(
    state: &ClusterState,
    facts: &Facts,
    instance: &Instance,
) -> Result<(), Fault> {
    let name = &instance.name;
    let query = TypedQuery::export(name.as_str());
    let (locations, _) = find_exports(state, facts, name)?;
    for (node, node_name) in locations {
        let answer = facts.get(node, query.query()).and_then(|answer| query.read(answer));
        let problem = match answer.and_then(Option::as_ref) {
            Some(export)
                if export.config.instance_uuid() != Some(instance.uuid)
                    && export.config.project() != instance.settings.project =>
            {
                format!("the export of an earlier instance {name}, whose project differs")
            }
            None if instance.settings.project.is_some() => {
                format!("an unreadable export of {name}, which may be another project's")
            }
            _ => continue,
        };
        return Err(wrong_state(format!(
            "node {node_name} has {problem}; move it out of the export directory, or run \
             `gnt-backup remove {name}`"
        )));
    }
    Ok(())
}

/// Checks that the disks hold data and that no operation on them is unfinished.
pub(crate) fn check_readable(instance: &Instance) -> Result<(), Fault> {
    check_writable(instance).and(check_intact(instance))
}

/// Like [`check_readable`], but accepts damaged disks, such as those of an unfinished restore.
pub(super) fn check_writable(instance: &Instance) -> Result<(), Fault> {
    if !instance.disks.is_empty() && instance.disk_template.rules().kind == DiskKind::Fake {
        return Err(wrong_state(format!(
            "disks of template {} hold no data",
            instance.disk_template
        )));
    }
    check_finished(instance).and(check_not_reverting(instance))
}

impl LogicalUnit for BackupExport {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.long_sleep && !self.shutdown {
            return Err(wrong_input("long_sleep needs shutdown: it keeps the instance down"));
        }
        let has_timeouts = [self.zeroing_timeout_fixed, self.zeroing_timeout_per_mib]
            .map(|timeout| timeout.is_some());
        if has_timeouts != [self.zero_free_space; 2] || (self.zero_free_space && !self.shutdown) {
            return Err(wrong_input(
                "zero_free_space, zeroing_timeout_fixed and zeroing_timeout_per_mib need each \
                 other, and shutdown",
            ));
        }
        guest::check_timeout(self.shutdown_timeout.0)
    }

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        guest::instance_lock(state, &self.instance_name)
    }

    fn stops_guest(&self) -> Option<(&InstanceName, Millis)> {
        self.shutdown.then_some((&self.instance_name, self.shutdown_timeout.0))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let mut queries = guest::all_guest_queries(state, instance)?;
        let node = instance.primary;
        queries.extend(QueriedNodes::select(&[], state)?.queries(&FactQuery::Exports));
        let old_export = TypedQuery::export(instance.name.as_str());
        queries.extend(QueriedNodes::select(&[], state)?.queries(old_export.query()));
        queries.extend(Replicas::for_node(instance, node).queries());
        queries.extend(disk_sizes::queries(instance));
        queries.extend(runs_script(self, instance).then_some((node, FactQuery::OsDefinitions)));
        let image = HelperGuest::zeroing_image_query(state).filter(|_| self.zero_free_space);
        queries.extend(image.map(|query| (node, query.into())));
        let has_provider = instance.disks.iter().any(|disk| disk.location.provider().is_some());
        queries.extend(has_provider.then_some((node, FactQuery::Providers)));
        if may_restart(self, instance) || self.zero_free_space {
            let spec = guest::spec(state, instance, state.next_epoch(instance))?;
            queries.extend([(node, FactQuery::Node), (node, TypedQuery::can_run(spec).into())]);
        }
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let instance = guest::find(state, &self.instance_name)?.as_ref();
        let node = guest::primary(state, instance)?;
        let target = find_online(state, &self.target_node)?;
        check_exportable(instance, target)?;
        require_answer(facts, target, &TypedQuery::exports())?;
        check_replaceable(state, facts, instance)?;
        guest::check_not_running_elsewhere(state, facts, instance, None)?;
        let report = guest::reported_guest(facts, instance, node)?;
        let runs = report.is_some_and(|report| !report.state.has_ended());
        if runs && self.remove_instance && !self.shutdown {
            return Err(wrong_state("Can not remove instance without shutting it down before"));
        }
        let mut restart = None;
        let zeroing = plan_zeroing(self, state, facts, instance)?;
        if runs && may_restart(self, instance) {
            // The guest must not be stopped if it could not be started again.
            let spec = guest::spec(state, instance, state.next_epoch(instance))?;
            guest::check_parameters(guest::cluster(state)?, instance)?;
            guest::check_not_newer(report, instance, node, spec.epoch)?;
            let balloon = guest::check_can_run(
                state,
                facts,
                node,
                &spec,
                memory::min_memory(state, instance),
            )?;
            let epoch = zeroing.as_ref().map_or(spec.epoch, HelperGuest::next_epoch);
            restart = Some(GuestSpec { balloon, epoch, ..spec });
        }
        let keeps_running = restart.is_some() || (runs && !self.shutdown);
        let scripts =
            || match OsScripts::load(state, facts, instance, node, &SecretParams::default()) {
                Ok((scripts, _)) => Ok(scripts),
                Err(fault) => {
                    Err(Fault { message: format!("{}; --raw needs no OS", fault.message), ..fault })
                }
            };
        let (mut old_exports, mut warnings) = find_exports(state, facts, &instance.name)?;
        old_exports.retain(|(node, _)| *node != target.uuid);
        warnings.extend(private_params_warning(self, instance));
        let contents = ini::ExportOptions { raw: self.raw, include_private: self.include_private };
        let measured = disk_sizes::with_actual_sizes(facts, node, instance)?;
        Ok(Plan {
            uses_snapshots: keeps_running && should_use_snapshots(self, facts, instance, node)?,
            scripts: runs_script(self, instance).then(scripts).transpose()?,
            config: ini::build_config(contents, state, &measured, facts.now)?,
            sizes: measured.disks.iter().map(|disk| disk.size).collect(),
            compression: compression_level(&self.compress, state)?,
            stops_guest: report.is_some() && (self.shutdown || !runs),
            leftovers: guest::stop_leftovers_steps(state, facts, instance),
            removal: self
                .remove_instance
                .then(|| remove_opcode(self).check(state, facts))
                .transpose()?,
            instance: instance.clone(),
            node: node.as_ref().clone(),
            target: target.as_ref().clone(),
            zeroing,
            restart,
            was_paused: report.is_some_and(|report| report.state == GuestState::Paused),
            old_exports,
            warnings,
        })
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        let primary = state.instance_by_name(&self.instance_name)?.primary;
        let nodes = [primary, state.node_by_name(&self.target_node)?.uuid];
        let nodes = state.master.into_iter().chain(nodes).collect();
        Some(Hook::for_nodes("instance-export", HookObject::Instance, nodes))
    }

    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        (states.instance(&self.instance_name))
            .set("EXPORT_MODE", "local")
            .set("EXPORT_NODE", &plan.target.name)
            .set_flag("EXPORT_DO_SHUTDOWN", self.shutdown)
            .set_flag("REMOVE_INSTANCE", self.remove_instance)
            .set("SHUTDOWN_TIMEOUT", self.shutdown_timeout.0.seconds())
    }

    /// If the export fails while the guest is down, the watcher starts the guest again.
    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let Plan { instance, target, .. } = plan;
        let name = || instance.name.clone();
        let id = instance.uuid;
        let on_target = |call: NodeExport| StepAction::call(target.uuid, call);
        let begin =
            on_target(NodeExport::Begin { name: name(), instance: id, from: plan.node.uuid });
        let mut steps = vec![
            Step::new(format!("begin the export on node {}", target.name), begin)
                .undone_by(on_target(NodeExport::Abandon { name: name(), instance: id }))
                .with_optional_message(log_entry(&plan.warnings)),
        ];
        steps.extend(plan.leftovers.iter().cloned());
        if plan.stops_guest {
            let stop = guest::stop_step(instance, self.shutdown_timeout.0, false);
            steps.push(stop.with_message(format!("Shutting down instance {}", instance.name)));
        }
        steps
            .extend(plan.zeroing.iter().flat_map(|helper| helper.steps("Zeroing free disk space")));
        let config = Box::new(plan.config.clone());
        let finish = on_target(NodeExport::Finish { name: name(), instance: id, config });
        let finish = Step::new("finish the export", finish).settles();
        match snapshot_pairs(instance).filter(|_| plan.uses_snapshots) {
            Some(pairs) => steps.extend(snapshot_export_steps(plan, pairs, finish, done)),
            None => {
                let dumps = dump_steps(
                    plan,
                    &instance.volumes(instance.primary),
                    DumpDirection::Export,
                    done,
                );
                steps.extend(
                    Replicas::for_node(instance, instance.primary).wrap_in_promotion(dumps),
                );
                steps.push(finish);
                steps.extend(restart_steps(plan));
            }
        }
        let export_id = plan.config.get("export", "id");
        steps.extend(
            plan.old_exports
                .iter()
                .map(|node| remove_export_step(node, &instance.name, export_id).may_fail()),
        );
        steps.extend(
            plan.removal
                .iter()
                .flat_map(|removal_plan| remove_opcode(self).steps(removal_plan, &[])),
        );
        steps
    }

    fn result(&self, plan: &Plan, done: &[StepRecord]) -> Result<Self::Output, Fault> {
        let action = plan.restart.as_ref().map(|spec| restart_action(plan, spec));
        let restart = done.iter().find(|record| Some(&record.step.action) == action.as_ref());
        match restart.and_then(|record| record.result.clone()) {
            Some(StepResult::Failed(fault)) => {
                Err(fault.context("restart the instance; its export is complete"))
            }
            _ => Ok(ExportStatus {
                is_finalized: true,
                disks: vec![true; plan.instance.disks.len()],
            }),
        }
    }
}

fn snapshot_export_steps(
    plan: &Plan,
    pairs: Vec<(Volume, Volume)>,
    finish: Step,
    done: &[StepRecord],
) -> Vec<Step> {
    let instance = plan.instance.uuid;
    let hypervisor = plan.instance.hypervisor();
    let capture = |take| {
        StepAction::call(
            plan.node.uuid,
            InstanceCapture { instance, hypervisor, disks: pairs.clone(), take },
        )
    };
    let mut steps = vec![Step::new("take snapshots", capture(true)).undone_by(capture(false))];
    steps.extend(restart_steps(plan));
    let snapshots: Vec<_> = pairs.iter().map(|(_, snapshot)| snapshot.clone()).collect();
    steps.extend(dump_steps(plan, &snapshots, DumpDirection::ExportSnapshot, done));
    // Remove the snapshots first, because nothing is rolled back once the export is finished.
    steps.extend([Step::new("remove the snapshots", capture(false)).may_fail(), finish]);
    steps
}

fn restart_action(plan: &Plan, spec: &GuestSpec) -> StepAction {
    guest::start_step(spec, &plan.node, plan.was_paused).action
}

/// Returns the steps that restart the guest. A failed restart does not abort the export.
fn restart_steps(plan: &Plan) -> Vec<Step> {
    let Plan { instance, restart, zeroing, .. } = plan;
    let Some(spec) = restart else { return Vec::new() };
    let run = InstanceChange::Start { epoch: spec.epoch, remember: true };
    let start = Step::new("restart the instance", restart_action(plan, spec));
    let expected = zeroing.is_none().then_some(instance.serial);
    let run = ConfigDelta::InstanceChange { instance: instance.uuid, expected, change: run };
    vec![
        Step::new("begin a new run of the instance", StepAction::change(run)),
        start.may_fail().with_message(format!("Starting instance {}", instance.name)),
    ]
}

fn dump_steps(
    plan: &Plan,
    sources: &[Volume],
    direction: DumpDirection,
    done: &[StepRecord],
) -> Vec<Step> {
    let Plan { instance, node, target, .. } = plan;
    let resume = NodeExport::Resume {
        name: instance.name.clone(),
        instance: instance.uuid,
        from: node.uuid,
    };
    let resume = Step::new("resume the export", StepAction::call(target.uuid, resume));
    let dump = |((source, disk), size): ((&Volume, &Disk), &MiB)| {
        let script = plan.scripts.as_ref();
        let call = InstanceDump {
            disk: source.clone(),
            direction,
            size: *size,
            script: script.and_then(|scripts| scripts.dump_call(OsScript::Export, source, sources)),
            export_node: plan.target.uuid,
            export_node_address: target.bulk_address_for(node),
            foreign: None,
            file: disk.uuid.to_string(),
            compression: plan.compression,
        };
        Step::new(format!("export disk {}", disk.index), StepAction::call(plan.node.uuid, call))
            .with_message(format!("Exporting disk/{} to {}", disk.index, plan.target.name))
    };
    let dumps = sources.iter().zip(&plan.instance.disks).zip(&plan.sizes).map(dump);
    dumps.flat_map(|step| with_retries(&step, &resume, done)).collect()
}
