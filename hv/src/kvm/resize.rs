//! Telling a running guest how large a disk has become.

use std::cmp::Ordering;

use futures_util::future::BoxFuture;
use gantry_model::objects::Volume;
use serde_json::{Value, json};

use crate::capabilities::DiskResize;
use crate::error::HvError;
use crate::kvm::command_line::kvm_params;
use crate::kvm::copy::node_of;
use crate::kvm::firmware::is_store;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::qmp::QmpError;
use crate::kvm::watch::Attached;

/// QEMU's list of images, which names the size that the guest sees.
const QUERY: &str = "query-named-block-nodes";

impl DiskResize for KvmHypervisor {
    fn resize_disk<'a>(
        &'a self,
        disk: &'a Volume,
        size_bytes: u64,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(self.on_guest(disk.instance, async move |guest| {
            self.close_views(guest).await?;
            resize(guest, disk, size_bytes).await
        }))
    }
}

async fn resize(guest: &Attached, disk: &Volume, bytes: u64) -> Result<(), HvError> {
    if is_store(kvm_params(&guest.record().spec)?, disk) {
        // The flash memory has a fixed size.
        return Ok(());
    }
    let (instance, disk) = (disk.instance, disk.uuid);
    let node = node_of(&guest.record(), disk)?;
    let nodes = guest.tell(QUERY, Some(json!({ "flat": true }))).await?;
    let seen_bytes = virtual_size(&nodes, &node).ok_or_else(|| HvError::Qmp {
        instance,
        command: QUERY.to_owned(),
        source: QmpError::Garbage { reason: format!("no size of {node}") },
    })?;
    match bytes.cmp(&seen_bytes) {
        Ordering::Equal => Ok(()),
        // QEMU would cut the image without a warning.
        Ordering::Less => Err(HvError::WouldShrink { instance, disk, seen_bytes, bytes }),
        Ordering::Greater => {
            let arguments = json!({ "node-name": node, "size": bytes });
            guest.tell("block_resize", Some(arguments)).await.map(|_| ())
        }
    }
}

pub(super) fn virtual_size(nodes: &Value, name: &str) -> Option<u64> {
    let node = nodes.as_array()?.iter().find(|node| node["node-name"] == name)?;
    node["image"]["virtual-size"].as_u64()
}
