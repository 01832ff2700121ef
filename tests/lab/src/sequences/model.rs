//! What the cluster should contain.

use std::collections::{BTreeMap, BTreeSet};

/// The words on a disk, by their offset. Each begins a sector, and all other bytes are zero.
pub(super) type Disk = BTreeMap<u64, String>;

#[derive(Clone, Debug, Default)]
pub(super) struct Instance {
    pub(super) template: &'static str,
    pub(super) disks: Vec<Disk>,
    pub(super) snapshots: BTreeMap<String, Vec<Disk>>,
    pub(super) network: Option<&'static str>,
    pub(super) is_running: bool,
    pub(super) is_in_project: bool,
    pub(super) has_replica: bool,
}

impl Instance {
    pub(super) fn has_local_disks(&self) -> bool {
        matches!(self.template, "file" | "thin" | "zfs")
    }

    /// A snapshot has the disks that existed then, and later ones were added behind them.
    pub(super) fn has_snapshot_of(&self, disk: usize) -> bool {
        self.snapshots.values().any(|disks| disk < disks.len())
    }

    /// A stopped copy with this template and content.
    pub(super) fn copy(&self, template: &'static str, disks: Vec<Disk>) -> Self {
        let Self { network, is_in_project, .. } = *self;
        Self { template, disks, network, is_in_project, ..Self::default() }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Backup {
    /// The name that its instance had.
    pub(super) owner: String,
    pub(super) instance: Instance,
    pub(super) is_protected: bool,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) instances: BTreeMap<String, Instance>,
    /// The deleted instances, by the names that they had.
    pub(super) bin: BTreeMap<String, Instance>,
    /// By their ID.
    pub(super) backups: BTreeMap<String, Backup>,
    /// A backup whose ID is not known yet.
    pub(super) new_backups: Vec<Backup>,
    /// Whether a prune may have removed backups since the last comparison.
    pub(super) was_pruned: bool,
    pub(super) images: BTreeMap<String, Disk>,
    pub(super) has_iso: bool,
    /// The project's quota of instances, if it was ever set.
    pub(super) instances_max: Option<&'static str>,
    pub(super) networks: BTreeSet<&'static str>,
}

impl Model {
    pub(super) fn instance(&mut self, name: &str) -> &mut Instance {
        self.instances.get_mut(name).expect("the command has named one that exists")
    }
}
