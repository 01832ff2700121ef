//! Puts the processes of a guest into their own cgroup, which is a scope under systemd.
//!
//! This gives a guest its own accounting and limits, separate from the daemon's, and stopping the
//! daemon never kills it. QEMU's `-daemonize` also gives it its own session.

use std::path::{Path, PathBuf};
use std::time::Duration;

use gantry_host::{Blocking, Cgroup, Command};
use nix::unistd::{AccessFlags, access};

use crate::error::{HvError, io_error};
use crate::kvm::hypervisor::in_run_dir;
use crate::kvm::lifecycle::records::GuestRecord;
use crate::kvm::run_dir::RunDir;
use crate::managed::poll_until;

/// Without systemd, the cgroups of all guests are below this one.
const PARENT_CGROUP: &str = "gantry-kvm";

/// How long killed processes may take to leave the cgroup. A guest's exit is reported only
/// afterwards, so this must be shorter than the time for which a stop waits.
const CGROUP_REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a program in the cgroup whose directory is `$0`.
const CGROUP_WRAPPER_SCRIPT: &str = r#"mkdir -p "$0" && echo $$ >"$0/cgroup.procs" && exec "$@""#;

/// This directory exists if systemd is the init system.
const SYSTEMD_RUNTIME_DIR: &str = "/run/systemd/system";

/// The program that creates scopes.
const SYSTEMD_RUN: &str = "/usr/bin/systemd-run";

/// The scope property that lifts the task limit. A unit's default limit is a share of the kernel's,
/// which is low on a small machine. QEMU exits, and its guest with it, if it cannot create a thread
/// for its disks.
const UNLIMITED_TASKS: &str = "TasksMax=infinity";

/// The scope property that stops the daemon first at system shutdown, so that it can shut the
/// guests down. systemd stops units in the reverse of their start order.
const STOP_ORDER: &str = "Before=gantry.service";

/// The slice of all guests, so that they can be limited together.
const SLICE: &str = "gantry.slice";

/// The cgroups in which guests are started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestScopes {
    /// In the cgroup of the daemon.
    Inherit,
    /// In cgroups that the daemon creates.
    Cgroups,
    /// In transient systemd scopes.
    Systemd {
        /// The path of `systemd-run`.
        program: PathBuf,
    },
}

impl GuestScopes {
    /// Detects what this machine supports. Only root uses scopes, because systemd would ask another
    /// user for a password.
    #[must_use]
    pub fn detect() -> Self {
        let is_root = gantry_host::accounts::own_uid() == 0;
        let program = Path::new(SYSTEMD_RUN);
        // This file is missing with cgroup v1, and read-only in a container without delegation.
        let root = Cgroup::new("cgroup.subtree_control");
        let has_systemd = Path::new(SYSTEMD_RUNTIME_DIR).is_dir();
        if has_systemd && is_root && program.exists() {
            Self::Systemd { program: program.to_owned() }
        } else if !has_systemd && access(root.path(), AccessFlags::W_OK).is_ok() {
            Self::Cgroups
        } else {
            Self::Inherit
        }
    }

    /// Wraps a command so that it runs in the guest's cgroup. `role` distinguishes the guest's
    /// programs, because each scope is started with exactly one.
    pub(crate) fn wrap(&self, command: Command, record: &GuestRecord, role: &str) -> Command {
        let spec = &record.spec;
        let outer = match self {
            Self::Inherit => return command,
            Self::Cgroups => Command::new("/bin/sh")
                .args(["-c", CGROUP_WRAPPER_SCRIPT])
                .arg(cgroup(record).path()),
            Self::Systemd { program } => {
                // Include the epoch, because leftovers of an earlier start may still hold the name.
                let unit = format!("gantry-{role}-{}-{}.scope", spec.instance, spec.epoch);
                // Without a description, systemd logs the whole command line in every message.
                let description = format!("Gantry {role} {}", spec.name);
                Command::new(program)
                    .args(["--scope", "--quiet", "--collect", "--slice", SLICE])
                    .args(["--unit", &unit, "--description", &description])
                    .args(["--property", UNLIMITED_TASKS, "--property", STOP_ORDER, "--"])
            }
        };
        run_through(outer, &command)
    }
}

