//! Which versions of QEMU can take a running guest from which others.
//!
//! QEMU keeps the devices of a machine type the same in all versions, so a guest can go to any
//! version that has its machine type. What is known to fail all the same is here.

use gantry_model::facts::FittingVersions;
use gantry_model::objects::GuestSpec;
use gantry_model::params::KvmParams;

use crate::kvm::probe::Accelerator;

/// Where a guest can go that runs under this version, such as `10.0.13`.
pub(super) fn fitting(version: &str, spec: &GuestSpec, params: &KvmParams) -> FittingVersions {
    // Measured with 10.0.13 and 11.1.3. The first says that it has sent everything; the second then
    // ends with "VQ 0 vring.num 1024 exceeds allocated max 256".
    if version.starts_with("10.") && has_virtio(spec, params) {
        let why = format!(
            "QEMU {version} gives virtio devices queues of 1024 entries, and QEMU 11 takes no more \
             than 256; stop the instance and start it on the new node"
        );
        return FittingVersions::Below { major: 11, why };
    }
    FittingVersions::All
}

/// Whether QEMU of this major version would miss writes of the guest while it sends its memory.
/// Other emulated guests are protected by the size of their memory; see `command_line::memory`.
pub(super) fn misses_writes(major: u64, accelerator: Accelerator, params: &KvmParams) -> bool {
    major < 9 && accelerator == Accelerator::Tcg && !params.mem_path.is_empty()
}

fn has_virtio(spec: &GuestSpec, params: &KvmParams) -> bool {
    let is_virtio = |kind: &str| kind.starts_with("paravirtual") || kind.contains("virtio");
    let scsi_disks = params.disk_type.starts_with("scsi");
    (!spec.disks.is_empty() && is_virtio(&params.disk_type))
        || (!spec.disks.is_empty() && scsi_disks && is_virtio(&params.scsi_controller_type))
        || (!spec.nics.is_empty() && is_virtio(&params.nic_type))
        || (!params.cdrom_image_path.is_empty() && is_virtio(&params.cdrom_disk_type))
        || is_virtio(&params.vga)
        || params.use_guest_agent
        || is_virtio(&params.kvm_extra)
}

#[cfg(test)]
mod tests {
    use gantry_model::ids::{InstanceUuid, RunEpoch};
    use gantry_model::names::InstanceName;
    use gantry_model::units::MiB;
    use uuid::Uuid;

    use super::*;

    fn goes_to_11(version: &str, vga: &str) -> bool {
        let params = KvmParams { vga: vga.into(), ..KvmParams::default() };
        let spec = GuestSpec {
            instance: InstanceUuid(Uuid::from_u128(1)),
            name: InstanceName::new("web1").expect("a name"),
            hvparams: params.clone().into(),
            memory: MiB(16),
            vcpus: 1,
            disks: Vec::new(),
            nics: Vec::new(),
            epoch: RunEpoch(1),
            network_port: None,
            tags: Vec::new(),
            uid_pool: Vec::new(),
            networks: Default::default(),
            places: Default::default(),
        };
        fitting(version, &spec, &params) == FittingVersions::All
    }

    #[test]
    fn only_an_old_emulator_misses_writes_to_huge_pages() {
        let huge = KvmParams { mem_path: "/dev/hugepages".into(), ..KvmParams::default() };
        assert!(misses_writes(7, Accelerator::Tcg, &huge));
        assert!(!misses_writes(10, Accelerator::Tcg, &huge));
        assert!(!misses_writes(7, Accelerator::Kvm, &huge));
        assert!(!misses_writes(7, Accelerator::Tcg, &KvmParams::default()));
    }

    #[test]
    fn only_virtio_devices_of_version_10_keep_a_guest_from_version_11() {
        assert!(!goes_to_11("10.0.13", "virtio"));
        assert!(goes_to_11("10.0.13", "std"));
        assert!(goes_to_11("7.2.22", "virtio"));
        assert!(goes_to_11("11.1.3", "virtio"));
    }
}
