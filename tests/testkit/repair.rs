//! Repairs the instances that faults have left inconsistent, as an administrator would.

use gantry_engine::state::ClusterState;
use gantry_hv::fake::FakeGuestInfo;
use gantry_model::config::{AdminState, Disk, Instance, MirrorRole};
use gantry_model::opcodes::{InstanceGrowDisk, InstanceMigrate, JobStatus, OpCode};
use gantry_sim::fake_backend_name;
use gantry_storage::fake::FakeDisk;

use crate::{SimCluster, ops};

/// Whether a removal of this instance failed after it had deleted some of the disks.
fn is_partly_removed(state: &ClusterState, instance: &Instance, disks: &[FakeDisk]) -> bool {
    let n_replicas = 1 + usize::from(instance.secondary.is_some());
    let is_whole =
        |disk: &Disk| disks.iter().filter(|found| found.disk == disk.uuid).count() == n_replicas;
    !instance.disks.iter().all(is_whole)
        && has_failed(state, &ops::remove(instance.name.as_str()).into())
}

/// Whether a migration of this instance was interrupted: a guest exists on a node other than the
/// primary, or a disk is still in dual-primary mode.
fn is_partly_migrated(
    state: &ClusterState,
    instance: &Instance,
    backends: &BackendSnapshot,
) -> bool {
    let primary =
        state.nodes.get(&instance.primary).map(|node| fake_backend_name(node.name.as_str()));
    let is_shared = |disk: &FakeDisk| {
        let role = disk.replica.and_then(|replica| replica.role);
        role == Some(MirrorRole::Shared) && instance.disks.iter().any(|own| own.uuid == disk.disk)
    };
    backends.guests_of(instance).any(|guest| Some(&guest.node) != primary.as_ref())
        || backends.disks.iter().any(is_shared)
}

/// How many cleanups an interrupted migration needs. Each one handles one other node, and on shared
/// storage several migrations may have left guests on different nodes.
fn count_cleanups(state: &ClusterState, instance: &Instance, backends: &BackendSnapshot) -> usize {
    if !instance.disk_template.is_reachable_everywhere() {
        return 1;
    }
    let primary = fake_backend_name(&state.name_of_node(instance.primary));
    backends.guests_of(instance).filter(|guest| guest.node != primary).count()
}

/// A snapshot of the fake hypervisor's guests and the fake storage's disks.
struct BackendSnapshot {
    running: Vec<FakeGuestInfo>,
    disks: Vec<FakeDisk>,
}

impl BackendSnapshot {
    fn guests_of(&self, instance: &Instance) -> impl Iterator<Item = &FakeGuestInfo> {
        self.running.iter().filter(|guest| guest.instance == instance.uuid)
    }
}

/// Returns the opcodes that repair an instance. The list is empty if it needs no repair.
fn repair_ops(
    state: &ClusterState,
    instance: &Instance,
    backends: &BackendSnapshot,
) -> Vec<OpCode> {
    let name = instance.name.as_str();
    let executes = backends.guests_of(instance).any(|guest| guest.executes);
    let has_guest = backends.guests_of(instance).next().is_some();
    if is_partly_removed(state, instance, &backends.disks) {
        return vec![ops::remove(name).into()];
    }
    let is_up = instance.admin_state == AdminState::Up;
    let guest_repairs = if is_up && executes {
        if is_partly_migrated(state, instance, backends) {
            let cleanup = OpCode::from(InstanceMigrate { cleanup: true, ..ops::migrate(name) });
            vec![cleanup; count_cleanups(state, instance, backends)]
        } else {
            Vec::new()
        }
    } else if is_up && has_guest {
        // The guest is left over from a migration that never reached its switchover.
        vec![ops::shutdown(name).into(), ops::startup(name).into()]
    } else if is_up {
        vec![ops::startup(name).into()]
    } else if has_guest {
        vec![ops::shutdown(name).into()]
    } else {
        Vec::new()
    };
    growth_repair_op(state, instance, &backends.disks).into_iter().chain(guest_repairs).collect()
}

/// The command that completes a failed `grow-disk`. Without a failed job, a disk that is too small
/// is a violation.
fn growth_repair_op(
    state: &ClusterState,
    instance: &Instance,
    disks: &[FakeDisk],
) -> Option<OpCode> {
    let disk = instance.disks.first()?;
    let grow = ops::grow(instance.name.as_str());
    let is_short = disks.iter().any(|found| found.disk == disk.uuid && found.size < disk.size);
    (is_short && has_failed(state, &grow.clone().into()))
        .then(|| InstanceGrowDisk { amount: disk.size, absolute: true, ..grow }.into())
}

fn has_failed(state: &ClusterState, op: &OpCode) -> bool {
    let mut failed = state.jobs.values().filter(|job| job.status() == JobStatus::Error);
    failed.any(|job| job.ops.iter().any(|record| record.input.op == *op))
}

impl SimCluster {
    /// Repairs instances as the watcher or an administrator would: restarts guests that were lost
    /// in a power failure, stops those whose shutdown failed, repeats partial removals, and cleans
    /// up after migrations. Returns a description of each repair that failed.
    ///
    /// # Panics
    /// When the records of the fake guests or disks cannot be read.
    pub async fn repair_instances(&self) -> Vec<String> {
        let running = self.guests().list_guests().await.expect("a store in memory");
        let disks = self.disks().disks().await.expect("a store in memory");
        let backends = BackendSnapshot { running, disks };
        let state = self.state();
        let mut violations = Vec::new();
        for instance in state.instances.values() {
            for op in repair_ops(&state, instance, &backends) {
                let end = self.client().submit_and_wait(op).await;
                if let Some(fault) = end.fault {
                    let name = &instance.name;
                    violations.push(format!("{name} cannot be put right: {}", fault.one_line()));
                }
            }
        }
        violations
    }
}
