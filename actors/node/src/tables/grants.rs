//! Permissions for other nodes to read or write the dumps of an export.

use std::collections::BTreeMap;

use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::names::InstanceName;
use gantry_runtime::BulkKind;
use gantry_wire::Access;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

/// Identifies the dump that a bulk stream carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DumpFile {
    pub(crate) instance: InstanceUuid,
    pub(crate) file: String,
    pub(crate) is_written: bool,
    pub(crate) compression: u8,
}

impl BulkKind for DumpFile {
    const KIND: &'static str = "dump";
    const ACCESS: Access = Access::Peer;
    type Header = Self;
}

#[derive(Clone)]
pub(crate) enum Grant {
    Write(InstanceName),
    Read { path: String, stamp: u64 },
}

/// A peer has no [`Grant`] for the dump that it wants to read or write.
#[derive(Debug, thiserror::Error)]
#[error("the node of the export does not expect this dump; its daemon may have restarted")]
pub(crate) struct NotGranted;

/// The grants, by instance. They are lost when the daemon stops, which fails the job.
#[derive(Default)]
pub(crate) struct Grants(Mutex<BTreeMap<InstanceUuid, (NodeUuid, Grant)>>);

impl Grants {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<InstanceUuid, (NodeUuid, Grant)>> {
        self.0.lock()
    }

    pub(crate) fn check(&self, peer: NodeUuid, dump: &DumpFile) -> Result<Grant, NotGranted> {
        let found = self.lock().get(&dump.instance).cloned().filter(|(node, grant)| {
            *node == peer && matches!(grant, Grant::Write(_)) == dump.is_written
        });
        found.map(|(_, grant)| grant).ok_or(NotGranted)
    }
}
