//! Checks that QEMU and the programs for the firewall and for secure boot are installed.

use std::time::Duration;

use gantry_framework::machine::Finding;
use gantry_host::{Command, CommandError};
use gantry_wire::ErrorChain;

use super::{Host, failed, modules, ok, warning};

/// Debian's path, and the default of `kvm_path`.
pub(super) const QEMU: &str = "/usr/bin/qemu-system-x86_64";

/// The oldest major version that supports Gantry's command lines.
const QEMU_MAJOR_MIN: u32 = 5;

/// Timeout for a trivial command such as `--version`. If it takes longer, a disk is hanging.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks that QEMU is installed and recent enough.
pub(super) async fn check_qemu(host: &Host) -> Finding {
    const CHECK: &str = "qemu";
    let install = "install the Debian package qemu-system-x86, or use the fake hypervisor only";
    let command = Command::new(QEMU).args(["--version"]).timeout(COMMAND_TIMEOUT);
    let text = match host.runner.run(command).await {
        Ok(output) => output.text(),
        Err(CommandError::NotFound { .. }) => {
            return failed(CHECK, format!("{QEMU} is missing"), install);
        }
        Err(error) => return failed(CHECK, ErrorChain(&error).to_string(), install),
    };
    let first_line = text.lines().next().unwrap_or_default().to_owned();
    let version =
        first_line.split_whitespace().find(|word| word.starts_with(|c: char| c.is_numeric()));
    let major = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    match major {
        Some(major) if major >= QEMU_MAJOR_MIN => ok(CHECK, first_line),
        Some(_) => {
            failed(CHECK, first_line, format!("version {QEMU_MAJOR_MIN} or later is required"))
        }
        None => warning(CHECK, format!("{QEMU} says {first_line:?}"), "its version is not known"),
    }
}

/// Checks that the programs and the kernel module for anti-spoofing and rule sets are installed.
pub(super) async fn check_firewall(host: &Host) -> Finding {
    const CHECK: &str = "firewall";
    let install = "install the Debian packages nftables and conntrack";
    if !host.has_file("/usr/sbin/nft") {
        warning(CHECK, "nft is missing, so guests with addresses from a pool cannot start", install)
    } else if !host.has_file("/usr/sbin/conntrack") {
        warning(CHECK, "conntrack is missing, so guests with rule sets cannot start", install)
    } else if let Some(name) = modules::find_missing(host, &[modules::CONNTRACK_BRIDGE]).await.pop()
    {
        let found = format!("{name} not found, so guests with rule sets on a bridge cannot start");
        warning(CHECK, found, modules::ADVICE)
    } else {
        ok(CHECK, "nft, conntrack and nf_conntrack_bridge are installed")
    }
}

/// Checks that the program that enrolls secure boot certificates is installed.
pub(super) fn check_secure_boot(host: &Host) -> Finding {
    const CHECK: &str = "secure boot";
    if host.has_file("/usr/bin/virt-fw-vars") || host.has_file("/usr/local/bin/virt-fw-vars") {
        return ok(CHECK, "virt-fw-vars is installed");
    }
    warning(
        CHECK,
        "virt-fw-vars is missing, so guests cannot get Microsoft's certificates of 2023",
        "install the Debian package python3-virt-firmware; for Debian 12, see docs/profiles.md",
    )
}
