//! The command-line arguments of `gantry ovf`.

use std::path::PathBuf;

use gantry_model::names::InstanceName;

/// The two directions of the converter.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum OvfCommand {
    /// Convert an OVF or OVA package, or a libvirt domain, to an export
    ///
    /// Reads packages of VMware, VirtualBox, oVirt, Ganeti and Gantry, and the output of `virsh
    /// dumpxml`. It lists what the guest will find changed. Options override the package.
    /// Afterwards, `gnt-backup import` creates the instance from the export.
    ///
    /// Example: gantry ovf import --name web1.example appliance.ova
    Import(Box<ImportArgs>),
    /// Convert an export to an OVF or OVA package
    ///
    /// The export must contain whole disks; create it with `gnt-backup export --raw`. Private OS
    /// parameters are left out.
    ///
    /// Example: gantry ovf export -f vmdk --ova /srv/ganeti/export/web1.example
    Export(ExportArgs),
}

/// The arguments of [`OvfCommand::Import`].
#[derive(Clone, Debug, clap::Args)]
pub struct ImportArgs {
    /// The .ovf, .ova or .xml file
    #[arg(value_name = "FILE")]
    pub(crate) package: PathBuf,
    /// Read the files of a libvirt domain at their paths below DIR, such as /
    ///
    /// By default they must be beside the XML. With this option the domain can name any file, so
    /// use it only if you trust the XML.
    #[arg(long, value_name = "DIR")]
    pub(crate) host_root: Option<PathBuf>,
    /// Name of the instance [default: the name in the package]
    #[arg(short, long)]
    pub(crate) name: Option<InstanceName>,
    /// Create the export in DIR/NAME [default: this node's directory of exports]
    #[arg(long, value_name = "DIR")]
    pub(crate) output_dir: Option<PathBuf>,
    /// OS of the instance; its scripts are not used to restore the disks
    #[arg(short, long, value_name = "OS")]
    pub(crate) os_type: Option<String>,
    /// OS parameters
    #[arg(short = 'O', long, value_name = "KEY=VALUE,...")]
    pub(crate) os_parameters: Option<String>,
    /// Backend parameters, for example memory=2G,vcpus=2
    #[arg(short = 'B', long, value_name = "KEY=VALUE,...")]
    pub(crate) backend_parameters: Option<String>,
    /// Hypervisor and its parameters, for example kvm:disk_type=ide
    #[arg(short = 'H', long, value_name = "NAME[:KEY=VALUE,...]")]
    pub(crate) hypervisor_parameters: Option<String>,
    /// Disk template to record; diskless leaves out all disks
    #[arg(short = 't', long, value_name = "TEMPLATE")]
    pub(crate) disk_template: Option<String>,
    /// Create an empty disk instead of converting the package's disks; keys: size, name, mode
    #[arg(long, value_name = "N:KEY=VALUE,...")]
    pub(crate) disk: Vec<String>,
    /// Replace the package's interfaces; keys: mac, ip, ip6, name, network, mode, link, vlan,
    /// antispoof, firewall
    #[arg(long, value_name = "N[:KEY=VALUE,...]")]
    pub(crate) net: Vec<String>,
    /// Leave out all network interfaces
    #[arg(long, conflicts_with = "net")]
    pub(crate) no_nics: bool,
    /// Tags of the instance, separated by commas
    #[arg(long, value_delimiter = ',')]
    pub(crate) tags: Vec<String>,
}

/// The arguments of [`OvfCommand::Export`].
#[derive(Clone, Debug, clap::Args)]
pub struct ExportArgs {
    /// The directory of the export, or its config.ini
    #[arg(value_name = "EXPORT")]
    pub(crate) export: PathBuf,
    /// Format of the disk images; VMware and VirtualBox need vmdk
    #[arg(short, long)]
    pub(crate) format: DiskFormat,
    /// Name of the machine and its files [default: the name of the instance]
    #[arg(short, long)]
    pub(crate) name: Option<InstanceName>,
    /// Directory for the package [default: the directory of the export]
    #[arg(long, value_name = "DIR")]
    pub(crate) output_dir: Option<PathBuf>,
    /// Pack all files into one .ova archive
    #[arg(long)]
    pub(crate) ova: bool,
    /// Compress the disk images with gzip
    #[arg(long)]
    pub(crate) compress: bool,
    /// Leave out what only Ganeti and Gantry can use: parameters, tags and firmware disks
    #[arg(long)]
    pub(crate) external: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum DiskFormat {
    Raw,
    Vmdk,
    Qcow2,
    // Accepted only so that the error can explain why it is not supported.
    #[value(hide = true)]
    Cow,
}

impl DiskFormat {
    /// QEMU's name, which is also the extension of the file.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Vmdk => "vmdk",
            Self::Qcow2 => "qcow2",
            Self::Cow => "cow",
        }
    }

    /// The value of `ovf:format`.
    pub(crate) fn uri(self) -> &'static str {
        match self {
            Self::Raw => "http://en.wikipedia.org/wiki/Byte",
            Self::Vmdk => {
                "http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized"
            }
            Self::Qcow2 | Self::Cow => "http://www.gnome.org/~markmc/qcow-image-format.html",
        }
    }
}
