//! Instance policies (P1 to P8, P21).

use super::{DiskTemplate, Instance};
use crate::failure::FailMode;

/// Whether a group takes new instances. In the order in which groups are preferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum AllocPolicy {
    /// Yes.
    #[default]
    Preferred,
    /// Only if no other does.
    LastResort,
    /// No.
    Unallocable,
}

impl AllocPolicy {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Preferred, Self::LastResort, Self::Unallocable];

    /// Ganeti's word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Preferred => "preferred",
            Self::LastResort => "last_resort",
            Self::Unallocable => "unallocable",
        }
    }

    /// The policy of this name.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.as_str() == name)
    }
}

/// What an instance has, of which policies speak. The order of the fields is that of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spec {
    /// Memory.
    pub memory_mib: i64,
    /// Virtual processors.
    pub n_cpus: i64,
    /// Size of each disk.
    pub disk_mib: i64,
    /// Number of disks.
    pub n_disks: i64,
    /// Network interfaces.
    pub n_nics: i64,
    /// Weight on the spindles of a node.
    pub spindle_use: i64,
}

/// Between what an instance has to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Lowest values.
    pub min: Spec,
    /// Highest values.
    pub max: Spec,
}

/// What the instances of a group may be like.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// An instance is within at least one pair.
    pub bounds: Vec<Bounds>,
    /// What an instance usually has.
    pub std: Spec,
    /// Templates that its disks may have.
    pub disk_templates: Vec<DiskTemplate>,
    /// Most virtual processors for each of a node.
    pub vcpu_ratio: f64,
    /// Most weight for each spindle of a node.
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
    /// Whether an instance may be like this, on a node with or without exclusive storage.
    ///
    /// # Errors
    /// What of it is not allowed, by the bounds that were looked at last.
    pub fn check(&self, instance: &Instance, exclusive_storage: bool) -> Result<(), FailMode> {
        let mut result = if self.bounds.is_empty() { Ok(()) } else { Err(FailMode::Internal) };
        // From the last pair to the first, as the failures are counted by their kind.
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
        beyond(instance, exclusive_storage, |value, wanted: fn(&Spec) -> i64| {
            value < wanted(&self.min)
        })?;
        beyond(instance, exclusive_storage, |value, wanted| value > wanted(&self.max))
    }
}

fn beyond(
    instance: &Instance,
    exclusive_storage: bool,
    is_beyond: impl Fn(i64, fn(&Spec) -> i64) -> bool,
) -> Result<(), FailMode> {
    if is_beyond(instance.memory_mib, |spec| spec.memory_mib) {
        return Err(FailMode::Mem);
    }
    if instance.disks.iter().any(|disk| is_beyond(disk.size_mib, |spec| spec.disk_mib)) {
        return Err(FailMode::Disk);
    }
    if is_beyond(instance.n_vcpus, |spec| spec.n_cpus) {
        return Err(FailMode::Cpu);
    }
    let spindles = if exclusive_storage { instance.spindles() } else { Some(instance.spindle_use) };
    if spindles.is_none_or(|spindles| is_beyond(spindles, |spec| spec.spindle_use)) {
        return Err(FailMode::Spindles);
    }
    let n_disks = i64::try_from(instance.disks.len()).unwrap_or(i64::MAX);
    if instance.template != DiskTemplate::Diskless && is_beyond(n_disks, |spec| spec.n_disks) {
        return Err(FailMode::DiskCount);
    }
    Ok(())
}
