//! Disks that other nodes may read.

use std::collections::BTreeMap;
use std::path::PathBuf;

use gantry_link::Peer;
use gantry_model::ids::{DiskUuid, NodeUuid};
use parking_lot::Mutex;

/// A peer asks for a disk that it may not read.
#[derive(Debug, thiserror::Error)]
#[error("disk {disk} is not offered to that node")]
pub(crate) struct NotOffered {
    disk: DiskUuid,
}

/// Maps each offered disk to the node that may read it, and to its device.
#[derive(Default)]
pub(crate) struct Offers(Mutex<BTreeMap<DiskUuid, (NodeUuid, PathBuf)>>);

impl Offers {
    /// The device that this peer may read.
    pub(crate) fn device(&self, peer: &Peer, disk: DiskUuid) -> Result<PathBuf, NotOffered> {
        match self.0.lock().get(&disk) {
            Some((to, device)) if peer.node == (*to).into() => Ok(device.clone()),
            _ => Err(NotOffered { disk }),
        }
    }

    pub(crate) fn set(&self, disk: DiskUuid, offer: Option<(NodeUuid, PathBuf)>) {
        let mut offers = self.0.lock();
        offers.remove(&disk);
        if let Some(offer) = offer {
            offers.insert(disk, offer);
        }
    }
}
