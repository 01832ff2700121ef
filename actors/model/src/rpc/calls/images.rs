//! The call for a node's copies of the cluster's images.

use serde::{Deserialize, Serialize};

use super::{CallTarget, disk};
use crate::config::Volume;
use crate::config::images::{ImageContent, ImageSource};
use crate::ids::{ImageUuid, InstanceUuid, NodeUuid};
use crate::units::{MiB, Millis};

/// Makes, uses or removes the node's copy of an image. Each action can be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeImage {
    pub image: ImageUuid,
    pub action: ImageAction,
}

/// What is done with the copy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ImageAction {
    /// Downloads what is not on the node. If that takes longer than `report_after`, it answers
    /// [`ImageAnswer::Downloading`], and the same call, as another step, waits for the rest.
    Download { source: ImageSource, report_after: Millis },
    /// Downloads and converts an image for the next [`DiskWriteImage`](super::DiskWriteImage) of
    /// the disk whose id the image has. That call removes it.
    Prefetch { url: String, instance: InstanceUuid, size_max: MiB },
    /// Verifies the image and converts it.
    Store { source: ImageSource },
    /// Makes it of a disk that no guest uses.
    Capture { disk: Box<Volume> },
    /// Unless it is there, gets it from the first of these nodes whose copy is intact.
    Fetch {
        content: ImageContent,
        /// With the addresses of their daemons, as `host:port`.
        from: Vec<(NodeUuid, String)>,
        /// Who needs it. Several instances may at the same time.
        instance: InstanceUuid,
    },
    /// Copies it to the start of a disk that no guest uses.
    Write { disk: Box<Volume> },
    /// Removes it, with all that other actions have left.
    Remove,
}

/// What became of a new image.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ImageAnswer {
    /// The download continues.
    Downloading,
    /// The node has a copy.
    Stored(ImageContent),
}

impl NodeImage {
    /// The instance whose actor makes a long copy, so that it can be cut short.
    pub(crate) fn copies_for(&self) -> Option<InstanceUuid> {
        match &self.action {
            ImageAction::Capture { disk } => Some(disk.instance),
            ImageAction::Fetch { instance, .. } | ImageAction::Prefetch { instance, .. } => {
                Some(*instance)
            }
            _ => None,
        }
    }

    pub(super) fn target(&self) -> CallTarget {
        match &self.action {
            ImageAction::Write { disk: it } => disk(it),
            _ => self.copies_for().map_or(CallTarget::Node, CallTarget::Instance),
        }
    }
}
