//! The node call that manages a node's copies of the cluster's images.

use serde::{Deserialize, Serialize};

use super::{CallTarget, disk_target};
use crate::config::Volume;
use crate::config::images::{ImageContent, ImageSource};
use crate::ids::{ImageUuid, InstanceUuid, NodeUuid};
use crate::units::{MiB, Millis};

/// Creates, uses or removes the node's copy of an image. Each action is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeImage {
    pub image: ImageUuid,
    pub action: ImageAction,
}

/// What a [`NodeImage`] does.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ImageAction {
    /// Downloads the image unless the source is on the node. After `report_after` the call returns
    /// [`ImageAnswer::Downloading`]; repeating it as a new step waits for the rest.
    Download { source: ImageSource, report_after: Millis },
    /// Downloads and converts an image for the next [`DiskWriteImage`](super::DiskWriteImage),
    /// which removes it afterwards. The image's id is the id of the disk.
    Prefetch { url: String, instance: InstanceUuid, size_max: MiB },
    /// Verifies the image and converts it.
    Store { source: ImageSource },
    /// Creates the image from a disk that no guest uses.
    Capture { disk: Box<Volume> },
    /// Fetches the image, if it is missing, from the first node in `from` whose copy is intact.
    Fetch {
        content: ImageContent,
        /// The nodes and the addresses of their daemons, as `host:port`.
        from: Vec<(NodeUuid, crate::config::BulkAddress)>,
        /// The instance that needs the image, if any. Several instances may fetch it concurrently.
        instance: Option<InstanceUuid>,
    },
    /// Copies the image to the start of a disk that no guest uses.
    Write { disk: Box<Volume> },
    /// Removes the image and the leftovers of all other actions.
    Remove,
}

/// The state of a new image.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ImageAnswer {
    /// The download continues.
    Downloading,
    /// The node has a copy.
    Stored(ImageContent),
    /// The node has a copy, and it is an ISO.
    StoredIso(ImageContent),
}

impl NodeImage {
    /// For long copies: the instance whose actor runs the copy, so that it can be canceled.
    pub(crate) fn copying_instance(&self) -> Option<InstanceUuid> {
        match &self.action {
            ImageAction::Capture { disk } => Some(disk.instance),
            ImageAction::Fetch { instance, .. } => *instance,
            ImageAction::Prefetch { instance, .. } => Some(*instance),
            _ => None,
        }
    }

    pub(super) fn target(&self) -> CallTarget {
        match &self.action {
            ImageAction::Write { disk: volume } => disk_target(volume),
            _ => self.copying_instance().map_or(CallTarget::Node, CallTarget::Instance),
        }
    }
}
