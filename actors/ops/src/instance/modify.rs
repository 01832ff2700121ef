//! OP_INSTANCE_SET_PARAMS: modifies an instance.
//!
//! New disks are created before they are added to the configuration, and old disks are deleted
//! after they are removed from it. Device changes are hotplugged into a running guest, and all
//! other changes take effect at its next start.

mod balloon;
mod convert;
mod devices;
mod disks;
mod display_port;
mod firewall;
mod hotplug;
mod new_primary;
mod secondary;
mod settings;
mod values;

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, DetachedDisk, Disk, GuestSpec, Instance, Node};
use gantry_model::deltas::{ConfigDelta, Hardware, InstanceChange};
use gantry_model::errors::Fault;
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::jobs::locks::{LockMode, LockName};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::opcodes::{InstanceSetParams, PARAMETER_DEFAULT, ParameterChange};
use gantry_model::params::CDROM_PARAMS;
use gantry_model::rpc::calls::CopyStage;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

pub(crate) use self::balloon::step as balloon_step;
use super::checks::nics::{address_locks, keep_locks, network_locks};
use super::checks::osparams::check_new_image;
use super::create::{create_disk_step, create_replica_step};
use crate::firewall::locks::{for_nics, for_requests};
use crate::instance::snapshots::volumes::SnapshotSync;
use crate::network::overlaps::allocation_locks;
use crate::steps::allocator::locks_after_selection;
use crate::steps::disk_sizes::{allocated_disk, reads_as_zeros, with_allocated_sizes};
use crate::steps::live_copy::LiveCopy;
use crate::steps::mirror::{Replicas, discard_step};
use crate::steps::policy::check_change;
use crate::steps::wipe::{wipe_disks_steps, wipe_padding_steps};
use crate::steps::{cdrom, guest, links};
use crate::{
    Hook, HookEnv, HookStates, LogicalUnit, first_stage, last_stage, log_entry, node, os,
    require_fact, wrong_input,
};

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    old: Instance,
    new: Instance,
    /// The old primary node.
    node: Node,
    /// Whether the cluster wipes new disks.
    wipes: bool,
    /// The names and new values of the changed items, as the command prints them.
    changes: Vec<(String, String)>,
    /// The devices and parameters that change, such as `nic/0` and `be/vcpus`.
    touched: Vec<String>,
    /// The settings of the guest that change because its OS or its OS parameters do.
    changed_by_os: Vec<String>,
    /// The disks that leave the instance and keep their data.
    detached: Vec<DetachedDisk>,
    /// The existing disks that are attached to the instance.
    attached: Vec<DiskUuid>,
    /// The step in which the OS verifies its parameters.
    verify: Option<Step>,
    /// Steps on existing disks that run before new disks are created.
    steps_before: Vec<Step>,
    /// Steps that fill the new disks.
    copies: Vec<Step>,
    /// Whether the running guest switches to copies of its disks.
    switches_disks: bool,
    /// Steps on existing disks that run after the configuration change.
    steps_after: Vec<Step>,
    /// Gives the snapshots to the secondary node that a conversion adds.
    snapshot_sync: SnapshotSync,
    /// Lines for the job log.
    log_lines: Vec<String>,
    /// Whether the guest is running.
    is_running: bool,
    /// The running guest's vCPU count, which may lag behind the configuration.
    running_vcpus: u32,
    /// The memory that the running guest uses.
    running_memory: MiB,
    /// Whether device changes are hotplugged.
    hotplugs: bool,
    /// Whether a NIC in mode `sriov` is added, changed or removed. All changes of NICs then wait
    /// for a restart, because such a NIC may replace another one.
    changes_virtual_functions: bool,
    plugs: Vec<hotplug::HotplugChange>,
}

impl Plan {
    /// Adds a change to the opcode's result, under Ganeti's label.
    fn report_change(&mut self, label: impl ToString, value: impl ToString) {
        self.changes.push((label.to_string(), value.to_string()));
    }

    /// Adds a parameter change to the opcode's result and marks the parameter as touched.
    fn report_param(&mut self, name: impl ToString, value: impl ToString) {
        self.touched.push(name.to_string());
        self.report_change(name, value);
    }

    /// Whether the change affects the guest's hardware.
    fn changes_guest(&self) -> bool {
        Hardware::from_instance(&self.old) != Hardware::from_instance(&self.new)
            || self.touches(settings::LIMITS)
            || self.touches(settings::PCI_DEVICES)
            || (self.hotplugs && (self.touches("be/vcpus") || self.touches("be/maxmem")))
            || (self.hotplugs
                && CDROM_PARAMS.iter().any(|name| self.touches(&format!("hv/{name}"))))
    }

