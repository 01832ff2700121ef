//! Records which manifest has created an object, so that `gantry apply --prune` deletes nothing
//! else.
//!
//! A record ends with its object's name. Another object that gets this name was not created by the
//! manifest. Only an instance that returns from the bin under its old name keeps its record.

use std::sync::Arc;

use gantry_model::accounts::AccountChange;
use gantry_model::config::backups::RepositoryChange;
use gantry_model::config::images::ImageChange;
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::jobs::JobRecord;
use gantry_model::names::InstanceName;
use gantry_model::objects::{Created, ObjectRef};
use gantry_model::opcodes::JobStatus;
use gantry_model::workflows::{ApplySpec, ChangeAction, ManifestId, Provenance};

use super::ClusterState;

impl ClusterState {
    /// Records what a job of `spec` has created. Even a job that has failed can leave its object.
    pub(super) fn record_provenance(&mut self, spec: &ApplySpec, subject: &str, job: &JobRecord) {
        let Ok(object) = subject.parse::<ObjectRef>() else { return };
        let mut new = bare(&spec.manifest, false);
        for created in job.ops.iter().flat_map(|op| &op.created) {
            match created {
                Created::Object { uuid, .. } => {
                    new.is_whole = uuid.map_or(job.status() == JobStatus::Success, |uuid| {
                        self.name_of(uuid).as_deref() == Some(object.name())
                            || self.images().iter().any(|image| image.uuid.0 == uuid)
                    });
                }
                Created::Disk { uuid, .. } | Created::Interface { uuid, .. } => {
                    new.devices.insert(*uuid);
                }
                Created::Snapshot { .. } => {}
            }
        }
        // A schedule is a part of a repository that has existed before.
        if matches!(object, ObjectRef::Repository(_)) && job.status() == JobStatus::Success {
            let mut changes = spec.changes.iter().filter(|change| change.object == object);
            new.is_whole = changes.any(|change| change.action == ChangeAction::Create);
        }
        if !self.can_be_pruned(&object) || (!new.is_whole && new.devices.is_empty()) {
            return;
        }
        let known = self.provenance.entry(object).or_insert_with(|| Arc::new(new.clone()));
        if known.manifest == spec.manifest {
            Arc::make_mut(known).devices.extend(new.devices);
        }
    }

    /// Records the projects that a step of `spec` has added.
    pub(super) fn record_new_projects(&mut self, spec: &ApplySpec, deltas: &[ConfigDelta]) {
        for delta in deltas {
            if let ConfigDelta::Account(change) = delta
                && let AccountChange::AddProject(name) = change.as_ref()
            {
                let provenance = Arc::new(bare(&spec.manifest, true));
                self.provenance.insert(ObjectRef::Project(name.clone()), provenance);
            }
        }
    }

    /// Ends the record of an object that `delta` has removed or renamed.
    pub(super) fn update_provenance(&mut self, before: &Self, delta: &ConfigDelta) {
        if self.provenance.is_empty() {
            return;
        }
        if let Some(object) = before.object_that_may_end(delta)
            && !self.can_be_pruned(&object)
            && let Some(provenance) = self.provenance.remove(&object)
            && let Some(name) = self.name_through_bin(before, delta)
        {
            self.provenance.insert(ObjectRef::Instance(name), provenance);
        }
    }

    /// The new name of an instance that goes to the bin, or that gets its old name back from there.
    fn name_through_bin(&self, before: &Self, delta: &ConfigDelta) -> Option<InstanceName> {
        let ConfigDelta::InstanceChange { instance, .. } = delta else { return None };
        let old = before.instances.get(instance)?;
        let new = self.instances.get(instance)?;
        let is_restored = old.deleted.as_ref().is_some_and(|deleted| deleted.name == new.name);
        (new.deleted.is_some() || is_restored).then(|| new.name.clone())
    }

    fn object_that_may_end(&self, delta: &ConfigDelta) -> Option<ObjectRef> {
        let network = |uuid| Some(ObjectRef::Network(self.networks.get(uuid)?.name.clone()));
        match delta {
            ConfigDelta::InstanceRemove { instance }
            | ConfigDelta::InstanceChange {
                instance, change: InstanceChange::Rename { .. }, ..
            } => Some(ObjectRef::Instance(self.instances.get(instance)?.name.clone())),
            ConfigDelta::NetworkRemove { network: uuid } => network(uuid),
            ConfigDelta::NetworkSet { network: new, .. } => network(&new.uuid),
            ConfigDelta::RuleSet { name, .. } => Some(ObjectRef::RuleSet(name.clone())),
            ConfigDelta::Image(ImageChange::Remove(uuid)) => {
                let image = self.images().iter().find(|image| image.uuid == *uuid)?;
                Some(ObjectRef::Image(image.name.clone()))
            }
            ConfigDelta::Repository(RepositoryChange::Set(new)) => {
                Some(ObjectRef::Repository(new.name.clone()))
            }
            ConfigDelta::Repository(RepositoryChange::Remove(name)) => {
                Some(ObjectRef::Repository(name.clone()))
            }
            ConfigDelta::Account(change) => match change.as_ref() {
                AccountChange::RemoveProject(name) => Some(ObjectRef::Project(name.clone())),
                _ => None,
            },
            _ => None,
        }
    }

    fn can_be_pruned(&self, object: &ObjectRef) -> bool {
        match object {
            ObjectRef::Repository(name) => {
                self.repositories.get(name).is_some_and(|repository| repository.schedule.is_some())
            }
            _ => self.version_of(object).is_some(),
        }
    }
}

fn bare(manifest: &ManifestId, is_whole: bool) -> Provenance {
    Provenance { manifest: manifest.clone(), is_whole, devices: Default::default() }
}
