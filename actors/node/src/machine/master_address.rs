//! Adds and removes the master IP on this machine, either with `ip` or with the operator's script,
//! which has the same interface as in Ganeti.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gantry_host::{Command, CommandRunner, FloatingIp, RealRunner, may_execute};
use gantry_model::config::MasterIp;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::search_paths::MASTER_IP_SCRIPTS;

/// How long the script may take. It talks to the kernel, and perhaps to a switch or a cloud API;
/// Ganeti's own script pings for two seconds. A lower value fails a slow script; a higher one
/// reports a hung one later.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// Adds the master IP to this machine, and removes it. Call one method at a time; each is
/// idempotent.
pub trait MasterAddress: Send + Sync + 'static {
    /// Adds the address and announces it to the neighbors. Where possible, the address expires
    /// after `lifetime`, because the daemon may no longer be there to remove it.
    fn acquire<'a>(
        &'a self,
        address: &'a MasterIp,
        lifetime: Duration,
    ) -> BoxFuture<'a, Result<(), Fault>>;

    /// Extends the address to `lifetime` from now. `announce` announces it to the neighbors again.
    fn renew<'a>(
        &'a self,
        address: &'a MasterIp,
        lifetime: Duration,
        announce: bool,
    ) -> BoxFuture<'a, Result<(), Fault>>;

    /// Removes the address.
    fn release<'a>(&'a self, address: &'a MasterIp) -> BoxFuture<'a, Result<(), Fault>>;
}

/// The network of this machine.
pub(crate) struct MachineAddress {
    runner: Arc<dyn CommandRunner>,
    scripts: Vec<PathBuf>,
}

impl Default for MachineAddress {
    fn default() -> Self {
        let scripts = MASTER_IP_SCRIPTS.iter().map(PathBuf::from).collect();
        Self { runner: Arc::new(RealRunner), scripts }
    }
}

fn to_floating_ip(address: &MasterIp) -> FloatingIp {
    let MasterIp { ip, netmask, netdev, .. } = address.clone();
    FloatingIp { ip, prefix: netmask, interface: netdev }
}

fn environment_fault(attempted: String, error: &(dyn std::error::Error + 'static)) -> Fault {
    Fault::from_error(FaultCode::EnvironmentError, attempted, error)
}

impl MachineAddress {
    async fn add_address(
        &self,
        address: &MasterIp,
        lifetime: Duration,
        announce: bool,
    ) -> Result<(), Fault> {
        let floating_ip = to_floating_ip(address);
        let added = floating_ip.acquire(self.runner.as_ref(), lifetime).await;
        let interface = added.map_err(|error| {
            environment_fault(format!("activate the master IP {}", address.ip), &error)
        })?;
        if announce && let Err(error) = floating_ip.announce(&interface) {
            // New lookups find the address; other hosts do once their neighbor entries expire.
            tracing::warn!(%error, interface, ip = %address.ip, "could not announce the master IP");
        }
        Ok(())
    }

    /// Runs the operator's script with `start` or `stop`.
    async fn run_script(&self, action: &str, address: &MasterIp) -> Result<(), Fault> {
        let attempted = || format!("{action} the master IP {} with your script", address.ip);
        let Some(script) = self.scripts.iter().find(|path| may_execute(path)) else {
            let paths: Vec<String> =
                self.scripts.iter().map(|path| path.display().to_string()).collect();
            let text = format!("no script to execute at {}", paths.join(" or "));
            return Err(Fault::new(FaultCode::EnvironmentError, text).context(attempted()));
        };
        let interface = to_floating_ip(address).find_interface(self.runner.as_ref()).await;
        let interface = interface.map_err(|error| environment_fault(attempted(), &error))?;
        let command = Command::new(script)
            .arg(action)
            .env("MASTER_NETDEV", interface)
            .env("MASTER_IP", address.ip.to_string())
            .env("MASTER_NETMASK", address.netmask.to_string())
            .env("CLUSTER_IP_VERSION", address.ip_version().to_string())
            .timeout(SCRIPT_TIMEOUT);
        let result = self.runner.run(command).await;
        result.map(drop).map_err(|error| environment_fault(attempted(), &error))
    }
}

impl MasterAddress for MachineAddress {
    fn acquire<'a>(
        &'a self,
        address: &'a MasterIp,
        lifetime: Duration,
    ) -> BoxFuture<'a, Result<(), Fault>> {
        if address.use_external_script {
            self.run_script("start", address).boxed()
        } else {
            self.add_address(address, lifetime, true).boxed()
        }
    }

    fn renew<'a>(
        &'a self,
        address: &'a MasterIp,
        lifetime: Duration,
        announce: bool,
    ) -> BoxFuture<'a, Result<(), Fault>> {
        if address.use_external_script {
            // The script's interface has no action for renewal.
            std::future::ready(Ok(())).boxed()
        } else {
            self.add_address(address, lifetime, announce).boxed()
        }
    }

    fn release<'a>(&'a self, address: &'a MasterIp) -> BoxFuture<'a, Result<(), Fault>> {
        if address.use_external_script {
            return self.run_script("stop", address).boxed();
        }
        async move {
            let released = to_floating_ip(address).release(self.runner.as_ref()).await;
            let attempted = || format!("deactivate the master IP {}", address.ip);
            released.map_err(|error| environment_fault(attempted(), &error))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const LIFETIME: Duration = Duration::from_secs(10);

    fn address() -> MasterIp {
        MasterIp {
            ip: "192.0.2.9".parse().expect("an address"),
            netmask: 24,
            netdev: Some("eth7".to_owned()),
            use_external_script: true,
        }
    }

    // covers: C265 C6
    #[tokio::test]
    async fn the_operators_script_gets_the_same_arguments_as_in_ganeti() {
        let dir = tempfile::tempdir().expect("a directory");
        let script = dir.path().join("master-ip-setup");
        let log = dir.path().join("said");
        let names = "MASTER_NETDEV MASTER_IP MASTER_NETMASK CLUSTER_IP_VERSION";
        let words: Vec<String> = names.split(' ').map(|name| format!("${name}")).collect();
        let text = format!("#!/bin/sh\necho $1 {} >> {}\n", words.join(" "), log.display());
        std::fs::write(&script, text).expect("written");
        let mode = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(&script, mode).expect("executable");
        let scripts = vec![dir.path().join("missing"), script];
        let machine = MachineAddress { scripts, ..MachineAddress::default() };
        machine.acquire(&address(), LIFETIME).await.expect("started");
        machine.renew(&address(), LIFETIME, true).await.expect("nothing to do");
        machine.release(&address()).await.expect("stopped");
        let log = std::fs::read_to_string(log).expect("it has run");
        assert_eq!(log, "start eth7 192.0.2.9 24 4\nstop eth7 192.0.2.9 24 4\n");
    }

    // covers: V35
    #[tokio::test]
    async fn a_missing_script_is_reported_with_the_searched_paths() {
        let scripts = vec!["/nowhere/a".into(), "/nowhere/b".into()];
        let machine = MachineAddress { scripts, ..MachineAddress::default() };
        let fault = machine.acquire(&address(), LIFETIME).await.expect_err("no script");
        let text = fault.one_line();
        assert!(text.contains("no script to execute at /nowhere/a or /nowhere/b"), "{text}");
    }
}
