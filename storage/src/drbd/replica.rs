//! Starts and connects a DRBD replica, and changes its role.
//!
//! Starting a replica neither resolves a split brain nor attaches failed storage. Both could
//! destroy the only good data, so they are left to the operator.

use std::time::Duration;

use gantry_model::config::{MirrorRole, MirrorState, ReplicaProblem};
use gantry_model::units::MiB;
use tokio::time::Instant;

use super::fencing::FENCING_ON;
use super::resource::{EXIT_NO_UP_TO_DATE_DISK, EXIT_REFUSED, Resource};
use super::status::{Connection, DiskState, NetworkSettings, Status};
use super::{DrbdStorage, options};
use crate::error::StorageError;

/// How often the kernel is polled for a state change.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How many times a connection that DRBD has refused is retried. More retries would delay the error
/// for a wrong option.
const CONNECT_RETRIES: u32 = 4;

/// How many times to try demoting a device that is still open, and the delay between attempts. udev
/// briefly opens devices that have just been written to.
const CLOSE_ATTEMPTS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(250);

impl DrbdStorage {
    /// Starts the replica if needed, and applies the current peer address and parameters. Does not
    /// change the role.
    pub(super) async fn start(&self, resource: &Resource<'_>) -> Result<(), StorageError> {
        let status = resource.define().await?;
        let is_new = !status.is_primary && status.connection == Connection::StandAlone;
        if status.disk != DiskState::Diskless {
            resource.set_disk_options().await?;
        } else if is_new {
            self.activate_volumes(resource).await?;
            resource.attach().await?;
        }
        connect(resource, &status, None).await
    }

    /// Polls until `is_done` returns true or the peer timeout expires. Returns the last status.
    pub(super) async fn wait(
        &self,
        resource: &Resource<'_>,
        is_done: impl Fn(&Status) -> bool,
    ) -> Result<Status, StorageError> {
        poll(resource, self.peer_timeout, is_done).await
    }

    /// Waits for the connection, because only the peer can tell whether this replica is outdated.
    pub(super) async fn await_peer(&self, resource: &Resource<'_>) -> Result<Status, StorageError> {
        self.wait(resource, |status| status.connection != Connection::Connecting).await
    }

    pub(super) async fn open(
        &self,
        resource: &Resource<'_>,
        shared: bool,
        force: bool,
    ) -> Result<(), StorageError> {
        self.start(resource).await?;
        let disk = resource.disk.uuid;
        let mut status = require_running_status(resource).await?;
        if !shared && !status.is_primary && status.peer_is_primary {
            // A peer that has just lost its power looks alive for up to two ping intervals.
            status =
                poll(resource, 2 * self.peer_timeout, |status| !status.peer_is_primary).await?;
        }
        if !status.is_primary {
            status = self.await_peer(resource).await?;
        }
        // DRBD itself would ping the peer, and go ahead if the link has just failed.
        match (shared, status.is_primary, status.peer_is_primary) {
            (false, true, true) => return Err(StorageError::StillShared { disk }),
            (false, false, true) => return Err(StorageError::InUseElsewhere { disk }),
            (true, false, _) => check_in_sync(resource, &status)?,
            _ => {}
        }
        connect(resource, &status, Some(shared)).await?;
        let has_source =
            status.connection == Connection::Connected && status.peer_disk == DiskState::UpToDate;
        if status.disk == DiskState::Inconsistent && !has_source {
            return Err(StorageError::Inconsistent { disk });
        }
        // Ask the arbiter first: a promotion without the peer already makes DRBD treat the replicas
        // as diverged.
        if !force && !status.is_primary && status.disk_problem().is_some() {
            self.arbiter.request_use(disk).await?;
        }
        if status.is_suspended && !status.is_primary {
            // The replica lost its peer while it was the idle side of a migration.
            resource.resume_io().await?;
        }
        match resource.promote(force).await {
            Err(StorageError::Drbd { status: Some(EXIT_NO_UP_TO_DATE_DISK), .. }) => {
                return Err(StorageError::Outdated { disk });
            }
            promoted => promoted?,
        }
        // The job records a forced promotion itself.
        let permitted = if force { Ok(()) } else { self.arbiter.request_use(disk).await };
        if permitted.is_err() && !status.is_primary {
            close(resource).await?;
        }
        permitted
    }

    /// Makes a replica the loser of a split brain.
    pub(super) async fn discard(&self, resource: &Resource<'_>) -> Result<(), StorageError> {
        close(resource).await?;
        self.start(resource).await?;
        if require_running_status(resource).await?.connection == Connection::Connected {
            return Ok(());
        }
        let endpoints = resource.resolve_endpoints().await?;
        let disconnected = resource.disconnect(&endpoints).await;
        // DRBD may have disconnected already.
        if require_running_status(resource).await?.connection != Connection::StandAlone {
            disconnected?;
        }
        resource.connect_discarding(&endpoints).await
    }

