//! Converts instances, with the machine that Ganeti gives their guests.

use std::collections::BTreeSet;
use std::path::Path;

use gantry_model::config::adoption::{ADOPTED_EPOCH, AdoptionChange, GuestOwner};
use gantry_model::config::machine::{DeviceLabel, Machine};
use gantry_model::config::{
    Disk, DiskLocation, DiskTemplate, Forthcoming, Instance, MacAddress, Nic, NicOverrides,
};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::{DiskUuid, Serial};
use gantry_model::opcodes::DiskRequest;
use gantry_model::params::{BackendOverrides, DiskType, HvParams};

use super::settings::{convert_hvparams, to_texts};
use super::{Importer, sort_tags};
use crate::config::format::{self, VERSION_3_0, to_text};

impl Importer<'_> {
    pub(super) fn add_instances(&mut self) {
        let config = self.config;
        for source in config.instances.values() {
            let subject = format!("instance {}", source.name);
            let Some(instance) = self.convert_instance(&subject, source) else { continue };
            let mut deltas = vec![ConfigDelta::InstanceAdd(Box::new(instance))];
            if self.running.contains_key(&source.uuid) {
                let owner =
                    AdoptionChange::Owner { instance: source.uuid, owner: GuestOwner::Ganeti };
                deltas.push(ConfigDelta::Adoption(owner));
            }
            self.add(subject, deltas);
        }
        let attached: BTreeSet<&DiskUuid> =
            config.instances.values().flat_map(|instance| &instance.disks).collect();
        for (uuid, disk) in &config.disks {
            if !attached.contains(uuid) && !disk.forthcoming {
                self.add_detached_disk(disk);
            }
        }
    }

    fn convert_instance(&mut self, subject: &str, source: &format::Instance) -> Option<Instance> {
        let mut beparams = BackendOverrides::default();
        for (name, value) in &source.beparams {
            self.report
                .require(format!("{subject}, beparams"), beparams.set(name, &to_text(value)));
        }
        let hvparams = convert_hvparams(subject, source.hypervisor, &source.hvparams, self.report);
        if !self.config.cluster.enabled_hypervisors.contains(&source.hypervisor) {
            self.report
                .obstacle(subject, format!("its hypervisor {} is not enabled", source.hypervisor));
        }
        let node = self.config.nodes.get(&source.primary_node).ok_or("there is no such node");
        self.report.require(format!("instances.{}.primary_node", source.uuid), node)?;
        let nics = source.nics.iter().map(|nic| self.convert_nic(subject, source, nic)).collect();
        let (disks, secondary) = self.convert_disks(subject, source)?;

        let mut instance = Instance {
            uuid: source.uuid,
            name: source.name.clone(),
            primary: source.primary_node,
            secondary,
            hvparams,
            beparams,
            os: source.os.clone(),
            osparams: to_texts(&source.osparams),
            osparams_private: to_texts(&source.osparams_private),
            disk_template: disks.first().map_or(DiskTemplate::Diskless, Disk::template),
            disks,
            snapshots: Vec::new(),
            settings: Default::default(),
            nics,
            async_replica: None,
            former_addresses: Vec::new(),
            suspension: None,
            admin_state: source.admin_state,
            run_epoch: ADOPTED_EPOCH,
            grants: Default::default(),
            open_migration: None,
            unstopped: BTreeSet::new(),
            ctime: source.ctime.into(),
            mtime: source.mtime.into(),
            serial: Serial(source.serial_no),
            tags: sort_tags(&source.tags),
            network_port: source.network_port,
            machine: Machine::for_ganeti(),
            deleted: None,
            profile: None,
            forthcoming: None,
        };
        if source.forthcoming {
            let disks = std::mem::take(&mut instance.disks);
            instance.forthcoming = Some(Box::new(self.plan_disks(&disks)));
        } else {
            self.place_devices(&mut instance);
        }
        Some(instance)
    }

    fn convert_nic(
        &mut self,
        subject: &str,
        instance: &format::Instance,
        nic: &format::Nic,
    ) -> Nic {
        if let Some(network) = nic.network.filter(|uuid| !self.config.networks.contains_key(uuid)) {
            self.report.obstacle(
                format!("instances.{}.nics", instance.uuid),
                format!("there is no network {network}"),
            );
        }
        // Ganeti copies the parameters of the network's connection into the NIC.
        let defaults = self.import.state.defaults_on(instance.primary_node);
        let connection = nic.network.and_then(|network| defaults?.connection(network));
        let is_inherited =
            connection.is_some_and(|params| nic.nicparams.apply_to(params) == *params);
        Nic {
            ip: nic.ip,
            name: nic.name.clone(),
            network: nic.network,
            nicparams: if is_inherited { NicOverrides::default() } else { nic.nicparams.clone() },
            ..Nic::new(
                nic.uuid,
                self.report.require(subject, nic.mac.parse::<MacAddress>()).unwrap_or_default(),
            )
        }
    }

    /// Stores the addresses of the running guest, or else those of its next start under Ganeti.
    fn place_devices(&self, instance: &mut Instance) {
        let hvparams = self.import.first_entry.cluster.hvparams_of(instance);
        let HvParams::Kvm(params) = &hvparams else { return };
        if let Some(devices) = self.running.get(&instance.uuid) {
            instance.machine.devices = devices.clone();
            instance.machine = instance.placed_machine(&hvparams);
            return;
        }
        instance.machine = instance.placed_machine(&hvparams);
        for nic in instance.machine.devices.nics.values_mut() {
            nic.has_rom = true;
            nic.has_vlan_filter = true;
        }
        // Ganeti 3.0 names each drive, and QEMU shows that name to the guest.
        if self.config.version == VERSION_3_0 && params.disk_type == DiskType::ScsiHd {
            for (uuid, disk) in &mut instance.machine.devices.disks {
                disk.device_id =
                    DeviceLabel::try_from(format!("disk-{:.18}", uuid.to_string())).ok();
            }
        }
    }

    /// A forthcoming instance gets its names, ports and minors when it is committed.
    fn plan_disks(&self, disks: &[Disk]) -> Forthcoming {
        let request = |disk: &Disk| {
            let groups = disk.location.logical_volumes();
            let group = |index: usize| groups.get(index).map(|(group, _)| (*group).to_owned());
            let has_parameters = matches!(disk.template(), DiskTemplate::Ext | DiskTemplate::Rbd);
            DiskRequest {
                size: disk.size,
                mode: disk.mode,
                name: disk.name.clone(),
                vg: group(0),
                metavg: group(1),
                spindles: disk.location.spindles(),
                adopt: None,
                ext_params: if has_parameters {
                    to_texts(&self.config.disks[&disk.uuid].params)
                } else {
                    Default::default()
                },
            }
        };
        let file_storage_dir = disks.first().and_then(|disk| {
            let (DiskLocation::File { path } | DiskLocation::SharedFile { path }) = &disk.location
            else {
                return None;
            };
            let pool = (disk.template().rules().pool)(&self.import.first_entry.cluster);
            let below = Path::new(path).parent()?.parent()?.strip_prefix(pool).ok()?;
            Some(below.display().to_string()).filter(|directory| !directory.is_empty())
        });
        Forthcoming { disks: disks.iter().map(request).collect(), file_storage_dir }
    }
}
