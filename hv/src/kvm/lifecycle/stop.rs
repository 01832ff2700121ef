//! Stops a guest: presses its power button repeatedly, and kills it after the timeout.

use std::time::Duration;

use gantry_model::ids::InstanceUuid;
use tokio::time::Instant;

use crate::contract::StoppedBy;
use crate::error::HvError;
use crate::kvm::cmdline::kvm_params;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::machine::{RunState, SystemPowerdown, SystemWakeup};
use crate::shutdown_timeout::{DeadlineState, ShutdownDeadline};

/// The interval between presses of the power button; a booting guest misses the first one. With a
/// lower value, the guest may assume an impatient user and skip parts of its shutdown.
const POWER_BUTTON_INTERVAL: Duration = Duration::from_secs(5);

/// How long QEMU gets to close its images after SIGTERM. A higher value delays every forced stop of
/// a hung QEMU.
const QUIT_TIMEOUT: Duration = Duration::from_secs(3);

impl KvmHypervisor {
    pub(crate) async fn stop_guest(
        &self,
        instance: InstanceUuid,
        mut timeout: ShutdownDeadline,
    ) -> Result<StoppedBy, HvError> {
        let mut requested_at: Option<Instant> = None;
        loop {
            let slot = self.slot(instance);
            let mut slot = slot.lock().await;
            let Some(attached) = self.refresh_slot(&self.run_dir(instance), &mut slot).await?
            else {
                return Ok(requested_at.map_or(StoppedBy::AlreadyDown, |_| StoppedBy::Guest));
            };
            let left = timeout.state();
            if left == DeadlineState::Canceled {
                return Err(HvError::StopCanceled { asked: requested_at.is_some() });
            }
            let is_due = requested_at.is_none_or(|time| time.elapsed() >= POWER_BUTTON_INTERVAL);
            if left == DeadlineState::Expired || (is_due && !self.request_shutdown(attached).await)
            {
                self.terminate(attached).await?;
                *slot = None;
                return Ok(match requested_at {
                    Some(_) => StoppedBy::KilledAfterTimeout,
                    None => StoppedBy::KilledImmediately,
                });
            }
            let last_request = requested_at.filter(|_| !is_due).unwrap_or_else(Instant::now);
            requested_at = Some(last_request);
            let mut ended = attached.subscribe_exit();
            // Let others query the guest and use its console while it shuts down.
            drop(slot);
            let delay = POWER_BUTTON_INTERVAL.saturating_sub(last_request.elapsed());
            timeout.wait(delay, ended.wait_for(|ended| *ended)).await;
        }
    }

    /// Presses the power button. Returns false if the guest would never notice. If QEMU does not
    /// answer (the machine may be swapping), the guest keeps its timeout and is asked again.
    async fn request_shutdown(&self, attached: &AttachedGuest) -> bool {
        let acpi = kvm_params(&attached.record().spec).is_ok_and(|params| params.acpi);
        let state = attached.query_run_state().await;
        if state.as_ref().is_ok_and(|state| *state == RunState::Shutdown) {
            attached.read_last_changes().await;
            // The guest has powered off. The signal is for a QEMU that was told not to exit.
            return attached.process().terminate().is_ok();
        }
        let is_suspended = state.as_ref().is_ok_and(|state| *state == RunState::Suspended);
        if !acpi || (!is_suspended && state.is_ok_and(|state| state != RunState::Running)) {
            return false;
        }
        attached.mark_stop_requested();
        // QEMU's power button does not wake a guest. The next press asks it to shut down.
        let pressed = if is_suspended {
            attached.execute(SystemWakeup).await
        } else {
            attached.execute(SystemPowerdown).await
        };
        if let Err(error) = pressed {
            let instance = &attached.record().spec.name;
            tracing::warn!(%instance, %error, "could not press a guest's power button");
        }
        true
    }

    /// Terminates QEMU and waits until its exit is recorded and reported.
    pub(crate) async fn terminate(&self, attached: &AttachedGuest) -> Result<(), HvError> {
        let instance = attached.instance();
        let process = attached.process();
        let name = &attached.record().spec.name;
        let to_error = |attempt| move |source| HvError::Process { attempt, instance, source };
        attached.mark_stop_requested();
        Box::pin(attached.read_last_changes()).await;
        // End swtpm before QEMU asks it to shut down.
        super::tpm::kill(&*self.config.blocking, &self.run_dir(instance), &attached.record())
            .await?;
        process.terminate().map_err(to_error("terminate"))?;
        if !process.wait_gone(QUIT_TIMEOUT).await.map_err(to_error("wait for"))? {
            tracing::warn!(instance = %name, pid = process.pid, "qemu did not exit, killing it");
            self.kill_process(instance, process).await?;
        }
        if !attached.wait_for_exit().await {
            tracing::error!(instance = %name, "the exit of a guest was not recorded in time");
        }
        Ok(())
    }
}
