//! Compares a node with Ganeti's configuration, and checks that Gantry could run its guests.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use gantry_host::PathList;
use gantry_hv::ganeti::{GanetiGuest, NeedsRestart};
use gantry_hv::kvm::{KvmConfig, KvmHypervisor};
use gantry_hv::{Hypervisor, ManagedConfig, container, xen};
use gantry_model::config::machine::Devices;
use gantry_model::config::{DiskLocation, GuestSpec, Replica, Volume};
use gantry_model::ids::DiskUuid;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::params::HypervisorKind;
use gantry_storage::{GanetiReplica, Storage};
use gantry_wire::ErrorChain;
use serde::{Deserialize, Serialize};
use tokio::net::UdpSocket;

use super::{drbd, ganeti_host, gateway, lvm, state_dir};
use crate::config::import::RunningGuests;
use crate::error::{AdoptError, failed_to};
use crate::report::{Finding, Report};
use crate::{ganeti, journal};

/// A datagram can be lost, and the master may be busy. More attempts only delay the error.
const PROBES_MAX: u32 = 10;
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// What the configuration says about a node.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Inspection {
    pub(crate) name: NodeName,
    pub(crate) address: SocketAddr,
    pub(crate) master: NodeName,
    /// Where the master answers datagrams during the check.
    pub(crate) master_address: SocketAddr,
    pub(crate) hypervisors: Vec<HypervisorKind>,
    /// The instances whose primary node it is.
    pub(crate) guests: Vec<GuestSpec>,
    /// Their disks, and the node's secondary replicas.
    pub(crate) volumes: Vec<(InstanceName, Volume)>,
}

/// What a node has found.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct NodeSurvey {
    pub(crate) report: Report,
    pub(crate) running: RunningGuests,
    /// The disks whose DRBD replica runs here.
    pub(crate) active_replicas: Vec<DiskUuid>,
}

pub(super) async fn run(inspection: Inspection) -> Result<NodeSurvey, AdoptError> {
    // Even the list of guests is read from there.
    ganeti::check_guest_dirs()?;
    let mut survey = NodeSurvey::default();
    let node = format!("node {}", inspection.name);
    check_installation(&node, &inspection, &mut survey.report).await?;

    let names = ganeti_host().list_guests(&inspection.hypervisors).await;
    let mut names = names.map_err(failed_to("list Ganeti's guests"))?;
    for spec in &inspection.guests {
        if names.remove(spec.name.as_str()) {
            inspect_guest(spec, &mut survey);
        }
    }
    for name in names {
        let text = format!(
            "it runs {name}, but is not the primary node of such an instance; stop that guest, or \
             run `gnt-instance migrate --cleanup {name}`"
        );
        survey.report.obstacle(&node, text);
    }
    check_startable(&inspection.guests, &mut survey.report).await?;
    for (instance, volume) in &inspection.volumes {
        if matches!(volume.location, DiskLocation::Ext { .. }) && volume.location.is_userspace() {
            let text = "Gantry can start it only if its provider's URI is one of RBD; otherwise \
                        give its disks access=kernelspace first";
            survey.report.notice(format!("instance {instance}"), text);
        }
        let checked = check_volume(volume, &mut survey).await;
        survey
            .report
            .require(format!("instance {instance}, disk {} on {node}", volume.index), checked);
    }
    Ok(survey)
}

async fn check_installation(
    node: &str,
    inspection: &Inspection,
    report: &mut Report,
) -> Result<(), AdoptError> {
    report.require(node, ganeti::require_master(&inspection.master));
    if inspection.name != inspection.master && journal::read_stage()?.is_some() {
        report.obstacle(
            node,
            "an earlier adoption has not ended; run `gantry adopt hand-back` there",
        );
    }
    let state_dir = state_dir();
    if state_dir.has_node() || state_dir.has_log() || state_dir.has_journal() {
        report.obstacle(
            node,
            format!("{} has the state of an earlier cluster", state_dir.path().display()),
        );
    }
    if ganeti::run_program(&["systemctl", "cat", "gantry"]).await.is_err() {
        report.obstacle(
            node,
            "it lacks the service `gantry`; install the package, or run `gantry install`",
        );
    }
    if inspection.hypervisors.contains(&HypervisorKind::Kvm) {
        super::scripts::check(node, report).await;
    }
    for file in gateway::find_conflicts()? {
        report.obstacle(node, format!("Ganeti's file would replace {file}; move that away"));
    }
    if inspection.address != inspection.master_address {
        report.require(node, probe_master(inspection.address, inspection.master_address).await);
    }
    Ok(())
}

/// Firewalls of Ganeti clusters open this port for TCP only.
async fn probe_master(own: SocketAddr, master: SocketAddr) -> Result<(), AdoptError> {
    let socket = UdpSocket::bind(own).await.map_err(failed_to(format!("listen on UDP {own}")))?;
    for _ in 0..PROBES_MAX {
        let _maybe_filtered = socket.send_to(&[0], master).await;
        if let Ok(Ok(_)) = tokio::time::timeout(PROBE_TIMEOUT, socket.recv_from(&mut [0])).await {
            return Ok(());
        }
    }
    Err(AdoptError(format!(
        "it gets no answer from {master}; allow UDP on that port between all nodes"
    )))
}

