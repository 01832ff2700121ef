//! Hotplugs changes into a running guest: added, removed and reconfigured disks and NICs, and more
//! vCPUs and memory up to the guest's limits.
//!
//! A disk is unplugged before it is removed from the configuration, and the job fails if the guest
//! does not release it. It also fails if the node cannot apply new rate limits. All other changes
//! follow the configuration change. If one of them fails, the job logs a warning and its result
//! reports that the change needs a restart.

use gantry_engine::state::ClusterState;
use gantry_model::config::running::parameter_waits_for_restart;
use gantry_model::config::{Disk, Nic};
use gantry_model::errors::Fault;
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::params::{CDROM_PARAMS, HvParams};
use gantry_model::rpc::calls::{Hotplug, InstanceHotplug, NodeCall};
use gantry_model::rpc::facts::Facts;
use serde::{Deserialize, Serialize};

use super::settings::{LIMITS, PCI_DEVICES};
use super::{Plan, disks_only_in};
use crate::steps::{cdrom, guest};

/// One change to the running guest.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) struct HotplugChange {
    /// A name such as `disk/1`, with the device's index after the change or before its removal.
    pub(super) device: String,
    change: Hotplug,
}

/// Returns all hotplug changes. Removals come first, so that their slots are free again.
pub(super) fn plan_changes(plan: &Plan, state: &ClusterState) -> Result<Vec<HotplugChange>, Fault> {
    let old = guest::spec(state, &plan.old, plan.old.run_epoch)?;
    let new = guest::spec(state, &plan.new, plan.new.run_epoch)?;
    let is_in = |nic: &Nic, nics: &[Nic]| {
        nics.iter().any(|other| {
            let firewall = other.firewall.clone();
            *other == Nic { name: other.name.clone(), firewall, ..nic.clone() }
        })
    };
    let mut plugs = Vec::new();
    let mut add = |kind: &str, index: usize, change| {
        plugs.push(HotplugChange { device: format!("{kind}/{index}"), change });
    };
    let node = plan.node.uuid;
    for disk in disks_only_in(&plan.old, &plan.new).filter(|_| !plan.switches_disks) {
        add("disk", disk.index as usize, Hotplug::RemoveDisk(plan.old.volume(disk, node)));
    }
    let is_plugged = |nic: &Nic, nics: &[Nic]| !is_in(nic, nics) && !plan.changes_virtual_functions;
    for (index, nic) in old.nics.iter().enumerate().filter(|(_, nic)| is_plugged(nic, &new.nics)) {
        add("nic", index, Hotplug::RemoveNic(nic.uuid));
    }
    // A guest that is about to get UEFI or a TPM would see the firmware disk as an ordinary disk.
    for disk in disks_only_in(&plan.new, &plan.old)
        .filter(|disk| !plan.switches_disks && !disk.is_firmware())
    {
        let stored = new.machine.devices.disks.get(&disk.uuid).cloned();
        add("disk", disk.index as usize, Hotplug::AddDisk(plan.new.volume(disk, node), stored));
    }
    for (index, nic) in new.nics.iter().enumerate().filter(|(_, nic)| is_plugged(nic, &old.nics)) {
        let variables = nic.network.and_then(|id| new.networks.get(&id)).cloned();
        let nic = nic.clone();
        let variables = variables.unwrap_or_default();
        let stored = new.machine.devices.nics.get(&nic.uuid).copied();
        add("nic", index, Hotplug::AddNic { nic, index, variables, stored });
    }
    if let HvParams::Kvm(params) = &old.hvparams {
        let mut add =
            |name: &str, change| plugs.push(HotplugChange { device: name.to_owned(), change });
        // Only the node knows the limits that the guest was started with, so the node reports a
        // request that exceeds them.
        if plan.touches("be/vcpus") && params.max_vcpus > 0 && plan.running_vcpus < new.vcpus {
            add("be/vcpus", Hotplug::Vcpus(new.vcpus));
        }
        if plan.touches("be/maxmem") && params.max_memory > 0 && plan.running_memory <= new.memory {
            add("be/maxmem", Hotplug::Memory(new.memory));
        }
    }
    if plan.touches(LIMITS) {
        let change = Hotplug::Limits(new.limits);
        plugs.push(HotplugChange { device: LIMITS.to_owned(), change });
    }
    if let HvParams::Kvm(params) = &new.hvparams {
        for (drive, medium) in params.cdroms().into_iter().enumerate() {
            let device = format!("hv/{}", CDROM_PARAMS[drive]);
            if plan.touches(&device) {
                let change = Hotplug::Medium { drive, medium: medium.to_owned() };
                plugs.push(HotplugChange { device, change });
            }
        }
    }
    Ok(plugs)
}

/// Returns the steps that fetch the ISOs to the node that the guest is about to get.
pub(super) fn fetch_iso_steps(plan: &Plan, state: &ClusterState) -> Result<Vec<Step>, Fault> {
    let mut steps = Vec::new();
    for plug in &plan.plugs {
        if let Hotplug::Medium { medium, .. } = &plug.change {
            steps.extend(cdrom::fetch_medium_steps(state, medium, plan.old.uuid, &plan.node)?);
        }
    }
    Ok(steps)
}

