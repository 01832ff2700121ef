//! Lists the bin, and lets what is in it give way to the removal of other objects.

use std::cmp::Reverse;
use std::sync::Arc;

use gantry_model::accounts::AccountChange;
use gantry_model::config::bin::{BinContent, BinEntry, Deletion};
use gantry_model::config::images::{IMAGE_OS, ImageChange};
use gantry_model::config::{AdminState, DetachedDisk, Instance, Nic};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::jobs::Origin;
use gantry_model::names::ProjectName;
use gantry_model::params::{CDROM_PARAMS, ParamRef};
use gantry_model::units::MiB;

use crate::state::ClusterState;

impl ClusterState {
    /// The deleted instances and disks, with the last deletion first.
    #[must_use]
    pub fn bin(&self) -> Vec<BinEntry> {
        let instances = self.deleted_instances().into_iter();
        let mut entries = Vec::from_iter(instances.filter_map(|one| self.entry_of_instance(one)));
        entries.extend(self.detached.values().filter_map(|one| self.entry_of_disk(one)));
        entries.sort_by_key(|entry| Reverse(entry.deletion.at));
        entries
    }

    fn entry_of_instance(&self, instance: &Instance) -> Option<BinEntry> {
        let deleted = instance.deleted.as_ref()?;
        let was_running = deleted.admin_state == AdminState::Up;
        Some(BinEntry {
            uuid: instance.uuid.0,
            instance: deleted.name.clone(),
            content: BinContent::Instance { name_in_bin: instance.name.clone(), was_running },
            size: MiB(instance.disk_sizes().map(|size| size.0).sum()),
            disks: instance.disks.iter().map(|disk| disk.uuid).collect(),
            nodes: instance.nodes().map(|node| self.name_of_node(node)).collect(),
            deletion: Deletion {
                project: instance.settings.project.clone(),
                ..deleted.deletion.clone()
            },
        })
    }

    fn entry_of_disk(&self, detached: &DetachedDisk) -> Option<BinEntry> {
        let deletion = detached.deletion.clone()?;
        let disk = &detached.disk;
        let owner = self.instances.get(&disk.instance).filter(|owner| owner.deleted.is_none());
        Some(BinEntry {
            uuid: disk.uuid.0,
            instance: owner.map_or(&detached.owner, |owner| &owner.name).clone(),
            content: BinContent::Disk {
                index: disk.index,
                name: disk.name.clone(),
                owner: owner.map(|owner| owner.uuid),
            },
            size: disk.size,
            disks: vec![disk.uuid],
            nodes: detached.nodes.iter().map(|node| self.name_of_node(*node)).collect(),
            deletion: Deletion {
                project: self.project_of_deleted_disk(detached).cloned(),
                ..deletion
            },
        })
    }

    /// The project whose quota a disk in the bin counts against. It follows the disk's instance.
    #[must_use]
    pub fn project_of_deleted_disk<'a>(
        &'a self,
        detached: &'a DetachedDisk,
    ) -> Option<&'a ProjectName> {
        let deletion = detached.deletion.as_ref()?;
        let owner = self.instances.get(&detached.disk.instance);
        owner.map_or(&deletion.project, |owner| &owner.settings.project).as_ref()
    }

    /// Records who has submitted the job in which `deltas` have put something into the bin.
    pub(in crate::state) fn record_deleter(&mut self, deltas: &[ConfigDelta], origin: &Origin) {
        for delta in deltas {
            let deletion = match delta {
                ConfigDelta::InstanceChange {
                    instance,
                    change: InstanceChange::Deleted(_),
                    ..
                } => {
                    let instance = self.instances.get_mut(instance).map(Arc::make_mut);
                    instance.and_then(|instance| Some(&mut instance.deleted.as_mut()?.deletion))
                }
                ConfigDelta::DiskDetach(new) => {
                    let detached = self.detached.get_mut(&new.disk.uuid).map(Arc::make_mut);
                    detached.and_then(|detached| detached.deletion.as_mut())
                }
                _ => None,
            };
            if let Some(deletion) = deletion {
                deletion.by = origin.clone();
            }
        }
    }

    /// Ends all references from the bin to an object that `delta` removes. Otherwise nobody could
    /// remove a site at once: its instances would hold its networks for days.
    pub(in crate::state) fn release_from_bin(&mut self, delta: &ConfigDelta) {
        match delta {
            ConfigDelta::NetworkRemove { network } => {
                self.drop_deleted_nics(|nic| nic.network == Some(*network));
            }
            // Without its rules, the interface would be open when it is restored.
            ConfigDelta::RuleSet { name, rules: None } => {
                self.drop_deleted_nics(|nic| nic.firewall.rule_sets.contains(name));
            }
            ConfigDelta::Image(ImageChange::Remove(uuid)) => {
                let Some(image) = self.images().iter().find(|image| image.uuid == *uuid) else {
                    return;
                };
                let medium = format!("{IMAGE_OS}{}", image.name);
                self.change_deleted_instances(|instance| {
                    for drive in CDROM_PARAMS {
                        if instance.hvparams.get(drive) == Some(ParamRef::Text(&medium)) {
                            let _exists = instance.hvparams.unset(drive);
                        }
                    }
                });
            }
            ConfigDelta::Account(change) => {
                if let AccountChange::RemoveProject(name) = change.as_ref() {
                    self.leave_project(name);
                }
            }
            _ => {}
        }
    }

    fn leave_project(&mut self, name: &ProjectName) {
        self.change_deleted_instances(|instance| {
            instance.settings.project.take_if(|project| project == name);
        });
        for (uuid, mut detached) in self.detached.clone() {
            if let Some(deletion) = &mut Arc::make_mut(&mut detached).deletion
                && deletion.project.take_if(|project| project == name).is_some()
            {
                self.detached.insert(uuid, detached);
            }
        }
    }

    fn drop_deleted_nics(&mut self, is_affected: impl Fn(&Nic) -> bool) {
        self.change_deleted_instances(|instance| {
            if let Some(deleted) = &mut instance.deleted {
                for _ in deleted.nics.extract_if(.., |nic| is_affected(nic)) {
                    deleted.n_lost_nics += 1;
                }
            }
        });
    }

    /// `change` may only take addresses away.
    fn change_deleted_instances(&mut self, change: impl Fn(&mut Instance)) {
        for old in Vec::from_iter(self.deleted_instances().into_iter().cloned()) {
            let mut new = old.clone();
            change(&mut new);
            if new != old {
                self.release_resources(&old);
                let _was_its_own = self.reserve_resources(&new);
                self.instances.insert(new.uuid, Arc::new(new));
            }
        }
    }
}
