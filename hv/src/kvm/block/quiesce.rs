//! Quiescing a guest: freezing its file systems and pausing it. Its record notes what to undo.

use futures_util::future::BoxFuture;
use gantry_model::ids::InstanceUuid;

use crate::contract::live_copy::{Freeze, Quiesce, QuiesceReason};
use crate::error::HvError;
use crate::kvm::agent::{
    Agent, FreezeStatus, GuestFsfreezeFreeze, GuestFsfreezeStatus, GuestFsfreezeThaw,
};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::machine::{Cont, QueryStatus, RunState, Stop};

/// Connection attempts for a thaw. The agent does not answer while a slow freeze is still running.
const THAW_ATTEMPTS_MAX: usize = 24;

impl KvmHypervisor {
    /// Runs `work` on a running guest while holding the guest's lock.
    pub(crate) async fn with_guest<T>(
        &self,
        instance: InstanceUuid,
        work: impl AsyncFnOnce(&AttachedGuest) -> Result<T, HvError>,
    ) -> Result<T, HvError> {
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let guest = self.refresh_slot(&self.run_dir(instance), &mut slot).await?;
        work(guest.ok_or(HvError::NotRunning { instance })?).await
    }

    async fn freeze(&self, instance: InstanceUuid) -> Result<Freeze, HvError> {
        if !self.has_agent(instance).await? {
            return Ok(Freeze::NotTried);
        }
        let mut agent = match Agent::connect(&self.run_dir(instance).guest_agent_socket()).await {
            Ok(agent) => agent,
            Err(error) => return Ok(Freeze::Failed(error.to_string())),
        };
        match agent.execute(GuestFsfreezeStatus).await {
            Ok(FreezeStatus::Thawed) => {}
            Ok(FreezeStatus::Frozen) => return self.classify_existing_freeze(instance).await,
            Err(error) => return Ok(Freeze::Failed(error.to_string())),
        }
        let record_frozen = async |guest: &AttachedGuest| {
            self.update_record(guest, |record| record.disk_ops.is_frozen = true).await
        };
        self.with_guest(instance, record_frozen).await?;
        Ok(agent
            .execute(GuestFsfreezeFreeze)
            .await
            .map_or_else(|error| Freeze::Failed(error.to_string()), |()| Freeze::Frozen))
    }

    /// A freeze that is in the record comes from an earlier attempt. Any other is not ours to thaw,
    /// and proves nothing: it may cover only some file systems, and may end at any moment.
    async fn classify_existing_freeze(&self, instance: InstanceUuid) -> Result<Freeze, HvError> {
        let is_ours = async |guest: &AttachedGuest| Ok(guest.record().disk_ops.is_frozen);
        if self.with_guest(instance, is_ours).await? {
            return Ok(Freeze::Frozen);
        }
        let reason = "another program has already asked the guest agent for a freeze, which Gantry \
                      neither relies on nor ends";
        Ok(Freeze::Failed(reason.to_owned()))
    }

    async fn thaw(&self, instance: InstanceUuid) -> Result<(), HvError> {
        let mut last_error = String::new();
        for _ in 0..THAW_ATTEMPTS_MAX {
            match Agent::connect(&self.run_dir(instance).guest_agent_socket()).await {
                Ok(mut agent) => {
                    let thawed = agent.execute(GuestFsfreezeThaw).await;
                    return thawed
                        .map_err(|error| HvError::NotThawed { reason: error.to_string() });
                }
                Err(error) => last_error = error.to_string(),
            }
        }
        Err(HvError::NotThawed { reason: last_error })
    }

    async fn pause(&self, guest: &AttachedGuest, reason: QuiesceReason) -> Result<(), HvError> {
        let state = guest.execute(QueryStatus).await?.status;
        // QEMU 7.2 ignores `stop` and `cont` for a suspended guest; newer ones pause it too.
        let is_running = matches!(state, RunState::Running | RunState::Suspended);
        self.update_record(guest, |record| {
            record.disk_ops.is_quiesced |= is_running;
            record.disk_ops.is_switching =
                reason == QuiesceReason::Switch && !record.disk_ops.copies.is_empty();
        })
        .await?;
        // `stop` also flushes the disks.
        guest.execute_slow(Stop).await?;
        match reason {
            QuiesceReason::Comparison | QuiesceReason::Switch => {
                super::mirror::catch_up(guest).await
            }
            QuiesceReason::Snapshot | QuiesceReason::SnapshotWithMemory => Ok(()),
        }
    }

    /// Resumes the guest if it was quiesced. Returns whether its file systems have to be thawed.
    async fn unpause(&self, guest: &AttachedGuest) -> Result<bool, HvError> {
        if guest.record().disk_ops.is_switching {
            return Err(HvError::Switching);
        }
        if guest.record().disk_ops.is_quiesced {
            guest.execute_slow(Cont).await?;
            self.update_record(guest, |record| record.disk_ops.is_quiesced = false).await?;
        }
        Ok(guest.record().disk_ops.is_frozen)
    }
}

impl Quiesce for KvmHypervisor {
    fn quiesce(
        &self,
        instance: InstanceUuid,
        reason: QuiesceReason,
    ) -> BoxFuture<'_, Result<Freeze, HvError>> {
        Box::pin(async move {
            let frozen = match reason {
                QuiesceReason::Snapshot => self.freeze(instance).await?,
                QuiesceReason::SnapshotWithMemory
                | QuiesceReason::Comparison
                | QuiesceReason::Switch => Freeze::NotTried,
            };
            self.with_guest(instance, async |guest| self.pause(guest, reason).await).await?;
            Ok(frozen)
        })
    }

    fn release(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(async move {
            match self.with_guest(instance, async |guest| self.unpause(guest).await).await {
                Ok(true) => {}
                Ok(false) | Err(HvError::NotRunning { .. }) => return Ok(()),
                Err(error) => return Err(error),
            }
            let thawed = self.thaw(instance).await;
            // Record the thaw even if it failed: the operator is told about the failure, and later
            // snapshots must not wait.
            let record_thawed = async |guest: &AttachedGuest| {
                self.update_record(guest, |record| record.disk_ops.is_frozen = false).await
            };
            thawed.and(self.with_guest(instance, record_thawed).await)
        })
    }
}
