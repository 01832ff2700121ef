//! A simulated watchdog that behaves like Linux's. It keeps counting while the daemon is frozen or
//! dead, and closing the device feeds it.

use std::sync::Arc;
use std::time::Duration;

use gantry_host::watchdog::{Watchdog, WatchdogError};
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use crate::management::OobManagement;

/// The watchdog of one machine. A reset cuts its power, and only the test boots it again. Clones
/// share their state.
#[derive(Clone)]
pub struct SimWatchdog {
    machine: String,
    management: OobManagement,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_missing: bool,
    has_marker: bool,
    /// While the device is open: its timeout, and the number of power cuts before it was opened.
    open: Option<(Duration, u64)>,
    timer: Option<AbortHandle>,
    n_resets: u64,
}

impl SimWatchdog {
    pub(crate) fn new(machine: &str, management: &OobManagement) -> Self {
        Self { machine: machine.to_owned(), management: management.clone(), state: Arc::default() }
    }

    /// Takes the device away, as if its driver were not loaded.
    pub fn remove(&self) {
        self.state.lock().is_missing = true;
    }

    /// How often it has reset its machine.
    #[must_use]
    pub fn n_resets(&self) -> u64 {
        self.state.lock().n_resets
    }

    fn restart_timer(&self, timeout: Duration, n_power_cuts: u64) {
        let watchdog = self.clone();
        let timer = gantry_tasks::spawn_once(async move {
            tokio::time::sleep(timeout).await;
            let Self { machine, management, state } = watchdog;
            if management.n_power_cuts(&machine) == n_power_cuts {
                tracing::info!(machine, "a watchdog fires");
                state.lock().timer = None;
                state.lock().n_resets += 1;
                management.switch_off(&machine).await;
            }
        });
        if let Some(old) = self.state.lock().timer.replace(timer.abort_handle()) {
            old.abort();
        }
    }
}

impl Watchdog for SimWatchdog {
    fn check(&self) -> Result<(), WatchdogError> {
        if self.state.lock().is_missing { Err(WatchdogError::Missing) } else { Ok(()) }
    }

    fn test(&self, _timeout: Duration) -> Result<(), WatchdogError> {
        self.check()
    }

    fn feed(&self, timeout: Duration) -> Result<(), WatchdogError> {
        self.check()?;
        let n_power_cuts = self.management.n_power_cuts(&self.machine);
        self.state.lock().open = Some((timeout, n_power_cuts));
        self.restart_timer(timeout, n_power_cuts);
        Ok(())
    }

    fn close(&self) {
        let open = self.state.lock().open.take();
        if let Some((timeout, n_power_cuts)) = open {
            self.restart_timer(timeout, n_power_cuts);
        }
    }

    fn disarm(&self) -> Result<(), WatchdogError> {
        let mut state = self.state.lock();
        state.open = None;
        if let Some(timer) = state.timer.take() {
            timer.abort();
        }
        Ok(())
    }

    fn has_marker(&self) -> bool {
        self.state.lock().has_marker
    }

    fn set_marker(&self, is_set: bool) -> std::io::Result<()> {
        self.state.lock().has_marker = is_set;
        Ok(())
    }
}
