//! The instance policy: limits on the resources of instances.
//!
//! This module validates policies and checks instances against them. `gantry-placement` enforces
//! the ratios.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::PolicyViolation;
use crate::config::DiskTemplate;
use crate::config::disks::ganeti_template_names;

/// One value for each resource that a policy limits. Sizes are in MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub struct InstanceSpec {
    pub cpu_count: u64,
    pub disk_count: u64,
    /// Size of each disk.
    pub disk_size: u64,
    pub memory_size: u64,
    pub nic_count: u64,
    pub spindle_use: u64,
}

/// Names of the numbers in a spec, sorted as Ganeti prints them.
pub const SPEC_NAMES: [&str; 6] =
    ["cpu-count", "disk-count", "disk-size", "memory-size", "nic-count", "spindle-use"];

impl InstanceSpec {
    /// All values with their names, in the order of [`SPEC_NAMES`].
    #[must_use]
    pub fn values(&self) -> [(&'static str, u64); 6] {
        let values = [
            self.cpu_count,
            self.disk_count,
            self.disk_size,
            self.memory_size,
            self.nic_count,
            self.spindle_use,
        ];
        std::array::from_fn(|idx| (SPEC_NAMES[idx], values[idx]))
    }

    /// The value called `name`, which is one of [`SPEC_NAMES`].
    #[must_use]
    pub fn get(&self, name: &str) -> Option<u64> {
        self.values().into_iter().find_map(|(known, value)| (known == name).then_some(value))
    }

    /// Sets the value called `name`. Returns false if the name is unknown.
    #[must_use]
    pub fn set(&mut self, name: &str, value: u64) -> bool {
        let field = match name {
            "cpu-count" => &mut self.cpu_count,
            "disk-count" => &mut self.disk_count,
            "disk-size" => &mut self.disk_size,
            "memory-size" => &mut self.memory_size,
            "nic-count" => &mut self.nic_count,
            "spindle-use" => &mut self.spindle_use,
            _ => return false,
        };
        *field = value;
        true
    }
}

/// Inclusive lower and upper bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SpecBounds {
    pub min: InstanceSpec,
    pub max: InstanceSpec,
}

impl Default for SpecBounds {
    fn default() -> Self {
        Self {
            min: DEFAULT_SPEC,
            max: InstanceSpec {
                cpu_count: 8,
                disk_count: 16,
                disk_size: 1024 * 1024,
                memory_size: 32 * 1024,
                nic_count: 8,
                spindle_use: 12,
            },
        }
    }
}

/// Ganeti's default for both the minimum and the standard spec.
const DEFAULT_SPEC: InstanceSpec = InstanceSpec {
    cpu_count: 1,
    disk_count: 1,
    disk_size: 1024,
    memory_size: 128,
    nic_count: 1,
    spindle_use: 1,
};

/// A ratio in thousandths, serialized as a decimal number. It is not a float because configurations
/// are compared and hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "f64", try_from = "f64")]
pub struct Ratio(pub u64);

/// The largest accepted ratio. More than a million virtual CPUs per physical CPU must be a typo.
const RATIO_MAX: f64 = 1e6;

impl From<Ratio> for f64 {
    #[expect(clippy::cast_precision_loss, reason = "a ratio has 30 bits")]
    fn from(Ratio(thousandths): Ratio) -> Self {
        thousandths as Self / 1000.0
    }
}

/// A number is outside the range of a [`Ratio`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a ratio must be a number from 0 to {RATIO_MAX}")]
pub struct InvalidRatio;

impl TryFrom<f64> for Ratio {
    type Error = InvalidRatio;

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "within bounds")]
    fn try_from(ratio: f64) -> Result<Self, Self::Error> {
        if !(0.0..=RATIO_MAX).contains(&ratio) {
            return Err(InvalidRatio);
        }
        Ok(Self((ratio * 1000.0).round() as u64))
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for Ratio {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Ratio".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        f64::json_schema(generator)
    }
}

