//! The options of `gantry cluster qualify`.

use std::path::PathBuf;

use gantry_framework::parse::duration::parse_duration;
use gantry_framework::parse::keyval::{KeyValues, parse_named_key_values};
use gantry_framework::parse::number::whole_number;
use gantry_framework::parse::size::parse_size;
use gantry_framework::parse::template::parse_template;
use gantry_model::config::DiskTemplate;
use gantry_model::names::{NetworkName, NodeName, RepositoryName};
use gantry_model::units::{MiB, Millis};

use crate::run_id::RunId;

/// Test this cluster with small Linux guests that verify their data
///
/// On each node and storage, a guest keeps writing and verifying while its disk grows, while it
/// migrates, and after it was killed, reverted to a snapshot and restored from a backup. Guests on
/// each network send full-size packets from node to node. Others migrate between each pair of
/// processor types.
///
/// The command changes nothing that it has not created, and removes all of that, even if it is
/// killed. Progress goes to standard error. The report on standard output has no names or
/// addresses, so you can publish it. If a check fails, the exit code is 1.
///
/// Example: gantry cluster qualify --skip backups
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Test only these nodes
    #[arg(short, long = "node", value_name = "NODE,...", value_delimiter = ',')]
    pub(crate) nodes: Vec<NodeName>,
    /// Test only these kinds of storage, such as drbd
    #[arg(long = "storage", value_name = "NAME,...", value_delimiter = ',',
        value_parser = parse_template)]
    pub(crate) storages: Vec<DiskTemplate>,
    /// Test only these networks
    #[arg(long = "network", value_name = "NETWORK,...", value_delimiter = ',')]
    pub(crate) networks: Vec<NetworkName>,
    /// Leave out these parts
    #[arg(long, value_name = "PART,...", value_delimiter = ',')]
    pub(crate) skip: Vec<Part>,
    /// Also switch these nodes off, one at a time, to test automatic failover
    ///
    /// They must have power control and no instances. Each is switched on again afterwards.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    pub(crate) fence: Vec<NodeName>,
    /// List the checks, and change nothing
    #[arg(long)]
    pub(crate) plan: bool,
    /// Only remove what earlier runs have left
    #[arg(long, conflicts_with_all = ["plan", "fence"])]
    pub(crate) cleanup: bool,
    /// Use only these backup repositories; one with object lock is only used if it is named
    #[arg(long = "repository", value_name = "REPOSITORY,...", value_delimiter = ',')]
    pub(crate) repositories: Vec<RepositoryName>,
    /// Test only this hypervisor, with these parameters; can be repeated
    #[arg(short = 'H', long = "hypervisor", value_name = "HV[:KEY=VALUE,...]",
        value_parser = parse_named_key_values)]
    pub(crate) hypervisors: Vec<(String, KeyValues)>,
    /// Provider for the storage ext, which is skipped without one
    #[arg(long, value_name = "NAME")]
    pub(crate) provider: Option<String>,
    /// Amount of random data that each guest writes; it needs 192 MiB more than that as memory
    #[arg(long, value_name = "SIZE", default_value = "128M", value_parser = parse_size)]
    pub(crate) data_size: MiB,
    /// How many guests test storage at the same time
    #[arg(long, value_name = "N", default_value_t = 8,
        value_parser = whole_number::<usize>(1, 256, "a whole number from 1 to 256"))]
    pub(crate) parallel: usize,
    /// How long a guest may take to boot or to answer
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    pub(crate) timeout: Millis,
    /// Kernel of the guests, as ROOT/boot/vmlinuz-VERSION; the default is this machine's
    #[arg(long, value_name = "FILE")]
    pub(crate) kernel: Option<PathBuf>,
    /// Do not ask for confirmation of --fence and --cleanup
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Wait until standard input is closed, and clean up after this run unless it has done so
    #[arg(long, value_name = "RUN", hide = true)]
    pub(crate) cleanup_after: Option<RunId>,
}

/// A part of the qualification that can be left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    Storage,
    Migration,
    Snapshots,
    Backups,
    Networks,
}