    fn touches(&self, name: &str) -> bool {
        self.touched.iter().any(|touched| touched == name)
    }

    fn created_disks(&self) -> impl Iterator<Item = &Disk> {
        disks_only_in(&self.new, &self.old).filter(|disk| !self.attached.contains(&disk.uuid))
    }

    /// Whether a conversion gives the new disks the snapshots of the old ones.
    fn copies_snapshots(&self) -> bool {
        self.new.snapshots != self.old.snapshots && self.created_disks().next().is_some()
    }

    /// The disks that are created or converted.
    fn created_or_converted_disks(&self) -> impl Iterator<Item = &Disk> {
        let is_old = |disk: &Disk| {
            self.old
                .disks
                .iter()
                .any(|old| (old.uuid, old.template()) == (disk.uuid, disk.template()))
        };
        self.new
            .disks
            .iter()
            .filter(move |disk| !is_old(disk) && !self.attached.contains(&disk.uuid))
    }

    fn deleted_disks(&self) -> impl Iterator<Item = &Disk> {
        let is_kept =
            |disk: &Disk| self.detached.iter().any(|detached| detached.disk.uuid == disk.uuid);
        disks_only_in(&self.old, &self.new).filter(move |disk| !is_kept(disk))
    }
}

/// Turns a failed node check into a warning if the change is forced or the node is offline.
fn warn_if_forced(
    op: &InstanceSetParams,
    node: &Node,
    checked: Result<(), Fault>,
) -> Result<Option<String>, Fault> {
    match checked {
        Ok(()) => Ok(None),
        Err(fault) if op.force || node.offline => {
            Ok(Some(format!(" - WARNING: {}", fault.one_line())))
        }
        Err(fault) => {
            let message = format!("{}; --force makes the change anyway", fault.message);
            Err(Fault { message, ..fault })
        }
    }
}

/// Whether the OS has to verify the change. Removing a parameter needs no verification.
fn sets_os(op: &InstanceSetParams) -> bool {
    op.os_name.is_some()
        || op.osparams.iter().flatten().any(|(_, value)| value != PARAMETER_DEFAULT)
        || op.osparams_private.clone().without_value(PARAMETER_DEFAULT).names().next().is_some()
}

/// Returns the disks that `instance` has and `other` does not.
fn disks_only_in<'a>(
    instance: &'a Instance,
    other: &'a Instance,
) -> impl Iterator<Item = &'a Disk> {
    instance.disks.iter().filter(|disk| other.disks.iter().all(|kept| kept.uuid != disk.uuid))
}

impl LogicalUnit for InstanceSetParams {
    type Plan = Plan;

    fn check_arguments(&self) -> Result<(), Fault> {
        if self.changes_nothing() {
            return Err(wrong_input("No changes submitted"));
        }
        if self.pnode.is_some() && !(Self { pnode: None, ..self.clone() }).changes_nothing() {
            return Err(wrong_input("pnode: a new primary node must be the only change"));
        }
        if let Some(osparams) = &self.osparams {
            check_new_image(osparams)?;
        }
        super::settings::with_changes(Default::default(), self.settings.as_ref())?;
        devices::check_arguments(self)?;
        convert::check_arguments(self)?;
        disks::check_arguments(self)
    }

    fn locks(&self, stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        if stage == 0 {
            let instance_lock = (LockName::instance(&instance.name), LockMode::Exclusive);
            let requests = self.nics.iter().map(|change| &change.values);
            let rules = for_requests(state, requests, self.instance_communication == Some(true));
            return Ok(first_stage(
                rules.into_iter().chain(disks::lock(self)).chain([instance_lock]),
            ));
        }
        let target = self.pnode.as_ref().or(self.remote_node.as_ref());
        let target = target.map(|name| node::find(state, name)).transpose()?;
        let candidates = secondary::candidates(self, state, instance);
        let targets = candidates.iter().map(|node| node.uuid).chain(target.map(|node| node.uuid));
        let nodes = guest::node_locks(instance.nodes().chain(targets));
        let current_networks =
            instance.nics.iter().filter_map(|nic| nic.network).filter(|_| !self.nics.is_empty());
        let current_networks = current_networks
            .filter_map(|network| state.networks.get(&network))
            .flat_map(|network| allocation_locks(state, network));
        let requested_networks =
            network_locks(state, self.nics.iter().map(|change| &change.values));
        let communication_network =
            super::checks::communication::lock(state, self.instance_communication.is_some());
        Ok(last_stage(
            nodes.chain(current_networks).chain(requested_networks).chain(communication_network),
        ))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let instance = guest::find(state, &self.instance_name)?;
        let mut queries = disks::queries(self, state, instance)?;
        queries.extend(convert::queries(self, state)?);
        queries.extend(secondary::queries(self, state, instance)?);
        if self.offline == Some(true) {
            queries.extend(guest::other_node_queries(state, instance));
        }
        queries.extend(new_primary::queries(self, state, instance)?);
        if !guest::primary_even_if_offline(state, instance)?.offline {
            queries.extend(
                [FactQuery::Node, guest::guest_query(instance)]
                    .map(|query| (instance.primary, query)),
            );
            queries.extend(sets_os(self).then_some((instance.primary, FactQuery::OsDefinitions)));
        }
        Ok(queries)
    }

