//! `gantry demo`: a three-node cluster on this machine's loopback interface, with real guests.
//!
//! The demo runs the same commands as a new operator would. It prints each command, runs it as a
//! separate process and shows its output. It waits for every result that it announces, and fails
//! if one does not occur. It needs no privileges and changes nothing outside its directory.

mod guests;
mod stage;
mod virtual_cluster;
mod web;

use std::path::{Path, PathBuf};

use gantry_daemon::DaemonError;
use gantry_model::params::HypervisorKind;
use guests::Guests;
use stage::Stage;
pub(crate) use virtual_cluster::virtual_cluster;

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
pub(crate) type Say<'a> = &'a mut (dyn FnMut(&str) + Send);

/// Runs the demo.
///
/// # Errors
/// Fails if a step fails or the user presses Ctrl-C. The cluster is torn down in that case too.
pub(crate) async fn demo(options: DemoOptions, say: Say<'_>) -> Result<(), DaemonError> {
    let mut stage = Stage::set_up(options.directory.as_deref(), 3)?;
    let mut shown = tokio::select! {
        biased;
        shown = show(&mut stage, say) => shown,
        _ = tokio::signal::ctrl_c() => Err(DaemonError::Input("interrupted".into())),
    };
    if shown.is_ok() && options.keep {
        shown = stage.keep(say).await;
        if shown.is_ok() {
            return Ok(());
        }
    }
    let cleared = stage.tear_down(say).await;
    shown.and(cleared)
}

async fn show(stage: &mut Stage, say: Say<'_>) -> Result<(), DaemonError> {
    let hypervisor = if Path::new(QEMU).exists() {
        HypervisorKind::Kvm
    } else {
        say(&format!("{QEMU} is missing: install the Debian package qemu-system-x86."));
        say("Continuing with the fake hypervisor, which runs no real guests.");
        HypervisorKind::Fake
    };
    stage.headline("A cluster of three nodes", say);
    stage.make_cluster(hypervisor, say).await?;
    let mut guests = Guests::new(hypervisor);
    guests.create(stage, say).await?;
    stage.headline("The cluster now", say);
    for command in [&["node", "list"][..], &["instance", "list"], &["job", "list"]] {
        stage.gantry(1, command, say).await?;
    }
    guests.remove_one(stage, say).await?;
    guests.survive(stage, say).await?;
    stage.headline("Done", say);
    Ok(())
}