fn inspect_guest(spec: &GuestSpec, survey: &mut NodeSurvey) {
    let mut devices = spec.machine.devices.clone();
    if let Err(reason) = plan_move(spec, &mut devices) {
        survey.report.restarts.push(Finding::new(format!("instance {}", spec.name), reason));
    }
    survey.running.insert(spec.instance, devices);
}

/// Replaces `devices` with those of the running guest, even if it cannot move.
fn plan_move(spec: &GuestSpec, devices: &mut Devices) -> Result<(), NeedsRestart> {
    if spec.hvparams.kind() != HypervisorKind::Kvm {
        return Err(NeedsRestart::not_kvm());
    }
    let unreadable = |error| NeedsRestart(ErrorChain(&error).to_string());
    let host = ganeti_host();
    let runtime = host.read_runtime(&spec.name).map_err(unreadable)?;
    *devices = runtime.devices(devices);
    match host.find_qemu(&GanetiGuest::from(spec)).map_err(unreadable)? {
        Some(qemu) => runtime.plan_adoption(spec, qemu.pid, find_device).map(drop),
        None => Err(NeedsRestart("it has just stopped".to_owned())),
    }
}

/// The device of a disk on its primary node, unless only attaching it would tell.
fn find_device(volume: &Volume) -> Option<PathBuf> {
    match &volume.location {
        DiskLocation::File { path }
        | DiskLocation::SharedFile { path }
        | DiskLocation::Blockdev { path } => Some(path.into()),
        DiskLocation::Plain { group, name, .. } => Some(format!("/dev/{group}/{name}").into()),
        DiskLocation::Drbd { link, .. } => Some(format!("/dev/drbd{}", link.minors()[0]).into()),
        _ => None,
    }
}

/// Asks the hypervisors, with the node's lists of allowed files but a state directory of their own.
async fn check_startable(guests: &[GuestSpec], report: &mut Report) -> Result<(), AdoptError> {
    let scratch = tempfile::tempdir_in("/run").map_err(failed_to("create a directory in /run"))?;
    let base = scratch.path().to_owned();
    let real = state_dir();
    let managed = ManagedConfig { base: base.clone(), ..ManagedConfig::new(real.path()) };
    let hypervisors: [Box<dyn Hypervisor>; 5] = [
        Box::new(KvmHypervisor::new(KvmConfig { base, ..KvmConfig::new(real.path()) })),
        Box::new(xen::pvm(managed.clone())),
        Box::new(xen::hvm(managed.clone())),
        Box::new(container::lxc(managed.clone())),
        Box::new(container::chroot(managed)),
    ];
    for spec in guests {
        let hypervisor = hypervisors.iter().find(|known| known.kind() == spec.hvparams.kind());
        if let Some(hypervisor) = hypervisor {
            let validated =
                hypervisor.validate(spec).await.map_err(failed_to("start it with Gantry"));
            report.require(format!("instance {}", spec.name), validated);
        }
    }
    Ok(())
}

async fn check_volume(volume: &Volume, survey: &mut NodeSurvey) -> Result<(), AdoptError> {
    let size_bytes = match &volume.location {
        DiskLocation::Drbd { .. } => return check_replica(volume, survey).await,
        DiskLocation::Plain { .. } => lvm()
            .find(volume)
            .await
            .map_err(failed_to("look for it"))?
            .map(|found| found.size_bytes),
        DiskLocation::File { path } | DiskLocation::SharedFile { path } => {
            let allowed =
                PathList::new(ganeti::STORAGE_PATHS).read().ok().flatten().unwrap_or_default();
            if !allowed.iter().any(|directory| PathBuf::from(path).starts_with(directory)) {
                return Err(AdoptError(format!("{} does not allow {path}", ganeti::STORAGE_PATHS)));
            }
            std::fs::metadata(path).ok().map(|file| file.len())
        }
        // Looking for the others would mount or attach them.
        _ => return Ok(()),
    };
    match size_bytes {
        None => Err(AdoptError(format!("{} does not exist", volume.location))),
        Some(bytes) if bytes < volume.size.bytes() => Err(AdoptError(format!(
            "it is smaller than {}; run `gnt-cluster repair-disk-sizes`",
            volume.size
        ))),
        Some(_) => Ok(()),
    }
}

async fn check_replica(volume: &Volume, survey: &mut NodeSurvey) -> Result<(), AdoptError> {
    let problem = match drbd().inspect_ganeti_replica(volume).await.map_err(failed_to("use it"))? {
        GanetiReplica::Inactive if survey.running.contains_key(&volume.instance) => {
            "DRBD does not run it; run `gnt-instance activate-disks`".to_owned()
        }
        GanetiReplica::Inactive => return Ok(()),
        GanetiReplica::InSync { is_primary: true }
            if volume.replica == Some(Replica::Secondary) =>
        {
            "its secondary replica is in use; run `gnt-instance migrate --cleanup`".to_owned()
        }
        GanetiReplica::InSync { .. } => {
            survey.active_replicas.push(volume.uuid);
            return Ok(());
        }
        GanetiReplica::Degraded => {
            "both replicas must be connected and up to date; see `gnt-instance info`".to_owned()
        }
    };
    Err(AdoptError(problem))
}
