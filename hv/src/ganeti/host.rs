//! Ganeti's files on a node, and our records of its guests. All of them are small and local.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gantry_host::fs::durable;
use gantry_host::{CommandRunner, ProcessIdentity, RealRunner, read_command_line};
use gantry_model::config::GuestSpec;
use gantry_model::ids::{InstanceUuid, RunEpoch};
use gantry_model::names::InstanceName;
use gantry_model::params::HypervisorKind;
use gantry_model::units::MiB;
use serde::{Deserialize, Serialize};

use super::Runtime;
use crate::error::{HvError, io_error};

const RUN_DIR: &str = "/var/run/ganeti";

/// The record of a guest that runs in a process of Ganeti's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GanetiGuest {
    pub(crate) instance: InstanceUuid,
    /// Ganeti knows its guests only by name.
    pub(crate) name: InstanceName,
    pub(crate) hypervisor: HypervisorKind,
    pub(crate) epoch: RunEpoch,
    pub(crate) memory: MiB,
    pub(crate) vcpus: u32,
    /// Its QEMU when the record was written. Ganeti's pid file may be deleted later.
    qemu: Option<ProcessIdentity>,
}

impl From<&GuestSpec> for GanetiGuest {
    fn from(spec: &GuestSpec) -> Self {
        Self {
            instance: spec.instance,
            name: spec.name.clone(),
            hypervisor: spec.hvparams.kind(),
            epoch: spec.epoch,
            memory: spec.memory,
            vcpus: spec.vcpus,
            qemu: None,
        }
    }
}

/// Ganeti's installation on this node.
#[derive(Clone)]
pub struct GanetiHost {
    /// Where Ganeti keeps the files of running guests.
    pub run_dir: PathBuf,
    /// Runs Ganeti's Python code.
    pub runner: Arc<dyn CommandRunner>,
    records_dir: PathBuf,
}

impl GanetiHost {
    /// Uses Ganeti's usual paths, and keeps the records below the node's state directory.
    pub fn new(state_dir: &Path) -> Self {
        let records_dir = state_dir.join("run/ganeti");
        Self { run_dir: RUN_DIR.into(), runner: Arc::new(RealRunner), records_dir }
    }

    /// Whether [`Self::register`] was called on this node.
    pub fn is_adopted(&self) -> bool {
        self.records_dir.is_dir()
    }

    /// Records Ganeti's guests. The daemon must not start before that, or it would not see them.
    ///
    /// # Errors
    /// [`HvError::Io`] if a record cannot be written.
    pub fn register(&self, guests: &[GanetiGuest]) -> Result<(), HvError> {
        durable::create_dir(&self.records_dir).map_err(io_error("create", &self.records_dir))?;
        guests.iter().try_for_each(|guest| self.write_record(guest))
    }

    /// Reads the file in which Ganeti describes a running KVM guest.
    ///
    /// # Errors
    /// [`HvError::Io`] if it is missing or damaged.
    pub fn read_runtime(&self, name: &InstanceName) -> Result<Runtime, HvError> {
        let path = self.kvm_path(&format!("conf/{name}.runtime"));
        let read = || Ok(serde_json::from_slice(&std::fs::read(&path)?)?);
        read().map_err(io_error("read", &path))
    }

    /// Finds the QEMU of a guest.
    ///
    /// # Errors
    /// Fails if the pid file or the process cannot be read.
    pub fn find_qemu(&self, guest: &GanetiGuest) -> Result<Option<ProcessIdentity>, HvError> {
        let to_error =
            |source| HvError::Process { attempt: "look for", instance: guest.instance, source };
        let recorded = match &guest.qemu {
            Some(qemu) => Some(qemu.clone()),
            None => self.read_record(guest.instance)?.and_then(|record| record.qemu),
        };
        if let Some(recorded) = recorded
            && recorded.is_alive().map_err(to_error)?
        {
            return Ok(Some(recorded));
        }
        let pid_file = self.kvm_path(&format!("pid/{}", guest.name));
        let bytes = durable::read(&pid_file).map_err(io_error("read", &pid_file))?;
        let Ok(pid) = String::from_utf8_lossy(&bytes.unwrap_or_default()).trim().parse() else {
            return Ok(None);
        };
        // The file outlives a killed QEMU, whose pid may have been used again.
        let process = ProcessIdentity::from_pid(pid).map_err(to_error)?;
        let arguments = read_command_line(pid).map_err(to_error)?.unwrap_or_default();
        let suffix = format!("kvm-hypervisor/pid/{}", guest.name);
        Ok(process.filter(|_| arguments.iter().any(|argument| argument.ends_with(&suffix))))
    }

