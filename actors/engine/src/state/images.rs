//! The cluster's disk images, and which nodes have a copy of each.

use std::sync::Arc;

use gantry_model::config::images::{IMAGES_MAX, Image, ImageChange};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::NodeUuid;
use gantry_model::names::ImageName;

use super::ClusterState;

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

    pub(super) fn change_images(&mut self, change: &ImageChange) -> Result<(), Fault> {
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
            ImageChange::Remove(image) => drop(images.remove(index_of(*image)?)),
        }
        if images.iter().flat_map(|image| &image.nodes).any(|node| !self.nodes.contains_key(node)) {
            return Err(removed_fault("node"));
        }
        Arc::make_mut(self.cluster.as_mut().ok_or_else(|| removed_fault("cluster"))?).images =
            images;
        Ok(())
    }

    /// Forgets a node's image copies. An image without copies stays listed, so the loss is visible.
    pub(super) fn forget_image_copies(&mut self, node: NodeUuid) {
        for image in self.cluster.iter_mut().flat_map(|cluster| &mut Arc::make_mut(cluster).images)
        {
            image.nodes.remove(&node);
        }
    }
}
