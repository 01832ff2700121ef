//! Checks of the devices and kernel features that guests use.

use std::fs::OpenOptions;
use std::io::ErrorKind;

use gantry_framework::machine::{Finding, Verdict};

use super::programs::QEMU;
use super::{Host, ok, warning};
use crate::bridges::list_bridges;

/// Tries to open a device for reading and writing.
fn open(host: &Host, path: &str) -> Result<(), ErrorKind> {
    let opened = OpenOptions::new().read(true).write(true).open(host.file(path));
    opened.map(drop).map_err(|error| error.kind())
}

fn check_device(
    host: &Host,
    check: &'static str,
    path: &str,
    consequence: &str,
    module: &str,
) -> Finding {
    match open(host, path) {
        Ok(()) => ok(check, format!("{path} can be used")),
        Err(ErrorKind::PermissionDenied) => warning(
            check,
            format!("{path} is not accessible to this user: {consequence}"),
            "run the daemon as root, or add its user to the group of the device",
        ),
        Err(_) => warning(
            check,
            format!("{path} cannot be used: {consequence}"),
            format!("load the kernel module with `modprobe {module}`, if the machine has it"),
        ),
    }
}

/// Checks that hardware virtualization works.
pub(super) async fn check_kvm(host: &Host) -> Finding {
    const CHECK: &str = "kvm";
    let consequence = "guests are emulated, many times slower";
    let device =
        check_device(host, CHECK, "/dev/kvm", consequence, "kvm_intel` or `modprobe kvm_amd");
    // The probe needs QEMU. Another check reports if it is missing.
    if device.verdict != Verdict::Ok || !host.has_file(QEMU) {
        return device;
    }
    match (host.kvm_probe)(host).await {
        Ok(()) => ok(CHECK, "a test guest runs with /dev/kvm"),
        Err(reason) => warning(
            CHECK,
            format!("/dev/kvm exists but does not work ({reason}): {consequence}"),
            "enable virtualization in the firmware or, in a virtual machine, nested \
             virtualization on its host",
        ),
    }
}

/// Checks that tap devices can be created, which bridged NICs need.
pub(super) fn check_tun(host: &Host) -> Finding {
    check_device(host, "tun", "/dev/net/tun", "guests cannot be connected to a bridge", "tun")
}

/// Checks that vhost-net is available, which speeds up guest networking.
pub(super) fn check_vhost_net(host: &Host) -> Finding {
    let consequence = "the network of guests is slower";
    check_device(host, "vhost_net", "/dev/vhost-net", consequence, "vhost_net")
}

/// Lists the bridges that NICs can use.
pub(super) fn check_bridges(host: &Host) -> Finding {
    const CHECK: &str = "bridges";
    let names = list_bridges(&host.file("/sys/class/net"));
    if names.is_empty() {
        ok(CHECK, "none; guests can use private networks")
    } else {
        ok(CHECK, names.join(", "))
    }
}

/// Checks that guests can run in their own cgroups.
pub(super) fn check_cgroup(host: &Host) -> Finding {
    const CHECK: &str = "cgroup";
    if !host.has_file("/sys/fs/cgroup/cgroup.controllers") {
        let advice = "boot with systemd.unified_cgroup_hierarchy=1; without it guests are only \
                      separated by process group";
        return warning(CHECK, "no unified hierarchy (version 2)", advice);
    }
    let has_systemd = host.has_file("/run/systemd/system");
    if has_systemd && host.has_file("/usr/bin/systemd-run") {
        ok(CHECK, "version 2, with systemd scopes")
    } else {
        ok(CHECK, "version 2, without systemd: guests share the daemon's cgroup")
    }
}
