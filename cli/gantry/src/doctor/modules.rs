//! Finds out which modules the running kernel has, without loading any.

use gantry_framework::machine::Finding;
use gantry_host::Command;

use super::programs::COMMAND_TIMEOUT;
use super::{Host, ok, warning};

/// The advice for a kernel that lacks a module.
pub(super) const ADVICE: &str = "boot a kernel that has it, such as Debian's linux-image-amd64";

const KERNEL_CONFIG: &str = "/proc/config.gz";

/// A kernel module.
pub(super) struct Module {
    name: &'static str,
    /// The option in the kernel's configuration.
    option: &'static str,
}

/// Connection tracking on bridges, which rule sets need.
pub(super) const CONNTRACK_BRIDGE: Module =
    Module { name: "nf_conntrack_bridge", option: "CONFIG_NF_CONNTRACK_BRIDGE" };

/// The driver that gives PCI devices to guests.
pub(super) const VFIO_PCI: Module = Module { name: "vfio-pci", option: "CONFIG_VFIO_PCI" };

const RATE_LIMITS: [Module; 4] = [
    Module { name: "sch_tbf", option: "CONFIG_NET_SCH_TBF" },
    Module { name: "sch_ingress", option: "CONFIG_NET_SCH_INGRESS" },
    Module { name: "cls_u32", option: "CONFIG_NET_CLS_U32" },
    Module { name: "act_police", option: "CONFIG_NET_ACT_POLICE" },
];

/// Checks that the kernel can limit the network rate of guests.
pub(super) async fn check_rate_limits(host: &Host) -> Finding {
    const CHECK: &str = "rate limits";
    let missing = find_missing(host, &RATE_LIMITS).await;
    if missing.is_empty() {
        return ok(CHECK, "the kernel has the modules for network limits");
    }
    let limits = if missing.contains(&"sch_tbf") { "network" } else { "outgoing network" };
    let names = missing.join(", ");
    warning(CHECK, format!("{names} not found, so guests cannot have {limits} limits"), ADVICE)
}

/// Returns the names of the modules that are not loaded, installed or built in.
pub(super) async fn find_missing(host: &Host, modules: &[Module]) -> Vec<&'static str> {
    // A file that cannot be read proves no module, and the finding says "not found".
    let read = |path: &str| std::fs::read_to_string(host.file(path)).unwrap_or_default();
    let release = read("/proc/sys/kernel/osrelease");
    let dir = format!("/lib/modules/{}", release.trim());
    let index = ["modules.dep", "modules.builtin"].map(|file| read(&format!("{dir}/{file}")));
    let config = read_kernel_config(host).await;
    let is_available = |Module { name, option }: &Module| {
        let file = format!("/{name}.ko");
        let built_in = format!("{option}=y");
        host.has_file(&format!("/sys/module/{}", name.replace('-', "_")))
            || index.iter().any(|list| list.contains(&file))
            || config.lines().any(|line| line == built_in)
    };
    modules.iter().filter(|module| !is_available(module)).map(|module| module.name).collect()
}

/// On a kernel without a module directory, only the configuration shows what is built in.
async fn read_kernel_config(host: &Host) -> String {
    if !host.has_file(KERNEL_CONFIG) {
        return String::new();
    }
    let command = Command::new("/bin/gzip").args(["-dc", KERNEL_CONFIG]).timeout(COMMAND_TIMEOUT);
    host.runner.run(command).await.map(|output| output.text()).unwrap_or_default()
}