/// Appends `command` to a program that executes its arguments.
pub(crate) fn run_through(outer: Command, command: &Command) -> Command {
    let mut wrapped = outer
        .arg(command.program())
        .args(command.arguments().iter().cloned())
        .cwd(command.directory())
        .timeout(command.get_timeout());
    for (name, value) in command.environment() {
        wrapped = wrapped.env(name, value);
    }
    wrapped
}

fn cgroup(record: &GuestRecord) -> Cgroup {
    Cgroup::new(format!(
        "{PARENT_CGROUP}/{}-{:.8}",
        record.spec.instance,
        record.marker.to_string()
    ))
}

/// Cleans up after QEMU has exited: kills swtpm, which has a disk open, and removes the cgroup.
pub(crate) async fn clean_up_after_exit(
    blocking: &dyn Blocking,
    dir: &RunDir,
    record: &GuestRecord,
) -> Result<(), HvError> {
    crate::kvm::lifecycle::tpm::kill(blocking, dir, record).await?;
    let try_remove = || {
        let group = cgroup(record);
        in_run_dir(blocking, dir, move |_| {
            let is_removed = group.kill_and_remove().map_err(io_error("remove", group.path()))?;
            Ok(is_removed.then_some(()))
        })
    };
    poll_until(CGROUP_REMOVAL_TIMEOUT, try_remove).await?.ok_or_else(|| HvError::Unexpected {
        reason: format!(
            "processes in {} are still there after they were killed",
            cgroup(record).path().display()
        ),
    })
}

#[cfg(test)]
mod tests {
    use gantry_model::config::GuestSpec;
    use gantry_model::ids::{InstanceUuid, RunEpoch};
    use gantry_model::names::InstanceName;
    use gantry_model::params::KvmParams;
    use gantry_model::units::MiB;
    use uuid::Uuid;

    use super::*;

    fn qemu() -> Command {
        Command::new("/usr/bin/qemu").args(["-name", "web1"]).timeout(Duration::from_secs(7))
    }

    fn wrapped_command(scopes: &GuestScopes) -> Command {
        let spec = GuestSpec {
            instance: InstanceUuid(Uuid::from_u128(0xa1)),
            name: InstanceName::new("web1.example").expect("a name"),
            hvparams: KvmParams::default().into(),
            memory: MiB(128),
            vcpus: 1,
            disks: Vec::new(),
            nics: Vec::new(),
            epoch: RunEpoch(3),
            network_port: None,
            tags: Vec::new(),
            uid_pool: Vec::new(),
            limits: Default::default(),
            networks: Default::default(),
            machine: Default::default(),
            dimms: Vec::new(),
            balloon: None,
            cpu_level: 0,
            cloud_init: None,
            host_key_seed: Default::default(),
            pci_devices: Vec::new(),
            pci_pools: Default::default(),
            metadata: None,
        };
        let record = GuestRecord {
            version: gantry_model::formats::Version,
            spec,
            accelerator: crate::kvm::Accelerator::Tcg,
            notes: Vec::new(),
            paused: false,
            incoming: false,
            marker: Uuid::from_u128(0xb2 << 96),
            isolation: Default::default(),
            disk_ops: Default::default(),
            has_iothread: false,
            lacks_certificates: false,
            pci: Vec::new(),
        };
        scopes.wrap(qemu(), &record, "guest")
    }

    #[test]
    fn a_guest_has_a_scope_of_its_own_under_systemd() {
        let command = wrapped_command(&GuestScopes::Systemd { program: SYSTEMD_RUN.into() });
        assert_eq!(
            command.line(),
            "/usr/bin/systemd-run --scope --quiet --collect --slice gantry.slice --unit \
             gantry-guest-00000000-0000-0000-0000-0000000000a1-3.scope --description \
             'Gantry guest web1.example' --property TasksMax=infinity \
             --property Before=gantry.service -- /usr/bin/qemu -name web1"
        );
        assert_eq!(command.get_timeout(), Duration::from_secs(7));
    }

    #[test]
    fn without_cgroups_the_command_is_unchanged() {
        assert_eq!(wrapped_command(&GuestScopes::Inherit).line(), qemu().line());
    }
}
