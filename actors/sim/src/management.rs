//! The management of machines, and the out-of-band helper that reaches it (X201).
//!
//! It knows which machine has power whatever its daemon does: a machine of which only the daemon
//! has died is on. Switching one off ends its guests. Starting one again is the test's business.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use gantry_host::{Command, CommandError, CommandRunner, ExitStatus, Output, ProcessIdentity};
use gantry_hv::fake::FakeWorld;
use gantry_storage::fake::FakeStore;

use super::power::Power;

/// The node's name in the fake hypervisor and storage.
#[must_use]
pub fn world_name(name: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' };
    name.chars().map(plain).collect()
}

/// Where the helper is, for the node parameter `oob_program`.
pub const OOB_PROGRAM: &str = "/usr/local/bin/oob";

/// The management of all machines. Clones are the same.
#[derive(Clone)]
pub struct Management {
    guests: FakeWorld,
    disks: FakeStore,
    machines: Arc<Mutex<Machines>>,
}

#[derive(Default)]
struct Machines {
    /// Switches of those that were started, by name.
    powers: BTreeMap<String, Power>,
    off: BTreeSet<String>,
    /// Machines whose management does not answer.
    mute: BTreeSet<String>,
    /// What the helper was asked, in order.
    asked: Vec<String>,
}

/// Why the helper fails. The text is what it writes to stderr.
#[derive(Debug, thiserror::Error)]
enum HelperError {
    #[error("the management does not answer")]
    NoAnswer,
    #[error("{action} is the test's business")]
    Unsupported { action: String },
}

impl Management {
    pub fn new(guests: &FakeWorld, disks: &FakeStore) -> Self {
        Self { guests: guests.clone(), disks: disks.clone(), machines: Arc::default() }
    }

    fn with<T>(&self, look: impl FnOnce(&mut Machines) -> T) -> T {
        look(&mut self.machines.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// What the helper was asked, such as `power-off node2.example`.
    #[must_use]
    pub fn asked(&self) -> Vec<String> {
        self.with(|machines| machines.asked.clone())
    }

    /// The management of a machine answers no more, or again.
    pub fn mute(&self, name: &str, mute: bool) {
        self.with(|machines| {
            if mute { machines.mute.insert(name.to_owned()) } else { machines.mute.remove(name) }
        });
    }

    /// A machine has power.
    pub fn started(&self, name: &str, power: Power) {
        self.with(|machines| {
            machines.powers.insert(name.to_owned(), power);
            machines.off.remove(name);
        });
    }

    /// A machine has none any more.
    pub fn has_ended(&self, name: &str) {
        self.with(|machines| machines.off.insert(name.to_owned()));
    }

    /// Cuts the power of a machine and its guests.
    ///
    /// # Panics
    /// Never with worlds in memory.
    pub async fn switch_off(&self, name: &str) {
        if let Some(power) = self.with(|machines| machines.powers.remove(name)) {
            power.cut();
        }
        let world = world_name(name);
        self.guests.power_cut(&world).await.expect("a world in memory");
        self.disks.power_cut(&world).await.expect("a world in memory");
        self.has_ended(name);
    }

    /// What it writes, or why it fails.
    async fn answer(&self, action: &str, name: &str) -> Result<String, HelperError> {
        let is_mute = self.with(|machines| {
            machines.asked.push(format!("{action} {name}"));
            machines.mute.contains(name)
        });
        match action {
            _ if is_mute => Err(HelperError::NoAnswer),
            "power-off" => {
                self.switch_off(name).await;
                Ok(String::new())
            }
            "power-status" => {
                let powered = !self.with(|machines| machines.off.contains(name));
                Ok(format!("{{\"powered\": {powered}}}"))
            }
            "health" => Ok("[[\"temp\", \"OK\"]]".to_owned()),
            other => Err(HelperError::Unsupported { action: other.to_owned() }),
        }
    }
}

impl CommandRunner for Management {
    fn run(&self, command: Command) -> BoxFuture<'_, Result<Output, CommandError>> {
        async move {
            assert_eq!(command.program(), Path::new(OOB_PROGRAM), "the only program there is");
            let text = |nth: usize| command.arguments()[nth].to_string_lossy().into_owned();
            match self.answer(&text(0), &text(1)).await {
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
        unreachable!("a helper ends")
    }
}
