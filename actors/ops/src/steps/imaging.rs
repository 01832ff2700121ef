//! The image that a creation or a reinstall copies onto disk 0: a file on the node (`os-image`), or
//! one of the cluster's (`image:NAME`).

use gantry_engine::state::ClusterState;
use gantry_model::config::images::{Image, ImageChange, ImageKind, image_name_of, is_download};
use gantry_model::config::{Cluster, Instance, Node, Volume};
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{ImageUuid, InstanceUuid, NodeUuid};
use gantry_model::jobs::steps::{Step, StepAction};
use gantry_model::params::SecretParams;
use gantry_model::rpc::calls::{DiskWriteImage, ImageAction, NodeImage};
use gantry_model::rpc::facts::{Facts, TypedQuery};
use serde::{Deserialize, Serialize};

use crate::steps::guest;
use crate::steps::os_parameters::{OS_IMAGE, build_cloud_init, private_parameter_error};
use crate::{format_names, require_answer, wrong_input, wrong_state};

/// The maximum number of nodes to try for a copy. Each node that is down costs five seconds.
pub(crate) const SOURCES_MAX: usize = 8;

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) enum InstallImage {
    File(String),
    /// A cluster image, with the steps that fetch it to the node.
    Stored(ImageUuid, Vec<Step>),
}

impl InstallImage {
    /// Selects the image, if any. `instance` has the OS and the parameters of the installation.
    pub(crate) fn select(
        state: &ClusterState,
        facts: &Facts,
        instance: &Instance,
        node: &Node,
        secret: &SecretParams,
    ) -> Result<Option<Self>, Fault> {
        let disk_size = instance.disks.first().map(|disk| disk.size).unwrap_or_default();
        let (name, size, imaging) =
            match (image_name_of(&instance.os), instance.osparams.get(OS_IMAGE)) {
                (None, None) => return Ok(None),
                // The size is unknown until the image is downloaded.
                (None, Some(url)) if is_download(url) => return Ok(Some(Self::File(url.clone()))),
                (None, Some(path)) => (
                    path.as_str(),
                    *require_answer(facts, node, &TypedQuery::image(path))?,
                    Self::File(path.clone()),
                ),
                (Some(name), _) => {
                    if let Some(parameter) = secret.names().next() {
                        return Err(private_parameter_error(parameter));
                    }
                    let image = find_os_image(guest::cluster(state)?, name)?;
                    (
                        name,
                        image.content.size,
                        Self::Stored(image.uuid, installation_steps(state, image, instance, node)?),
                    )
                }
            };
        if size > disk_size {
            return Err(wrong_input(format!(
                "image {name} needs a disk of {size}; disk 0 has {disk_size}"
            )));
        }
        Ok(Some(imaging))
    }

    /// The steps to run before the image is written.
    pub(crate) fn preparation_steps(&self) -> Vec<Step> {
        match self {
            Self::File(_) => Vec::new(),
            Self::Stored(_, steps) => steps.clone(),
        }
    }

    /// The step that downloads an image given by URL, so that a failed download leaves the disk
    /// untouched.
    pub(crate) fn prefetch_step(&self, node: NodeUuid, disk: &Volume) -> Option<Step> {
        let Self::File(url) = self else { return None };
        let action = ImageAction::Prefetch {
            url: url.clone(),
            instance: disk.instance,
            size_max: disk.size,
        };
        let call = NodeImage { image: ImageUuid(disk.uuid.0), action };
        is_download(url).then(|| Step::new("download the image", StepAction::call(node, call)))
    }

    pub(crate) fn write_step(&self, node: NodeUuid, disk: Volume) -> Step {
        let write = match self {
            Self::File(path) => {
                StepAction::call(node, DiskWriteImage { disk, image: path.clone() })
            }
            Self::Stored(image, _) => {
                let action = ImageAction::Write { disk: Box::new(disk) };
                StepAction::call(node, NodeImage { image: *image, action })
            }
        };
        Step::new("copy an image onto disk 0", write)
    }
}

