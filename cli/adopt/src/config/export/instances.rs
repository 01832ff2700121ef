//! Exports instances and their disks.

use gantry_model::config::disks::{
    ACCESS, GANETI_METADATA_SIZE, NewDisk, PORT_FIRST, PROVIDER, SharedSecret,
};
use gantry_model::config::{
    AdminState, Defaults, Disk, DiskLocation, DiskMode, DiskTemplate, Instance, Nic,
};
use gantry_model::ids::{DiskUuid, NodeUuid};
use gantry_model::params::HypervisorKind;
use serde_json::json;
use uuid::Uuid;

use super::Exporter;
use super::settings::{export_hvparams, reveal, to_parameters};
use crate::config::format::{self, LogicalId, Parameters};
use crate::report::Finding;

impl<'a> Exporter<'a> {
    pub(super) fn export_instance(
        &mut self,
        instance: &Instance,
    ) -> Result<format::Instance, Finding> {
        let defaults = self.defaults_on(instance.primary);
        let forthcoming = instance.forthcoming.is_some();
        let disks =
            if forthcoming { self.name_planned_disks(instance)? } else { instance.disks.clone() };
        let is_shared = instance.disk_template.is_reachable_everywhere();
        let nodes: Vec<NodeUuid> = instance.nodes().filter(|_| !is_shared).collect();
        for disk in &disks {
            self.export_disk(disk, &nodes, forthcoming)?;
        }
        let needs_port =
            matches!(instance.hypervisor(), HypervisorKind::Kvm | HypervisorKind::XenHvm);
        let network_port = match instance.network_port {
            None if needs_port => Some(self.take_port()?),
            port => port,
        };
        // Gantry lowers an inherited `minmem`, where Ganeti would refuse it.
        let mut beparams = instance.beparams.clone();
        let minmem = beparams.apply_to(&defaults.cluster.beparams).minmem;
        if minmem != defaults.cluster.beparams.minmem {
            beparams.minmem = Some(minmem);
        }
        let unchanged = self
            .adopted
            .instances
            .get(&instance.uuid)
            .filter(|old| old.admin_state == instance.admin_state);
        Ok(format::Instance {
            forthcoming,
            uuid: instance.uuid,
            name: instance.name.clone(),
            primary_node: instance.primary,
            os: instance.os.clone(),
            hypervisor: instance.hypervisor(),
            hvparams: export_hvparams(&instance.hvparams, &self.adopted.cluster),
            beparams: to_parameters(json!(beparams)),
            osparams: to_parameters(json!(instance.osparams)),
            osparams_private: reveal(&instance.osparams_private),
            admin_state: instance.admin_state,
            admin_state_source: unchanged.map_or("admin", |old| &old.admin_state_source).to_owned(),
            nics: instance.nics.iter().map(|nic| export_nic(nic, defaults)).collect(),
            disks: disks.iter().map(|disk| disk.uuid).collect(),
            disks_active: instance.admin_state == AdminState::Up,
            network_port,
            ctime: instance.ctime.into(),
            mtime: instance.mtime.into(),
            serial_no: instance.serial.0,
            tags: instance.tags.clone(),
        })
    }

