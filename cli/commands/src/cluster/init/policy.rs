//! The instance policy options: `--ipolicy-*`, and the `--specs-*` options that older scripts use.

use std::collections::BTreeMap;

use gantry_framework::error::CommandError;
use gantry_framework::parse::ParseError;
use gantry_framework::parse::keyval::{KeyValue, KeyValues, parse_key_values};
use gantry_framework::parse::size::parse_size;
use gantry_framework::parse::template::parse_template;
use gantry_model::config::{
    DiskTemplate, GroupPolicyChange, InstancePolicy, InstanceSpec, OrDefault, PolicyChange, Ratio,
    SPEC_NAMES, SpecBounds,
};
use gantry_model::opcodes::PARAMETER_DEFAULT;

/// Options that change the instance policy of a cluster.
#[derive(Clone, Debug, Default, clap::Args)]
pub(in crate::cluster) struct PolicyChangeArgs {
    /// Smallest and largest allowed instance, as min:KEY=VALUE,.../max:KEY=VALUE,... pairs
    ///
    /// The keys are cpu-count, disk-count, disk-size, memory-size, nic-count and spindle-use; all
    /// are required. Separate several pairs with //; an instance must fit one of them.
    #[arg(long, value_name = "BOUNDS")]
    ipolicy_bounds_specs: Option<String>,
    /// Standard instance, with the same keys
    #[arg(long, value_name = "KEY=VALUE,...")]
    ipolicy_std_specs: Option<String>,
    /// Disk templates that instances may use
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_template)]
    ipolicy_disk_templates: Vec<DiskTemplate>,
    /// Maximum number of virtual CPUs per physical CPU of a node
    #[arg(long, value_name = "RATIO", value_parser = parse_ratio)]
    ipolicy_vcpu_ratio: Option<Ratio>,
    /// Maximum number of instances per spindle of a node
    #[arg(long, value_name = "RATIO", value_parser = parse_ratio)]
    ipolicy_spindle_ratio: Option<Ratio>,
}

/// Options that set the instance policy of a cluster.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct PolicyArgs {
    #[command(flatten)]
    change: PolicyChangeArgs,
    /// Set min, max and std of the number of virtual CPUs
    #[arg(long, value_name = "KEY=VALUE,...")]
    specs_cpu_count: Option<String>,
    /// Set min, max and std of the number of disks
    #[arg(long, value_name = "KEY=VALUE,...")]
    specs_disk_count: Option<String>,
    /// Set min, max and std of the size of each disk
    #[arg(long, value_name = "KEY=VALUE,...")]
    specs_disk_size: Option<String>,
    /// Set min, max and std of the memory
    #[arg(long, value_name = "KEY=VALUE,...")]
    specs_mem_size: Option<String>,
    /// Set min, max and std of the number of interfaces
    #[arg(long, value_name = "KEY=VALUE,...")]
    specs_nic_count: Option<String>,
}

/// Options that override the cluster's instance policy for a node group.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct GroupPolicyArgs {
    /// Smallest and largest allowed instance, as in `gantry cluster modify`, or `default`
    #[arg(long, value_name = "BOUNDS")]
    ipolicy_bounds_specs: Option<String>,
    /// Disk templates that instances may use, or `default`
    #[arg(long, value_name = "NAMES")]
    ipolicy_disk_templates: Option<String>,
    /// Maximum number of virtual CPUs per physical CPU of a node, or `default`
    #[arg(long, value_name = "RATIO", value_parser = parse_ratio_or_default)]
    ipolicy_vcpu_ratio: Option<OrDefault<Ratio>>,
    /// Maximum number of instances per spindle of a node, or `default`
    #[arg(long, value_name = "RATIO", value_parser = parse_ratio_or_default)]
    ipolicy_spindle_ratio: Option<OrDefault<Ratio>>,
}

