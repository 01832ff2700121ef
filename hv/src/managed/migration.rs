//! Live migration of managed guests. Each node's record of the guest determines whether that node
//! may run it; a [`Migrator`] only transfers its memory.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gantry_host::fs::durable;
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::rpc::calls::{CallOutcome, Recovery};
use gantry_model::rpc::facts::MovableGuest;
use gantry_wire::ErrorChain;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::driver::{Driver, DriverState, Migrator};
use super::hypervisor::{Managed, check_epoch};
use super::lifecycle::GuestLock;
use super::record::{self, Guest, Phase, RECEIVED_FILE};
use crate::blocking::run_path_io;
use crate::contract::epoch::{outcome_for_other_epoch, unknown_outcome};
use crate::contract::migration::{
    Endpoint, LiveMigration, MigrationChannel, MigrationIntent, OutgoingMigration,
};
use crate::contract::{Device, GuestChange};
use crate::error::HvError;
use crate::shutdown_timeout::DeadlineState;

/// The file name of the socket for an incoming migration. It is short, because the path of a socket
/// has at most 107 bytes.
const INCOMING_SOCKET: &str = "in";

/// How long to wait for the connection. It is already open by then, so this only covers a busy
/// node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the devices of a guest may take to come up after its memory has arrived.
const LOAD_TIMEOUT: Duration = Duration::from_secs(120);

/// Why an accepted guest cannot execute on this node.
#[derive(Clone, Debug, thiserror::Error)]
enum IncomingError {
    #[error("nothing was sent")]
    NothingSent,
    #[error(transparent)]
    NotReceived(Arc<HvError>),
    #[error("it was not loaded within {} s", LOAD_TIMEOUT.as_secs())]
    NotLoaded,
    #[error("the daemon was restarted meanwhile")]
    DaemonRestarted,
    #[error("it has disappeared")]
    Disappeared,
}

#[derive(Debug)]
enum Stage {
    Waiting,
    Receiving,
    Finished(Result<(), IncomingError>),
}

/// The task that receives a guest.
pub(super) struct IncomingMigration {
    task: JoinSet<()>,
    stage: watch::Receiver<Stage>,
}

impl IncomingMigration {
    fn spawn(driver: Arc<dyn Driver>, guest: Arc<Guest>, listener: UnixListener) -> Self {
        let (stage_sender, stage) = watch::channel(Stage::Waiting);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let received = async {
                let path = guest.dir.join(INCOMING_SOCKET);
                let accepted = listener.accept().await;
                let (stream, _) = accepted.map_err(|source| HvError::Io {
                    attempt: "accept on",
                    path,
                    source,
                })?;
                drop(listener);
                stage_sender.send_replace(Stage::Receiving);
                require_migrator(&*driver)?.receive(&guest, stream).await?;
                run_path_io("write", guest.dir.join(RECEIVED_FILE), |path| std::fs::write(path, ""))
                    .await
            };
            let result =
                received.await.map_err(|error| IncomingError::NotReceived(Arc::new(error)));
            stage_sender.send_replace(Stage::Finished(result));
        });
        Self { task, stage }
    }

    /// Returns the reason for the exit record if receiving the guest has failed.
    pub(super) fn failure(&self) -> Option<String> {
        match &*self.stage.borrow() {
            Stage::Finished(Err(error)) => Some(ErrorChain(error).to_string()),
            Stage::Finished(Ok(())) | Stage::Waiting | Stage::Receiving => None,
        }
    }

    pub(super) async fn cancel(mut self) {
        self.task.shutdown().await;
    }

    async fn wait(&mut self) -> Result<(), IncomingError> {
        let connected = self.stage.wait_for(|stage| !matches!(stage, Stage::Waiting));
        if tokio::time::timeout(CONNECT_TIMEOUT, connected).await.is_err() {
            return Err(IncomingError::NothingSent);
        }
        let finished = self.stage.wait_for(|stage| matches!(stage, Stage::Finished(_)));
        match tokio::time::timeout(LOAD_TIMEOUT, finished)
            .await
            .ok()
            .and_then(Result::ok)
            .as_deref()
        {
            Some(Stage::Finished(result)) => result.clone(),
            _ => Err(IncomingError::NotLoaded),
        }
    }
}

