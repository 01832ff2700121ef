//! Checks of the devices and kernel features that guests use.

use std::fs::OpenOptions;
use std::io::ErrorKind;

use gantry_framework::machine::{Finding, Verdict};

use super::programs::QEMU;
use super::{Subject, ok, warning};
use crate::bridges::bridges_in;

/// Tries to open a device for reading and writing.
fn open(subject: &Subject, path: &str) -> Result<(), ErrorKind> {
    let opened = OpenOptions::new().read(true).write(true).open(subject.file(path));
    opened.map(drop).map_err(|error| error.kind())
}

fn device(
    subject: &Subject,
    (check, path): (&'static str, &str),
    without: &str,
    module: &str,
) -> Finding {
    match open(subject, path) {
        Ok(()) => ok(check, format!("{path} can be used")),
        Err(ErrorKind::PermissionDenied) => warning(
            check,
            format!("{path} is not accessible to this user: {without}"),
            "run the daemon as root, or add its user to the group of the device",
        ),
        Err(_) => warning(
            check,
            format!("{path} cannot be used: {without}"),
            format!("load the kernel module with `modprobe {module}`, if the machine has it"),
        ),
    }
}

/// Checks that hardware virtualization works.
pub(super) async fn kvm(subject: &Subject) -> Finding {
    const CHECK: &str = "kvm";
    let without = "guests are emulated, many times slower";
    let device = device(subject, (CHECK, "/dev/kvm"), without, "kvm_intel` or `modprobe kvm_amd");
    // The probe needs QEMU. Another check reports if it is missing.
    if device.verdict != Verdict::Ok || !subject.is_there(QEMU) {
        return device;
    }
    match (subject.kvm_trial)(subject).await {
        Ok(()) => ok(CHECK, "a test guest runs with /dev/kvm"),
        Err(reason) => warning(
            CHECK,
            format!("/dev/kvm exists but does not work ({reason}): {without}"),
            "enable virtualization in the firmware or, in a virtual machine, nested \
             virtualization on its host",
        ),
    }
}

/// Checks that tap devices can be created, which bridged NICs need.
pub(super) fn tun(subject: &Subject) -> Finding {
    device(subject, ("tun", "/dev/net/tun"), "guests cannot be connected to a bridge", "tun")
}

/// Checks that vhost-net is available, which speeds up guest networking.
pub(super) fn vhost_net(subject: &Subject) -> Finding {
    let without = "the network of guests is slower";
    device(subject, ("vhost_net", "/dev/vhost-net"), without, "vhost_net")
}

/// Checks that the machine has a bridge.
pub(super) fn bridges(subject: &Subject) -> Finding {
    const CHECK: &str = "bridges";
    let found = bridges_in(&subject.file("/sys/class/net"));
    if found.is_empty() {
        warning(
            CHECK,
            "this machine has none",
            "create one for bridged interfaces, for example with `ip link add br0 type bridge`",
        )
    } else {
        ok(CHECK, found.join(", "))
    }
}

/// Checks that guests can run in their own cgroups.
pub(super) fn cgroup(subject: &Subject) -> Finding {
    const CHECK: &str = "cgroup";
    if !subject.is_there("/sys/fs/cgroup/cgroup.controllers") {
        let advice = "boot with systemd.unified_cgroup_hierarchy=1; without it guests are only \
                      separated by process group";
        return warning(CHECK, "no unified hierarchy (version 2)", advice);
    }
    let has_systemd = subject.is_there("/run/systemd/system");
    if has_systemd && subject.is_there("/usr/bin/systemd-run") {
        ok(CHECK, "version 2, with systemd scopes")
    } else {
        ok(CHECK, "version 2, without systemd: guests share the daemon's cgroup")
    }
}
