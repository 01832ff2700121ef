//! `gantry demo`: a three-node cluster on this machine's loopback interface, with real guests.
//!
//! The demo runs the same commands as a new operator would. It prints each command, runs it as a
//! separate process and shows the essential lines of its output. It waits for every result that it
//! announces, and fails if one does not occur. It needs no privileges. Outside its directory, it
//! only writes a downloaded kernel and busybox to the user's cache.

mod cluster;
mod console;
mod download;
mod guests;
mod initramfs;
mod linux;
mod story;
mod virtual_cluster;
mod web;

use std::path::PathBuf;

use cluster::DemoCluster;
use gantry_daemon::DaemonError;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
pub(crate) use virtual_cluster::start_virtual_cluster;

/// Options of `gantry demo`.
#[derive(Clone, Debug, Default)]
pub(crate) struct DemoOptions {
    /// Directory of the cluster; a temporary one by default.
    pub directory: Option<PathBuf>,
    /// Leave the cluster running at the end, and print how to use it.
    pub keep: bool,
    /// Download nothing.
    pub offline: bool,
}

/// Callback that prints one line for the user.
pub(crate) type Printer<'a> = &'a mut (dyn FnMut(&str) + Send);

/// Runs the demo.
///
/// # Errors
/// Fails if a step fails or a signal interrupts it. The cluster is torn down in that case too.
pub(crate) async fn run_demo(options: DemoOptions, print: Printer<'_>) -> Result<(), DaemonError> {
    let started = Instant::now();
    let listen = |kind| signal(kind).map_err(DaemonError::context("listen for signals"));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hang_up = listen(SignalKind::hangup())?;
    let interrupted = || Err(DaemonError::context("run all steps")("interrupted"));

    let mut cluster = DemoCluster::set_up(options.directory.as_deref(), 3)?;
    let mut result = tokio::select! {
        biased;
        _ = interrupt.recv() => interrupted(),
        _ = terminate.recv() => interrupted(),
        _ = hang_up.recv() => interrupted(),
        result = story::tell(&mut cluster, &options, print) => result,
    };
    if result.is_ok() && options.keep {
        result = cluster.leave_running(print).await;
    }
    let ending = if result.is_ok() && options.keep {
        "The cluster keeps running.".to_owned()
    } else {
        if result.is_err() {
            print_heading("The demo ends early, and cleans up", print);
        }
        guests::remove_all(&cluster, print).await;
        result.and(cluster.tear_down(print).await)?;
        match &options.directory {
            Some(directory) => format!("The cluster's logs are in {}.", directory.display()),
            None => "The cluster and its directory have been removed.".to_owned(),
        }
    };
    print_heading(&format!("Done after {} seconds. {ending}", started.elapsed().as_secs()), print);
    Ok(())
}

fn print_heading(text: &str, print: Printer<'_>) {
    print("");
    print(&format!("== {text}"));
}
