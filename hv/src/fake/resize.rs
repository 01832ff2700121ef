//! Online disk resize for fake guests.

use futures_util::future::BoxFuture;
use gantry_model::config::Volume;
use gantry_model::units::MiB;

use super::hypervisor::FakeHypervisor;
use super::store::FakeEffect;
use crate::contract::capabilities::DiskResize;
use crate::error::HvError;

impl DiskResize for FakeHypervisor {
    fn resize_disk<'a>(
        &'a self,
        disk: &'a Volume,
        size_bytes: u64,
    ) -> BoxFuture<'a, Result<(), HvError>> {
        Box::pin(async move {
            let instance = disk.instance;
            let disk = disk.uuid;
            let guest =
                self.lookup(instance).await?.guest.ok_or(HvError::NotRunning { instance })?;
            let known = guest.spec.disks.iter().find(|known| known.uuid == disk);
            let seen_bytes = known.ok_or(HvError::NoSuchDisk { instance, disk })?.size.bytes();
            if size_bytes < seen_bytes {
                let bytes = size_bytes;
                return Err(HvError::WouldShrink { instance, disk, seen_bytes, bytes });
            }
            self.apply_effect(FakeEffect::ResizeDisk, instance, move |store, node| {
                let changed = store.update_guest(node, instance, |guest| {
                    for volume in guest.spec.disks.iter_mut().filter(|known| known.uuid == disk) {
                        volume.size = MiB::from_bytes_floor(size_bytes);
                    }
                });
                changed.map(|_| ())
            })
            .await
        })
    }
}