    pub(super) async fn query_mirror_state(
        &self,
        resource: &Resource<'_>,
    ) -> Result<MirrorState, StorageError> {
        let size = resource.disk.size;
        let Some(status) = resource.query_status().await?.filter(|status| status.minor.is_some())
        else {
            // The replica may have missed any number of writes while it was not running.
            let is_healthy =
                self.find_volumes(resource).await?.is_some_and(|volumes| volumes.is_healthy());
            let trouble = if is_healthy {
                ReplicaProblem::Disconnected
            } else {
                ReplicaProblem::StorageFailed
            };
            return Ok(MirrorState {
                role: None,
                in_sync: false,
                is_inconsistent: false,
                missing: size,
                trouble: Some(trouble),
            });
        };
        let role = if !status.is_primary {
            MirrorRole::Secondary
        } else if resource.query_network().await?.allows_two_primaries {
            MirrorRole::Shared
        } else {
            MirrorRole::Primary
        };
        let in_sync = status.disk == DiskState::UpToDate;
        let missing = match (in_sync, status.replica_problem()) {
            (true, _) => MiB(0),
            (false, None) => MiB(status.out_of_sync_kib.div_ceil(1024)),
            (false, Some(_)) => size,
        };
        Ok(MirrorState {
            role: Some(role),
            in_sync,
            is_inconsistent: status.disk == DiskState::Inconsistent,
            missing,
            trouble: status.replica_problem(),
        })
    }
}

/// Returns the first status that `is_done` accepts, or the last one before the timeout.
async fn poll(
    resource: &Resource<'_>,
    timeout: Duration,
    is_done: impl Fn(&Status) -> bool,
) -> Result<Status, StorageError> {
    let deadline = Instant::now() + timeout;
    loop {
        let status = require_running_status(resource).await?;
        if is_done(&status) || Instant::now() >= deadline {
            return Ok(status);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn require_running_status(
    resource: &Resource<'_>,
) -> Result<Status, StorageError> {
    let gone = || resource.error("use", "somebody has stopped it meanwhile".to_owned());
    resource.query_status().await?.ok_or_else(gone)
}

/// Checks that this replica is connected and up to date.
pub(super) fn check_in_sync(resource: &Resource<'_>, status: &Status) -> Result<(), StorageError> {
    let disk = resource.disk.uuid;
    match status.replica_problem() {
        Some(trouble) => Err(StorageError::ReplicaDegraded { disk, trouble }),
        None if status.disk != DiskState::UpToDate => Err(StorageError::Outdated { disk }),
        None => Ok(()),
    }
}

/// Connects to the configured peer. `shared` enables or disables dual-primary mode. With `None`, a
/// primary replica keeps its current setting.
pub(super) async fn connect(
    resource: &Resource<'_>,
    status: &Status,
    shared: Option<bool>,
) -> Result<(), StorageError> {
    let mut outcome = connect_once(resource, status, shared).await;
    // After a split brain, DRBD may disconnect between reading the status and the next command.
    for _ in 0..CONNECT_RETRIES {
        if !matches!(outcome, Err(StorageError::Drbd { status: Some(_), .. })) {
            break;
        }
        tokio::time::sleep(RETRY_DELAY).await;
        outcome = connect_once(resource, &require_running_status(resource).await?, shared).await;
    }
    outcome
}

async fn connect_once(
    resource: &Resource<'_>,
    status: &Status,
    shared: Option<bool>,
) -> Result<(), StorageError> {
    let endpoints = resource.resolve_endpoints().await?;
    if status.connection == Connection::StandAlone {
        return resource.connect(&endpoints, shared.unwrap_or(false)).await;
    }
    let network = resource.query_network().await?;
    let shared = shared.unwrap_or(status.is_primary && network.allows_two_primaries);
    if network.endpoints == endpoints {
        return set_network(resource, &network, shared).await;
    }

    if network.endpoints.iter().all(|endpoint| !endpoint.is_empty()) {
        resource.disconnect(&network.endpoints).await?;
    }
    resource.connect(&endpoints, shared).await
}

/// The kernel does not protect a handshake from option changes. So a replica that is waiting for
/// its peer is left alone if its options are right, and is reconnected otherwise.
async fn set_network(
    resource: &Resource<'_>,
    network: &NetworkSettings,
    shared: bool,
) -> Result<(), StorageError> {
    if require_running_status(resource).await?.connection != Connection::Connecting {
        return resource.set_network(&network.endpoints, shared).await;
    }
    if options::net_options(resource.link, shared).iter().all(|option| network.has_option(option)) {
        return Ok(());
    }
    resource.disconnect(&network.endpoints).await?;
    resource.connect(&network.endpoints, shared).await
}

/// Demotes a running replica to secondary. Also disables dual-primary mode, because replicas that
/// disagree about that setting refuse their next connection.
pub(super) async fn close(resource: &Resource<'_>) -> Result<(), StorageError> {
    let Some(status) = resource.query_status().await?.filter(|status| status.is_primary) else {
        return Ok(());
    };
    for _ in 0..CLOSE_ATTEMPTS {
        match resource.demote().await {
            Err(StorageError::Drbd { status: Some(EXIT_REFUSED), .. }) => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(error) => return Err(error),
            Ok(()) => {
                let network = resource.query_network().await?;
                if network.has_option(FENCING_ON) {
                    resource.disable_fencing(&status).await?;
                }
                if network.allows_two_primaries {
                    set_network(resource, &network, false).await?;
                }
                return Ok(());
            }
        }
    }
    Err(StorageError::InUse { name: resource.device().display().to_string() })
}

/// Removes a replica from the kernel.
pub(super) async fn stop(resource: &Resource<'_>) -> Result<(), StorageError> {
    close(resource).await?;
    match resource.query_status().await? {
        Some(_) => resource.down().await,
        None => Ok(()),
    }
}