fn require_migrator(driver: &dyn Driver) -> Result<&dyn Migrator, HvError> {
    let unsupported = HvError::Unsupported { kind: driver.kind(), what: "move running guests" };
    driver.features().migrator.ok_or(unsupported)
}

impl Managed {
    async fn accept_guest(&self, spec: &GuestSpec, disks: &[Device]) -> Result<Endpoint, HvError> {
        let socket = self.core.dir(spec.instance).join(INCOMING_SOCKET);
        let (mut locked, current) = self.core.lock(spec.instance).await?;
        if let Some((guest, _)) = current {
            return check_epoch(&guest, spec.epoch).map(|_| Endpoint::Socket(socket));
        }
        let guest =
            locked.record_start(self.core.plan(spec, disks, Phase::Arriving).await?).await?;
        let listening = run_path_io("listen on", socket.clone(), |path| {
            durable::remove(&path.with_file_name(RECEIVED_FILE))?;
            durable::remove(path)?;
            UnixListener::bind(path)
        });
        match listening.await {
            Ok(listener) => {
                let driver = Arc::clone(&self.core.driver);
                locked.live.incoming = Some(IncomingMigration::spawn(driver, guest, listener));
                Ok(Endpoint::Socket(socket))
            }
            Err(error) => locked.terminate(&guest, DriverState::Absent, "").await.and(Err(error)),
        }
    }

    async fn migrate_guest(
        &self,
        mut migration: OutgoingMigration,
        channel: &dyn MigrationChannel,
    ) -> Result<(), HvError> {
        let instance = migration.instance;
        let guest = match self.core.lock(instance).await?.1 {
            Some((guest, _)) if guest.phase == Phase::Moved => return Ok(()),
            Some((guest, DriverState::Running)) => guest,
            Some(_) => {
                let reason =
                    "it is paused, or an interrupted migration has suspended it".to_owned();
                return Err(HvError::NotSent { instance, reason });
            }
            None => return Err(HvError::NotRunning { instance }),
        };
        if migration.timeout.state() == DeadlineState::Canceled {
            return Err(HvError::MigrationCanceled { instance });
        }
        let stream = channel.open().await?;
        let sent = require_migrator(&*self.core.driver)?.send(&guest, migration, stream).await;
        let (mut locked, current) = self.core.lock(instance).await?;
        let Some((guest, state)) = current else {
            return sent.and(Err(HvError::NotRunning { instance }));
        };
        match sent {
            Ok(sent) if state != DriverState::Running => {
                locked.enter_phase(&guest, Phase::Moved).await?;
                locked.live.sent_guard = Some(sent);
                Ok(())
            }
            Ok(_) => {
                Err(HvError::NotSent { instance, reason: "it runs again on this node".into() })
            }
            Err(error) => {
                if let Err(error) = self.core.driver.run(&guest).await {
                    // The job resumes the guest when it rolls back, and reports if that fails too.
                    tracing::warn!(%instance, %error, "cannot resume a guest that was not sent");
                }
                Err(error)
            }
        }
    }

    async fn resume_guest(&self, instance: InstanceUuid, epoch: RunEpoch) -> Result<(), HvError> {
        let (mut locked, current) = self.core.lock(instance).await?;
        let Some((guest, state)) = current else {
            return match record::read_exit(&self.core.dir(instance)).await? {
                Some(ended) if ended.epoch == epoch && ended.executed => Ok(()),
                Some(ended) if ended.epoch == epoch => {
                    Err(HvError::NotArrived { instance, reason: ended.detail })
                }
                _ => Err(HvError::NotAccepted { instance, epoch }),
            };
        };
        match check_epoch(&guest, epoch)? {
            Phase::Arriving => self.resume_incoming(&mut locked, &guest).await,
            Phase::Executing if state == DriverState::Running => Ok(()),
            _ => {
                locked.live.sent_guard = None;
                locked.run(&guest, GuestChange::Resumed).await.map(drop)
            }
        }
    }

