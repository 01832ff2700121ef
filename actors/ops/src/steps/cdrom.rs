//! Checks the stored ISOs in CD drives, brings them to a guest's node, and boots from a CD once.

use std::sync::Arc;

use gantry_engine::state::ClusterState;
use gantry_model::config::images::{Image, ImageKind, image_name_of};
use gantry_model::config::{Cluster, GuestSpec, Node};
use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::opcodes::InstanceCreate;
use gantry_model::params::{
    BootDevice, CDROM_PARAMS, EMPTY_DRIVE, HvOverrides, HvParams, HypervisorKind, ParamRef,
    RawHvParams,
};
use gantry_model::units::Millis;

use crate::steps::imaging::find_image;
use crate::steps::{guest, imaging};
use crate::{log_entry, wrong_input, wrong_state};

/// Checks that the stored images in the drives exist and are ISOs.
pub(crate) fn check_isos(cluster: &Cluster, hvparams: &HvParams) -> Result<(), Fault> {
    let HvParams::Kvm(params) = hvparams else { return Ok(()) };
    for name in params.stored_isos() {
        if find_image(cluster, name)?.kind != ImageKind::Iso {
            return Err(wrong_input(format!(
                "image {name} is a disk, and a CD drive needs an ISO"
            )));
        }
    }
    Ok(())
}

/// Refuses a stored ISO in the parameters of a single run. The configuration would not show that it
/// is in use, so it could be removed.
pub(crate) fn check_temporary(hvparams: &RawHvParams) -> Result<(), Fault> {
    let overrides = hvparams.to_overrides(HypervisorKind::Kvm);
    for (name, value) in overrides.iter().flat_map(HvOverrides::values) {
        if CDROM_PARAMS.contains(&name)
            && matches!(value, ParamRef::Text(text) if image_name_of(text).is_some())
        {
            return Err(wrong_input(format!(
                "{name}: a stored ISO cannot be used for one run only; insert it with \
                 `gnt-instance modify --cdrom`"
            )));
        }
    }
    Ok(())
}

/// Returns the stored ISO that the value of a drive names, in the configuration or in a spec.
fn find_iso<'a>(state: &'a ClusterState, medium: &str) -> Option<&'a Image> {
    let name = image_name_of(medium)?;
    state.images().iter().find(|image| image.name.as_str() == name || image.medium() == medium)
}

/// Leaves out the nodes that would have to fetch an ISO of a new instance, unless too few would
/// remain.
pub(crate) fn prefer_nodes_with_isos(
    op: &InstanceCreate,
    state: &ClusterState,
    nodes: &mut Vec<&Arc<Node>>,
) {
    let Ok(overrides) = op.hvparams.to_overrides(HypervisorKind::Kvm) else { return };
    let mut isos = Vec::new();
    for (name, value) in overrides.values() {
        if CDROM_PARAMS.contains(&name)
            && let ParamRef::Text(medium) = value
        {
            isos.extend(find_iso(state, medium));
        }
    }
    let mut preferred = nodes.clone();
    preferred.retain(|node| isos.iter().all(|iso| iso.nodes.contains(&node.uuid)));
    let n_needed = if op.disk_template.is_mirrored() { 2 } else { 1 };
    if preferred.len() >= n_needed {
        *nodes = preferred;
    }
}

/// Returns the spec for asking a node whether it can run the guest. It has no stored ISOs, so the
/// job must fetch them to that node.
pub(crate) fn spec_for_query(spec: &GuestSpec) -> GuestSpec {
    GuestSpec { hvparams: spec.hvparams.clone().without_stored_isos(), ..spec.clone() }
}

/// Returns the steps that fetch a medium to `node`, if it is a stored ISO. Fails if no online node
/// has a copy.
pub(crate) fn fetch_medium_steps(
    state: &ClusterState,
    medium: &str,
    instance: InstanceUuid,
    node: &Node,
) -> Result<Vec<Step>, Fault> {
    let Some(name) = image_name_of(medium) else { return Ok(Vec::new()) };
    let iso = find_iso(state, medium).ok_or_else(|| {
        wrong_state(format!("ISO {name} does not exist; eject it with `gnt-instance modify`"))
    })?;
    imaging::fetch_steps(state, iso, instance, node)
}

/// Returns the steps that fetch all stored ISOs of a guest to `node`.
pub(crate) fn fetch_steps(
    state: &ClusterState,
    spec: &GuestSpec,
    node: &Node,
) -> Result<Vec<Step>, Fault> {
    let mut steps = Vec::new();
    if let HvParams::Kvm(params) = &spec.hvparams {
        for medium in params.cdroms() {
            steps.extend(fetch_medium_steps(state, medium, spec.instance, node)?);
        }
    }
    Ok(steps)
}

/// Like [`fetch_steps`], for a guest that is about to boot. An ISO that no online node has is
/// removed from `spec` with a warning, unless the guest boots from it.
pub(crate) fn prepare_start(
    state: &ClusterState,
    spec: &mut GuestSpec,
    node: &Node,
) -> Result<Vec<Step>, Fault> {
    let is_online = |uuid: &NodeUuid| state.nodes.get(uuid).is_some_and(|other| !other.offline);
    let is_available = |iso: &Image| iso.nodes.iter().any(is_online);
    let warnings = keep_isos(state, spec, is_available, "No online node has");
    let mut steps = Vec::new();
    if let Some(message) = log_entry(&warnings) {
        let nothing = StepAction::Wait { duration: Millis(0) };
        steps.push(Step::new("leave out missing ISOs", nothing).with_message(message));
    }
    steps.extend(fetch_steps(state, spec, node)?);
    Ok(steps)
}

/// Empties the drives whose ISO `node` lacks, unless the guest boots from it. Returns warnings.
pub(crate) fn eject_missing_isos(
    state: &ClusterState,
    spec: &mut GuestSpec,
    node: NodeUuid,
) -> Vec<String> {
    keep_isos(state, spec, |iso| iso.nodes.contains(&node), "The target node lacks")
}

/// Ejects all stored ISOs except those that `is_kept` accepts and the one that the guest boots
/// from. Returns warnings, in which `reason` precedes the ISO.
fn keep_isos(
    state: &ClusterState,
    spec: &mut GuestSpec,
    is_kept: impl Fn(&Image) -> bool,
    reason: &str,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let HvParams::Kvm(params) = &mut spec.hvparams else { return warnings };
    let boots_from_cd = params.boot_order == BootDevice::Cdrom || params.cdrom_boot_once;
    for medium in params.cdroms_mut().into_iter().skip(usize::from(boots_from_cd)) {
        let Some(value) = image_name_of(medium) else { continue };
        let iso = find_iso(state, medium);
        if iso.is_some_and(&is_kept) {
            continue;
        }
        let name = iso.map_or(value, |iso| iso.name.as_str());
        warnings.push(format!(" - WARNING: {reason} ISO {name}, so the guest starts without it"));
        EMPTY_DRIVE.clone_into(medium);
    }
    warnings
}

/// Makes this start of a guest boot from its first CD.
pub(crate) fn boot_once(spec: &mut GuestSpec) -> Result<(), Fault> {
    let kind = spec.hvparams.kind();
    let HvParams::Kvm(params) = &mut spec.hvparams else {
        return Err(wrong_input(format!("boot_cdrom needs hypervisor kvm, not {kind}")));
    };
    params.cdrom_boot_once = true;
    spec.hvparams.check(spec.vcpus).map_err(|error| guest::param_fault(&error))
}