    fn more_rounds(&self) -> u32 {
        1 + u32::from(secondary::uses_allocator(self))
    }

    fn more_facts(&self, state: &ClusterState, facts: &Facts) -> Vec<(NodeUuid, FactQuery)> {
        let allocator = secondary::external_query(self, state, facts);
        if !allocator.is_empty() {
            return allocator;
        }
        let plan = build_plan(self, state, facts).ok();
        let plan = plan.filter(|plan| plan.changes_guest() && !plan.node.offline);
        let query = plan.and_then(|plan| {
            let spec = guest::spec(state, &plan.new, state.next_epoch(&plan.old)).ok()?;
            let spec = cdrom::spec_for_query(&spec);
            // New disks do not exist yet.
            Some((
                plan.node.uuid,
                TypedQuery::can_run(GuestSpec { disks: Vec::new(), ..spec }).into(),
            ))
        });
        query.into_iter().collect()
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let mut plan = build_plan(self, state, facts)?;
        state.check_network_owners(&plan.new)?;
        settings::check_devices(state, &plan)?;
        settings::check_affinity(state, &mut plan)?;
        crate::async_replica::check_change(state, &plan.old, &plan.new)?;
        if !plan.copies_snapshots() {
            super::snapshots::check_no_snapshots(&plan.old, disks_only_in(&plan.old, &plan.new))?;
        }
        crate::steps::exclusive::check(state, plan.new.nodes(), plan.created_or_converted_disks())?;
        if sets_os(self) {
            // A variant that was forced earlier remains accepted.
            let force_variant = self.force_variant || self.os_name.is_none();
            let checked = os::check_change(state, facts, &plan.new, &plan.node, force_variant);
            let checked = checked.map(|verify| plan.verify = verify.filter(|_| !self.force));
            plan.log_lines.extend(warn_if_forced(self, &plan.node, checked)?);
        }
        if !plan.changes_guest() {
            return Ok(plan);
        }
        let defaults = guest::defaults(state, plan.old.primary)?;
        plan.log_lines.extend(check_change(defaults, &plan.old, &plan.new, self.ignore_ipolicy)?);
        plan.log_lines.extend(warn_if_forced(
            self,
            &plan.node,
            check_on_node(&plan, state, facts),
        )?);
        if plan.hotplugs {
            plan.plugs = hotplug::plan_changes(&plan, state)?;
            hotplug::check_can_release(&plan, facts)?;
            let iso_steps = hotplug::fetch_iso_steps(&plan, state)?;
            plan.steps_before.extend(iso_steps);
        }
        plan.log_lines.extend(balloon::below_minmem_warning(self, &plan, state));
        Ok(plan)
    }

    fn hook(&self, state: &ClusterState, _plan: Option<&Plan>) -> Option<Hook> {
        Hook::for_instance("instance-modify", state, &self.instance_name)
    }

