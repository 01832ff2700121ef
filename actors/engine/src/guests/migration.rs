//! Decides whether a guest can leave its node while it runs.
//!
//! Migrations, live moves, evacuations, maintenance, balancing and `verify` all ask here. Whether a
//! particular node can take the guest is a separate check.

use gantry_model::config::Instance;
use gantry_model::config::disks::{DiskKind, Reach};
use gantry_model::config::running::GuestSettings;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::report::{GuestReport, GuestState, NodeInfo};

use super::spec::{spec_nic, with_iso_uuids};
use crate::observed::ObservedState;
use crate::state::ClusterState;
use crate::state::is_busy;

/// Why a guest can neither migrate nor move live. The text says what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MigrationBlocker {
    #[error("it is not running")]
    NotRunning,
    /// Its hypervisor cannot move paused guests, or a live move has not resumed it.
    #[error("it is paused; `gnt-instance startup` resumes it")]
    Paused,
    #[error("it is paused after a disk error; repair its storage and run `gnt-instance startup`")]
    IoError,
    #[error("its hypervisor cannot move running guests")]
    Unsupported,
    #[error("it uses PCI devices of its node")]
    Passthrough,
    /// Unlike [`Self::Passthrough`], the guest can restart on another node of the pool.
    #[error("it has PCI devices from a pool, whose state cannot be copied")]
    HostDevices,
    #[error(
        "disk {index} did not finish growing; first run `gnt-instance grow-disk --absolute` with \
         its size"
    )]
    GrowingDisk { index: u32 },
    #[error("it still uses a disk that the instance no longer has; run `gnt-instance reboot`")]
    RemovedDisk,
    /// The hypervisor copies the disks of a running guest, and does not have this one.
    #[error("it does not have its local disk {index} yet; run `gnt-instance reboot`")]
    AddedDisk { index: u32 },
    /// QEMU does not write the TPM's disk, so it cannot mirror it.
    #[error("the state of a TPM cannot be copied while its guest runs; shut the instance down")]
    TpmState,
    /// A node must not choose files, devices or addresses for another.
    #[error(
        "it runs with a {name} that is not configured, and that no job gave it; set that value, or \
         run `gnt-instance reboot`"
    )]
    UnconfiguredParameter { name: &'static str },
    /// A node must not choose links or routes for another.
    #[error(
        "it has an interface that is not configured, and that no job gave it; run `gnt-instance \
         reboot`"
    )]
    UnconfiguredNic,
}

/// Returns why the guest in `report` cannot leave its node. `node` describes that node; without it,
/// the caller must know that the hypervisor can migrate guests.
#[must_use]
pub fn find_migration_blocker(
    state: &ClusterState,
    instance: &Instance,
    report: &GuestReport,
    node: Option<&NodeInfo>,
) -> Option<MigrationBlocker> {
    let moves_paused = matches!(report.hypervisor, HypervisorKind::Kvm | HypervisorKind::Fake);
    match report.state {
        // The migration wakes a suspended guest.
        GuestState::Running | GuestState::Suspended => {}
        GuestState::Paused if moves_paused => {}
        GuestState::Paused | GuestState::Arriving => return Some(MigrationBlocker::Paused),
        GuestState::IoError => return Some(MigrationBlocker::IoError),
        GuestState::Moved | GuestState::Leaving | GuestState::Shutdown | GuestState::Crashed => {
            return Some(MigrationBlocker::NotRunning);
        }
    }
    if node.is_some_and(|node| !node.live_migration.contains(&report.hypervisor)) {
        return Some(MigrationBlocker::Unsupported);
    }
    if let Some(disk) = instance.disks.iter().find(|disk| disk.growth.is_some()) {
        return Some(MigrationBlocker::GrowingDisk { index: disk.index });
    }
    find_in_settings(state, instance, report.settings.as_deref()?)
}

fn find_in_settings(
    state: &ClusterState,
    instance: &Instance,
    settings: &GuestSettings,
) -> Option<MigrationBlocker> {
    if settings.sets_parameter("pci_pass") {
        return Some(MigrationBlocker::Passthrough);
    }
    if settings.has_host_devices() {
        return Some(MigrationBlocker::HostDevices);
    }
    let defaults = state.defaults_on(instance.primary)?;
    let hvparams = with_iso_uuids(defaults.cluster, defaults.cluster.hvparams_of(instance));
    if let Some(name) = settings.find_unconfigured_resource(&hvparams, &instance.grants) {
        return Some(MigrationBlocker::UnconfiguredParameter { name });
    }
    let nics: Vec<_> =
        instance.nics.iter().filter_map(|nic| spec_nic(state, defaults, nic).ok()).collect();
    if settings.has_unconfigured_nic(&nics, &instance.grants) {
        return Some(MigrationBlocker::UnconfiguredNic);
    }
    if settings.disks().any(|uuid| instance.disks.iter().all(|disk| disk.uuid != uuid)) {
        return Some(MigrationBlocker::RemovedDisk);
    }
    let rules = instance.disk_template.rules();
    let needs_copies = rules.reach == Reach::Node && rules.kind != DiskKind::Fake;
    if needs_copies && settings.sets_parameter("tpm") {
        return Some(MigrationBlocker::TpmState);
    }
    let added = instance.disks.iter().find(|disk| settings.disks().all(|uuid| uuid != disk.uuid));
    added.filter(|_| needs_copies).map(|disk| MigrationBlocker::AddedDisk { index: disk.index })
}

/// Like [`find_migration_blocker`], with what the primary node has reported. Returns `None` if it
/// has reported no guest.
#[must_use]
pub fn find_observed_blocker(
    state: &ClusterState,
    observed: &ObservedState,
    instance: &Instance,
) -> Option<MigrationBlocker> {
    let node = observed.node(instance.primary).filter(|node| node.connected)?;
    let report = node.guests.get(&instance.uuid)?;
    match find_migration_blocker(state, instance, report, Some(&node.info))? {
        // A job is changing the guest, and a migration would wait for it.
        MigrationBlocker::GrowingDisk { .. }
        | MigrationBlocker::UnconfiguredParameter { .. }
        | MigrationBlocker::UnconfiguredNic
        | MigrationBlocker::RemovedDisk
        | MigrationBlocker::AddedDisk { .. }
            if is_busy(state, instance) =>
        {
            None
        }
        blocker => Some(blocker),
    }
}
