//! Conformance tests for ballooning and hotplug.

use gantry_model::config::{Nic, Volume};
use gantry_model::errors::FaultCode;
use gantry_model::ids::{DiskUuid, NicUuid};
use gantry_model::units::MiB;
use uuid::Uuid;

use super::{Fixture, start_guest};
use crate::contract::capabilities::{DeviceId, NewDevice};

/// The guest's report shows each new memory size, and sizes out of range are refused.
pub async fn memory_shrinks_and_grows_up_to_its_initial_size(fixture: &mut dyn Fixture) {
    let guest = start_guest(fixture).await;
    let hv = fixture.hypervisor();
    let instance = guest.instance();
    let initial = guest.spec.memory;
    let balloon = hv.capabilities().balloon.expect("has a balloon");
    for memory in [MiB(initial.0 / 2), MiB(initial.0 / 2), initial] {
        balloon.set_memory(instance, memory).await.expect("set");
        assert_eq!(hv.query(instance).await.expect("asks").expect("runs").memory, memory);
    }
    for memory in [MiB(0), MiB(initial.0 + 1)] {
        let error = balloon.set_memory(instance, memory).await.expect_err("out of range");
        assert_eq!(error.code(), FaultCode::WrongInput, "{error}");
    }
    hv.kill(instance).await.expect("killed");
}

/// Adding or removing a device twice has no further effect, and other devices are untouched.
pub async fn hotplug_is_idempotent(fixture: &mut dyn Fixture) {
    let instance = start_guest(fixture).await.instance();
    let (mut other, mut attached) = fixture.guest();
    let id = Uuid::from_u128(0x407 << 96);
    let disk = Volume { uuid: DiskUuid(id), instance, index: 1, ..other.disks.remove(0) };
    let mac = "aa:00:00:00:04:07".parse().expect("valid");
    let nic = Nic::new(NicUuid(id), mac);
    let hv = fixture.hypervisor();
    let hotplug = hv.capabilities().hotplug.expect("has hotplug");
    let before = hotplug.devices(instance).await.expect("asks");
    for (id, device) in [
        (DeviceId::Disk(disk.uuid), NewDevice::Disk(disk, attached.remove(0), None)),
        (
            DeviceId::Nic(nic.uuid),
            NewDevice::Nic { nic, index: 0, variables: Default::default(), stored: None },
        ),
    ] {
        for _ in 0..2 {
            hotplug.plug(instance, device.clone()).await.expect("added");
            let devices = hotplug.devices(instance).await.expect("asks");
            assert!(devices.contains(&id) && devices.len() == before.len() + 1, "{devices:?}");
        }
        for _ in 0..2 {
            hotplug.unplug(instance, id).await.expect("removed");
            assert_eq!(hotplug.devices(instance).await.expect("asks"), before);
        }
    }
    hv.kill(instance).await.expect("killed");
}
