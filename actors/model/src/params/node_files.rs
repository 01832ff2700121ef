//! The files that a guest's parameters name on its node.

use super::{HvParams, ParamRef};

const KVM_FILES: &[&str] = &[
    "kernel_path",
    "initrd_path",
    "cdrom_image_path",
    "cdrom2_image_path",
    "floppy_image_path",
    "vnc_password_file",
    "spice_password_file",
    "vnc_x509_path",
    "mem_path",
];

const XEN_FILES: &[&str] = &[
    "kernel_path",
    "initrd_path",
    "cdrom_image_path",
    "device_model",
    "vif_script",
    "vnc_password_file",
];

const XEN_BOOTLOADER_FILES: &[&str] = &["bootloader_path", "vif_script"];

impl HvParams {
    /// The files and directories that must exist on the node when the guest starts, each with the
    /// name of its parameter.
    #[must_use]
    pub fn node_files(&self) -> Vec<(&'static str, &str)> {
        let names = match self {
            Self::Kvm(_) => KVM_FILES,
            Self::XenPvm(params) if params.use_bootloader => XEN_BOOTLOADER_FILES,
            Self::XenPvm(_) | Self::XenHvm(_) => XEN_FILES,
            _ => &[],
        };
        // A drive of KVM can also name a stored ISO or a URL.
        let is_path = |text: &str| match self {
            Self::Kvm(_) => text.starts_with('/'),
            _ => !text.is_empty(),
        };
        let with_path = |name: &&'static str| match self.get(name)? {
            ParamRef::Text(path) if is_path(path) => Some((*name, path)),
            _ => None,
        };
        names.iter().filter_map(with_path).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::params::XenPvmParams;

    #[test]
    fn a_xen_guest_needs_either_its_kernel_or_its_boot_loader() {
        let with_kernel = XenPvmParams {
            kernel_path: "/kernel".into(),
            bootloader_path: "/loader".into(),
            ..XenPvmParams::default()
        };
        let with_loader = XenPvmParams { use_bootloader: true, ..with_kernel.clone() };
        assert_eq!(HvParams::from(with_kernel).node_files(), [("kernel_path", "/kernel")]);
        assert_eq!(HvParams::from(with_loader).node_files(), [("bootloader_path", "/loader")]);
    }
}
