//! Advice on the cluster's KVM defaults. It never makes `verify` fail.
//!
//! Ganeti also warns about an unset CPU type and machine type. Gantry chooses both so that guests
//! can migrate.

use gantry_model::config::Cluster;
use gantry_model::params::{DiskType, HypervisorKind, NicType, SecurityModel};

/// Ganeti's default migration bandwidth in MiB/s, a quarter of a gigabit link.
const GANETI_BANDWIDTH: u32 = 32;

/// `is_on_trial` leaves out the advice that an uncommitted adoption would refuse.
pub(super) fn assess(cluster: &Cluster, is_on_trial: bool) -> Vec<String> {
    if !cluster.enabled_hypervisors.contains(&HypervisorKind::Kvm) {
        return Vec::new();
    }
    let kvm = &cluster.hvparams.kvm;
    let is_public =
        |address: &str| !["", "127.0.0.1", "::1"].contains(&address) && !address.starts_with('/');
    let is_old_cpu = ["qemu32", "qemu64", "kvm32", "kvm64"].contains(&kvm.cpu_type.as_str());
    let is_root = kvm.security_model == SecurityModel::None;
    let rules = [
        (is_old_cpu, "guests lack most instructions of their processors", "cpu_type="),
        (kvm.cpu_type == "host", "guests migrate only between identical processors", "cpu_type="),
        (!kvm.vhost_net, "network traffic takes a detour through QEMU", "vhost_net=true"),
        (
            kvm.migration_bandwidth == GANETI_BANDWIDTH,
            "migrations use only 32 MiB/s, so those of busy guests may not finish",
            "migration_bandwidth=0",
        ),
        (
            kvm.disk_type != DiskType::Paravirtual,
            "emulated disks are slow",
            "disk_type=paravirtual",
        ),
        (
            kvm.nic_type != NicType::Paravirtual,
            "emulated interfaces are slow",
            "nic_type=paravirtual",
        ),
        (is_public(&kvm.vnc_bind_address) && !kvm.vnc_tls, "VNC is not encrypted", "vnc_tls=true"),
        (
            is_public(&kvm.spice_bind) && !kvm.spice_use_tls,
            "SPICE is not encrypted",
            "spice_use_tls=true",
        ),
        (is_root && !is_on_trial, "QEMU runs as root", "security_model=auto"),
    ];
    let advice =
        |(_, reason, value)| format!("kvm: {reason}; consider `gnt-cluster modify -H kvm:{value}`");
    rules.into_iter().filter(|(applies, ..)| *applies).map(advice).collect()
}
