//! The options of `burnin`, which match Ganeti's.

use gantry_framework::options::{Allocator, parse_allocator, parse_size_argument};
use gantry_framework::parse::arguments::{KeyValuesArgument, parse_key_values_argument};
use gantry_framework::parse::duration::parse_duration;
use gantry_framework::parse::keyval::{KeyValues, parse_named_key_values};
use gantry_framework::parse::size::parse_size;
use gantry_framework::parse::template::parse_template;
use gantry_model::config::DiskTemplate;
use gantry_model::names::{InstanceName, NodeName};
use gantry_model::opcodes::RebootType;
use gantry_model::units::{MiB, Millis};

/// Test a cluster by taking new instances through all operations
///
/// The instances are created, restarted, grown, migrated, exported, reinstalled and so on, and
/// removed at the end. After each phase they must be running. Phases that the disk template or the
/// hypervisor does not support are skipped, with the reason. Names that are in use are refused, so
/// existing instances are never touched.
///
/// Example: gantry cluster burnin -o debootstrap+default -t drbd test1.example test2.example
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Names for the new instances
    #[arg(value_name = "INSTANCE", required = true)]
    pub(super) names: Vec<InstanceName>,
    /// OS to install; not needed with -O os-image=FILE
    #[arg(short, long, value_name = "OS", required_unless_present = "os_parameters")]
    pub(super) os: Option<String>,
    /// OS parameters
    #[arg(short = 'O', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    pub(super) os_parameters: Option<KeyValuesArgument>,
    /// Hypervisor and its parameters
    #[arg(short = 'H', long, value_name = "HV[:KEY=VALUE,...]",
        value_parser = parse_named_key_values)]
    pub(super) hypervisor_parameters: Option<(String, KeyValues)>,
    /// Disk template
    #[arg(short = 't', long, value_name = "NAME", default_value = "drbd",
        value_parser = parse_template)]
    pub(super) disk_template: DiskTemplate,
    /// For the template ext: provider=NAME and its parameters
    #[arg(short = 'e', long, value_name = "KEY=VALUE,...",
        value_parser = parse_key_values_argument)]
    pub(super) ext_params: Option<KeyValuesArgument>,
    /// Size of each disk
    #[arg(long, value_name = "SIZE,...", value_delimiter = ',', default_value = "1G",
        value_parser = parse_size_argument)]
    pub(super) disk_size: Vec<MiB>,
    /// Amount by which each disk grows; 0 leaves it as it is
    #[arg(long, value_name = "SIZE,...", value_delimiter = ',', default_value = "128M",
        value_parser = parse_size)]
    pub(super) disk_growth: Vec<MiB>,
    /// Memory of each instance; overrides the next two options
    #[arg(long, value_name = "SIZE", value_parser = parse_size_argument)]
    pub(super) mem_size: Option<MiB>,
    /// Most memory of each instance
    #[arg(long, value_name = "SIZE", default_value = "256M", value_parser = parse_size_argument)]
    pub(super) maxmem_size: MiB,
    /// Least memory of each instance
    #[arg(long, value_name = "SIZE", default_value = "128M", value_parser = parse_size_argument)]
    pub(super) minmem_size: MiB,
    /// Virtual processors of each instance
    #[arg(long, value_name = "NUMBER", default_value = "3",
        value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) vcpu_count: u16,
    /// Nodes to use; the default is all that take instances
    #[arg(short, long, value_name = "NODE,...", value_delimiter = ',')]
    pub(super) nodes: Vec<NodeName>,
    /// Let this allocator choose the nodes of new instances
    #[arg(short = 'I', long, value_name = "NAME", value_parser = parse_allocator,
        conflicts_with = "nodes")]
    pub(super) iallocator: Option<Allocator>,
    /// Work on all instances at the same time
    #[arg(short, long)]
    pub(super) parallel: bool,
    /// Also rename each instance to this unused name and back
    #[arg(long, value_name = "INSTANCE")]
    pub(super) rename: Option<InstanceName>,
    /// Kinds of reboots: soft, hard and full
    #[arg(long, value_name = "TYPE,...", value_delimiter = ',', default_value = "soft,hard,full",
        value_parser = parse_reboot_type)]
    pub(super) reboot_types: Vec<RebootType>,
    /// Time for a guest to shut down before it is killed
    #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_duration)]
    pub(super) shutdown_timeout: Millis,
    /// After each phase, expect the name of each instance at http://NAME/hostname.txt
    #[arg(short = 'C', long)]
    pub(super) http_check: bool,
    /// Time for an instance to answer that request
    #[arg(long, value_name = "TIME", default_value = "15", value_parser = parse_duration)]
    pub(super) net_timeout: Millis,
    /// Do not remove the instances at the end
    #[arg(short = 'K', long)]
    pub(super) keep_instances: bool,
    /// Check that the names of the instances resolve
    #[arg(long)]
    pub(super) name_check: bool,
    /// Check that their addresses are not in use
    #[arg(long, requires = "name_check")]
    pub(super) ip_check: bool,
    /// Release locks early when disks are replaced
    #[arg(long)]
    pub(super) early_release: bool,
    /// Show the logs of the jobs
    #[arg(short, long)]
    pub(super) verbose: bool,
    /// Do not replace DRBD disks on the same nodes
    #[arg(long)]
    pub(super) no_replace1: bool,
    /// Do not move DRBD disks to another secondary node
    #[arg(long)]
    pub(super) no_replace2: bool,
    /// Do not fail over
    #[arg(long)]
    pub(super) no_failover: bool,
    /// Do not migrate
    #[arg(long)]
    pub(super) no_migrate: bool,
    /// Do not move instances with local disks
    #[arg(long)]
    pub(super) no_move: bool,
    /// Do not export and import
    #[arg(long)]
    pub(super) no_importexport: bool,
    /// Do not stop and start
    #[arg(long)]
    pub(super) no_startstop: bool,
    /// Do not reinstall
    #[arg(long)]
    pub(super) no_reinstall: bool,
    /// Do not reboot
    #[arg(long)]
    pub(super) no_reboot: bool,
    /// Do not rename instances to their own names
    #[arg(long)]
    pub(super) no_renamesame: bool,
    /// Do not activate and deactivate disks
    #[arg(long)]
    pub(super) no_activate_disks: bool,
    /// Do not add and remove a disk
    #[arg(long)]
    pub(super) no_add_disks: bool,
    /// Do not add and remove a network interface
    #[arg(long)]
    pub(super) no_add_nics: bool,
    /// Create the instances without a network interface
    #[arg(long)]
    pub(super) no_nics: bool,
    /// Ignored: Gantry has no confd yet
    #[arg(long)]
    pub(super) no_confd: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("the types are soft, hard and full")]
struct UnknownRebootType;

fn parse_reboot_type(word: &str) -> Result<RebootType, UnknownRebootType> {
    let known = RebootType::ALL.into_iter().find(|kind| kind.as_str() == word);
    known.ok_or(UnknownRebootType)
}
