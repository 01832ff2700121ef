//! The image opcodes, and the checks for instances whose OS is `image:NAME`.
//!
//! Images have no locks. Each image gets its UUID before it is stored, and the configuration
//! rejects a name that is taken or an image that was removed. The job that loses a race rolls back.

mod add;
mod capture;
mod copy;
#[cfg(test)]
mod host_key_tests;
#[cfg(test)]
mod kvm_tests;
mod remove;
#[cfg(test)]
mod tests;

use gantry_model::config::cloud_init::HOST_KEY_SEED;
use gantry_model::config::images::{Image, ImageChange, ImageContent, ImageKind, image_name_of};
use gantry_model::config::{Cluster, Instance};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::Fault;
use gantry_model::ids::{ImageUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction, StepRecord};
use gantry_model::names::ImageName;
use gantry_model::params::HypervisorKind;
use gantry_model::rpc::calls::{ImageAction, ImageAnswer, NodeImage};
use gantry_model::rpc::facts::Facts;
use gantry_model::units::Timestamp;
use serde::{Deserialize, Serialize};

use super::wrong_input;
use crate::steps::guest;
use crate::steps::os_parameters::{OS_IMAGE, build_cloud_init, private_parameter_error};

/// Returns a warning if a change gives an existing instance its first cloud-init seed.
pub(super) fn new_seed_warning(
    cluster: &Cluster,
    old: &Instance,
    new: &Instance,
) -> Option<String> {
    let has_seed = |instance| matches!(build_cloud_init(cluster, instance), Ok(Some(_)));
    let text = " - WARNING: At its next start, cloud-init sets the guest up as a new machine, with \
                new ssh host keys and network settings; -O cloud-init=no prevents that";
    (!has_seed(old) && has_seed(new)).then(|| text.to_owned())
}

/// Refuses image and cloud-init parameters that would have no effect.
pub(super) fn check_parameters(cluster: &Cluster, instance: &Instance) -> Result<(), Fault> {
    if let (Some(_), Some(name)) = (
        image_name_of(&instance.os),
        instance.osparams_private.names().find(|name| *name != HOST_KEY_SEED),
    ) {
        return Err(private_parameter_error(name));
    }
    if image_name_of(&instance.os).is_some() && instance.osparams.contains_key(OS_IMAGE) {
        let os = &instance.os;
        return Err(wrong_input(format!(
            "{OS_IMAGE} and {os} cannot be used together; -o '' removes the OS"
        )));
    }
    match (build_cloud_init(cluster, instance)?, instance.hypervisor()) {
        (None, _) | (_, HypervisorKind::Kvm | HypervisorKind::Fake) => Ok(()),
        (_, kind) => {
            Err(wrong_input(format!("hypervisor {kind} has no cloud-init; give -O cloud-init=no")))
        }
    }
}

/// An image that is about to be created.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewImage {
    uuid: ImageUuid,
    name: ImageName,
    source: String,
    ctime: Timestamp,
    node: NodeUuid,
    /// `None` if the content decides.
    kind: Option<ImageKind>,
}

impl NewImage {
    fn new(node: NodeUuid, name: &ImageName, source: &str, facts: &Facts) -> Self {
        let uuid = ImageUuid(guest::derive_uuid(facts, "image", 0));
        Self {
            uuid,
            name: name.clone(),
            source: source.to_owned(),
            ctime: facts.now,
            node,
            kind: None,
        }
    }

    fn step(&self, name: &str, action: ImageAction) -> Step {
        let call = |action| StepAction::call(self.node, NodeImage { image: self.uuid, action });
        Step::new(name, call(action)).undone_by(call(ImageAction::Remove))
    }

    /// Returns the content and the kind of the image, once a step has stored it.
    fn stored(&self, done: &[StepRecord]) -> Option<(ImageContent, ImageKind)> {
        let (content, kind) =
            done.iter().find_map(|record| match record.answer::<NodeImage>()? {
                ImageAnswer::Stored(content) => Some((content, ImageKind::Disk)),
                ImageAnswer::StoredIso(content) => Some((content, ImageKind::Iso)),
                ImageAnswer::Downloading => None,
            })?;
        Some((content.clone(), self.kind.unwrap_or(kind)))
    }

    /// Returns the step that adds the image to the configuration. The content is known only after
    /// the earlier steps have run, so a displayed plan shows no size.
    fn add_step(&self, done: &[StepRecord]) -> Step {
        let stored = self.stored(done);
        let is_known = stored.is_some();
        let (content, kind) = stored.unwrap_or((ImageContent::default(), ImageKind::Disk));
        let name = self.name.clone();
        let source = self.source.clone();
        let message = if kind == ImageKind::Iso {
            format!("Adding ISO {name}; use it with --cdrom {name}")
        } else {
            format!(
                "Adding image {name}, for disks of {} or more; use it with --image {name}",
                content.size
            )
        };
        let nodes = [self.node].into();
        let image =
            Image { uuid: self.uuid, name, content, kind, source, ctime: self.ctime, nodes };
        let add = StepAction::change(ConfigDelta::Image(ImageChange::Add(Box::new(image))));
        Step::new(format!("add image {}", self.name), add)
            .settles()
            .with_optional_message(is_known.then_some(message))
    }
}
