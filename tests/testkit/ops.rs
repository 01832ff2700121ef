//! Constructors for the opcodes that tests use.

use std::collections::BTreeMap;
use std::path::Path;

use gantry_model::config::{DiskTemplate, JobPlacement};
use gantry_model::names::{GroupName, InstanceName, NodeName};
use gantry_model::opcodes::{
    ClusterSetParams, ClusterVerifyGroup, Compression, DiskRequest, GroupRename, GroupSetParams,
    InstanceActivateDisks, InstanceCreate, InstanceFailover, InstanceGrowDisk, InstanceMigrate,
    InstanceMove, InstanceReboot, InstanceRemove, InstanceReplaceDisks, InstanceSetParams,
    InstanceShutdown, InstanceStartup, InstanceSuspend, NodeRemove, NodeSetParams, RebootType,
    ReplaceMode, TestDelay,
};
use gantry_model::units::{MiB, Millis};
use gantry_sim::MachineNumber;

/// How long guests have to shut down.
const SHUTDOWN_TIMEOUT: Millis = Millis(120_000);

/// The name of a node.
#[must_use]
pub fn node_name(machine: MachineNumber) -> NodeName {
    NodeName::new(&format!("node{}.example", machine.0)).expect("a valid name")
}

/// The name of an instance.
///
/// # Panics
/// If `name` is not a valid instance name.
#[must_use]
pub fn instance_name(name: &str) -> InstanceName {
    InstanceName::new(name).expect("a valid name")
}

/// Creates an instance with one empty disk on the fake storage, and starts it.
#[must_use]
pub fn create(name: &str, primary: MachineNumber) -> InstanceCreate {
    InstanceCreate {
        pnode: Some(node_name(primary)),
        disks: vec![DiskRequest { size: MiB(64), ..DiskRequest::default() }],
        os_type: Some("noop".to_owned()),
        ..InstanceCreate::new(instance_name(name), DiskTemplate::Fake)
    }
}

/// Changes a creation so that the disk has a replica on `secondary`.
#[must_use]
pub fn mirrored(op: InstanceCreate, secondary: MachineNumber) -> InstanceCreate {
    InstanceCreate {
        snode: Some(node_name(secondary)),
        disk_template: DiskTemplate::FakeMirrored,
        ..op
    }
}

/// Like [`create`], but without disks, so that the instance can run on every node.
#[must_use]
pub fn create_diskless(name: &str, primary: MachineNumber) -> InstanceCreate {
    InstanceCreate {
        disk_template: DiskTemplate::Diskless,
        disks: Vec::new(),
        ..create(name, primary)
    }
}

/// Like [`create`], but copies `image` onto the disk.
#[must_use]
pub fn create_from_image(name: &str, primary: MachineNumber, image: &Path) -> InstanceCreate {
    let image = image.display().to_string();
    let osparams = BTreeMap::from([("os-image".to_owned(), image)]);
    InstanceCreate { osparams, ..create(name, primary) }
}

/// Starts an instance.
#[must_use]
pub fn startup(name: &str) -> InstanceStartup {
    InstanceStartup::new(instance_name(name))
}

/// Shuts an instance down.
#[must_use]
pub fn shutdown(name: &str) -> InstanceShutdown {
    InstanceShutdown {
        instance_name: instance_name(name),
        timeout: SHUTDOWN_TIMEOUT.into(),
        no_remember: false,
        force: false,
        ignore_offline_nodes: false,
        discard_memory: false,
    }
}

/// Suspends an instance to disk.
#[must_use]
pub fn suspend(name: &str) -> InstanceSuspend {
    InstanceSuspend { instance_name: instance_name(name) }
}

/// Restarts an instance.
#[must_use]
pub fn reboot(name: &str, reboot_type: RebootType) -> InstanceReboot {
    let instance_name = instance_name(name);
    let shutdown_timeout = SHUTDOWN_TIMEOUT.into();
    let ignore_secondaries = false;
    InstanceReboot { instance_name, reboot_type, shutdown_timeout, ignore_secondaries }
}

/// Stops an instance and starts it on its secondary node.
#[must_use]
pub fn failover(name: &str) -> InstanceFailover {
    InstanceFailover {
        instance_name: instance_name(name),
        shutdown_timeout: SHUTDOWN_TIMEOUT.into(),
        ignore_consistency: false,
        unattended: false,
        target_node: None,
        iallocator: None,
        ignore_ipolicy: false,
    }
}

/// Live-migrates an instance to its secondary node.
#[must_use]
pub fn migrate(name: &str) -> InstanceMigrate {
    InstanceMigrate::new(instance_name(name))
}

/// Replaces one replica of mirrored disks. `node` is only used as a new secondary node.
#[must_use]
pub fn replace_disks(name: &str, mode: ReplaceMode, node: MachineNumber) -> InstanceReplaceDisks {
    let remote_node = (mode == ReplaceMode::NewSecondary).then(|| node_name(node));
    let op = InstanceReplaceDisks::with_new_secondary(instance_name(name), node_name(node));
    InstanceReplaceDisks { mode, remote_node, ..op }
}

