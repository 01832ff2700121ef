//! Enums for the hypervisor parameters that accept one of a fixed set of words.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::value::{ParamKind, ParamRef, ParamType};

/// A parameter's value that is one of a fixed set of words.
pub(super) trait Choice {
    /// Accepts the words.
    const KIND: ParamKind;
    /// Also accepts the empty string, which is `None`.
    const OPTIONAL: ParamKind;
}

impl<T: Choice + ParamType> ParamType for Option<T> {
    fn as_param(&self) -> ParamRef<'_> {
        self.as_ref().map_or(ParamRef::Text(""), T::as_param)
    }

    fn from_param(value: ParamRef<'_>) -> Option<Self> {
        match value {
            ParamRef::Text("") => Some(None),
            word => T::from_param(word).map(Some),
        }
    }
}

macro_rules! choices {
    ($($(#[$attribute:meta])* $name:ident { $($variant:ident = $word:literal,)* })*) => { $(
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        $(#[$attribute])*
        pub enum $name {
            $($variant,)*
        }

        impl $name {
            /// The words of all values.
            pub const WORDS: &[&str] = &[$($word),*];

            /// The word that operators type.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                }
            }

            /// The inverse of [`Self::as_str`].
            #[must_use]
            pub fn from_name(word: &str) -> Option<Self> {
                match word {
                    $($word => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl Choice for $name {
            const KIND: ParamKind = ParamKind::Word(Self::WORDS);
            const OPTIONAL: ParamKind = ParamKind::Word(&["", $($word),*]);
        }

        impl ParamType for $name {
            fn as_param(&self) -> ParamRef<'_> {
                ParamRef::Text(self.as_str())
            }

            fn from_param(value: ParamRef<'_>) -> Option<Self> {
                match value {
                    ParamRef::Text(word) => Self::from_name(word),
                    ParamRef::Flag(_) | ParamRef::Number(_) => None,
                }
            }
        }
    )* };
}

choices! {
    /// The device that a KVM guest boots from.
    BootDevice {
        Cdrom = "cdrom",
        Disk = "disk",
        Floppy = "floppy",
        Network = "network",
    }

    /// How disks and CD drives appear in a KVM guest; `paravirtual` is virtio.
    ///
    /// Ganeti also accepts `mtd` and `sd`, which QEMU's PC machines lack, and `pflash`, which
    /// replaces the firmware with the disk.
    #[derive(Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[serde(rename_all = "kebab-case")]
    DiskType {
        Ide = "ide",
        Paravirtual = "paravirtual",
        Scsi = "scsi",
        ScsiBlock = "scsi-block",
        ScsiCd = "scsi-cd",
        ScsiGeneric = "scsi-generic",
        ScsiHd = "scsi-hd",
    }

    /// The asynchronous I/O backend: `aio` of `-blockdev` in qemu(1).
    DiskAio {
        IoUring = "io_uring",
        Native = "native",
        Threads = "threads",
    }

    /// The cache mode: `cache` of `-drive` in qemu(1).
    DiskCache {
        Default = "default",
        None = "none",
        Writeback = "writeback",
        Writethrough = "writethrough",
    }

    /// Whether discard requests reach the storage. `default` ignores them.
    DiskDiscard {
        Default = "default",
        Ignore = "ignore",
        Unmap = "unmap",
    }

    /// Which I/O errors pause the guest: `werror` of `-drive` in qemu(1).
    DiskErrorPolicy {
        Enospc = "enospc",
        Report = "report",
        Stop = "stop",
    }

    /// The firmware of a KVM guest.
    #[derive(Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[serde(rename_all = "kebab-case")]
    Firmware {
        Bios = "bios",
        Uefi = "uefi",
        UefiSecure = "uefi-secure",
    }

    /// Whether QEMU must use KVM, or must emulate.
    KvmFlag {
        Disabled = "disabled",
        Enabled = "enabled",
    }

    /// Whether a guest keeps running while its memory is copied.
    #[derive(Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[serde(rename_all = "kebab-case")]
    MigrationMode {
        Live = "live",
        NonLive = "non-live",
    }

    /// The network card of a KVM guest; `paravirtual` is virtio.
    #[derive(Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[serde(rename_all = "snake_case")]
    NicType {
        E1000 = "e1000",
        E1000Server = "e1000-82545em",
        E1000e = "e1000e",
        I82551 = "i82551",
        I82557b = "i82557b",
        I82559er = "i82559er",
        Ne2kIsa = "ne2k_isa",
        Ne2kPci = "ne2k_pci",
        Paravirtual = "paravirtual",
        Pcnet = "pcnet",
        Rtl8139 = "rtl8139",
        Vmxnet3 = "vmxnet3",
    }

    /// What happens when a guest reboots itself.
    RebootBehavior {
        Exit = "exit",
        Reboot = "reboot",
    }

    /// The SCSI controller of a KVM guest.
    #[derive(Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    #[serde(rename_all = "kebab-case")]
    ScsiController {
        Dc390 = "dc390",
        Lsi = "lsi",
        Lsi53c810 = "lsi53c810",
        Megasas = "megasas",
        Mptsas1068 = "mptsas1068",
        Pvscsi = "pvscsi",
        VirtioScsiPci = "virtio-scsi-pci",
    }

    /// How the user that QEMU runs as is chosen. See "Isolation" in `docs/kvm.md`.
    SecurityModel {
        Auto = "auto",
        None = "none",
        Pool = "pool",
        User = "user",
    }

    /// `image-compression` of `-spice` in qemu(1).
    SpiceImageCompression {
        AutoGlz = "auto_glz",
        AutoLz = "auto_lz",
        Glz = "glz",
        Lz = "lz",
        Off = "off",
        Quic = "quic",
    }

    /// When SPICE uses a compression that is meant for slow links.
    SpiceWanCompression {
        Always = "always",
        Auto = "auto",
        Never = "never",
    }

    /// `streaming-video` of `-spice` in qemu(1).
    SpiceStreamingVideo {
        All = "all",
        Filter = "filter",
        Off = "off",
    }

    /// The pointing device. A tablet reports absolute positions.
    UsbMouse {
        Mouse = "mouse",
        Tablet = "tablet",
    }

    /// `-vga` in qemu(1).
    GraphicsCard {
        Cirrus = "cirrus",
        None = "none",
        Qxl = "qxl",
        Std = "std",
        Virtio = "virtio",
        Vmware = "vmware",
    }

    /// The prefix of disk names in a Xen guest; see xen-vbd-interface(7).
    BlockdevPrefix {
        Hd = "hd",
        Sd = "sd",
        Xvd = "xvd",
    }

    /// `type` in xl.cfg(5), for guests without emulated hardware.
    XenGuestType {
        Pv = "pv",
        Pvh = "pvh",
    }

    /// Whether Xen emulates the time stamp counter; see xen-tscmode(7).
    TscMode {
        AlwaysEmulate = "always_emulate",
        Default = "default",
        Native = "native",
    }

    /// Whether an HVM guest can switch from emulated disks to Xen's drivers.
    XenDiskType {
        Ioemu = "ioemu",
        Paravirtual = "paravirtual",
    }

    /// The emulated network card of an HVM guest; `paravirtual` means none.
    XenNicType {
        E1000 = "e1000",
        Ne2kIsa = "ne2k_isa",
        Ne2kPci = "ne2k_pci",
        Paravirtual = "paravirtual",
        Rtl8139 = "rtl8139",
    }

    /// `soundhw` in xl.cfg(5).
    XenSoundCard {
        Ac97 = "ac97",
        Es1370 = "es1370",
        Hda = "hda",
        Sb16 = "sb16",
    }

    /// `type` in xl-network-configuration(5).
    VifType {
        Ioemu = "ioemu",
        Vif = "vif",
    }
}

impl DiskType {
    /// Whether the guest's SCSI commands go straight to a device of the node. They bypass QEMU's
    /// dirty bitmaps and filters.
    #[must_use]
    pub fn is_passthrough(self) -> bool {
        matches!(self, Self::ScsiBlock | Self::ScsiGeneric)
    }
}

impl ScsiController {
    /// Whether its bus has only eight ids, of which the controller uses one.
    #[must_use]
    pub fn is_narrow(self) -> bool {
        matches!(self, Self::Dc390 | Self::Lsi | Self::Lsi53c810 | Self::Mptsas1068)
    }
}
