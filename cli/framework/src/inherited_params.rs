//! Parses the options for node parameters, disk parameters, hypervisor state and disk state.
//!
//! `cluster init`, `node add` and the `modify` commands share this code, so that they accept the
//! same syntax. Hypervisor and backend parameters are in [`crate::parse::params`].

use std::collections::BTreeMap;
use std::net::IpAddr;

use gantry_model::config::disks::{DiskOverrides, disk_parameters_of};
use gantry_model::config::{
    CLUSTER_NODE_PARAMETERS, DISK_PARAMETERS, DISK_STATE_KEYS, HV_STATE_KEYS, NodeOverrides,
    NodeParams,
};
use gantry_model::params::{InheritedOverrides, InheritedSpec, PARAMETER_DEFAULT};

use crate::error::{CommandError, CommandErrorKind, Failure};
use crate::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use crate::parse::keyval::{KeyValue, KeyValues, parse_named_key_values};
use crate::parse::params::parse_hypervisor;

/// Parameter values as text, by name.
pub type ParamTexts = BTreeMap<String, String>;
/// Numeric state values, by hypervisor or storage name and then by key.
pub use gantry_model::config::ResourceStates;

/// Parses a secondary IP address, which is used for disk replication.
///
/// # Errors
/// [`Failure::Argument`] if `text` is not an IPv4 address.
pub fn parse_replication_address(text: &str) -> Result<IpAddr, CommandError> {
    text.parse().map(IpAddr::V4).map_err(|_| {
        let text = format!("Secondary IP address ({text}) has to be a valid IPv4 address.");
        CommandError::argument(text)
    })
}

/// Returns a value as text: `True` for a bare `name` and `False` for `no_name`.
///
/// # Errors
/// [`Failure::Argument`] for `-name`, because a new object has no value to remove.
pub fn value_text(name: &str, value: &KeyValue) -> Result<String, CommandError> {
    match value {
        KeyValue::Text(text) => Ok(text.clone()),
        KeyValue::True => Ok("True".into()),
        KeyValue::False => Ok("False".into()),
        KeyValue::Removed => {
            let text =
                format!("parameter {name} cannot be removed from something that is being created");
            Err(CommandError::argument(text))
        }
    }
}

/// Parses cluster-wide node parameters and drops those that equal Ganeti's defaults.
///
/// # Errors
/// If a parameter is unknown or its value is invalid.
pub fn parse_cluster_node_parameters(
    args: Option<&KeyValuesArgument>,
) -> Result<NodeOverrides, CommandError> {
    let Some(KeyValuesArgument(pairs)) = args else { return Ok(NodeOverrides::default()) };
    let values = parse_parameters("node parameter", NodeParams::SPECS, pairs)?;
    node_overrides(&without_defaults(NodeParams::SPECS, values))
}

fn node_overrides(texts: &ParamTexts) -> Result<NodeOverrides, CommandError> {
    let mut overrides = NodeOverrides::default();
    overrides.apply(texts).map_err(|error| parameter_error(&error.to_string()))?;
    Ok(overrides)
}

/// Parses the parameters of one node. Values that equal Ganeti's defaults are kept, because the
/// cluster's defaults may differ. The value `default` inherits from the cluster.
///
/// # Errors
/// If a parameter is unknown or cluster-wide, or its value is invalid.
pub fn parse_single_node_parameters(
    args: Option<&KeyValuesArgument>,
) -> Result<NodeOverrides, CommandError> {
    let Some(KeyValuesArgument(pairs)) = args else { return Ok(NodeOverrides::default()) };
    let values = parse_parameters("node parameter", NodeParams::SPECS, pairs)?;
    node_overrides(&reject_global_parameters(values)?)
}

/// Parses changes to the parameters of one node. Unlike [`parse_single_node_parameters`], it keeps
/// the value `default`, which resets a parameter to the inherited value.
///
/// # Errors
/// As for [`parse_single_node_parameters`].
pub fn parse_node_parameter_changes(args: &KeyValuesArgument) -> Result<ParamTexts, CommandError> {
    reject_global_parameters(parse_changes("node parameter", NodeParams::SPECS, &args.0)?)
}

/// Options that change the parameters that nodes and disks inherit from the cluster or a group.
#[derive(Clone, Debug, clap::Args)]
pub struct InheritedArgs {
    /// Node parameters, for example oob_program=/usr/local/bin/oob; `default` removes a value
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = parse_key_values_argument)]
    node_parameters: Option<KeyValuesArgument>,
    /// Parameters for new disks of a template, for example plain:stripes=2
    #[arg(short = 'D', long, value_name = "TEMPLATE:KEY=VALUE,...",
        value_parser = parse_named_key_values)]
    disk_parameters: Vec<(String, KeyValues)>,
    /// Memory and CPUs that instances cannot use, for example kvm:mem_node=4096 (MiB)
    #[arg(long, value_name = "HV:KEY=VALUE,...", value_parser = parse_named_key_values)]
    hypervisor_state: Vec<(String, KeyValues)>,
    /// Space that disks cannot use, for example plain/xenvg:disk_reserved=10240 (MiB)
    #[arg(long, value_name = "TYPE/NAME:KEY=VALUE,...", value_parser = parse_named_key_values)]
    disk_state: Vec<(String, KeyValues)>,
}

