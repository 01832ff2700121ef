//! Serves the volumes of a replica over NBD while its guest migrates to it.
//!
//! The incoming guest's hypervisor could serve them too, but would keep no undo log. The replica
//! would then be useless if the old node died during the migration.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use gantry_host::nbd::{self, Export};
use gantry_link::{BulkError, BulkStream};
use gantry_model::ids::{DiskUuid, InstanceUuid};
use gantry_runtime::{BulkKind, System};
use gantry_storage::patch::{Patch, PatchContent, UndoableDisks};
use gantry_wire::Access;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::tunnel::{log_failure, run_tunnel};
use crate::disk::io::Failure;
use crate::env::NodeEnv;
use crate::streams::accept;
use crate::transfers::{StreamWork, Subject};

/// The header of a stream that carries one NBD connection.
#[derive(Serialize, Deserialize)]
pub(crate) struct MirroredDisk {
    pub(crate) instance: InstanceUuid,
    pub(crate) disk: DiskUuid,
}

impl BulkKind for MirroredDisk {
    const KIND: &'static str = "replica-mirror";
    const ACCESS: Access = Access::Peer;
    type Header = Self;
}

pub(crate) fn accept_streams(system: &System, env: &Arc<NodeEnv>) -> Result<(), BulkError> {
    accept::<MirroredDisk, _, _>(
        system,
        env,
        |env, peer, header| {
            let peer = Some(peer.node.into());
            env.transfers.read(|grants| grants.mirrored_disks(peer, header.instance).map(drop))
        },
        |env, peer, MirroredDisk { instance, disk }, stream| {
            let peer = peer.node.into();
            env.transfers.serve(peer, move |grants| {
                let export =
                    UndoableExport { disks: grants.mirrored_disks(Some(peer), instance)?, disk };
                let future = log_failure(serve(export, stream)).boxed();
                // There are several streams at once. The lock of the undo log shows when all of
                // them have stopped writing.
                Ok(StreamWork { subject: Subject::Replica(instance), writes_here: false, future })
            });
        },
    )
}

/// The server's thread ends when the stream does.
async fn serve(export: UndoableExport, stream: BulkStream) -> Result<(), Failure> {
    let (ours, server) = UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    let thread = std::thread::Builder::new().name("gantry-replica".into());
    thread.spawn(move || {
        if let Err(error) = nbd::serve(server, &export, || ()) {
            tracing::info!(%error, "the mirror of a disk has ended");
        }
    })?;
    run_tunnel(tokio::net::UnixStream::from_std(ours)?, stream).await
}

struct UndoableExport {
    disks: Arc<Mutex<UndoableDisks>>,
    disk: DiskUuid,
}

impl UndoableExport {
    fn patch(&self, offset: u64, content: PatchContent) -> io::Result<()> {
        let written = self.disks.lock().write(Patch { disk: self.disk, offset, content });
        written.inspect_err(|error| tracing::warn!(%error, "could not write to a replica"))
    }
}

impl Export for UndoableExport {
    fn length(&self) -> u64 {
        self.disks.lock().length(self.disk).unwrap_or_default()
    }

    fn is_writable(&self) -> bool {
        true
    }

    /// A mirror never reads its target.
    fn read(&self, _offset: u64, _bytes: &mut [u8]) -> io::Result<()> {
        Err(io::ErrorKind::PermissionDenied.into())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.patch(offset, PatchContent::Data(Bytes::copy_from_slice(bytes)))
    }

    fn zero(&self, offset: u64, length: u64) -> io::Result<()> {
        self.patch(offset, PatchContent::Zeros(length))
    }
}