impl Ratio {
    /// Parses a number with at most three decimals, such as `4` or `1.5`.
    #[must_use]
    pub fn parse_decimal(text: &str) -> Option<Self> {
        let (whole, decimals) = text.split_once('.').unwrap_or((text, "0"));
        let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
        if !is_digits(whole) || !is_digits(decimals) || decimals.len() > 3 {
            return None;
        }
        let decimals = format!("{decimals:0<3}").parse::<u64>().ok()?;
        let thousandths = whole.parse::<u64>().ok()?.checked_mul(1000)?.checked_add(decimals)?;
        Some(Self(thousandths)).filter(|ratio| f64::from(*ratio) <= RATIO_MAX)
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = self.0 / 1000;
        let decimals = format!("{:03}", self.0 % 1000);
        match decimals.trim_end_matches('0') {
            "" => write!(f, "{whole}"),
            decimals => write!(f, "{whole}.{decimals}"),
        }
    }
}

/// Limits on the resources of instances.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstancePolicy {
    /// Never empty. An instance must fit at least one pair of bounds.
    pub bounds: Vec<SpecBounds>,
    /// The standard spec, which describes a typical instance.
    pub std: InstanceSpec,
    /// The allowed disk templates. Never empty.
    pub disk_templates: Vec<DiskTemplate>,
    /// Maximum number of virtual CPUs per physical CPU.
    pub vcpu_ratio: Ratio,
    /// Maximum number of instances per spindle.
    pub spindle_ratio: Ratio,
}

/// A change to a policy. Unset fields stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct PolicyChange {
    /// Replaces all bounds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minmax: Option<Vec<SpecBounds>>,
    /// New values for the standard spec, keyed by [`SPEC_NAMES`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub std: BTreeMap<String, u64>,
    /// Replaces the allowed disk templates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_templates: Option<Vec<DiskTemplate>>,
    /// Maximum number of virtual CPUs per physical CPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vcpu_ratio: Option<Ratio>,
    /// Maximum number of instances per spindle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spindle_ratio: Option<Ratio>,
}

impl PolicyChange {
    /// Returns `current` with this change applied.
    ///
    /// # Errors
    /// [`PolicyError::Unknown`] for an unknown name in `std`, or any error of
    /// [`InstancePolicy::check`].
    pub fn apply_to(&self, current: &InstancePolicy) -> Result<InstancePolicy, PolicyError> {
        let mut policy = self.apply_limits_to(current);
        for (name, value) in &self.std {
            if !policy.std.set(name, *value) {
                return Err(PolicyError::Unknown(name.clone()));
            }
        }
        policy.check().map(|()| policy)
    }

    /// Applies everything except `std` to `current`, without validating the result.
    #[must_use]
    pub fn apply_limits_to(&self, current: &InstancePolicy) -> InstancePolicy {
        InstancePolicy {
            bounds: self.minmax.clone().unwrap_or_else(|| current.bounds.clone()),
            std: current.std,
            disk_templates: (self.disk_templates.clone())
                .unwrap_or_else(|| current.disk_templates.clone()),
            vcpu_ratio: self.vcpu_ratio.unwrap_or(current.vcpu_ratio),
            spindle_ratio: self.spindle_ratio.unwrap_or(current.spindle_ratio),
        }
    }
}

impl InstancePolicy {
    /// Ganeti's default policy, allowing these templates.
    #[must_use]
    pub fn new(disk_templates: Vec<DiskTemplate>) -> Self {
        Self {
            bounds: vec![SpecBounds::default()],
            std: DEFAULT_SPEC,
            disk_templates,
            vcpu_ratio: Ratio(4_000),
            spindle_ratio: Ratio(32_000),
        }
    }

    /// A policy that allows every instance with one of these templates.
    #[must_use]
    pub fn without_bounds(disk_templates: Vec<DiskTemplate>) -> Self {
        let uniform = |value| InstanceSpec {
            cpu_count: value,
            disk_count: value,
            disk_size: value,
            memory_size: value,
            nic_count: value,
            spindle_use: value,
        };
        let bounds = vec![SpecBounds { min: uniform(0), max: uniform(u64::from(u32::MAX)) }];
        Self { bounds, ..Self::new(disk_templates) }
    }

