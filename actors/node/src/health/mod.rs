//! The node's part of `gnt-cluster verify`.
//!
//! The checks change nothing. The master decides whatever needs the configuration or another node.

mod lvm;
pub(crate) mod neighbors;
mod shared_locks;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use gantry_model::config::Volume;
use gantry_model::config::disks::{DiskTemplate, StoragePool};
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::facts::HEALTH_CHECK_TIMEOUT;
use gantry_model::units::MiB;
use gantry_model::verify::{Code, DiskDefect, HealthCheck, HealthReport, Problem};
use gantry_storage::{Storage as _, StorageError};
use gantry_wire::ErrorChain;

use self::neighbors::Neighbors;
use crate::env::NodeEnv;
use crate::hypervisor::ANSWER_TIMEOUT;
use crate::image::files::ImageFiles;
use crate::instance::GuestHost;
use crate::machine::Machine;
use crate::storage::unresponsive_problem;

/// How many disks are checked at once. A lower value takes too long with Ceph, which runs a program
/// for each disk; a higher one uses up the threads that jobs need.
const DISKS_AT_ONCE: usize = 4;

/// How long the storage checks may take. The master waits a little longer.
const STORAGE_TIMEOUT: Duration = HEALTH_CHECK_TIMEOUT.saturating_sub(Duration::from_secs(10));

/// Checks all backends at the same time, so that one that hangs does not hide the others' findings.
async fn check_storage(env: &Arc<NodeEnv>, check: &HealthCheck) -> HealthReport {
    let mut templates = BTreeSet::from([DiskTemplate::Plain]);
    templates.extend(check.pools.iter().map(StoragePool::template));
    templates.extend(check.disks.iter().map(|disk| disk.template()));
    let check = Arc::new(check.clone());
    let parts = templates.into_iter().map(|template| check_backend(env, template, &check));
    let mut findings = HealthReport::default();
    for part in futures_util::future::join_all(parts).await {
        for problem in part.problems {
            // Several templates share the volume group.
            if !findings.problems.contains(&problem) {
                findings.problems.push(problem);
            }
        }
        findings.disks.extend(part.disks);
        findings.unknown_volumes.extend(part.unknown_volumes);
        findings.leftovers.extend(part.leftovers);
        findings.san_devices.extend(part.san_devices);
        findings.san_volumes.extend(part.san_volumes);
        findings.unknown_replicas.extend(part.unknown_replicas);
        findings.device_sizes = findings.device_sizes.or(part.device_sizes);
        findings.drbd_version = findings.drbd_version.take().or(part.drbd_version);
        findings.lock_test = findings.lock_test.take().or(part.lock_test);
    }
    findings
}

/// Lets the backend's actor check it, and reports a backend that does not answer.
async fn check_backend(
    env: &Arc<NodeEnv>,
    template: DiskTemplate,
    check: &Arc<HealthCheck>,
) -> HealthReport {
    let Ok(storage) = env.storage_actors.get(template) else {
        // This only reports the pools and disks that need the missing backend.
        return examine_backend(env, template, check).await;
    };
    let own_env = Arc::clone(env);
    let own_check = Arc::clone(check);
    let examine = async move { examine_backend(&own_env, template, &own_check).await };
    let answer = storage.actor().check_health(examine.boxed());
    if let Ok(Ok(findings)) = tokio::time::timeout(STORAGE_TIMEOUT, answer).await {
        return findings;
    }
    let mut problem = unresponsive_problem(template, "its pools and disks could not be checked");
    if template.has_pool_parameters() {
        problem.code = Code::NodeStorage;
    }
    let disks = check.disks.iter().filter(|disk| examining_backend(disk) == template);
    let disks = disks.map(|disk| (disk.uuid, DiskDefect::Unknown(problem.text.clone()))).collect();
    HealthReport { problems: vec![problem], disks, ..HealthReport::default() }
}

