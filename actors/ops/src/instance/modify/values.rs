//! Changes an instance's parameters, OS and offline flag.

use gantry_engine::state::ClusterState;
use gantry_model::config::{AdminState, Cluster, Instance};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{InstanceSetParams, PARAMETER_DEFAULT};
use gantry_model::params::SecretParams;

use super::Plan;
use crate::instance::checks::osparams::{OsParams, apply_private_changes};
use crate::instance::create::check_sizes;
use crate::steps::parameters::change_hvparam;
use crate::steps::pending::changed_settings;
use crate::steps::{firmware, guest};
use crate::{wrong_input, wrong_state};

pub(super) fn plan_changes(
    op: &InstanceSetParams,
    cluster: &Cluster,
    plan: &mut Plan,
) -> Result<(), Fault> {
    for (name, value) in op.hvparams.iter().flatten() {
        change_hvparam(&mut plan.new.hvparams, name, value).map_err(wrong_input)?;
        plan.report_param(format!("hv/{name}"), value);
    }
    for (name, value) in op.beparams.iter().flatten() {
        let names = if name == "memory" { vec!["maxmem", "minmem"] } else { vec![name.as_str()] };
        for name in names {
            let beparams = &mut plan.new.beparams;
            let result = if value == PARAMETER_DEFAULT {
                beparams.unset(name)
            } else {
                beparams.set(name, value)
            };
            result.map_err(|error| guest::param_fault(&error))?;
            plan.touched.push(format!("be/{name}"));
        }
        plan.report_change(format!("be/{name}"), value);
    }
    if plan.old.disks != plan.new.disks {
        firmware::check(&plan.new, &cluster.hvparams_of(&plan.new))?;
        crate::steps::parameters::check_modes(&plan.new)?;
    }
    change_os(op, plan)?;
    if op.hvparams.is_some() || op.beparams.is_some() || op.os_name.is_some() {
        check_sizes(&plan.new.beparams)?;
        guest::check_parameters(cluster, &plan.new)?;
    }
    let old = cluster.hvparams_of(&plan.old);
    let new = cluster.hvparams_of(&plan.new);
    plan.log_lines.extend(firmware::missing_keys_warning(&plan.old, &old, &plan.new, &new));
    if let Some(name) = op.os_name.as_deref().and_then(gantry_model::config::images::image_name_of)
    {
        crate::steps::imaging::find_os_image(cluster, name)?;
    }
    crate::image::check_parameters(cluster, &plan.new)?;
    plan.log_lines.extend(crate::image::new_seed_warning(cluster, &plan.old, &plan.new));
    change_offline(op, plan)
}

/// Returns the settings of the guest that follow from its OS and its OS parameters, and change.
pub(super) fn changed_by_os(state: &ClusterState, plan: &Plan) -> Vec<String> {
    let Plan { old, new, .. } = plan;
    let before = Instance { os: old.os.clone(), osparams: old.osparams.clone(), ..new.clone() };
    let spec = |instance: &Instance| guest::spec(state, instance, old.run_epoch);
    match (spec(&before), spec(new)) {
        (Ok(before), Ok(after)) => changed_settings(&before, &after),
        // The change repairs invalid OS parameters, so there is nothing to compare with.
        _ => Vec::new(),
    }
}

fn change_os(op: &InstanceSetParams, plan: &mut Plan) -> Result<(), Fault> {
    if let Some(os) = &op.os_name {
        plan.new.os.clone_from(os);
        plan.report_param("os", os);
    }
    for (name, value) in op.osparams.iter().flatten() {
        if value == PARAMETER_DEFAULT {
            plan.new.osparams.remove(name);
        } else {
            plan.new.osparams.insert(name.clone(), value.clone());
        }
        plan.report_param(format!("os/{name}"), value);
    }
    for name in op.osparams_private.names() {
        let is_removed = op.osparams_private.reveal(name) == Some(PARAMETER_DEFAULT);
        plan.report_param(
            format!("os_private/{name}"),
            if is_removed { PARAMETER_DEFAULT } else { "<redacted>" },
        );
    }
    let public = op.osparams.iter().flatten();
    plan.new.osparams_private =
        apply_private_changes(&plan.new.osparams_private, public, &op.osparams_private);
    let new = &plan.new;
    let secret = SecretParams::default();
    let params = OsParams::new(&new.osparams, &new.osparams_private, &secret);
    params.check().and_then(|()| params.check_allowed_for_os(&new.os))
}

fn change_offline(op: &InstanceSetParams, plan: &mut Plan) -> Result<(), Fault> {
    plan.new.admin_state = match (op.offline, plan.old.admin_state) {
        (None, _) => return Ok(()),
        (Some(true), AdminState::Up) => {
            let name = &plan.old.name;
            return Err(wrong_state(format!(
                "Instance '{name}' is marked to be up, can't change to offline; shut it down first"
            )));
        }
        (Some(true), _) => AdminState::Offline,
        (Some(false), AdminState::Up) => {
            let name = &plan.old.name;
            return Err(wrong_state(format!(
                "Instance '{name}' is marked to be up, so it is not offline"
            )));
        }
        (Some(false), _) => AdminState::Down,
    };
    plan.report_param("admin_state", plan.new.admin_state.as_str());
    Ok(())
}