    /// The policy in Ganeti's JSON format, for tools that know only Ganeti's disk templates.
    #[must_use]
    pub fn to_ganeti_json(&self) -> Value {
        let spec = |spec: &InstanceSpec| -> Value {
            spec.values().into_iter().map(|(name, value)| (name.to_owned(), json!(value))).collect()
        };
        let bounds =
            |bounds: &SpecBounds| json!({ "min": spec(&bounds.min), "max": spec(&bounds.max) });
        json!({
            "minmax": self.bounds.iter().map(bounds).collect::<Vec<_>>(),
            "std": spec(&self.std),
            "disk-templates": ganeti_template_names(&self.disk_templates),
            "vcpu-ratio": self.vcpu_ratio,
            "spindle-ratio": self.spindle_ratio,
        })
    }

    /// Checks that the policy is consistent.
    ///
    /// # Errors
    /// `Bounds` if a minimum exceeds its maximum, `NoTemplate` or `NoBounds` if a list is empty,
    /// and `Standard` if the standard spec fits no pair of bounds.
    pub fn check(&self) -> Result<(), PolicyError> {
        for SpecBounds { min, max } in &self.bounds {
            for ((name, min), (_, max)) in min.values().into_iter().zip(max.values()) {
                if min > max {
                    return Err(PolicyError::Bounds { name, min, max });
                }
            }
        }
        if self.disk_templates.is_empty() {
            return Err(PolicyError::NoTemplate);
        }
        let fits_standard = |bounds: &SpecBounds| {
            self.std
                .values()
                .into_iter()
                .all(|(name, value)| bounds.violation(name, value).is_none())
        };
        match self.bounds.as_slice() {
            [] => Err(PolicyError::NoBounds),
            bounds if bounds.iter().any(fits_standard) => Ok(()),
            _ => Err(PolicyError::Standard),
        }
    }

    /// The instance's violations of the policy. Empty if there are none.
    #[must_use]
    pub fn violations(&self, instance: &InstanceResources) -> Vec<PolicyViolation> {
        let mut violations = Vec::new();
        if !self.disk_templates.contains(&instance.template) {
            violations.push(PolicyViolation::Template {
                template: instance.template,
                allowed: self.disk_templates.clone(),
                has_disks: !instance.disk_sizes.is_empty(),
            });
        }
        let per_bounds = self.bounds.iter().map(|bounds| bounds.violations(instance));
        violations.extend(per_bounds.min_by_key(Vec::len).unwrap_or_default());
        violations
    }
}

impl SpecBounds {
    fn violations(&self, instance: &InstanceResources) -> Vec<PolicyViolation> {
        let InstanceResources {
            memory_size, cpu_count, nic_count, spindle_use, disk_sizes, ..
        } = instance;
        let mut checked = vec![
            self.violation("memory-size", *memory_size),
            self.violation("cpu-count", *cpu_count),
            self.violation("nic-count", *nic_count),
            self.violation("spindle-use", *spindle_use),
        ];
        for (idx, size) in disk_sizes.iter().enumerate() {
            checked.push(self.violation_at("disk-size", Some(idx), *size));
        }
        if !disk_sizes.is_empty() {
            checked.push(self.violation("disk-count", disk_sizes.len() as u64));
        }
        checked.into_iter().flatten().collect()
    }

    fn violation(&self, name: &'static str, value: u64) -> Option<PolicyViolation> {
        self.violation_at(name, None, value)
    }

    fn violation_at(
        &self,
        name: &'static str,
        disk: Option<usize>,
        value: u64,
    ) -> Option<PolicyViolation> {
        let allowed = self.min.get(name)?..=self.max.get(name)?;
        (!allowed.contains(&value)).then_some(PolicyViolation::Range { name, disk, value, allowed })
    }
}

/// The properties of an instance that a policy checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceResources {
    /// Maximum memory, in MiB.
    pub memory_size: u64,
    pub cpu_count: u64,
    pub nic_count: u64,
    pub spindle_use: u64,
    /// The size of each disk, in MiB.
    pub disk_sizes: Vec<u64>,
    pub template: DiskTemplate,
}