/// Converts a stopped instance to mirrored disks on `secondary`, or to unmirrored disks if `None`.
#[must_use]
pub fn convert(name: &str, secondary: Option<MachineNumber>) -> InstanceSetParams {
    let template = secondary.map_or(DiskTemplate::Fake, |_| DiskTemplate::FakeMirrored);
    InstanceSetParams {
        disk_template: Some(template),
        remote_node: secondary.map(node_name),
        ..InstanceSetParams::new(instance_name(name))
    }
}

/// Copies an instance whose disks are not mirrored to another node.
#[must_use]
pub fn move_to(name: &str, machine: MachineNumber) -> InstanceMove {
    InstanceMove {
        instance_name: instance_name(name),
        target_node: node_name(machine),
        live: false,
        compress: Compression::None,
        shutdown_timeout: SHUTDOWN_TIMEOUT.into(),
        ignore_ipolicy: false,
    }
}

/// Reconnects the replicas of an instance, and waits until they are in sync.
#[must_use]
pub fn resync(name: &str) -> InstanceActivateDisks {
    InstanceActivateDisks {
        instance_name: instance_name(name),
        wait_for_sync: true,
        ignore_consistency: false,
    }
}

/// Adds 1 MiB to the first disk of an instance.
#[must_use]
pub fn grow(name: &str) -> InstanceGrowDisk {
    InstanceGrowDisk {
        instance_name: instance_name(name),
        disk: 0,
        amount: MiB(1),
        absolute: false,
        wait_for_sync: true,
        ignore_ipolicy: false,
    }
}

/// Removes an instance.
#[must_use]
pub fn remove(name: &str) -> InstanceRemove {
    InstanceRemove {
        instance_name: instance_name(name),
        shutdown_timeout: SHUTDOWN_TIMEOUT.into(),
        ignore_failures: false,
        serial: None,
        use_bin: None,
    }
}

/// Grows a disk by `amount_mib`.
#[must_use]
pub fn grow_disk(instance: &str, disk: u32, amount_mib: u64) -> InstanceGrowDisk {
    InstanceGrowDisk {
        instance_name: instance_name(instance),
        disk,
        amount: MiB(amount_mib),
        absolute: false,
        wait_for_sync: true,
        ignore_ipolicy: false,
    }
}

/// Removes a node.
#[must_use]
pub fn remove_node(machine: MachineNumber) -> NodeRemove {
    NodeRemove { node_name: node_name(machine) }
}

/// A node modification without changes, for use with struct update syntax.
#[must_use]
pub fn modify_node(machine: MachineNumber) -> NodeSetParams {
    NodeSetParams::new(node_name(machine))
}

/// Makes a node a witness.
#[must_use]
pub fn witness(machine: MachineNumber) -> NodeSetParams {
    NodeSetParams { master_capable: Some(false), witness: Some(true), ..modify_node(machine) }
}

/// Sets which nodes run jobs.
#[must_use]
pub fn place_jobs(placement: JobPlacement) -> ClusterSetParams {
    ClusterSetParams { job_placement: Some(placement), ..ClusterSetParams::default() }
}

/// Changes the size of the candidate pool.
#[must_use]
pub fn set_pool_size(size: u32) -> ClusterSetParams {
    ClusterSetParams { candidate_pool_size: Some(size), ..ClusterSetParams::default() }
}

/// Sets how many jobs may run at the same time.
#[must_use]
pub fn set_max_running_jobs(max: u32) -> ClusterSetParams {
    ClusterSetParams { max_running_jobs: Some(max), ..ClusterSetParams::default() }
}

/// Renames a node group.
///
/// # Panics
/// If either name is invalid.
#[must_use]
pub fn rename_group(old: &str, new: &str) -> GroupRename {
    let name = |name| GroupName::new(name).expect("a valid name");
    GroupRename { group_name: name(old), new_name: name(new) }
}

/// Waits on the master, without locks.
#[must_use]
pub fn delay(duration_ms: u64) -> TestDelay {
    TestDelay { duration: Millis(duration_ms).into(), ..TestDelay::default() }
}

/// Waits on a node, under its lock.
#[must_use]
pub fn delay_on(machine: MachineNumber, duration_ms: u64) -> TestDelay {
    TestDelay {
        duration: Millis(duration_ms).into(),
        on_master: false,
        on_nodes: vec![node_name(machine)],
        no_locks: false,
        ..TestDelay::default()
    }
}

/// Examines all nodes of the default group, as `gnt-cluster verify --live --error-codes` does.
#[must_use]
pub fn verify_live() -> ClusterVerifyGroup {
    ClusterVerifyGroup {
        group_name: "default".parse().expect("a valid name"),
        debug_simulate_errors: false,
        error_codes: true,
        ignore_errors: Vec::new(),
        verbose: false,
        skip_checks: Vec::new(),
    }
}

/// Sets node parameters in the default group.
///
/// # Panics
/// Never: the name of the group is valid.
#[must_use]
pub fn set_node_parameters(parameters: &[(&str, &str)]) -> GroupSetParams {
    let texts = parameters.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
    let group = "default".parse().expect("valid");
    GroupSetParams { ndparams: Some(texts.collect()), ..GroupSetParams::new(group) }
}
