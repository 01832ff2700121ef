//! The chroot hypervisor, whose guests are processes started by an init script in a chroot.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::{Command, Meter, ProcessIdentity};
use gantry_model::config::GuestSpec;
use gantry_model::params::{HvParams, HypervisorKind};
use gantry_model::units::MiB;

use super::sandbox;
use super::sandbox::{build_start_error, cgroup, main_cgroup, run_cgroup_io};
use crate::blocking::run_path_io;
use crate::error::HvError;
use crate::managed::{Driver, DriverFeatures, DriverState, Guest, ManagedConfig, poll_until};
use crate::network::reject_vlans;

/// Timeout for the guest's init script.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(120);

const CHROOT: &str = "/usr/sbin/chroot";

pub(super) struct Chroot {
    config: ManagedConfig,
}

fn init_script(guest: &Guest) -> &str {
    match &guest.spec.hvparams {
        HvParams::Chroot(params) => &params.init_script,
        _ => "",
    }
}

impl Chroot {
    pub(super) fn new(config: ManagedConfig) -> Self {
        Self { config }
    }

    async fn start(&self, guest: &Guest) -> Result<(), HvError> {
        let script = init_script(guest);
        let start = Command::new(CHROOT).arg(guest.dir.join("root")).args([script, "start"]);
        sandbox::launch(&self.config, guest, start).await?;
        let poll = || {
            let guest = guest.clone();
            run_path_io("read", guest.dir.clone(), move |_| Ok(sandbox::exit_code(&guest)))
        };
        let reason = match poll_until(SCRIPT_TIMEOUT, poll).await? {
            Some(0) => return Ok(()),
            Some(code) => {
                format!("mounting the disk or `{script} start` has failed with code {code}")
            }
            None => {
                format!("`{script} start` has not returned; it must start its services and exit")
            }
        };
        Err(build_start_error(guest, &reason).await)
    }

    /// Runs the init script with `stop`, then sends SIGTERM to the remaining processes.
    async fn stop(&self, guest: &Guest) -> Result<(), HvError> {
        let pids = || run_cgroup_io("read", main_cgroup(guest), |cgroup| cgroup.pids());
        let Some(pid) = pids().await?.first().copied() else { return Ok(()) };
        // Run the script in the guest's cgroup, so that it is killed with the guest if it hangs.
        let join = r#"echo $$ >"$0/cgroup.procs" && exec nsenter --mount --target "$@""#;
        let stop = Command::new(crate::managed::SHELL)
            .args(["-c", join])
            .arg(main_cgroup(guest).path())
            .args([&pid.to_string(), CHROOT])
            .arg(guest.dir.join("root"))
            .args([init_script(guest), "stop"])
            .timeout(SCRIPT_TIMEOUT);
        let stopped = self.config.run("run the guest's script", stop).await;
        for pid in pids().await? {
            if let Ok(Some(process)) = ProcessIdentity::from_pid(pid) {
                let _gone_or_killed_later = process.terminate();
            }
        }
        stopped.map(drop)
    }
}

impl Driver for Chroot {
    fn kind(&self) -> HypervisorKind {
        HypervisorKind::Chroot
    }

    /// No console: a shell in a chroot is a root shell on the node.
    fn features(&self) -> DriverFeatures<'_> {
        DriverFeatures { console: false, pause: false, migrator: None }
    }

    fn version(&self) -> BoxFuture<'_, Result<String, HvError>> {
        Box::pin(async { sandbox::check_node(&self.config).map(|()| "chroot".to_owned()) })
    }

    fn accelerator(&self) -> &'static str {
        "native"
    }

    fn occupied_bytes(&self, guest: &Guest) -> u64 {
        cgroup(guest).used_memory_bytes().unwrap_or_default()
    }

    fn meters<'a>(&'a self, guests: &'a [Arc<Guest>]) -> BoxFuture<'a, Vec<Option<Meter>>> {
        Box::pin(async { guests.iter().map(|guest| Some(Meter::Cgroup(cgroup(guest)))).collect() })
    }

    fn validate<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<Vec<String>, HvError>> {
        let warning =
            "a chroot uses the network of its node; its interfaces only reserve addresses";
        Box::pin(async {
            for nic in &spec.nics {
                reject_vlans(nic, "a chroot uses the network of its node")?;
            }
            Ok(spec.nics.first().map(|_| warning.to_owned()).into_iter().collect())
        })
    }

    fn create<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(sandbox::create(guest, Vec::new()))
    }

    fn run<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.start(guest))
    }

    fn observe<'a>(
        &'a self,
        guests: &'a [Arc<Guest>],
    ) -> BoxFuture<'a, Result<Vec<DriverState>, HvError>> {
        Box::pin(sandbox::observe(guests, |_| DriverState::Absent))
    }

    fn request_shutdown<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.stop(guest))
    }

    fn destroy<'a>(&'a self, guest: &'a Guest) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(sandbox::destroy(guest))
    }

    fn set_memory<'a>(&'a self, guest: &'a Guest, to: MiB) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(sandbox::set_memory(guest, to))
    }
}