/// The backend that looks for this disk. One listing of LVM serves all templates that use it.
fn examining_backend(disk: &Volume) -> DiskTemplate {
    if disk.template().is_on_lvm() { DiskTemplate::Plain } else { disk.template() }
}

/// Checks the pools and disks of one backend. On hung storage this never ends.
async fn examine_backend(
    env: &NodeEnv,
    template: DiskTemplate,
    check: &HealthCheck,
) -> HealthReport {
    let mut findings = HealthReport::default();
    check_pools(env, template, check, &mut findings).await;
    if template == DiskTemplate::Plain {
        lvm::examine(env, check, &mut findings).await;
    } else {
        check_non_lvm_disks(env, template, check, &mut findings).await;
    }
    if template == DiskTemplate::SharedFile {
        shared_locks::examine(env, check, &mut findings).await;
    }
    findings
}

pub(crate) async fn examine(
    host: &GuestHost,
    neighbors: &Neighbors,
    check: &HealthCheck,
) -> HealthReport {
    let env = &host.env;
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let answers = tokio::join!(
        check_storage(env, check),
        find_missing_files(env, check),
        neighbors.probe(env, check),
        crate::network::firewall::find_problem(&host.network),
        crate::network::private::find_problems(&host.network, check)
    );
    let (findings, missing_files, reachability, firewall_problem, network_problems) = answers;
    let mut findings = HealthReport {
        version,
        unreachable_neighbors: reachability.unreachable,
        bulk_fallbacks: reachability.fallbacks,
        ..findings
    };
    match missing_files {
        Ok(paths) => findings.missing_files = paths,
        Err(problem) => findings.problems.push(problem),
    }
    if env.machine.has_network() {
        findings.addresses = gantry_hv::network::private::list_host_addresses();
    }
    findings.problems.extend(firewall_problem);
    findings.problems.extend(network_problems);
    if check.watchdog {
        findings.problems.extend(host.fencing.find_problem());
    }
    check_hypervisors(env, check, &mut findings.problems).await;
    findings.guests_lacking_certificates = find_guests_lacking_certificates(env, check).await;
    let machine = Arc::clone(&env.machine);
    let state_dir = env.state_dir.clone();
    let task_check = check.clone();
    let examine = move || {
        let mut problems = machine.find_problems(&task_check, &state_dir);
        problems.extend(find_lost_images(&*machine, &task_check, &state_dir));
        problems
    };
    match env.run_quick("examine the machine", examine).await {
        Ok(problems) => findings.problems.extend(problems),
        Err(error) => findings.problems.push(failed_check(Code::NodeSetup, &ErrorChain(&error))),
    }
    match env.membership.read_expiry().await {
        Ok(expiry) => findings.certificate_expiry = expiry,
        Err(fault) => findings.problems.push(failed_check(Code::NodeSetup, &fault.one_line())),
    }
    if !check.hypervisors.is_empty() {
        match crate::os_script::read_definitions(env).await {
            Ok(definitions) => findings.definitions = definitions,
            Err(fault) => findings.problems.push(failed_check(Code::NodeOs, &fault.one_line())),
        }
    }
    HealthReport { time: env.now(), ..findings }
}

/// Only looks for the files: reading them would take too long.
fn find_lost_images(machine: &dyn Machine, check: &HealthCheck, state_dir: &Path) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (image, name) in &check.images {
        if !machine.has_file(&ImageFiles::new(state_dir, *image).copy_path()) {
            let text = format!("its copy of image {name} is missing");
            let fix = format!("run `gnt-image copy {name}`");
            problems.push(Problem::new(Code::NodeSetup, text, fix).error_if(false));
        }
    }
    problems
}

