//! Known incompatibilities between QEMU versions in live migration.
//!
//! QEMU keeps the devices of a machine type the same in all versions, so a guest can normally move
//! to any version that has its machine type. This file lists the known exceptions.

use gantry_model::rpc::facts::CompatibleVersions;

/// Returns the versions to which a guest can migrate from `version`, such as `10.0.13`.
pub(crate) fn compatible_versions(version: &str) -> CompatibleVersions {
    // Tested with 10.0.13 and 11.1.3. The source reports success, and the target then exits with
    // "VQ 0 vring.num 1024 exceeds allocated max 256". Every guest has a virtio balloon.
    if version.starts_with("10.") {
        let reason = format!(
            "QEMU {version} gives virtio devices queues of 1024 entries, and QEMU 11 takes no more \
             than 256; stop the instance and start it on the new node"
        );
        return CompatibleVersions::Below { major: 11, reason };
    }
    CompatibleVersions::All
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_version_10_cannot_migrate_to_version_11() {
        assert!(matches!(
            compatible_versions("10.0.13"),
            CompatibleVersions::Below { major: 11, .. }
        ));
        assert_eq!(
            [compatible_versions("7.2.22"), compatible_versions("11.1.3")],
            [CompatibleVersions::All, CompatibleVersions::All]
        );
    }
}