    pub(super) fn serial_socket(&self, name: &InstanceName) -> PathBuf {
        self.kvm_path(&format!("ctrl/{name}.serial"))
    }

    /// The second QMP socket of a guest. Ganeti's own code uses the first.
    pub(crate) fn qmp_socket(&self, name: &InstanceName) -> PathBuf {
        self.kvm_path(&format!("ctrl/{name}.kvmd"))
    }

    fn kvm_path(&self, relative: &str) -> PathBuf {
        self.run_dir.join("kvm-hypervisor").join(relative)
    }

    fn record_path(&self, instance: InstanceUuid) -> PathBuf {
        self.records_dir.join(instance.to_string())
    }

    fn staged_path(&self, instance: InstanceUuid) -> PathBuf {
        self.record_path(instance).with_extension("staged")
    }

    fn write_record(&self, guest: &GanetiGuest) -> Result<(), HvError> {
        self.stage_record(guest)?;
        let path = self.record_path(guest.instance);
        durable::rename(&self.staged_path(guest.instance), &path).map_err(io_error("write", &path))
    }

    /// Writes a record that does not count until [`Self::publish_record`].
    pub(crate) fn stage_record(&self, guest: &GanetiGuest) -> Result<(), HvError> {
        let path = self.staged_path(guest.instance);
        let record = GanetiGuest { qemu: self.find_qemu(guest)?, ..guest.clone() };
        let write = || durable::write(&path, &serde_json::to_vec(&record)?);
        write().map_err(io_error("write", &path))
    }

    /// The guest is paused meanwhile, so this does not flush. A power loss ends the guest anyway.
    pub(crate) fn publish_record(&self, instance: InstanceUuid) -> Result<(), HvError> {
        let path = self.record_path(instance);
        std::fs::rename(self.staged_path(instance), &path).map_err(io_error("write", &path))
    }

    pub(crate) fn read_record(
        &self,
        instance: InstanceUuid,
    ) -> Result<Option<GanetiGuest>, HvError> {
        read_record_file(&self.record_path(instance))
    }

    /// Returns the record of a hand-back that has begun, and has not reached its switchover.
    pub(crate) fn read_staged_record(
        &self,
        instance: InstanceUuid,
    ) -> Result<Option<GanetiGuest>, HvError> {
        read_record_file(&self.staged_path(instance))
    }

    pub(crate) fn remove_record(&self, instance: InstanceUuid) -> Result<(), HvError> {
        for path in [self.staged_path(instance), self.record_path(instance)] {
            durable::remove(&path).map_err(io_error("remove", &path))?;
        }
        Ok(())
    }

    pub(super) fn list_records(&self) -> Result<Vec<GanetiGuest>, HvError> {
        let entries = match std::fs::read_dir(&self.records_dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(io_error("list", &self.records_dir))?,
        };
        let mut guests = Vec::new();
        for entry in entries {
            let name = entry.map_err(io_error("list", &self.records_dir))?.file_name();
            if let Some(instance) = name.to_str().and_then(|name| name.parse().ok()) {
                guests.extend(self.read_record(instance)?);
            }
        }
        Ok(guests)
    }
}

fn read_record_file(path: &Path) -> Result<Option<GanetiGuest>, HvError> {
    let read = || match durable::read(path)? {
        Some(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        None => Ok(None),
    };
    read().map_err(io_error("read", path))
}