    /// As in Ganeti, both pre-hooks and post-hooks see the new values.
    fn hook_env(&self, states: &HookStates<'_>, plan: &Plan) -> HookEnv {
        let env = HookEnv::for_instance(states.before, &plan.new);
        match self.disk_template {
            Some(template) => env.set("NEW_DISK_TEMPLATE", template),
            None => env,
        }
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let Plan { old, new, node, .. } = plan;
        let mut steps = Vec::from_iter(plan.verify.clone());
        steps.extend(hotplug::limits_step(plan));
        steps.extend(links::reserve_ports_step(new, plan.created_or_converted_disks(), Some(old)));
        steps.extend(plan.steps_before.iter().cloned());
        for disk in plan.created_disks() {
            steps.push(create_disk_step(new, node, disk));
            steps.extend(new.secondary.map(|node| create_replica_step(new, node, disk)));
        }
        if plan.wipes && self.disk_template.is_none() {
            let dirty = plan.created_disks().filter(|disk| !reads_as_zeros(disk, done));
            let dirty: Vec<_> =
                dirty.map(|disk| new.volume(&allocated_disk(disk, done), node.uuid)).collect();
            let wipes = wipe_disks_steps(dirty.iter().cloned(), node);
            steps.extend(Replicas::from_volumes(dirty, node.uuid).wrap_in_promotion(wipes));
        } else if plan.wipes && plan.created_disks().next().is_some() {
            steps.extend(
                Replicas::for_node(new, node.uuid).wrap_in_promotion(wipe_padding_steps(new, done)),
            );
        }
        steps.extend(convert::copy_steps(plan, done));
        let live = plan.switches_disks.then_some(LiveCopy { old, new });
        steps.extend(live.iter().flat_map(|copies| copies.steps(None, done)));
        if let Some(secondary) = new.secondary.filter(|_| self.wait_for_sync) {
            let replicas =
                plan.created_or_converted_disks().map(|disk| new.volume(disk, secondary)).collect();
            steps.extend(
                Replicas::from_volumes(replicas, secondary).await_full_sync_steps(new, done),
            );
        }
        steps.extend(hotplug::steps_before(plan));
        steps.extend(live.map(|copies| Step::new("pause the guest", copies.call(CopyStage::Hold))));
        let record = Step::new(
            format!("modify instance {}", old.name),
            StepAction::Config(build_deltas(plan, done)),
        );
        steps.push(record.with_optional_message(log_entry(&plan.log_lines)).settles());
        steps.extend(
            live.map(|copies| Step::new("switch to the new disks", copies.call(CopyStage::Switch))),
        );
        steps.extend(hotplug::steps_after(plan, done));
        steps.extend(plan.steps_after.iter().cloned());
        for disk in plan.deleted_disks() {
            steps
                .extend(old.nodes().map(|node| discard_step("disk", node, old.volume(disk, node))));
        }
        steps.extend(plan.snapshot_sync.steps(new, done));
        steps.extend(self.runtime_mem.map(|memory| balloon_step(old, memory)));
        // A change of interfaces still needs the locks of its networks.
        if secondary::uses_allocator(self) && old.nics == new.nics {
            steps[0].keeps.get_or_insert_with(|| locks_after_selection(&old.name, new.nodes()));
        }
        let addresses = address_locks(self.nics.iter().map(|change| &change.values));
        // The instance's lock is enough for the rules that it already has.
        let new_rules = &for_nics(&new.nics) - &for_nics(&old.nics);
        keep_locks(steps, &Vec::from_iter(addresses.chain(disks::lock(self)).chain(new_rules)))
    }

    fn result(&self, plan: &Plan, done: &[StepRecord]) -> Result<Self::Output, Fault> {
        let pending = Some(hotplug::changes_needing_restart(plan, done))
            .filter(|names| plan.is_running && !names.is_empty());
        let pending = pending.map(|names| ParameterChange::restart_entry(&names.join(",")));
        Ok(plan.changes.iter().cloned().map(ParameterChange::from).chain(pending).collect())
    }
}

