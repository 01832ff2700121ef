//! `gantry demo`: a three-node cluster on this machine's loopback interface, with real guests.
//!
//! The demo runs the same commands as a new operator would. It prints each command, runs it as a
//! separate process and shows its output. It waits for every result that it announces, and fails
//! if one does not occur. It needs no privileges and changes nothing outside its directory.

mod cluster;
mod guests;
mod virtual_cluster;
mod web;

use std::path::{Path, PathBuf};

use cluster::DemoCluster;
use gantry_daemon::DaemonError;
use gantry_model::params::HypervisorKind;
use guests::Guests;
pub(crate) use virtual_cluster::start_virtual_cluster;

/// Where QEMU is on Debian.
const QEMU: &str = "/usr/bin/qemu-system-x86_64";

/// Options of `gantry demo`.
#[derive(Clone, Debug, Default)]
pub(crate) struct DemoOptions {
    /// Directory of the cluster; a temporary one by default.
    pub directory: Option<PathBuf>,
    /// Leave the cluster running at the end, and print how to use it.
    pub keep: bool,
}

/// Callback that prints one line for the user.
pub(crate) type Printer<'a> = &'a mut (dyn FnMut(&str) + Send);

/// Runs the demo.
///
/// # Errors
/// Fails if a step fails or the user presses Ctrl-C. The cluster is torn down in that case too.
pub(crate) async fn run_demo(options: DemoOptions, print: Printer<'_>) -> Result<(), DaemonError> {
    let mut cluster = DemoCluster::set_up(options.directory.as_deref(), 3)?;
    let mut result = tokio::select! {
        biased;
        result = run_steps(&mut cluster, print) => result,
        _ = tokio::signal::ctrl_c() => Err(DaemonError::Input("interrupted".into())),
    };
    if result.is_ok() && options.keep {
        result = cluster.leave_running(print).await;
        if result.is_ok() {
            return Ok(());
        }
    }
    let teardown = cluster.tear_down(print).await;
    result.and(teardown)
}

async fn run_steps(cluster: &mut DemoCluster, print: Printer<'_>) -> Result<(), DaemonError> {
    let hypervisor = if Path::new(QEMU).exists() {
        HypervisorKind::Kvm
    } else {
        print(&format!("{QEMU} is missing: install the Debian package qemu-system-x86."));
        print("Continuing with the fake hypervisor, which runs no real guests.");
        HypervisorKind::Fake
    };
    cluster.print_heading("A cluster of three nodes", print);
    cluster.init_and_join(hypervisor, print).await?;
    let mut guests = Guests::new(hypervisor);
    guests.create(cluster, print).await?;
    cluster.print_heading("The cluster now", print);
    for command in [&["node", "list"][..], &["instance", "list"], &["job", "list"]] {
        cluster.run_on_node(1, command, print).await?;
    }
    guests.remove_one(cluster, print).await?;
    guests.survive_daemon_crash(cluster, print).await?;
    cluster.print_heading("Done", print);
    Ok(())
}
