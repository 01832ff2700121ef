//! The monitor of the source or the target of a handover. Either may be Ganeti's QEMU.

use std::path::Path;
use std::time::Duration;

use gantry_model::config::GuestSpec;
use gantry_model::ids::InstanceUuid;
use tokio::time::Instant;

use super::NotMoved;
use crate::error::{HvError, QmpError, io_error};
use crate::ganeti::NeedsRestart;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::migration::blockers::tcg_may_lose_writes;
use crate::kvm::migration::{MIGRATION_FD_NAME, POLL_INTERVAL, sleep_or_time_out};
use crate::kvm::qmp::hardware::{
    DisplayUpdate, FeatureWord, QomGetFeatures, QueryKvm, QueryPci, QueryVnc, SocketAddress,
};
use crate::kvm::qmp::machine::{
    Cont, Getfd, QomGet, QueryCpusFast, QueryStatus, QueryVersion, RunState, Stop,
};
use crate::kvm::qmp::migration::{
    Capability, CapabilityStatus, Migrate, MigrateCancel, MigrateSetCapabilities,
    MigrateSetParameters, MigrationStatus, QueryMigrate,
};
use crate::kvm::qmp::{QmpClient, QmpCommand};
use crate::kvm::{Accelerator, Display};

/// QEMU does not answer while it flushes its disks. Less fails guests with much cached data.
const MONITOR_TIMEOUT: Duration = Duration::from_secs(60);

/// The first downtime limit. QEMU stops the guest as soon as the remaining memory fits into its
/// limit, so a higher one would lengthen the pause of an idle guest.
const DOWNTIME_FIRST_MS: u64 = 3;

/// The limit for a guest that is still sending after [`PASSES_WITH_FIRST_LIMIT`] passes over its
/// memory. It is Ganeti's default. With less, a busy guest would be throttled for longer.
const DOWNTIME_MAX_MS: u64 = 30;
const PASSES_WITH_FIRST_LIMIT: u64 = 5;

/// A migration gets this time, and a second for each [`SLOWEST_MIB_PER_S`] of memory. With less, a
/// busy guest would be given up before throttling has slowed it enough.
const SEND_TIMEOUT_BASE: Duration = Duration::from_secs(120);
const SLOWEST_MIB_PER_S: u64 = 20;

pub(super) struct Qemu {
    instance: InstanceUuid,
    monitor: QmpClient,
}

fn qmp_error(instance: InstanceUuid, command: &str) -> impl FnOnce(QmpError) -> HvError {
    move |source| HvError::Qmp { instance, command: command.to_owned(), source }
}

impl Qemu {
    pub(super) async fn connect(instance: InstanceUuid, socket: &Path) -> Result<Self, HvError> {
        let connected = QmpClient::connect(socket, MONITOR_TIMEOUT).await;
        let (monitor, _events) = connected.map_err(qmp_error(instance, "qmp_capabilities"))?;
        Ok(Self { instance, monitor })
    }

    pub(super) fn from_attached(guest: &AttachedGuest) -> Result<Self, HvError> {
        let instance = guest.instance();
        Ok(Self {
            instance,
            monitor: guest.monitor().map_err(qmp_error(instance, "qmp_capabilities"))?,
        })
    }

    pub(super) async fn execute<C: QmpCommand>(&self, command: C) -> Result<C::Answer, HvError> {
        self.monitor
            .execute(command, None, MONITOR_TIMEOUT)
            .await
            .map_err(qmp_error(self.instance, C::NAME))
    }

    pub(super) async fn query_run_state(&self) -> Result<RunState, HvError> {
        Ok(self.execute(QueryStatus).await?.status)
    }

    pub(super) async fn has_sent_guest(&self) -> Result<bool, HvError> {
        Ok(matches!(self.query_run_state().await?, RunState::FinishMigrate | RunState::Postmigrate))
    }

    pub(super) async fn query_machine_type(&self) -> Result<String, HvError> {
        let name = self.execute(QomGet { path: "/machine", property: "type" }).await?;
        Ok(name.trim_end_matches("-machine").to_owned())
    }

    pub(super) async fn query_accelerator(&self) -> Result<Accelerator, HvError> {
        Ok(if self.execute(QueryKvm).await?.enabled { Accelerator::Kvm } else { Accelerator::Tcg })
    }

    pub(super) async fn has_vnc_address(&self) -> Result<bool, HvError> {
        Ok(self.execute(QueryVnc).await?.enabled)
    }

    pub(super) async fn set_vnc_address(&self, display: &Display) -> Result<(), HvError> {
        let addresses = match display {
            Display::None => Vec::new(),
            Display::Tcp(ip, port) => {
                vec![SocketAddress::Inet { host: ip.to_string(), port: port.to_string() }]
            }
            Display::Socket(path) => vec![SocketAddress::Unix { path: path.display().to_string() }],
        };
        self.execute(DisplayUpdate::Vnc { addresses }).await
    }

