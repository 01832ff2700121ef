//! The sample guest for tests that replay recorded sessions of a driver's tools.

use std::sync::Arc;

use gantry_model::config::{DiskLocation, DiskMode, GuestSpec, Nic, NicMode, NicOverrides, Volume};
use gantry_model::formats::Version;
use gantry_model::ids::{DiskUuid, InstanceUuid, NicUuid, RunEpoch};
use gantry_model::params::HvParams;
use gantry_model::units::MiB;
use gantry_replay::Session;
use uuid::Uuid;

use super::record::Phase;
use super::{Guest, ManagedConfig};

const ID: Uuid = Uuid::from_u128(1);

/// The lab's first empty disk.
const DEVICE: &str = "/dev/vdb";

pub(crate) fn config(session: &Arc<Session>) -> ManagedConfig {
    ManagedConfig { base: session.directory().to_owned(), runner: session.clone() }
}

/// Returns a guest with 128 MiB, one disk, and one NIC on the lab's bridge.
pub(crate) fn guest(session: &Session, hvparams: HvParams) -> Arc<Guest> {
    let disk = Volume {
        uuid: DiskUuid(ID),
        instance: InstanceUuid(ID),
        index: 0,
        size: MiB(8),
        mode: DiskMode::Rw,
        replica: None,
        firmware: None,
        location: DiskLocation::Blockdev { path: DEVICE.into() },
    };
    let nicparams =
        NicOverrides { mode: Some(NicMode::Bridged), link: Some("xen-br0".into()), vlan: None };
    let mac = "aa:00:00:00:00:01".parse().expect("valid");
    let nic = Nic { nicparams, ..Nic::new(NicUuid(ID), mac) };
    let spec = GuestSpec {
        instance: InstanceUuid(ID),
        name: "replayed.invalid".parse().expect("a name"),
        hvparams,
        memory: MiB(128),
        vcpus: 1,
        disks: vec![disk],
        nics: vec![nic],
        epoch: RunEpoch(1),
        network_port: None,
        tags: Vec::new(),
        uid_pool: Vec::new(),
        limits: Default::default(),
        networks: Default::default(),
        machine: Default::default(),
        dimms: Vec::new(),
        balloon: None,
        cpu_level: 0,
        cloud_init: None,
        host_key_seed: Default::default(),
        pci_devices: Vec::new(),
        pci_pools: Default::default(),
        metadata: None,
    };
    let dir = session.directory().join(ID.to_string());
    std::fs::create_dir(&dir).expect("created");
    Arc::new(Guest {
        version: Version,
        memory: spec.memory,
        spec,
        disks: vec![DEVICE.into()],
        dir,
        phase: Phase::Creating,
        boot_id: String::new(),
        reset: None,
    })
}