/// Applies all requested changes to a copy of the instance and returns the resulting plan.
fn build_plan(op: &InstanceSetParams, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
    if secondary::uses_allocator(op) {
        let (placed, line) = secondary::choose(op, state, facts)?;
        let mut plan = build_plan(&placed, state, facts)?;
        plan.log_lines.push(line);
        return Ok(plan);
    }
    let cluster = guest::cluster(state)?;
    let stored = guest::find(state, &op.instance_name)?.as_ref();
    // A changed default may have put the devices on another bus since they were last placed.
    let machine = stored.placed_machine(&cluster.hvparams_of(stored));
    let old = &Instance { machine, ..stored.clone() };
    let node = guest::primary_even_if_offline(state, old)?;
    let report = guest::reported_guest(facts, old, node).ok().flatten();
    let is_running = report.is_some_and(|report| !report.state.has_ended());
    let mut plan = Plan {
        old: old.clone(),
        new: old.clone(),
        node: node.as_ref().clone(),
        is_running,
        running_vcpus: report.map_or(0, |report| report.vcpus),
        running_memory: report.map_or(MiB(0), |report| report.memory),
        hotplugs: is_running && op.hotplug && old.hypervisor().has_hotplug(),
        plugs: Vec::new(),
        changes_virtual_functions: false,
        wipes: cluster.settings.prealloc_wipe_disks,
        changes: Vec::new(),
        touched: Vec::new(),
        changed_by_os: Vec::new(),
        detached: Vec::new(),
        attached: Vec::new(),
        verify: None,
        steps_before: Vec::new(),
        copies: Vec::new(),
        switches_disks: false,
        steps_after: Vec::new(),
        snapshot_sync: SnapshotSync::default(),
        log_lines: Vec::new(),
    };
    settings::check_protection(op, old)?;
    settings::check_project(op, &plan)?;
    new_primary::plan_change(op, state, facts, &mut plan)?;
    disks::plan_changes(op, state, facts, &mut plan)?;
    convert::plan_change(op, state, facts, &mut plan)?;
    display_port::plan_change(op, state, facts, &mut plan)?;
    links::assign_links(state, facts, &mut plan.new)?;
    devices::change_nics(op, state, facts, &mut plan)?;
    devices::keep_former_addresses(&mut plan)?;
    plan.changes_virtual_functions = settings::changes_virtual_functions(state, &plan)?;
    firewall::plan_changes(state, facts, &mut plan)?;
    // The new parameters are checked against the new settings.
    plan.new.settings = super::settings::with_changes(old.settings.clone(), op.settings.as_ref())?;
    values::plan_changes(op, cluster, &mut plan)?;
    settings::plan_changes(op, cluster, &mut plan)?;
    plan.new.machine = plan.new.placed_machine(&cluster.hvparams_of(&plan.new));
    disks::restore_serials(state, &mut plan);
    plan.changed_by_os = values::changed_by_os(state, &plan);
    // A guest can be running although its instance is not marked as up.
    if op.offline == Some(true) && !node.offline {
        guest::check_stopped(state, facts, old, "change to offline")?;
    }
    balloon::plan_change(op, state, facts, &mut plan)?;
    Ok(plan)
}

/// Checks that the node can start the modified guest and has enough memory for it.
fn check_on_node(plan: &Plan, state: &ClusterState, facts: &Facts) -> Result<(), Fault> {
    guest::primary(state, &plan.old)?;
    // New ids depend on the time, so the spec that was queried has different ids. Find the answer
    // by the kind of query.
    let can_run = facts.answers.iter().find(|(_, query, _)| matches!(query, FactQuery::CanRun(_)));
    require_fact(can_run.map(|(_, _, answer)| answer), &plan.node)?;
    let old = guest::spec(state, &plan.old, plan.old.run_epoch)?;
    let new = guest::spec(state, &plan.new, plan.new.run_epoch)?;
    if plan.new.admin_state == AdminState::Up && new.memory > old.memory {
        guest::check_memory(state, facts, &plan.node, &new)?;
    }
    Ok(())
}

fn build_deltas(plan: &Plan, done: &[StepRecord]) -> Vec<ConfigDelta> {
    let Plan { old, new, .. } = plan;
    let os = |instance: &Instance| InstanceChange::Os {
        os: instance.os.clone(),
        osparams: instance.osparams.clone(),
        osparams_private: instance.osparams_private.clone(),
    };
    let primary = new.primary;
    let epoch = new.run_epoch;
    let stopped = !plan.node.offline;
    let changes = [
        // Included even if nothing differs, so that the serial is always checked.
        Some(InstanceChange::Hardware(Box::new(Hardware::from_instance(&with_allocated_sizes(
            new, done,
        ))))),
        Some(os(new)).filter(|change| *change != os(old)),
        (new.settings != old.settings)
            .then(|| InstanceChange::Settings(Box::new(new.settings.clone()))),
        (new.snapshots != old.snapshots).then(|| InstanceChange::Snapshots(new.snapshots.clone())),
        (new.former_addresses != old.former_addresses)
            .then(|| InstanceChange::FormerAddresses(new.former_addresses.clone())),
        (new.admin_state != old.admin_state).then_some(InstanceChange::AdminState(new.admin_state)),
        (primary != old.primary).then_some(InstanceChange::Move {
            primary,
            secondary: None,
            epoch,
            stopped,
        }),
    ];
    let mut expected = Some(old.serial);
    let delta = |change| ConfigDelta::InstanceChange {
        instance: old.uuid,
        expected: expected.take(),
        change,
    };
    let detached = plan.detached.iter().map(|disk| ConfigDelta::DiskDetach(Box::new(disk.clone())));
    let attached = plan.attached.iter().map(|disk| ConfigDelta::DiskAttach { disk: *disk });
    // A disk's ports must be released before its next owner claims them.
    attached.chain(changes.into_iter().flatten().map(delta)).chain(detached).collect()
}

#[cfg(test)]
mod tests;