    /// Sends the guest to `target`, which listens on `socket`. Afterwards it is paused in both.
    /// Returns when that pause began.
    pub(super) async fn send(
        &self,
        target: &Self,
        socket: &Path,
        spec: &GuestSpec,
    ) -> Result<Instant, NotMoved> {
        self.compare_hardware(target).await?;
        target.set_capabilities(&[Capability::LateBlockActivate]).await?;
        // Without a return path, the source reports success although the target has refused.
        self.set_capabilities(&[Capability::ReturnPath, Capability::AutoConverge]).await?;
        self.set_downtime_limit(DOWNTIME_FIRST_MS).await?;
        // A QEMU in a chroot cannot reach the socket.
        let stream = std::os::unix::net::UnixStream::connect(socket)
            .map_err(io_error("connect to", socket))?;
        let passed = self.monitor.execute(
            Getfd { fdname: MIGRATION_FD_NAME },
            Some(stream.into()),
            MONITOR_TIMEOUT,
        );
        passed.await.map_err(qmp_error(self.instance, "getfd"))?;

        let is_live = self.query_accelerator().await? == Accelerator::Kvm
            || !tcg_may_lose_writes(spec, self.execute(QueryVersion).await?.qemu.major)?;
        if is_live {
            return Ok(self.migrate(spec).await?);
        }
        let paused_at = Instant::now();
        self.execute(Stop).await?;
        if let Err(error) = self.migrate(spec).await {
            self.keep_guest(true).await?;
            return Err(error.into());
        }
        Ok(paused_at)
    }

    async fn set_downtime_limit(&self, downtime_limit: u64) -> Result<(), HvError> {
        self.execute(MigrateSetParameters {
            downtime_limit,
            max_bandwidth: 0,
            max_postcopy_bandwidth: 0,
            multifd_channels: None,
        })
        .await
    }

    async fn migrate(&self, spec: &GuestSpec) -> Result<Instant, HvError> {
        let timeout = SEND_TIMEOUT_BASE + Duration::from_secs(spec.memory.0 / SLOWEST_MIB_PER_S);
        let deadline = Instant::now() + timeout;
        let mut completion = self.monitor.watch_migration_completion();
        self.execute(Migrate { uri: &format!("fd:{MIGRATION_FD_NAME}"), resume: false }).await?;
        while Instant::now() < deadline {
            let _timed_out = tokio::time::timeout(POLL_INTERVAL, completion.changed()).await;
            let polled_at = Instant::now();
            let info = self.execute(QueryMigrate).await?;
            match info.status {
                MigrationStatus::Completed => {
                    return Ok(polled_at - Duration::from_millis(info.downtime));
                }
                MigrationStatus::Cancelled | MigrationStatus::Failed => {
                    return Err(info.to_error(self.instance));
                }
                _ => gantry_host::stall::report_progress(),
            }
            if info.ram.dirty_sync_count > PASSES_WITH_FIRST_LIMIT {
                self.set_downtime_limit(DOWNTIME_MAX_MS).await?;
            }
        }
        let reason = format!("its memory was not sent within {} seconds", timeout.as_secs());
        Err(HvError::NotSent { instance: self.instance, reason })
    }

    /// Ends any outgoing migration, and lets the guest execute here. A guest that is merely paused
    /// resumes only `during_handover`, because otherwise somebody has wanted that.
    pub(super) async fn keep_guest(&self, during_handover: bool) -> Result<(), HvError> {
        let started = Instant::now();
        if !self.execute(QueryMigrate).await?.status.is_idle() {
            self.execute(MigrateCancel).await?;
        }
        while !self.execute(QueryMigrate).await?.status.is_idle()
            || self.query_run_state().await? == RunState::FinishMigrate
        {
            sleep_or_time_out(self.instance, started).await?;
        }
        match self.query_run_state().await? {
            RunState::Postmigrate => self.execute(Cont).await?,
            RunState::Paused if during_handover => self.execute(Cont).await?,
            _ => {}
        }
        // Ganeti expects its next migration to begin without capabilities.
        self.set_capabilities(&[]).await
    }

    /// Turns on `wanted` and the events, and turns off the others that either program uses.
    async fn set_capabilities(&self, wanted: &[Capability]) -> Result<(), HvError> {
        let all = [
            Capability::AutoConverge,
            Capability::Events,
            Capability::LateBlockActivate,
            Capability::Multifd,
            Capability::PauseBeforeSwitchover,
            Capability::PostcopyRam,
            Capability::ReturnPath,
            Capability::Xbzrle,
        ];
        let status = |capability| {
            let state = capability == Capability::Events || wanted.contains(&capability);
            CapabilityStatus { capability, state }
        };
        self.execute(MigrateSetCapabilities { capabilities: all.map(status).into() }).await
    }

    /// Finds the differences that QEMU would accept silently. It compares the memory itself.
    async fn compare_hardware(&self, target: &Self) -> Result<(), NotMoved> {
        let differs =
            |what: &str| Err(NeedsRestart(format!("the new QEMU would give it {what}")).into());
        if self.query_accelerator().await? != target.query_accelerator().await? {
            return differs("another accelerator");
        }
        if self.execute(QueryPci).await? != target.execute(QueryPci).await? {
            return differs("other PCI devices");
        }
        let offered = target.query_cpu_features().await?;
        let is_offered = |word: &FeatureWord| {
            word.features == 0 || offered.iter().any(|other| other.covers(word))
        };
        if !self.query_cpu_features().await?.iter().all(is_offered) {
            return differs("fewer CPU features");
        }
        Ok(())
    }

    async fn query_cpu_features(&self) -> Result<Vec<FeatureWord>, HvError> {
        let cpus = self.execute(QueryCpusFast).await?;
        let cpu = cpus.first().ok_or(HvError::NotRunning { instance: self.instance })?;
        self.execute(QomGetFeatures(QomGet { path: &cpu.qom_path, property: "feature-words" }))
            .await
    }
}
