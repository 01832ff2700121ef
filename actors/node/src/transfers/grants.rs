//! What other nodes and other clusters may read or write on this node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use gantry_link::identity::{Fingerprint, JoinToken};
use gantry_model::config::Volume;
use gantry_model::config::exports::{ExportConfig, HANDSHAKE_SECRET_KEY};
use gantry_model::ids::{DiskUuid, ImageUuid, InstanceUuid, NodeUuid};
use gantry_model::names::InstanceName;
use gantry_model::params::PrivateParams;
use gantry_runtime::BulkKind;
use gantry_storage::patch::{ReplicaDisks, UndoableDisks};
use gantry_wire::Access;
use parking_lot::Mutex;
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

/// What a grant or a stream is about. Each subject has at most one grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Disk(DiskUuid),
    /// The dumps of the instance that is exported or imported.
    Dumps(InstanceUuid),
    /// An instance that moves to another cluster.
    CrossCluster(InstanceUuid),
    /// The changed blocks of an instance that has left this node.
    Changes(InstanceUuid),
    /// The asynchronous replica of an instance.
    Replica(InstanceUuid),
    /// Every node may read an image, so it needs no grant.
    Image(ImageUuid),
}

impl Subject {
    /// The last segment of the path of a stream's actor.
    pub(super) fn actor_name(self) -> String {
        match self {
            Self::Disk(disk) => format!("disk-{disk}"),
            Self::Dumps(instance) => format!("dump-{instance}"),
            Self::CrossCluster(instance) => format!("move-{instance}"),
            Self::Changes(instance) => format!("changes-{instance}"),
            Self::Replica(instance) => format!("replica-{instance}"),
            Self::Image(image) => format!("image-{image}"),
        }
    }
}

/// A permission to open streams.
pub(crate) enum Grant {
    /// The node `to` may read the device of a disk.
    Disk { disk: DiskUuid, to: NodeUuid, device: PathBuf },
    /// The node `to` may read or write the dumps of an export.
    Dumps { instance: InstanceUuid, to: NodeUuid, access: DumpAccess },
    /// The node `to` may read these encoded change records, one for each disk.
    Changes { instance: InstanceUuid, to: NodeUuid, records: Vec<Bytes> },
    /// The node `from` may send a round to the replica of an instance.
    Round { instance: InstanceUuid, from: NodeUuid, round: Arc<IncomingRound> },
    /// The node `from` may mirror a guest's writes to that replica.
    Mirror { instance: InstanceUuid, from: NodeUuid, disks: Arc<Mutex<UndoableDisks>> },
    /// Anyone who knows the secret may read an instance.
    CrossCluster(Arc<CrossClusterOffer>),
}

impl Grant {
    pub(super) fn subject(&self) -> Subject {
        match self {
            Self::Disk { disk, .. } => Subject::Disk(*disk),
            Self::Dumps { instance, .. } => Subject::Dumps(*instance),
            Self::Changes { instance, .. } => Subject::Changes(*instance),
            Self::Round { instance, .. } | Self::Mirror { instance, .. } => {
                Subject::Replica(*instance)
            }
            Self::CrossCluster(offer) => Subject::CrossCluster(offer.instance),
        }
    }
}

/// Where the patches of a round go.
pub(crate) struct IncomingRound {
    pub(crate) disks: ReplicaDisks,
    /// The volumes that must not change yet.
    pub(crate) logged: Vec<DiskUuid>,
    /// The file for their patches.
    pub(crate) redo_log: PathBuf,
}

/// The export that a node may use, and how.
#[derive(Clone)]
pub(crate) enum DumpAccess {
    Write(InstanceName),
    Read { path: String, stamp: u64 },
}

/// An instance that is offered to other clusters.
pub(crate) struct CrossClusterOffer {
    pub(crate) instance: InstanceUuid,
    secret_hash: [u8; 32],
    pub(crate) config: ExportConfig,
    pub(crate) disks: Vec<Volume>,
}