    fn defaults_on(&self, node: NodeUuid) -> Defaults<'a> {
        let inventory = self.inventory;
        let group = inventory.nodes.iter().find(|known| known.uuid == node).map(|node| node.group);
        Defaults {
            cluster: &inventory.cluster,
            group: inventory.groups.iter().find(|known| Some(known.uuid) == group),
        }
    }

    /// Ganeti reserves names, ports and minors for the disks of a forthcoming instance.
    fn name_planned_disks(&mut self, instance: &Instance) -> Result<Vec<Disk>, Finding> {
        let defaults = self.defaults_on(instance.primary);
        let rules = instance.disk_template.rules();
        let mut disks = Vec::new();
        for (index, request) in (0..).zip(instance.planned_disks()) {
            let uuid = DiskUuid(Uuid::new_v4());
            let location = (rules.locate)(&NewDisk {
                uuid,
                index,
                instance: &instance.name,
                pool: request.vg.as_deref().unwrap_or((rules.pool)(defaults.cluster)),
                directory: instance
                    .forthcoming
                    .as_ref()
                    .and_then(|plan| plan.file_storage_dir.as_deref()),
                ext_params: &request.ext_params,
                defaults,
            });
            let mut location =
                location.with_disk_options(request.metavg.as_ref(), request.spindles);
            if let (Some(link), Some(secondary)) = (location.link_mut(), instance.secondary) {
                link.port = self.take_port()?;
                link.ganeti_minors =
                    Some([instance.primary, secondary].map(|node| (node, link.port - PORT_FIRST)));
                link.salt = SharedSecret(Uuid::new_v4().simple().to_string());
            }
            disks.push(Disk {
                uuid,
                instance: instance.uuid,
                index,
                size: request.size,
                mode: request.mode,
                name: request.name.clone(),
                location,
                growth: None,
                damage: None,
                origin: None,
            });
        }
        Ok(disks)
    }

    pub(super) fn export_disk(
        &mut self,
        disk: &Disk,
        nodes: &[NodeUuid],
        forthcoming: bool,
    ) -> Result<(), Finding> {
        let old = self.adopted.disks.get(&disk.uuid).filter(|old| old.dev_type == disk.template());
        let logical_id = export_logical_id(&disk.location, old).ok_or_else(|| {
            Finding::new(
                format!("disk {}", disk.uuid),
                format!("Ganeti cannot use {}", disk.location),
            )
        })?;
        let mut exported = format::Disk {
            forthcoming,
            uuid: disk.uuid.0,
            name: disk.name.clone(),
            dev_type: disk.template(),
            logical_id,
            children: Vec::new(),
            nodes: nodes.to_vec(),
            iv_name: format!("disk/{}", disk.index),
            size: disk.size,
            mode: disk.mode,
            spindles: disk.location.spindles(),
            params: export_disk_parameters(&disk.location),
            ctime: old.map_or(self.now.into(), |old| old.ctime),
            mtime: self.now.into(),
            serial_no: old.map_or(1, |old| old.serial_no),
        };
        if disk.location.link().is_some() {
            let volumes =
                disk.location.logical_volumes().into_iter().zip([disk.size, GANETI_METADATA_SIZE]);
            for (index, ((group, name), size)) in volumes.enumerate() {
                let child = format::Disk {
                    uuid: old
                        .and_then(|old| old.children.get(index))
                        .map_or_else(Uuid::new_v4, |child| child.uuid),
                    name: None,
                    dev_type: DiskTemplate::Plain,
                    logical_id: LogicalId::Named(group.to_owned(), name.to_owned()),
                    children: Vec::new(),
                    iv_name: String::new(),
                    size,
                    mode: DiskMode::Rw,
                    ..exported.clone()
                };
                exported.children.push(child);
            }
        }
        self.disks.insert(disk.uuid, exported);
        Ok(())
    }
}

fn export_nic(nic: &Nic, defaults: Defaults<'_>) -> format::Nic {
    // Ganeti would fill these in from the cluster's defaults.
    let inherits_otherwise = nic.network.is_some() || nic.is_routed();
    let Nic { uuid, mac, ip, name, network, nicparams, .. } =
        if inherits_otherwise { defaults.fill_nic(nic) } else { nic.clone() };
    format::Nic { uuid, mac: mac.to_string(), ip, name, network, nicparams }
}

fn export_logical_id(location: &DiskLocation, old: Option<&format::Disk>) -> Option<LogicalId> {
    let file_driver = match old.map(|old| &old.logical_id) {
        Some(LogicalId::Named(driver, _)) => driver,
        _ => "loop",
    };
    let (kind, id): (&str, &str) = match location {
        DiskLocation::Drbd { link, .. } => {
            let [(one, one_minor), (other, other_minor)] = link.ganeti_minors?;
            return Some(LogicalId::Drbd(
                one,
                other,
                link.port,
                one_minor,
                other_minor,
                link.salt.0.clone(),
            ));
        }
        DiskLocation::File { path } | DiskLocation::SharedFile { path } => (file_driver, path),
        // The last two parts are the path within the volume.
        DiskLocation::Gluster { path, .. } => {
            (file_driver, &path[path.rmatch_indices('/').nth(1)?.0 + 1..])
        }
        DiskLocation::Plain { group, name, .. } => (group, name),
        DiskLocation::Rbd { name, .. } => ("rbd", name),
        DiskLocation::Ext { provider, name, .. } => (provider, name),
        DiskLocation::Blockdev { path } => ("manual", path),
        // Ganeti lacks the others.
        _ => return None,
    };
    Some(LogicalId::Named(kind.to_owned(), id.to_owned()))
}

fn export_disk_parameters(location: &DiskLocation) -> Parameters {
    let mut exported = Parameters::new();
    if let DiskLocation::Ext { provider, parameters, .. } = location {
        exported = to_parameters(json!(parameters));
        exported.insert(PROVIDER.to_owned(), json!(provider));
    }
    if location.is_userspace() {
        exported.insert(ACCESS.to_owned(), json!("userspace"));
    }
    exported
}
