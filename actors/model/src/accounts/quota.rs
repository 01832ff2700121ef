//! The resources that projects use, and their limits.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::backups::Retention;
use crate::config::{Defaults, Instance};
use crate::ids::InstanceUuid;
use crate::names::ProjectName;

/// Something that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum QuotaKind {
    Instances,
    Vcpus,
    /// `maxmem`, in MiB.
    Memory,
    /// The size that guests see, in MiB. Replicas and snapshots do not count.
    Disk,
    /// A schedule counts for all that it may keep, so that it never fails for lack of quota.
    Snapshots,
    /// Devices from pools, including the virtual functions of NICs.
    PciDevices,
}

impl QuotaKind {
    pub const ALL: [Self; 6] =
        [Self::Instances, Self::Vcpus, Self::Memory, Self::Disk, Self::Snapshots, Self::PciDevices];

    /// What follows an amount in a message.
    #[must_use]
    pub fn unit(self) -> &'static str {
        match self {
            Self::Instances => "instance(s)",
            Self::Vcpus => "CPU(s)",
            Self::Memory => "MiB of memory",
            Self::Disk => "MiB of disk",
            Self::Snapshots => "snapshot(s)",
            Self::PciDevices => "PCI device(s)",
        }
    }
}

/// The most that a project's instances may have together. A kind that is missing has no limit.
pub type Quota = BTreeMap<QuotaKind, u64>;

/// An amount of each [`QuotaKind`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Resources([u64; QuotaKind::ALL.len()]);

impl Resources {
    /// What an instance counts for, whether it runs or not. In the bin it needs no CPUs, memory
    /// or devices, but it keeps its addresses, so it still counts as an instance.
    #[must_use]
    pub fn of(defaults: Defaults<'_>, instance: &Instance) -> Self {
        let params = instance.beparams.apply_to(&defaults.cluster.beparams);
        Self(QuotaKind::ALL.map(|kind| match kind {
            QuotaKind::Instances => 1,
            QuotaKind::Vcpus | QuotaKind::Memory | QuotaKind::PciDevices
                if instance.deleted.is_some() =>
            {
                0
            }
            QuotaKind::Vcpus => params.vcpus.into(),
            QuotaKind::Memory => params.maxmem.into(),
            QuotaKind::Disk => instance.disks.iter().map(|disk| disk.size.0).sum(),
            QuotaKind::Snapshots => count_snapshots(instance),
            QuotaKind::PciDevices => defaults.pci_demand(instance).values().sum::<usize>() as u64,
        }))
    }

    /// Only this much of disk space.
    #[must_use]
    pub fn of_disk(size: crate::units::MiB) -> Self {
        Self(QuotaKind::ALL.map(|kind| if kind == QuotaKind::Disk { size.0 } else { 0 }))
    }

    #[must_use]
    pub fn get(self, kind: QuotaKind) -> u64 {
        self.0[kind as usize]
    }

    /// The larger amount of each kind.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self(QuotaKind::ALL.map(|kind| self.get(kind).max(other.get(kind))))
    }
}

fn count_snapshots(instance: &Instance) -> u64 {
    let n_all = instance.snapshots.len() as u64;
    let policy = &instance.settings.snapshots;
    if policy.schedule.is_none() || instance.deleted.is_some() {
        return n_all;
    }
    let n_scheduled =
        instance.snapshots.iter().filter(|snapshot| snapshot.is_scheduled).count() as u64;
    let Retention { last, daily, weekly, monthly } = policy.keep;
    let n_kept: u64 = [last, daily, weekly, monthly].into_iter().map(u64::from).sum();
    // A schedule takes the new snapshot before it removes the one that expires.
    n_all - n_scheduled + n_kept.max(n_scheduled.saturating_sub(1))
}

impl std::iter::Sum for Resources {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| {
            Self(QuotaKind::ALL.map(|kind| sum.get(kind).saturating_add(part.get(kind))))
        })
    }
}

/// The most that an instance will have while an opcode runs, or after its rollback. The log grants
/// it when the opcode begins, so no step is refused halfway.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QuotaClaim {
    pub project: ProjectName,
    pub instance: InstanceUuid,
    pub resources: Resources,
}
