//! Quiescing a guest: freezing its file systems and pausing it. Its record notes what to undo.

use futures_util::future::BoxFuture;
use gantry_model::ids::InstanceUuid;

use crate::contract::live_copy::{Freeze, HeldFor, Hold};
use crate::error::HvError;
use crate::kvm::agent::{Agent, GuestFsfreezeFreeze, GuestFsfreezeThaw};
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::watch::Attached;
use crate::kvm::qmp::machine::{Cont, QueryStatus, RunState, Stop};

/// Connection attempts for a thaw. The agent does not answer while a slow freeze is still running.
const THAW_TRIES: usize = 24;

impl KvmHypervisor {
    /// Runs `work` on a running guest while holding the guest's lock.
    pub(crate) async fn on_guest<T>(
        &self,
        instance: InstanceUuid,
        work: impl AsyncFnOnce(&Attached) -> Result<T, HvError>,
    ) -> Result<T, HvError> {
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let guest = self.current(&self.dir(instance), &mut slot).await?;
        work(guest.ok_or(HvError::NotRunning { instance })?).await
    }

    async fn freeze(&self, instance: InstanceUuid) -> Result<Freeze, HvError> {
        if !self.has_agent(instance).await? {
            return Ok(Freeze::NotTried);
        }
        let mut agent = match Agent::connect(&self.dir(instance).guest_agent()).await {
            Ok(agent) => agent,
            Err(error) => return Ok(Freeze::Failed(error.to_string())),
        };
        let record_frozen = async |guest: &Attached| {
            self.remember(guest, |record| record.work.is_frozen = true).await
        };
        self.on_guest(instance, record_frozen).await?;
        Ok(agent
            .execute(GuestFsfreezeFreeze)
            .await
            .map_or_else(|error| Freeze::Failed(error.to_string()), |()| Freeze::Frozen))
    }

    async fn thaw(&self, instance: InstanceUuid) -> Result<(), HvError> {
        let mut last_error = String::new();
        for _ in 0..THAW_TRIES {
            match Agent::connect(&self.dir(instance).guest_agent()).await {
                Ok(mut agent) => {
                    let thawed = agent.execute(GuestFsfreezeThaw).await;
                    return thawed.map_err(|error| HvError::NotThawed { why: error.to_string() });
                }
                Err(error) => last_error = error.to_string(),
            }
        }
        Err(HvError::NotThawed { why: last_error })
    }

    async fn pause(&self, guest: &Attached, reason: HeldFor) -> Result<(), HvError> {
        let is_running = guest.execute(QueryStatus).await?.status == RunState::Running;
        self.remember(guest, |record| {
            record.work.is_held |= is_running;
            record.work.is_switching = reason == HeldFor::Switch && !record.work.copies.is_empty();
        })
        .await?;
        // `stop` also flushes the disks.
        guest.execute_slow(Stop).await?;
        match reason {
            HeldFor::Comparison | HeldFor::Switch => super::mirror::catch_up(guest).await,
            HeldFor::Snapshot => Ok(()),
        }
    }

    /// Resumes the guest if it was quiesced. Returns whether its file systems have to be thawed.
    async fn unpause(&self, guest: &Attached) -> Result<bool, HvError> {
        if guest.record().work.is_switching {
            return Err(HvError::Switching);
        }
        if guest.record().work.is_held {
            guest.execute_slow(Cont).await?;
            self.remember(guest, |record| record.work.is_held = false).await?;
        }
        Ok(guest.record().work.is_frozen)
    }
}

impl Hold for KvmHypervisor {
    fn hold(
        &self,
        instance: InstanceUuid,
        reason: HeldFor,
    ) -> BoxFuture<'_, Result<Freeze, HvError>> {
        Box::pin(async move {
            let frozen = match reason {
                HeldFor::Snapshot => self.freeze(instance).await?,
                HeldFor::Comparison | HeldFor::Switch => Freeze::NotTried,
            };
            self.on_guest(instance, async |guest| self.pause(guest, reason).await).await?;
            Ok(frozen)
        })
    }

    fn release(&self, instance: InstanceUuid) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(async move {
            match self.on_guest(instance, async |guest| self.unpause(guest).await).await {
                Ok(true) => {}
                Ok(false) | Err(HvError::NotRunning { .. }) => return Ok(()),
                Err(error) => return Err(error),
            }
            let thawed = self.thaw(instance).await;
            // Even if the thaw failed: the operator is told, and later snapshots must not wait.
            let record_thawed = async |guest: &Attached| {
                self.remember(guest, |record| record.work.is_frozen = false).await
            };
            thawed.and(self.on_guest(instance, record_thawed).await)
        })
    }
}