impl InheritedArgs {
    pub fn ndparams(&self) -> Result<Option<ParamTexts>, CommandError> {
        let args = self.node_parameters.as_ref();
        args.map(|args| parse_changes("node parameter", NodeParams::SPECS, &args.0)).transpose()
    }

    pub fn diskparams(&self) -> Result<Option<BTreeMap<String, ParamTexts>>, CommandError> {
        let mut by_template: BTreeMap<String, ParamTexts> = BTreeMap::new();
        for (template, pairs) in &self.disk_parameters {
            let values = parse_disk_parameter_changes(template, pairs)?;
            by_template.entry(template.clone()).or_default().extend(values);
        }
        Ok(Some(by_template).filter(|by_template| !by_template.is_empty()))
    }

    pub fn hv_state(&self) -> Result<Option<ResourceStates>, CommandError> {
        Ok(Some(parse_hypervisor_states(&self.hypervisor_state)?)
            .filter(|states| !states.is_empty()))
    }

    pub fn disk_state(&self) -> Result<Option<ResourceStates>, CommandError> {
        Ok(Some(parse_disk_states(&self.disk_state)?).filter(|states| !states.is_empty()))
    }
}

/// Checks changes of the parameters of one disk template.
pub fn parse_disk_parameter_changes(
    template: &str,
    pairs: &KeyValues,
) -> Result<ParamTexts, CommandError> {
    let label = format!("parameter of disk template {template}");
    parse_changes(&label, template_specs(template)?, pairs)
}

fn template_specs(template: &str) -> Result<&'static [InheritedSpec], CommandError> {
    disk_parameters_of(template).ok_or_else(|| {
        let names: Vec<&str> = DISK_PARAMETERS.iter().map(|(name, _)| *name).collect();
        let names = names.join(", ");
        CommandError::argument(format!(
            "Disk templates unknown: {template}; known templates: {names}"
        ))
    })
}

fn parse_changes(
    label: &str,
    known: &[InheritedSpec],
    pairs: &KeyValues,
) -> Result<ParamTexts, CommandError> {
    let mut values = ParamTexts::new();
    for (name, value) in pairs {
        let value = match value {
            KeyValue::Removed => KeyValue::Text(PARAMETER_DEFAULT.to_owned()),
            other => other.clone(),
        };
        let parsed = parse_parameters(label, known, &vec![(name.clone(), value)])?;
        let value = parsed.get(name).map_or(PARAMETER_DEFAULT, String::as_str);
        values.insert(name.clone(), value.to_owned());
    }
    Ok(values)
}

fn reject_global_parameters(values: ParamTexts) -> Result<ParamTexts, CommandError> {
    let global: Vec<&str> =
        CLUSTER_NODE_PARAMETERS.into_iter().filter(|name| values.contains_key(*name)).collect();
    if global.is_empty() {
        return Ok(values);
    }
    let text = format!(
        "The following node parameters are global and cannot be customized at node level, please \
         modify them at cluster or group level: {}",
        global.join(", ")
    );
    Err(CommandError::argument(text))
}

/// Parses disk parameters by template and drops those that equal Ganeti's defaults.
///
/// # Errors
/// If a template or parameter is unknown, or a value is invalid.
pub fn parse_disk_parameters(
    args: &[(String, KeyValues)],
    vg_name: Option<&str>,
) -> Result<DiskOverrides, CommandError> {
    let mut by_template: BTreeMap<String, ParamTexts> = BTreeMap::new();
    for (template, pairs) in args {
        let known = template_specs(template)?;
        let values =
            parse_parameters(&format!("parameter of disk template {template}"), known, pairs)?;
        by_template.entry(template.clone()).or_default().extend(values);
    }
    // By default, DRBD metadata is in the same volume group as the data.
    if let Some(group) = vg_name.filter(|name| !name.is_empty()) {
        let drbd = by_template.entry("drbd".to_owned()).or_default();
        drbd.entry("metavg".to_owned()).or_insert_with(|| group.to_owned());
    }
    // Drop defaults only now, so that the last value wins even if it equals the default.
    let mut overrides = DiskOverrides::default();
    for (template, values) in by_template {
        if let Some(template_overrides) = overrides.get_mut(&template) {
            let changes = without_defaults(template_overrides.specs(), values);
            template_overrides
                .apply(&changes)
                .map_err(|error| parameter_error(&error.to_string()))?;
        }
    }
    Ok(overrides)
}

