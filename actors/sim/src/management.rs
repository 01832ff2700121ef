//! Simulated out-of-band management, and the `oob_program` helper that controls it.
//!
//! It tracks which machines have power, independently of their daemons: a machine whose daemon has
//! died is still on. Powering a machine off stops its guests. Only the test can power it on again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_host::{Command, CommandError, CommandRunner, ExitStatus, Output, ProcessIdentity};
use gantry_hv::fake::FakeGuestStore;
use gantry_storage::fake::FakeStore;
use parking_lot::Mutex;

use super::power::PowerSwitch;

/// Returns the name of a node in the fake hypervisor and storage.
#[must_use]
pub fn fake_backend_name(name: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' };
    name.chars().map(plain).collect()
}

/// The path of the helper, for the node parameter `oob_program`.
pub const OOB_PROGRAM: &str = "/usr/local/bin/oob";

/// The management controllers of all machines. Clones share their state.
#[derive(Clone)]
pub struct OobManagement {
    guests: FakeGuestStore,
    disks: FakeStore,
    machines: Arc<Mutex<Machines>>,
}

#[derive(Default)]
struct Machines {
    /// The power switches of the machines that were started, by name.
    switches: BTreeMap<String, PowerSwitch>,
    off: BTreeSet<String>,
    n_power_cuts: BTreeMap<String, u64>,
    /// The machines whose management controller does not respond.
    unresponsive: BTreeSet<String>,
    /// The requests to the helper, in order.
    requests: Vec<String>,
    /// How long the next request takes to reach its controller.
    next_delay: Option<Duration>,
}

/// Why the helper fails. The text is what it writes to stderr.
#[derive(Debug, thiserror::Error)]
enum HelperError {
    #[error("the management does not answer")]
    NoAnswer,
    #[error("{action} is not simulated")]
    Unsupported { action: String },
}

impl OobManagement {
    pub fn new(guests: &FakeGuestStore, disks: &FakeStore) -> Self {
        Self { guests: guests.clone(), disks: disks.clone(), machines: Arc::default() }
    }

    fn with_machines<T>(&self, f: impl FnOnce(&mut Machines) -> T) -> T {
        f(&mut self.machines.lock())
    }

    /// Returns the requests to the helper, such as `power-off node2.example`.
    #[must_use]
    pub fn requests(&self) -> Vec<String> {
        self.with_machines(|machines| machines.requests.clone())
    }

    /// Makes the management controller of a machine stop responding, or respond again.
    pub fn set_unresponsive(&self, name: &str, mute: bool) {
        self.with_machines(|machines| {
            if mute {
                machines.unresponsive.insert(name.to_owned())
            } else {
                machines.unresponsive.remove(name)
            }
        });
    }

    /// Lets the next request to the helper take effect only after `delay`.
    pub fn delay_next_request(&self, delay: Duration) {
        self.with_machines(|machines| machines.next_delay = Some(delay));
    }

    /// Records that a machine is powered on.
    pub fn mark_powered_on(&self, name: &str, power: PowerSwitch) {
        self.with_machines(|machines| {
            machines.switches.insert(name.to_owned(), power);
            machines.off.remove(name);
        });
    }

    /// Records that a machine is powered off.
    pub fn mark_powered_off(&self, name: &str) {
        self.with_machines(|machines| {
            machines.off.insert(name.to_owned());
            *machines.n_power_cuts.entry(name.to_owned()).or_default() += 1;
        });
    }

    pub(crate) fn n_power_cuts(&self, name: &str) -> u64 {
        self.with_machines(|machines| machines.n_power_cuts.get(name).copied().unwrap_or_default())
    }

    /// Cuts the power of a machine and its guests.
    ///
    /// # Panics
    /// Never, as long as the fake hypervisor and storage are in memory.
    pub async fn switch_off(&self, name: &str) {
        if let Some(power) = self.with_machines(|machines| machines.switches.remove(name)) {
            power.cut();
        }
        let fake_name = fake_backend_name(name);
        self.guests.cut_power(&fake_name).await.expect("a store in memory");
        self.disks.cut_power(&fake_name).await.expect("a store in memory");
        self.mark_powered_off(name);
    }

    /// Executes a request to the helper and returns its stdout.
    async fn execute(&self, action: &str, name: &str) -> Result<String, HelperError> {
        let is_unresponsive = self.with_machines(|machines| {
            machines.requests.push(format!("{action} {name}"));
            machines.unresponsive.contains(name)
        });
        if let Some(delay) = self.with_machines(|machines| machines.next_delay.take()) {
            tokio::time::sleep(delay).await;
        }
        match action {
            _ if is_unresponsive => Err(HelperError::NoAnswer),
            "power-off" => {
                self.switch_off(name).await;
                Ok(String::new())
            }
            // The test finds the request, and boots the machine.
            "power-on" => Ok(String::new()),
            "power-status" => {
                let powered = !self.with_machines(|machines| machines.off.contains(name));
                Ok(format!("{{\"powered\": {powered}}}"))
            }
            "health" => Ok("[[\"temp\", \"OK\"]]".to_owned()),
            other => Err(HelperError::Unsupported { action: other.to_owned() }),
        }
    }
}

impl CommandRunner for OobManagement {
    fn run(&self, command: Command) -> BoxFuture<'_, Result<Output, CommandError>> {
        async move {
            assert_eq!(command.program(), Path::new(OOB_PROGRAM), "only the helper exists");
            let argument = |nth: usize| command.arguments()[nth].to_string_lossy().into_owned();
            match self.execute(&argument(0), &argument(1)).await {
                Ok(stdout) => Ok(Output { stdout: stdout.into(), stderr: Vec::new() }),
                Err(error) => Err(CommandError::Failed {
                    command_line: command.line(),
                    status: ExitStatus::Code(1),
                    stdout_tail: String::new(),
                    stderr_tail: error.to_string(),
                }),
            }
        }
        .boxed()
    }

    fn spawn_daemon(
        &self,
        _command: Command,
        _log: &Path,
    ) -> BoxFuture<'_, Result<ProcessIdentity, CommandError>> {
        unreachable!("the helper is never run as a daemon")
    }
}
