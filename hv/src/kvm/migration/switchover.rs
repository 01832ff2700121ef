//! The target's side of a direct switchover of a KVM guest.
//!
//! The target's QEMU must not start the guest when the last byte arrives: the source's QEMU resumes
//! its own guest if the connection breaks before the acknowledgement reaches it. It stays stopped
//! only with the status `completed`, so the target waits for a signal from the source's daemon.

use futures_util::future::BoxFuture;
use gantry_model::ids::{InstanceUuid, RunEpoch};

use super::set_capabilities;
use crate::contract::migration::DirectSwitchover;
use crate::error::HvError;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::machine::{Cont, QueryStatus, RunState};
use crate::kvm::qmp::migration::Capability;
use crate::kvm::run_dir::RunDir;

impl KvmHypervisor {
    async fn permit_switchover(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> Result<(), HvError> {
        let dir = self.run_dir(instance);
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let found = self.refresh_slot(&dir, &mut slot).await?;
        let Some(guest) = found.filter(|guest| guest.record().spec.epoch == epoch) else {
            return Err(HvError::NotAccepted { instance, epoch });
        };
        // Otherwise QEMU 7.2 locks the disks when it has loaded the guest. A source that misses the
        // acknowledgement would then resume without its disks.
        set_capabilities(guest, &[(Capability::LateBlockActivate, true)]).await?;
        let process = guest.process().clone();
        self.in_run_dir(&dir, move |dir| dir.write_permit(&process)).await
    }

    async fn take_over_guest(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> Result<(), HvError> {
        let dir = self.run_dir(instance);
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let Some(guest) = self.refresh_slot(&dir, &mut slot).await? else { return Ok(()) };
        // Before the guest is loaded, `cont` would make it start when the last byte arrives.
        if guest.record().spec.epoch != epoch || !is_loaded(guest).await? {
            return Ok(());
        }
        if self.in_run_dir(&dir, RunDir::use_permit).await? {
            guest.execute(Cont).await?;
        }
        Ok(())
    }

    async fn discard_guest(&self, instance: InstanceUuid, epoch: RunEpoch) -> Result<(), HvError> {
        let dir = self.run_dir(instance);
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        let Some(guest) = self.refresh_slot(&dir, &mut slot).await? else {
            let has_run = self.in_run_dir(&dir, move |dir| may_have_run(dir, epoch)).await?;
            return if has_run { Err(HvError::TakenOver { instance }) } else { Ok(()) };
        };
        let found = guest.record().spec.epoch;
        if found < epoch {
            // This older guest has kept the node from accepting the new one.
            return Ok(());
        }
        if found > epoch || !self.is_incoming(guest).await? {
            return Err(HvError::TakenOver { instance });
        }
        self.terminate(guest).await?;
        *slot = None;
        Ok(())
    }
}

/// Whether QEMU has left the state `inmigrate`. It announces the completion after that and before
/// its acknowledgement, so the query is needed only if the event is late or was missed.
async fn is_loaded(guest: &AttachedGuest) -> Result<bool, HvError> {
    let has_completed = *guest.watch_migration_completion().borrow();
    Ok(has_completed || guest.execute(QueryStatus).await?.status != RunState::Inmigrate)
}

/// Whether a guest of this epoch, which is gone, may have executed.
fn may_have_run(dir: &RunDir, epoch: RunEpoch) -> Result<bool, HvError> {
    Ok(match dir.read_exit()? {
        // A later start has replaced the record of this one.
        Some(ended) if ended.epoch > epoch => true,
        Some(ended) => ended.epoch == epoch && ended.executed,
        // The exit could not be recorded, or the guest was never accepted.
        None => dir.may_have_executed(),
    })
}

impl DirectSwitchover for KvmHypervisor {
    fn permit(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.permit_switchover(instance, epoch))
    }

    fn take_over(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.take_over_guest(instance, epoch))
    }

    fn discard(
        &self,
        instance: InstanceUuid,
        epoch: RunEpoch,
    ) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.discard_guest(instance, epoch))
    }
}