/// Parses `--hypervisor-state`: the node resources that each hypervisor uses.
///
/// # Errors
/// If a hypervisor or key is unknown, or a value is not a whole number.
pub fn parse_hypervisor_states(
    args: &[(String, KeyValues)],
) -> Result<ResourceStates, CommandError> {
    parse_states(args, &HV_STATE_KEYS, |name| Ok(parse_hypervisor(name).map(drop)?))
}

/// Parses `--disk-state`: the node resources that each storage unit uses.
///
/// # Errors
/// If a storage type or key is unknown, or a value is not a whole number.
pub fn parse_disk_states(args: &[(String, KeyValues)]) -> Result<ResourceStates, CommandError> {
    parse_states(args, &DISK_STATE_KEYS, check_storage_name)
}

fn without_defaults(known: &[InheritedSpec], mut values: ParamTexts) -> ParamTexts {
    values.retain(|name, value| {
        !known.iter().any(|spec| spec.name == name && (spec.default)() == *value)
    });
    values
}

/// An error in Ganeti's `Parameter Error` class.
fn parameter_error(text: &str) -> CommandError {
    let text = format!("Parameter Error: {text}");
    CommandError::new(CommandErrorKind::Failed, Failure::Message(text))
}

fn parse_parameters(
    label: &str,
    known: &[InheritedSpec],
    pairs: &KeyValues,
) -> Result<ParamTexts, CommandError> {
    let mut values = ParamTexts::new();
    for (name, value) in pairs {
        let Some(param) = known.iter().find(|param| param.name == name) else {
            let names: Vec<&str> = known.iter().map(|param| param.name).collect();
            let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            return Err(parameter_error(&format!(
                "unknown {label} '{name}'; valid names: {names}"
            )));
        };
        let text = value_text(name, value)?;
        if text == PARAMETER_DEFAULT {
            values.remove(name);
            continue;
        }
        let stored = (param.normalize)(&text).ok_or_else(|| {
            parameter_error(&format!("{label} {name}: {text:?} is not {}", param.expected))
        })?;
        values.insert(name.clone(), stored);
    }
    Ok(values)
}

/// Parses `NAME:KEY=NUMBER,...` options. `check` validates the hypervisor or storage name.
fn parse_states(
    args: &[(String, KeyValues)],
    known: &[&str],
    check: impl Fn(&str) -> Result<(), CommandError>,
) -> Result<ResourceStates, CommandError> {
    let mut by_owner = ResourceStates::new();
    for (owner, pairs) in args {
        check(owner)?;
        for (name, value) in pairs {
            if !known.contains(&name.as_str()) {
                let known = known.join(", ");
                let text = format!("unknown state '{name}' of {owner}; valid names: {known}");
                return Err(parameter_error(&text));
            }
            let text = value_text(name, value)?;
            let number = text.parse().map_err(|_| {
                let expected = "a whole number (0 or more)";
                parameter_error(&format!("state {name} of {owner}: {text:?} is not {expected}"))
            })?;
            by_owner.entry(owner.clone()).or_default().insert(name.clone(), number);
        }
    }
    Ok(by_owner)
}

/// Checks a `TYPE/NAME` storage name. As in Ganeti, only `plain` has a disk state.
fn check_storage_name(name: &str) -> Result<(), CommandError> {
    match name.split_once('/') {
        Some(("plain", name)) if !name.is_empty() => Ok(()),
        Some((kind, _)) => {
            let text = format!("Invalid storage type in disk state: {kind}");
            Err(CommandError::argument(text))
        }
        None => Err(CommandError::argument(format!("disk state {name:?} is not TYPE/NAME:..."))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::keyval::{parse_key_values, parse_named_key_values};

    fn argument(text: &str) -> KeyValuesArgument {
        KeyValuesArgument(parse_key_values(text).expect("parses"))
    }

    // covers: P12
    #[test]
    fn ganeti_defaults_are_kept_for_a_node_but_dropped_for_the_cluster() {
        let own = parse_single_node_parameters(Some(&argument("ssh_port=22,ovs=default")))
            .expect("known");
        assert_eq!(own.to_texts(), ParamTexts::from([("ssh_port".to_owned(), "22".to_owned())]));
        assert!(
            parse_cluster_node_parameters(Some(&argument("ssh_port=22")))
                .expect("known")
                .is_empty()
        );
    }

    // covers: P15
    #[test]
    fn the_last_disk_parameter_wins_even_if_it_is_the_default() {
        let options = ["drbd:c-min-rate=1,protocol=A", "drbd:c-min-rate=4096", "drbd:metavg=xenvg"];
        let options = options.map(|text| parse_named_key_values(text).expect("parses"));
        let overrides = parse_disk_parameters(&options, Some("data")).expect("known");
        let protocol = ParamTexts::from([("protocol".to_owned(), "A".to_owned())]);
        assert_eq!(overrides.to_texts(), BTreeMap::from([("drbd".to_owned(), protocol)]));
        let overrides = parse_disk_parameters(&[], Some("data")).expect("known");
        assert_eq!(overrides.drbd.metavg.as_deref(), Some("data"));
    }
}
