//! Opcodes on the bin, none of which Ganeti has. Removals put things into it.

use super::declare::opcode;
use super::{
    DeviceAction, DeviceChange, DeviceRef, DiskValues, InstanceRemove, InstanceSetParams, OpCode,
    OpRequest, Precondition,
};
use crate::config::bin::{BinContent, BinEntry};
use crate::errors::{Fault, FaultCode};
use crate::ids::DiskUuid;
use crate::names::InstanceName;

opcode! {
    /// Takes an instance out of the bin.
    InstanceUndelete(instance_name) {
        /// Its name in the bin.
        instance_name: InstanceName as Existing,
        /// The default is the name that it had.
        new_name: Option<InstanceName>,
        /// Submit a job that starts it.
        start: bool,
    }
}

opcode! {
    /// Deletes a disk that is in the bin, with its data.
    DiskPurge(disk_uuid) {
        disk_uuid: String,
        /// Forget it even if its data cannot be removed.
        ignore_failures: bool,
    }
}

impl OpCode {
    /// Whether it is a deletion that asks for the bin. In a cluster without one, it is final.
    #[must_use]
    pub fn asks_for_bin(&self) -> bool {
        match self {
            Self::InstanceRemove(op) => op.use_bin == Some(true),
            Self::InstanceSetParams(op) => op.use_bin == Some(true),
            _ => false,
        }
    }
}

impl OpRequest {
    /// Makes a deletion that asks for the bin fail if the bin has been turned off by then.
    pub fn require_bin(&mut self) {
        if self.op.asks_for_bin() {
            self.common.expected.push(Precondition::HasBin);
        }
    }
}

impl BinEntry {
    /// The opcode that brings it back. An instance that was running is started again.
    ///
    /// # Errors
    /// `WrongState` for a disk whose instance is gone, and `WrongInput` for a disk with a new name.
    pub fn restoration(&self, new_name: Option<InstanceName>) -> Result<OpRequest, Fault> {
        match &self.content {
            BinContent::Instance { name_in_bin, was_running } => {
                let instance_name = name_in_bin.clone();
                Ok(InstanceUndelete { instance_name, new_name, start: *was_running }.into())
            }
            BinContent::Disk { .. } if new_name.is_some() => {
                Err(Fault::new(FaultCode::WrongInput, "only an instance can get another name"))
            }
            BinContent::Disk { owner: None, .. } => {
                let text = format!(
                    "its instance {} is deleted; restore that first, or run `gnt-instance modify \
                     --disk attach:uuid={} INSTANCE`",
                    self.instance, self.uuid
                );
                Err(Fault::new(FaultCode::WrongState, text))
            }
            BinContent::Disk { owner: Some(uuid), index, .. } => {
                let name = self.instance.clone();
                let disks = vec![DeviceChange::attachment(DiskUuid(self.uuid), *index)];
                let mut request = OpRequest::from(InstanceSetParams {
                    disks,
                    ..InstanceSetParams::new(name.clone())
                });
                request.common.expected.push(Precondition::Instance { name, uuid: *uuid });
                Ok(request)
            }
        }
    }

    /// The opcode that deletes it for good.
    #[must_use]
    pub fn purge(&self, ignore_failures: bool) -> OpRequest {
        match &self.content {
            BinContent::Instance { name_in_bin, .. } => {
                InstanceRemove { ignore_failures, ..InstanceRemove::new(name_in_bin.clone()) }
                    .into()
            }
            BinContent::Disk { .. } => {
                DiskPurge { disk_uuid: self.uuid.to_string(), ignore_failures }.into()
            }
        }
    }
}

impl DeviceChange<DiskValues> {
    /// The change that attaches a detached or deleted disk. Any other index than 0 appends it: the
    /// others may have moved, and only the first place decides what the guest boots from.
    #[must_use]
    pub fn attachment(disk: DiskUuid, index: u32) -> Self {
        let values = DiskValues { uuid: Some(disk), ..DiskValues::default() };
        let device = if index == 0 { DeviceRef::Index(0) } else { DeviceRef::LAST };
        Self { action: DeviceAction::Attach, device, values }
    }
}