fn parse_or_default<T, E>(
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<OrDefault<T>, E> {
    if text == PARAMETER_DEFAULT { Ok(OrDefault::Default) } else { parse(text).map(OrDefault::Own) }
}

fn parse_ratio_or_default(text: &str) -> Result<OrDefault<Ratio>, ParseError> {
    parse_or_default(text, parse_ratio)
}

impl GroupPolicyArgs {
    /// Returns the requested change, or `None` if no option was given.
    pub(crate) fn to_change(&self) -> Result<Option<GroupPolicyChange>, CommandError> {
        let templates = |text: &str| {
            let parsed: Result<_, _> = text.split(',').map(parse_template).collect();
            parsed.map_err(|error| {
                CommandError::argument(format!("--ipolicy-disk-templates: {error}"))
            })
        };
        let sizes = &self.ipolicy_bounds_specs;
        let names = &self.ipolicy_disk_templates;
        let change = GroupPolicyChange {
            minmax: sizes
                .as_deref()
                .map(|text| parse_or_default(text, parse_bounds_list))
                .transpose()?,
            disk_templates: names
                .as_deref()
                .map(|text| parse_or_default(text, templates))
                .transpose()?,
            vcpu_ratio: self.ipolicy_vcpu_ratio,
            spindle_ratio: self.ipolicy_spindle_ratio,
        };
        Ok((change != GroupPolicyChange::default()).then_some(change))
    }
}

fn parse_ratio(text: &str) -> Result<Ratio, ParseError> {
    let expected = "a number with at most three decimals";
    Ratio::parse_decimal(text).ok_or_else(|| ParseError::new("ratio", text, expected))
}

impl PolicyChangeArgs {
    /// Returns the requested change, or `None` if no option was given.
    pub(in crate::cluster) fn to_change(&self) -> Result<Option<PolicyChange>, CommandError> {
        let mut std = BTreeMap::new();
        if let Some(text) = &self.ipolicy_std_specs {
            for (name, value) in parse_pairs(text)? {
                check_name(&name, "std")?;
                let value = parse_spec_value(&name, "std", &value)?;
                std.insert(name, value);
            }
        }
        let templates = &self.ipolicy_disk_templates;
        let change = PolicyChange {
            minmax: self.ipolicy_bounds_specs.as_deref().map(parse_bounds_list).transpose()?,
            std,
            disk_templates: (!templates.is_empty()).then(|| templates.clone()),
            vcpu_ratio: self.ipolicy_vcpu_ratio,
            spindle_ratio: self.ipolicy_spindle_ratio,
        };
        Ok((change != PolicyChange::default()).then_some(change))
    }
}

impl PolicyArgs {
    /// Builds the policy for a new cluster with the `enabled` disk templates.
    pub(super) fn build_policy(
        &self,
        enabled: &[DiskTemplate],
    ) -> Result<InstancePolicy, CommandError> {
        let mut policy = InstancePolicy::new(enabled.to_vec());
        let legacy_specs = self.legacy_specs();
        let change = self.change.to_change()?.unwrap_or_default();
        let has_ipolicy_specs = change.minmax.is_some() || !change.std.is_empty();
        if has_ipolicy_specs && !legacy_specs.is_empty() {
            let text = "A --specs-xxx option cannot be specified together with any \
                        --ipolicy-xxx-specs option";
            return Err(CommandError::argument(text));
        }
        for (name, text) in legacy_specs {
            apply_legacy_spec(&mut policy, name, text)?;
        }
        let policy =
            change.apply_to(&policy).map_err(|error| CommandError::argument(error.to_string()))?;
        let disabled: Vec<&str> = (policy.disk_templates.iter())
            .filter(|template| !enabled.contains(template))
            .map(|template| template.as_str())
            .collect();
        if !disabled.is_empty() {
            return Err(CommandError::argument(format!(
                "The following disk templates are allowed by the ipolicy, but not enabled on the \
                 cluster: {}",
                disabled.join(", ")
            )));
        }
        Ok(policy)
    }

    fn legacy_specs(&self) -> Vec<(&'static str, &str)> {
        [
            ("cpu-count", &self.specs_cpu_count),
            ("disk-count", &self.specs_disk_count),
            ("disk-size", &self.specs_disk_size),
            ("memory-size", &self.specs_mem_size),
            ("nic-count", &self.specs_nic_count),
        ]
        .into_iter()
        .filter_map(|(name, text)| Some((name, text.as_deref()?)))
        .collect()
    }
}

fn parse_pairs(text: &str) -> Result<KeyValues, CommandError> {
    parse_key_values(text).map_err(|error| CommandError::argument(error.to_string()))
}

/// Applies one `--specs-*` value, such as `min=1,max=8,std=2`, to the parameter `name`.
fn apply_legacy_spec(
    policy: &mut InstancePolicy,
    name: &str,
    input: &str,
) -> Result<(), CommandError> {
    for (spec_kind, value) in parse_pairs(input)? {
        let value = parse_spec_value(name, &spec_kind, &value)?;
        let SpecBounds { min, max } = &mut policy.bounds[0];
        let spec = match spec_kind.as_str() {
            "min" => min,
            "max" => max,
            "std" => &mut policy.std,
            _ => {
                let text = format!(
                    "Unknown parameter '{spec_kind}' of {name}; valid values: max, min, std"
                );
                return Err(CommandError::argument(text));
            }
        };
        set_parameter(spec, name, value);
    }
    Ok(())
}

/// Sets one parameter of `spec`. The name must be valid.
fn set_parameter(spec: &mut InstanceSpec, name: &str, value: u64) {
    let known = spec.set(name, value);
    debug_assert!(known, "{name} is not a valid spec name");
}

fn parse_bounds_list(input: &str) -> Result<Vec<SpecBounds>, CommandError> {
    input.split("//").map(parse_bounds).collect()
}

fn parse_bounds(input: &str) -> Result<SpecBounds, CommandError> {
    let mut bounds = SpecBounds::default();
    let mut missing = vec!["max", "min"];
    for part in input.split('/') {
        let (key, values) = part.split_once(':').unwrap_or((part, ""));
        let bound = match key {
            "min" => &mut bounds.min,
            "max" => &mut bounds.max,
            _ => {
                let text = format!("Invalid key in bounds instance specifications: {key}");
                return Err(CommandError::argument(text));
            }
        };
        let values = parse_pairs(values)?;
        let absent: Vec<&str> = (bound.values().into_iter())
            .map(|(name, _)| name)
            .filter(|name| !values.iter().any(|(value_name, _)| value_name == name))
            .collect();
        apply_spec(bound, key, &values)?;
        if !absent.is_empty() {
            let text = format!("Missing parameters in ipolicy spec {key}: {}", absent.join(", "));
            return Err(CommandError::argument(text));
        }
        missing.retain(|name| *name != key);
    }
    if missing.is_empty() {
        return Ok(bounds);
    }
    let text = format!("Missing instance specification: {}", missing.join(", "));
    Err(CommandError::argument(text))
}

fn check_name(name: &str, spec_kind: &str) -> Result<(), CommandError> {
    if SPEC_NAMES.contains(&name) {
        return Ok(());
    }
    let text = format!("Unknown parameter '{name}' in ipolicy spec {spec_kind}");
    Err(CommandError::argument(text))
}

fn apply_spec(
    spec: &mut InstanceSpec,
    spec_kind: &str,
    input: &KeyValues,
) -> Result<(), CommandError> {
    for (name, value) in input {
        check_name(name, spec_kind)?;
        set_parameter(spec, name, parse_spec_value(name, spec_kind, value)?);
    }
    Ok(())
}

fn parse_spec_value(name: &str, spec_kind: &str, value: &KeyValue) -> Result<u64, CommandError> {
    let invalid = |input: &str, reason: &str| {
        let text =
            format!("Invalid parameter {name} ({input}) in {spec_kind} instance specs: {reason}");
        CommandError::argument(text)
    };
    let KeyValue::Text(text) = value else {
        return Err(invalid("", "it needs a value"));
    };
    if matches!(name, "disk-size" | "memory-size") {
        let size = parse_size(text).map_err(|_| invalid(text, "not a size such as 512M or 2G"))?;
        return Ok(size.0);
    }
    text.parse().map_err(|_| invalid(text, "not a whole number (0 or more)"))
}