/// The files may be on a file server that hangs.
async fn find_missing_files(env: &NodeEnv, check: &HealthCheck) -> Result<Vec<String>, Problem> {
    let mut paths = Vec::from_iter(check.guest_files.iter().cloned());
    if paths.is_empty() {
        return Ok(paths);
    }
    let look = move || {
        paths.retain(|path| !std::path::Path::new(path).exists());
        paths
    };
    let found = env.run_on_remote_file("look for the files of guests", look).await;
    found.map_err(|error| failed_check(Code::NodeSetup, &ErrorChain(&error)))
}

fn failed_check(code: Code, reason: &dyn std::fmt::Display) -> Problem {
    Problem::new(code, reason.to_string(), "run `gantry doctor` there".to_owned())
}

/// Skips hypervisors that do not answer, because [`check_hypervisors`] reports them.
async fn find_guests_lacking_certificates(env: &NodeEnv, check: &HealthCheck) -> Vec<InstanceUuid> {
    let mut guests = Vec::new();
    for kind in &check.hypervisors {
        let Ok(handle) = env.hypervisor_actors.get(*kind) else { continue };
        if handle.fault().is_none() {
            let query = async { handle.hypervisor.guests_lacking_certificates().await };
            guests.extend(handle.guard(ANSWER_TIMEOUT, query).await.unwrap_or_default());
        }
    }
    guests
}

async fn check_hypervisors(env: &NodeEnv, check: &HealthCheck, problems: &mut Vec<Problem>) {
    for kind in &check.hypervisors {
        let reason = match env.hypervisor_actors.get(*kind) {
            Ok(handle) => {
                let facts = match handle.fault() {
                    Some(fault) => Err(fault),
                    None => handle.node_facts(ANSWER_TIMEOUT).await,
                };
                match facts {
                    Ok(facts) if facts.usable => continue,
                    Ok(facts) => facts.version,
                    Err(fault) => {
                        problems.push(failed_check(Code::NodeHv, &fault.one_line()));
                        continue;
                    }
                }
            }
            Err(error) => ErrorChain(&error).to_string(),
        };
        let others = check.hypervisors.iter().filter(|other| *other != kind);
        let fix = match others.map(ToString::to_string).collect::<Vec<_>>().join(",") {
            others if others.is_empty() => "run `gantry doctor` there".to_owned(),
            others => format!(
                "install it, or if no instance needs it, run `gnt-cluster modify \
                 --enabled-hypervisors {others}`"
            ),
        };
        let text = format!("hypervisor {kind} is not usable: {reason}");
        problems.push(Problem::new(Code::NodeHv, text, fix));
    }
    for name in &check.hypervisor_providers {
        if let Err(error) = env.hypervisors.check_provider(name) {
            let fix = "its instances need it: run the program that registers it there".to_owned();
            problems.push(Problem::new(Code::NodeHv, error.to_string(), fix));
        }
    }
}

async fn check_pools(
    env: &NodeEnv,
    backend: DiskTemplate,
    check: &HealthCheck,
    findings: &mut HealthReport,
) {
    for pool in check.pools.iter().filter(|pool| pool.template() == backend) {
        let examined = match env.storage_actors.for_background(backend) {
            Ok(storage) => storage.check_health(check, pool, findings).await,
            Err(error) => Err(error),
        };
        let Err(error) = examined else { continue };
        let (code, fix) = match (backend, &error) {
            (_, StorageError::PathNotAllowed { .. }) => {
                let list = env.state_dir.join("file-storage-paths");
                let directory = match pool {
                    StoragePool::Gluster(volume) => &volume.mount_point,
                    other => other.name(),
                };
                (
                    Code::NodeFileStoragePaths,
                    format!("run `echo {directory} >>{}` there", list.display()),
                )
            }
            _ if backend.has_pool_parameters() => {
                findings.problems.push(unusable_cluster_pool(pool, &error));
                continue;
            }
            (DiskTemplate::File, _) => (
                Code::NodeFileStoragePathUnusable,
                format!("move away whatever else has that name, and run `install -d {pool}` there"),
            ),
            (DiskTemplate::SharedFile, _) => {
                (Code::NodeSharedFileStoragePathUnusable, format!("run `mount {pool}` there"))
            }
            (DiskTemplate::Ext, _) => (
                Code::NodeSetup,
                "install the provider there, or run the program that registers it".to_owned(),
            ),
            _ => (
                Code::NodeLvm,
                format!(
                    "if `pvs` shows its devices there, repair them; on a new node, run `lvmstrap \
                     create --alldisks -g {pool}` there"
                ),
            ),
        };
        let text = format!("{pool} cannot hold disks: {}", ErrorChain(&error));
        findings.problems.push(Problem::new(code, text, fix));
    }
}