/// Why a policy is invalid. The messages are Ganeti's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// A minimum exceeds its maximum.
    #[error("Invalid specification of min/max values for {name}: {min}/{max}")]
    Bounds { name: &'static str, min: u64, max: u64 },
    #[error("Empty minmax specifications")]
    NoBounds,
    #[error("Instance policy must contain at least one disk template")]
    NoTemplate,
    /// The standard spec fits no pair of bounds.
    #[error("Invalid std specifications")]
    Standard,
    /// The name is not one of [`SPEC_NAMES`].
    #[error("Unknown parameter '{0}' in ipolicy spec std")]
    Unknown(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy() -> InstancePolicy {
        InstancePolicy::new(vec![DiskTemplate::File, DiskTemplate::Diskless])
    }

    fn standard_instance() -> InstanceResources {
        InstanceResources {
            memory_size: 128,
            cpu_count: 1,
            nic_count: 1,
            spindle_use: 1,
            disk_sizes: vec![1024],
            template: DiskTemplate::File,
        }
    }

    // covers: P2
    #[test]
    fn default_policy_allows_standard_and_diskless_instances() {
        assert_eq!(policy().check(), Ok(()));
        assert_eq!(policy().violations(&standard_instance()), []);
        let diskless = InstanceResources {
            disk_sizes: vec![],
            template: DiskTemplate::Diskless,
            ..standard_instance()
        };
        assert_eq!(policy().violations(&diskless), []);
    }

    // covers: P2 P6
    #[test]
    fn every_violation_is_reported() {
        let instance = InstanceResources {
            memory_size: 65_536,
            cpu_count: 9,
            nic_count: 0,
            spindle_use: 13,
            disk_sizes: vec![2048, 8],
            template: DiskTemplate::SharedFile,
        };
        assert_eq!(
            Vec::from_iter(policy().violations(&instance).iter().map(ToString::to_string)),
            [
                "Disk template sharedfile is not allowed (allowed templates: file, diskless)",
                "memory-size value 65536 is not in range [128, 32768]",
                "cpu-count value 9 is not in range [1, 8]",
                "nic-count value 0 is not in range [1, 8]",
                "spindle-use value 13 is not in range [1, 12]",
                "disk-size/1 value 8 is not in range [1024, 1048576]",
            ]
        );
    }

    // covers: P1
    #[test]
    fn bounds_with_the_fewest_violations_are_used() {
        let mut policy = policy();
        let mut large = SpecBounds::default();
        large.min.memory_size = 40_000;
        large.max.memory_size = 80_000;
        policy.bounds.push(large);
        let fits_second = InstanceResources { memory_size: 65_536, ..standard_instance() };
        assert_eq!(policy.violations(&fits_second), []);
        let fits_none =
            InstanceResources { memory_size: 36_000, cpu_count: 9, ..standard_instance() };
        assert_eq!(policy.violations(&fits_none).len(), 2);
    }

    // covers: P4
    #[test]
    fn inconsistent_policies_are_rejected() {
        let mut inverted = policy();
        inverted.bounds[0].max.disk_size = 5;
        let text = inverted.check().expect_err("no range").to_string();
        assert_eq!(text, "Invalid specification of min/max values for disk-size: 1024/5");
        let mut outside = policy();
        outside.std.cpu_count = 9;
        assert_eq!(outside.check(), Err(PolicyError::Standard));
        let no_bounds = InstancePolicy { bounds: Vec::new(), ..policy() };
        assert_eq!(no_bounds.check(), Err(PolicyError::NoBounds));
        let no_templates = InstancePolicy { disk_templates: Vec::new(), ..policy() };
        assert_eq!(no_templates.check(), Err(PolicyError::NoTemplate));
    }

    #[test]
    fn numbers_are_set_by_name() {
        let mut spec = DEFAULT_SPEC;
        for (idx, name) in SPEC_NAMES.into_iter().enumerate() {
            assert!(spec.set(name, idx as u64 + 10), "{name}");
            assert_eq!(spec.get(name), Some(idx as u64 + 10), "{name}");
        }
        assert!(!spec.set("colour", 1));
    }

    // covers: P5
    #[test]
    fn ratios_are_parsed_and_printed_as_decimals() {
        for (text, ratio, shown) in
            [("4", 4000, "4"), ("4.0", 4000, "4"), ("1.5", 1500, "1.5"), ("0.125", 125, "0.125")]
        {
            assert_eq!(Ratio::parse_decimal(text), Some(Ratio(ratio)), "{text}");
            assert_eq!(Ratio(ratio).to_string(), shown);
        }
        for bad in ["", ".", "1.", ".5", "-1", "1.2345", "x", "99999999999999999999"] {
            assert_eq!(Ratio::parse_decimal(bad), None, "{bad}");
        }
    }
}
