//! Finds out what a step adds to the configuration, so that its job can name it.

use gantry_model::config::backups::RepositoryChange;
use gantry_model::config::images::ImageChange;
use gantry_model::config::{Disk, Instance, Nic};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::notifications::NotificationChange;
use gantry_model::objects::{Created, ObjectRef};
use uuid::Uuid;

use crate::state::ClusterState;

impl ClusterState {
    /// What `deltas` would create in this state.
    pub(super) fn created_by(&self, deltas: &[ConfigDelta]) -> Vec<Created> {
        let mut created = Vec::new();
        for delta in deltas {
            if let Some((object, uuid)) = stored_object(delta)
                && self.version_of(&object).is_none()
                && uuid.is_none_or(|uuid| self.name_of(uuid).is_none())
            {
                created.push(Created::Object { object, uuid });
            }
            match delta {
                ConfigDelta::InstanceAdd(new) => {
                    let bare = Instance { disks: Vec::new(), nics: Vec::new(), ..*new.clone() };
                    created.extend(self.new_devices(&bare, &new.disks, &new.nics));
                }
                ConfigDelta::InstanceChange { instance, change, .. } => {
                    if let Some(old) = self.instances.get(instance) {
                        created.extend(self.created_by_change(old, change));
                    }
                }
                _ => {}
            }
        }
        created
    }

    fn created_by_change(&self, old: &Instance, change: &InstanceChange) -> Vec<Created> {
        match change {
            InstanceChange::Hardware(new) => self.new_devices(old, &new.disks, &new.nics),
            InstanceChange::Snapshots(snapshots) => {
                let names = snapshots.iter().map(|snapshot| snapshot.name.clone());
                let new = names.filter(|name| old.snapshots.iter().all(|old| old.name != *name));
                new.map(|name| Created::Snapshot { instance: old.name.clone(), name }).collect()
            }
            _ => Vec::new(),
        }
    }

    /// A disk that is moved, converted or attached is not new.
    fn new_devices(&self, old: &Instance, disks: &[Disk], nics: &[Nic]) -> Vec<Created> {
        let mut created = Vec::new();
        for disk in disks.iter().filter(|disk| !disk.is_firmware()) {
            let is_known = old.disks.iter().any(|old| old.stable_id() == disk.stable_id());
            if !is_known && !self.detached.contains_key(&disk.uuid) {
                created.push(Created::Disk { instance: old.name.clone(), uuid: disk.uuid.0 });
            }
        }
        for nic in nics.iter().filter(|nic| old.reserved_nics().all(|old| old.uuid != nic.uuid)) {
            created.push(Created::Interface { instance: old.name.clone(), uuid: nic.uuid.0 });
        }
        created
    }
}

/// The object that a delta adds or replaces, with its UUID.
fn stored_object(delta: &ConfigDelta) -> Option<(ObjectRef, Option<Uuid>)> {
    Some(match delta {
        ConfigDelta::InstanceAdd(new) => (ObjectRef::Instance(new.name.clone()), Some(new.uuid.0)),
        ConfigDelta::NodeAdd(new) => (ObjectRef::Node(new.name.clone()), Some(new.uuid.0)),
        ConfigDelta::GroupAdd(new) => (ObjectRef::Group(new.name.clone()), Some(new.uuid.0)),
        ConfigDelta::NetworkSet { network, .. } => {
            (ObjectRef::Network(network.name.clone()), Some(network.uuid.0))
        }
        ConfigDelta::Image(ImageChange::Add(new)) => {
            (ObjectRef::Image(new.name.clone()), Some(new.uuid.0))
        }
        ConfigDelta::RuleSet { name, rules: Some(_) } => (ObjectRef::RuleSet(name.clone()), None),
        ConfigDelta::PciPool { name, pool: Some(_) } => (ObjectRef::PciPool(name.clone()), None),
        ConfigDelta::Repository(RepositoryChange::Set(new)) => {
            (ObjectRef::Repository(new.name.clone()), None)
        }
        ConfigDelta::Notification(NotificationChange::SetReceiver(new)) => {
            (ObjectRef::Receiver(new.name.clone()), None)
        }
        _ => return None,
    })
}
