//! Shuts guests down cleanly when the host shuts down.
//!
//! A restart of the daemon leaves guests running. A shutdown of the host would kill them, so the
//! daemon asks them to shut down first. The master starts them again when the host is back.

use std::time::Duration;

use futures_util::StreamExt as _;
use gantry_host::{Command, CommandRunner, RealRunner};
use gantry_hv::{Hypervisor, HypervisorRegistry};
use gantry_model::fencing::AbsenceKind;
use gantry_model::rpc::report::GuestReport;
use gantry_node::MIGRATIONS_TIMEOUT;

use crate::service;

/// How long guests may take to shut down; the same as when a job stops one. A lower value kills
/// guests that are still writing data; a higher one lets an unresponsive guest delay the host.
const GUEST_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(120);

/// Extra time requested from the service manager, for killed guests and the daemon to exit.
const KILL_MARGIN: Duration = Duration::from_secs(60);

/// How long `systemctl` may take to report the system state.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether systemd is shutting the host down.
pub async fn is_host_shutting_down(runner: &dyn CommandRunner) -> bool {
    let command = Command::new("/usr/bin/systemctl")
        .args(["show", "--property=SystemState", "--value"])
        .timeout(SYSTEMCTL_TIMEOUT);
    // Without systemd the command fails, which counts as "no".
    runner.run(command).await.is_ok_and(|output| output.text().trim() == "stopping")
}

/// Finds out why the daemon is stopping, and asks the service manager for the time that this needs.
pub(crate) async fn begin_stop(follows_host_shutdown: bool) -> AbsenceKind {
    if !follows_host_shutdown || !is_host_shutting_down(&RealRunner).await {
        return AbsenceKind::DaemonStop;
    }
    let status = "announcing the shutdown, and waiting for guests to migrate";
    service::extend_stop_timeout(MIGRATIONS_TIMEOUT + KILL_MARGIN, status);
    AbsenceKind::Shutdown
}

/// Shuts all guests down concurrently and waits for them.
pub async fn shut_guests_down(hypervisors: &HypervisorRegistry) {
    let mut stopping = Vec::new();
    for hypervisor in hypervisors.iter() {
        match hypervisor.list().await {
            Ok(listing) => {
                stopping.extend(
                    listing.guests.into_iter().map(|guest| stop_guest(&**hypervisor, guest)),
                );
            }
            Err(error) => {
                let kind = hypervisor.kind();
                tracing::error!(%kind, %error, "guests could not be listed and are not shut down");
            }
        }
    }
    if stopping.is_empty() {
        return;
    }
    tracing::info!(n_guests = stopping.len(), "the machine is shutting down: stopping its guests");
    let status = format!("shutting down {} guests with the machine", stopping.len());
    service::extend_stop_timeout(GUEST_SHUTDOWN_TIMEOUT + KILL_MARGIN, &status);
    let n_stopping = stopping.len();
    let mut stopping = futures_util::stream::iter(stopping).buffer_unordered(n_stopping);
    while stopping.next().await.is_some() {}
}

async fn stop_guest(hypervisor: &dyn Hypervisor, guest: GuestReport) {
    let name = guest.name;
    match hypervisor.stop(guest.instance, GUEST_SHUTDOWN_TIMEOUT.into()).await {
        Ok(how) => tracing::info!(instance = %name, ?how, "a guest was shut down"),
        Err(error) => tracing::error!(instance = %name, %error, "a guest was not shut down"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gantry_host::ScriptedRunner;
    use gantry_hv::fake::{FakeGuestStore, FakeHypervisor};
    use gantry_model::config::GuestSpec;
    use gantry_model::ids::{InstanceUuid, RunEpoch};
    use gantry_model::names::InstanceName;
    use gantry_model::params::FakeParams;
    use gantry_model::units::MiB;
    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn detects_host_shutdown_through_systemd() {
        let command = "/usr/bin/systemctl show --property=SystemState --value";
        for (state, expected) in [("stopping\n", true), ("running\n", false)] {
            let runner = ScriptedRunner::new().expect_output(command, state);
            assert_eq!(is_host_shutting_down(&runner).await, expected, "{state}");
        }
        assert!(!is_host_shutting_down(&ScriptedRunner::new()).await, "no systemd");
    }

    fn guest(number: u128) -> GuestSpec {
        GuestSpec {
            instance: InstanceUuid(Uuid::from_u128(number)),
            name: InstanceName::new(&format!("web{number}")).expect("a name"),
            hvparams: FakeParams::default().into(),
            memory: MiB(1),
            vcpus: 1,
            disks: Vec::new(),
            nics: Vec::new(),
            epoch: RunEpoch(1),
            network_port: None,
            tags: Vec::new(),
            uid_pool: Vec::new(),
            limits: Default::default(),
            networks: Default::default(),
            machine: Default::default(),
            dimms: Vec::new(),
            balloon: None,
            cpu_level: 0,
            cloud_init: None,
            host_key_seed: Default::default(),
            pci_devices: Vec::new(),
            pci_pools: Default::default(),
            metadata: None,
        }
    }

    #[tokio::test]
    async fn all_guests_are_asked_to_shut_down() {
        let hypervisor = Arc::new(FakeHypervisor::new(&FakeGuestStore::in_memory(), "node1"));
        for number in 1..=3 {
            hypervisor.start(&guest(number), &[]).await.expect("starts");
        }
        shut_guests_down(&HypervisorRegistry::new().with(hypervisor.clone())).await;
        assert!(hypervisor.list().await.expect("lists").guests.is_empty());
    }
}
