//! Online disk resize for a running guest.

use std::cmp::Ordering;

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;

use crate::contract::capabilities::DiskResize;
use crate::error::{HvError, QmpError};
use crate::kvm::block::mirror::current_disk_node;
use crate::kvm::cmdline::firmware::is_firmware_store;
use crate::kvm::cmdline::kvm_params;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::watch::AttachedGuest;
use crate::kvm::qmp::QmpCommand;
use crate::kvm::qmp::block::{BlockDeviceInfo, BlockResize, QueryNamedBlockNodes};

impl DiskResize for KvmHypervisor {
    fn resize_disk<'a>(
        &'a self,
        disk: &'a Volume,
        size_bytes: u64,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.with_guest(disk.instance, async move |guest| {
            self.close_fleecing_images(guest).await?;
            resize(guest, disk, size_bytes).await
        }))
    }
}

async fn resize(guest: &AttachedGuest, disk: &Volume, bytes: u64) -> Result<(), HvError> {
    if is_firmware_store(kvm_params(&guest.record().spec)?, disk) {
        // The flash memory has a fixed size.
        return Ok(());
    }
    let instance = disk.instance;
    let disk = disk.uuid;
    let node = current_disk_node(&guest.record(), disk)?;
    let nodes = guest.query_block_nodes().await?;
    let seen_bytes = virtual_size(&nodes, &node).ok_or_else(|| HvError::Qmp {
        instance,
        command: QueryNamedBlockNodes::NAME.to_owned(),
        source: QmpError::Protocol { reason: format!("no size of {node}") },
    })?;
    match bytes.cmp(&seen_bytes) {
        Ordering::Equal => Ok(()),
        // QEMU would truncate the image without a warning.
        Ordering::Less => Err(HvError::WouldShrink { instance, disk, seen_bytes, bytes }),
        Ordering::Greater => guest.execute(BlockResize { node_name: &node, size: bytes }).await,
    }
}

pub(crate) fn virtual_size(nodes: &[BlockDeviceInfo], name: &str) -> Option<u64> {
    Some(nodes.iter().find(|node| node.is_named(name))?.image.virtual_size)
}