impl CrossClusterOffer {
    /// Returns `None` if `handshake` has no secret.
    pub(crate) fn new(
        instance: InstanceUuid,
        handshake: &PrivateParams,
        config: ExportConfig,
        disks: Vec<Volume>,
    ) -> Option<Self> {
        let secret = handshake.reveal(HANDSHAKE_SECRET_KEY)?;
        let secret_hash = Fingerprint::from_der(secret.as_bytes()).0;
        Some(Self { instance, secret_hash, config, disks })
    }
}

/// No grant covers a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotGranted {
    #[error("disk {0} is not offered to that node")]
    Disk(DiskUuid),
    #[error("the node of the export does not expect this dump; its daemon may have restarted")]
    Dump,
    #[error("no instance is offered with this secret; its daemon may have restarted")]
    Secret,
    #[error("no changed blocks are offered to that node; the daemon may have restarted")]
    Changes,
    #[error("the node of the replica does not expect its data; its daemon may have restarted")]
    Replica,
}

/// The grants that are in effect.
#[derive(Default)]
pub(crate) struct Grants(BTreeMap<Subject, Grant>);

impl Grants {
    /// The device that `peer` may read.
    pub(crate) fn device(&self, peer: NodeUuid, disk: DiskUuid) -> Result<PathBuf, NotGranted> {
        match self.0.get(&Subject::Disk(disk)) {
            Some(Grant::Disk { to, device, .. }) if *to == peer => Ok(device.clone()),
            _ => Err(NotGranted::Disk(disk)),
        }
    }

    /// The export in which `peer` may read or write this dump.
    pub(crate) fn dump_access(
        &self,
        peer: NodeUuid,
        dump: &DumpFile,
    ) -> Result<DumpAccess, NotGranted> {
        match self.0.get(&Subject::Dumps(dump.instance)) {
            Some(Grant::Dumps { to, access, .. })
                if *to == peer && matches!(access, DumpAccess::Write(_)) == dump.is_written =>
            {
                Ok(access.clone())
            }
            _ => Err(NotGranted::Dump),
        }
    }

    /// The change records that `peer` may read.
    pub(crate) fn changes(
        &self,
        peer: NodeUuid,
        instance: InstanceUuid,
    ) -> Result<&[Bytes], NotGranted> {
        match self.0.get(&Subject::Changes(instance)) {
            Some(Grant::Changes { to, records, .. }) if *to == peer => Ok(records),
            _ => Err(NotGranted::Changes),
        }
    }

    /// The round that `peer` may send.
    pub(crate) fn round(
        &self,
        peer: NodeUuid,
        instance: InstanceUuid,
    ) -> Result<Arc<IncomingRound>, NotGranted> {
        match self.0.get(&Subject::Replica(instance)) {
            Some(Grant::Round { from, round, .. }) if *from == peer => Ok(Arc::clone(round)),
            _ => Err(NotGranted::Replica),
        }
    }

    /// The volumes that `peer` may mirror to. `None` is this node.
    pub(crate) fn mirrored_disks(
        &self,
        peer: Option<NodeUuid>,
        instance: InstanceUuid,
    ) -> Result<Arc<Mutex<UndoableDisks>>, NotGranted> {
        match self.0.get(&Subject::Replica(instance)) {
            Some(Grant::Mirror { from, disks, .. }) if peer.is_none_or(|peer| peer == *from) => {
                Ok(Arc::clone(disks))
            }
            _ => Err(NotGranted::Replica),
        }
    }

    /// The offer that has this secret.
    pub(crate) fn offer(&self, secret: &str) -> Result<Arc<CrossClusterOffer>, NotGranted> {
        for grant in self.0.values() {
            if let Grant::CrossCluster(offer) = grant
                && JoinToken::secret_matches(secret.as_bytes(), &offer.secret_hash)
            {
                return Ok(Arc::clone(offer));
            }
        }
        Err(NotGranted::Secret)
    }

    pub(super) fn contains(&self, subject: Subject) -> bool {
        self.0.contains_key(&subject)
    }

    pub(super) fn insert(&mut self, grant: Grant) {
        self.0.insert(grant.subject(), grant);
    }

    pub(super) fn remove(&mut self, subject: Subject) {
        self.0.remove(&subject);
    }
}
