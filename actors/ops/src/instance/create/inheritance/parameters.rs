//! The parameters and settings that a new instance inherits.

use gantry_model::config::description::InstanceDescription;
use gantry_model::config::{Cluster, InstanceSettings, SettingChanges};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{InstanceCreate, PARAMETER_DEFAULT};
use gantry_model::params::{CLUSTER_ONLY_PARAMS, HvOverrides, ParameterSet as _, RawHvParams};

use super::{Inherited, Original};
use crate::instance::settings::find_obstacle;
use crate::steps::guest;
use crate::{format_names, wrong_input};

pub(super) fn inherit(
    original: &Original,
    cluster: &Cluster,
    new: &mut Inherited,
) -> Result<(), Fault> {
    inherit_hypervisor(original, cluster, new)?;
    inherit_backend(&original.description, cluster, &mut new.op)?;
    inherit_settings(original, new);
    inherit_os(&original.description, cluster, &mut new.op);
    Ok(())
}

fn inherit_hypervisor(
    original: &Original,
    cluster: &Cluster,
    new: &mut Inherited,
) -> Result<(), Fault> {
    let InstanceDescription { hypervisor, hvparams, default_hvparams, os, .. } =
        &original.description;
    let op = &mut new.op;
    op.hypervisor = op.hypervisor.or(*hypervisor);
    let Some(kind) = hypervisor.filter(|_| *hypervisor == op.hypervisor) else { return Ok(()) };
    let mut overrides = HvOverrides::none(kind);
    let mut unknown = Vec::new();
    let defaults = overrides.apply_to(&cluster.hypervisor_defaults(os));
    for (name, value) in default_hvparams.iter().chain(hvparams.iter()) {
        if CLUSTER_ONLY_PARAMS.contains(&name) || op.hvparams.names().any(|own| own == name) {
            continue;
        }
        let Some(default) = defaults.get(name) else {
            unknown.push(name);
            continue;
        };
        let text = value.to_text();
        let is_implied =
            op.identify_defaults || default_hvparams.iter().any(|entry| entry == (name, value));
        if !(is_implied && default.to_text() == text) {
            overrides.set(name, &text).map_err(|error| {
                wrong_input(format!("{}: {error}; -H overrides it", original.relation.document()))
            })?;
        }
    }
    op.hvparams.merge_into(&mut overrides).map_err(|error| guest::param_fault(&error))?;
    op.hvparams = RawHvParams::from(&overrides);
    new.warnings.extend(format_names(unknown).map(|names| {
        format!(" - WARNING: Hypervisor {kind} lacks these parameters of the export: {names}")
    }));
    Ok(())
}

fn inherit_backend(
    description: &InstanceDescription,
    cluster: &Cluster,
    op: &mut InstanceCreate,
) -> Result<(), Fault> {
    let overridden = op.beparams.rows();
    let defaults = cluster.beparams.rows();
    for row @ (name, text) in &Vec::from_iter(description.beparams.rows()) {
        let is_implied = op.identify_defaults && defaults.contains(row);
        if !is_implied && !overridden.contains_key(name) {
            op.beparams.set(name, text).map_err(|error| guest::param_fault(&error))?;
        }
    }
    Ok(())
}

fn inherit_os(description: &InstanceDescription, cluster: &Cluster, op: &mut InstanceCreate) {
    let InstanceDescription { os, osparams, osparams_private, .. } = description;
    let defaults = cluster.settings.os.effective_parameters(os, &Default::default());
    let hidden = op.osparams_private.names().chain(op.osparams_secret.names());
    let overridden: Vec<String> =
        hidden.map(str::to_owned).chain(op.osparams.keys().cloned()).collect();
    for (name, value) in osparams.iter().filter(|(name, _)| !overridden.contains(name)) {
        let is_default = op.identify_defaults && defaults.get(name) == Some(value);
        if !is_default && !osparams_private.contains(name) {
            op.osparams.insert(name.clone(), value.clone());
        }
    }
    let inherited =
        osparams_private.clone().filter(|name| !overridden.iter().any(|other| other == name));
    let private = op.osparams_private.merged_with(&inherited);
    op.osparams_private = private.without_value(PARAMETER_DEFAULT);
    op.osparams.retain(|_, value| value != PARAMETER_DEFAULT);
}

/// The settings that name something which other instances use too. By now, or in this cluster, the
/// name may mean something else, and a copy would compete with its original.
const SHARED_WITH_OTHERS: [&str; 4] = ["project", "pci_devices", "keep_apart", "keep_together"];

/// Settings that cannot work are left out, so that they do not prevent a restore.
fn inherit_settings(original: &Original, new: &mut Inherited) {
    let op = &mut new.op;
    let mut inherited = Vec::new();
    for (name, text) in original.description.settings.rows() {
        if op.settings.iter().flat_map(SettingChanges::names).any(|own| own == name) {
            continue;
        }
        let problem = match InstanceSettings::default().set(name, &text) {
            Ok(()) if SHARED_WITH_OTHERS.contains(&name) => {
                Some(format!("`--{} {text}` sets it", name.replace('_', "-")))
            }
            Ok(()) => op.hypervisor.and_then(|kind| find_obstacle(name, op.disk_template, kind)),
            Err(error) => Some(error.to_string()),
        };
        if let Some(problem) = problem {
            new.warnings.push(format!(" - WARNING: Setting {name:?} is left out: {problem}"));
        } else {
            op.settings.get_or_insert_default().insert(name, text);
            inherited.push(name);
        }
    }
    let names = format_names(inherited);
    new.warnings.extend(names.map(|names| format!(" - INFO: These settings are kept: {names}")));
}