    async fn resume_incoming(
        &self,
        locked: &mut GuestLock,
        guest: &Arc<Guest>,
    ) -> Result<(), HvError> {
        let instance = guest.instance();
        let mut received = match &mut locked.live.incoming {
            Some(incoming) => incoming.wait().await,
            None => {
                match run_path_io("read", guest.dir.join(RECEIVED_FILE), durable::read).await? {
                    Some(_) => Ok(()),
                    None => Err(IncomingError::DaemonRestarted),
                }
            }
        };
        if received.is_ok() && self.core.observe(guest).await? != DriverState::Paused {
            received = Err(IncomingError::Disappeared);
        }
        if let Err(error) = received {
            let reason = ErrorChain(&error).to_string();
            locked.terminate(guest, DriverState::Absent, &reason).await?;
            return Err(HvError::NotArrived { instance, reason });
        }
        locked.live.incoming = None;
        locked.attach(guest).await;
        let running = locked.run(guest, GuestChange::Started).await;
        running.map(drop).map_err(|error| HvError::MayHaveRun { instance, source: error.into() })
    }

    async fn recover_migration(&self, intent: MigrationIntent<'_>) -> Result<Recovery, HvError> {
        let done = Recovery::Done(CallOutcome::default());
        match intent {
            MigrationIntent::Accept(accept) => {
                Ok(match self.core.lock(accept.spec.instance).await?.1 {
                    Some((guest, _)) if guest.spec.epoch == accept.spec.epoch => done,
                    Some((guest, _)) => {
                        outcome_for_other_epoch(accept.spec.epoch, guest.spec.epoch)
                    }
                    None => Recovery::NotStarted,
                })
            }
            MigrationIntent::Migrate(migrate) => match self.core.lock(migrate.instance).await?.1 {
                Some((guest, _)) if guest.phase == Phase::Moved => Ok(done),
                Some(_) => Ok(Recovery::NotStarted),
                None => Err(HvError::MovedOrEnded { instance: migrate.instance }),
            },
        }
    }
}

impl LiveMigration for Managed {
    fn check_movable(
        &self,
        instance: InstanceUuid,
    ) -> BoxFuture<'_, Result<Option<MovableGuest>, HvError>> {
        Box::pin(async move {
            let current = self.core.lock(instance).await?.1;
            let Some((guest, state)) = current else { return Ok(None) };
            let (compatible_versions, non_live_reason) =
                require_migrator(&*self.core.driver)?.check_compatibility(&guest).await?;
            Ok(Some(MovableGuest {
                report: self.core.report(&guest, state),
                machine: None,
                version: self.core.driver.version().await?,
                compatible_versions,
                non_live_reason,
                supports_channels: false,
                spec: guest.spec.clone(),
            }))
        })
    }

    fn accept<'a>(
        &'a self,
        spec: &'a GuestSpec,
        disks: &'a [Device],
    ) -> BoxFuture<'a, Result<Endpoint, HvError>> {
        Box::pin(self.accept_guest(spec, disks))
    }

    fn migrate<'a>(
        &'a self,
        migration: OutgoingMigration,
        channel: &'a dyn MigrationChannel,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.migrate_guest(migration, channel))
    }

    fn resume(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.resume_guest(instance, epoch))
    }

    fn keep_paused(
        &self,
        _instance: InstanceUuid,
        _epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        let kind = self.core.driver.kind();
        Box::pin(async move { Err(HvError::Unsupported { kind, what: "move paused guests" }) })
    }

    fn recover<'a>(&'a self, intent: MigrationIntent<'a>) -> BoxFuture<'a, Recovery> {
        Box::pin(async move {
            let recovered = self.recover_migration(intent).await;
            recovered
                .unwrap_or_else(|error| unknown_outcome(&error, "ask what became of a migration"))
        })
    }
}
