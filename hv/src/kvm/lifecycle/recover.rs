//! Recovers the outcome of an interrupted intent from the run directory and from QEMU.

use gantry_model::errors::Fault;
use gantry_model::ids::InstanceUuid;
use gantry_model::rpc::calls::{CallOutcome, InstanceReboot, InstanceStart, Recovery};

use super::rate_limits::limit_new_disks;
use crate::contract::GuestIntent;
use crate::contract::epoch::{outcome_for_other_epoch, outcome_without_guest, unknown_outcome};
use crate::error::HvError;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::qmp::machine::RunState;
use crate::kvm::run_dir::RunDir;

impl KvmHypervisor {
    pub(crate) async fn recover_intent(&self, intent: GuestIntent<'_>) -> Recovery {
        let recovered = match intent {
            GuestIntent::Start(start) => self.recover_start(start).await,
            GuestIntent::Stop(stop) => self.is_running(stop.instance).await.map(|is_running| {
                if is_running {
                    Recovery::NotStarted
                } else {
                    Recovery::Done(CallOutcome::default())
                }
            }),
            GuestIntent::Reboot(reboot) => self.recover_reboot(reboot).await,
        };
        recovered.unwrap_or_else(|error| unknown_outcome(&error, "ask what became of a guest"))
    }

    async fn recover_start(&self, start: &InstanceStart) -> Result<Recovery, HvError> {
        let spec = &start.spec;
        let dir = self.run_dir(spec.instance);
        let slot = self.slot(spec.instance);
        let mut slot = slot.lock().await;
        if let Some(running) = self.refresh_slot(&dir, &mut slot).await? {
            let epoch = running.record().spec.epoch;
            if epoch != spec.epoch {
                return Ok(outcome_for_other_epoch(spec.epoch, epoch));
            }
            self.in_run_dir(&dir, RunDir::flush).await?;
            let notes = running.record().notes.clone();
            match running.query_run_state().await {
                Ok(RunState::Prelaunch) if !start.paused => {}
                // The start may have been interrupted before it set the limits.
                Ok(RunState::Prelaunch) => {
                    limit_new_disks(running).await?;
                    return Ok(Recovery::Done(CallOutcome::with_notes(notes)));
                }
                // The start was meant to resume the guest, but it is still paused.
                Ok(RunState::Paused | RunState::IoError | RunState::Suspended) if !start.paused => {
                    return Ok(Recovery::NotStarted);
                }
                _ => return Ok(Recovery::Done(CallOutcome::with_notes(notes))),
            }
            // QEMU runs, but the guest has not begun. The caller must check again whether it may
            // still start, so roll the start back.
            *slot = None;
            self.roll_back_start(&dir, spec).await?;
            return Ok(Recovery::NotStarted);
        }
        let ended = self.in_run_dir(&dir, RunDir::read_exit).await?;
        Ok(outcome_without_guest(spec.epoch, ended.map(|ended| (ended.epoch, ended.executed))))
    }

    /// Recovers the outcome of a reset. QEMU keeps no trace of a reset, so it is recorded before it
    /// is sent and after QEMU has replied. The outcome is unknown only for the few milliseconds in
    /// between.
    async fn recover_reboot(&self, reboot: &InstanceReboot) -> Result<Recovery, HvError> {
        let instance = reboot.instance;
        if self.is_running(instance).await? {
            let last = self.in_run_dir(&self.run_dir(instance), RunDir::read_reset).await?;
            return Ok(match last.filter(|last| last.mark == reboot.mark) {
                None => Recovery::NotStarted,
                Some(last) if last.done => Recovery::Done(CallOutcome::default()),
                Some(_) => {
                    let reason =
                        "a reset was being sent to QEMU; Gantry cannot tell whether it happened";
                    Recovery::Unknown(format!("instance {instance} runs; {reason}"))
                }
            });
        }
        let error = HvError::NotRunning { instance };
        Ok(Recovery::Failed(Fault::new(error.code(), error.to_string())))
    }

    async fn is_running(&self, instance: InstanceUuid) -> Result<bool, HvError> {
        let slot = self.slot(instance);
        let mut slot = slot.lock().await;
        Ok(self.refresh_slot(&self.run_dir(instance), &mut slot).await?.is_some())
    }
}