/// Like [`fetch_steps`], with the warnings about installing `instance` from the image.
fn installation_steps(
    state: &ClusterState,
    image: &Image,
    instance: &Instance,
    node: &Node,
) -> Result<Vec<Step>, Fault> {
    let mut steps = fetch_steps(state, image, instance.uuid, node)?;
    let is_locked_out = build_cloud_init(guest::cluster(state)?, instance)?
        .is_some_and(|seed| seed.ssh_keys.is_empty() && seed.user_data.is_empty());
    if let Some(first) = steps.first_mut() {
        let lines = [
            is_locked_out.then(|| {
                " - WARNING: Without --ssh-key or --user-data, nobody can log in to a cloud image"
                    .into()
            }),
            super::profile::other_firmware_warning(guest::cluster(state)?, image, instance),
            first.log_message.take(),
        ];
        first.log_message = crate::log_entry(&Vec::from_iter(lines.into_iter().flatten()));
    }
    Ok(steps)
}

/// The steps that fetch an image to the node. They also run if the node should have a copy, because
/// it may have lost it. The copy stays if the job fails.
pub(crate) fn fetch_steps(
    state: &ClusterState,
    image: &Image,
    instance: InstanceUuid,
    node: &Node,
) -> Result<Vec<Step>, Fault> {
    let name = &image.name;
    let has_copy = image.nodes.contains(&node.uuid);
    let others = image
        .nodes
        .iter()
        .filter(|other| **other != node.uuid)
        .filter_map(|other| state.nodes.get(other));
    let (offline, mut online): (Vec<_>, Vec<_>) = others.partition(|other| other.offline);
    if online.is_empty() && !has_copy {
        return Err(wrong_state(
            match format_names(offline.iter().map(|other| other.name.as_str())) {
                Some(names) => format!("all nodes that have image {name} are offline: {names}"),
                None => format!("no node has image {name} any more; remove it and add it again"),
            },
        ));
    }
    online.sort_by_key(|other| other.group != node.group);
    let from = online
        .iter()
        .take(SOURCES_MAX)
        .map(|other| (other.uuid, other.bulk_address_for(node)))
        .collect();
    let action =
        ImageAction::Fetch { content: image.content.clone(), from, instance: Some(instance) };
    let get = StepAction::call(node.uuid, NodeImage { image: image.uuid, action });
    let message = (!has_copy).then(|| format!("* copying image {name} to node {}...", node.name));
    let mut steps =
        vec![Step::new(format!("get image {name}"), get).with_optional_message(message)];
    if !has_copy {
        let copied = ConfigDelta::Image(ImageChange::Copied { image: image.uuid, node: node.uuid });
        steps.push(Step::new(
            format!("record the copy of image {name}"),
            StepAction::change(copied),
        ));
    }
    Ok(steps)
}

/// Like [`find_image`], but refuses an ISO.
pub(crate) fn find_os_image<'a>(cluster: &'a Cluster, name: &str) -> Result<&'a Image, Fault> {
    let image = find_image(cluster, name)?;
    if image.kind == ImageKind::Iso {
        return Err(wrong_input(format!(
            "image {name} is an ISO and not an OS; install from it with --cdrom {name}"
        )));
    }
    Ok(image)
}

pub(crate) fn find_image<'a>(cluster: &'a Cluster, name: &str) -> Result<&'a Image, Fault> {
    let found = cluster.images.iter().find(|image| image.name.as_str() == name);
    found.ok_or_else(|| {
        let known = format_names(cluster.images.iter().map(|image| image.name.as_str()));
        let hint = known
            .map_or("`gnt-image add` adds one".into(), |names| format!("the images are: {names}"));
        Fault::new(FaultCode::UnknownEntity, format!("image {name:?} does not exist; {hint}"))
    })
}
