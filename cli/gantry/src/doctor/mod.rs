//! `gantry doctor`: checks that this machine has everything that a node needs.
//!
//! Each check is a function from a [`Host`] to one [`Finding`], and makes no lasting change.
//! Checks read files below a root directory and run programs through a `CommandRunner`, so that
//! tests can fake the machine.

mod clock;
mod daemon;
mod devices;
mod disks;
mod limits;
mod modules;
mod networks;
mod pci;
mod programs;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_daemon::{NodeFile, StateDir};
use gantry_framework::machine::{Finding, Verdict};
use gantry_host::{CommandRunner, RealRunner};
use gantry_hv::kvm::{ProbeError, try_kvm};
use gantry_model::config::DiskTemplate;

use self::limits::Limits;

/// Runs a test guest under KVM.
type KvmProbe = fn(&Host) -> BoxFuture<'_, Result<(), ProbeError>>;

/// The machine to check.
pub(crate) struct Host {
    /// The root directory: `/`, except in tests.
    root: PathBuf,
    runner: Arc<dyn CommandRunner>,
    state_dir: StateDir,
    /// `None` if this machine is not a node, or its node file is unreadable.
    node: Option<NodeFile>,
    /// Returns the wall clock time since the Unix epoch.
    clock: fn() -> Duration,
    kvm_probe: KvmProbe,
}

impl Host {
    /// The real machine that this process runs on.
    pub(crate) fn local(state_dir: StateDir, clock: fn() -> Duration) -> Self {
        // A separate check reports a damaged node file.
        let node = state_dir.load_node().ok().flatten();
        let root = "/".into();
        let runner = Arc::new(RealRunner);
        let kvm_probe: KvmProbe = |host| {
            let scratch =
                std::env::temp_dir().join(format!("gantry-doctor-{}", std::process::id()));
            let runner = host.runner.clone();
            let program = Path::new(programs::QEMU);
            Box::pin(async move { try_kvm(&*runner, program, &scratch).await })
        };
        Self { root, runner, state_dir, node, clock, kvm_probe }
    }

    /// Resolves an absolute path below the root directory.
    fn file(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    fn has_file(&self, path: &str) -> bool {
        self.file(path).exists()
    }

    fn is_node(&self, name: &str) -> bool {
        self.node.as_ref().is_some_and(|node| node.name.as_str() == name)
    }
}

fn ok(check: &'static str, found: impl Into<String>) -> Finding {
    Finding { check, verdict: Verdict::Ok, detail: found.into(), advice: None }
}

fn warning(check: &'static str, found: impl Into<String>, advice: impl Into<String>) -> Finding {
    let advice = Some(advice.into());
    Finding { check, verdict: Verdict::Warning, detail: found.into(), advice }
}

fn failed(check: &'static str, found: impl Into<String>, advice: impl Into<String>) -> Finding {
    Finding { verdict: Verdict::Failed, ..warning(check, found, advice) }
}

fn display_path(path: &Path) -> String {
    path.display().to_string()
}

/// Runs all checks, and reports each finding as soon as it is available.
pub(crate) async fn run_checks(host: &Host, report: &mut (dyn FnMut(Finding) + Send)) {
    report(programs::check_qemu(host).await);
    report(devices::check_kvm(host).await);
    report(devices::check_tun(host));
    report(devices::check_vhost_net(host));
    report(devices::check_bridges(host));
    report(programs::check_firewall(host).await);
    networks::check_private_networks(host).await.into_iter().for_each(&mut *report);
    report(modules::check_rate_limits(host).await);
    report(programs::check_secure_boot(host));
    report(devices::check_cgroup(host));
    report(pci::check_passthrough(host).await);
    let daemon = daemon::DaemonProbe::connect(host).await;
    let limits = Limits::read(daemon.pid());
    report(limits.check_open_files());
    report(limits.check_locked_memory());
    report(disks::check_state_dir(host));
    report(disks::check_free_space(host));
    report(disks::check_flush_latency(host));
    report(disks::check_file_storage(host));
    report(disks::check_allowed_paths(host));
    report(daemon::check_identity(host));
    report(daemon::check_certificates(host));
    report(daemon.check(host));
    report(daemon::check_address(host).await);
    report(clock::check_synchronisation(host).await);
    let (master, info) = daemon::check_master(daemon.client()).await;
    report(master);
    if let Some(info) = info {
        let cluster = &info.cluster;
        let nodes = daemon::query_online_nodes(daemon.client()).await;
        report(daemon::check_raft_members(&info, nodes.len()));
        report(daemon::check_guests(daemon.client()).await);
        if let Some(client) = daemon.client() {
            report(daemon::check_instances(client).await);
        }
        report(daemon::check_cluster_key(&info));
        report(daemon::check_watcher(host, &info));
        report(clock::check_skew_to_master(host, daemon.client(), &nodes).await);
        if cluster.enabled_disk_templates.contains(&DiskTemplate::SharedFile) {
            report(disks::check_shared_storage(cluster));
        }
        if cluster.enabled_disk_templates.iter().any(|template| template.is_on_lvm()) {
            report(disks::check_volume_group(host, cluster).await);
        }
    }
}

#[cfg(test)]
mod tests;