fn step(plan: &Plan, HotplugChange { device, change }: &HotplugChange) -> Step {
    let name = match change {
        Hotplug::AddDisk(..) | Hotplug::AddNic { .. } => format!("add {device} to the guest"),
        Hotplug::RemoveDisk(_) | Hotplug::RemoveNic(_) => format!("take {device} from the guest"),
        Hotplug::Limits(_) => "set the guest's rate limits".to_owned(),
        Hotplug::Medium { drive, .. } => format!("change the CD in drive {}", drive + 1),
        Hotplug::Vcpus(vcpus) => format!("give the guest {vcpus} virtual CPUs"),
        Hotplug::Memory(memory) | Hotplug::Balloon(memory) => format!("give the guest {memory}"),
    };
    let instance = plan.old.uuid;
    let hypervisor = plan.old.hypervisor();
    let call =
        |change| StepAction::call(plan.node.uuid, InstanceHotplug { instance, hypervisor, change });
    let undo = match change {
        Hotplug::RemoveDisk(volume) => {
            let disk = plan.old.disks.iter().find(|disk| disk.uuid == volume.uuid);
            let stored =
                disk.and_then(|disk| plan.old.machine.devices.disks.get(&disk.stable_id()));
            Some(call(Hotplug::AddDisk(volume.clone(), stored.cloned())))
        }
        Hotplug::Limits(_) => Some(call(Hotplug::Limits(plan.old.settings.limits))),
        _ => None,
    };
    Step::new(name, call(change.clone())).undone_by(undo)
}

fn has_failed(change: &Hotplug, done: &[StepRecord]) -> bool {
    done.iter().any(|record| {
        let StepAction::Call { call, .. } = &record.step.action else { return false };
        record.has_failed()
            && matches!(call.as_ref(), NodeCall::InstanceHotplug(call) if call.change == *change)
    })
}

fn removes_disk(plug: &&HotplugChange) -> bool {
    matches!(plug.change, Hotplug::RemoveDisk(_))
}

fn sets_limits(plug: &&HotplugChange) -> bool {
    matches!(plug.change, Hotplug::Limits(_))
}

/// Returns the step that sets new rate limits. It precedes all other changes: the guest could not
/// start with a limit that fails here, and new devices get the limits that are in force.
pub(super) fn limits_step(plan: &Plan) -> Option<Step> {
    plan.plugs.iter().find(sets_limits).map(|plug| step(plan, plug))
}

/// Refuses to remove a disk from a guest that does not execute. It would not answer the request,
/// but might release the disk when it continues, after the job has failed.
pub(super) fn check_can_release(plan: &Plan, facts: &Facts) -> Result<(), Fault> {
    match guest::reported_guest(facts, &plan.old, &plan.node)? {
        Some(report) if plan.plugs.iter().any(|plug| removes_disk(&plug)) => {
            guest::check_executes(report, "release a disk")
        }
        _ => Ok(()),
    }
}

/// Returns the steps that run before the configuration change.
pub(super) fn steps_before(plan: &Plan) -> impl Iterator<Item = Step> {
    plan.plugs.iter().filter(removes_disk).map(|plug| step(plan, plug))
}

/// Returns the steps that run after the configuration change. A NIC that the guest did not release
/// is not plugged in again with its new values.
pub(super) fn steps_after(plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
    let is_possible = |plug: &&HotplugChange| match &plug.change {
        Hotplug::AddNic { nic, .. } => !has_failed(&Hotplug::RemoveNic(nic.uuid), done),
        _ => true,
    };
    let plugs = plan
        .plugs
        .iter()
        .filter(|plug| !removes_disk(plug) && !sets_limits(plug))
        .filter(is_possible);
    plugs.map(|plug| step(plan, plug).may_fail()).collect()
}

/// Returns the names of the changes that take effect only at the guest's next start.
pub(super) fn changes_needing_restart(plan: &Plan, done: &[StepRecord]) -> Vec<String> {
    let has_other_mode = |index: &str| {
        let new = plan.new.disks.iter().find(|disk| disk.index.to_string() == index);
        let differs = |new: &Disk| {
            plan.old.disks.iter().any(|old| old.uuid == new.uuid && old.mode != new.mode)
        };
        new.is_some_and(differs)
    };
    // A drive that is removed loses its CD at once, but stays until the next start.
    let changes_cd = |name: &str| {
        plan.plugs.iter().any(|plug| {
            plug.device == name
                && matches!(&plug.change, Hotplug::Medium { medium, .. } if !medium.is_empty())
        })
    };
    let is_for_guest = |name: &&String| match name.split_once('/') {
        Some(("hv", _)) if changes_cd(name) => false,
        Some(("hv", name)) => {
            parameter_waits_for_restart(name) && plan.old.hvparams != plan.new.hvparams
        }
        Some(("be", _)) if plan.plugs.iter().any(|plug| plug.device == **name) => false,
        Some(("be", "maxmem")) => plan.old.beparams.maxmem != plan.new.beparams.maxmem,
        Some(("be", "vcpus")) => match plan.new.beparams.vcpus {
            Some(vcpus) => vcpus != plan.running_vcpus,
            None => plan.old.beparams.vcpus.is_some(),
        },
        Some(("disk", index)) if has_other_mode(index) => true,
        Some(("nic", _)) if plan.changes_virtual_functions => true,
        Some(("disk" | "nic", _)) => !plan.hotplugs,
        None if name.as_str() == PCI_DEVICES => true,
        None if name.as_str() == LIMITS => !plan.hotplugs,
        _ => false,
    };
    let names = plan.touched.iter().filter(is_for_guest).chain(&plan.changed_by_os);
    let failed = plan.plugs.iter().filter(|plug| has_failed(&plug.change, done));
    let mut names: Vec<String> = names.chain(failed.map(|plug| &plug.device)).cloned().collect();
    names.sort();
    names.dedup();
    names
}
