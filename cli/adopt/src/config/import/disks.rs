//! Converts disks. Their names are copied, never derived: the UUID in a name is not the disk's.

use gantry_model::config::disks::{DrbdLink, NewDisk, PORT_FIRST, SharedSecret};
use gantry_model::config::{DetachedDisk, Disk, DiskLocation, DiskTemplate};
use gantry_model::deltas::ConfigDelta;
use gantry_model::ids::{DiskUuid, InstanceUuid, NodeUuid};
use gantry_model::names::InstanceName;

use super::Importer;
use super::settings::to_texts;
use crate::config::format::{self, LogicalId};

/// Ganeti does not record which instance a detached disk came from.
fn unknown_owner() -> InstanceName {
    InstanceName::new("unknown").expect("a valid name")
}

impl Importer<'_> {
    /// Returns the disks of an instance, and its secondary node.
    pub(super) fn convert_disks(
        &mut self,
        subject: &str,
        instance: &format::Instance,
    ) -> Option<(Vec<Disk>, Option<NodeUuid>)> {
        let mut disks = Vec::new();
        for (index, uuid) in (0..).zip(&instance.disks) {
            let source = self.config.disks.get(uuid).ok_or(format!("there is no disk {uuid}"));
            let source =
                self.report.require(format!("instances.{}.disks", instance.uuid), source)?;
            disks.push(Disk {
                index,
                instance: instance.uuid,
                ..self.convert_disk(source, instance.primary_node)?
            });
        }
        let secondary = |disk: &Disk| Some(disk.location.link()?.ganeti_minors?[1].0);
        let differ = |pair: &[Disk]| {
            pair[0].template() != pair[1].template() || secondary(&pair[0]) != secondary(&pair[1])
        };
        if disks.windows(2).any(differ) {
            self.report.obstacle(subject, "its disks have different templates or secondary nodes");
            return None;
        }
        let secondary = disks.first().and_then(secondary);
        Some((disks, secondary))
    }

    pub(super) fn add_detached_disk(&mut self, source: &format::Disk) {
        let nodes = match source.logical_id {
            LogicalId::Drbd(one, other, ..) => vec![one, other],
            LogicalId::Named(..) if source.dev_type.is_reachable_everywhere() => Vec::new(),
            LogicalId::Named(..) => source.nodes.clone(),
        };
        let node = nodes.first().copied().unwrap_or(self.config.cluster.master_node);
        if let Some(disk) = self.convert_disk(source, node) {
            let detached = DetachedDisk {
                disk,
                owner: unknown_owner(),
                nodes,
                serial: None,
                is_superseded: false,
                deletion: None,
            };
            self.add(
                format!("disk {}", source.uuid),
                vec![ConfigDelta::DiskDetach(Box::new(detached))],
            );
        }
    }

    /// Converts a disk as if it were the only one of an instance with its own UUID.
    fn convert_disk(&mut self, source: &format::Disk, primary: NodeUuid) -> Option<Disk> {
        let subject = format!("disks.{}", source.uuid);
        let location = self.locate(source, primary);
        let disk = Disk {
            uuid: DiskUuid(source.uuid),
            instance: InstanceUuid(source.uuid),
            index: 0,
            size: source.size,
            mode: source.mode,
            name: source.name.clone(),
            location: self.report.require(&subject, location)?,
            growth: None,
            damage: None,
            origin: None,
        };
        if let Some(firmware) = disk.firmware() {
            self.report.obstacle(
                &subject,
                format!("Gantry reserves the name {}; rename the disk", firmware.name()),
            );
        }
        // Removing one of two disks that share their storage would destroy the other.
        for storage in self.describe_storage(&disk, primary) {
            if !self.used_storage.insert(storage.clone()) {
                self.report.obstacle(&subject, format!("{storage} is used twice"));
            }
        }
        Some(disk)
    }

    fn describe_storage(&self, disk: &Disk, primary: NodeUuid) -> Vec<String> {
        let location = &disk.location;
        let name = |node| self.import.state.name_of_node(node);
        let Some(minors) = location.link().and_then(|link| link.ganeti_minors) else {
            if disk.template().is_reachable_everywhere() {
                let parts: Vec<String> = location.id().into_iter().map(|(_, part)| part).collect();
                return vec![parts.join(":")];
            }
            return vec![format!("{location} on {}", name(primary))];
        };
        let mut used = Vec::new();
        for (node, minor) in minors {
            used.push(format!("minor {minor} on {}", name(node)));
            for (group, volume) in location.logical_volumes() {
                used.push(format!("volume {group}/{volume} on {}", name(node)));
            }
        }
        used
    }

    fn locate(
        &self,
        source: &format::Disk,
        primary: NodeUuid,
    ) -> Result<DiskLocation, &'static str> {
        let LogicalId::Named(kind, id) = source.logical_id.clone() else {
            return locate_drbd(source, primary);
        };
        if !source.dev_type.is_allocated() {
            return Ok(DiskLocation::Blockdev { path: id });
        }
        if matches!(source.dev_type, DiskTemplate::Diskless) {
            return Err("dev_type is not a kind of disk");
        }
        // A new disk would get the same pool, server and access mode.
        let defaults = self.import.state.defaults_on(primary).ok_or("its node does not exist")?;
        let rules = source.dev_type.rules();
        let pool = (rules.pool)(defaults.cluster);
        let mut location = (rules.locate)(&NewDisk {
            uuid: DiskUuid(source.uuid),
            index: 0,
            instance: &unknown_owner(),
            pool,
            directory: None,
            ext_params: &to_texts(&source.params),
            defaults,
        });
        match &mut location {
            DiskLocation::File { path } | DiskLocation::SharedFile { path } => *path = id,
            DiskLocation::Plain { group: owner, name, .. }
            | DiskLocation::Ext { provider: owner, name, .. } => {
                *owner = kind;
                *name = id;
            }
            DiskLocation::Rbd { name, .. } => *name = id,
            DiskLocation::Gluster { volume, path, .. } => *path = format!("{pool}/{volume}/{id}"),
            _ => return Err("logical_id does not fit its dev_type"),
        }
        Ok(location.with_disk_options(None, source.spindles))
    }
}

fn locate_drbd(source: &format::Disk, primary: NodeUuid) -> Result<DiskLocation, &'static str> {
    let (DiskTemplate::Drbd, LogicalId::Drbd(one, other, port, one_minor, other_minor, secret)) =
        (source.dev_type, source.logical_id.clone())
    else {
        return Err("logical_id does not fit its dev_type");
    };
    let children: Vec<&LogicalId> = source.children.iter().map(|child| &child.logical_id).collect();
    let [LogicalId::Named(group, name), LogicalId::Named(meta_group, meta_name)] = children[..]
    else {
        return Err("children must be a data volume and a metadata volume");
    };
    let minors = match primary {
        _ if one == other => return Err("logical_id names the same node twice"),
        _ if primary == one => [(one, one_minor), (other, other_minor)],
        _ if primary == other => [(other, other_minor), (one, one_minor)],
        _ => return Err("logical_id does not name the primary node of its instance"),
    };
    if secret.is_empty() {
        return Err("logical_id has no secret");
    }
    let link = DrbdLink {
        minor: port.checked_sub(PORT_FIRST).ok_or("the port in logical_id is below 11000")?,
        ganeti_minors: Some(minors),
        port,
        salt: SharedSecret(secret),
        ..DrbdLink::default()
    };
    Ok(DiskLocation::Drbd {
        group: group.clone(),
        name: name.clone(),
        meta_group: meta_group.clone(),
        meta_name: meta_name.clone(),
        link: Box::new(link),
    })
}
