//! The cluster's disk images, and which nodes have a copy of each.

use std::sync::Arc;

use gantry_model::config::images::{IMAGES_MAX, Image, ImageChange, ImageKind};
use gantry_model::deltas::{ConfigDelta, InstanceChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::names::ImageName;
use gantry_model::params::HvParams;

use crate::state::ClusterState;

impl ClusterState {
    /// All images, sorted by name.
    #[must_use]
    pub fn images(&self) -> &[Image] {
        self.cluster.as_ref().map_or(&[], |cluster| &cluster.images)
    }

    /// Checks that an image with this name can be added.
    ///
    /// # Errors
    /// `AlreadyExists` if the name is taken; `WrongState` if there are [`IMAGES_MAX`] images.
    pub fn check_new_image(&self, name: &ImageName) -> Result<(), Fault> {
        if self.images().iter().any(|image| image.name == *name) {
            let text = format!("image {name} already exists; choose another name, or remove it");
            return Err(Fault::new(FaultCode::AlreadyExists, text));
        } else if self.images().len() >= IMAGES_MAX {
            let text = format!("the cluster has {IMAGES_MAX} images; remove one first");
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        Ok(())
    }

    /// Checks that this image is not configured for a CD drive.
    ///
    /// # Errors
    /// `WrongState`, with the name of the first instance that has it, or if it is a default.
    pub fn check_image_unused(&self, image: &Image) -> Result<(), Fault> {
        let Some(cluster) = self.cluster.as_ref().filter(|_| image.kind == ImageKind::Iso) else {
            return Ok(());
        };
        for instance in self.instances.values().filter(|instance| instance.deleted.is_none()) {
            if let HvParams::Kvm(params) = cluster.hvparams_of(instance)
                && params.stored_isos().any(|name| name == image.name.as_str())
            {
                let text = format!(
                    "image {} is in a CD drive of instance {}; eject it with `gnt-instance modify \
                     --cdrom eject`, or with `--cdrom2 eject`",
                    image.name, instance.name
                );
                return Err(Fault::new(FaultCode::WrongState, text));
            }
        }
        if cluster.hvparams.kvm.stored_isos().any(|name| name == image.name.as_str()) {
            let text = format!(
                "image {} is the default for a CD drive; change that with `gnt-cluster modify -H`",
                image.name
            );
            return Err(Fault::new(FaultCode::WrongState, text));
        }
        Ok(())
    }

    /// Checks that the ISOs exist that `delta` has put into drives. Images have no locks, so one
    /// may have been removed since the job's check.
    pub(in crate::state) fn check_inserted_isos(
        &self,
        before: &Self,
        delta: &ConfigDelta,
    ) -> Result<(), Fault> {
        let uuid = match delta {
            ConfigDelta::InstanceAdd(instance) => instance.uuid,
            ConfigDelta::InstanceChange {
                instance, change: InstanceChange::Hardware(_), ..
            } => *instance,
            _ => return Ok(()),
        };
        for name in self.configured_isos(uuid) {
            let exists = self.images().iter().any(|image| image.name.as_str() == name);
            if !exists && !before.configured_isos(uuid).contains(&name) {
                let text = format!("image {name} was removed meanwhile");
                return Err(Fault::new(FaultCode::WrongState, text));
            }
        }
        Ok(())
    }

    /// The names of the stored ISOs that are configured for the drives of an instance.
    fn configured_isos(&self, instance: InstanceUuid) -> Vec<String> {
        let (Some(cluster), Some(instance)) = (&self.cluster, self.instances.get(&instance)) else {
            return Vec::new();
        };
        let HvParams::Kvm(params) = cluster.hvparams_of(instance) else { return Vec::new() };
        params.stored_isos().map(str::to_owned).collect()
    }

    pub(in crate::state) fn change_images(&mut self, change: &ImageChange) -> Result<(), Fault> {
        let removed_fault = |what: &str| {
            Fault::new(FaultCode::WrongState, format!("the {what} was removed meanwhile"))
        };
        let index_of = |uuid| {
            self.images()
                .iter()
                .position(|image| image.uuid == uuid)
                .ok_or_else(|| removed_fault("image"))
        };
        let mut images = self.images().to_vec();
        match change {
            ImageChange::Add(image) => {
                self.check_new_image(&image.name)?;
                images.insert(
                    images.partition_point(|other| other.name < image.name),
                    (**image).clone(),
                );
            }
            ImageChange::Copied { image, node } => {
                images[index_of(*image)?].nodes.insert(*node);
            }
            ImageChange::Remove(image) => {
                self.check_image_unused(&images.remove(index_of(*image)?))?;
            }
        }
        if images.iter().flat_map(|image| &image.nodes).any(|node| !self.nodes.contains_key(node)) {
            return Err(removed_fault("node"));
        }
        Arc::make_mut(self.cluster.as_mut().ok_or_else(|| removed_fault("cluster"))?).images =
            images;
        Ok(())
    }

    /// Forgets a node's image copies. An image without copies stays listed, so the loss is visible.
    pub(in crate::state) fn forget_image_copies(&mut self, node: NodeUuid) {
        for image in self.cluster.iter_mut().flat_map(|cluster| &mut Arc::make_mut(cluster).images)
        {
            image.nodes.remove(&node);
        }
    }
}
