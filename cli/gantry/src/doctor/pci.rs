//! Checks that the machine can give PCI devices to guests.

use gantry_framework::machine::Finding;

use super::modules::{ADVICE, VFIO_PCI, find_missing};
use super::{Host, ok, warning};

const CHECK: &str = "pci passthrough";

/// Most nodes need no IOMMU, so its absence is only reported.
pub(super) async fn check_passthrough(host: &Host) -> Finding {
    let groups = std::fs::read_dir(host.file("/sys/kernel/iommu_groups"));
    let n_groups = groups.map_or(0, Iterator::count);
    if n_groups == 0 {
        return ok(
            CHECK,
            "not available; it needs VT-d or AMD-Vi in the firmware, and on Intel intel_iommu=on",
        );
    }
    if !find_missing(host, &[VFIO_PCI]).await.is_empty() {
        return warning(CHECK, "vfio-pci not found, so guests cannot have PCI devices", ADVICE);
    }
    // The kernel prefixes the name of each controller whose interrupts the IOMMU remaps.
    let interrupts = std::fs::read_to_string(host.file("/proc/interrupts")).unwrap_or_default();
    if !interrupts.contains(" IR-") {
        return warning(
            CHECK,
            "the IOMMU does not remap interrupts, so VFIO refuses to give devices to guests",
            "turn on interrupt remapping in the firmware, and remove intremap=off or noapic from \
             the kernel's command line",
        );
    }
    ok(CHECK, format!("{n_groups} IOMMU groups; `gantry pci scan` lists the devices"))
}