/// Leaves out the output of the tool that has failed. Ceph's has timestamps and addresses, so each
/// check would find a new problem.
fn unusable_cluster_pool(pool: &StoragePool, error: &StorageError) -> Problem {
    tracing::warn!(%pool, error = %ErrorChain(error), "a pool cannot hold disks");
    let text = format!("{pool} cannot hold disks: {error}");
    let (text, fix) = text.split_once("; ").unwrap_or((&text, "the node's log has the details"));
    Problem::new(Code::NodeStorage, text.to_owned(), fix.to_owned())
}

async fn check_non_lvm_disks(
    env: &NodeEnv,
    backend: DiskTemplate,
    check: &HealthCheck,
    findings: &mut HealthReport,
) {
    let mut lookups = Vec::new();
    // If the shared directory is not mounted, its disks must not count as lost, because the advice
    // for lost disks is to replace them with empty ones.
    let is_unmounted = |problem: &Problem| problem.code == Code::NodeSharedFileStoragePathUnusable;
    let is_unmounted = findings.problems.iter().any(is_unmounted);
    for disk in check.disks.iter().filter(|disk| examining_backend(disk) == backend) {
        lookups.push(async move { (disk, query_disk_size(env, disk).await) }.boxed());
    }
    let mut lookups = futures_util::stream::iter(lookups).buffered(DISKS_AT_ONCE);
    while let Some((disk, size)) = lookups.next().await {
        let defect = match size {
            Ok(None) if is_unmounted && disk.template() == DiskTemplate::SharedFile => {
                Some(DiskDefect::Unknown("the shared directory is not usable".to_owned()))
            }
            Ok(size) => find_defect(disk, size),
            Err(error) => Some(DiskDefect::Unknown(ErrorChain(&error).to_string())),
        };
        findings.disks.extend(defect.map(|defect| (disk.uuid, defect)));
    }
}

async fn query_disk_size(env: &NodeEnv, disk: &Volume) -> Result<Option<MiB>, StorageError> {
    let found = env.storage_actors.for_background(disk.template())?.find(disk).await?;
    Ok(found.map(|found| MiB(found.size_bytes >> 20)))
}

fn find_defect(disk: &Volume, size: Option<MiB>) -> Option<DiskDefect> {
    match size {
        None => Some(DiskDefect::Missing),
        Some(size) => (size != disk.size).then_some(DiskDefect::Size(size)),
    }
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::ImageUuid;

    use super::*;
    use crate::machine::ThisMachine;

    #[test]
    fn a_deleted_copy_of_an_image_is_reported() {
        let state_dir = tempfile::tempdir().expect("a directory");
        let image = ImageUuid(Default::default());
        let images = vec![(image, "netinst".parse().expect("valid"))];
        let check = HealthCheck { images, ..HealthCheck::default() };
        let is_reported = || {
            let problems = find_lost_images(&ThisMachine, &check, state_dir.path());
            problems.iter().any(|problem| problem.fix == "run `gnt-image copy netinst`")
        };
        let files = ImageFiles::new(state_dir.path(), image);
        files.create("raw").expect("created");
        assert!(!is_reported());
        std::fs::remove_file(files.copy_path()).expect("removed");
        assert!(is_reported());
    }
}
