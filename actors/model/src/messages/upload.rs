//! Sends the file of a new image to a node, where `OP_IMAGE_ADD` then takes it from.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::errors::Fault;

/// One step of an upload. If no job takes the file within a day, the next upload removes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UploadImage {
    /// The same in all steps; see [`crate::config::images::upload_location`].
    pub upload: Uuid,
    pub step: UploadStep,
}

/// What an [`UploadImage`] does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum UploadStep {
    /// Appends to the file, which must have `offset` bytes.
    Append {
        offset: u64,
        #[serde(with = "serde_bytes")]
        #[cfg_attr(feature = "schema", schemars(with = "Vec<u8>"))]
        bytes: Vec<u8>,
    },
    /// Makes the file durable.
    Finish,
    Discard,
}

super::messages! {
    UploadImage = "node.upload-image", Operate, Result<(), Fault>;
}
