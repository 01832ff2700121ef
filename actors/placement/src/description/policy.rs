//! Instance policies and allocation policies.

use super::{DiskTemplate, Instance};
use crate::failure::FailMode;

/// Whether a group takes new instances. The variants are ordered by preference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum AllocPolicy {
    /// The group takes new instances.
    #[default]
    Preferred,
    /// The group takes new instances only if no preferred group can.
    LastResort,
    /// The group takes no new instances.
    Unallocable,
}

impl AllocPolicy {
    /// Every policy, in order of preference.
    pub const ALL: [Self; 3] = [Self::Preferred, Self::LastResort, Self::Unallocable];

    /// The name that Ganeti uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Preferred => "preferred",
            Self::LastResort => "last_resort",
            Self::Unallocable => "unallocable",
        }
    }

    /// Parses Ganeti's name for a policy.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.as_str() == name)
    }
}

/// An instance size in a policy. The fields are in the order of the text format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spec {
    /// The memory of the instance.
    pub memory_mib: i64,
    /// The number of vCPUs.
    pub n_cpus: i64,
    /// Size of each disk.
    pub disk_mib: i64,
    /// Number of disks.
    pub n_disks: i64,
    /// The number of NICs.
    pub n_nics: i64,
    /// The `spindle_use` backend parameter, or the number of spindles with exclusive storage.
    pub spindle_use: i64,
}

/// A range of allowed instance sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The inclusive minimum of each value.
    pub min: Spec,
    /// The inclusive maximum of each value.
    pub max: Spec,
}

/// An instance policy (Ganeti's `ipolicy`).
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// The allowed size ranges. An instance must be within at least one, unless there are none.
    pub bounds: Vec<Bounds>,
    /// The standard instance size.
    pub std: Spec,
    /// The allowed disk templates.
    pub disk_templates: Vec<DiskTemplate>,
    /// The maximum number of vCPUs per CPU of a node.
    pub vcpu_ratio: f64,
    /// The maximum spindle use per spindle of a node.
    pub spindle_ratio: f64,
}

impl Default for Policy {
    fn default() -> Self {
        let min = Spec {
            memory_mib: 128,
            n_cpus: 1,
            disk_mib: 1024,
            n_disks: 1,
            n_nics: 1,
            spindle_use: 1,
        };
        let max = Spec {
            memory_mib: 32_768,
            n_cpus: 8,
            disk_mib: 1_048_576,
            n_disks: 16,
            n_nics: 8,
            spindle_use: 12,
        };
        Self {
            bounds: vec![Bounds { min, max }],
            std: min,
            disk_templates: DiskTemplate::ALL.to_vec(),
            vcpu_ratio: 4.0,
            spindle_ratio: 32.0,
        }
    }
}

impl Policy {
    /// Checks an instance against the policy, for a node with or without exclusive storage.
    ///
    /// # Errors
    /// The [`FailMode`] of the value that is outside the first range if no range matches, or
    /// [`FailMode::Disk`] if the disk template is not allowed.
    pub fn check(&self, instance: &Instance, exclusive_storage: bool) -> Result<(), FailMode> {
        let mut result = if self.bounds.is_empty() { Ok(()) } else { Err(FailMode::Internal) };
        // Go backwards, so that the error comes from the first range. Failures are counted by kind.
        for bounds in self.bounds.iter().rev() {
            result = bounds.check(instance, exclusive_storage);
            if result.is_ok() {
                break;
            }
        }
        result?;
        let allowed = self.disk_templates.contains(&instance.template);
        if allowed { Ok(()) } else { Err(FailMode::Disk) }
    }
}

impl Bounds {
    fn check(&self, instance: &Instance, exclusive_storage: bool) -> Result<(), FailMode> {
        check_limits(instance, exclusive_storage, |value, field: fn(&Spec) -> i64| {
            value < field(&self.min)
        })?;
        check_limits(instance, exclusive_storage, |value, field| value > field(&self.max))
    }
}

fn check_limits(
    instance: &Instance,
    exclusive_storage: bool,
    is_out_of_range: impl Fn(i64, fn(&Spec) -> i64) -> bool,
) -> Result<(), FailMode> {
    if is_out_of_range(instance.memory_mib, |spec| spec.memory_mib) {
        return Err(FailMode::Mem);
    }
    if instance.disks.iter().any(|disk| is_out_of_range(disk.size_mib, |spec| spec.disk_mib)) {
        return Err(FailMode::Disk);
    }
    if is_out_of_range(instance.n_vcpus, |spec| spec.n_cpus) {
        return Err(FailMode::Cpu);
    }
    let spindles = if exclusive_storage { instance.spindles() } else { Some(instance.spindle_use) };
    if spindles.is_none_or(|spindles| is_out_of_range(spindles, |spec| spec.spindle_use)) {
        return Err(FailMode::Spindles);
    }
    let n_disks = i64::try_from(instance.disks.len()).unwrap_or(i64::MAX);
    if instance.template != DiskTemplate::Diskless && is_out_of_range(n_disks, |spec| spec.n_disks)
    {
        return Err(FailMode::DiskCount);
    }
    Ok(())
}
